"""What makes Regrow want to disrupt a worker that serves, and what stands in its way."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.resources import InstanceId
from functions.domain.policy.drain_policy import OnDeadline
from functions.domain.policy.repair_policy import RepairAction
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine import people, surroundings, switch_rules
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.hosts import Flaps
from tests.faults.state_machine.workloads import ROOM
from tests.model.worlds import CONTROL_PLANES

# The seconds for which a kubelet is silent, and then answers.
_RHYTHMS = ((110, 190), (110, 190), (170, 60), (70, 410))


def _first_workers(cluster: Cluster) -> list[InstanceId]:
    """Return those of the weak zone. They are the same in two plays of one story."""
    instances = [cluster.world.instances[one] for one in cluster.first]
    workers = [one for one in instances if one.group != CONTROL_PLANES]
    return [one.id for one in workers if one.zone == cluster.weak_zone] or [workers[0].id]


def the_operator_enables_zones_and_repairs(cluster: Cluster) -> None:
    switch_rules.repair_flapping(cluster, is_on=True)
    switch_rules.repair_conditions(cluster, is_on=True)
    switch_rules.survive_zones(cluster, is_on=True)
    drain = replace(cluster.drive.settings.policy.drain, on_deadline=OnDeadline.DELETE_IN_TIME)
    cluster.set_policy(drain=drain)


def a_worker_flaps(cluster: Cluster) -> None:
    world, one = cluster.world, cluster.pick(_first_workers(cluster))
    down, up = (timedelta(seconds=seconds) for seconds in cluster.pick(_RHYTHMS))
    until = world.now + cluster.pick([5, 10, 14], "times") * (down + up)
    cluster.hosts.flaps[one] = Flaps(world.now, until, down, up)
    if cluster.flip("until a reboot"):
        world.mended_by[one] = RepairAction.REBOOT


def workers_drift_or_start_no_pods(cluster: Cluster) -> None:
    faults, first = cluster.node_faults, _first_workers(cluster)
    drifts = cluster.flip("drift")
    workers = [cluster.pick(first)] if cluster.flip("only one") else first
    for one in filter(cluster.world.node_of, workers):
        if drifts:
            faults.drift(one)
        else:
            faults.break_plugin(one)
    if cluster.flip("beyond a reboot"):
        faults.lasting.update(workers)
    cluster.tell("Ready workers fail")
    cluster.run(13 * MINUTE, longest_skip=3 * MINUTE)


def a_worker_falls_silent(cluster: Cluster) -> None:
    cluster.world.silent.setdefault(cluster.pick(_first_workers(cluster)), cluster.world.now)


def a_cordon_precedes_an_outage(cluster: Cluster) -> None:
    surroundings.cordon(cluster, cluster.pick(_first_workers(cluster)))
    cluster.tell("a person cordons")
    cluster.run(2 * MINUTE)
    surroundings.the_weak_zone_goes_dark(cluster)


def an_outage_comes_and_goes(cluster: Cluster) -> None:
    surroundings.the_weak_zone_goes_dark(cluster)
    # Standby needs 90 s of silence.
    cluster.watch_leases(MINUTE)
    cluster.run(7 * MINUTE)
    if cluster.pick([True, True, True, False], "the load exhausts a PDB"):
        cluster.workloads.has_budget, cluster.workloads.replicas = True, ROOM * len(cluster.first)
    surroundings.the_weak_zone_returns(cluster)


def a_firewall_blocks_the_weak_zone(cluster: Cluster) -> None:
    cluster.blocked_zone = cluster.weak_zone
    cluster.tell("probes are blocked")
    cluster.watch_leases(MINUTE if cluster.drive.settings.policy.marks_pods else 3 * MINUTE)


def kubelets_of_the_weak_zone_hang(cluster: Cluster) -> None:
    """They wait 45 s for a lost API server, while their pods serve."""
    now, hang = cluster.world.now, timedelta(seconds=45)
    for one in _first_workers(cluster):
        cluster.hosts.flaps[one] = Flaps(now, now + hang, hang, hang)
    cluster.tell("kubelets hang")
    cluster.watch_leases(MINUTE)


def kubelets_hang_behind_a_firewall(cluster: Cluster) -> None:
    a_firewall_blocks_the_weak_zone(cluster)
    kubelets_of_the_weak_zone_hang(cluster)


def workers_are_renewed(cluster: Cluster) -> None:
    people.launch_new_version(cluster, [group.name for group in cluster.worker_groups()])
    people.command(cluster, do="renew")


def pods_opt_out(cluster: Cluster) -> None:
    cluster.workloads.opts_out = True


def pods_opt_in(cluster: Cluster) -> None:
    cluster.workloads.opts_out = False


def the_operator_deletes_claims(cluster: Cluster) -> None:
    """Run the command of `volume-stranded`."""
    workloads = cluster.workloads
    for name in workloads.stranded():
        advice = f"^volume-stranded.*kubectl delete pvc {name} "
        if name in workloads.disks and cluster.rules.was_alerted(advice):
            cluster.tell(f"the operator deletes the claim {name}")
            workloads.delete_claim(name)


def the_operator_lets_renewals_drain_first(cluster: Cluster) -> None:
    is_asked = cluster.rules.was_alerted("^renewal-stuck.*REGROW_RENEW_DRAIN_FIRST")
    if is_asked and not cluster.drive.settings.policy.renew_drains_first:
        cluster.tell("the operator sets REGROW_RENEW_DRAIN_FIRST")
        cluster.set_policy(renew_drains_first=True)


CAUSES = (
    *[workers_are_renewed] * 3, *[a_worker_flaps] * 2, *[a_cordon_precedes_an_outage] * 2,
    *[an_outage_comes_and_goes] * 4, a_worker_falls_silent, kubelets_hang_behind_a_firewall,
    *[workers_drift_or_start_no_pods] * 2,
)  # fmt: skip
OBSTACLES = (pods_opt_out, pods_opt_out, a_firewall_blocks_the_weak_zone, *surroundings.OF_WORKERS)
STEPS = (*CAUSES, pods_opt_out, pods_opt_in, *[the_operator_deletes_claims] * 3)
