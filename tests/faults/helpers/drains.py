"""A leaving worker whose pod holds its drain."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Pod
from tests.faults.helpers.driving import Drive
from tests.model.builders import NOW, ONE, SETTINGS
from tests.model.worlds import a_cluster


def with_pod(workers=3, **fields):
    world = a_cluster(workers, pods_each=0, volumes=False)
    world.pods[replace(Pod("default", "web", "uid-of-web", False, owner="rs"), **fields)] = ONE
    return world


def seconds(world, minutes, weather=lambda _: None, **drain):
    """Let time pass, and return the second in which each kind of effect first happened."""
    policy = replace(SETTINGS.policy, drain=replace(SETTINGS.drain, **drain))
    drive = Drive(world, replace(SETTINGS, policy=policy), next_sweep=NOW, weather=weather)
    world.passes.append(ReconcileRequest(ONE, "an event", notice=world.interrupted.get(ONE)))
    first: dict[str, float] = {}
    while world.now < NOW + timedelta(minutes=minutes):
        drive.step()
        for what, _ in world.effects:
            first.setdefault(what, (world.now - NOW).total_seconds())
    assert world.violations == []
    return first


def alert_about_pods(world):
    return dict(world.alerts).get(f"drain-timed-out {ONE}")
