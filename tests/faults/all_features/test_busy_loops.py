"""A long wait must not become a busy loop.

If Regrow can do nothing more for a machine, that machine costs at most one pass per minute.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceState, Pod, Transition
from functions.domain.policy.repair_policy import REPAIR_SILENT_TAG
from functions.errors import RetryableError
from tests.faults.helpers.driving import run_for
from tests.model.builders import NOW, ONE, SETTINGS, TWO, WORKERS, machine, node, record
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill, leave_group, let_go, listed_as, recommend, schedule

HOUR = timedelta(hours=1)
SETTLES_IN = timedelta(minutes=12)
STRANGER = machine(0x700)


def passes(world: World) -> int:
    """Count the passes for single machines. Control-plane passes are counted separately."""
    return sum(
        what == "pass" and fields["machine"] != ALL_CONTROL_PLANES for what, fields in world.told
    )


def entries(world: World) -> int:
    return sum(machine != ALL_CONTROL_PLANES for machine, _ in world.history)


def in_an_hour(world: World, *, after: timedelta = SETTLES_IN) -> tuple[int, int]:
    """Let the world settle, then count the passes and the history entries of one hour."""
    run_for(world, after)
    before, written = passes(world), entries(world)
    run_for(world, HOUR)
    return passes(world) - before, entries(world) - written


def daemons(world: World) -> None:
    """Recreate each deleted DaemonSet pod, on every Node that exists."""

    def again(_: Call) -> None:
        for name in world.nodes:
            if not any(pod.is_daemonset and where == name for pod, where in world.pods.items()):
                uid = f"uid-of-proxy-{len(world.calls)}"
                world.pods[
                    Pod(
                        "kube-system",
                        f"proxy-{name}",
                        uid,
                        False,
                        is_daemonset=True,
                        created_at=world.now,
                    )
                ] = name

    again(Call(0, "", ""))
    world.before = again


def whole(world: World) -> None:
    """Leave the cluster healthy."""


def stopped(world: World) -> None:
    kill(world, ONE, state=InstanceState.STOPPED)
    listed_as(world, ONE, "InService")


def stopped_with_daemons(world: World) -> None:
    daemons(world)
    stopped(world)


def standby(world: World) -> None:
    listed_as(world, ONE, "Standby")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)


def stopped_in_standby(world: World) -> None:
    standby(world)
    kill(world, ONE, state=InstanceState.STOPPED)
    listed_as(world, ONE, "Standby")


def warmed(world: World) -> None:
    kill(world, ONE, state=InstanceState.STOPPED)
    world.pods = {pod: where for pod, where in world.pods.items() if where != ONE}
    listed_as(world, ONE, "Warmed:Stopped")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)


def maintenance_in_a_week(world: World) -> None:
    schedule(world, ONE, NOW + timedelta(days=7))


def drained_for_maintenance(world: World) -> None:
    schedule(world, ONE, NOW + timedelta(days=3))
    world.now = NOW + timedelta(days=3) - SETTINGS.policy.maintenance_lead_time


def overdue_maintenance(world: World) -> None:
    world.budgeted.add("web-1-0")
    schedule(world, ONE, NOW + timedelta(minutes=10))


def advised(world: World) -> None:
    world.passes.append(ReconcileRequest(ONE, "advice", notice=recommend(world, ONE)))


def contradictory(world: World) -> None:
    world.nodes[ONE] = replace(world.nodes[ONE], provider_id=f"aws:///us-east-1a/{STRANGER}")


def forgotten(world: World) -> None:
    world.records[ONE] = record(ONE)
    del world.instances[ONE]
    leave_group(world, ONE)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)


def stranger(world: World) -> None:
    world.nodes[STRANGER] = replace(
        node(ONE), name=STRANGER, provider_id=f"aws:///us-east-1a/{STRANGER}", addresses=()
    )


def nothing_to_be_had(world: World) -> None:
    """Kill a machine whose group cannot launch a replacement."""
    kill(world, ONE)
    leave_group(world, ONE)
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )


def volume_stuck(world: World) -> None:
    kill(world, ONE)
    leave_group(world, ONE)
    daemons(world)
    again = world.before

    def stuck(call: Call) -> None:
        world.attachments["csi-stuck"] = ONE
        again(call)

    world.before = stuck


def held_by_others_while_leaving(world: World) -> None:
    world.held_by_others.add(ONE)
    let_go(world, ONE)
    world.hooks_end[ONE, Transition.TERMINATING] = NOW + timedelta(days=1)


def held_by_others_while_arriving(world: World) -> None:
    world.held_by_others.add(ONE)
    listed_as(world, ONE, "Pending:Wait")
    world.hooks_end[ONE, Transition.LAUNCHING] = NOW + timedelta(days=1)


def ec2_away(world: World) -> None:
    let_go(world, ONE)

    def away(call: Call) -> None:
        if call.service == "ec2":
            raise RetryableError("EC2 does not answer")

    world.before = away


def silent_and_nothing_wanted(world: World) -> None:
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={REPAIR_SILENT_TAG: "none"})
    world.silent[ONE] = NOW


def silent_and_braked(world: World) -> None:
    world.silent |= {ONE: NOW, TWO: NOW}


def silent_and_refused(world: World) -> None:
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Terminate"})
    )
    world.silent[ONE] = NOW


def silent_and_nobody_sees_the_others(world: World) -> None:
    def away(call: Call) -> None:
        if call.method == "is_refreshing":
            raise RetryableError("Auto Scaling does not answer")

    world.before = away
    world.silent[ONE] = NOW


def without_its_node(world: World) -> None:
    """Delete the Node, as an operator might who wants Regrow to do nothing about it."""
    silent_and_nothing_wanted(world)
    run_for(world, timedelta(minutes=2))
    world.silent.clear()
    world.records[ONE] = record(ONE)
    del world.nodes[ONE]


WORLDS: dict[str, tuple[Callable[[World], None], int, int]] = {
    "whole": (whole, 0, 0),
    "stopped": (stopped, 61, 0),
    "stopped, with DaemonSets": (stopped_with_daemons, 61, 0),
    "standby": (standby, 0, 0),
    "stopped in standby": (stopped_in_standby, 6, 0),
    "stopped in the warm pool": (warmed, 6, 0),
    "maintenance in a week": (maintenance_in_a_week, 0, 0),
    "drained for maintenance": (drained_for_maintenance, 61, 0),
    "maintenance is overdue, a pod was left": (overdue_maintenance, 122, 1),
    "AWS advises to leave it": (advised, 2, 1),
    "contradicts itself": (contradictory, 61, 0),
    "EC2 has forgotten it, Regrow has no record": (stranger, 61, 0),
    "EC2 has forgotten it": (forgotten, 0, 0),
    "no machine is to be had": (nothing_to_be_had, 61, 0),
    "a volume is stuck": (volume_stuck, 122, 1),
    "it is drained, another lifecycle hook waits": (held_by_others_while_leaving, 425, 0),
    "it has joined, another lifecycle hook waits": (held_by_others_while_arriving, 425, 0),
    "EC2 is away": (ec2_away, 425, 0),
    "silent, and nothing is wanted": (silent_and_nothing_wanted, 61, 0),
    "silent, and a circuit breaker is open": (silent_and_braked, 0, 1),
    "silent, and its group replaces nothing": (silent_and_refused, 61, 61),
    "silent, and Auto Scaling does not answer": (silent_and_nobody_sees_the_others, 61, 61),
    "its Node was deleted": (without_its_node, 61, 0),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", WORLDS)
def test_a_machine_that_has_to_wait_causes_few_passes_and_history_entries(name: str) -> None:
    make, most_passes, most_written = WORLDS[name]
    world = a_cluster(3, volumes=False)
    make(world)
    counted, written = in_an_hour(world)
    assert (counted <= most_passes, written <= most_written) == (True, True), (counted, written)
    assert world.violations == []


@pytest.mark.parametrize("control_planes", [1, 3, 5])
def test_healthy_control_planes_cause_three_etcd_checks_and_two_snapshots_an_hour(
    control_planes: int,
) -> None:
    world = a_cluster(3, volumes=False, control_planes=control_planes)
    run_for(world, SETTLES_IN)
    calls, taken = len(world.calls), len(world.snapshots)
    run_for(world, HOUR)
    asked = [call.method for call in world.calls[calls:] if call.service == "commands"]
    assert (asked.count("etcd"), asked.count("start_snapshot")) == (3, 2)
    assert len(world.snapshots) - taken == 1
    assert (world.effects, world.alerts, world.violations) == ([], [], [])
