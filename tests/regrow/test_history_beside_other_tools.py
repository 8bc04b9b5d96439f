"""Beside another tool that drains, the history has each scale-in once, and says who drained."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.commands import handle
from functions.domain.incidents.incidents import DRAINED_BY_OTHERS
from functions.domain.policy.policy import Mode
from regrow.texts.history_text import observed
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, SETTINGS, TWO
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster, kill, let_go

OBSERVING = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE))


def another_tool(world, *, cordons: bool, drains: bool) -> None:
    if cordons:
        world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=True)
    for pod, node in list(world.pods.items()):
        if drains and node == ONE and pod.blocks_drain:
            del world.pods[pod]


def report_after_scale_in(settings, **by_others):
    world = a_cluster(4)
    run_for(world, timedelta(minutes=1), settings=settings)
    another_tool(world, **by_others)
    let_go(world, ONE)
    run_for(world, timedelta(minutes=30), settings=settings)
    return handle({"do": "report", "incidents": True}, desk_of(world), settings, now=world.now)


@pytest.mark.parametrize(("cordons", "drains"), [(True, True), (True, False), (False, False)])
def test_an_observed_scale_in_counts_once(cordons, drains) -> None:
    report = report_after_scale_in(OBSERVING, cordons=cordons, drains=drains)
    assert len(report["observed"]) == 2, "the machine leaves, and is then dead"
    text = observed(report["observed"], "prod")
    assert ("acted once" in text, text.count(ONE)) == (True, 1)
    assert (DRAINED_BY_OTHERS in text) is drains


@pytest.mark.parametrize(("cordons", "drains"), [(True, True), (True, False), (False, False)])
def test_a_healed_scale_in_names_another_tool_only_if_that_has_drained(cordons, drains) -> None:
    (incident,) = report_after_scale_in(SETTINGS, cordons=cordons, drains=drains)["incidents"]
    assert (DRAINED_BY_OTHERS in incident["result"]) is drains


def test_the_death_of_another_machine_counts_by_itself() -> None:
    world = a_cluster(4)
    let_go(world, ONE)
    kill(world, TWO)
    run_for(world, timedelta(minutes=30), settings=OBSERVING)
    report = handle({"do": "report"}, desk_of(world), OBSERVING, now=world.now)
    assert "acted 2 times" in observed(report["observed"], "prod")
