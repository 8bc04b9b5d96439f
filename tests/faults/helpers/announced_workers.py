"""Stories of a worker whose end AWS announces."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import EXCLUDED_LABEL, REGROW_ANNOTATIONS
from functions.domain.policy.policy import Rebalance
from tests.faults.helpers.driving import run_for, run_to_end
from tests.model.builders import ONE, SETTINGS, WORKERS, machine
from tests.model.world import World
from tests.model.worlds import interrupt, recommend, schedule

REPLACEMENT = machine(0x104)
UID = f"uid-of-{ONE}"
PODS = ("uid-of-web-1-0", "uid-of-web-1-1")
OURS = {ONE, UID, *PODS}
EMPTIED = [("deregister", ONE), *(("evict pod", pod) for pod in PODS)]
DRAINING_ADVICE = replace(SETTINGS, policy=replace(SETTINGS.policy, rebalance=Rebalance.DRAIN))
# A single failed read or missing permission is enough to cause these alerts.
OF_ONE_FAILURE = (
    "sweep-stopped",
    "register-failed",
    "maintenance-events-unreadable",
)
GIVEN_BACK = [("restore", UID), ("register", ONE)]
HALF_AN_HOUR = timedelta(minutes=30)


def of_the_one(world: World) -> list[tuple[str, str]]:
    """Return the actions on the announced machine and its pods, sorted and without duplicates."""
    return sorted({effect for effect in world.effects if effect[1] in OURS})


def assert_harmed_once(world: World) -> None:
    """Assert that nothing forbidden was done, and that no action except a cordon was repeated.

    A cordon may be repeated, because it records a new announcement.
    """
    assert world.violations == []
    assert [
        alert for alert, _ in world.alerts if not any(part in alert for part in OF_ONE_FAILURE)
    ] == []
    harm = [effect for effect in world.effects if effect[0] != "cordon" and effect[1] in OURS]
    assert len(harm) == len(set(harm))


def assert_clean(world: World) -> None:
    """Assert that the machine has its original Node, schedulable and without Regrow's marks."""
    there = world.nodes[ONE]
    assert (there.uid, there.unschedulable, there.taints) == (UID, False, ())
    assert REGROW_ANNOTATIONS.isdisjoint(there.annotations)
    assert EXCLUDED_LABEL not in there.labels
    assert (world.cases, world.places) == ({}, {})


def heard(world: World, request: ReconcileRequest, event: bool) -> None:
    if event:
        world.passes.append(request)


def spot_interruption(world: World, event: bool) -> None:
    notice = interrupt(world, ONE)
    heard(world, ReconcileRequest(ONE, "Spot", notice=notice), event)
    run_for(world, timedelta(minutes=2))
    assert ("cordon", UID) in world.effects
    run_for(world, timedelta(minutes=2))
    run_to_end(world)
    assert_harmed_once(world)
    assert world.lost == []
    # If a fault delays the successor until the interruption, there is no hook to complete.
    assert set(of_the_one(world)) - {("report", ONE), ("complete hook", ONE)} == {
        ("cordon", UID),
        *EMPTIED,
        ("fence", UID),
        ("delete node", UID),
    }
    assert world.groups[WORKERS].desired == 3
    assert ONE not in world.nodes
    assert REPLACEMENT in world.nodes
    assert (world.cases, world.places) == ({}, {})


def advice(world: World, event: bool) -> None:
    notice = recommend(world, ONE)
    heard(world, ReconcileRequest(ONE, "Spot", notice=notice), event)
    run_for(world, timedelta(minutes=3))
    assert of_the_one(world) == [("cordon", UID)]
    assert world.nodes[ONE].unschedulable
    assert EXCLUDED_LABEL not in world.nodes[ONE].labels
    world.now = notice.until
    run_for(world, timedelta(minutes=3))
    assert_harmed_once(world)
    assert of_the_one(world) == [("cordon", UID), ("restore", UID)]
    assert_clean(world)


def advice_that_drains(world: World, event: bool) -> None:
    world.drains_on_advice = True
    notice = recommend(world, ONE)
    heard(world, ReconcileRequest(ONE, "Spot", notice=notice), event)
    run_for(world, timedelta(minutes=3), settings=DRAINING_ADVICE)
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])
    world.now = notice.until
    run_for(world, timedelta(minutes=3), settings=DRAINING_ADVICE)
    assert_harmed_once(world)
    assert_clean(world)


def maintenance(world: World, event: bool) -> None:
    begins_at = world.now + HALF_AN_HOUR
    heard(world, ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, begins_at)), event)
    run_for(world, timedelta(minutes=3))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])
    world.now = begins_at
    rebooted = replace(world.nodes[ONE], ready=False, resource_version="70")
    world.nodes[ONE] = rebooted
    run_for(world, timedelta(minutes=2))
    assert world.nodes[ONE].unschedulable
    world.nodes[ONE] = replace(world.nodes[ONE], ready=True, resource_version="80")
    schedule(world, ONE, begins_at, "[Completed] ")
    run_for(world, timedelta(minutes=3))
    assert_harmed_once(world)
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED, *GIVEN_BACK])
    assert_clean(world)


def maintenance_moved(world: World, event: bool) -> None:
    """Postpone the maintenance after the drain, and finally cancel it.

    The second new date is too far ahead for the machine to stay drained.
    """
    heard(
        world,
        ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, world.now + HALF_AN_HOUR)),
        event,
    )
    run_for(world, timedelta(minutes=3))
    heard(
        world,
        ReconcileRequest(
            ONE, "Health", notice=schedule(world, ONE, world.now + timedelta(minutes=45))
        ),
        event,
    )
    run_for(world, timedelta(minutes=3))
    assert world.nodes[ONE].unschedulable
    heard(
        world,
        ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, world.now + timedelta(days=7))),
        event,
    )
    run_for(world, timedelta(minutes=3))
    assert_harmed_once(world)
    assert_clean(world)
    schedule(world, ONE, world.now + HALF_AN_HOUR, "[Canceled] ")
    run_for(world, timedelta(minutes=3))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED, *GIVEN_BACK])
    assert_clean(world)


Tell = Callable[[World, bool], None]
STORIES: dict[str, Tell] = {
    "spot": spot_interruption,
    "advice": advice,
    "advice that drains": advice_that_drains,
    "maintenance": maintenance,
    "maintenance moved": maintenance_moved,
}
