"""Decide on which machines Regrow may repair NoPodSandbox and ConfigurationDrift. Pure.

The cause of these conditions often lies outside the machine, as in a network plugin or in a tool
for configuration management. Their rule therefore applies only after the sweep has confirmed it for
the machine. Until its reboot, such a machine opens no circuit breaker and delays no other work.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property

from functions.domain.machine.sandboxes import DOUBTS, MOST_FAILURES, SandboxFailure
from functions.domain.objects.durations import duration_text
from functions.domain.objects.resources import (
    DRIFT,
    NEEDS_CONFIRMATION,
    NO_SANDBOX,
    Condition,
    Group,
    InstanceId,
    Node,
)
from functions.domain.policy.circuit_breaker import GIVEN_UP_AFTER, InstanceHealth, exceeded_limit
from functions.domain.policy.condition_rules import RULE_TAG, rule_applies
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import RepairAction, RepairRecord

# Each sweep confirms again. Two in a row may fail before a drain is undone.
VALID_FOR = timedelta(seconds=210)
STOPPED_FOR = timedelta(days=1)
# Such a machine may still serve, so its cordon has an end, like that for flapping.
_REPAIRED_WITHIN = timedelta(minutes=20)
_POSTPONED_FOR = timedelta(hours=6)
_CAUSES = {
    NO_SANDBOX: "The cause is not the machine, but perhaps its image, its network or the pods.",
    DRIFT: "Something else configures these machines.",
}


@dataclass(frozen=True)
class Report:
    """One such condition of a running machine. Its repair began at `drained_since`."""

    machine: InstanceId
    group: Group
    launched_at: datetime
    condition: Condition
    drained_since: datetime | None = None

    def is_kept(self, now: datetime | None) -> bool:
        return bool(now and self.drained_since and now - self.drained_since >= GIVEN_UP_AFTER)

    @property
    def fault(self) -> tuple[str, str]:
        return _fault(self.condition.type, self.condition.reason)


@dataclass(frozen=True)
class Stop:
    """A replacement has failed like the machine before it, so Regrow repairs this no more."""

    group: str
    condition: str
    reason: str
    replaced: InstanceId
    replacement: InstanceId
    until: datetime

    @property
    def fault(self) -> tuple[str, str]:
        return _fault(self.condition, self.reason)

    def __str__(self) -> str:
        return (
            f"it has replaced {self.replaced} for this condition, and the newer {self.replacement} "
            f"has got it too. {_CAUSES[self.condition]} Regrow repairs it again a day after it has "
            "left the group"
        )


def _fault(condition: str, reason: str) -> tuple[str, str]:
    """Return what two failures "in the same way" share. Only drift has a reason for each cause."""
    return condition, reason if condition == DRIFT else ""


@dataclass(frozen=True)
class ConditionRecord:
    """What the sweep has found `at` that time.

    - `confirmed`: the types of condition that Regrow may repair on each machine.
    - `postponed`: until when Regrow leaves each of these machines alone.
    """

    at: datetime | None = None
    sandboxes: tuple[SandboxFailure, ...] = ()
    confirmed: Mapping[InstanceId, tuple[str, ...]] = field(default_factory=dict)
    stops: tuple[Stop, ...] = ()
    postponed: Mapping[InstanceId, datetime] = field(default_factory=dict)

    def is_valid(self, now: datetime) -> bool:
        return self.at is not None and now - self.at <= VALID_FOR

    @cached_property
    def _failures(self) -> Mapping[InstanceId, SandboxFailure]:
        return {one.machine: one for one in self.sandboxes if not one.is_over}

    def applied_to(self, machine: InstanceId, node: Node, now: datetime) -> Node:
        """Return the Node with its condition NoPodSandbox, and with the confirmations."""
        failure, confirmed = self._failures.get(machine), self.confirmed.get(machine, ())
        if not (failure or confirmed) or not self.is_valid(now):
            return node
        conditions = list(node.conditions)
        if failure and failure.boot_id == node.boot_id:
            conditions.append(failure.condition)
        marked = (replace(one, is_confirmed=one.type in confirmed) for one in conditions)
        return replace(node, conditions=tuple(marked))


def reports_of(
    machine: InstanceId, group: Group, launched_at: datetime, node: Node, now: datetime
) -> Iterator[Report]:
    for condition in node.conditions:
        if condition.type in NEEDS_CONFIRMATION and condition.status == "True":
            yield Report(
                machine, group, launched_at, condition, node.draining_for_reboot_since(now)
            )


def find_stops(
    reports: Sequence[Report],
    repairs: Iterable[RepairRecord],
    stored: Iterable[Stop],
    now: datetime,
) -> tuple[Stop, ...]:
    """Return the stops. Each ends STOPPED_FOR after the last report of its fault."""
    stops = {stop.fault: stop for stop in stored if now < stop.until}
    for record in repairs:
        fault = _fault(record.condition, record.reason)
        times = [one.at for one in record.attempts if one.action is RepairAction.REPLACE]
        for report in reports if times and record.condition in NEEDS_CONFIRMATION else ():
            if report.fault == fault and report.launched_at > times[0]:
                stops.setdefault(
                    fault, Stop(record.group, *fault, record.instance, report.machine, now)
                )
    reported = {report.fault for report in reports}
    return tuple(
        replace(stop, until=now + STOPPED_FOR) if fault in reported else stop
        for fault, stop in stops.items()
    )


def postponements(
    reports: Iterable[Report],
    repairs: Mapping[InstanceId, RepairRecord],
    stored: Mapping[InstanceId, datetime],
    now: datetime,
) -> dict[InstanceId, datetime]:
    """Give a repair up if the Node has been cordoned for too long without a step.

    A Node that starts no pods keeps its cordon, because it would only collect pods that hang.
    """
    postponed = {machine: until for machine, until in stored.items() if now < until}
    for report in reports:
        if report.drained_since and report.condition.type != NO_SANDBOX:
            attempts = repairs[report.machine].attempts if report.machine in repairs else ()
            if now - max([report.drained_since, *(one.at for one in attempts)]) >= _REPAIRED_WITHIN:
                postponed.setdefault(report.machine, now + _POSTPONED_FOR)
    return postponed


@dataclass(frozen=True)
class Objection:
    """Why the rule for a condition does not apply. `reason` completes "because …"."""

    kind: str
    reason: str


def review(
    reports: Iterable[Report],
    machines: Sequence[InstanceHealth],
    record: ConditionRecord,
    policy: Policy,
) -> Mapping[tuple[InstanceId, str], Objection | None]:
    """Return for each machine and condition with a rule why it must not be repaired, or None.

    The limits hold in each group, and for all groups of a role together. For example, ten workers
    may lack two. If three drift in the same way, none is repaired. If one is dead and one is
    drained for drift, a further one waits. Machines that Regrow has kept for an hour do not count.
    """
    ruled = [one for one in reports if rule_applies(one.condition, one.group, policy.repair)]
    recent = [one for one in ruled if not one.is_kept(record.at)]
    in_cluster = Counter(one.reason for one in record.sandboxes if not one.is_over)
    down = {one.instance for one in machines if one.is_unavailable and not one.is_given_up}
    drained: set[InstanceId] = set()

    def objection(report: Report) -> Objection | None:
        if found := _objection_to(report, record, policy):
            return found
        reason = report.condition.reason
        alike = {
            one.machine
            for one in recent
            if (one.fault, one.condition.reason) == (report.fault, reason)
        }
        is_common = exceeded_limit(alike, report.group, machines, policy.limits) is not None
        if (is_common or in_cluster[reason] >= MOST_FAILURES) and not report.drained_since:
            return Objection("many", "so many machines have it that they probably share a cause")
        # Nobody gains if a Node that starts no pods is uncordoned for the others.
        if not (report.drained_since and report.condition.type == NO_SANDBOX):
            busy = {report.machine, *drained, *filter(report.group.member, down)}
            if (limit := exceeded_limit(busy, report.group, machines, policy.limits)) is not None:
                why = f"at most {limit} of its machines may be unavailable. The repair comes later"
                return Objection("waits", why)
        if report.drained_since and not report.is_kept(record.at):
            drained.add(report.machine)
        return None

    in_turn = sorted(ruled, key=lambda one: not one.drained_since)
    return {(one.machine, one.condition.type): objection(one) for one in in_turn}


def _objection_to(report: Report, record: ConditionRecord, policy: Policy) -> Objection | None:
    """Return an objection that does not depend on the number of other machines."""
    condition = report.condition
    if not policy.acts_on(report.group):
        return Objection("observed", "it only observes this group")
    if stop := next((one for one in record.stops if one.fault == report.fault), None):
        return Objection("stopped", str(stop))
    if report.machine in record.postponed:
        reason = (
            f"the repair has made no progress for {duration_text(_REPAIRED_WITHIN)}; "
            "`regrow history MACHINE` shows why. Regrow uncordons the Node, and tries again "
            f"after {duration_text(_POSTPONED_FOR)}"
        )
        return Objection("postponed", reason)
    is_named = f"{RULE_TAG}{condition.type}:{condition.reason}" in report.group.tags
    if condition.type == NO_SANDBOX and condition.reason in DOUBTS and not is_named:
        return Objection(condition.reason, DOUBTS[condition.reason])
    return None
