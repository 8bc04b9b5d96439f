"""A drill of a lost quorum fails if it loses other writes than it may, or any pod."""

from dataclasses import replace

import pytest

from regrow.checks.outage_findings import (
    judge_kept,
    judge_reported_loss,
    judge_same_pods,
    judge_same_processes,
)
from regrow.checks.witness import SeenPod
from regrow.checks.writer import Attempt

WRITES = [Attempt(number, 0.0, 0.1, revision=10 * number) for number in (1, 2, 3)]
POD = SeenPod("web-1", "uid-1", "i-worker", ready=True)


def test_a_missing_write_is_named_although_a_later_one_exists() -> None:
    assert judge_kept("all exist", WRITES, {1, 2, 3, 4}).kept
    finding = judge_kept("all exist", WRITES, {1, 3})
    assert (finding.kept, finding.seen) == (False, "2 of 3; the first missing one is number 2")


def test_without_a_confirmed_write_nothing_is_proven() -> None:
    assert not judge_kept("all exist", [], {1}).kept


@pytest.mark.parametrize(
    ("found", "revision", "kept"),
    [
        ({1, 2}, 20, True),
        ({1, 2}, 29, True),
        ({1}, 20, False),
        ({2}, 20, False),
        ({1, 2}, 19, False),
        ({1, 2, 3}, 30, False),
        (set(), 9, False),
    ],
)
def test_the_reported_revision_must_divide_the_kept_writes_from_the_lost_ones(
    found: set[int], revision: int, kept: bool
) -> None:
    assert judge_reported_loss(WRITES, found, revision).kept is kept


@pytest.mark.parametrize(
    ("pods", "kept"),
    [
        ([POD], True),
        ([], False),
        ([replace(POD, ready=False)], False),
        ([POD, replace(POD, uid="uid-2")], False),
    ],
)
def test_the_workload_must_end_with_the_same_ready_pods(pods: list[SeenPod], kept: bool) -> None:
    assert judge_same_pods({POD.uid: POD}, {pod.uid: pod for pod in pods}).kept is kept


def test_a_restarted_process_does_not_count_as_kept_running() -> None:
    assert judge_same_processes(["i-worker 70 100"], ["i-worker 70 100"]).kept
    assert not judge_same_processes(["i-worker 70 100"], ["i-worker 70 900"]).kept
    assert not judge_same_processes([], []).kept
