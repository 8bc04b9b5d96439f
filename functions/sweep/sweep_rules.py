"""Decide what the sweep does, from one snapshot of the whole cluster. Pure.

What happens to a machine is decided in its own pass, which reads more.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime

from functions.control_planes.plans.control_plane import needs_pass
from functions.domain.etcd.members import may_be_unhealthy
from functions.domain.machine.assess import Verdict, VerdictKind, assess, missing_capacity
from functions.domain.machine.facts import (
    Absent,
    Facts,
    InstanceRecord,
    ManagedGroups,
    Phase,
    is_right_region,
)
from functions.domain.machine.instance_records import depends_on_record, new_record
from functions.domain.machine.interruptions import effective_notice
from functions.domain.machine.silent_hosts import blocked_zone_breakers
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ALL_RENEWALS, ReconcileRequest
from functions.domain.objects.resources import InstanceId, Node, Role
from functions.domain.policy.circuit_breaker import (
    CircuitBreaker,
    InstanceHealth,
    find_open_breakers,
)
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.errors import FailureKind
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes, facts_of
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.dead import needs_slot
from functions.renewal.rules import needless_taints
from functions.sweep.stuck import Stuck, find_stuck

# Of the dead machines that wait for a slot, the sweep requests passes for this many per slot. More
# could not get their turn before the next sweep, a minute later.
_DEAD_PER_SLOT = 10
# Check etcd this often even if nothing seems wrong. This finds unnoticed problems, and takes the
# regular snapshots.
_ETCD_EVERY_MIN = 30

Assessment = tuple[Facts, Verdict]


@dataclass(frozen=True)
class SweepResult:
    """The findings of one sweep.

    - `checked_count`: how many machines the snapshot has.
    - `requests`: the passes to order. The pass over all control planes comes first.
    - `records`: the records of machines that must be stored.
    - `stopped_reason`: why the sweep has stopped early. It then has only urgent requests.
    - `unread`: the sweep has stopped because a service did not answer.
    - `open_breakers`: the circuit breakers that this snapshot opens, without the stored ones.
    - `unexplained_breakers`: those that would also open without an impaired zone.
    - `stuck`: machines whose wait no further pass can end.
    - `workers_needing_pass`: all workers that need something, even if they must wait.
    """

    checked_count: int
    requests: tuple[ReconcileRequest, ...] = ()
    records: tuple[InstanceRecord, ...] = ()
    stopped_reason: str | None = None
    unread: FailureKind | None = None
    open_breakers: tuple[CircuitBreaker, ...] = ()
    unexplained_breakers: tuple[CircuitBreaker, ...] = ()
    stuck: tuple[Stuck, ...] = ()
    workers_needing_pass: frozenset[InstanceId] = frozenset()


def find_work(
    cluster: ClusterSnapshot, name: str, policy: Policy, *, now: datetime, max_in_flight: int = 2
) -> SweepResult:
    """Return what has to be done, according to one snapshot.

    `name` is the name of the cluster. Of the dead machines that wait for a slot, return only as
    many as can get one until the next sweep.
    """
    checked_count = len(cluster.machines)
    if blocker := sweep_blocker(cluster):
        unread = cluster.unread.kind if cluster.unread else None
        urgent = tuple(_urgent_requests(cluster)) if unread else ()
        renewal = _renewal_request(cluster, policy, now) if unread else ()
        return SweepResult(
            checked_count, (*urgent, *renewal), stopped_reason=blocker, unread=unread
        )
    control_plane_ids = frozenset(control_planes(cluster))
    assessed = tuple(_assess_all(cluster, name, policy, control_plane_ids, now))
    opened = _open_breakers(cluster.instance_health, cluster, policy, now)
    breakers = (*cluster.zone_breakers(now), *opened, *cluster.breakers)
    elsewhere = [m for m in cluster.instance_health if not cluster.is_in_impaired_zone(m.instance)]
    unblocked = [
        (facts, verdict)
        for facts, verdict in assessed
        if facts.case or not _is_blocked(facts, verdict, breakers)
    ]
    needing_pass: list[tuple[Facts, Verdict, str]] = []
    assessed_control_planes: list[Assessment] = []
    for facts, verdict in unblocked:
        if facts.instance_id in control_plane_ids:
            assessed_control_planes.append((facts, verdict))
        elif reason := _needs_pass(verdict, facts, cluster, policy):
            needing_pass.append((facts, verdict, reason))
    max_dead = _DEAD_PER_SLOT * max_in_flight
    requests = list(_requests_for(needing_pass, policy, max_dead=max_dead, now=now))
    new_records = tuple(_new_records(assessed, control_plane_ids, now))
    if control_plane_ids:
        reason = _control_plane_reason(assessed_control_planes, cluster, policy, now)
        if policy.is_protected and any(one.role is Role.CONTROL_PLANE for one in new_records):
            # The pass sends the programs, and records the etcd member.
            reason = reason or "a control plane is new"
        if reason:
            for_control_planes = ReconcileRequest(ALL_CONTROL_PLANES, f"the sweep: {reason}")
            requests.insert(0, for_control_planes)
    nodes_ready = {machine: node.ready for machine, node in cluster.nodes.items()}
    return SweepResult(
        checked_count,
        (*requests, *_renewal_request(cluster, policy, now)),
        new_records,
        open_breakers=opened,
        unexplained_breakers=_open_breakers(elsewhere, cluster, policy, now),
        stuck=find_stuck(assessed, nodes_ready, cluster),
        workers_needing_pass=frozenset(facts.instance_id for facts, _, _ in needing_pass),
    )


def _open_breakers(
    machines: Collection[InstanceHealth], cluster: ClusterSnapshot, policy: Policy, now: datetime
) -> tuple[CircuitBreaker, ...]:
    return (
        *find_open_breakers(machines, policy.limits, now),
        *blocked_zone_breakers(machines, cluster.blocked, now),
    )


def _renewal_request(
    cluster: ClusterSnapshot, policy: Policy, now: datetime
) -> tuple[ReconcileRequest, ...]:
    healed = [group for group in cluster.groups if policy.acts_on(group)]
    if cluster.is_renewing:
        reason = "a renewal is not over"
    elif any(read_renewal_tags(group.tags).is_open(now) for group in healed):
        reason = "a window for renewals is open"
    elif needless_taints(cluster, (), policy.mode):
        reason = "a Node has the taint of a renewal"
    else:
        return ()
    return (ReconcileRequest(ALL_RENEWALS, f"the sweep: {reason}"),)


def _new_records(
    assessed: Iterable[Assessment],
    control_plane_ids: frozenset[InstanceId],
    now: datetime,
) -> Iterator[InstanceRecord]:
    """Yield the missing records of healthy machines, and of those that depend on one."""
    for facts, verdict in assessed:
        if verdict.kind is VerdictKind.HEALTHY or depends_on_record(facts, verdict):
            role = Role.CONTROL_PLANE if facts.instance_id in control_plane_ids else Role.WORKER
            if record := new_record(facts, verdict, role, now):
                yield record


def sweep_blocker(cluster: ClusterSnapshot) -> str | None:
    """Return why the sweep must not act on this snapshot, None if it may.

    The sweep stops if a required part is unread. It also stops if there are Nodes, but EC2 knows
    none of their instances. The region or the account may then be wrong.
    """
    if cluster.read_error:
        return f"some facts could not be read: {cluster.read_error}"
    with_node_and_instance = cluster.nodes.keys() & cluster.instances.keys()
    is_known_here = is_right_region(cluster.groups, with_node_and_instance)
    if cluster.nodes and not is_known_here:
        return (
            f"EC2 knows none of the {len(cluster.nodes)} instances that the Nodes name: wrong "
            "region or account, or the instances lack the tag regrow:cluster"
        )
    return None


def _urgent_requests(cluster: ClusterSnapshot) -> Iterator[ReconcileRequest]:
    """Yield requests for machines that need a pass even if a service does not answer.

    Otherwise their lifecycle hooks could time out. The control planes always get a request. So does
    a worker with an open case, a Spot interruption, a waiting hook or an open join.
    """
    control_plane_ids = control_planes(cluster)
    if control_plane_ids:
        yield ReconcileRequest(ALL_CONTROL_PLANES, f"the sweep: {cluster.read_error}")
    for machine in cluster.machines:
        if machine in control_plane_ids:
            continue
        if reason := _urgent_reason(machine, cluster):
            notice = cluster.spot_interruptions.get(machine)
            yield ReconcileRequest(machine, reason, notice=notice)


def _urgent_reason(machine: InstanceId, cluster: ClusterSnapshot) -> str | None:
    """Return why a worker needs a pass although the snapshot is incomplete, or None."""
    if machine in cluster.cases:
        return "its case is open"
    if notice := cluster.spot_interruptions.get(machine):
        return str(notice)
    for group in cluster.groups:
        member = group.member(machine)
        if member and member.waits_in_any_hook:
            return f"Auto Scaling: {member.lifecycle_state}"
    return "it has not finished joining" if machine in cluster.joining else None


def _assess_all(
    cluster: ClusterSnapshot,
    name: str,
    policy: Policy,
    control_plane_ids: frozenset[InstanceId],
    now: datetime,
) -> Iterator[Assessment]:
    """Yield the facts and the verdict about each machine, from the snapshot alone."""
    knows_cluster = is_right_region(cluster.groups, cluster.instances)
    fleet = ManagedGroups(cluster.groups, ec2_knows_others=knows_cluster)
    for machine in cluster.machines:
        facts = facts_of(machine, cluster, name, now, fleet)
        facts = replace(facts, notice=effective_notice(facts, policy))
        if machine in control_plane_ids:
            yield facts, assess(facts, Role.CONTROL_PLANE, profiles=policy.profiles)
        else:
            yield facts, assess(facts, mode=policy.mode, profiles=policy.profiles)


def _is_blocked(facts: Facts, verdict: Verdict, breakers: tuple[CircuitBreaker, ...]) -> bool:
    """Return whether a circuit breaker blocks the repair, so that a pass would change nothing."""
    if verdict.kind is not VerdictKind.UNHEALTHY:
        return False
    group = verdict.group.name if verdict.group else None
    return any(breaker.applies_to(group, facts.zone, facts.observed_at) for breaker in breakers)


def _requests_for(
    needing_pass: Iterable[tuple[Facts, Verdict, str]],
    policy: Policy,
    *,
    max_dead: int,
    now: datetime,
) -> Iterator[ReconcileRequest]:
    """Yield a request for each worker, but for at most `max_dead` that wait for a slot.

    Each minute begins with other dead machines, so that all get their turn.
    """
    dead: list[ReconcileRequest] = []
    for facts, verdict, reason in needing_pass:
        request = ReconcileRequest(facts.instance_id, f"the sweep: {reason}", notice=facts.notice)
        if verdict.kind is VerdictKind.DEAD and facts.case is None and needs_slot(facts, policy):
            dead.append(request)
        else:
            yield request
    minute = int(now.timestamp() // 60)
    first = minute * max_dead % (len(dead) or 1)
    rotated = [*dead[first:], *dead[:first]]
    yield from rotated[:max_dead]


def _control_plane_reason(
    assessed: Iterable[Assessment],
    cluster: ClusterSnapshot,
    policy: Policy,
    now: datetime,
) -> str | None:
    """Return why the control planes need a pass, None if they need none.

    Even without a problem, they get a pass every _ETCD_EVERY_MIN minutes.
    """
    only_saves = policy.is_protected and not policy.heals_control_planes(cluster.groups)
    for facts, verdict in assessed:
        if facts.case if only_saves else needs_pass(facts, verdict, policy):
            return f"{facts.instance_id} is {verdict.kind.value}: {verdict.reason}"
    if reason := may_be_unhealthy(cluster.etcd_pods, cluster.nodes.values(), at=now):
        return reason
    is_check_due = now.minute % _ETCD_EVERY_MIN == 0
    return "etcd is checked regularly" if is_check_due else None


def _needs_pass(
    verdict: Verdict, facts: Facts, cluster: ClusterSnapshot, policy: Policy
) -> str | None:
    """Return why a worker needs a pass, None if it needs none.

    A worker with an open case needs a pass, unless it is cleaned up and only waits. Without a case,
    it mostly needs one if it is being drained, or if its plan has steps. That plan is made from the
    snapshot alone.
    """
    if case := cluster.cases.get(facts.instance_id):
        if verdict.group and not policy.mode.acts_on(verdict.group):
            return f"its case is open, and Regrow only observes {verdict.group.name}"
        # Nothing may be left of the machine. Its group still has to replace it, or its owner may
        # start it again.
        waits = missing_capacity(verdict.group) if verdict.group else facts.stopped
        is_cleaned = case.phase is Phase.REPLACING
        if waits and is_cleaned and not make_plan(verdict, facts, policy).has_side_effects:
            return None
        return f"its case is open since {case.opened_at:%F %T} UTC"
    if isinstance(facts.instance, Absent) and facts.instance_id in cluster.records:
        # The pass reads Regrow's record, which has the group and the role of the machine.
        return "EC2 no longer knows it"
    has_node = isinstance(facts.node, Node)
    stopped_in_standby = verdict.kind is VerdictKind.STANDBY and has_node and facts.stopped
    if stopped_in_standby and facts.observed_at.minute % 10 == 0:
        return "it was stopped in standby, and may still have pods"
    if verdict.kind is VerdictKind.UNMANAGED and has_node and facts.terminated:
        return "it is terminated, but there is still a Node for it"
    if verdict.has_conflicting_data:
        return f"the facts about it contradict each other: {verdict.reason}"
    is_drained = verdict.kind is VerdictKind.LEAVING and facts.draining_since is not None
    if is_drained or make_plan(verdict, facts, policy).steps:
        return f"it is {verdict.kind.value}: {verdict.reason}"
    return None
