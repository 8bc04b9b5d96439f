"""Minting has the same result despite crashes, failures and concurrent calls.

It never loses track of a secret.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import Group, Role
from functions.errors import ConfigurationError, RetryableError
from tests.model.builders import ONE, TWO, group, member, node, profile
from tests.model.world import Crash
from tests.unit.functions.join.mint.launches import admission, denied, launched
from tests.unit.functions.join.mint.mint_world import Call, MintWorld

FAULTS = {
    "killed": Crash(),
    "no answer": RetryableError("no answer"),
    "not allowed": ConfigurationError("AccessDenied"),
}


def a_launch() -> MintWorld:
    return MintWorld()


def a_renewal() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.now += timedelta(minutes=4)
    assert world.record
    short = replace(world.record, token_expires_at=world.now)
    world.joins = {short.launch: short}
    return world


def a_mint_that_was_killed() -> MintWorld:
    """Return a world in which `mint` was killed before it recorded its new token and bundle."""
    world = MintWorld()
    interfere(world, "before", Call("write_join", 2), Crash())
    with pytest.raises(Crash):
        world.mint()
    world.now += timedelta(seconds=26)
    return at_rest(world)


def a_joined_machine() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.node = node(ONE)
    return at_rest(world)


def a_dead_machine() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.end_launch()
    return at_rest(world)


def a_denied_machine() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.approvals = (denied(),)
    return at_rest(world)


def a_second_launch() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.now += timedelta(minutes=1)
    world.instance = launched(launched_at=world.now)
    return at_rest(world)


def a_control_planes_launch() -> MintWorld:
    masters = (group(member(ONE, "Pending:Wait"), role=Role.CONTROL_PLANE),)
    own = launched(profile=profile("regrow-drill-control-plane"))
    return MintWorld(instance=own, groups=masters, admission=admission())


MAY_JOIN = [a_launch, a_control_planes_launch, a_renewal, a_mint_that_was_killed, a_second_launch]
MAY_NOT = [a_joined_machine, a_dead_machine, a_denied_machine]
SCENES = [*MAY_JOIN, *MAY_NOT]
CHANGES = {"write_join", "create_token", "delete_token", "put_bundle", "delete_bundle"}
Scene = Callable[[], MintWorld]


def at_rest(world: MintWorld) -> MintWorld:
    world.before = world.after = MintWorld().before
    return world


def interfere(
    world: MintWorld, when: str, at: Call, what: BaseException | Callable[[], object]
) -> None:
    """Raise or run `what` at one call, once."""

    def happen(call: Call) -> None:
        if call == at:
            if isinstance(what, BaseException):
                raise what
            what()

    setattr(world, when, happen)


def run(world: MintWorld) -> str:
    """Call `mint` once, allow it to be killed, and check that a record names every token."""
    try:
        did = world.did()
    except Crash:
        did = "killed"
    assert_nothing_is_lost(world)
    return did


def come_to_rest(world: MintWorld) -> None:
    """Call `mint` as passes do, until three answers in a row say that nothing is left to do."""
    end = world.now + timedelta(minutes=4)
    settled = 0
    while settled < 3:
        assert world.now < end, f"not at rest: {world.mint()}"
        settled = settled + 1 if run(world) in {"is_minted", "nothing"} else 0
        world.now += timedelta(seconds=2)


def assert_nothing_is_lost(world: MintWorld) -> None:
    """Assert that the table names every token and bundle, and that no launch has two tokens."""
    named = {record.token_id for record in world.joins.values() if record.is_open}
    assert set(world.secrets) <= named
    assert {bundle.token.id for bundle in world.bundles.values()} <= named
    assert len(world.live_tokens()) <= 1
    assert world.violations == []


def assert_right_end(world: MintWorld, scene: Scene) -> None:
    if scene in MAY_JOIN:
        assert_one_token_and_its_bundle(world)
    else:
        assert (world.secrets, world.bundles) == ({}, {})
        assert world.record
        assert world.record.state is JoinState.ENDED


def assert_one_token_and_its_bundle(world: MintWorld) -> None:
    ((uid, token),) = world.secrets.values()
    assert world.record
    assert (world.record.state, world.record.token_id) == (JoinState.ISSUED, token.id)
    # The UID is None if the call that created the token was killed before it recorded the UID.
    assert world.record.secret_uid in (uid, None)
    assert world.bundles[ONE].token == token


@dataclass(frozen=True)
class Point:
    scene: Scene
    call: Call

    def __str__(self) -> str:
        return f"{self.scene.__name__}-{self.call.method}-{self.call.nth}"


def points() -> list[Point]:
    """Return the client calls that `mint` makes in each scene until it is done."""
    found = []
    for scene in SCENES:
        world = scene()
        done = world.calls.copy()
        while world.did() not in {"is_minted", "nothing"}:
            world.now += timedelta(seconds=2)
        found += [
            Point(scene, Call(method, nth))
            for method, count in sorted(world.calls.items())
            for nth in range(done[method] + 1, count + 1)
            # Keep only the first read of each kind, because waiting only repeats the reads.
            if method in CHANGES or nth == done[method] + 1
        ]
    return found


@pytest.mark.parametrize("scene", SCENES)
def test_exactly_the_machines_that_may_join_have_a_token_if_nothing_fails(scene: Scene) -> None:
    world = scene()
    come_to_rest(world)
    assert_right_end(world, scene)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("point", points(), ids=str)
def test_a_fault_at_any_call_only_delays_the_outcome(point: Point, when: str, fault: str) -> None:
    world = point.scene()
    interfere(world, when, point.call, FAULTS[fault])
    come_to_rest(world)
    assert_right_end(world, point.scene)


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("point", points(), ids=str)
def test_a_machine_that_ends_while_its_minter_is_killed_leaves_nothing_behind(
    point: Point, when: str
) -> None:
    world = point.scene()
    interfere(world, when, point.call, Crash())
    while run(world) not in {"killed", "is_minted", "nothing"}:
        world.now += timedelta(seconds=2)
    world.end_launch()
    come_to_rest(world)
    assert (world.secrets, world.bundles) == ({}, {})
    assert all(not record.is_open for record in world.joins.values())


@pytest.mark.parametrize(
    "listed", [(), (group(member(TWO)),)], ids=["no group", "a group without it"]
)
@pytest.mark.parametrize(
    "point", [point for point in points() if point.call.method == "groups"], ids=str
)
def test_one_group_listing_without_the_machine_only_delays_the_outcome(
    point: Point, listed: tuple[Group, ...]
) -> None:
    world = point.scene()
    truth = world.groups

    def show(groups: tuple[Group, ...]) -> Callable[[Call], None]:
        def happen(call: Call) -> None:
            if call == point.call:
                world.groups = groups

        return happen

    world.before, world.after = show(listed), show(truth)
    come_to_rest(world)
    assert_right_end(world, point.scene)


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("point", points(), ids=str)
def test_two_calls_at_once_create_or_delete_the_token_once(point: Point, when: str) -> None:
    """The second call runs from start to finish at one point within the first call."""
    world = point.scene()
    others: list[str] = []

    def another_call() -> None:
        others.append(world.did())

    interfere(world, when, point.call, another_call)
    mine = run(world)
    changing = {"minted", "revoked"}
    assert (
        len([did for did in (mine, *others) if did in changing]) <= 1
        or point.scene is a_second_launch
    )
    come_to_rest(world)
    assert_right_end(world, point.scene)


def test_one_of_two_calls_at_once_creates_the_token_and_the_other_waits() -> None:
    for first_writes, expected in ((True, ("minted", "held")), (False, ("held", "minted"))):
        world = a_launch()
        others: list[str] = []

        def another_call(world: MintWorld = world, others: list[str] = others) -> None:
            others.append(world.did())

        interfere(world, "after" if first_writes else "before", Call("write_join", 1), another_call)
        assert (world.did(), *others) == expected
        assert_one_token_and_its_bundle(world)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(
    st.sampled_from(SCENES),
    st.lists(
        st.tuples(
            st.integers(1, 40),
            st.sampled_from(["before", "after"]),
            st.sampled_from(sorted(FAULTS)),
        )
    ),
)
def test_any_number_of_faults_only_delays_the_outcome(
    scene: Scene, faults: list[tuple[int, str, str]]
) -> None:
    """Each fault hits the call with its number, counted over all methods from the scene's start."""
    world = scene()
    begun = world.calls.total()

    def strike(when: str) -> Callable[[Call], None]:
        due = {number: FAULTS[fault] for number, moment, fault in faults if moment == when}

        def happen(_: Call) -> None:
            if what := due.pop(world.calls.total() - begun, None):
                raise what

        return happen

    world.before, world.after = strike("before"), strike("after")
    for _ in range(10):
        run(world)
        world.now += timedelta(seconds=7)
    at_rest(world)
    come_to_rest(world)
    assert_right_end(world, scene)
