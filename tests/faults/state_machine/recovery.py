"""The end of each story: Regrow is left alone first, and then the cluster must become complete."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.machine.pod_marks import MARKS_ANNOTATION
from functions.domain.objects.resources import InstanceId, InstanceState, Transition
from infra.node.etcd_data.restore_record import STARTING, Request
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine import (
    backups,
    call_faults,
    disruptions,
    etcd_faults,
    machine_faults,
    people,
    surroundings,
    zone_faults,
)
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.pools import LASTING_TAINTS
from tests.faults.state_machine.rules import ENDS_WITHIN, require
from tests.model.builders import TARGET_GROUP
from tests.model.world import NO_NODE
from tests.model.worlds import API_TARGET_GROUP, CONTROL_PLANES

# Launches may be suspended for one hour, and a rebalance recommendation is valid for one hour.
_COMPLETE_WITHIN = timedelta(hours=3)


def leave_alone(cluster: Cluster) -> None:
    """Only Regrow's calls work again. All other troubles last, until the hooks of voters end."""
    call_faults.all_answer_again(cluster)
    cluster.tell("calls work, and nobody helps")
    cluster.run(MINUTE)
    cluster.run(30 * MINUTE, until=lambda: not cluster.auto_scaling.refresh)
    cluster.run(ENDS_WITHIN + 10 * MINUTE, until=lambda: not cluster.rules.unreported)
    cluster.run(ENDS_WITHIN, until=lambda: not cluster.measure_rules.is_waiting)
    if cluster.script or cluster.luck.random() < 0.1:
        _wait_for_hooks(cluster)


def _wait_for_hooks(cluster: Cluster) -> None:
    def no_voter_leaves() -> bool:
        holds = cluster.auto_scaling.holds
        voters = filter(cluster.exists, cluster.voters())
        return not any((one, Transition.TERMINATING) in holds for one in voters)

    cluster.run(timedelta(hours=17), until=no_voter_leaves)


def terminate_a_dead_zone(cluster: Cluster) -> bool:
    """Do what the alert asks for, and return whether there was such a zone."""
    lost = cluster.measure_rules.hosts_of_a_dead_zone()
    for one in lost:
        cluster.tell(f"the operator terminates {one}")
        cluster.set_state(one, InstanceState.TERMINATED)
    return bool(lost)


def recover(cluster: Cluster) -> None:
    world = cluster.world
    _end_troubles(cluster)
    end = world.now + _COMPLETE_WITHIN
    if _renewals_may_stall(cluster):
        end += ENDS_WITHIN
    while lack := _lack(cluster):
        require(world.now < end, f"in the end, the cluster lacks {lack}")
        if _needs_a_rebuild(cluster):
            _wait_for_hooks(cluster)
            return
        _help(cluster)
        cluster.settle(world)
        # Regrow gets passes without gaps before its time is over.
        skips = world.now < end - 20 * MINUTE
        cluster.run(10 * MINUTE, until=lambda: not _lack(cluster), skips=skips)
    # It would go on removing empty workers.
    cluster.autoscaler = None
    cluster.run(5 * MINUTE)
    cluster.run(5 * MINUTE, until=lambda: not _lack(cluster), skips=False)
    require(not _lack(cluster), f"without any trouble, the cluster has lost {_lack(cluster)}")
    cluster.paging_rules.wait_for_incidents()


def _renewals_may_stall(cluster: Cluster) -> bool:
    """Return whether only the alert `renewal-stuck`, which takes hours, brings the operator."""
    drains_first = cluster.drive.settings.policy.renew_drains_first
    return cluster.workloads.guards_primary and not drains_first


def _end_troubles(cluster: Cluster) -> None:
    """Lost hosts stay lost."""
    world = cluster.world
    cluster.joins, cluster.blocked_zone = "work", None
    disruptions.pods_opt_in(cluster)
    cluster.set_mode("heal")
    for name, group in world.groups.items():
        tags = {key: value for key, value in group.tags.items() if key != people.WINDOW_TAG}
        world.groups[name] = replace(group, tags=tags)
    world.may_read_volumes = True
    world.pauses.clear()
    world.scheduled.clear()
    world.disks.failing.clear()
    call_faults.all_answer_again(cluster)
    zone_faults.end_troubles(cluster)
    machine_faults.mend_hosts(cluster)
    kept = list(filter(cluster.rules.keeps_pods_without_place, cluster.world.without_sandboxes))
    cluster.node_faults.end()
    # The alert tells the operator to prove the cure in this way.
    cluster.node_faults.start_pods_on(*kept)
    etcd_faults.mend_members(cluster)
    backups.mend(cluster)
    people.resume_processes(cluster)
    for mend in surroundings.MENDING:
        mend(cluster)
    cluster.tell("all troubles end")
    cluster.settle(world)
    cluster.drive.changed_at = world.now


def _survivors(cluster: Cluster) -> list[InstanceId]:
    disks = cluster.world.disks.of
    return [one for one in cluster.voters() if cluster.exists(one) and disks[one].joined]


def _needs_a_rebuild(cluster: Cluster) -> bool:
    """Regrow restores a protected cluster only from a survivor that stays."""
    return bool(cluster.script) and not any(
        (member := cluster.world.member(one)) and not member.terminating
        for one in _survivors(cluster)
    )


def _help(cluster: Cluster) -> None:
    """Do what the alerts and the run-books ask for."""
    world = cluster.world
    machine_faults.start(cluster)
    surroundings.people_uncordon(cluster)
    terminate_a_dead_zone(cluster)
    disruptions.the_operator_deletes_claims(cluster)
    disruptions.the_operator_lets_renewals_drain_first(cluster)
    is_short = any(pod.is_replica for pod in cluster.workloads.pending())
    if world.budgeted and world.is_renewing and is_short:
        cluster.tell("the operator scales down the workload that has exhausted its budget")
        cluster.workloads.replicas = 1
    for group in filter(cluster.cannot_return, cluster.worker_groups()):
        if in_standby := sum(one.in_standby for one in group.members):
            cluster.tell(f"the operator raises the maximum of {group.name}")
            world.groups[group.name] = replace(group, max_size=group.max_size + in_standby)
    if world.restore and world.restore.is_open:
        return
    for one, disk in world.disks.of.items():
        if disk.record and disk.record.phase == STARTING and cluster.runs(one):
            advice = f"start {disk.record.number}"
            if any(one in text and advice in text for _, text in world.alerts):
                cluster.tell(f"the operator runs `{advice}` on {one}")
                world.disks.request(world, one, Request(STARTING, disk.record.number))
                return
    is_full = any(member.alarms for member in world.etcd.values())
    if is_full and world.disks.has_quorum and not all(map(cluster.exists, cluster.voters())):
        cluster.tell("the operator frees etcd's space, because a voter is dead")
        world.upkeep.sizes.clear()
        for id_, member in world.etcd.items():
            world.etcd[id_] = replace(member, alarms=())
    for one in filter(cluster.exists, cluster.members()):
        if _is_useless(cluster, one):
            cluster.tell(f"the operator terminates {one}")
            cluster.auto_scaling.terminate(one)
    for name in list(world.nodes) if world.disks.api_answers else ():
        one = world.kubelet_of(name)
        # A machine without a providerID has died before Regrow could record its Node.
        if name != one and not cluster.exists(one) and one not in world.records | world.ended:
            cluster.tell(f"the operator deletes the Node {name}")
            del world.nodes[name]
    group, refresh = world.groups[CONTROL_PLANES], cluster.auto_scaling.refresh
    extra = [one.id for one in group.members if one.pending and one.id not in cluster.voters()]
    if extra and group.is_complete and not cluster.script:
        # A created cluster admits no more control planes than it wants.
        cluster.tell("the operator gives up the refresh that launches first")
        cluster.auto_scaling.end_refresh()
        cluster.auto_scaling.terminate(extra[0])
    elif (
        refresh
        and len(group.members) == 1
        and group.members[0].id in refresh.old
        and group.suspended_processes
    ):
        cluster.tell("the operator gives up the refresh of the only voter")
        cluster.auto_scaling.end_refresh()
    elif group.in_service > group.desired and not refresh:
        cluster.auto_scaling.let_go(next(one.id for one in group.members if one.in_service))
    world.mend()
    if not world.disks.api_answers and not cluster.hosts.booting:
        advice = people.restore(cluster)
        cluster.tell("restore")
        for one in filter(cluster.exists, cluster.members()):
            is_lost = one in cluster.hosts.lost and "EC2 reports it as terminated" in advice
            if is_lost or f"terminate-instances --instance-ids {one}" in advice:
                cluster.tell(f"the operator terminates {one}")
                cluster.set_state(one, InstanceState.TERMINATED)


def _is_useless(cluster: Cluster, one: InstanceId) -> bool:
    world, script, member = cluster.world, cluster.script, cluster.world.member(one)
    if world.instances[one].state is InstanceState.STOPPED:
        return bool(script) or world.disks.has_quorum
    if one in cluster.voters():
        return False
    if member and member.retained:
        return True
    is_named = any("member-missing" in kind and one in text for kind, text in world.alerts)
    if is_named and world.disks.api_answers:
        return True
    return (
        script is not None and world.is_control_plane(one) and one in script.broken | script.stuck
    )


def _is_renewed(cluster: Cluster, one: InstanceId) -> bool:
    """After a failure, the next attempt comes a day later."""
    world = cluster.world
    has_failed = any(ended.error for ended in world.upkeep.ended.get(one, {}).values())
    return has_failed or world.upkeep.certificate(world, one).renew_at > world.now


def _lack(cluster: Cluster) -> str | None:
    world, disks = cluster.world, cluster.world.disks
    if not disks.api_answers:
        return "an API"
    groups, nodes, members = world.groups.values(), world.nodes.values(), cluster.members()
    if not all(len(of.members) == of.in_service == of.desired for of in groups):
        return "complete groups"
    control_planes = cluster.control_planes()
    targets = {
        (one, API_TARGET_GROUP if one in control_planes else TARGET_GROUP) for one in members
    }
    readers = [disks.authorities_reader, *(saved.reader for saved in disks.bucket.values())]
    suspended = {(of.name, one) for of in groups for one in of.suspended_processes}
    needs = {
        "running machines": all(map(cluster.runs, members)) and not world.interrupted,
        "a closed restore": not (world.restore and world.restore.is_open),
        "its voters": cluster.voters() == dict.fromkeys(control_planes, True),
        "an etcd without learners": len(world.etcd) == len(control_planes),
        "a Node for each machine": sorted(map(world.kubelet_of, world.nodes)) == members,
        "closed renewals": not any(one.is_open or one.attempt for one in world.renewals.values()),
        "Ready Nodes": all(one.ready for one in nodes),
        "Nodes without marks": not any(
            one.unschedulable or one.has_regrow_marks or {*one.taints} - LASTING_TAINTS
            for one in nodes
        ),
        "pods without marks": not any(pod.uid in world.marked for pod in world.pods)
        and not any(MARKS_ANNOTATION in one.annotations for one in nodes),
        "its targets": world.targets == targets,
        "resumed processes": suspended == cluster.suspended
        and not any(of.launch_suspended_until for of in groups),
        "a finished refresh": not cluster.auto_scaling.refresh,
        "zones at rest": not world.zones.record.needs_pass,
        "closed cases": not (world.cases or world.places),
        "closed admissions": not (world.admission or world.certificates_for),
        "closed joins": not any(join.is_open for join in world.joins.values()),
        "backups without a reader": not any(readers),
        "its pods": all(pod.ready or where == NO_NODE for pod, where in world.pods.items()),
        "an alert about a stranded claim": all(
            map(cluster.rules.is_reported_as_stranded, cluster.workloads.stranded())
        ),
        "an etcd without alarms": not any(one.alarms for one in world.etcd.values()),
        "renewed certificates": all(_is_renewed(cluster, one) for one in control_planes),
        "empty queues": not (world.passes or world.later),
    }
    return next((need for need, is_met in needs.items() if not is_met), None)
