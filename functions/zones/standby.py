"""Put the silent workers of an impaired zone into standby, and bring them back later. Pure.

A group replaces a worker in standby, and leaves it intact. Each decision returns the record to
store before its steps, so that the next pass can finish what a crashed one began.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta

from functions.domain.circuit_breaker import find_open_breakers
from functions.domain.repair_policy import RepairAction, repair_policy_of
from functions.domain.resources import (
    LAUNCH_PROCESS,
    REBALANCE_PROCESS,
    Group,
    InstanceId,
    InstanceState,
)
from functions.domain.silent_hosts import moves_pods
from functions.domain.zones import Swap, ZoneRecord
from functions.zones.evidence import RECOVERED_FOR
from functions.zones.facts import Call, ZoneFacts, ZoneStep

STANDBY_AFTER = timedelta(seconds=90)
# EnterStandby accepts this many instances (Auto Scaling API reference).
_AT_ONCE = 20
# Auto Scaling may show a change late.
_SHOWN_WITHIN = timedelta(minutes=1)
_HOUR = timedelta(hours=1)

Decided = tuple[ZoneRecord, list[ZoneStep]]


def waiting_workers(zone: str, group: Group, facts: ZoneFacts) -> list[InstanceId]:
    """Return the silent workers that are still in service, and that Regrow may take out."""
    if not group.may_avoid(zone):
        return []
    return [
        member.id
        for member in facts.members_in(zone, group)
        if member.in_service and not facts.is_terminated(member.id)
        if member.id in facts.late and facts.late[member.id].is_silent
        if facts.restrictions.on(group, member.id, needs=[LAUNCH_PROCESS]) is None
    ]


def enter(record: ZoneRecord, unreachable: frozenset[InstanceId], facts: ZoneFacts) -> Decided:
    """Without a shift, the replacements would come up in the impaired zone."""
    steps: list[ZoneStep] = []
    for group in facts.worker_groups:
        shift = record.applied_shift(group.arn)
        if shift is None or shift.zone != record.impaired_zone:
            continue
        due = [
            machine
            for machine in waiting_workers(shift.zone, group, facts)
            if machine in unreachable or _is_stopped(machine, facts)
            if facts.late[machine].unchanged_for >= STANDBY_AFTER
            if facts.cluster.nodes[machine].unschedulable or not moves_pods(group)
        ]
        if not due:
            continue
        record = replace(record, standby={**record.standby, **dict.fromkeys(due, facts.now)})
        reason = f"it is silent, and {shift.zone} is impaired"
        for first in range(0, len(due), _AT_ONCE):
            machines = tuple(due[first : first + _AT_ONCE])
            steps.append(ZoneStep(Call.ENTER_STANDBY, group.name, reason, machines))
    return record, steps


def _is_stopped(machine: InstanceId, facts: ZoneFacts) -> bool:
    return facts.cluster.instances[machine].state is InstanceState.STOPPED


def suspend_rebalancing(record: ZoneRecord, facts: ZoneFacts) -> Decided:
    """Without a shift, AZRebalance would terminate the replacements before the workers are back.

    So suspend it as soon as the shift may end: the zone answers, or the shift is of another.
    """
    steps = []
    is_dark = record.impairment is not None and record.impairment.recovers_since is None
    for group in facts.worker_groups:
        shift = record.applied_shift(group.arn)
        if (is_dark and shift and shift.is_own) or REBALANCE_PROCESS in group.suspended_processes:
            continue
        if any(member.id in record.standby for member in group.members) and facts.may_change(group):
            record = replace(record, suspended=tuple(sorted({*record.suspended, group.name})))
            reason = "it would terminate healthy workers as soon as the shift ends"
            steps.append(ZoneStep(Call.SUSPEND_REBALANCING, group.name, reason))
    return record, steps


def come_back(record: ZoneRecord, facts: ZoneFacts) -> Decided:
    """Finish the running swaps, begin the next ones, and at last resume AZRebalance."""
    record = _without_finished(record, facts)
    steps: list[ZoneStep] = []
    for group in facts.worker_groups:
        if not facts.may_change(group):
            continue
        in_standby = [one.id for one in group.members if one.id in record.standby]
        ended = [one for one in in_standby if facts.is_terminated(one)]
        steps += _terminations(ended, "EC2: terminated", group, facts)
        is_avoided = record.impairment or record.applied_shift(group.arn)
        has_swaps = any(swap.group == group.name for swap in record.swaps)
        if not (is_avoided or has_swaps) and group.is_complete:
            left = [one for one in in_standby if one not in ended]
            record, begun = _next_round(left, group, record, facts)
            steps += begun
        swaps = [swap for swap in record.swaps if swap.group == group.name]
        steps += _swap_steps(swaps, group, facts)
        is_done = not (in_standby or swaps) and REBALANCE_PROCESS in group.suspended_processes
        if is_done and group.name in record.suspended:
            steps.append(ZoneStep(Call.RESUME_REBALANCING, group.name, "no worker is in standby"))
    return record, steps


def _without_finished(record: ZoneRecord, facts: ZoneFacts) -> ZoneRecord:
    groups, now = {group.name: group for group in facts.cluster.groups}, facts.now
    members = {member.id: member for group in groups.values() for member in group.members}
    standby = {
        machine: at
        for machine, at in record.standby.items()
        if machine in members and (members[machine].in_standby or now - at < _SHOWN_WITHIN)
    }
    swaps = [s for s in record.swaps if s.group in groups and _goes_on(s, groups[s.group], facts)]
    suspended = [
        name
        for name in record.suspended
        if name in groups
        if REBALANCE_PROCESS in groups[name].suspended_processes
        or any(member.id in standby for member in groups[name].members)
    ]
    recent = tuple(at for at in record.terminated_at if now - at < _HOUR)
    return replace(
        record,
        standby=standby,
        swaps=tuple(swaps),
        suspended=tuple(suspended),
        terminated_at=recent,
    )


def _goes_on(swap: Swap, group: Group, facts: ZoneFacts) -> bool:
    """A blocked drain does not hold up the next swaps, because the group has its capacity."""
    worker, replacement = group.member(swap.worker), group.member(swap.replacement)
    if worker is None or worker.terminating:
        return False
    is_serving = replacement is not None and replacement.in_service
    if worker.in_standby:
        has_room = not is_serving and group.desired < swap.desired
        return has_room or (is_serving and _is_ready(swap.worker, facts))
    if is_serving:
        # Otherwise somebody has scaled the group in meanwhile.
        return group.desired > swap.desired or facts.now - swap.at < _SHOWN_WITHIN
    return worker.pending or (replacement is not None and facts.now - swap.at < _SHOWN_WITHIN)


def _swap_steps(swaps: list[Swap], group: Group, facts: ZoneFacts) -> Iterator[ZoneStep]:
    """The worker returns first. Only at the group's maximum size, its replacement leaves first."""
    room = group.max_size - group.desired
    surplus = group.desired - min((swap.desired for swap in swaps), default=0)
    for swap in swaps:
        worker, replacement = group.member(swap.worker), group.member(swap.replacement)
        if worker is None or facts.restrictions.on(group, swap.worker, swap.replacement):
            continue
        if worker.in_standby and room >= worker.weight:
            room -= worker.weight
            yield ZoneStep(Call.EXIT_STANDBY, group.name, "its zone is back", (swap.worker,))
            continue
        makes_room = worker.in_standby and surplus == 0 and len(swaps) == 1
        has_returned = worker.in_service and surplus > 0 and _is_ready(swap.worker, facts)
        if replacement and replacement.in_service and (makes_room or has_returned):
            surplus -= replacement.weight
            reason = f"{swap.worker} returns from standby"
            yield ZoneStep(Call.TERMINATE_AND_SHRINK, group.name, reason, (swap.replacement,))


def _next_round(
    in_standby: list[InstanceId], group: Group, record: ZoneRecord, facts: ZoneFacts
) -> Decided:
    policy = facts.restrictions.policy
    free = [
        one
        for one in in_standby
        if (member := group.member(one)) and member.in_standby
        if facts.restrictions.on(group, one) is None
    ]
    breakers = find_open_breakers(facts.cluster.instance_health, policy.limits, facts.now)
    if not free or any(one.applies_to(group.name, "", facts.now) for one in breakers):
        return record, []
    room = group.max_size - group.desired
    at_once = min(_AT_ONCE, policy.limits.max_unavailable(group.desired_machines), max(1, room))
    ready = [one for one in free if _is_ready(one, facts)][:at_once]
    can_swap = room > 0 or group.desired > group.min_size
    pairs = list(zip(ready, _replacements(ready, group, facts) if can_swap else (), strict=False))
    swaps = [Swap(group.name, old, new, group.desired, facts.now) for old, new in pairs]
    steps = []
    if not swaps:
        reason = "its group has no worker that could make room for it"
        steps = _terminations(_unprotected(ready, group), reason, group, facts)
    repairs = repair_policy_of(group, policy.repair)
    if any(step.action is RepairAction.REPLACE for step in repairs.silent):
        allowed = max(0, policy.limits.replaced_an_hour - len(record.terminated_at))
        silent = _unprotected([one for one in free if _stays_silent(one, facts)], group)[:allowed]
        steps += _terminations(silent, "it stays silent, although its zone is back", group, facts)
        record = replace(record, terminated_at=(*record.terminated_at, *[facts.now] * len(silent)))
    return replace(record, swaps=(*record.swaps, *swaps)), steps


def _replacements(ready: list[InstanceId], group: Group, facts: ZoneFacts) -> Iterator[InstanceId]:
    """Yield the workers to terminate, each the newest one of the zone that is then the fullest."""
    cluster = facts.cluster
    serving = [one.id for one in group.members if one.in_service and one.id in cluster.instances]
    sizes = Counter(map(cluster.zone_of, [*serving, *ready]))
    candidates = [
        one
        for one in _unprotected(serving, group)
        if _is_ready(one, facts) and facts.may_change(group, one)
    ]
    while candidates:
        chosen = max(
            candidates,
            key=lambda one: (sizes[cluster.zone_of(one)], cluster.instances[one].launched_at, one),
        )
        candidates.remove(chosen)
        sizes[cluster.zone_of(chosen)] -= 1
        yield chosen


def _terminations(
    machines: list[InstanceId], reason: str, group: Group, facts: ZoneFacts
) -> list[ZoneStep]:
    allowed = (one for one in machines if facts.restrictions.on(group, one) is None)
    return [ZoneStep(Call.TERMINATE, group.name, reason, (one,)) for one in allowed]


def _unprotected(machines: list[InstanceId], group: Group) -> list[InstanceId]:
    protected = {member.id for member in group.members if member.scale_in_protected}
    return [machine for machine in machines if machine not in protected]


def _is_ready(machine: InstanceId, facts: ZoneFacts) -> bool:
    node, late = facts.cluster.nodes.get(machine), facts.late.get(machine)
    return node is not None and node.ready and not (late and late.is_silent)


def _stays_silent(machine: InstanceId, facts: ZoneFacts) -> bool:
    node = facts.cluster.nodes.get(machine)
    if node is None:
        return True
    since = node.readiness.since if node.readiness else None
    return not node.ready and (since is None or facts.now - since >= RECOVERED_FOR)
