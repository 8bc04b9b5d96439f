"""A healthy worker ends only if something else can take its pods."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.objects.resources import NO_SCALE_DOWN_ANNOTATION, Taint
from functions.domain.policy.renewal import Stage
from regrow.texts.acting_text import terminated
from tests.faults.helpers.operator_actions import change_group, command
from tests.faults.helpers.renewals import minutes, outdated_cluster, with_held_worker
from tests.faults.helpers.zones import A, B, C
from tests.model.builders import WORKERS, machine
from tests.model.worlds import serve

ONE, TWO, THREE = map(machine, (1, 2, 3))
DRIVER = Taint("ebs.csi.aws.com/agent-not-ready", "NoExecute")


def taint_new_nodes(scene, lasting):
    world = scene.world

    def taint(_):
        for name, node in list(world.nodes.items()):
            if name not in scene.old[WORKERS] and not node.control_plane:
                is_new = world.now - world.machine_of(name).launched_at < lasting
                world.nodes[name] = replace(node, taints=(DRIVER,) if is_new else ())

    world.before = taint


def in_zones(zones, *, volumes, of_group=(A, B, C)):
    scene = outdated_cluster(len(zones))
    world = scene.world
    change_group(scene, WORKERS, zones=of_group)
    for one, zone in zip(scene.old[WORKERS], zones, strict=True):
        world.instances[one] = replace(world.instances[one], zone=zone)
        world.nodes[one] = replace(world.nodes[one], has_volumes_attached=one in volumes)
    return scene


def renewed(scene):
    scene.request()
    scene.run_to_rest()
    assert scene.protected() == []
    return scene.renewal


@pytest.mark.slow
def test_a_renewal_waits_for_a_taint_that_goes():
    scene = outdated_cluster()
    taint_new_nodes(scene, minutes(3))
    assert (renewed(scene).stage, scene.alerts) == (Stage.FINISHED, [])


def test_no_old_worker_ends_for_a_node_that_keeps_its_taint_and_one_alert_names_it():
    scene = outdated_cluster()
    taint_new_nodes(scene, minutes(1000))
    assert (renewed(scene).stage, scene.old_left()) == (Stage.FAILED, [ONE, TWO, THREE])
    ((name, text),) = scene.world.alerts
    assert (name, f"has the taint {DRIVER.key}:NoExecute" in text) == ("renewal-failed", True)


def test_a_taint_that_the_old_nodes_have_too_stops_no_renewal():
    scene = outdated_cluster()
    for one in scene.old[WORKERS]:
        scene.world.nodes[one] = replace(scene.world.nodes[one], taints=(DRIVER,))
    taint_new_nodes(scene, minutes(1000))
    scene.request()
    scene.run_until(lambda: scene.world.renewals and not scene.renewal.is_open)
    assert scene.renewal.stage is Stage.FINISHED


def test_the_last_worker_of_a_zone_with_volumes_stays_and_the_alert_names_zone_and_remedy():
    scene = in_zones((A, B), volumes=[ONE, TWO])
    assert (renewed(scene).stage, scene.old_left()) == (Stage.FAILED, [ONE, TWO])
    ((_, text),) = scene.world.alerts
    for said in (f"last worker in {A}", f"successor in {C}", "a group of its own"):
        assert said in text


def test_the_refresh_takes_another_worker_than_the_last_of_a_zone_with_volumes():
    scene = in_zones((A, B), volumes=[ONE])
    renewed(scene)
    assert scene.old_left() == [ONE]


@pytest.mark.parametrize(
    ("zones", "volumes", "of_group"),
    [((A, B), [], (A, B, C)), ((A,), [ONE], (A,)), ((A, B), [ONE], (A, B))],
)
def test_workers_without_volumes_or_with_a_successor_in_their_zone_are_renewed(
    zones, volumes, of_group
):
    scene = in_zones(zones, volumes=volumes, of_group=of_group)
    assert (renewed(scene).stage, scene.old_left()) == (Stage.FINISHED, [])


def test_a_stopped_renewal_removes_the_protection_of_a_zones_last_worker():
    scene = in_zones((A, B), volumes=[ONE])
    scene.request()
    scene.run_until(lambda: scene.protected() == [ONE])
    scene.request(stop=True)
    scene.run_to_rest()
    assert scene.protected() == []


def test_one_worker_with_volumes_in_each_zone_is_renewed_as_the_alert_advises():
    scene = in_zones((A, B, C), volumes=[ONE, TWO, THREE])
    assert renewed(scene).stage is Stage.FAILED
    assert "give this group 6 workers" in scene.renewal.details
    change_group(scene, WORKERS, desired=6)
    scene.run(minutes(2))
    scene.request()
    scene.run_until(lambda: not scene.old_left())


def test_a_protection_that_the_operator_sets_after_regrows_has_ended_stays():
    scene = in_zones((A, B, B), volumes=[ONE])
    scene.request()
    scene.run_until(lambda: scene.protected() == [ONE])
    scene.run_until(lambda: not scene.protected())
    members = scene.groups[WORKERS].members
    protected = (replace(one, scale_in_protected=one.id == ONE) for one in members)
    change_group(scene, WORKERS, members=tuple(protected))
    scene.run(minutes(5))
    assert scene.protected() == scene.old_left() == [ONE]


@pytest.mark.slow
def test_the_time_for_a_taint_begins_when_it_is_first_in_the_way():
    scene = outdated_cluster(3)
    world = scene.world
    scene.request()
    scene.run_until(lambda: world.renewals and getattr(scene.renewal.attempt, "released", ()))
    world.budgeted |= {"web-1", "web-2", "web-3"}
    scene.run(minutes(11))
    (held,) = scene.held()
    world.budgeted.clear()
    pressure = Taint("node.kubernetes.io/disk-pressure", "NoSchedule")
    world.nodes[held] = replace(world.nodes[held], taints=(pressure,))
    scene.run(minutes(2))
    assert scene.renewal.is_open
    assert "disk-pressure" in scene.renewal.reason


def test_the_cluster_autoscaler_may_not_remove_a_new_worker_while_it_waits():
    scene = with_held_worker(outdated_cluster())
    scene.run(minutes(1))
    nodes = scene.world.nodes
    assert [
        one for one in nodes if NO_SCALE_DOWN_ANNOTATION in nodes[one].annotations
    ] == scene.held()
    scene.successors_start = True
    scene.run_to_rest()
    assert not any(node.annotations for node in nodes.values())


def test_a_users_own_annotation_for_the_cluster_autoscaler_stays():
    scene, own = outdated_cluster(), {NO_SCALE_DOWN_ANNOTATION: "true"}
    nodes = scene.world.nodes

    def annotate(_):
        for name in [name for name, node in nodes.items() if not node.annotations]:
            nodes[name] = replace(nodes[name], annotations=own)

    scene.world.before = annotate
    renewed(scene)
    scene.world.before = lambda _: None
    assert all(node.annotations == own for node in nodes.values())


@pytest.mark.parametrize(
    ("zones", "volumes", "said"),
    [
        ((A,), [], "needs another Node that accepts it"),
        ((A, B), [ONE], f"last worker in {A}, where pods have volumes"),
        ((A, A), [ONE], None),
        ((A, B), [], None),
    ],
)
def test_replace_shows_what_the_end_of_a_worker_costs_and_leaves_it_to_the_operator(
    zones, volumes, said
):
    scene = in_zones(zones, volumes=volumes)
    serve(scene.world)
    shown = terminated(command(scene, do="replace", machine=ONE, dry_run=True))
    assert said in shown if said else "Note" not in shown
    assert command(scene, do="replace", machine=ONE)["did"] == "replace"
