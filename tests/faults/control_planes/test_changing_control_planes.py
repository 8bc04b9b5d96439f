"""Control planes leave together, stop or never finish joining, while Regrow's calls fail."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from _pytest.mark import ParameterSet

from functions.domain.objects.requests import ALL_CONTROL_PLANES as LINE
from functions.domain.objects.requests import ReconcileRequest
from functions.errors import ConfigurationError, RegrowError, RetryableError
from tests.faults.helpers.changing_control_planes import (
    STORIES,
    begin,
)
from tests.faults.helpers.driving import at, with_another_pass_at
from tests.faults.helpers.unhealthy_workers import READS, TELLS
from tests.model.world import Call, Crash, World


def points() -> list[tuple[str, Call]]:
    """Return each call of each story, unless the same two calls have followed each other before."""
    found: list[tuple[str, Call]] = []
    for name, story in STORIES.items():
        world, seen = begin(name), set[tuple[str, str]]()
        story.tell(world)
        for before, call in zip([None, *world.calls], world.calls, strict=False):
            around = (before.method if before else "", call.method)
            if around not in seen:
                seen.add(around)
                found.append((name, call))
    return found


def killed_before(world: World, number: int) -> None:
    world.before = at(number, Crash())


def killed_after(world: World, number: int) -> None:
    world.after = at(number, Crash())


def failing(world: World, number: int) -> None:
    error: type[RegrowError] = (RetryableError, ConfigurationError)[number % 2]
    world.before = at(number, error("it did not work"))


def without_answer(world: World, number: int) -> None:
    world.after = at(number, RetryableError("the connection was closed"))


def beside_another_pass(world: World, number: int) -> None:
    with_another_pass_at(number, world, ReconcileRequest(LINE, "the other pass"))


FAULTS = (failing, killed_before, killed_after, without_answer, beside_another_pass)


def faults() -> Iterator[ParameterSet]:
    """Yield every fault for every write, and one failure for every read.

    All of these cases run before a release. Otherwise one in five runs.
    """
    for place, (name, call) in enumerate(points()):
        if call.method in TELLS:
            continue
        for turn, fault in enumerate(FAULTS[:1] if call.method in READS else FAULTS):
            rare = () if place % len(FAULTS) == turn else pytest.mark.before_release
            yield pytest.param(
                name, call.number, fault, marks=rare, id=f"{name}-{call.number}-{fault.__name__}"
            )


@pytest.mark.parametrize(("name", "number", "befalls"), list(faults()))
def test_a_fault_at_any_call_does_not_change_the_outcome(
    name: str, number: int, befalls: Callable[[World, int], object]
) -> None:
    world = begin(name)
    befalls(world, number)
    STORIES[name].tell(world)
