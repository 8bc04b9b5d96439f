"""Regrow reports a problem of a running machine only when it is known, and gives the evidence."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Unpack

import pytest
from hypothesis import given

from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.machine.health import (
    LEASE_TIMEOUT,
    find_problem,
    kubelet_silent_for,
    problem_conditions,
)
from functions.domain.objects.resources import Condition, InstanceState, Node
from functions.domain.policy.repair_policy import (
    CONDITIONS_TAG,
    HealthProblem,
    RepairAction,
    RepairAttempt,
    RepairRecord,
    Symptom,
)
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    NOW,
    ONE,
    SETTINGS,
    TWO,
    WORKERS,
    facts,
    facts_but,
    fleet,
    group,
    instance,
    member,
    memory,
    node,
    not_ready,
    record,
    silent,
)
from tests.model.changes import FactsChanges
from tests.unit.functions.domain.tables import ANY, ago, failing

DAY = timedelta(days=1)
RECORDED = memory(record=record())


def ready(status: str, since_s: float, renewed_s: float | None, **changes: Any) -> Facts:
    """Return facts of a Node whose Ready condition has had `status` for `since_s` seconds.

    Its lease was renewed `renewed_s` seconds ago. None means that it has no lease.
    """
    heard = Absent() if renewed_s is None else ago(renewed_s)
    return facts(node=not_ready(ONE, ago(since_s), status, **changes), lease_renewed_at=heard)


@pytest.mark.parametrize(
    ("seen", "since_s"),
    [
        (silent(39), None),
        (silent(40), 40),
        (silent(600), 600),
        (ready("Unknown", 45, 60), 60),
        (ready("Unknown", 39, None), None),
        (ready("Unknown", 40, None), 40),
        (ready("False", 39, 5), None),
        (ready("False", 40, 5), 40),
        (ready("False", 150, 90), 60),
        (facts(node=node(), lease_renewed_at=ago(3600)), None),
        (ready("True", 3600, 3600), None),
        (ready("Unknown", 3600, 39), None),
        (ready("Unknown", 3600, 5), None),
        (ready("Unknown", 50, 3600), 90),
        (ready("Unknown", 300, -3600), 300),
        (ready("Gone", 3600, 3600), None),
    ],
    ids=[
        "silent for as long as any kubelet may be",
        "silent for a second longer",
        "silent for long",
        "Kubernetes waits 50 s from 1.32 on",
        "it has no lease, and has not been unreachable for long",
        "it has no lease, and has been",
        "reported as not ready, but only briefly",
        "reported as not ready",
        "reported as not ready by a clock that is 90 s slow",
        "its lease is old, but Kubernetes reports no problem",
        "its lease is old by its clock, but Kubernetes gets its updates",
        "unreachable, but its lease is fresh",
        "unreachable, but its lease was just renewed",
        "its clock is an hour slow: what Kubernetes saw counts",
        "its clock is an hour fast: what Kubernetes saw counts",
        "an unknown state",
    ],
)
def test_the_time_since_when_a_kubelet_is_unhealthy(seen: Facts, since_s: float | None) -> None:
    found = find_problem(seen)
    assert (found and (found.symptom, found.since)) == (
        None if since_s is None else (Symptom.SILENT, ago(since_s))
    )


def signed(
    since_s: float, said_s: float, *, status: str = "True", **changes: Unpack[FactsChanges]
) -> Facts:
    """Return facts of a Ready machine whose group treats KernelDeadlock as a symptom.

    The condition has had `status` for `since_s` seconds and was last reported `said_s` seconds ago.
    """
    deadlock = Condition("KernelDeadlock", status, since=ago(since_s), heartbeat_at=ago(said_s))
    pressure = Condition("DiskPressure", "True", since=ago(since_s), heartbeat_at=ago(said_s))
    of_group = fleet(
        group(member(ONE), member(TWO), tags={CONDITIONS_TAG: "ReadonlyFilesystem KernelDeadlock"})
    )
    own = node()
    reporting = replace(own, conditions=(*own.conditions, deadlock, pressure))
    return facts_but(changes, fleet=of_group, node=reporting)


@pytest.mark.parametrize(
    ("seen", "since_s"),
    [
        (signed(600, 60), 600),
        (signed(86_400, 899), 86_400),
        (signed(86_400, 900), None),
        (signed(600, 60, status="False"), None),
        (signed(600, 60, fleet=fleet()), None),
        (signed(600, 60, instance=instance(launched_at=ago(90))), 90),
        (signed(600, 60, instance=instance(launched_at=ago(30))), None),
        (signed(600, 60, instance=instance(state=InstanceState.STOPPED)), None),
        (
            signed(
                600,
                60,
                stored=memory(
                    repair_record=RepairRecord(
                        ONE, WORKERS, ago(600), (RepairAttempt(RepairAction.REBOOT, ago(61)),)
                    )
                ),
            ),
            600,
        ),
        (
            signed(
                600,
                60,
                stored=memory(
                    repair_record=RepairRecord(
                        ONE, WORKERS, ago(600), (RepairAttempt(RepairAction.REBOOT, ago(59)),)
                    )
                ),
            ),
            None,
        ),
        (signed(600, -41), None),
        (signed(600, -40), 600),
        (signed(600, 5), 600),
        (signed(600, 60, failed_status_checks=failing(300, "system")), 600),
        (signed(600, 60, instance=Absent()), None),
        (signed(600, 60, fleet=Unknown("Auto Scaling does not answer")), None),
    ],
    ids=[
        "it is reported",
        "it was repeated a quarter of an hour ago",
        "the condition is no longer repeated",
        "it is over",
        "its group names no signs",
        "the machine was started since, and it was repeated",
        "the machine was started since",
        "the machine does not run",
        "it was repeated after a reboot",
        "a reboot may have solved it",
        "reported by a clock that is wrong",
        "reported by a clock that is nearly right",
        "it was just reported",
        "EC2's checks fail, but its kubelet is active",
        "EC2 does not know the machine",
        "its group is not known",
    ],
)
def test_a_reported_condition_counts_only_if_its_group_wants_it_and_it_is_repeated(
    seen: Facts, since_s: float | None
) -> None:
    found = find_problem(seen)
    assert (found and (found.symptom, found.since)) == (
        None if since_s is None else (Symptom.SILENT, ago(since_s))
    )
    assert kubelet_silent_for(seen) == timedelta(0)


@pytest.mark.parametrize("behind_s", [-2700, -180, 0, 180, 2700])
@pytest.mark.parametrize(("said_s", "since_s"), [(899, 90), (900, None)])
def test_the_age_of_a_condition_is_measured_against_the_lease(behind_s, said_s, since_s):
    seen = signed(90 + behind_s, said_s + behind_s, lease_renewed_at=ago(behind_s))
    found = find_problem(seen)
    assert (found and found.since) == (since_s and ago(since_s))


@pytest.mark.parametrize(("launched_s", "counts"), [(20, False), (700, True)])
def test_the_old_lease_of_a_silent_kubelet_is_not_taken_for_a_slow_clock(launched_s, counts):
    seen = signed(600, 600, instance=instance(launched_at=ago(launched_s)))
    unknown = Condition("Ready", "Unknown", since=ago(0))
    conditions = (unknown, *problem_conditions(seen.node))
    silent_node = replace(node(), ready=False, conditions=conditions)
    found = find_problem(replace(seen, node=silent_node, lease_renewed_at=ago(35)))
    assert (found and found.since) == (ago(600) if counts else None)


@pytest.mark.parametrize(("written", "renewed"), [(2000, 2999), (2999, 2000)])
def test_times_of_any_year_cause_no_error(written, renewed):
    reporting = not_ready(ONE, NOW.replace(year=written), "False")
    found = find_problem(facts(node=reporting, lease_renewed_at=NOW.replace(year=renewed)))
    assert found
    assert instance().launched_at <= found.since <= NOW


def test_signs_from_before_the_start_of_the_machine_do_not_count() -> None:
    started = instance(launched_at=ago(39))
    for seen in (silent(3600), ready("False", 3600, 5), ready("Unknown", 3600, None)):
        assert find_problem(replace(seen, instance=started)) is None
        later = find_problem(replace(seen, instance=instance(launched_at=ago(50))))
        assert later
        assert later.since == ago(50)


def test_every_sign_of_a_problem_is_named_with_its_source_and_start() -> None:
    seen = silent(600, failed_status_checks=(*failing(300, "system"), *failing(None, "ebs")))
    assert isinstance(seen.node, Node)
    reported_ = Condition("DiskPressure", "True", since=ago(100))
    found = find_problem(
        replace(seen, node=replace(seen.node, conditions=(*seen.node.conditions, reported_)))
    )
    assert found
    assert found.evidence == (
        "EC2: its system status check has failed since 11:55:00 UTC",
        "EC2: its ebs status check has failed since some time",
        "its kubelet last renewed its lease at 11:50:00 UTC",
        "its Node has not been Ready since 11:50:40 UTC (NodeStatusUnknown)",
        "DiskPressure is True since 11:58:20 UTC",
    )


def test_silence_counts_from_the_last_sign_of_life() -> None:
    assert kubelet_silent_for(silent(600)) == timedelta(seconds=600)
    for heard in (facts(lease_renewed_at=ago(5)), ready("False", 300, 5), silent(39)):
        assert kubelet_silent_for(heard) == timedelta(0)


def test_unreadable_facts_about_a_silent_machine_count_neither_as_silence_nor_as_a_check() -> None:
    unread = Unknown("no answer")
    assert find_problem(silent(600, lease_renewed_at=unread)) is None
    assert find_problem(silent(600, node=unread)) is None
    assert find_problem(silent(600, failed_status_checks=unread)) == find_problem(silent(600))


def test_a_lease_from_a_fast_clock_counts_no_longer_than_a_lease_may_be_old() -> None:
    assert find_problem(ready("Unknown", 300, -40)) is None
    assert find_problem(ready("Unknown", 300, -41)) is not None


@pytest.mark.parametrize(
    "state", [state for state in InstanceState if state is not InstanceState.RUNNING]
)
def test_a_machine_that_does_not_run_has_no_health_problem(state: InstanceState) -> None:
    seen = silent(600, instance=instance(state=state), failed_status_checks=failing(600))
    assert (find_problem(seen), kubelet_silent_for(seen)) == (None, timedelta(0))


@pytest.mark.parametrize(
    ("reason", "message", "runtime"),
    [
        ("KubeletNotReady", "container runtime is down", True),
        (
            "KubeletNotReady",
            "[container runtime status check may not have completed yet, PLEG is not healthy]",
            True,
        ),
        ("KubeletNotReady", "PLEG is not healthy: pleg was last seen active 5m ago", True),
        ("KubeletNotReady", "node is shutting down", False),
        ("", "", False),
    ],
)
def test_the_container_runtime_is_restarted_if_the_kubelet_blames_it(
    reason: str, message: str, *, runtime: bool
) -> None:
    found = find_problem(ready("False", 60, 5, reason=reason, message=message))
    assert found
    assert found.runtime_failed is runtime
    assert message in str(found)


@pytest.mark.parametrize(
    ("silent_s", "failing_s", "since_s"),
    [(600, 300, 300), (100, 86_400, 100), (90, None, 90), (600, 600, 600)],
    ids=[
        "both: since the later one",
        "a check that has failed for a day while the kubelet was active",
        "EC2 gives no start time",
        "at once",
    ],
)
def test_a_silent_machine_with_failing_checks_is_impaired_since_both_are_true(
    silent_s: float, failing_s: float | None, since_s: float
) -> None:
    found = find_problem(
        silent(silent_s, failed_status_checks=failing(failing_s, "system", "instance"))
    )
    assert found
    assert (found.symptom, found.since) == (Symptom.IMPAIRED, ago(since_s))
    assert "EC2: its system status check has failed" in str(found)


@pytest.mark.parametrize("check", ["instance", "system", "ebs"])
def test_failing_checks_are_no_impairment_while_the_kubelet_answers(check: str) -> None:
    assert (
        find_problem(facts(failed_status_checks=failing(86_400, check), lease_renewed_at=ago(5)))
        is None
    )
    ill = replace(ready("False", 60, 5), failed_status_checks=failing(86_400, check))
    found = find_problem(ill)
    assert found
    assert found.symptom is Symptom.SILENT
    assert f"its {check} status check has failed" in str(found)


def test_failing_volumes_are_only_evidence() -> None:
    found = find_problem(silent(100, failed_status_checks=failing(300, "ebs")))
    assert found
    assert (found.symptom, found.since) == (Symptom.SILENT, ago(100))
    assert "its ebs status check has failed" in str(found)


def test_a_joined_machine_that_lost_its_node_is_unhealthy_since_the_loss_was_seen() -> None:
    gone = facts(node=Absent(), stored=RECORDED)
    found = find_problem(gone)
    assert found
    assert (found.symptom, found.since) == (Symptom.SILENT, NOW)
    since = ago(100)
    for doubt, counts_from in (
        (RepairRecord(ONE, WORKERS, since), since),
        (RepairRecord(ONE, WORKERS, since, (), ago(50)), NOW),
    ):
        later = find_problem(facts(node=Absent(), stored=replace(RECORDED, repair_record=doubt)))
        assert later
        assert later.since == counts_from, (
            "what it was in trouble for before it was well counts no more"
        )


def test_a_machine_without_a_record_has_lost_no_node() -> None:
    assert find_problem(facts(node=Absent(), stored=memory())) is None


@pytest.mark.parametrize(
    ("type_", "status", "problem"),
    [
        ("MemoryPressure", "True", True),
        ("DiskPressure", "False", False),
        ("ReadonlyFilesystem", "True", True),
        ("KernelDeadlock", "Unknown", False),
        ("Ready", "False", False),
        ("Ready", "True", False),
        ("NetworkingReady", "True", False),
        ("NetworkingReady", "False", True),
        ("Drained", "True", False),
        ("DrainInProgress", "True", False),
        ("MaintenancePlanned", "True", False),
        ("MaintenanceInProgress", "True", False),
        ("GracefulNodeShutdownInProgress", "True", False),
    ],
)
def test_problem_conditions_depend_on_type_and_status(
    type_: str, status: str, *, problem: bool
) -> None:
    assert bool(problem_conditions(node(conditions=(Condition(type_, status),)))) is problem


@pytest.mark.parametrize(
    "type_", ["MemoryPressure", "DiskPressure", "ReadonlyFilesystem", "KernelDeadlock"]
)
def test_conditions_of_a_ready_node_never_make_it_unhealthy(type_: str) -> None:
    """Sticky conditions, above all those of node-problem-detector, do not prove a current fault."""
    sticky = node(
        conditions=(
            Condition("Ready", "True"),
            Condition(type_, "True", since=NOW - DAY, heartbeat_at=NOW - DAY),
        )
    )
    assert find_problem(facts(node=sticky, lease_renewed_at=ago(5))) is None


def test_invented_conditions_cannot_fill_the_history() -> None:
    invented = [Condition(f"Made-up-{number}", "True") for number in range(1000)]
    found = find_problem(silent(100, node=not_ready(ONE, ago(60), "Unknown", *invented)))
    assert found
    assert len(found.evidence) < 10


@given(ANY)
def test_unreadable_facts_never_make_a_machine_unhealthy(seen: Facts) -> None:
    if (
        isinstance(seen.node, Unknown)
        or isinstance(seen.lease_renewed_at, Unknown)
        or isinstance(seen.instance, Unknown)
    ):
        assert find_problem(seen) is None
        assert kubelet_silent_for(seen) == timedelta(0)
        assert make_plan(assess(seen), seen, SETTINGS.policy).repair_action is None


@given(ANY)
def test_unreadable_status_checks_count_like_passed_ones(seen: Facts) -> None:
    assert find_problem(
        replace(seen, failed_status_checks=Unknown("EC2 does not answer"))
    ) == find_problem(replace(seen, failed_status_checks=()))


@given(ANY)
def test_a_kubelet_with_a_fresh_lease_and_no_complaint_is_healthy(
    seen: Facts,
) -> None:
    conditions = seen.node.conditions if isinstance(seen.node, Node) else ()
    against = any(one.type == "Ready" and one.status == "False" for one in conditions)
    heard = (
        isinstance(seen.lease_renewed_at, datetime)
        and timedelta(0) <= NOW - seen.lease_renewed_at < LEASE_TIMEOUT
    )
    if isinstance(seen.node, Node) and heard and not against:
        assert find_problem(seen) is None


@given(ANY)
def test_an_unhealthy_machine_is_running_and_in_service_and_its_verdict_has_evidence(
    seen: Facts,
) -> None:
    verdict = assess(seen)
    if verdict.kind is not VerdictKind.UNHEALTHY:
        assert verdict.problem is None
        return
    assert isinstance(verdict.problem, HealthProblem)
    assert verdict.member
    assert verdict.member.in_service
    assert verdict.problem.evidence
    assert verdict.reason == str(verdict.problem)
    assert verdict.problem.since <= NOW


@pytest.mark.parametrize(
    "incomplete",
    [
        Condition("KernelDeadlock", "True", since=ago(900)),
        Condition("KernelDeadlock", "True", heartbeat_at=NOW),
    ],
)
def test_a_condition_that_lacks_a_time_is_skipped_and_the_next_condition_counts(
    incomplete: Condition,
) -> None:
    complete = Condition("ReadonlyFilesystem", "True", since=ago(600), heartbeat_at=NOW)
    problem = find_problem(signed(600, 0, node=node(conditions=(incomplete, complete))))
    assert problem is not None
    assert problem.since == ago(600)


def test_a_condition_that_the_group_ignores_does_not_hide_the_next_condition():
    ignored = Condition("MemoryPressure", "True", since=ago(900), heartbeat_at=NOW)
    counted = Condition("ReadonlyFilesystem", "True", since=ago(600), heartbeat_at=NOW)
    problem = find_problem(signed(600, 0, node=node(conditions=(ignored, counted))))
    assert problem is not None
    assert problem.since == ago(600)
