"""A drill reports an orderly departure only if each step came after the step it depends on."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from lab.drills.drains.scale_in import Departure, judge_departure
from regrow.checks.observer import WATCHED_LATE_S, Watcher
from regrow.checks.witness import Change, SeenPod

MACHINE, OTHER = "i-000000001", "i-000000002"
BEGAN = datetime(2026, 1, 1, tzinfo=UTC)


def after(seconds: float) -> datetime:
    return BEGAN + timedelta(seconds=seconds)


IN_ORDER = Departure(
    lost={"web-1": True, "web-2": True},
    expected=2,
    least_ready=15,
    out_of_targets_at=after(0.5),
    first_ended_at=after(1),
    held_at=after(0.2),
    drained_at=after(8.5),
    shutting_down_at=after(9),
    terminated_at=after(11),
    node_gone_at=after(12),
    completed_by_regrow=True,
)


def broken(leave: Departure) -> list[str]:
    return [finding.promise for finding in judge_departure(leave) if not finding.kept]


def test_a_machine_that_was_drained_and_released_in_order_keeps_every_promise() -> None:
    assert broken(IN_ORDER) == []
    assert broken(replace(IN_ORDER, drained_at=after(9.4))) == [], "the watch may be late"


@pytest.mark.parametrize(
    ("leave", "promise"),
    [
        (
            replace(IN_ORDER, lost={"web-1": True, "web-2": False}),
            "every pod of it was evicted, none deleted",
        ),
        (replace(IN_ORDER, lost={"web-1": True}), "every pod of it was evicted, none deleted"),
        (replace(IN_ORDER, least_ready=14), "their PDB was respected at every moment"),
        (replace(IN_ORDER, least_ready=None), "their PDB was respected at every moment"),
        (
            replace(IN_ORDER, out_of_targets_at=after(1.1)),
            "it was out of its target groups before its first pod ended",
        ),
        (
            replace(IN_ORDER, out_of_targets_at=None),
            "it was out of its target groups before its first pod ended",
        ),
        (replace(IN_ORDER, completed_by_regrow=False), "Regrow completed its hook"),
        (replace(IN_ORDER, held_at=None), "it was held by its hook until then"),
        (
            replace(IN_ORDER, drained_at=after(9.1 + WATCHED_LATE_S)),
            "none of its pods was left when its hook was completed",
        ),
        (
            replace(IN_ORDER, drained_at=None),
            "none of its pods was left when its hook was completed",
        ),
        (
            replace(IN_ORDER, node_gone_at=after(10.9)),
            "its Node went only when EC2 said terminated",
        ),
        (replace(IN_ORDER, node_gone_at=None), "its Node went only when EC2 said terminated"),
    ],
)
def test_an_early_or_missing_step_breaks_only_its_own_promise(
    leave: Departure, promise: str
) -> None:
    assert broken(leave) == [promise]


def pod(name: str, **changes: object) -> SeenPod:
    return replace(SeenPod(name, f"uid-{name}", MACHINE, ready=True), **changes)  # type: ignore[arg-type]


def change(before: SeenPod | None, now: SeenPod | None) -> Change:
    seen = now or before
    assert seen is not None
    return Change(after(1), seen, before, now)


def ended(watcher: Watcher, last: SeenPod) -> dict[str, bool]:
    """Change a healthy pod to `last`, delete it, and return the pods that the watcher has lost."""
    watcher.on_change(change(pod(last.name, node=last.node), last))
    watcher.on_change(change(last, None))
    return watcher.lost


def test_evicted_and_deleted_pods_are_distinguished() -> None:
    watcher = Watcher(MACHINE)
    ended(watcher, pod("web-1", evicted=True, ending=True, ready=False))
    assert ended(watcher, pod("web-2", ending=True, ready=False)) == {"web-1": True, "web-2": False}
    assert watcher.first_ended_at == after(1)


def test_pods_of_other_machines_do_not_count_as_lost() -> None:
    assert ended(Watcher(MACHINE), pod("web-1", node=OTHER, ending=True, ready=False)) == {}


def test_the_lowest_number_of_ready_pods_is_recorded() -> None:
    watcher, pods = Watcher(MACHINE), [pod("web-1"), pod("web-2"), pod("held-1", app="held")]
    watcher.begin(pods)
    watcher.on_change(change(pods[0], replace(pods[0], ready=False)))
    watcher.on_change(change(pods[1], replace(pods[1], ready=False)))
    watcher.on_change(change(None, pod("web-3", node=OTHER)))
    assert watcher.least_ready == 0
