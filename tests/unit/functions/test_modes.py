"""Regrow acts only in the groups that its mode allows. It observes the other groups."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.machine.assess import NEW_INSTANCE_PERIOD, Verdict, VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, ManagedGroups
from functions.domain.objects.requests import ALL_CONTROL_PLANES
from functions.domain.objects.resources import MODE_TAG, InstanceState, Role, Transition
from functions.domain.policy.policy import Mode, Policy
from functions.reconcile.guards import Refusal, guard
from functions.reconcile.plan import (
    LATER,
    AlertLaunchFailed,
    Heartbeat,
    IssueJoinToken,
    LeaveLoadBalancers,
    Plan,
    Requeue,
    RevokeJoinToken,
    Step,
    TakeSnapshot,
)
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    CLUSTER,
    ONE,
    TARGET_GROUP,
    WORKERS,
    case,
    facts,
    fleet,
    group,
    instance,
    launched,
    member,
    memory,
)

SECOND = timedelta(seconds=1)
UNTAGGED = fleet(group(member()))
HEALED = fleet(group(member(), tags={MODE_TAG: "heal"}))
OBSERVED = fleet(group(member(), tags={MODE_TAG: "observe"}))
CHANGE = LeaveLoadBalancers(ONE, (TARGET_GROUP,), "a test")
GROUP_IS_OBSERVED = Refusal(
    f"Regrow only observes {WORKERS}", None, f"you run: regrow heal {WORKERS}", observed=True
)
CLUSTER_IS_OBSERVED = Refusal(
    f"Regrow only observes {CLUSTER}", None, "you remove what is left of it", observed=True
)


def refusal(step: Step, seen: Facts, mode: Mode = Mode.HEAL) -> Refusal | None:
    verdict = assess(seen, mode=mode)
    return guard(Plan((step,)), verdict, seen, max_in_flight=2, policy=Policy(mode=mode))


@pytest.mark.parametrize(
    ("mode", "groups", "expected"),
    [
        (Mode.HEAL, UNTAGGED, None),
        (Mode.HEAL, OBSERVED, GROUP_IS_OBSERVED),
        (Mode.BY_GROUP, HEALED, None),
        (Mode.BY_GROUP, UNTAGGED, GROUP_IS_OBSERVED),
        (Mode.OBSERVE, HEALED, GROUP_IS_OBSERVED),
    ],
)
def test_mode_and_tag_decide_about_a_change_even_if_a_case_is_open(
    mode: Mode, groups: ManagedGroups, expected: Refusal | None
) -> None:
    assert refusal(CHANGE, facts(fleet=groups), mode) == expected
    assert refusal(CHANGE, facts(fleet=groups, stored=memory(case=case())), mode) == expected


def test_an_observed_group_gets_no_lifecycle_heartbeat() -> None:
    heartbeat = Heartbeat(ONE, WORKERS, Transition.TERMINATING, "a test")
    assert refusal(heartbeat, facts(fleet=OBSERVED)) == GROUP_IS_OBSERVED
    assert refusal(heartbeat, facts(fleet=HEALED)) is None


def test_a_wait_in_an_observed_group_is_refused_only_if_a_case_is_open() -> None:
    wait = Requeue(LATER, "a test")
    assert refusal(wait, facts(fleet=OBSERVED)) is None
    assert refusal(wait, facts(fleet=OBSERVED, stored=memory(case=case()))) == GROUP_IS_OBSERVED


@pytest.mark.parametrize(
    ("mode", "expected"),
    [(Mode.HEAL, None), (Mode.BY_GROUP, None), (Mode.OBSERVE, GROUP_IS_OBSERVED)],
)
def test_regrow_deletes_its_own_token_unless_it_observes_the_whole_cluster(
    mode: Mode, expected: Refusal | None
) -> None:
    assert refusal(RevokeJoinToken(ONE, "a test"), facts(fleet=OBSERVED), mode) == expected


@pytest.mark.parametrize(
    ("mode", "has_begun", "expected"),
    [
        (Mode.HEAL, False, None),
        (Mode.BY_GROUP, True, None),
        (Mode.BY_GROUP, False, CLUSTER_IS_OBSERVED),
        (Mode.OBSERVE, True, CLUSTER_IS_OBSERVED),
    ],
)
def test_the_cleanup_in_a_deleted_group_depends_on_the_mode_and_on_whether_it_has_begun(
    mode: Mode, has_begun: bool, expected: Refusal | None
) -> None:
    seen = facts(
        instance=instance(ONE, InstanceState.TERMINATED),
        # The tag of the control planes says nothing about a worker.
        fleet=fleet(group(name="zone-a", role=Role.CONTROL_PLANE, tags={MODE_TAG: "heal"})),
        stored=memory(case=case() if has_begun else None),
    )
    assert refusal(CHANGE, seen, mode) == expected


def test_a_snapshot_is_refused_if_any_group_of_control_planes_is_observed() -> None:
    healed = group(name="zone-a", role=Role.CONTROL_PLANE)
    observed = group(name="zone-b", role=Role.CONTROL_PLANE, tags={MODE_TAG: "observe"})
    seen = facts(instance_id=ALL_CONTROL_PLANES, fleet=fleet(healed, observed))
    plan = Plan((TakeSnapshot(ONE, "a test", overdue=False),))
    verdict = Verdict(VerdictKind.HEALTHY, "a test")
    refused = guard(plan, verdict, seen, max_in_flight=2, policy=Policy())
    assert refused is not None
    assert refused.reason == "Regrow only observes zone-b"


@pytest.mark.parametrize(
    ("groups", "age", "reason"),
    [
        (HEALED, NEW_INSTANCE_PERIOD - SECOND, "it is new and in service, but has no Node"),
        (HEALED, NEW_INSTANCE_PERIOD, "EC2: running"),
        (OBSERVED, NEW_INSTANCE_PERIOD, "it is in service, but has no Node"),
    ],
)
def test_an_old_instance_without_a_node_counts_as_joining_only_in_an_observed_group(
    groups: ManagedGroups, age: timedelta, reason: str
) -> None:
    assert assess(facts(instance=launched(age=age), fleet=groups, node=Absent())).reason == reason


@pytest.mark.parametrize(
    ("groups", "age", "expected"),
    [
        (OBSERVED, Policy().join_deadline - SECOND, IssueJoinToken),
        (OBSERVED, Policy().join_deadline, AlertLaunchFailed),
        (HEALED, Policy().join_deadline, IssueJoinToken),
    ],
)
def test_the_time_to_join_counts_from_the_launch_only_in_an_observed_group(
    groups: ManagedGroups, age: timedelta, expected: type[Step]
) -> None:
    seen = facts(instance=launched(age=age), fleet=groups, node=Absent())
    steps = make_plan(assess(seen), seen, Policy()).steps
    assert expected in [type(step) for step in steps]
