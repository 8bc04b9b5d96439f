"""`regrow observe` and `regrow uninstall` remove Regrow's hooks without losing a machine."""

from __future__ import annotations

from regrow.existing.group_tags import LAUNCH_HOOK, hook_deletions
from tests.lab.cloud.machines.fleet import Fleet
from tests.lab.cloud.machines.rig import eventually
from tests.model.builders import group


def test_a_machine_that_waits_in_the_launch_hook_goes_into_service(aws):
    fleet = Fleet.of(aws, size=0)
    fleet.put_hook(LAUNCH_HOOK, "LAUNCHING", 7200)
    fleet.scale(1)
    (waiting,) = eventually(fleet.ids)
    eventually(lambda: fleet.state(waiting) == "Pending:Wait")
    for change in hook_deletions(group(name=fleet.name), aws):
        change.make(print)
    assert fleet.wait_in_service(1)[0]["InstanceId"] == waiting
