"""Workers in a fake world that flap, fall silent or report a fault."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.objects.resources import REGROW_ANNOTATIONS, Condition, InstanceId, Pod
from functions.domain.policy.repair_policy import (
    REPAIR_IMPAIRED_TAG,
    REPAIR_SILENT_TAG,
    RepairAction,
)
from tests.faults.helpers.driving import Drive, run_for, run_to_end
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster

SECOND, MINUTE = timedelta(seconds=1), timedelta(minutes=1)


def not_ready(world, one, is_down, since):
    ready = Condition("Ready", str(not is_down), "", "PLEG is not healthy", since, world.now)
    world.nodes[one] = replace(world.nodes[one], ready=not is_down, conditions=(ready,))


def flap(world, one, fault, down_s=170, up_s=60, times=1000):
    count, elapsed = divmod(world.now - NOW, (down_s + up_s) * SECOND)
    is_down = count < times and elapsed < down_s * SECOND
    if one in world.nodes:
        fault(world, one, is_down, world.now - elapsed + (0 if is_down else down_s) * SECOND)


GPU = "AcceleratedHardwareReady"
AT_ONCE = {f"regrow:condition:{GPU}": "after=0 reboot=300 replace"}
BOOTS_IN = timedelta(seconds=100)


class Faulty:
    """A machine whose agent reports a fault. A reboot takes its time, and may end the fault."""

    def __init__(self, tags=AT_ONCE, *, workers=5, one=ONE, reboot_helps=True, resets=False):
        self.world = a_cluster(workers, volumes=False, control_planes=3)
        for name in (WORKERS, CONTROL_PLANES):
            self.world.groups[name] = replace(self.world.groups[name], tags=tags)
        self.one, self.reboot_helps, self.resets = one, reboot_helps, resets
        self.since: datetime | None = NOW
        self.reboots, self.back_at = 0, None
        self.settings = SETTINGS
        self.seconds = {}
        self.weather(self.world)

    def weather(self, world):
        if self.one not in world.nodes:
            return
        if (reboots := world.effects.count(("reboot", self.one))) > self.reboots:
            self.reboots, self.back_at = reboots, world.now + BOOTS_IN
        if self.back_at and world.now >= self.back_at:
            self.back_at, self.since = None, None if self.reboot_helps else world.now
            world.nodes[self.one] = replace(world.nodes[self.one], boot_id=f"boot-{self.reboots}")
        if not self.back_at:
            since = world.now if self.resets else self.since
            status = "False" if self.since else "True"
            fault = Condition(GPU, status, "NvidiaXID79Error", "", since, world.now)
            world.nodes[self.one] = replace(world.nodes[self.one], conditions=(fault,))

    def run(self, minutes):
        world, end = self.world, self.world.now + timedelta(minutes=minutes)
        drive = Drive(world, self.settings, next_sweep=world.now, weather=self.weather)
        while world.now < end:
            drive.step()
            for what, _ in world.effects:
                self.seconds.setdefault(what, (world.now - NOW).total_seconds())
        assert world.violations == []
        return [what for what, _ in world.effects]

    @property
    def alerts(self):
        return [name.split()[0] for name, _ in self.world.alerts if name != "node-condition"]


WEB = Pod("default", "web", "uid-of-web", finished=False, owner="web", is_replica=True)
NO_REPAIR = {REPAIR_SILENT_TAG: "none", REPAIR_IMPAIRED_TAG: "none"}


def started(workers=4, *, pod=WEB, tags=NO_REPAIR, **policy):
    """Return a cluster after a plain `regrow heal`, with the pod and a volume on ONE."""
    world = a_cluster(workers, pods_each=0)
    world.pods[pod] = ONE
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags)
    settings = replace(SETTINGS, policy=replace(SETTINGS.policy, **policy))
    drive = Drive(world, settings, next_sweep=world.now, checks_leases=True)
    drive.run(MINUTE)
    return world, drive


def cut_off(world, *machines):
    world.silent |= dict.fromkeys(machines, world.now)
    world.unreachable.update(machines)


READS = frozenset({
    "groups", "instances", "instance", "all_scheduled_events", "spot_interruptions", "nodes",
    "node",
    "pods_on",
    "static_pods", "attachments_of", "health", "targets", "cases", "records", "joins", "pauses",
    "load_instance_state",
    "stored_snapshot", "last_control_plane_pass", "lease_renewals", "lease_renewed_at",
    "lasting_snapshot",
    "repair_records",
    "breakers", "failed_status_checks",
    "is_refreshing", "failed_ebs_checks", "etcd", "admission",
    "snapshot_begun", "flag_set_at", "own_hooks", "first_seen",
})  # fmt: skip
TELLS = frozenset({"acquire_once", "send"})

OF_ONE_FAILURE = ("sweep-stopped", "register-failed", "restart-denied")
REPLACED = [f"replacing {ONE}", f"drain-timed-out {ONE}"]
RUNGS = frozenset({"restart kubelet", "restart runtime", "reboot", "replace"})
# This is enough time for all repair steps, one failure and the replacement.
TIME_ENOUGH = 18 * MINUTE


def a_pool(workers: int = 3) -> World:
    return a_cluster(workers, pods_each=1, volumes=False)


def rungs(world: World, one: InstanceId = ONE) -> list[str]:
    return [what for what, whom in world.effects if what in RUNGS and whom == one]


def told(world: World) -> list[str]:
    """Return the alerts, except those that a single failed call is enough to cause.

    `assert_reboot_was_told` checks the alert about a reboot.
    """
    left_out = (*OF_ONE_FAILURE, "rebooting")
    return [alert for alert, _ in world.alerts if not any(part in alert for part in left_out)]


def assert_reboot_was_told(world: World) -> None:
    if "reboot" in rungs(world):
        assert f"Rebooting {ONE}" in dict(world.alerts_in_words)


def assert_whole(world: World, workers: int = 3) -> None:
    """Assert that the desired number of workers is in service and Ready.

    Also assert that no work is in progress, and that nothing forbidden was done.
    """
    assert world.violations == []
    assert (world.cases, world.places) == ({}, {})
    members = world.groups[WORKERS].members
    assert len(members) == workers
    assert all(member.in_service for member in members)
    ours = {member.id for member in members}
    assert {node.name for node in world.nodes.values() if not node.control_plane} == ours
    assert all(node.ready and not node.unschedulable for node in world.nodes.values())
    assert not ours & set(world.silent)
    assert len(world.pods) == workers
    assert set(world.pods.values()) <= set(world.nodes)
    assert not any(record.is_open for record in world.joins.values())
    assert {one for one, _ in world.targets} >= ours
    assert set(Counter(rungs(world)).values()) <= {1, 2}
    assert rungs(world).count("replace") <= 1


def assert_same_machine(world: World) -> None:
    """Assert that repair steps short of a replacement were enough, and left no marks on ONE."""
    assert_whole(world)
    assert world.member(ONE)
    assert REGROW_ANNOTATIONS.isdisjoint(world.nodes[ONE].annotations)
    assert {effect for effect in world.effects if effect[0] not in RUNGS} == set()
    assert "replace" not in rungs(world)
    assert told(world) == []
    assert_reboot_was_told(world)


def assert_replaced(world: World) -> None:
    assert_whole(world)
    assert world.member(ONE) is None
    assert ONE not in world.nodes
    assert rungs(world).count("replace") == 1
    assert sorted(set(told(world))) == sorted(REPLACED)
    assert_reboot_was_told(world)
    harm = [
        effect for effect in world.effects if effect[0] in ("fence", "delete node", "complete hook")
    ]
    assert [effect for effect in harm if ONE in effect[1]] == [
        ("complete hook", ONE), ("fence", f"uid-of-{ONE}"), ("delete node", f"uid-of-{ONE}"),
    ]  # fmt: skip


def to_the_end(world: World, duration: timedelta = TIME_ENOUGH) -> None:
    run_for(world, duration)
    run_to_end(world)


def a_restart_mends_it(world: World) -> None:
    world.silent[ONE], world.mended_by[ONE] = world.now, RepairAction.RESTART
    to_the_end(world)
    assert_same_machine(world)


def a_reboot_mends_it(world: World) -> None:
    world.silent[ONE], world.mended_by[ONE] = world.now, RepairAction.REBOOT
    to_the_end(world)
    assert_same_machine(world)


def nothing_mends_it(world: World) -> None:
    world.silent[ONE] = world.now
    to_the_end(world)
    assert_replaced(world)


def its_host_dies(world: World) -> None:
    """Fail the host. EC2 still reports `running`, and the status checks fail a minute later."""
    world.silent[ONE], world.impaired[ONE] = world.now, world.now + MINUTE
    to_the_end(world)
    assert_replaced(world)


def it_comes_back_by_itself(world: World) -> None:
    """Let the kubelet recover by itself, after a failed restart and before the reboot."""
    world.silent[ONE] = world.now
    run_for(world, timedelta(seconds=200))
    world.mends_at[ONE] = world.now
    to_the_end(world, 3 * MINUTE)
    assert_same_machine(world)


STORIES: dict[str, Callable[[World], None]] = {
    "a restart repairs it": a_restart_mends_it,
    "a reboot repairs it": a_reboot_mends_it,
    "nothing repairs it": nothing_mends_it,
    "its host dies": its_host_dies,
    "it comes back by itself": it_comes_back_by_itself,
}


def cut_off_with_tag(key, value):
    def cause(world):
        world.groups[WORKERS] = replace(world.groups[WORKERS], tags=NO_REPAIR | {key: value})
        cut_off(world, ONE)

    return cause
