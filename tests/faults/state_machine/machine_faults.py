"""What happens to any machine."""

from __future__ import annotations

from dataclasses import replace

from functions.domain.objects.notice import Notice
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState, Role
from functions.domain.policy.repair_policy import RepairAction
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.rules import STRANGERS
from tests.model.builders import instance
from tests.model.worlds import interrupt, listed_as, recommend, schedule


def _serving(cluster: Cluster) -> list[InstanceId]:
    return [
        one for one in cluster.members() if cluster.in_service(one) and cluster.world.node_of(one)
    ]


def _may_fail(cluster: Cluster, one: InstanceId) -> bool:
    world, voters = cluster.world, cluster.voters()
    if not cluster.spares_quorum or one not in voters:
        return True
    going = {one, *world.interrupted, *world.scheduled, *world.silent, *world.impaired}
    return sum(map(cluster.in_service, voters.keys() - going)) > len(voters) // 2


def _victim(cluster: Cluster) -> InstanceId:
    return cluster.pick(one for one in _serving(cluster) if _may_fail(cluster, one))


def _may_report(cluster: Cluster, one: InstanceId, notice: Notice | None = None) -> None:
    if cluster.flip("with an event"):
        cluster.world.passes.append(ReconcileRequest(one, "an event", notice=notice))


def kill(cluster: Cluster) -> None:
    one = _victim(cluster)
    cluster.set_state(one, InstanceState.TERMINATED)
    if cluster.flip("noticed at once"):
        listed_as(cluster.world, one, "Terminating:Wait")
    _may_report(cluster, one)


def kill_one_that_joins(cluster: Cluster) -> None:
    pending = [one.id for of in cluster.world.groups.values() for one in of.members if one.pending]
    one = cluster.pick(one for one in pending if cluster.runs(one) and _may_fail(cluster, one))
    cluster.set_state(one, InstanceState.TERMINATED)
    _may_report(cluster, one)


def stop(cluster: Cluster) -> None:
    one = _victim(cluster)
    cluster.set_state(one, InstanceState.STOPPED)
    _may_report(cluster, one)


def start(cluster: Cluster) -> None:
    world = cluster.world
    for one in [one.id for of in world.groups.values() for one in of.members if one.in_service]:
        if world.instances[one].state is InstanceState.STOPPED:
            cluster.set_state(one, InstanceState.RUNNING)
            _may_report(cluster, one)


def silence(cluster: Cluster) -> None:
    world = cluster.world
    one = cluster.pick(one for one in _serving(cluster) if one not in world.silent)
    world.silent[one] = world.now
    if helps := cluster.pick([None, RepairAction.RESTART, RepairAction.REBOOT], "mended by"):
        world.mended_by[one] = helps


def silence_many(cluster: Cluster) -> None:
    world, share = cluster.world, cluster.pick([0.4, 1.0])
    for one in map(world.kubelet_of, world.nodes):
        if cluster.runs(one) and cluster.luck.random() < share:
            world.silent.setdefault(one, world.now)


def silence_a_host(cluster: Cluster) -> None:
    one = cluster.pick(_serving(cluster))
    cluster.world.silent.setdefault(one, cluster.world.now)
    cluster.world.unreachable.add(one)


def block_probes(cluster: Cluster) -> None:
    cluster.behind_firewall = set(cluster.world.instances) if cluster.flip("all") else set()
    cluster.world.unreachable |= cluster.behind_firewall


def impair(cluster: Cluster) -> None:
    cluster.world.impaired.setdefault(cluster.pick(_serving(cluster)), cluster.world.now)


def mend_hosts(cluster: Cluster) -> None:
    cluster.hosts.flaps.clear()
    cluster.world.silent.clear()
    cluster.world.impaired.clear()
    cluster.world.disks.broken_hosts.clear()
    cluster.hosts.settle()


def scale_in(cluster: Cluster) -> None:
    world, one = cluster.world, _victim(cluster)
    group = world.group_of(one)
    if group.role is Role.WORKER and group.desired > group.min_size:
        world.groups[group.name] = replace(group, desired=group.desired - 1)
    listed_as(world, one, "Terminating:Wait")
    _may_report(cluster, one)


def interrupt_spot(cluster: Cluster) -> None:
    one = _victim(cluster)
    _may_report(cluster, one, interrupt(cluster.world, one, cluster.pick(["terminate", "stop"])))


def recommend_rebalance(cluster: Cluster) -> None:
    world = cluster.world
    one = cluster.pick(one for one in _serving(cluster) if not world.is_control_plane(one))
    world.passes.append(ReconcileRequest(one, "advice", notice=recommend(world, one)))


def plan_maintenance(cluster: Cluster) -> None:
    world, one = cluster.world, _victim(cluster)
    begins_at = world.now + cluster.pick([5, 50, 90], "minutes") * MINUTE
    _may_report(cluster, one, schedule(world, one, begins_at))


def cancel_maintenance(cluster: Cluster) -> None:
    world = cluster.world
    schedule(world, cluster.pick(world.scheduled), world.now + 5 * MINUTE, "[Canceled] ")


def joins(cluster: Cluster) -> None:
    cluster.joins = cluster.pick(
        ["work", "never begin", "never begin", "stay learners", "wrong flag"]
    )


def delete_a_dead_node(cluster: Cluster) -> None:
    world = cluster.world
    in_etcd = cluster.in_etcd()
    machines = {name: world.kubelet_of(name) for name in world.nodes}
    dead = [
        name for name, one in machines.items() if not cluster.exists(one) and one not in in_etcd
    ]
    del world.nodes[cluster.pick(dead)]


def a_stranger(cluster: Cluster) -> None:
    one = cluster.pick(STRANGERS)
    if cluster.flip("known to EC2"):
        cluster.world.instances[one] = instance(one, tags={})
    _may_report(cluster, one)


STEPS = (
    kill, kill, kill_one_that_joins, stop, start, silence, silence_many, silence_a_host,
    block_probes, impair, mend_hosts, scale_in, interrupt_spot, recommend_rebalance,
    plan_maintenance, cancel_maintenance, joins, delete_a_dead_node, a_stranger,
)  # fmt: skip
