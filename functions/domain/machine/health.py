"""Find out what is wrong with a running machine. Pure: the same facts give the same answer.

- **The kubelet is silent** if its Lease is old and the controller manager calls the Node
  unreachable. The kubelet renews the Lease every 10 s. The controller manager waits about 40 s
  (Kubernetes, "Leases" and "Node status"). Regrow needs both signs. The machine writes the Lease by
  its own clock, which may be wrong, and the controller manager may be late.
- **The host is unreachable** if its Lease does not change and it answers no probe; see
  `silent_hosts.py`. This counts as a silent kubelet, before the controller manager agrees.
- **The kubelet cannot run pods** if it reports the condition Ready as False.
- **EC2's status checks** count only together with a silent kubelet, from the time when both are
  true. If the kubelet answers, a failing check contradicts it, so Regrow only mentions the check.
  Checks of attached volumes are also only mentioned.
- **Other conditions** are only reported, unless the group has a rule for them; see
  `condition_rules.py`. Examples are memory pressure and those of the node-problem-detector. Most of
  them stay after their cause has gone (node-problem-detector, issue 474). So they count only while
  they are repeated. After a repair, they count only if they were repeated since. NoPodSandbox and
  ConfigurationDrift also need the sweep's confirmation; see `confirmed_conditions.py`.
- **A machine that Regrow has drained and rebooted** stays unhealthy until it is back. So does
  a flapping machine during the drain for its repair.

Nothing counts from before the last start of the machine. Times that the machine has written are
converted to Regrow's clock; see `clock_offset`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.objects.leases import SILENT_AFTER
from functions.domain.objects.resources import (
    AGENT_CONDITIONS,
    NEEDS_CONFIRMATION,
    Condition,
    Instance,
    InstanceState,
    Node,
)
from functions.domain.policy.condition_rules import rule_for
from functions.domain.policy.repair_policy import (
    ConditionRule,
    FailedStatusCheck,
    HealthProblem,
    RepairRecord,
    Symptom,
)

# Up to version 1.31, this was kube-controller-manager's default node-monitor-grace-period.
LEASE_TIMEOUT = timedelta(seconds=40)
# Regrow's agent and the node-problem-detector repeat their conditions every 5 minutes.
CONDITION_VALID_FOR = timedelta(minutes=15)
# The Lease of a machine with the right time is up to 10 s old, and reading it takes time too.
_CLOCK_TOLERANCE = timedelta(seconds=15)
# The sweep finds each failure within a minute after it counts.
_SEEN_WITHIN = LEASE_TIMEOUT + timedelta(minutes=1)
_RUNTIME_ERRORS = ("container runtime", "pleg", "runtime is down", "runtimeready")
_READY = "Ready"
_SET_BY_ADMINISTRATOR = (
    "DrainInProgress", "Drained", "GracefulNodeShutdownInProgress", "MaintenanceInProgress",
    "MaintenancePlanned",
)  # fmt: skip
"""Administrators can set these conditions since Kubernetes 1.37 (core/v1, types.go).

They report no problem.
"""
# The evidence names at most this many other conditions, because root on a machine can invent many.
_MAX_OTHER_CONDITIONS = 5


@dataclass(frozen=True)
class _KubeletFailure:
    """A failure of a kubelet.

    - `since`: when the failure began, but never before the launch of the instance.
    - `evidence`: the signs of the failure, as texts for the verdict's reason.
    - `condition`: the type of the condition that reports it. Empty if the kubelet is silent.
    - `runtime_failed`: the kubelet blames the container runtime.
    """

    since: datetime
    evidence: tuple[str, ...]
    condition: str = ""
    runtime_failed: bool = False
    rule: ConditionRule | None = None
    reason: str = ""


def find_problem(facts: Facts) -> HealthProblem | None:
    """Return the problem of a running machine that has joined, None if no problem is known.

    The symptom is IMPAIRED if the kubelet is silent and a status check other than `ebs` fails.
    Every other problem has the symptom SILENT, even if the kubelet still responds.
    """
    failure = _pending_reboot(facts) or _silence(facts) or _configured_conditions(facts)
    if failure is None:
        return _drained_for_flapping(facts)
    failed_checks = _failed_status_checks(facts)
    checks = tuple(
        f"EC2: its {failed.check} status check has failed since {_time(failed.since)}"
        for failed in failed_checks
    )
    reported = problem_conditions(facts.node)[:_MAX_OTHER_CONDITIONS]
    conditions = tuple(
        f"{condition.type} is {condition.status} since {_time(condition.since)}"
        for condition in reported
    )
    evidence = (*checks, *failure.evidence, *conditions)
    machine_checks = [failed for failed in failed_checks if failed.blames_machine]
    if failure.condition or not machine_checks:
        return HealthProblem(
            Symptom.SILENT,
            failure.since,
            evidence,
            failure.runtime_failed,
            failure.condition,
            failure.rule,
            reason=failure.reason,
        )
    # The machine is impaired only while both signs are present, so the later start counts.
    failed_since = [failed.since for failed in machine_checks if failed.since]
    checks_fail_since = min(failed_since, default=failure.since)
    since = max(checks_fail_since, failure.since)
    return HealthProblem(Symptom.IMPAIRED, since, evidence)


def problem_conditions(node: object) -> tuple[Condition, ...]:
    """Return the conditions that report a problem of the Node, except the condition Ready.

    If there is a problem, most conditions are True. Those with a name such as NetworkingReady are
    False.
    """
    if not isinstance(node, Node):
        return ()
    return tuple(condition for condition in node.conditions if _reports_problem(condition))


def _reports_problem(condition: Condition) -> bool:
    """Return whether this condition reports a problem; see `problem_conditions`."""
    if condition.type == _READY or condition.type in _SET_BY_ADMINISTRATOR:
        return False
    bad_status = "False" if condition.type.endswith(_READY) else "True"
    return condition.status == bad_status


def agent_silent_since(node: Node) -> datetime | None:
    """Return when Regrow's agent last reported, if it is silent although the kubelet is not.

    Return None if the agent works. Both use the clock of the same machine, so a wrong clock does
    not matter. Other alerts cover a Node that is not Ready. A Node without any report of an agent
    never had one.
    """
    reports = [
        condition.heartbeat_at
        for condition in node.conditions
        if condition.type in AGENT_CONDITIONS and condition.heartbeat_at
    ]
    if not node.ready or not node.reported_at or not reports:
        return None
    last_report = max(reports)
    silent_for = node.reported_at - last_report
    return last_report if silent_for >= CONDITION_VALID_FOR else None


def clock_offset(node: Node, renewed_at: object, now: datetime) -> timedelta:
    """Return how far the machine's clock is ahead of Regrow's, zero if it is right or unknown.

    Until the controller manager sets Ready to Unknown, the kubelet has just renewed its Lease. So
    the Lease shows the machine's time. Its age only makes a condition seem some seconds younger.
    """
    is_silent = node.readiness is not None and node.readiness.status == "Unknown"
    if is_silent or not isinstance(renewed_at, datetime):
        return timedelta(0)
    offset = renewed_at - now
    return offset if abs(offset) > _CLOCK_TOLERANCE else timedelta(0)


def with_future_renewal(record: RepairRecord, problem: HealthProblem, facts: Facts) -> RepairRecord:
    """Note the Lease of a silent kubelet if its time is in the future.

    Otherwise the kubelet would seem to be back when Regrow's clock reaches that time.
    """
    renewed_at = facts.lease_renewed_at
    if problem.condition or not isinstance(renewed_at, datetime):
        return record
    is_future = renewed_at - facts.observed_at > _CLOCK_TOLERANCE
    return replace(record, future_renewal=renewed_at) if is_future else record


def kubelet_silent_for(facts: Facts) -> timedelta:
    """Return for how long the kubelet of a running machine has been silent.

    The result is zero if the kubelet responds or its state is unknown.
    """
    failure = _kubelet_failure(facts)
    if failure is None or failure.condition:
        return timedelta(0)
    return facts.observed_at - failure.since


def _silence(facts: Facts) -> _KubeletFailure | None:
    """Return the failure of the kubelet, also if only Regrow's own witnesses know of it yet."""
    failure = _kubelet_failure(facts)
    found_at = facts.unreachable_at
    marked_at = facts.node.unreachable_since if isinstance(facts.node, Node) else None
    if isinstance(found_at, Unknown):
        # A failed read does not show that the host is back.
        found_at = marked_at
    if found_at is None and failure and marked_at:
        marked = f"Regrow has cordoned it, because it answered no probe at {_time(marked_at)}"
        return replace(failure, evidence=(*failure.evidence, marked))
    if found_at is None:
        return failure
    evidence = f"its Lease has stopped changing, and it answered no probe at {_time(found_at)}"
    if failure is None or failure.condition:
        return _KubeletFailure(min(found_at, marked_at or found_at) - SILENT_AFTER, (evidence,))
    return replace(failure, evidence=(*failure.evidence, evidence))


def _kubelet_failure(facts: Facts) -> _KubeletFailure | None:
    """Return the failure of the kubelet, None if it works or its state is unknown.

    A Node that is not Ready counts only after the failure has lasted for LEASE_TIMEOUT, or if
    Regrow has seen this failure before. A missing Node counts at once. So does a failure that the
    kubelet dates in the future, because its clock was set back since.
    """
    instance = facts.instance
    if not isinstance(instance, Instance):
        return None
    if instance.state is not InstanceState.RUNNING:
        return None
    if isinstance(facts.node, Unknown) or isinstance(facts.lease_renewed_at, Unknown):
        return None
    if isinstance(facts.node, Absent):
        return _missing_node(facts, instance)
    failure = _unready_node(facts, facts.node, instance)
    if failure is None:
        return None
    if failure.condition and failure.since - facts.observed_at > _CLOCK_TOLERANCE:
        return replace(failure, since=facts.observed_at)
    record = facts.repair_record
    is_known = (
        record and not record.healthy_since and record.condition == failure.condition == _READY
    )
    return failure if is_known or facts.observed_at - failure.since >= LEASE_TIMEOUT else None


def _unready_node(facts: Facts, node: Node, instance: Instance) -> _KubeletFailure | None:
    """Return the failure of a kubelet whose Node is not Ready, None if the kubelet still works.

    If Ready is False, the kubelet reports the failure itself. If Ready is Unknown, the kubelet
    counts as silent only if its Lease is old or not valid.
    """
    ready = node.readiness
    if ready is None or ready.since is None:
        return None
    if ready.status not in ("False", "Unknown"):
        return None
    since = max(_began_on_own_clock(ready.since, facts), instance.launched_at)
    not_ready = f"its Node has not been Ready since {_time(ready.since)}"
    details = f"{not_ready} ({ready.reason}: {ready.message})"
    if ready.status == "False":
        blamed = f"{ready.reason} {ready.message}".lower()
        runtime_failed = any(error in blamed for error in _RUNTIME_ERRORS)
        return _KubeletFailure(since, (details,), _READY, runtime_failed)
    renewed_at = last_lease_renewal(facts)
    if renewed_at is None:
        return _KubeletFailure(since, (details, "it has no valid lease"))
    lease_age = facts.observed_at - renewed_at
    if lease_age < LEASE_TIMEOUT:
        return None
    since = max(renewed_at, instance.launched_at, ready.since - LEASE_TIMEOUT)
    last_renewal = f"its kubelet last renewed its lease at {_time(renewed_at)}"
    evidence = (last_renewal, f"{not_ready} ({ready.reason})")
    return _KubeletFailure(since, evidence)


def _configured_conditions(facts: Facts) -> _KubeletFailure | None:
    """Return a failure if the Node reports conditions that its group counts as unhealthy.

    The kubelet itself still works. A condition counts only if it was reported within
    CONDITION_VALID_FOR, after the launch and after the last repair step. A report more than
    LEASE_TIMEOUT in the future does not count.

    Of several conditions, the one with the shortest wait of its own decides about the repair.
    """
    if not isinstance(facts.instance, Instance):
        return None
    if facts.instance.state is not InstanceState.RUNNING:
        return None
    launched_at = facts.instance.launched_at
    attempts = facts.repair_record.attempts if facts.repair_record else ()
    oldest = max(
        launched_at,
        facts.observed_at - CONDITION_VALID_FOR,
        *(attempt.at for attempt in attempts),
    )
    newest = facts.observed_at + LEASE_TIMEOUT
    found = [
        (condition, max(_began_on_own_clock(condition.since, facts), launched_at), rule)
        for condition, rule in _conditions_with_rules(facts)
        if condition.is_confirmed or condition.type not in NEEDS_CONFIRMATION
        if condition.since and condition.heartbeat_at
        if oldest < _on_own_clock(condition.heartbeat_at, facts) <= newest
    ]
    if not found:
        return None
    evidence = sorted(f"its group counts {one.type} as unhealthy" for one, _, _ in found)
    first, since, rule = min(found, key=lambda one: (one[2].after is None, one[2].after, one[1]))
    failure = _KubeletFailure(min(since, facts.observed_at), tuple(evidence), first.type, rule=rule)
    if first.type not in NEEDS_CONFIRMATION:
        return failure
    return replace(failure, evidence=(*evidence, first.message), reason=first.reason)


def _conditions_with_rules(facts: Facts) -> list[tuple[Condition, ConditionRule]]:
    if not facts.membership:
        return []
    group = facts.membership[0]
    rules = [
        (condition, rule_for(condition, group)) for condition in problem_conditions(facts.node)
    ]
    return [(condition, rule) for condition, rule in rules if rule]


def _pending_reboot(facts: Facts) -> _KubeletFailure | None:
    """Return a failure while a drained machine is not back from Regrow's reboot.

    Its Node stays Ready for a while after the request, and would take pods again too early. It is
    back when it has another boot id, is Ready, and has no condition that its group repairs.
    """
    record = facts.repair_record
    node = facts.node
    if not record or not record.reboot or facts.observed_at >= record.reboot.until:
        return None
    if not isinstance(node, Node):
        return None
    if node.boot_id != record.reboot.boot_id and node.ready and not _conditions_with_rules(facts):
        return None
    waits = f"Regrow has rebooted it, and waits for it until {_time(record.reboot.until)}"
    return _KubeletFailure(record.since, (waits,), record.condition)


def _drained_for_flapping(facts: Facts) -> HealthProblem | None:
    """Return a problem while a flapping machine is drained, although it works at the moment.

    Otherwise each short recovery would cancel the drain, and the repair would never come.
    """
    record = facts.repair_record
    if not record or not record.flapping or not record.flapping.reboot_timeout:
        return None
    if not facts.draining_for_reboot_since or not record.is_recent(facts.observed_at):
        return None
    evidence = (f"it works at the moment, but {record.flapping}",)
    return HealthProblem(Symptom.SILENT, record.since, evidence, works_now=True)


def _on_own_clock(written_at: datetime, facts: Facts) -> datetime:
    """Convert the time in a condition of the machine's Node to Regrow's clock."""
    if not isinstance(facts.node, Node):
        return written_at
    return written_at - clock_offset(facts.node, facts.lease_renewed_at, facts.observed_at)


def _began_on_own_clock(written_at: datetime, facts: Facts) -> datetime:
    """Convert the start of a condition. A wrong clock may have jumped since, so limit its age.

    The repair record keeps the start that Regrow has seen first.
    """
    began_at = _on_own_clock(written_at, facts)
    return began_at if began_at == written_at else max(began_at, facts.observed_at - _SEEN_WITHIN)


def last_lease_renewal(facts: Facts) -> datetime | None:
    """Return when the kubelet last renewed its Lease, None if unknown.

    A time that is or was in the future does not count, because it comes from a wrong clock.
    """
    renewed_at = facts.lease_renewed_at
    latest_plausible = facts.observed_at + LEASE_TIMEOUT
    if not isinstance(renewed_at, datetime) or renewed_at > latest_plausible:
        return None
    record = facts.repair_record
    return None if record and record.future_renewal == renewed_at else renewed_at


def _missing_node(facts: Facts, instance: Instance) -> _KubeletFailure | None:
    """Return the failure of a machine that has joined but has no Node any more.

    A kubelet creates its Node only when it starts. So if the operator deletes the Node, it does not
    come back by itself. The failure begins now, unless an open repair record has an earlier start.
    """
    if facts.record is None:
        return None
    repair = facts.repair_record
    since = repair.since if repair and not repair.healthy_since else facts.observed_at
    evidence = ("it has joined, but has no Node",)
    return _KubeletFailure(max(since, instance.launched_at), evidence)


def _failed_status_checks(facts: Facts) -> tuple[FailedStatusCheck, ...]:
    """Return EC2's failing status checks. The result is empty if they could not be read."""
    return () if isinstance(facts.failed_status_checks, Unknown) else facts.failed_status_checks


def _time(moment: datetime | None) -> str:
    """Return the time of day for a message, or "some time" if it is unknown."""
    return f"{moment:%T} UTC" if moment else "some time"
