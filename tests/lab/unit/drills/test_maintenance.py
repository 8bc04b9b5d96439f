"""Before maintenance, machines are cordoned, drained and kept.

If the maintenance is cancelled, they return to the state in which the operator left them.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from lab.drills.drains.maintenance import (
    CORDONED_WITHIN_S,
    Drained,
    Restored,
    judge_drained,
    judge_restored,
)
from regrow.checks.witness import DRAINING, SeenNode

FREE, KEPT = "i-000000001", "i-000000002"
BEGAN = datetime(2026, 1, 1, tzinfo=UTC)


def after(seconds: float) -> datetime:
    return BEGAN + timedelta(seconds=seconds)


def node(name: str, *, cordoned: bool = False) -> SeenNode:
    return SeenNode(name, f"uid-{name}", ready=True, out_of_service=False, unschedulable=cordoned)


SHUT = replace(node(FREE, cordoned=True), excluded=True, marks={DRAINING: "then"})
CLOSED = Drained(
    FREE,
    announced_at=after(0),
    cordoned_at=after(2),
    out_of_targets_at=after(3),
    first_ended_at=after(4),
    node=SHUT,
    pods=(),
    state="InService",
)


def test_a_machine_that_is_empty_before_its_maintenance_keeps_every_promise() -> None:
    assert all(finding.kept for finding in judge_drained(CLOSED))


@pytest.mark.parametrize(
    "seen",
    [
        replace(CLOSED, announced_at=None),
        replace(CLOSED, cordoned_at=after(CORDONED_WITHIN_S + 1)),
        replace(CLOSED, out_of_targets_at=after(5)),
        replace(CLOSED, pods=("web-1",)),
        replace(CLOSED, state="Terminating:Wait"),
        replace(CLOSED, node=None),
        replace(CLOSED, node=replace(SHUT, unschedulable=False)),
        replace(CLOSED, node=replace(SHUT, excluded=False)),
        replace(CLOSED, node=replace(SHUT, marks={})),
    ],
)
def test_each_missing_step_before_maintenance_breaks_one_promise(seen: Drained) -> None:
    assert sum(not finding.kept for finding in judge_drained(seen)) == 1


OPEN = {FREE: node(FREE), KEPT: node(KEPT, cordoned=True)}
REOPENED = Restored(OPEN, KEPT, frozenset({FREE, KEPT}))


def broken(seen: Restored) -> list[str]:
    return [finding.promise for finding in judge_restored(seen) if not finding.kept]


def test_only_the_cordon_of_the_operator_stays() -> None:
    assert broken(REOPENED) == []


@pytest.mark.parametrize(
    ("seen", "promise"),
    [
        (
            replace(REOPENED, nodes={**OPEN, FREE: node(FREE, cordoned=True)}),
            f"{FREE} is uncordoned",
        ),
        (
            replace(REOPENED, nodes={**OPEN, KEPT: node(KEPT)}),
            f"the operator's cordon of {KEPT} stays",
        ),
        (
            replace(REOPENED, nodes={**OPEN, FREE: replace(OPEN[FREE], marks={DRAINING: "then"})}),
            f"no mark and no label is left on {FREE}",
        ),
        (
            replace(REOPENED, nodes={**OPEN, KEPT: replace(OPEN[KEPT], excluded=True)}),
            f"no mark and no label is left on {KEPT}",
        ),
        (replace(REOPENED, serving=frozenset({FREE})), "they get requests again"),
    ],
)
def test_each_leftover_after_maintenance_breaks_only_its_own_promise(
    seen: Restored, promise: str
) -> None:
    assert broken(seen) == [promise]


def test_a_machine_without_a_node_does_not_count_as_uncordoned() -> None:
    assert f"{FREE} is uncordoned" in broken(replace(REOPENED, nodes={**OPEN, FREE: None}))
