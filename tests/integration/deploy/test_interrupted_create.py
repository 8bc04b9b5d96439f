"""`create` finishes a cluster, wherever an earlier run was killed."""

from __future__ import annotations

from typing import Any

import pytest

from tests.integration.deploy.conftest import World
from tests.integration.deploy.created import Told, capacity, described, functions, made, stacks

READS = ("Describe", "Get", "Head", "List", "RunInstances")
"""`check` calls RunInstances only as a dry run."""


class Killed(BaseException):
    """No handler of errors catches this."""


class Killer:
    """Ends a run as soon as AWS has carried out a change that no earlier run has made."""

    def __init__(self) -> None:
        self.steps: list[tuple[str, str]] = []

    def remember(self, params: dict[str, Any], context: dict[str, Any], **_: Any) -> None:
        context["subject"] = params.get("StackName") or params.get("AutoScalingGroupName", "")

    def strike(self, model: Any, context: dict[str, Any], **_: Any) -> None:
        step = (model.name, context["subject"])
        if not model.name.startswith(READS) and step not in self.steps:
            self.steps.append(step)
            raise Killed


@pytest.mark.before_release
def test_create_finishes_after_it_was_killed_behind_each_step(world: World) -> None:
    site, killer = world.site, Killer()
    description = described(site, "killed", workers={"worker": {"count": 2}})
    site.session.events.register("before-parameter-build", killer.remember)
    site.session.events.register("after-call", killer.strike)
    created = None
    while created is None:
        try:
            created = made(site, description)
        except Killed:
            print("killed after", killer.steps[-1])

    parts = (
        "network",
        "snapshots",
        "cluster",
        "workers-worker",
        "remediator",
        "monitoring",
        "upkeep",
        "secrets",
        "zones",
    )
    assert {("CreateStack", f"regrow-killed-{part}") for part in parts} <= set(killer.steps)
    assert ("UpdateAutoScalingGroup", "regrow-killed-worker") in killer.steps
    assert stacks(site, "killed") == dict.fromkeys(parts, "CREATE_COMPLETE")
    assert functions(site, "killed").keys() == {one.name for one in created.deployment.functions}
    assert [capacity(site, group) for group in created.groups] == [3, 2]
    again = Told()
    made(site, description, again)
    assert not [line for line in again.lines if line.startswith(("creating", "updating", "group"))]
