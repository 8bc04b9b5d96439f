"""Stories of a control plane that falls silent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from functions.domain.objects.resources import REGROW_ANNOTATIONS, InstanceId
from functions.domain.policy.repair_policy import RepairAction
from tests.faults.helpers.control_planes import FIRST, MINUTE, SECOND, assert_whole, replacements
from tests.faults.helpers.driving import run_for, run_to_end
from tests.model.world import World

REPAIRS = ("restart", "reboot", "terminate_for_replacement")
OF_ONE_FAILURE = ("sweep-stopped", "register-failed", "restart-denied")


def tried(world: World) -> list[str]:
    return [call.method for call in world.calls if call.method in REPAIRS]


def taken(world: World, one: InstanceId) -> list[str]:
    return [
        what
        for what, whom in world.effects
        if whom == one and what in ("restart kubelet", "reboot", "replace")
    ]


def told(world: World) -> list[str]:
    return [alert for alert, _ in world.alerts if not any(part in alert for part in OF_ONE_FAILURE)]


def to_the_end(world: World, minutes: int = 16) -> None:
    run_for(world, minutes * MINUTE)
    run_to_end(world)
    run_for(world, 2 * MINUTE)


def assert_same(world: World, one: InstanceId) -> None:
    assert_whole(world)
    assert {
        effect for effect in world.effects if effect[0] not in ("reboot", "restart kubelet")
    } == set()
    assert REGROW_ANNOTATIONS.isdisjoint(world.nodes[one].annotations)
    assert set(told(world)) == ({f"rebooting {one}"} if "reboot" in tried(world) else set())


def a_restart_mends_it(world: World) -> None:
    world.silent[SECOND], world.mended_by[SECOND] = world.now, RepairAction.RESTART
    to_the_end(world)
    assert_same(world, SECOND)


def a_reboot_mends_the_leader(world: World) -> None:
    world.silent[FIRST], world.mended_by[FIRST] = world.now, RepairAction.REBOOT
    to_the_end(world)
    assert_same(world, FIRST)
    assert set(taken(world, FIRST)) == {"reboot"}


def nothing_mends_it(world: World) -> None:
    world.silent[SECOND] = world.now
    to_the_end(world)
    assert_whole(world)
    assert len(replacements(world)) == 1
    assert taken(world, SECOND).count("replace") == 1
    assert set(Counter(taken(world, SECOND)).values()) <= {1, 2}
    gone = [what for what, whom in world.effects if whom in (SECOND, f"uid-of-{SECOND}")]
    assert (
        gone.index("replace")
        < gone.index("remove member")
        < gone.index("complete hook")
        < gone.index("delete node")
    )


STORIES: dict[str, Callable[[World], None]] = {
    "a restart repairs it": a_restart_mends_it,
    "a reboot repairs the leader": a_reboot_mends_the_leader,
    "nothing repairs it": nothing_mends_it,
}
