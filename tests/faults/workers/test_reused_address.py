"""EC2 gives the address of a dead machine to a new machine. Regrow never confuses the two."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import InstanceRecord
from functions.domain.machine.health import LEASE_TIMEOUT
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import JOINS_TAG, Condition, InstanceId, InstanceState, Role
from functions.errors import RetryableError
from tests.faults.helpers.driving import Drive, run_for
from tests.faults.helpers.reused_address import keeping
from tests.model import worlds
from tests.model.builders import NOW, ONE, SETTINGS, TWO, WORKERS, instance, machine, node
from tests.model.world import Call, World
from tests.model.worlds import (
    a_cluster,
    add_worker,
    kill,
    leave_group,
    name_after_address,
    take_over,
)

NEW = machine(0x50)
HOUR = timedelta(hours=1)
DEAD_ONES = f"aws:///us-east-1a/{ONE}"


def a_death(provider_id: str = "") -> tuple[World, str]:
    """Return a world in which ONE joined without Regrow and is dead, and the name of its Node.

    NEW is in service at the address of ONE, and has no Node.
    """
    world = a_cluster(3, volumes=False)
    name = name_after_address(world, ONE, provider_id=provider_id)
    # Regrow records ONE with this Node.
    run_for(world, timedelta(minutes=2))
    address = world.instances[ONE].address
    kill(world, ONE)
    leave_group(world, ONE)
    add_worker(world, NEW)
    del world.nodes[NEW]
    world.now += timedelta(minutes=1)
    world.instances[NEW] = replace(world.instances[NEW], address=address, launched_at=world.now)
    return world, name


@pytest.mark.parametrize("event", [False, True])
@pytest.mark.parametrize("provider_id", ["", DEAD_ONES])
def test_a_node_that_the_new_machine_has_taken_over_stays_with_its_pods(
    provider_id: str, *, event: bool
) -> None:
    world, name = a_death(provider_id)
    take_over(world, name, NEW)
    before, pods = world.nodes[name], dict(world.pods)
    world.passes += [ReconcileRequest(ONE, "EC2 says terminated")] if event else []
    run_for(world, HOUR)
    assert world.nodes[name] == before
    assert world.pods == pods
    assert [what for what, _ in world.effects if what != "deregister"] == []
    assert (world.cases, world.alerts, world.violations) == ({}, [], [])
    assert world.records[NEW].node_name == name


@pytest.mark.slow
@pytest.mark.parametrize("provider_id", ["", DEAD_ONES])
def test_a_node_is_left_alone_until_the_new_machine_has_joined(provider_id: str) -> None:
    world, name = a_death(provider_id)
    # The machine's own script has not reached `kubeadm join` yet.
    world.stuck.add(NEW)
    before = world.nodes[name]
    run_for(world, timedelta(minutes=5))
    assert world.nodes[name] == before
    take_over(world, name, NEW)
    run_for(world, HOUR)
    assert name in world.nodes
    assert (world.cases, world.violations) == ({}, [])


def silence(world: World, name: str, noticed_after: timedelta = LEASE_TIMEOUT) -> None:
    """Let the Node's kubelet go silent now. The controller manager reports this later."""
    noticed_at = world.now + noticed_after
    silent = Condition("Ready", "Unknown", "NodeStatusUnknown", "", noticed_at)
    world.nodes[name] = replace(world.nodes[name], ready=False, conditions=(silent,))


@pytest.mark.slow
@pytest.mark.parametrize(("provider_id", "falls_silent"), [("", False), (DEAD_ONES, True)])
def test_a_machine_whose_clock_is_wrong_keeps_the_node_that_it_has_taken_over(
    provider_id: str, *, falls_silent: bool
) -> None:
    world, name = a_death(provider_id)
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={JOINS_TAG: "by-itself"})
    world.clocks_off[NEW] = -timedelta(hours=2)
    take_over(world, name, NEW)
    run_for(world, timedelta(minutes=25))
    if falls_silent:
        silence(world, name)
    before, pods = world.nodes[name], dict(world.pods)
    run_for(world, timedelta(minutes=35))
    assert world.nodes[name] == before
    assert world.pods == pods
    assert world.violations == []
    assert any("check its clock" in text for _, text in world.alerts_in_words)


def test_a_dead_machine_whose_node_still_looks_ready_is_cleaned_up_at_once() -> None:
    world = a_cluster(3, volumes=False)
    name = name_after_address(world, ONE)
    run_for(world, timedelta(minutes=2))
    kill(world, ONE)
    world.nodes[name] = replace(world.nodes[name], ready=True)
    world.passes.append(ReconcileRequest(ONE, "EC2 says terminated"))
    run_for(world, timedelta(seconds=10))
    assert name not in world.nodes
    assert world.violations == []


def test_a_node_that_is_taken_over_during_its_clean_up_takes_pods_again() -> None:
    world = a_cluster(3)
    name = name_after_address(world, ONE)
    run_for(world, timedelta(minutes=2))
    address = world.instances[ONE].address
    hanging = {volume: where for volume, where in world.attachments.items() if where == name}
    kill(world, ONE)
    leave_group(world, ONE)
    drive = Drive(world, SETTINGS, next_sweep=world.now, settles=keeping(hanging))
    drive.run(timedelta(minutes=2))
    assert world.nodes[name].out_of_service
    new = max(world.instances.values(), key=lambda instance: instance.launched_at).id
    del world.nodes[new]
    world.instances[new] = replace(world.instances[new], address=address, launched_at=world.now)
    world.records.pop(new, None)
    world.joins.pop(new)
    world.approvals.pop(new)
    take_over(world, name, new)
    drive.run(timedelta(minutes=5))
    there = world.nodes[name]
    assert (there.out_of_service, there.unschedulable) == (False, False)
    assert world.violations == []


@pytest.mark.parametrize("clock_ahead", [timedelta(0), timedelta(hours=1)])
@pytest.mark.parametrize("provider_id", ["", DEAD_ONES])
def test_a_node_is_cleaned_up_when_the_new_machine_has_joined_under_another_name(
    provider_id: str, clock_ahead: timedelta
) -> None:
    world, name = a_death(provider_id)
    # The dead machine wrote this time with its own clock.
    world.leases[name] += clock_ahead
    world.nodes[NEW] = replace(node(NEW), created_at=world.now)
    run_for(world, timedelta(minutes=10))
    assert name not in world.nodes
    assert (world.cases, world.violations) == ({}, [])


def test_another_terminated_machine_with_the_address_does_not_keep_a_dead_node() -> None:
    world, name = a_death()
    world.instances[NEW] = replace(world.instances[NEW], state=InstanceState.TERMINATED)
    leave_group(world, NEW)
    run_for(world, timedelta(minutes=10))
    assert name not in world.nodes
    assert world.violations == []


def test_a_machine_in_another_vpc_with_the_address_does_not_keep_a_dead_node() -> None:
    world, name = a_death()
    world.instances[NEW] = replace(world.instances[NEW], vpc="vpc-of-others", tags={})
    leave_group(world, NEW)
    run_for(world, timedelta(minutes=10))
    assert name not in world.nodes
    assert world.violations == []


def test_a_machine_that_has_taken_over_a_node_is_cleaned_up_when_it_dies():
    world, name = a_death(DEAD_ONES)
    take_over(world, name, NEW)
    run_for(world, HOUR)
    kill(world, NEW)
    leave_group(world, NEW)
    run_for(world, timedelta(minutes=10))
    assert name not in world.nodes
    assert (world.cases, world.violations) == ({}, [])


@pytest.mark.parametrize("noticed_after", [LEASE_TIMEOUT, timedelta(minutes=20)])
def test_a_machine_that_never_joins_does_not_keep_a_dead_node_with_its_address(noticed_after):
    """During an outage, the controller manager notices late that the dead machine is silent."""
    world, name = a_death()
    silence(world, name, noticed_after)
    world.instances[NEW] = replace(world.instances[NEW], tags={})
    leave_group(world, NEW)
    run_for(world, timedelta(minutes=10))
    assert name in world.nodes, "it may still join"
    run_for(world, timedelta(minutes=30))
    assert name not in world.nodes
    assert (world.cases, world.violations) == ({}, [])


def test_while_ec2_does_not_say_who_has_the_address_nothing_is_done() -> None:
    world, name = a_death(DEAD_ONES)
    take_over(world, name, NEW)

    def refuse(call: Call) -> None:
        if call.method == "at_addresses":
            raise RetryableError("EC2 does not answer")

    world.before = refuse
    world.passes.append(ReconcileRequest(ONE, "EC2 says terminated"))
    run_for(world, timedelta(minutes=10))
    assert name in world.nodes
    assert [what for what, _ in world.effects if what != "deregister"] == []


def next_launch(world: World) -> InstanceId:
    """Return the instance ID of the next launch. The ID also determines its address."""
    return worlds._unused(world, worlds._FIRST_REPLACEMENT)


def is_in_service(world: World, new: InstanceId) -> bool:
    member = world.member(new)
    return member is not None and member.in_service


@pytest.mark.parametrize("provider_id", ["", f"aws:///us-east-1a/{machine(0x700)}"])
def test_a_new_worker_joins_although_an_old_node_has_its_address(provider_id: str) -> None:
    world = a_cluster(2)
    new = next_launch(world)
    silent = Condition("Ready", "Unknown", "NodeStatusUnknown", "", NOW - timedelta(days=3))
    world.nodes["ip-10-77-1-9"] = node(
        new,
        name="ip-10-77-1-9",
        uid="stale",
        provider_id=provider_id,
        addresses=(str(instance(new).address), "ip-10-77-1-9"),
        ready=False,
        conditions=(silent,),
        created_at=NOW - timedelta(days=30),
    )
    world.leases["ip-10-77-1-9"] = NOW - timedelta(days=3)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    run_for(world, HOUR)
    assert is_in_service(world, new)
    assert [alert for alert, _ in world.alerts if alert.endswith(new)] == []


def test_a_new_worker_joins_while_the_dead_one_before_it_waits_for_a_volume() -> None:
    world = a_cluster(2)
    new = next_launch(world)
    world.instances[ONE] = replace(world.instances[ONE], address=instance(new).address)
    world.nodes[ONE] = replace(world.nodes[ONE], addresses=(str(instance(new).address), ONE))
    name = name_after_address(world, ONE)
    hanging = {volume: where for volume, where in world.attachments.items() if where == name}
    uid = world.nodes[name].uid
    world.records[ONE] = InstanceRecord(
        ONE, WORKERS, Role.WORKER, name, uid, NOW - timedelta(days=1)
    )
    kill(world, ONE)
    leave_group(world, ONE)
    Drive(world, SETTINGS, next_sweep=world.now, settles=keeping(hanging)).run(HOUR)
    assert is_in_service(world, new)
    assert [alert for alert, _ in world.alerts if alert.endswith(new)] == []


def test_a_stopped_machine_keeps_its_address_and_its_node() -> None:
    world = a_cluster(3, volumes=False)
    name = name_after_address(world, TWO)
    address = world.instances[TWO].address
    kill(world, TWO, state=InstanceState.STOPPED)
    world.instances[TWO] = replace(world.instances[TWO], address=address)
    uid = world.nodes[name].uid
    run_for(world, timedelta(minutes=5))
    assert ("fence", uid) in world.effects
    assert world.violations == []
