"""Bring the workers back from standby when their zone is back. Pure.

The end of a standby raises the group's desired capacity, so the group must shrink again. A `Swap`
records that. It names its replacement before that is terminated, and never another one. So each
worker in standby costs at most one healthy worker, whatever an autoscaler does meanwhile.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.circuit_breaker import find_open_breakers
from functions.domain.repair_policy import Symptom, repair_policy_of
from functions.domain.resources import REBALANCE_PROCESS, Group, GroupInstance, InstanceId
from functions.domain.zones import Surplus, Swap, ZoneRecord
from functions.zones.evidence import RECOVERED_FOR
from functions.zones.facts import Call, Decided, ZoneFacts, ZoneStep

_NOT_CHOSEN = InstanceId("")
_NEVER_CAME = InstanceId("none")
"""In place of a replacement, if the group lacks that machine. Then only its capacity is lowered."""
# Auto Scaling may show a change late.
_SHOWN_WITHIN = timedelta(minutes=1)
# If no replacement may end by then, the group keeps the additional worker.
_CHOSEN_WITHIN = timedelta(minutes=15)
# A blocked drain holds up the next end only for this long.
_DRAINED_WITHIN = timedelta(minutes=10)
_HOUR = timedelta(hours=1)
# The record is one item of the table, and a group may have thousands of workers.
_REASONS_KEPT = 5


def come_back(record: ZoneRecord, facts: ZoneFacts) -> Decided:
    """End the standby of Ready workers, shrink their groups again, and resume AZRebalance."""
    record = _without_finished(record, facts)
    steps: list[ZoneStep] = []
    for group in facts.worker_groups:
        if not facts.may_change(group):
            continue
        bring_back = _empty if _is_scaled_to_zero(group, record) else _shrink_or_return
        for decide in (_end_dead_workers, bring_back):
            record, decided = decide(group, record, facts)
            steps += decided
        has_work = _swaps_of(group, record) or any(
            one.id in record.standby for one in group.members
        )
        is_suspended = REBALANCE_PROCESS in group.suspended_processes
        if not has_work and is_suspended and group.name in record.suspended:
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
    # An autoscaler has taken the room that was made for these workers.
    ended = [s for s in record.swaps if s not in swaps and s.group in groups]
    outrun = {s.worker for s in ended if _has_made_room(s, groups[s.group])}
    for swap in ended:
        if reason := _why_unfinished(swap, groups[swap.group]):
            record = _with_surplus(groups[swap.group], [reason], record, now)
    suspended = [
        name
        for name in record.suspended
        if name in groups
        if REBALANCE_PROCESS in groups[name].suspended_processes
        or any(member.id in standby for member in groups[name].members)
    ]
    return replace(
        record,
        standby=standby,
        swaps=tuple(swaps),
        outrun=tuple(sorted(standby.keys() & {*record.outrun, *outrun})),
        suspended=tuple(suspended),
        terminated_at=tuple(at for at in record.terminated_at if now - at < _HOUR),
        swapped_at=tuple(at for at in record.swapped_at if now - at < _HOUR),
        surpluses=record.lasting_surpluses(groups.values(), now),
    )


def _why_unfinished(swap: Swap, group: Group) -> str | None:
    """Return why the swap has ended before the group has shrunk for it, None if it has not."""
    worker = group.member(swap.worker)
    if group.desired <= swap.desired or _has_made_room(swap, group):
        return None
    if _is_still_to_lower(swap, group):
        return f"lowering the capacity for {swap.worker} has failed or was undone"
    is_gone = worker is None or worker.terminating
    return f"{swap.worker} has left the group after its return" if is_gone else None


def _with_surplus(
    group: Group, reasons: Iterable[str], record: ZoneRecord, now: datetime
) -> ZoneRecord:
    """Record why the group stays larger than it was before the first of its workers returned."""
    earlier = [one for one in record.surpluses if one.group == group.name]
    desired = min([s.desired for s in _swaps_of(group, record)] + [s.desired for s in earlier])
    kept = tuple(dict.fromkeys(reasons))[:_REASONS_KEPT]
    others = (one for one in record.surpluses if one not in earlier)
    return replace(record, surpluses=(*others, Surplus(group.name, desired, kept, now)))


def _has_made_room(swap: Swap, group: Group) -> bool:
    if swap.replacement in (_NOT_CHOSEN, _NEVER_CAME):
        return swap.replacement == _NEVER_CAME and group.desired < swap.desired
    replacement = group.member(swap.replacement)
    return not (replacement and replacement.in_service)


def _goes_on(swap: Swap, group: Group, facts: ZoneFacts) -> bool:
    worker, replacement = group.member(swap.worker), group.member(swap.replacement)
    is_new = facts.now - swap.at < _SHOWN_WITHIN
    if worker is None or worker.terminating:
        return False
    if worker.in_standby:
        is_retried = facts.now - swap.at < _CHOSEN_WITHIN
        return is_new or bool(replacement and replacement.in_service and is_retried)
    if replacement and replacement.in_service:
        return group.desired > swap.desired or is_new
    if swap.replacement == _NOT_CHOSEN:
        return group.desired > swap.desired
    return _is_still_to_lower(swap, group) and group.desired > swap.desired and is_new


def _is_still_to_lower(swap: Swap, group: Group) -> bool:
    return swap.replacement == _NEVER_CAME and group.desired == swap.lowered_from


def _swaps_of(group: Group, record: ZoneRecord) -> list[Swap]:
    return [swap for swap in record.swaps if swap.group == group.name]


def _may_return(group: Group, record: ZoneRecord, facts: ZoneFacts) -> list[GroupInstance]:
    """Return the workers in standby whose zone is no longer avoided."""
    shift = record.applied_shift(group.arn)
    avoided = {record.impairment and record.impairment.zone, shift and shift.zone}
    return [
        one
        for one in group.members
        if one.in_standby and one.id in record.standby
        if facts.cluster.zone_of(one.id) not in avoided
        if facts.restrictions.on(group, one.id) is None
    ]


def _is_calm(group: Group, record: ZoneRecord, facts: ZoneFacts) -> bool:
    """Return whether no wider trouble forbids the end of a machine."""
    limits = facts.restrictions.policy.limits
    breakers = find_open_breakers(facts.cluster.instance_health, limits, facts.now)
    is_open = any(one.applies_to(group.name, "", facts.now) for one in breakers)
    return not is_open and record.impairment is None


def _end_dead_workers(group: Group, record: ZoneRecord, facts: ZoneFacts) -> Decided:
    steps = [
        ZoneStep(Call.TERMINATE, group.name, "EC2: terminated", (one.id,))
        for one in group.members
        if one.id in record.standby and facts.is_terminated(one.id)
        if facts.restrictions.on(group, one.id) is None
    ]
    policy = facts.restrictions.policy
    silent = [
        one.id
        for one in _may_return(group, record, facts)
        if _stays_silent(one.id, facts) and not facts.is_terminated(one.id)
        if not one.scale_in_protected and _may_replace(one.id, group, facts)
    ]
    if not (silent and _is_calm(group, record, facts)):
        return record, steps
    silent = silent[: max(0, policy.limits.replaced_an_hour - len(record.terminated_at))]
    reason = "it stays silent, although its zone is back"
    steps += (ZoneStep(Call.TERMINATE, group.name, reason, (one,)) for one in silent)
    return replace(record, terminated_at=(*record.terminated_at, *[facts.now] * len(silent))), steps


def _may_replace(worker: InstanceId, group: Group, facts: ZoneFacts) -> bool:
    """If its status checks are unknown, the repair steps for both symptoms must allow it."""
    repair = repair_policy_of(group, facts.restrictions.policy.repair)
    fails = facts.fails_checks.get(worker)
    symptoms = list(Symptom) if fails is None else [Symptom.IMPAIRED if fails else Symptom.SILENT]
    return all(map(repair.replaces, symptoms))


def _is_scaled_to_zero(group: Group, record: ZoneRecord) -> bool:
    """Return whether the desired capacity is zero, unless Regrow has lowered it to make room."""
    has_made_room = any(one.id in record.outrun for one in group.members)
    return group.desired == 0 and not (has_made_room or _swaps_of(group, record))


def _empty(group: Group, record: ZoneRecord, facts: ZoneFacts) -> Decided:
    """Terminate the Ready workers in standby, because a scale-in leaves them running."""
    return record, [
        ZoneStep(Call.TERMINATE, group.name, "its group is scaled to zero", (one.id,))
        for one in _may_return(group, record, facts)
        if facts.is_ready(one.id) and not one.scale_in_protected and _is_calm(group, record, facts)
    ]


def _shrink_or_return(group: Group, record: ZoneRecord, facts: ZoneFacts) -> Decided:
    """Take the next step of one worker, because each changes the capacity for the next.

    The worker returns first. Only at the group's maximum size, the group shrinks first.
    """
    ready = [one for one in _may_return(group, record, facts) if facts.is_ready(one.id)]
    swaps = {swap.worker: swap for swap in _swaps_of(group, record)}

    def swap_of(worker: GroupInstance) -> Swap:
        new = Swap(group.name, worker.id, _NOT_CHOSEN, group.desired, facts.now)
        return swaps.get(worker.id, new)

    # A worker for which the group has shrunk gets that room.
    for worker in sorted(ready, key=lambda one: one.id not in swaps):
        if group.desired + worker.weight <= group.max_size:
            is_paid = worker.id in record.outrun
            return record if is_paid else _with(swap_of(worker), record), [_exit(worker, group)]
    # The newest swap comes first, because it has begun at the highest capacity.
    returned = [one for machine in reversed(swaps) if (one := group.member(machine))]
    for worker in (*returned, *(one for one in ready if one.id not in {*swaps, *record.outrun})):
        if worker.in_service or worker in ready:
            record, steps = _shrink(swap_of(worker), worker, group, record, facts)
            if steps:
                return record, [*steps, *([_exit(worker, group)] if worker.in_standby else ())]
        if worker.id in {swap.worker for swap in record.swaps}:
            break
    return record, []


def _exit(worker: GroupInstance, group: Group) -> ZoneStep:
    return ZoneStep(Call.EXIT_STANDBY, group.name, "its zone is back", (worker.id,))


def _with(swap: Swap, record: ZoneRecord) -> ZoneRecord:
    swaps = {one.worker: one for one in (*record.swaps, swap)}
    return replace(record, swaps=tuple(swaps.values()))


def _shrink(
    swap: Swap, worker: GroupInstance, group: Group, record: ZoneRecord, facts: ZoneFacts
) -> Decided:
    """Lower the desired capacity for this worker. End a machine only if the group has them all."""
    least = max(group.min_size, swap.desired - (worker.weight if worker.in_standby else 0))
    present = sum(one.weight for one in group.members if one.in_service or one.pending)
    lowered = group.desired - worker.weight
    may_lower = swap.replacement == _NOT_CHOSEN or _is_still_to_lower(swap, group)
    if may_lower and lowered >= max(least, present):
        if swap.replacement == _NOT_CHOSEN:
            swap = replace(swap, replacement=_NEVER_CAME, at=facts.now, lowered_from=group.desired)
            record = _with(swap, record)
        reason = f"{worker.id} returns from standby, and its replacement has never come"
        return record, [ZoneStep(Call.SET_CAPACITY, group.name, reason, capacity=lowered)]
    is_chosen = swap.replacement != _NOT_CHOSEN
    may_end = group.is_complete and _is_calm(group, record, facts)
    if not may_end or not (is_chosen or _has_turn(group, record, facts)):
        return record, []
    spare = (one for one in _spare(worker, group, facts) if group.desired - one.weight >= least)
    # The swap of a terminated worker ends, so the group would not shrink for that one.
    spare = (one for one in spare if all(one.id != other.worker for other in record.swaps))
    chosen = next((one.id for one in spare if not is_chosen or one.id == swap.replacement), None)
    if chosen is None:
        is_late = facts.now - swap.at >= _CHOSEN_WITHIN
        if is_late and group.desired > swap.desired:
            record = _with_surplus(group, _why_none_ends(worker, group, facts), record, facts.now)
        others = tuple(one for one in record.swaps if one != swap or not is_late)
        return replace(record, swaps=others), []
    if not is_chosen:
        record = _with(replace(swap, replacement=chosen, at=facts.now), record)
        record = replace(record, swapped_at=(*record.swapped_at, facts.now))
    reason = f"{worker.id} returns from standby"
    return record, [ZoneStep(Call.TERMINATE_AND_SHRINK, group.name, reason, (chosen,))]


def _has_turn(group: Group, record: ZoneRecord, facts: ZoneFacts) -> bool:
    """An hour allows as many ends as repairs may cause, or as may be unavailable at once."""
    limits = facts.restrictions.policy.limits
    recent = sum(facts.now - at < _DRAINED_WITHIN for at in record.swapped_at)
    draining = min(recent, sum(one.terminating for one in group.members))
    usual_size = group.desired_machines - len(_swaps_of(group, record))
    if draining >= limits.max_unavailable(usual_size):
        return False
    workers = sum(one.desired_machines for one in facts.worker_groups)
    return len(record.swapped_at) < max(limits.replaced_an_hour, limits.max_unavailable(workers))


def _spare(successor: GroupInstance, group: Group, facts: ZoneFacts) -> Iterator[GroupInstance]:
    """Yield the workers that may end for it. The newest one of the fullest zone comes first."""
    cluster = facts.cluster
    serving = [one for one in group.members if one.in_service and one.id in cluster.instances]
    sizes = Counter(cluster.zone_of(one.id) for one in {*serving, successor})

    def rank(one: GroupInstance) -> tuple[int, datetime, InstanceId]:
        return sizes[cluster.zone_of(one.id)], cluster.instances[one.id].launched_at, one.id

    for one in sorted(serving, key=rank, reverse=True):
        if one != successor and not _refusal(one, successor, group, facts):
            yield one


def _refusal(
    worker: GroupInstance, successor: GroupInstance, group: Group, facts: ZoneFacts
) -> str | None:
    """Return why the worker may not be terminated for the successor, None if it may."""
    both = (worker.id, successor.id)
    if worker.scale_in_protected:
        return f"{worker.id} is protected from scale-in"
    if unready := [one for one in both if not facts.is_ready(one)]:
        return f"{unready[-1]} is not Ready"
    blocker = facts.restrictions.on(group, *both) or facts.cluster.workers.ending_blocker(*both)
    return blocker.reason if blocker else None


def _why_none_ends(successor: GroupInstance, group: Group, facts: ZoneFacts) -> Iterator[str]:
    others = (one for one in group.members if one.in_service and one != successor)
    return filter(None, (_refusal(one, successor, group, facts) for one in others))


def _stays_silent(machine: InstanceId, facts: ZoneFacts) -> bool:
    node = facts.cluster.nodes.get(machine)
    if node is None:
        return True
    since = facts.not_ready_since(machine)
    return not node.ready and (since is None or facts.now - since >= RECOVERED_FOR)
