"""The drills of renewal notice each broken promise."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from lab.drills.renewals.findings import Course, judge_leader_last, judge_nothing_left
from regrow.checks.etcd import EtcdState, SeenMember
from regrow.checks.witness import Change, SeenNode, SeenPod

NOW = datetime(2026, 1, 1, tzinfo=UTC)
PODS = [f"pod-{number}" for number in range(10)]


def begun() -> Course:
    return Course(frozenset(PODS), frozenset({"control-plane"}), {"old"}, 1)


def end(course: Course, *uids: str, evicted: bool = True) -> None:
    for uid in uids:
        pod = SeenPod(uid, uid, "old", ready=False, evicted=evicted, ending=True)
        course.on_change(Change(NOW, pod, None, pod))
        course.on_change(Change(NOW, replace(pod, evicted=False), pod, None))


def show(course: Course, name: str, *, cordoned: bool = False) -> None:
    node = SeenNode(name, name, ready=True, out_of_service=False, unschedulable=cordoned)
    course.on_change(Change(NOW, node, None, node))


@pytest.mark.parametrize(
    ("evicted", "deleted", "kept"),
    [
        ([*PODS, "again"], [], [True, True]),
        ([*PODS, "again", "and-again"], [], [True, False]),
        (PODS[1:], [], [False, True]),
        (PODS, ["successor"], [False, True]),
    ],
)
def test_pods_must_be_evicted_and_few_of_them_twice(
    evicted: list[str], deleted: list[str], kept: list[bool]
) -> None:
    course = begun()
    assert course.judge_unmoved().kept
    end(course, *evicted)
    end(course, *deleted, evicted=False)
    assert [finding.kept for finding in course.judge_moves()] == kept
    assert not course.judge_unmoved().kept


@pytest.mark.parametrize(("ready_first", "kept"), [("new", True), ("control-plane", False)])
def test_a_new_worker_must_be_ready_before_an_old_one_is_cordoned(
    ready_first: str, kept: bool
) -> None:
    course = begun()
    show(course, ready_first)
    show(course, "old", cordoned=True)
    show(course, "new")
    assert course.judge_launched_first(1).kept == kept


@pytest.mark.parametrize(
    ("taint", "protected", "refresh", "kept"),
    [
        ("node-role.kubernetes.io/control-plane", [], "Cancelled", True),
        ("regrow.dev/outdated", [], "Cancelled", False),
        ("other", ["i-1"], "Successful", False),
        ("other", [], "Cancelling", False),
    ],
)
def test_nothing_of_a_renewal_may_be_left(
    taint: str, protected: list[str], refresh: str, kept: bool
) -> None:
    node = {"metadata": {"name": "i-1"}, "spec": {"taints": [{"key": taint}]}}
    assert judge_nothing_left([node], protected, refresh).kept == kept


@pytest.mark.parametrize(
    ("course", "kept"),
    [("abc ab abx ax axy xy", True), ("abc bc bcx cx cxy xy", False), ("abc ab abx bx", False)],
)
def test_the_first_leader_must_leave_last(course: str, kept: bool) -> None:
    states = [
        EtcdState(NOW, "", tuple(SeenMember(name, name, "", False) for name in names), names[0])
        for names in course.split()
    ]
    assert judge_leader_last(states, "abc").kept == kept
