"""The commands that look say what they do not know, and promise no step that may not come."""

from datetime import timedelta

from functions.domain.etcd.upkeep import YEAR, Certificate, Report, Upkeep
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.restores import FIRST, SECOND, THIRD
from tests.model.builders import NOW, SETTINGS, machine
from tests.model.worlds import a_cluster, launch
from tests.regrow.installed import run, serve


def test_certificates_names_the_control_planes_that_it_has_not_read(functions):
    world = a_cluster(control_planes=3)
    serve(functions, world)
    reports = dict.fromkeys((FIRST, SECOND, THIRD), Report(Certificate("a", NOW, NOW + YEAR)))
    world.upkeep.stored = Upkeep(NOW, NOW, NOW, reports)
    assert "Regrow last asked at 2026-11-21 12:00:00 UTC.\n" in run("certificates").stdout
    assert "were new then" not in run("certificates").stdout
    del reports[SECOND]
    assert f"or did not answer: {SECOND}\n" in run("certificates").stdout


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
