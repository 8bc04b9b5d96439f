"""Tests of the plan for an unhealthy machine.

Regrow records the problem at once, runs one repair step when it is due, and finally alerts the
operator.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Unpack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.alerts.alert_texts import KEEP_CONTROL_PLANE
from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.machine.health import LEASE_TIMEOUT
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    ROLE_TAG,
    STANDALONE,
    Instance,
    Node,
    Role,
)
from functions.domain.policy.repair_policy import (
    FORGET_ATTEMPTS_AFTER,
    REPAIR_SILENT_TAG,
    SILENT_AFTER_TAG,
    FailedStatusCheck,
    RepairAction,
    RepairAttempt,
    RepairRecord,
    Symptom,
    next_repair,
    repair_policy_of,
)
from functions.reconcile.plan import (
    LATER,
    AlertUnrepairable,
    DeleteRepairRecord,
    RebootInstance,
    RecordUnhealthy,
    ReplaceInstance,
    Requeue,
    RestartService,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.unhealthy import plan_repair
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    SETTINGS,
    TWO,
    WORKERS,
    facts,
    fleet,
    group,
    instance,
    join,
    member,
    memory,
    not_ready,
    record,
    silent,
)
from tests.model.changes import FactsChanges
from tests.unit.functions.domain.tables import ANY

REPAIR = SETTINGS.policy.repair


def ago(seconds: float) -> datetime:
    return NOW - timedelta(seconds=seconds)


def doubt(
    since_s: float, *tried: tuple[RepairAction, float], calm_s: float | None = None
) -> RepairRecord:
    tries = tuple(RepairAttempt(rung, ago(seconds)) for rung, seconds in tried)
    return RepairRecord(ONE, WORKERS, ago(since_s), tries, None if calm_s is None else ago(calm_s))


def planned(seen: Facts) -> list[Step]:
    return list(make_plan(assess(seen), seen, SETTINGS.policy).steps)


def kinds(seen: Facts) -> list[type]:
    return [type(step) for step in planned(seen)]


def remembered(
    known: RepairRecord | None, seconds: float, **changes: Unpack[FactsChanges]
) -> Facts:
    usual: FactsChanges = {"stored": memory(repair_record=known, record=record())}
    return silent(seconds, **usual | changes)


def test_a_health_problem_is_recorded_once() -> None:
    (noted,) = planned(remembered(None, 45))
    assert isinstance(noted, RecordUnhealthy)
    assert noted.record == doubt(45)
    assert planned(remembered(noted.record, 45)) == []


OWN = instance(ONE, tags={CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"})
"""An instance without a group. It may be detached, because Auto Scaling then removes its tag."""


def test_the_problem_of_a_machine_in_no_group_is_recorded_and_ends_with_an_alert() -> None:
    seen = silent(
        45,
        instance=OWN,
        fleet=fleet(group(member(TWO))),
        stored=memory(record=record(group=STANDALONE)),
    )
    (noted,) = planned(seen)
    assert isinstance(noted, RecordUnhealthy)
    assert noted.record == replace(doubt(45), group=STANDALONE)
    restarted = replace(
        noted.record, since=ago(900), attempts=(RepairAttempt(RepairAction.RESTART, ago(600)),)
    )
    later = silent(
        900,
        instance=OWN,
        fleet=seen.fleet,
        stored=memory(repair_record=restarted, record=record(group=STANDALONE)),
    )
    (told,) = planned(later)
    assert isinstance(told, AlertUnrepairable)


def test_a_machine_that_was_detached_from_its_group_is_restarted_but_never_replaced() -> None:
    """The machine's record still names the group, but the group would launch no replacement."""
    tried = doubt(900, (RepairAction.RESTART, 600))
    others = fleet(group(member(TWO)))
    detached = silent(
        900, instance=OWN, fleet=others, stored=memory(repair_record=tried, record=record())
    )
    assert kinds(detached) == [AlertUnrepairable]
    assert kinds(remembered(tried, 900)) == [RebootInstance, Requeue]


def test_in_the_last_minute_the_pass_itself_waits_for_the_repair_step() -> None:
    (wait,) = planned(remembered(doubt(130), 130))
    assert isinstance(wait, Requeue)
    assert wait.reason.startswith("restart is due at 12:00:50 UTC")


@pytest.mark.parametrize(
    ("tried", "silent_s", "step"),
    [
        ([], 180, RestartService),
        ([(RepairAction.RESTART, 90)], 270, RebootInstance),
        ([(RepairAction.RESTART, 510), (RepairAction.REBOOT, 420)], 690, ReplaceInstance),
        (
            [(RepairAction.RESTART, 570), (RepairAction.REBOOT, 480), (RepairAction.REPLACE, 300)],
            750,
            ReplaceInstance,
        ),
    ],
)
def test_the_due_repair_step_is_taken_and_checked_later(
    tried: list[tuple[RepairAction, float]], silent_s: float, step: type
) -> None:
    seen = remembered(doubt(silent_s, *tried), silent_s)
    assert kinds(seen) == [step, Requeue]
    a_second_sooner = replace(seen, observed_at=ago(1))
    assert step not in kinds(a_second_sooner)


def test_the_pass_itself_waits_for_a_repair_step_from_a_minute_before_it_is_due() -> None:
    assert planned(remembered(doubt(119), 119)) == []
    (request,) = planned(remembered(doubt(120), 120))
    assert isinstance(request, Requeue)
    assert (request.after, request.reason) == (
        LATER,
        f"restart is due at 12:01:00 UTC: {assess(silent(120)).problem}",
    )


@pytest.mark.parametrize(
    ("tried", "silent_s"),
    [
        ([], 180),
        ([(RepairAction.RESTART, 90)], 270),
        ([(RepairAction.RESTART, 510), (RepairAction.REBOOT, 420)], 690),
    ],
)
def test_a_repair_step_has_all_earlier_attempts_and_the_current_problem(
    tried: list[tuple[RepairAction, float]], silent_s: float
) -> None:
    known = doubt(silent_s, *tried)
    step, request = planned(remembered(known, silent_s))
    assert isinstance(step, RestartService | RebootInstance | ReplaceInstance)
    assert (step.record, step.reason) == (known, str(assess(silent(silent_s)).problem))
    assert not isinstance(step, RestartService) or step.service == "kubelet"
    rung = list(RepairAction)[len(tried)]
    assert request == Requeue(LATER, f"the repair step {rung.value} has no result yet")


def test_records_of_health_problems_give_their_reason() -> None:
    (noted,) = planned(remembered(None, 45))
    assert noted.reason == f"it is unhealthy: {assess(silent(45)).problem}"
    (well,) = planned(facts(stored=memory(repair_record=doubt(600)), lease_renewed_at=ago(5)))
    assert well.reason == "it is healthy again"
    (forgotten,) = planned(
        facts(stored=memory(repair_record=doubt(900, calm_s=600)), lease_renewed_at=ago(5))
    )
    assert forgotten == DeleteRepairRecord(ONE, "it has been healthy since 11:50:00 UTC")


def test_without_repair_steps_the_operator_is_notified_that_nothing_was_tried() -> None:
    none = fleet(group(member(ONE), member(TWO), tags={REPAIR_SILENT_TAG: "none"}))
    (told,) = planned(remembered(doubt(500), 500, fleet=none))
    said = (
        f"{assess(silent(500)).problem}. Repairs tried: none. Regrow stops here, because "
        f"repairs are disabled for this group.\nTo replace it, run: regrow replace {ONE}"
    )
    assert told == AlertUnrepairable(ONE, said)


def test_a_machine_whose_group_is_unknown_is_not_repaired() -> None:
    seen = remembered(doubt(500), 500)
    assert plan_repair(replace(assess(seen), group=None), seen, SETTINGS.policy) == ()


def test_an_impaired_host_is_replaced_without_useless_repair_steps() -> None:
    impaired = (FailedStatusCheck("system", ago(120)),)
    assert kinds(remembered(doubt(150), 150, failed_status_checks=impaired)) == [
        ReplaceInstance,
        Requeue,
    ]


def test_the_container_runtime_is_restarted_if_the_kubelet_blames_it() -> None:
    ill = not_ready(
        ONE, ago(180), "False", reason="KubeletNotReady", message="container runtime is down"
    )
    seen = facts(node=ill, lease_renewed_at=ago(5), stored=memory(repair_record=doubt(180)))
    (*_, restart, _) = planned(seen)
    assert isinstance(restart, RestartService)
    assert restart.service == "runtime"


def test_after_the_last_repair_step_the_operator_is_notified_of_all_attempts() -> None:
    tags = fleet(group(member(ONE), member(TWO), tags={REPAIR_SILENT_TAG: "restart=60"}))
    (told,) = planned(remembered(doubt(500, (RepairAction.RESTART, 320)), 500, fleet=tags))
    assert isinstance(told, AlertUnrepairable)
    assert "tried: restart. Regrow stops here, because no repair step is left" in told.reason


@pytest.mark.parametrize("tag", [REPAIR_SILENT_TAG, SILENT_AFTER_TAG])
def test_an_unreadable_tag_stops_repairs_and_the_operator_is_notified(tag: str) -> None:
    tags = fleet(group(member(ONE), member(TWO), tags={tag: "soon"}))
    for seconds in (45, 179):
        assert kinds(remembered(doubt(seconds), seconds, fleet=tags)) == []
    (told,) = planned(remembered(doubt(3600), 3600, fleet=tags))
    assert isinstance(told, AlertUnrepairable)
    assert f"tag {tag} has the invalid value 'soon'; it must be" in told.reason


def test_attempts_are_remembered_for_ten_minutes_after_a_machine_recovers() -> None:
    known = doubt(600, (RepairAction.RESTART, 400))
    (noted,) = planned(facts(stored=memory(repair_record=known), lease_renewed_at=ago(5)))
    assert isinstance(noted, RecordUnhealthy)
    assert noted.record == replace(known, healthy_since=NOW)
    for calm_s, forgotten in (
        (1, False),
        (599, False),
        (FORGET_ATTEMPTS_AFTER.total_seconds(), True),
    ):
        calm = facts(
            stored=memory(repair_record=replace(known, healthy_since=ago(calm_s))),
            lease_renewed_at=ago(5),
        )
        assert kinds(calm) == ([DeleteRepairRecord] if forgotten else [])


def test_a_machine_with_an_unreadable_lease_does_not_count_as_recovered() -> None:
    known = doubt(600, (RepairAction.RESTART, 400))
    for kept in (known, replace(known, healthy_since=ago(3600))):
        assert (
            planned(facts(stored=memory(repair_record=kept), lease_renewed_at=Unknown("no answer")))
            == []
        )


def test_a_returning_problem_continues_with_the_next_repair_step_after_a_full_wait() -> None:
    known = doubt(1000, (RepairAction.RESTART, 800), calm_s=300)
    (noted,) = planned(remembered(known, 45))
    assert isinstance(noted, RecordUnhealthy)
    assert noted.record == doubt(45, (RepairAction.RESTART, 800))
    later = replace(noted.record, since=ago(180))
    assert kinds(remembered(later, 180)) == [RebootInstance, Requeue]


def test_a_recovered_machine_that_loses_its_node_gets_the_full_time_to_return() -> None:
    """The machine was unhealthy an hour ago and has recovered since."""
    known = doubt(3600, (RepairAction.RESTART, 3400), calm_s=400)
    seen = facts(node=Absent(), stored=memory(repair_record=known, record=record()))
    (noted,) = planned(seen)
    assert isinstance(noted, RecordUnhealthy)
    assert noted.record.since == NOW


def test_a_leftover_join_token_is_revoked_whatever_else_is_done() -> None:
    earlier = join(ONE, launched_at=ago(90_000))
    seen = remembered(doubt(180), 180)
    assert isinstance(seen.stored, type(memory()))
    seen = replace(seen, stored=replace(seen.stored, joins=(earlier,)))
    assert kinds(seen) == [RevokeJoinToken, RestartService, Requeue]


DOUBTS = st.none() | st.builds(
    lambda since, tries, calm: doubt(since, *tries, calm_s=calm),
    st.sampled_from([0, 45, 600, 3600]),
    st.lists(
        st.tuples(st.sampled_from(RepairAction), st.sampled_from([1, 90, 180, 600])), max_size=4
    ),
    st.none() | st.sampled_from([0, 300, 700]),
)
REMEMBERED = st.builds(
    lambda seen, known: (
        seen
        if isinstance(seen.stored, Unknown)
        else replace(seen, stored=replace(seen.stored, repair_record=known))
    ),
    ANY,
    DOUBTS,
)


@pytest.mark.slow
@given(REMEMBERED)
def test_no_machine_is_taken_down_if_its_kubelet_was_active_or_before_the_step_is_due(
    seen: Facts,
) -> None:
    verdict = assess(seen)
    plan = make_plan(verdict, seen, SETTINGS.policy)
    if plan.repair_action is None:
        return
    assert verdict.kind is VerdictKind.UNHEALTHY
    assert verdict.problem
    repair = repair_policy_of(verdict.group, REPAIR)
    assert seen.observed_at - verdict.problem.since >= repair.delay(verdict.problem.symptom)
    known = seen.repair_record or RepairRecord(ONE, WORKERS, verdict.problem.since)
    assert next_repair(verdict.problem, known, repair).at <= seen.observed_at
    assert isinstance(seen.instance, Instance)
    if isinstance(seen.node, Node):
        ready = next(one for one in seen.node.conditions if one.type == "Ready")
        heard = (
            isinstance(seen.lease_renewed_at, datetime)
            and timedelta(0) <= seen.observed_at - seen.lease_renewed_at < LEASE_TIMEOUT
        )
        assert ready.status == "False" or not heard
    assert verdict.problem.symptom in Symptom


@pytest.mark.slow
@given(REMEMBERED)
def test_a_plan_has_at_most_one_repair_step_with_its_reason(seen: Facts) -> None:
    steps = planned(seen)
    rungs = [
        step
        for step in steps
        if isinstance(step, RestartService | RebootInstance | ReplaceInstance)
    ]
    assert len(rungs) <= 1
    assert all(step.reason for step in steps)


def test_the_advice_is_to_keep_a_control_plane_even_if_only_its_group_has_the_role() -> None:
    control_planes = group(member(ONE), role=Role.CONTROL_PLANE, tags={REPAIR_SILENT_TAG: "reboot"})
    seen = silent(
        3600,
        instance=instance(tags={}),
        fleet=fleet(control_planes),
        stored=memory(repair_record=doubt(3600, (RepairAction.REBOOT, 1800))),
    )
    steps = plan_repair(assess(seen, Role.CONTROL_PLANE), seen, SETTINGS.policy)
    (alert,) = (step for step in steps if isinstance(step, AlertUnrepairable))
    assert KEEP_CONTROL_PLANE in alert.reason
