"""The commands that look say what they do not know, and promise no step that may not come."""

from dataclasses import replace
from datetime import timedelta

from tests.faults.driving import Drive
from tests.faults.restores import ASK, FIRST, SECOND, Cluster
from tests.model.builders import SETTINGS, machine
from tests.model.worlds import a_cluster, launch
from tests.regrow.installed import run, serve


def test_certificates_names_the_control_planes_that_it_has_not_read(functions):
    world = Cluster.of(3, ASK).world
    serve(functions, world, ASK)
    assert "were new then" not in run("certificates").stdout
    record = world.upkeep.stored
    world.upkeep.stored = replace(record, reports={FIRST: record.reports[FIRST]})
    assert f"or did not answer: {SECOND}" in run("certificates").stdout


def test_status_says_what_a_join_waits_for(functions):
    world = a_cluster()
    launch(world, machine(0x50))
    drive = Drive(world, SETTINGS, next_sweep=world.now)
    while not world.joins:
        drive.step()
    world.now += timedelta(seconds=1)
    serve(functions, world)
    text = run("status").stdout
    assert ("Regrow waits: it" in text, "will approve" in text) == (True, False), text
