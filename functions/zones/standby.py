"""Put the silent workers of an impaired zone into standby. Pure.

A group replaces a worker in standby, and leaves it intact. Each decision returns the record to
store before its steps, so that the next pass can finish what a crashed one began.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.silent_hosts import moves_pods
from functions.domain.objects.resources import (
    LAUNCH_PROCESS,
    REBALANCE_PROCESS,
    Group,
    InstanceId,
    InstanceState,
)
from functions.zones.facts import Call, Decided, ZoneFacts, ZoneStep

STANDBY_AFTER = timedelta(seconds=90)
# EnterStandby accepts this many instances (Auto Scaling API reference).
_AT_ONCE = 20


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
    for group in facts.worker_groups:
        shift = record.applied_shift(group.arn)
        shift_stays = record.is_dark and shift and shift.is_own
        if shift_stays or REBALANCE_PROCESS in group.suspended_processes:
            continue
        if any(member.id in record.standby for member in group.members) and facts.may_change(group):
            record = replace(record, suspended=tuple(sorted({*record.suspended, group.name})))
            reason = "it would terminate healthy workers as soon as the shift ends"
            steps.append(ZoneStep(Call.SUSPEND_REBALANCING, group.name, reason))
    return record, steps
