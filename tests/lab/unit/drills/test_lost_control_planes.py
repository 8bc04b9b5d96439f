"""A control plane drill reports success only for what it has observed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from lab.drills.control_planes.failed_joins import judge_left_behind
from lab.drills.control_planes.lost_control_planes import (
    judge_targets,
    judge_workers,
    later_of,
    voters_without_node,
)
from lab.drills.kinds import KINDS
from lab.drills.restores.quorum_lost import Lost, judge_lost
from regrow.checks.alerts import Alert
from regrow.checks.etcd import EtcdState, SeenMember
from regrow.checks.findings import Before, ClusterState, judge_gone
from regrow.checks.witness import SeenNode

BEGAN = datetime(2026, 1, 1, tzinfo=UTC)
A, B, C, WORKER = "i-00000000a", "i-00000000b", "i-00000000c", "i-0000000f1"


def after(seconds: float) -> datetime:
    return BEGAN + timedelta(seconds=seconds)


def node(name: str, uid: str = "", *, cordoned: bool = False) -> SeenNode:
    return SeenNode(
        name, uid or f"uid-{name}", ready=True, out_of_service=False, unschedulable=cordoned
    )


def seen(*nodes: SeenNode) -> ClusterState:
    return ClusterState({each.name: each for each in nodes}, {}, {}, 3, (), 0)


BEFORE = (Before(20, A, f"uid-{A}", frozenset()),)


@pytest.mark.parametrize(
    ("nodes", "gone"),
    [
        ((node(B),), True),
        ((node(A), node(B)), False),
        ((node(A, "another"),), False),
        ((node(B, f"uid-{A}"),), False),
    ],
)
def test_a_node_is_deleted_when_neither_its_name_nor_its_uid_exists(
    nodes: tuple[SeenNode, ...], gone: bool
) -> None:
    assert judge_gone(BEFORE, seen(*nodes)).kept is gone


@pytest.mark.parametrize(
    ("states", "kept"),
    [
        ({A: "healthy", B: "healthy"}, True),
        ({A: "healthy"}, False),
        ({A: "healthy", B: "initial"}, False),
        ({A: "healthy", B: "healthy", C: "draining"}, False),
        ({}, False),
    ],
)
def test_the_load_balancer_must_have_exactly_the_control_planes_as_healthy_targets(
    states: Mapping[str, str], kept: bool
) -> None:
    assert judge_targets(states, {A: "InService", B: "InService"}).kept is kept


@pytest.mark.parametrize(
    ("now", "worker", "kept"),
    [
        ({WORKER: "InService"}, node(WORKER), True),
        ({}, node(WORKER), False),
        ({WORKER: "InService", "i-0000000f2": "Pending"}, node(WORKER), False),
        ({WORKER: "InService"}, node(WORKER, cordoned=True), False),
    ],
)
def test_a_worker_that_is_replaced_added_or_cordoned_counts_as_changed(
    now: Mapping[str, str], worker: SeenNode, kept: bool
) -> None:
    assert judge_workers(frozenset({WORKER}), now, {WORKER: worker}).kept is kept


def test_a_control_plane_is_complete_when_it_votes_and_is_ready() -> None:
    assert later_of(after(1), after(3)) == later_of(after(3), after(1)) == after(3)
    assert later_of(None, after(3)) is None
    assert later_of(after(3), None) is None


def member(name: str, *, learner: bool = False) -> SeenMember:
    return SeenMember(name[-1], name, f"https://10.0.0.{ord(name[-1])}:2380", learner)


def request(at_s: float, *members: SeenMember) -> EtcdState:
    return EtcdState(after(at_s), A, members, "a")


def test_voters_without_a_node_of_their_name_are_found() -> None:
    etcd = request(0, member(A), member(B), member(C, learner=True))
    assert voters_without_node(etcd, {A: node(A)}) == (B,)
    assert voters_without_node(None, {}) == ()


@pytest.mark.parametrize(
    ("looks", "kept"),
    [
        ([request(0, member(A), member(B, learner=True)), request(60, member(A))], [True, True]),
        ([request(0, member(A), member(B, learner=True)), request(80, member(A))], [True, False]),
        (
            [
                request(0, member(A), member(B, learner=True)),
                request(5, member(A), member(B)),
                request(50, member(A)),
            ],
            [False, True],
        ),
        ([request(0, member(A), member(B, learner=True))], [True, False]),
    ],
)
def test_a_learner_must_not_vote_and_must_be_removed_within_one_sweep(
    looks: list[EtcdState], kept: list[bool]
) -> None:
    assert [finding.kept for finding in judge_left_behind(tuple(looks), "b", after(1))] == kept


def test_a_learner_that_was_never_seen_breaks_both_promises() -> None:
    assert [finding.kept for finding in judge_left_behind((request(0, member(A)),), "", None)] == [
        False,
        False,
    ]


MEMBERS = (member(A), member(B), member(C))
ALERT = Alert("etcd-quorum-lost", "etcd of c has no quorum", "Restore it: regrow runbook etcd")
HELD = {A: "InService", B: "Terminating:Wait", C: "Terminating:Wait", "i-new": "Pending:Wait"}
LOST = Lost(A, MEMBERS, MEMBERS, (B, C), HELD, True, (ALERT,))
ONE_ALERT = "the only alert reported the lost quorum and named the run-book"


@pytest.mark.parametrize(
    ("lost", "promises"),
    [
        (LOST, []),
        (replace(LOST, members=MEMBERS[:2]), ["no member was removed or added"]),
        (replace(LOST, members=(*MEMBERS, member(WORKER))), ["no member was removed or added"]),
        (
            replace(LOST, group={**HELD, A: "Terminating:Wait"}),
            ["the machine that is left was not touched"],
        ),
        (replace(LOST, group={**HELD, B: "Terminating:Proceed"}), ["no hook was completed"]),
        (replace(LOST, group={A: "InService", C: "Terminating:Wait"}), ["no hook was completed"]),
        (replace(LOST, group={**HELD, "i-new": "InService"}), ["no hook was completed"]),
        (replace(LOST, survivor_is_target=False), ["the machine that is left was not touched"]),
        (replace(LOST, alerts=()), [ONE_ALERT]),
        (replace(LOST, alerts=(ALERT, ALERT)), [ONE_ALERT]),
        (
            replace(
                LOST, alerts=(Alert("etcd-quorum-lost", "etcd of c has no quorum", "no run-book"),)
            ),
            [ONE_ALERT],
        ),
        (replace(LOST, alerts=(ALERT, Alert("sweep-stopped", "the sweep holds", ""))), [ONE_ALERT]),
    ],
)
def test_any_change_without_a_quorum_and_any_repeated_alert_breaks_its_promise(
    lost: Lost, promises: list[str]
) -> None:
    assert [finding.promise for finding in judge_lost(lost) if not finding.kept] == promises


def test_drills_of_control_planes_keep_a_quorum_except_where_they_must_lose_it() -> None:
    killed = {
        "control-plane": 1,
        "leader": 1,
        "two-at-once": 2,
        "join-dies": 1,
        "voter-without-node": 1,
        "quorum-lost": 2,
    }
    keeps = {
        name: KINDS[name].control_planes - many > KINDS[name].control_planes // 2
        for name, many in killed.items()
    }
    assert keeps == {**dict.fromkeys(killed, True), "quorum-lost": False}
