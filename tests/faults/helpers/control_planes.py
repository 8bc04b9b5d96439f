"""Control planes in a fake world: their faults, and what must hold afterwards."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.etcd.upkeep import YEAR
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState, Pod
from tests.faults.helpers.driving import run_for, run_to_end
from tests.model.builders import SETTINGS, machine
from tests.model.etcds import address
from tests.model.world import Call, World
from tests.model.worlds import (
    API_TARGET_GROUP,
    CONTROL_PLANES,
    a_cluster,
    kill,
    leave_group,
    listed_as,
)

FIRST, SECOND, THIRD = (machine(number) for number in (0xC1, 0xC2, 0xC3))
MINUTE = timedelta(minutes=1)


def a_death(control_planes: int = 3, *victims: InstanceId) -> World:
    """Return a cluster in which the victims are dead. The default victim is the etcd leader.

    Their group has noticed the deaths, and the events are waiting in the queue.
    """
    world = a_cluster(2, volumes=False, control_planes=control_planes)
    kill(world, *(victims or (FIRST,)))
    world.passes += [ReconcileRequest(one, "EC2 says terminated") for one in victims or (FIRST,)]
    return world


def replacements(world: World) -> list[InstanceId]:
    return [
        there.id for there in world.groups[CONTROL_PLANES].members if int(there.id[2:], 16) >= 0xD0
    ]


def effects_on_control_planes(world: World) -> list[tuple[str, str]]:
    """Return all actions except those on the workers."""
    workers = {machine(1), machine(2)}
    return [effect for effect in world.effects if effect[1].removeprefix("uid-of-") not in workers]


def assert_whole(world: World, control_planes: int = 3) -> None:
    """Assert the final state that every scenario must reach.

    etcd has exactly the desired number of members, and all are voters. Every control plane is in
    service, Ready and behind the load balancer. No work is in progress, and no join credentials are
    left. The quorum was never at risk.
    """
    assert world.violations == []
    assert world.most_control_planes_in_flight <= 1
    members = world.groups[CONTROL_PLANES].members
    ours = {member.id for member in members}
    assert len(ours) == control_planes
    assert all(member.in_service for member in members)
    assert {member.name for member in world.etcd.values()} == ours
    assert all(member.voter and member.healthy for member in world.etcd.values())
    assert {node.name for node in world.nodes.values() if node.control_plane} == ours
    assert all(world.nodes[one].ready and not world.nodes[one].unschedulable for one in ours)
    assert {one for one, of in world.targets if of == API_TARGET_GROUP} == ours == world.serving
    assert not any(record.is_open for record in world.joins.values())
    assert (world.cases, world.places) == ({}, {})
    assert (world.admission, world.certificates_for) == (None, None)
    assert world.lease is None or world.lease[1] <= world.now


def member_of(world: World, one: InstanceId) -> str | None:
    peer_url = f"https://{address(int(one[2:], 16))}:2380"
    return next((member.id for member in world.etcd.values() if peer_url in member.peer_urls), None)


class _SoFar(BaseException):
    """Raised to stop the simulation at the current call."""


def stop_when(world: World, is_so: Callable[[World, InstanceId], bool]) -> InstanceId:
    """Stop at the first call at which `is_so` is true for a replacement. Return its ID."""
    found: list[InstanceId] = []

    def request(_: Call) -> None:
        found.extend(one for one in replacements(world) if is_so(world, one))
        if found:
            raise _SoFar

    world.before = request
    with pytest.raises(_SoFar):
        run_for(world, timedelta(minutes=3))
    world.before = lambda _: None
    return found[0]


def is_learner(world: World, one: InstanceId) -> bool:
    member = member_of(world, one)
    return member is not None and world.etcd[member].is_learner and world.etcd[member].name == one


def is_voter(world: World, one: InstanceId) -> bool:
    member = member_of(world, one)
    return member is not None and world.etcd[member].voter


def dies_on_its_way(world: World, one: InstanceId, *, told: bool = True) -> None:
    """Kill an instance that waits in its launch hook.

    Auto Scaling removes it from the group at once, and launches another instance.
    """
    world.instances[one] = replace(
        world.instances[one], state=InstanceState.TERMINATED, address=None
    )
    leave_group(world, one)
    world.passes += [ReconcileRequest(one, "EC2 says terminated")] if told else []


def leaving(one: InstanceId = FIRST, control_planes: int = 3) -> World:
    world = a_cluster(2, volumes=False, control_planes=control_planes)
    world.pods[Pod("default", "app-0", "uid-of-app-0", finished=False, owner="web")] = one
    mirror = Pod("kube-system", f"etcd-{one}", "uid-of-etcd", finished=False, is_static=True)
    world.pods[mirror] = one
    listed_as(world, one, "Terminating:Wait")
    world.passes.append(ReconcileRequest(one, "its group terminates it"))
    return world


WAIT = 15 * MINUTE
REPLACES = replace(SETTINGS, policy=replace(SETTINGS.policy, replaces_broken_after=WAIT))


def change_member(world: World, machine: InstanceId, **changes: Any) -> None:
    (member,) = (member for member in world.etcd.values() if member.name == machine)
    world.etcd[member.id] = replace(member, **changes)
    # The kubelet of a control plane reports only through its own API server and etcd member.
    world.silent.pop(machine, None)
    if not world.etcd[member.id].responds:
        world.silent[machine] = world.now


def a_plane(control_planes: int = 3) -> World:
    return a_cluster(2, pods_each=0, volumes=False, control_planes=control_planes)


DAY = timedelta(days=1)


def expiring(cluster, days):
    world = cluster.world
    for member in world.etcd.values():
        world.upkeep.issued_at[member.name] = world.now - YEAR + days * DAY
    world.upkeep.stored = None
    return cluster


HARM_OF_ONE_DEATH = sorted(
    [
        ("deregister", FIRST),
        ("fence", f"uid-of-{FIRST}"),
        ("remove member", FIRST),
        ("delete node", f"uid-of-{FIRST}"),
        ("complete hook", FIRST),
    ]
)
ENTRY = sorted(["mint", "register", "approve", "approve", "complete hook", "revoke"])


def assert_healed(world: World) -> None:
    """Assert that the control planes have recovered, and that each action was taken once."""
    assert_whole(world)
    (new,) = replacements(world)
    on_the_dead = [effect for effect in effects_on_control_planes(world) if effect[1] != new]
    assert sorted(on_the_dead) == HARM_OF_ONE_DEATH
    assert sorted(what for what, whom in world.effects if whom == new) == ENTRY


def until_rest(world: World, *, leases: bool = True) -> None:
    """Run until Regrow is idle, and then until any lease of a killed pass has expired."""
    run_to_end(world)
    if leases:
        run_for(world, timedelta(minutes=2))
