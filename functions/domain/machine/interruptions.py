"""Decide which notice of AWS about a machine Regrow follows now. Pure functions.

A notice comes from an event or from an annotation of the Node. EC2's own answers decide whether it
still counts:

- AWS interrupts only Spot instances.
- Maintenance counts while DescribeInstanceStatus lists it as not over.
- A Spot notice ends when the instance is stopped and started again. EC2 counts that start as a new
  launch.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta

from functions.domain.machine.facts import Facts, Unknown
from functions.domain.objects.notice import Cause, Notice, ScheduledEvent
from functions.domain.objects.resources import Group, Instance, InstanceId, Node, Role
from functions.domain.policy.policy import Policy, Rebalance

_CAUSES = tuple(Cause)
MAINTENANCE_WINDOW = timedelta(hours=2)


def effective_notice(facts: Facts, policy: Policy) -> Notice | None:
    """Return the notice that Regrow follows, None if there is none.

    There may be a notice on the Node and a notice that was just received. The more urgent valid
    notice counts.
    """
    node_notice = facts.node.notice if isinstance(facts.node, Node) else None
    effective = []
    for notice in (node_notice, facts.announced):
        if notice and notice.in_effect(facts.observed_at):
            current = _confirm(notice, facts, policy, is_on_node=notice is node_notice)
            if current:
                effective.append(current)
    return min(effective, key=_urgency, default=None)


def _urgency(notice: Notice) -> tuple[int, datetime]:
    """Return the sort key of a notice: the most urgent cause first, then the earliest time."""
    return _CAUSES.index(notice.cause), notice.until


def _confirm(notice: Notice, facts: Facts, policy: Policy, *, is_on_node: bool) -> Notice | None:
    """Return the notice if it still counts, otherwise None.

    A maintenance notice is replaced by a notice of the next event that EC2 lists now. `is_on_node`
    means that an earlier pass has written the notice on the Node.
    """
    match notice.cause:
        case Cause.SPOT:
            return notice if _is_for_this_launch(notice, facts.instance) else None
        case Cause.REBALANCE:
            if policy.rebalance is Rebalance.IGNORE or is_last_schedulable(facts):
                return None
            return notice if _is_for_this_launch(notice, facts.instance) else None
        case Cause.MAINTENANCE if isinstance(facts.scheduled_events, Unknown):
            # EC2 did not answer. So a drain that has begun goes on, but no new drain begins.
            return notice if is_on_node else None
        case Cause.MAINTENANCE:
            until = facts.observed_at + policy.maintenance_lead_time
            return _next_maintenance(notice, facts.scheduled_events, until)


def _is_for_this_launch(notice: Notice, instance: object) -> bool:
    """Return whether this is a Spot instance that was launched before the notice."""
    if not isinstance(instance, Instance) or not instance.is_spot:
        return False
    return notice.received_at >= instance.launched_at


def _next_maintenance(
    notice: Notice, scheduled: tuple[ScheduledEvent, ...], until: datetime
) -> Notice | None:
    """Return a notice of the next maintenance, None if none begins by `until`."""
    first = _first_event(scheduled)
    if first is None or first.not_before > until:
        return None
    return _notice_of(first, notice.received_at)


def _first_event(scheduled: Iterable[ScheduledEvent]) -> ScheduledEvent | None:
    """Return the earliest event that is not over, None if there is no such event."""
    upcoming = (event for event in scheduled if not event.is_over)
    return min(upcoming, key=lambda event: event.not_before, default=None)


def _notice_of(event: ScheduledEvent, received_at: datetime) -> Notice:
    """Return a maintenance notice with the code and the start of this event."""
    return Notice(Cause.MAINTENANCE, event.code, received_at, event.not_before)


def open_unmanaged_nodes(
    nodes: Iterable[Node],
    matched: Mapping[InstanceId, Node],
    groups: Iterable[Group],
    known: Iterable[InstanceId],
) -> dict[InstanceId, Node]:
    """Return the workers' Nodes that accept any pod and that Regrow does not manage.

    Regrow manages the members of `groups` and the `known` machines. `matched` has the Node of each
    machine. A Node that names no instance has its own name as the key.

    A tainted Node does not count. It may be reserved for other pods, or Karpenter may be about to
    remove it.
    """
    managed = {*known, *(member.id for group in groups for member in group.members)}
    machine_of = {node.name: machine for machine, node in matched.items()}
    found = {
        machine_of.get(node.name) or node.instance or InstanceId(node.name): node
        for node in nodes
        if node.ready and not node.unschedulable and not node.control_plane
        if all(taint.effect == "PreferNoSchedule" for taint in node.taints)
    }
    return {machine: node for machine, node in found.items() if machine not in managed}


def workers_that_can_take_pods(
    machine: InstanceId,
    groups: Iterable[Group],
    schedulable: Mapping[InstanceId, bool],
    scheduled: Mapping[InstanceId, tuple[ScheduledEvent, ...]],
    unmanaged: Iterable[InstanceId] = (),
) -> frozenset[InstanceId]:
    """Return the other workers that will accept pods while this machine is away.

    A worker with scheduled maintenance does not count, unless that begins more than
    MAINTENANCE_WINDOW after the maintenance of this machine.

    If this machine has maintenance itself, workers with greater ids count in any case. So workers
    with the same maintenance are drained in the order of their ids. If EC2 stops this machine, that
    must leave at least half of all workers. Otherwise only workers without maintenance count.

    `schedulable` says whether the Node of each instance accepts pods. A worker without an entry
    does not count. `scheduled` has EC2's scheduled events of each instance. `unmanaged` are the
    keys of `open_unmanaged_nodes`. Regrow never drains those, so their ids give no order.
    """
    own = _first_event(scheduled.get(machine, ()))
    until = own.not_before + MAINTENANCE_WINDOW if own else None
    workers = workers_in_service(groups)
    other_workers = workers - {machine}
    candidates = {worker for worker in other_workers if schedulable.get(worker, False)}
    in_maintenance = set()
    open_nodes = candidates.union(unmanaged)
    for worker in open_nodes:
        events = scheduled.get(worker, ())
        if any(_overlaps(event, until) for event in events):
            in_maintenance.add(worker)
    staying = frozenset(open_nodes - in_maintenance)
    if own is None:
        return staying
    drained_later = {worker for worker in candidates if worker > machine}
    available = staying | drained_later
    comes_back = _notice_of(own, own.not_before).runs_on
    if comes_back or _are_half(available, workers | available):
        return available
    return staying


def _are_half(others: Collection[InstanceId], workers: Collection[InstanceId]) -> bool:
    """Return whether `others` are at least half as many as `workers`."""
    return 2 * len(others) >= len(workers)


def workers_in_service(groups: Iterable[Group]) -> set[InstanceId]:
    """Return the instances that are in service in a group of workers."""
    worker_groups = [group for group in groups if group.role is Role.WORKER]
    members = [member for group in worker_groups for member in group.members]
    return {member.id for member in members if member.in_service}


def cordon_blocker(facts: Facts) -> str | None:
    """Return why Regrow does not follow a rebalance recommendation, None if it does.

    At least half of the workers must accept pods without this machine and have no recommendation.
    Each pass marks its own Node first and then reads the others. So even simultaneous
    recommendations never cordon more than half of the workers.

    Half is a compromise. A single schedulable worker would soon be full. With a limit above half, a
    cluster of two workers could never follow a recommendation.
    """
    return _too_few_schedulable(facts, "accept pods and have no such recommendation")


def early_drain_blocker(facts: Facts) -> str | None:
    """Return why Regrow does not drain a machine before its maintenance, None if it does.

    A reboot takes minutes, but a drain cordons the machine an hour before. So at least half of the
    workers stay schedulable. The others are rebooted with their pods.

    If EC2 stops the machine, its pods have to leave in any case. So one other worker is enough.
    """
    comes_back = facts.notice is None or facts.notice.runs_on
    return _too_few_schedulable(facts, "could take its pods", needs_half=comes_back)


def _too_few_schedulable(facts: Facts, condition: str, *, needs_half: bool = True) -> str | None:
    """Return None if enough workers accept pods without this machine: half of all, or only one.

    Otherwise return the reason. `condition` completes its text.
    """
    if isinstance(facts.other_workers, Unknown):
        reason = facts.other_workers.reason
        return f"Regrow cannot tell whether other workers accept its pods ({reason})"
    groups = () if isinstance(facts.fleet, Unknown) else facts.fleet.groups
    others = facts.other_workers
    workers = workers_in_service(groups) | others
    are_enough = not needs_half or _are_half(others, workers)
    if others and are_enough:
        return None
    needed = "half of the workers" if needs_half else "one worker"
    available = f"{len(others)} of {len(workers)} workers {condition}"
    return f"{available}, but a drain needs at least {needed}"


def is_last_schedulable(facts: Facts) -> bool:
    """Return whether a rebalance recommendation has cordoned the last worker that accepts pods.

    Regrow then uncordons it, because AWS only recommends to leave it.
    """
    node = facts.node
    if not isinstance(node, Node) or not node.cordoned_by_regrow:
        return False
    notice = node.notice
    if notice is None or notice.cause is not Cause.REBALANCE:
        return False
    return facts.other_workers == frozenset()


def _overlaps(event: ScheduledEvent, until: datetime | None) -> bool:
    """Return whether an event that is not over may begin by `until`. None sets no limit."""
    if event.is_over:
        return False
    return until is None or event.not_before <= until
