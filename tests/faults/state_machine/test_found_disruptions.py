"""Faults around disruptions that the random clusters have found."""

from functions.domain.resources import Pod
from tests.faults.helpers.renewals import minutes, outdated_cluster, with_held_worker


def test_an_alert_names_a_withdrawn_worker_that_a_pdb_keeps_in_its_launch_hook():
    scene = with_held_worker(outdated_cluster())
    world, (new,) = scene.world, scene.held()
    world.pods[Pod("default", "db-0", "uid-of-db-0", False, ready=True)] = new
    world.budgeted.add("db-0")
    scene.request(stop=True)
    scene.run(minutes(55))
    assert "stuck" not in scene.alerts

    scene.run(minutes(10))
    (text,) = (text for name, text in world.alerts if name == "stuck")
    assert f"regrow explain {new}" in text

    world.budgeted.clear()
    scene.run_until(lambda: not world.member(new))
