"""`regrow status` names `regrow resume`, and work goes on at once after it."""

from dataclasses import replace
from datetime import timedelta

from functions.admin.commands import handle
from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.domain.objects.requests import ALL_ZONES
from functions.errors import RetryableError
from regrow.texts import status_text
from tests.faults.helpers.driving import Drive, run_for
from tests.model.builders import CLUSTER, ONE, SETTINGS, WORKERS, pause
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster, kill


def ask(world, **request):
    return handle(request, desk_of(world), SETTINGS, now=world.now)


def a_death_in_a_pause():
    world = a_cluster(3, volumes=False)
    world.pauses[CLUSTER] = pause()
    kill(world, ONE)
    run_for(world, timedelta(minutes=3))
    world.passes, world.later = [], []
    assert not world.nodes[ONE].out_of_service
    return world


def test_status_names_the_command_that_ends_each_pause_of_regrow_pause():
    world = a_cluster()
    world.pauses = {subject: pause(subject) for subject in (CLUSTER, WORKERS)}
    overview = ask(world, do="explain")
    lines = list(status_text.pauses(overview))
    assert "To end the pause: regrow resume" in lines
    assert f"To end the pause: regrow resume {WORKERS}" in lines
    overview["pauses"] = [one | {"source": "tag"} for one in overview["pauses"]]
    assert "regrow resume" not in "".join(status_text.pauses(overview))


def test_status_does_not_advise_to_end_the_pause_of_an_upgrade():
    world = a_cluster()
    world.pauses[CLUSTER] = replace(pause(), reason=UPGRADE_PAUSE_REASON)
    said = "".join(status_text.pauses(ask(world, do="explain")))
    assert (UPGRADE_PAUSE_REASON in said, "regrow resume" in said) == (True, False)


def test_work_on_a_zone_goes_on_at_once():
    world = a_cluster()
    world.pauses[CLUSTER] = pause()
    world.zones.record = ZoneRecord(suspended=(WORKERS,))
    ask(world, do="resume")
    assert ALL_ZONES in [request.instance for request in world.passes]


def test_a_dead_worker_is_cleaned_up_after_resume_without_a_sweep():
    world = a_death_in_a_pause()
    ask(world, do="resume", dry_run=True)
    assert world.passes == []
    resumed_at = world.now
    ask(world, do="resume")
    Drive(world, SETTINGS, sweeps=False).step()
    assert ("fence", f"uid-of-{ONE}") in world.effects
    assert world.now == resumed_at


def test_the_pause_ends_even_if_no_pass_can_be_requested():
    def refuse(call):
        if call.service == "queues":
            raise RetryableError("SQS does not answer")

    world = a_death_in_a_pause()
    world.before = refuse
    assert ask(world, do="resume")["did"] == "resume"
    assert (world.pauses, world.passes) == ({}, [])
