"""An action that a tag or an annotation postpones is taken when the pause expires.

Nothing is postponed indefinitely without an alert.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import PAUSE_ANNOTATION, PAUSE_TAG
from tests.faults.helpers.driving import run_for
from tests.model.builders import NOW, ONE, TWO, WORKERS
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, let_go, schedule

HALF_AN_HOUR = (NOW + timedelta(minutes=30)).isoformat()
PODS = {("evict pod", "uid-of-web-1-0"), ("evict pod", "uid-of-web-1-1")}


def tag_group(world: World, text: str | None, name: str = WORKERS) -> None:
    world.groups[name] = replace(world.groups[name], tags={PAUSE_TAG: text} if text else {})


def tag_instance(world: World, text: str) -> None:
    there = world.instances[ONE]
    world.instances[ONE] = replace(there, tags=there.tags | {PAUSE_TAG: text})


def annotate(world: World, text: str) -> None:
    there = world.nodes[ONE]
    version = str(int(there.resource_version) + 1)
    world.nodes[ONE] = replace(
        there, annotations=there.annotations | {PAUSE_ANNOTATION: text}, resource_version=version
    )


def alerts(world: World) -> list[str]:
    return [alert for alert, _ in world.alerts]


@pytest.mark.parametrize("opt_out", [tag_group, tag_instance])
def test_a_dead_machine_is_left_alone_until_its_pause_tag_expires(opt_out: object) -> None:
    world = a_cluster(3, volumes=False)
    opt_out(world, HALF_AN_HOUR)  # type: ignore[operator]
    kill(world, ONE)
    run_for(world, timedelta(minutes=29))
    assert (world.effects, world.cases, alerts(world)) == ([], {}, [f"action-postponed {ONE}"])
    run_for(world, timedelta(minutes=5))
    assert ("delete node", f"uid-of-{ONE}") in world.effects
    assert (world.cases, world.violations) == ({}, [])


@pytest.mark.parametrize("opt_out", [tag_group, tag_instance, annotate])
def test_a_drain_ahead_of_maintenance_waits_for_an_opt_out_and_begins_after_it(
    opt_out: object,
) -> None:
    world = a_cluster(3, volumes=False)
    opt_out(world, HALF_AN_HOUR)  # type: ignore[operator]
    schedule(world, ONE, NOW + timedelta(minutes=50))
    run_for(world, timedelta(minutes=29))
    assert world.effects == []
    run_for(world, timedelta(minutes=5))
    assert set(world.effects) >= PODS


def test_a_dead_machine_is_cleaned_up_when_the_pause_tag_of_its_group_is_removed() -> None:
    world = a_cluster(3, volumes=False)
    tag_group(world, "until further notice")
    kill(world, ONE)
    run_for(world, timedelta(hours=3))
    assert world.effects == []
    tag_group(world, None)
    run_for(world, timedelta(minutes=3))
    assert ("delete node", f"uid-of-{ONE}") in world.effects


@pytest.mark.parametrize(
    "text", [HALF_AN_HOUR, "leave me alone", (NOW + timedelta(days=6)).isoformat()]
)
def test_a_pause_annotation_on_a_dead_machines_node_does_not_stop_its_clean_up(text: str) -> None:
    world = a_cluster(3, volumes=False)
    annotate(world, text)
    kill(world, ONE)
    run_for(world, timedelta(minutes=3))
    assert ("delete node", f"uid-of-{ONE}") in world.effects


def test_a_pause_annotation_on_a_node_does_not_delay_a_lifecycle_hook() -> None:
    world = a_cluster(3, volumes=False)
    annotate(world, (NOW + timedelta(days=6)).isoformat())
    let_go(world, ONE)
    run_for(world, timedelta(minutes=3))
    assert set(world.effects) >= PODS
    assert ("complete hook", ONE) in world.effects


def test_a_machine_that_renews_its_own_annotation_daily_is_left_alone_for_at_most_seven_days() -> (
    None
):
    world = a_cluster(3, volumes=False)
    schedule(world, ONE, NOW + timedelta(minutes=30))
    for day in range(8):
        assert world.effects == [], f"on day {day}"
        world.now = NOW + timedelta(days=day)
        annotate(world, (world.now + timedelta(days=6)).isoformat())
        run_for(world, timedelta(minutes=3))
    assert set(world.effects) >= PODS


def test_an_invalid_pause_tag_or_annotation_is_reported_once_a_day() -> None:
    world = a_cluster(3, volumes=False)
    tag_group(world, "tomorrow")
    tag_instance(world, "2099-01-01T00:00:00Z")
    annotate(world, "tomorrow")
    run_for(world, timedelta(hours=1))
    assert alerts(world) == ["invalid-pause"] * 3
    left_alone = ["Regrow leaves" in text for _, text in world.alerts]
    # An invalid annotation on a Node postpones nothing.
    assert left_alone == [True, True, False]
    world.now += timedelta(days=1)
    run_for(world, timedelta(minutes=3))
    assert len(world.alerts) == 6


def test_many_invalid_annotations_cause_few_alerts_and_do_not_hide_an_invalid_tag() -> None:
    world = a_cluster(40, volumes=False)
    for name, there in world.nodes.items():
        world.nodes[name] = replace(there, annotations={PAUSE_ANNOTATION: f"nonsense {name}"})
    tag_group(world, "tomorrow")
    run_for(world, timedelta(minutes=10))
    assert len(world.alerts) == 10
    assert alerts(world)[0] == "invalid-pause"


def test_launches_that_regrow_suspended_are_resumed_only_after_the_groups_pause() -> None:
    world = a_cluster(3, volumes=False)
    there = world.groups[WORKERS]
    world.groups[WORKERS] = replace(
        there,
        suspended_processes=frozenset({"Launch"}),
        launch_suspended_until=NOW + timedelta(minutes=5),
    )
    tag_group(world, HALF_AN_HOUR)
    run_for(world, timedelta(minutes=29))
    assert world.effects == []
    run_for(world, timedelta(minutes=3))
    assert world.effects == [("resume launch", WORKERS)]


@pytest.mark.slow
def test_a_dead_control_plane_stays_registered_until_the_pause_of_its_group_ends() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    first = world.groups[CONTROL_PLANES].members[0].id
    tag_group(world, HALF_AN_HOUR, CONTROL_PLANES)
    kill(world, first)
    run_for(world, timedelta(minutes=25))
    assert [effect for effect in world.effects if first in effect] == []
    run_for(world, timedelta(minutes=20))
    assert ("deregister", first) in world.effects
    assert ("remove member", first) in world.effects


def test_a_pause_tag_on_one_instance_does_not_stop_the_clean_up_of_another() -> None:
    world = a_cluster(3, volumes=False)
    tag_instance(world, HALF_AN_HOUR)
    kill(world, TWO)
    run_for(world, timedelta(minutes=5))
    assert ("delete node", f"uid-of-{TWO}") in world.effects
