"""Tests of the stages of a leaving machine: marks on its Node, evictions, and the last steps."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any, Unpack

import pytest

from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.objects.notice import REBALANCE_VALID_FOR, SPOT_NOTICE, Cause, Notice
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    NOTICE_ANNOTATION,
    InstanceState,
    Node,
    Pod,
    Target,
)
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AlertDrainTimedOut,
    CompleteHook,
    Cordon,
    DeleteRemainingPods,
    Evict,
    LeaveLoadBalancers,
    Requeue,
    Step,
)
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.drain import (
    FAST_REQUEUE_PERIOD,
    INTERRUPTION_MARGIN,
    POD_DELETION_TIME,
    SLOW_REQUEUE,
    DrainSchedule,
    drain_schedule,
)
from functions.reconcile.plans.eviction_order import CORDON_HOLDS_AFTER
from tests.model.builders import (
    NOW,
    ONE,
    TARGET_GROUP,
    TWO,
    facts,
    facts_but,
    fleet,
    group,
    instance,
    member,
    node,
    pod,
    silent,
)
from tests.model.changes import FactsChanges

HOUR, MINUTE, SECOND = timedelta(hours=1), timedelta(minutes=1), timedelta(seconds=1)
SPOT = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
ADVICE = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + REBALANCE_VALID_FOR)
MAINTENANCE = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + timedelta(days=1))
HELD = fleet(group(member(ONE, "Terminating:Wait"), member(TWO)))
GOING = fleet(group(member(ONE, "Terminating"), member(TWO)))
WEB, DB = pod("web-0"), replace(pod("db-0"), priority=10)
POLICY = Policy()
DELETES = Policy(drain=DrainPolicy(on_deadline=OnDeadline.DELETE))
IN_ORDER = Policy(drain=DrainPolicy(by_priority=True))


def drained_for(age: timedelta, notice: Notice | None = None, **marks: str) -> Node:
    marks = {DRAINING_ANNOTATION: (NOW - age).isoformat(), CORDONED_ANNOTATION: ""} | marks
    if notice:
        marks |= {NOTICE_ANNOTATION: notice.to_json()}
    return node(unschedulable=True, annotations=marks)


def held_for(age: timedelta, *there: Pod, **changes: Unpack[FactsChanges]) -> Facts:
    """Return the facts of a machine that waits in its hook and has been cordoned for `age`."""
    return facts_but(changes, fleet=HELD, node=drained_for(age), pods=there)


def announced(
    of_aws: Notice, age: timedelta, *there: Pod, **changes: Unpack[FactsChanges]
) -> Facts:
    return facts_but(changes, notice=of_aws, node=drained_for(age, of_aws), pods=there)


def plan_of(seen: Facts, policy: Policy = POLICY) -> list[Step]:
    return list(make_plan(assess(seen), seen, policy).steps)


def one(kind: type[Step], seen: Facts, policy: Policy = POLICY) -> Any:
    (found,) = [step for step in plan_of(seen, policy) if isinstance(step, kind)]
    return found


def kinds(seen: Facts, policy: Policy = POLICY) -> list[type[Step]]:
    return [type(step) for step in plan_of(seen, policy)]


# Marks on the Node


def test_the_cordon_records_the_notice_and_a_rebalance_notice_starts_no_drain() -> None:
    advised = node(annotations={NOTICE_ANNOTATION: ADVICE.to_json()})
    for notice, there, drains in ((SPOT, node(), True), (ADVICE, advised, False)):
        seen = facts(notice=notice, node=there, other_workers=frozenset({TWO}))
        assert one(Cordon, seen) == Cordon(
            ONE, f"uid-of-{ONE}", str(notice), notice, starts_drain=drains
        )
    let_go = facts(fleet=HELD)
    assert one(Cordon, let_go) == Cordon(
        ONE, f"uid-of-{ONE}", "Auto Scaling: Terminating:Wait", None, starts_drain=True
    )


def test_a_notice_that_arrives_during_a_drain_is_recorded_too() -> None:
    assert one(Cordon, held_for(MINUTE, WEB, notice=SPOT)).notice == SPOT
    assert Cordon not in kinds(held_for(MINUTE, WEB, notice=SPOT, node=drained_for(MINUTE, SPOT)))


def test_a_rebalance_notice_does_not_stop_the_drain_of_a_leaving_machine() -> None:
    assert Evict in kinds(held_for(MINUTE, WEB, notice=ADVICE, node=drained_for(MINUTE, ADVICE)))


def test_the_drain_begins_as_soon_as_the_node_is_cordoned() -> None:
    assert plan_of(facts(fleet=HELD, pods=(WEB,)))[-1] == Requeue(
        IMMEDIATELY, "its Node is cordoned, so the drain begins"
    )


def test_a_rebalance_notice_for_a_machine_without_a_node_needs_no_step() -> None:
    assert plan_of(facts(notice=ADVICE, node=Absent())) == []


# Maintenance


def terminated_for(age: timedelta) -> Notice:
    """Return the notice of maintenance for a machine that its group began to terminate."""
    return replace(MAINTENANCE, action="terminate", received_at=NOW - age)


@pytest.mark.parametrize(
    "recorded",
    [replace(MAINTENANCE, received_at=NOW - 2 * HOUR), terminated_for(-MINUTE)],
    ids=["drained for maintenance", "the recorded time is in the future"],
)
def test_the_node_records_when_a_termination_follows_a_drain_for_maintenance(
    recorded: Notice,
) -> None:
    seen = facts(fleet=HELD, node=drained_for(2 * HOUR, recorded), pods=(WEB,))
    assert one(Cordon, seen).notice == terminated_for(timedelta(0))


@pytest.mark.parametrize(
    ("age", "is_released"), [(timedelta(0), False), (HOUR - SECOND, False), (HOUR, True)]
)
def test_the_terminate_hook_gets_all_of_its_time_after_a_drain_for_maintenance(
    age: timedelta, is_released: bool
) -> None:
    steps = kinds(facts(fleet=HELD, node=drained_for(2 * HOUR, terminated_for(age)), pods=(WEB,)))
    assert Evict in steps
    assert (CompleteHook in steps) is is_released


def test_a_pod_with_local_data_stays_for_a_reboot_but_is_evicted_for_an_interruption() -> None:
    cache = replace(pod("cache"), local_data=True)
    assert one(Evict, announced(MAINTENANCE, MINUTE, WEB, cache)).pods == (WEB,)
    assert set(one(Evict, announced(SPOT, MINUTE, WEB, cache)).pods) == {WEB, cache}


# Load balancers


def test_deregistration_is_repeated_while_the_drain_waits_for_open_requests() -> None:
    serves = (Target(TARGET_GROUP), Target("classic", draining=True))
    seen = held_for(20 * MINUTE - SECOND, WEB, targets=serves)
    assert one(LeaveLoadBalancers, seen).load_balancers == (TARGET_GROUP,)
    waits = plan_of(seen)[-1]
    assert waits.reason == "web/0123456789abcdef, classic still waits for its requests to end"
    assert LeaveLoadBalancers not in kinds(held_for(20 * MINUTE, WEB, targets=serves))


# The order and the timing of evictions


def test_pods_of_higher_priority_wait_until_the_last_third_of_the_time() -> None:
    assert one(Evict, held_for(40 * MINUTE - SECOND, WEB, DB), IN_ORDER).pods == (WEB,)
    assert set(one(Evict, held_for(40 * MINUTE, WEB, DB), IN_ORDER).pods) == {WEB, DB}


def test_pods_are_evicted_by_priority_unless_the_machine_already_shuts_down() -> None:
    endless = facts(fleet=GOING, node=drained_for(2 * HOUR), pods=(WEB, DB))
    assert one(Evict, endless, IN_ORDER).pods == (WEB,)
    ends = replace(endless, instance=instance(ONE, InstanceState.SHUTTING_DOWN))
    assert set(one(Evict, ends, IN_ORDER).pods) == {WEB, DB}


def test_the_drain_gives_up_on_pods_that_are_created_again_after_the_cordon() -> None:
    late = replace(pod("late"), created_at=NOW - MINUTE)
    closed = timedelta(minutes=1, seconds=1) + CORDON_HOLDS_AFTER
    assert "created again" in one(AlertDrainTimedOut, held_for(closed, late)).reason
    assert AlertDrainTimedOut not in kinds(held_for(MINUTE, late))


@pytest.mark.parametrize(
    ("before_the_end", "deletes"),
    [(POD_DELETION_TIME + SECOND, False), (POD_DELETION_TIME, True), (SECOND, True)],
)
def test_overdue_pods_are_deleted_shortly_before_the_end_if_the_operator_wants_that(
    before_the_end: timedelta, deletes: bool
) -> None:
    seen = held_for(HOUR - before_the_end, WEB)
    if deletes:
        assert one(DeleteRemainingPods, seen, DELETES) == DeleteRemainingPods(
            ONE, (WEB,), "Auto Scaling: Terminating:Wait"
        )
        assert Evict not in kinds(seen, DELETES)
    else:
        assert DeleteRemainingPods not in kinds(seen, DELETES)
    deletions = [step for step in plan_of(seen) if isinstance(step, DeleteRemainingPods)]
    assert all(step.if_refused for step in deletions)


def test_the_schedule_of_a_drain_of_one_hour() -> None:
    verdict = assess(held_for(MINUTE))
    assert drain_schedule(verdict, NOW, DELETES.drain, NOW) == DrainSchedule(
        NOW + 20 * MINUTE, NOW + HOUR, NOW + 40 * MINUTE, NOW + HOUR - POD_DELETION_TIME
    )
    assert drain_schedule(verdict, NOW, POLICY.drain, NOW).deletes_from is None
    short = replace(DELETES.drain, deadline=MINUTE)
    assert drain_schedule(verdict, NOW, short, NOW).deletes_from == NOW + MINUTE / 2


def test_without_a_deadline_requests_get_five_minutes_and_the_drain_has_no_end() -> None:
    going = assess(facts(fleet=GOING))
    assert drain_schedule(going, NOW, POLICY.drain, NOW) == DrainSchedule(NOW + 5 * MINUTE)
    taken = Verdict(VerdictKind.LEAVING, "it goes", notice=replace(SPOT, until=NOW))
    assert drain_schedule(taken, NOW, POLICY.drain, NOW).ends_at is None
    assert (
        drain_schedule(taken, NOW, POLICY.drain, NOW - SECOND).ends_at == NOW - INTERRUPTION_MARGIN
    )


# The interval between reconcile requests


@pytest.mark.parametrize(
    ("seen", "after"),
    [
        (held_for(FAST_REQUEUE_PERIOD - SECOND, WEB), SOON),
        (held_for(FAST_REQUEUE_PERIOD, WEB), LATER),
        (held_for(HOUR - FAST_REQUEUE_PERIOD, WEB), LATER),
        (held_for(HOUR - FAST_REQUEUE_PERIOD + SECOND, WEB), SOON),
        (facts(fleet=GOING, node=drained_for(FAST_REQUEUE_PERIOD), pods=(WEB,)), SLOW_REQUEUE),
        (
            facts(
                instance=instance(ONE, InstanceState.SHUTTING_DOWN),
                node=drained_for(FAST_REQUEUE_PERIOD),
                pods=(WEB,),
            ),
            LATER,
        ),
        (announced(MAINTENANCE, FAST_REQUEUE_PERIOD, WEB), LATER),
    ],
    ids=[
        "at first",
        "later",
        "before the end",
        "near the end",
        "no end",
        "ends by itself",
        "maintenance",
    ],
)
def test_pods_are_checked_often_at_first_and_near_the_end(seen: Facts, after: timedelta) -> None:
    request = plan_of(seen)[-1]
    assert request == Requeue(after, "1 pod (default/web-0) is not gone yet")
    assert one(Evict, seen) == Evict(ONE, (WEB,), assess(seen).reason, after)


def test_an_empty_machine_is_checked_slowly_and_only_once_aws_ends_it() -> None:
    assert plan_of(held_for(3 * SECOND))[-1] == Requeue(LATER, "it is not gone yet")
    assert plan_of(announced(SPOT, SECOND)) == []


def test_a_spot_instance_without_a_node_is_checked_because_its_node_may_still_appear() -> None:
    joining = replace(announced(SPOT, SECOND), node=Absent())
    assert plan_of(joining)[-1] == Requeue(LATER, f"it is empty. {SPOT}")


def test_ending_pods_are_checked_often_only_if_a_step_follows_them() -> None:
    def after(seen: Facts) -> timedelta:
        request = plan_of(seen)[-1]
        assert isinstance(request, Requeue)
        return request.after

    spot = announced(SPOT, SECOND, WEB)
    assert after(spot) == LATER
    assert one(Evict, spot).retry_after == SOON
    assert after(held_for(SECOND, WEB)) == SOON
    kept = replace(WEB, opt_out_annotation="regrow.dev/do-not-evict")
    assert after(announced(SPOT, SECOND, kept)) == SOON
    assert SPOT.until
    alert_is_near = SPOT.until - INTERRUPTION_MARGIN - 2 * LATER
    assert after(replace(spot, observed_at=alert_is_near)) == LATER
    assert after(replace(spot, observed_at=alert_is_near + SECOND)) == SOON


def test_pods_that_cannot_be_listed_are_requested_again() -> None:
    assert plan_of(held_for(MINUTE, pods=Unknown("no answer")))[-1] == Requeue(LATER, "no answer")


# Reasons in the plan


@pytest.mark.parametrize(
    ("count", "said"),
    [
        (1, "1 pod (default/web-0) is not gone yet"),
        (2, "2 pods (default/web-0, default/web-1) are not gone yet"),
        (3, "3 pods (default/web-0, default/web-1, default/web-2) are not gone yet"),
        (4, "4 pods (default/web-0, default/web-1, default/web-2, …) are not gone yet"),
    ],
)
def test_the_pods_that_are_waited_for_are_counted_and_the_first_are_named(
    count: int, said: str
) -> None:
    assert (
        plan_of(held_for(MINUTE, *(pod(f"web-{number}") for number in range(count))))[-1].reason
        == said
    )


def test_the_reason_says_why_a_pod_is_not_evicted() -> None:
    stays = replace(pod("web-0"), opt_out_annotation="do-not-evict")
    said = plan_of(held_for(MINUTE, stays))[-1].reason
    assert said == (
        "1 pod (default/web-0) is not gone yet; default/web-0: its annotation do-not-evict keeps it"
    )


# The last steps of a drain


def test_at_the_deadline_remaining_pods_are_reported_and_the_hook_completes() -> None:
    seen = held_for(HOUR, WEB, DB)
    said = "2 pods (default/web-0, default/db-0) are not gone yet, 1 h after the drain began: "
    evict, _, release, hook, request = plan_of(seen, IN_ORDER)
    assert isinstance(evict, Evict)
    assert (set(evict.pods), evict.retry_after) == ({WEB, DB}, None), (
        "asked once more, whatever their order"
    )
    assert isinstance(release, AlertDrainTimedOut)
    assert (release.instance, release.in_lifecycle_hook) == (ONE, True)
    assert release.reason.startswith(said)
    assert isinstance(hook, CompleteHook)
    assert hook.reason == release.reason
    assert request == Requeue(LATER, "it is not gone yet")
    assert plan_of(held_for(HOUR - SECOND, WEB, DB))[-1] == Requeue(
        SOON, "2 pods (default/web-0, default/db-0) are not gone yet"
    )


def test_a_machine_without_a_lifecycle_hook_needs_no_release() -> None:
    seen = announced(SPOT, MINUTE, WEB, observed_at=SPOT.until - INTERRUPTION_MARGIN)
    assert one(AlertDrainTimedOut, seen).in_lifecycle_hook is False
    assert CompleteHook not in kinds(seen)


def test_a_drained_machine_is_released_with_the_reason_that_no_pod_is_left() -> None:
    assert one(CompleteHook, held_for(MINUTE)).reason == "no pod is left on it"
    serves = (Target(TARGET_GROUP),)
    late = held_for(20 * MINUTE, targets=serves)
    assert LeaveLoadBalancers not in kinds(late), "one that refuses holds up nothing for longer"


def test_the_last_alert_of_a_drain_names_the_pods_that_stayed() -> None:
    said = one(AlertDrainTimedOut, held_for(HOUR, WEB), DELETES).reason
    assert said == "1 pod (default/web-0) is not gone yet, 1 h after the drain began"
    assert DeleteRemainingPods not in kinds(held_for(HOUR, pod("job", finished=True)), DELETES)


def test_pods_that_are_terminating_count_as_remaining_until_they_are_stuck() -> None:
    """Regrow requests a shorter grace period, and gives up on pods that are stuck beyond theirs."""
    hasty = Policy(drain=DrainPolicy(grace_s=30, stuck_pod_timeout=MINUTE))
    slow = replace(WEB, is_terminating=True, deletion_deadline=NOW + 10 * MINUTE)
    stuck = replace(DB, is_terminating=True, deletion_deadline=NOW - 2 * MINUTE)
    for seen in (held_for(MINUTE, slow), held_for(HOUR, slow)):
        assert one(Evict, seen, hasty).pods == (slow,)
    assert one(DeleteRemainingPods, unheard(180, slow), hasty).pods == (slow,)
    for seen in (held_for(MINUTE, stuck), unheard(180, stuck)):
        assert "default/db-0" in one(AlertDrainTimedOut, seen, hasty).reason


def test_an_ordered_drain_ends_when_no_pod_is_left() -> None:
    assert CompleteHook in kinds(held_for(MINUTE), IN_ORDER)


# Silent kubelets


def unheard(seconds: float, *pods: Pod, **changes: Any) -> Facts:
    """Return the facts of a machine that its group terminates while its kubelet is silent."""
    gone = silent(seconds)
    assert isinstance(gone.node, Node)
    marked = replace(
        gone.node, unschedulable=True, annotations=drained_for(10 * MINUTE).annotations
    )
    seen: dict[str, Any] = {"fleet": HELD, "node": marked, "pods": pods}
    return replace(gone, **seen | changes)


def test_pods_of_a_silent_kubelet_are_deleted_without_waiting_for_them() -> None:
    delete, release, hook, request = plan_of(unheard(180, WEB, DB), IN_ORDER)
    assert delete == DeleteRemainingPods(ONE, (WEB, DB), "Auto Scaling: Terminating:Wait")
    said = (
        "its kubelet has been silent for 3 min, and 2 pods (default/web-0, default/db-0) are "
        "not gone"
    )
    assert release == AlertDrainTimedOut(ONE, said, in_lifecycle_hook=True)
    assert isinstance(hook, CompleteHook)
    assert hook.reason == said
    assert request == Requeue(LATER, "it is not gone yet")


def test_a_short_silence_changes_nothing_and_the_group_defines_how_long_that_is() -> None:
    assert AlertDrainTimedOut not in kinds(unheard(179, WEB))
    patient = fleet(group(member(ONE, "Terminating:Wait"), tags={"regrow:silent-after": "600"}))
    assert AlertDrainTimedOut not in kinds(unheard(599, WEB, fleet=patient))
    assert AlertDrainTimedOut in kinds(unheard(600, WEB, fleet=patient))


def test_a_silent_machine_does_not_wait_for_open_requests() -> None:
    ending = (Target(TARGET_GROUP, draining=True),)
    assert DeleteRemainingPods in kinds(unheard(180, WEB, targets=ending))
    assert not {DeleteRemainingPods, Evict} & set(kinds(unheard(179, WEB, targets=ending)))


def test_a_silent_machine_without_pods_is_released_like_any_other() -> None:
    assert AlertDrainTimedOut not in kinds(unheard(600))
    assert one(CompleteHook, unheard(600)).reason == "no pod is left on it"


def test_a_silent_machine_without_a_lifecycle_hook_is_checked_again() -> None:
    delete, request = plan_of(unheard(180, WEB, fleet=GOING))
    assert isinstance(delete, DeleteRemainingPods)
    assert isinstance(request, Requeue)
    assert (request.after, "silent for 3 min" in request.reason) == (SLOW_REQUEUE, True)


def test_at_the_deadline_a_silent_machine_is_released_like_any_other() -> None:
    gone = silent(600)
    assert isinstance(gone.node, Node)
    late = replace(gone.node, unschedulable=True, annotations=drained_for(HOUR).annotations)
    assert "after the drain began" in one(AlertDrainTimedOut, unheard(600, WEB, node=late)).reason
