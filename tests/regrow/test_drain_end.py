"""`regrow status` and `regrow explain` say what happens to a machine whose pods do not leave."""

from dataclasses import replace
from datetime import datetime, timedelta

import pytest

from functions.admin.commands import handle
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.policy.drain_policy import OnDeadline
from regrow.texts import machine_text, status_text
from regrow.texts.output import show
from regrow.texts.words import time_text
from tests.faults.helpers.announced_workers import DRAINING_ADVICE
from tests.faults.helpers.driving import run_for
from tests.faults.helpers.unhealthy_workers import Faulty
from tests.model.builders import CLUSTER, ONE, SETTINGS, pause
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster, interrupt, let_go, recommend

MINUTE = timedelta(minutes=1)


@pytest.fixture
def world():
    world = a_cluster(3, volumes=False)
    world.budgeted.add("web-1-0")
    return world


@pytest.fixture
def said(world, capsys):
    def check(words, settings=SETTINGS, world=world):
        """Assert that both commands have the words, with the time for {at}. Return the time."""
        overview, one = (
            handle({"do": "explain", **request}, desk_of(world), settings, now=world.now)
            for request in ({}, {"machine": ONE})
        )
        at = one["drain_end"]["at"]
        words = words.format(at=at and time_text(at))
        show(overview, status_text.status(overview, region="here", installed=True), "text")
        assert words in " ".join(capsys.readouterr().out.split())
        assert words in machine_text.explanation(one, installed=True)
        return at and datetime.fromisoformat(at)

    return check


@pytest.mark.slow
def test_a_machine_in_its_hook_is_terminated_by_the_time_that_is_shown(world, said):
    let_go(world, ONE)
    run_for(world, MINUTE)
    at = said("It will be terminated by {at}, even if pods are left.")
    # The last pod is deleted in time for its grace period.
    run_for(world, at - world.now - MINUTE)
    assert world.group_of(ONE).member(ONE).waits_in_any_hook
    run_for(world, MINUTE)
    members = [member for group in world.groups.values() for member in group.members]
    assert not any(member.waits_in_any_hook for member in members if member.id == ONE)


def test_a_pause_suspends_the_deadline(world, said):
    let_go(world, ONE)
    run_for(world, MINUTE)
    world.pauses[CLUSTER] = pause()
    assert said("the drain's deadline does not apply") is None


def test_a_spot_interruption_shows_the_time_of_aws(world, said):
    notice = interrupt(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=notice))
    run_for(world, timedelta(seconds=20))
    assert said("AWS may interrupt it from {at} on") == notice.until


def test_a_drain_for_a_recommendation_has_no_deadline(world, said):
    world.drains_on_advice = True
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=recommend(world, ONE)))
    run_for(world, MINUTE, settings=DRAINING_ADVICE)
    assert said("It will not be terminated with its pods.", DRAINING_ADVICE) is None


def test_a_drain_for_a_repair_has_a_deadline_only_if_overdue_pods_are_deleted(said):
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    faulty.run(3)
    assert said("It will not be terminated with its pods.", world=faulty.world) is None
    drain = replace(SETTINGS.drain, on_deadline=OnDeadline.DELETE)
    deleting = replace(SETTINGS, policy=replace(SETTINGS.policy, drain=drain))
    at = said("Its reboot or replacement goes ahead at {at}", deleting, faulty.world)
    assert at - drain.deadline == faulty.world.nodes[ONE].draining_for_reboot_since(at)
