"""Tests of which pods a drain evicts, deletes, waits for, leaves and gives up on.

They include kubectl's own test cases and cases that kubectl cannot express.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.machine import unplaced_pods
from functions.domain.objects.resources import Pod
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline, PodRule, summarize_reasons
from functions.reconcile.plans import eviction_order
from functions.reconcile.plans.eviction_order import (
    CORDON_HOLDS_AFTER,
    DAEMON,
    DATA_STAYS,
    DRAIN_TIMED_OUT,
    LOCAL_DATA,
    MIRROR,
    NOT_SELECTED,
    RECREATED,
    RETURNED,
    UNMANAGED,
    EvictionPlan,
)
from tests.model import builders
from tests.model.builders import NOW


def plan_eviction(pods, policy, **arguments):
    """Here, each pod has a place."""
    return eviction_order.plan_eviction(
        pods, policy, unplaced_pods.Places(), unplaced_pods.Fate.LOST, **arguments
    )


class Fate(Enum):
    GOES = "it is asked to go, and waited for"
    REMOVED = "it is asked to go, and nobody waits"
    ENDS = "its deletion is under way: it is waited for"
    GONE = "its deletion is under way, and nobody waits"
    HELD = "it is not asked to go, and waited for"
    LEFT = "it has nothing to do with the drain"
    RELEASED = "it is given up, and a person hears of it"


def pod(name: str = "web-0", **fields: Any) -> Pod:
    """Return a pod that belongs to a ReplicaSet, unless the fields say otherwise."""
    return replace(builders.pod(name), **{"owner": "rs"} | fields)


def daemon(**fields: Any) -> Pod:
    return pod(is_daemonset=True, **{"owner": "ds"} | fields)


def bare(**fields: Any) -> Pod:
    return pod(owner=None, **fields)


def ending(left_s: float, **fields: Any) -> Pod:
    """Return a terminating pod whose grace period ends in `left_s` seconds."""
    return pod(is_terminating=True, deletion_deadline=NOW + timedelta(seconds=left_s), **fields)


# This policy matches `kubectl drain` without flags.
KUBECTL = DrainPolicy(unmanaged=PodRule.KEEP, local_data=PodRule.KEEP)
FORCE = replace(KUBECTL, unmanaged=PodRule.EVICT)
FORCE_AND_EMPTY_DIR = DrainPolicy()
SKIP_AFTER_20_S = replace(KUBECTL, stuck_pod_timeout=timedelta(seconds=20))
SELECTOR = DrainPolicy(selector=(("app", "web"), ("tier", "front")))
SELECTED = {"app": "web", "tier": "front", "more": "yes"}
JOB = {"owner": "job"}
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict=false"
ASKS = f"its annotation {SAFE_TO_EVICT} keeps it"


@dataclass(frozen=True)
class Row:
    pod: Pod
    policy: DrainPolicy
    fate: Fate
    because: str | None = None


KUBECTL_ROWS = {
    # From pkg/cmd/drain/drain_test.go, TestDrain. Each case runs with eviction and with deletion.
    "a ReplicationController's": Row(pod(owner="rc"), KUBECTL, Fate.GOES),
    "a DaemonSet's, where kubectl stops": Row(daemon(), KUBECTL, Fate.LEFT, DAEMON),
    "a DaemonSet's that has finished": Row(daemon(finished=True), KUBECTL, Fate.REMOVED),
    "one that its DaemonSet has released": Row(
        bare(labels={"my_key": "my_value"}), KUBECTL, Fate.HELD, UNMANAGED
    ),
    "one that its DaemonSet has released, with --force": Row(
        bare(labels={"my_key": "my_value"}), FORCE, Fate.GOES
    ),
    "a DaemonSet's with --ignore-daemonsets": Row(daemon(), FORCE, Fate.LEFT, DAEMON),
    "a DaemonSet's with an emptyDir": Row(daemon(local_data=True), KUBECTL, Fate.LEFT, DAEMON),
    "a Job's with an emptyDir, --force and --delete-emptydir-data": Row(
        pod(local_data=True, **JOB), FORCE_AND_EMPTY_DIR, Fate.GOES
    ),
    "a Job's with an emptyDir that has finished": Row(
        pod(local_data=True, finished=True, **JOB), KUBECTL, Fate.REMOVED
    ),
    "a ReplicaSet's": Row(pod(), KUBECTL, Fate.GOES),
    "one without an owner": Row(bare(), KUBECTL, Fate.HELD, UNMANAGED),
    "one without an owner, with --force": Row(bare(), FORCE, Fate.GOES),
    "one with an emptyDir and --force": Row(bare(local_data=True), FORCE, Fate.HELD, LOCAL_DATA),
    "one with an emptyDir that has finished": Row(
        bare(local_data=True, finished=True), KUBECTL, Fate.REMOVED
    ),
    "one with an emptyDir, --force and --delete-emptydir-data": Row(
        bare(local_data=True), FORCE_AND_EMPTY_DIR, Fate.GOES
    ),
    # From pkg/drain/filters.go, mirrorPodFilter. It applies whatever else is true of the pod.
    "a static pod's mirror": Row(pod(is_static=True), KUBECTL, Fate.LEFT, MIRROR),
    "a static pod's mirror that has finished": Row(
        pod(is_static=True, finished=True), KUBECTL, Fate.LEFT, MIRROR
    ),
    # pkg/drain/filter_test.go, TestSkipDeletedFilter
    "one that is not being deleted, to be skipped 20 s after": Row(
        pod(), SKIP_AFTER_20_S, Fate.GOES
    ),
    "one whose grace was over 1 s ago, to be skipped 20 s after": Row(
        ending(-1), SKIP_AFTER_20_S, Fate.ENDS
    ),
    "one whose grace was over 100 s ago, to be skipped 20 s after": Row(
        ending(-100),
        SKIP_AFTER_20_S,
        Fate.RELEASED,
        "its grace period ended at 11:58:20 UTC, but it is still there",
    ),
    # These are the boundary cases of that rule.
    "one whose grace was over just 20 s ago, to be skipped 20 s after": Row(
        ending(-20), SKIP_AFTER_20_S, Fate.ENDS
    ),
    "one whose grace was over a day ago, never to be skipped": Row(
        ending(-86_400), KUBECTL, Fate.ENDS
    ),
    # From pkg/drain/drain_test.go, TestFilterPods. The drain skips pods that extra filters exclude.
    "one that the selector takes in": Row(pod(labels=SELECTED), SELECTOR, Fate.GOES),
    "one that the selector takes in by half": Row(
        pod(labels={"app": "web"}), SELECTOR, Fate.LEFT, NOT_SELECTED
    ),
    "one that the selector leaves out, being deleted": Row(
        ending(30), SELECTOR, Fate.LEFT, NOT_SELECTED
    ),
    "one that the selector leaves out, finished": Row(
        pod(finished=True), SELECTOR, Fate.LEFT, NOT_SELECTED
    ),
    "a DaemonSet's that the selector takes in": Row(
        daemon(labels=SELECTED), SELECTOR, Fate.LEFT, DAEMON
    ),
    # From pkg/drain/drain.go. A terminating pod of any kind is evicted again and waited for.
    "one that is being deleted": Row(ending(30), KUBECTL, Fate.ENDS),
    "one without an owner that is being deleted": Row(
        bare(is_terminating=True, deletion_deadline=NOW), KUBECTL, Fate.ENDS
    ),
    "one that is being deleted, with a grace that is longer than what is left of its own": Row(
        ending(30), replace(KUBECTL, grace_s=30), Fate.ENDS
    ),
    "one that is being deleted, with a grace that is shorter": Row(
        ending(31), replace(KUBECTL, grace_s=30), Fate.GOES
    ),
    "a DaemonSet's that is being deleted": Row(
        daemon(is_terminating=True, deletion_deadline=NOW), KUBECTL, Fate.LEFT, DAEMON
    ),
    "one that has finished and is being deleted": Row(ending(0, finished=True), KUBECTL, Fate.GONE),
}

OWN_ROWS = {
    "one that asks to stay": Row(
        pod(opt_out_annotation=SAFE_TO_EVICT), FORCE_AND_EMPTY_DIR, Fate.HELD, ASKS
    ),
    "one that has every reason to stay": Row(
        bare(opt_out_annotation=SAFE_TO_EVICT, local_data=True),
        KUBECTL,
        Fate.HELD,
        f"{ASKS}, {UNMANAGED}, {LOCAL_DATA}",
    ),
    "one that asks to stay and has finished": Row(
        pod(opt_out_annotation=SAFE_TO_EVICT, finished=True), FORCE_AND_EMPTY_DIR, Fate.REMOVED
    ),
    "one that asks to stay and is being deleted": Row(
        ending(30, opt_out_annotation=SAFE_TO_EVICT), KUBECTL, Fate.ENDS
    ),
    "one that came just after the cordon": Row(
        pod(created_at=NOW - timedelta(minutes=8)), KUBECTL, Fate.GOES
    ),
    "one that came long after the cordon": Row(
        pod(created_at=NOW - timedelta(minutes=7, seconds=59)), KUBECTL, Fate.RELEASED, RECREATED
    ),
    "one that came just after the cordon and has finished": Row(
        pod(created_at=NOW - timedelta(minutes=8), finished=True), KUBECTL, Fate.REMOVED
    ),
    "a DaemonSet's that came just after the cordon and has finished": Row(
        daemon(created_at=NOW - timedelta(minutes=9), finished=True), KUBECTL, Fate.LEFT, RETURNED
    ),
    "one that came long after the cordon and has finished": Row(
        pod(created_at=NOW - timedelta(minutes=7), finished=True), KUBECTL, Fate.LEFT, RECREATED
    ),
    "one that came long after the cordon and goes again": Row(
        ending(30, created_at=NOW - timedelta(minutes=1)), KUBECTL, Fate.ENDS
    ),
}
MERE_REBOOT = DrainPolicy(disk_stays=True)
OWN_ROWS |= {
    "one with an emptyDir, before a mere reboot": Row(
        pod(local_data=True), MERE_REBOOT, Fate.LEFT, DATA_STAYS
    ),
    "one without, before a mere reboot": Row(pod(), MERE_REBOOT, Fate.GOES),
    "one with an emptyDir that has finished, before a mere reboot": Row(
        pod(local_data=True, finished=True), MERE_REBOOT, Fate.REMOVED
    ),
}
ROWS = KUBECTL_ROWS | OWN_ROWS
SINCE = NOW - timedelta(minutes=8) - CORDON_HOLDS_AFTER


def fate_of(pod: Pod, drain: EvictionPlan) -> tuple[Fate, str | None]:
    asked, kept = pod in (*drain.evict, *drain.delete), dict(drain.kept)
    awaited, released = pod in drain.waited_for, pod in drain.abandoned
    match asked, awaited, pod in kept, released:
        case True, True, False, False:
            return Fate.GOES, None
        case True, False, False, False:
            return Fate.REMOVED, None
        case False, True, False, False:
            return Fate.ENDS, None
        case False, False, False, False if pod.is_terminating:
            return Fate.GONE, None
        case False, True, True, False:
            return Fate.HELD, kept[pod]
        case False, False, True, False:
            return Fate.LEFT, kept[pod]
        case False, False, True, True:
            return Fate.RELEASED, kept[pod]
    pytest.fail(f"{pod} is nowhere or in places that exclude each other: {drain}")


@pytest.mark.parametrize("evict", [True, False], ids=["by eviction", "by deletion"])
@pytest.mark.parametrize("whose", ROWS)
def test_a_drain_treats_a_pod_as_kubectl_does(whose: str, evict: bool) -> None:
    row = ROWS[whose]
    drain = plan_eviction(
        [row.pod], replace(row.policy, evict=evict), overdue=False, at=NOW, since=SINCE
    )
    assert fate_of(row.pod, drain) == (row.fate, row.because)
    assert (drain.delete if evict else drain.evict) == ()
    assert (not drain.waited_for) == (row.fate not in (Fate.GOES, Fate.ENDS, Fate.HELD))


AFTER_ITS_TIME = {
    OnDeadline.RELEASE: {Fate.GOES: Fate.RELEASED, Fate.ENDS: Fate.RELEASED,
    Fate.HELD: Fate.RELEASED,
                      Fate.GONE: Fate.GONE, Fate.REMOVED: Fate.LEFT,
                      Fate.LEFT: Fate.LEFT, Fate.RELEASED: Fate.RELEASED},
    OnDeadline.DELETE: {Fate.GOES: Fate.GOES, Fate.ENDS: Fate.ENDS, Fate.HELD: Fate.GOES,
                     Fate.GONE: Fate.GONE, Fate.REMOVED: Fate.REMOVED,
                     Fate.LEFT: Fate.LEFT, Fate.RELEASED: Fate.RELEASED},
}  # fmt: skip
AFTER_ITS_TIME[OnDeadline.DELETE_IN_TIME] = AFTER_ITS_TIME[OnDeadline.RELEASE]


@pytest.mark.parametrize("evict", [True, False], ids=["by eviction", "by deletion"])
@pytest.mark.parametrize("overdue", OnDeadline)
@pytest.mark.parametrize("whose", ROWS)
def test_at_the_deadline_remaining_pods_are_released_or_deleted_whatever_they_request(
    whose: str, overdue: OnDeadline, evict: bool
) -> None:
    row = ROWS[whose]
    policy = replace(row.policy, on_deadline=overdue, evict=evict)
    drain = plan_eviction([row.pod], policy, overdue=True, at=NOW, since=SINCE)
    assert fate_of(row.pod, drain)[0] is AFTER_ITS_TIME[overdue][row.fate]
    assert drain.evict == ()


def test_a_pod_that_outlives_the_deadline_is_released_with_the_reason_that_kept_it() -> None:
    pods = (
        pod("blocked"),
        ending(5, name="slow"),
        pod("asks", opt_out_annotation=SAFE_TO_EVICT),
        daemon(name="proxy"),
    )
    drain = plan_eviction(pods, DrainPolicy(), overdue=True, at=NOW)
    assert (
        drain.released_because
        == f"default/slow, default/blocked: {DRAIN_TIMED_OUT}; default/asks: {ASKS}"
    )


def test_an_empty_node_is_drained() -> None:
    assert plan_eviction([], KUBECTL, overdue=False, at=NOW) == EvictionPlan()
    assert not EvictionPlan().waited_for


def test_a_pod_that_was_created_again_under_its_name_is_evicted_by_its_own_uid() -> None:
    first, second = pod(uid="first"), pod(uid="second")
    assert plan_eviction([first], KUBECTL, overdue=False, at=NOW, since=NOW).evict == (first,)
    assert plan_eviction([second], KUBECTL, overdue=False, at=NOW, since=NOW).evict == (second,)


BY_PRIORITY = DrainPolicy(by_priority=True)
LOW, MIDDLE, HIGH = pod("low", priority=-10), pod("middle"), pod("high", priority=2_000_000_000)
ALSO_LOW = pod("also-low", priority=-10)


@pytest.mark.parametrize(
    ("there", "go"),
    [
        ([HIGH, LOW, MIDDLE, ALSO_LOW], [LOW, ALSO_LOW]),
        ([HIGH, MIDDLE, replace(LOW, is_terminating=True)], []),
        ([HIGH, MIDDLE], [MIDDLE]),
        ([replace(HIGH, is_terminating=True), MIDDLE], [MIDDLE]),
        ([HIGH], [HIGH]),
        ([HIGH, replace(LOW, opt_out_annotation=SAFE_TO_EVICT)], [HIGH]),
        ([HIGH, replace(LOW, is_daemonset=True), replace(MIDDLE, is_static=True)], [HIGH]),
        ([HIGH, replace(LOW, finished=True)], [replace(LOW, finished=True), HIGH]),
    ],
    ids=[
        "lowest",
        "none while one ends",
        "next",
        "a higher one ends",
        "last",
        "asks to stay",
        "stay",
        "finished",
    ],
)
def test_pods_of_the_lowest_priority_are_evicted_first(there: list[Pod], go: list[Pod]) -> None:
    drain = plan_eviction(there, BY_PRIORITY, overdue=False, at=NOW)
    assert list(drain.evict) == go
    assert {one for one in there if not (one.is_daemonset or one.is_static or one.finished)} == set(
        drain.waited_for
    )


def test_a_pod_that_waits_for_its_turn_names_the_priority_before_it() -> None:
    drain = plan_eviction([HIGH, LOW], BY_PRIORITY, overdue=False, at=NOW)
    assert drain.kept_because == "default/high: pods of priority -10 are evicted first"


def test_without_enough_time_all_pods_are_evicted_at_once() -> None:
    policy, everybody = replace(BY_PRIORITY, on_deadline=OnDeadline.DELETE), {HIGH, LOW, MIDDLE}
    assert (
        set(plan_eviction(everybody, policy, overdue=False, at=NOW, in_order=False).evict)
        == everybody
    )
    assert set(plan_eviction(everybody, policy, overdue=True, at=NOW).delete) == everybody


@pytest.mark.parametrize(
    ("pods", "said"),
    [
        ([], ""),
        (["a"], "default/a: it asks"),
        (["a", "b", "c"], "default/a, default/b, default/c: it asks"),
        (["a", "b", "c", "d", "e"], "default/a, default/b, default/c and 2 more: it asks"),
    ],
)
def test_a_reason_is_given_once_with_the_first_of_its_pods(pods: list[str], said: str) -> None:
    assert summarize_reasons((pod(name), "it asks") for name in pods) == said


def test_at_most_five_reasons_are_listed_and_the_pods_of_the_others_are_counted() -> None:
    reasons = [(pod(f"web-{number}"), str(number // 2)) for number in range(14)]
    assert summarize_reasons(reasons).startswith(
        "default/web-0, default/web-1: 0; default/web-2, default/web-3: 1; "
    )
    assert summarize_reasons(reasons).endswith("default/web-8, default/web-9: 4; and 4 more")
    assert summarize_reasons(reasons[:10]).endswith("default/web-8, default/web-9: 4")


def test_pods_that_stay_by_design_are_no_reason_to_wait() -> None:
    assert (
        plan_eviction([daemon(), pod("web-1")], KUBECTL, overdue=False, at=NOW).kept_because == ""
    )


MOMENTS = st.none() | st.integers(-300, 300).map(lambda seconds: NOW + timedelta(seconds=seconds))
PODS = st.lists(
    st.builds(
        replace,
        st.integers(0, 9).map(lambda number: pod(f"web-{number}")),
        finished=st.booleans(),
        is_terminating=st.booleans(),
        is_static=st.booleans(),
        is_daemonset=st.booleans(),
        owner=st.sampled_from([None, "rs"]),
        labels=st.sampled_from([{}, SELECTED]),
        priority=st.integers(-1, 1),
        local_data=st.booleans(),
        opt_out_annotation=st.sampled_from([None, SAFE_TO_EVICT]),
        deletion_deadline=MOMENTS,
        created_at=MOMENTS,
    ),
    max_size=6,
    unique_by=lambda one: one.uid,
)
POLICIES = st.builds(
    DrainPolicy,
    on_deadline=st.sampled_from(OnDeadline),
    unmanaged=st.sampled_from(PodRule),
    local_data=st.sampled_from(PodRule),
    evict=st.booleans(),
    grace_s=st.sampled_from([None, 1, 60]),
    selector=st.sampled_from([(), SELECTOR.selector]),
    by_priority=st.booleans(),
    stuck_pod_timeout=st.sampled_from([None, timedelta(seconds=60)]),
)


@dataclass(frozen=True)
class Situation:
    pods: list[Pod]
    policy: DrainPolicy
    overdue: bool
    since: datetime | None
    in_order: bool

    def drain(self, **changes: Any) -> EvictionPlan:
        whole = vars(self) | changes
        return plan_eviction(whole.pop("pods"), whole.pop("policy"), at=NOW, **whole)


ANY = given(st.builds(Situation, PODS, POLICIES, st.booleans(), MOMENTS, st.booleans()))


def uids(pods: Any) -> set[str]:
    return {one.uid for one in pods}


@pytest.mark.slow
@ANY
def test_static_pods_and_daemon_sets_are_never_evicted_and_never_waited_for(
    any_one: Situation,
) -> None:
    pods, drain = any_one.pods, any_one.drain()
    stay = uids(one for one in pods if one.is_static or (one.is_daemonset and not one.finished))
    assert stay.isdisjoint(uids((*drain.evict, *drain.delete, *drain.waited_for, *drain.abandoned)))
    assert stay <= uids(one for one, _ in drain.kept)


@pytest.mark.slow
@ANY
def test_each_pod_has_one_outcome_and_each_wait_has_a_reason(any_one: Situation) -> None:
    pods, drain = any_one.pods, any_one.drain()
    asked, kept = [*drain.evict, *drain.delete], [one for one, _ in drain.kept]
    assert len(uids(asked)) == len(asked) and len(uids(kept)) == len(kept)
    assert uids(asked).isdisjoint(uids(kept))
    ending = uids(
        one for one in pods if one.is_terminating and (one.finished or one in drain.waited_for)
    )
    assert uids(pods) == uids([*asked, *kept]) | ending
    assert uids(drain.waited_for) <= uids([*asked, *kept]) | uids(
        one for one in pods if one.is_terminating
    )
    assert uids(drain.abandoned) <= uids(kept) - uids(drain.waited_for)
    assert all(reason for _, reason in drain.kept)


@pytest.mark.slow
@ANY
def test_after_the_deadline_no_pod_is_evicted_and_with_release_none_is_waited_for(
    any_one: Situation,
) -> None:
    drain = any_one.drain(overdue=True)
    assert drain.evict == ()
    if any_one.policy.on_deadline is not OnDeadline.DELETE:
        assert (drain.delete, drain.waited_for) == ((), ())
    else:
        assert all(one.is_terminating or one in drain.delete for one in drain.waited_for), (
            "what is waited for is on its way"
        )


@ANY
def test_every_running_pod_is_either_waited_for_or_reported(any_one: Situation) -> None:
    pods, drain = any_one.pods, any_one.drain()
    selected = [one for one in pods if any_one.policy.selector == () or one.labels == SELECTED]
    there = (one for one in selected if not one.is_static)
    runs = uids(one for one in there if not (one.is_daemonset or one.finished))
    assert runs == uids(drain.waited_for) | uids(drain.abandoned)


@ANY
def test_a_drain_ends_unless_pods_are_protected_from_eviction(any_one: Situation) -> None:
    """Evicted and terminating pods are gone by the next pass.

    Any pod that the drain still waits for must therefore be protected.
    """
    left = any_one.pods
    for _ in range(len(left) + 1):
        drain = any_one.drain(pods=left)
        gone = uids((*drain.evict, *drain.delete)) | uids(
            one for one in drain.waited_for if one.is_terminating
        )
        left = [one for one in left if one.uid not in gone]
    asks = uids(
        one for one in left if one.opt_out_annotation or one.owner is None or one.local_data
    )
    assert uids(drain.waited_for) <= asks
    assert not (any_one.overdue and drain.waited_for)
