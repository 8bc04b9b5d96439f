"""In a cluster with IPv6, Nodes report only IPv6 addresses. Regrow finds their instances too."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.clients.ec2 import Ec2Client
from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import Absent
from functions.reconcile.observe import read_facts
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, NOW, ONE, facts, instance, machine, node
from tests.model.fakes import outside_of
from tests.model.world import World
from tests.model.worlds import (
    a_cluster,
    add_worker,
    kill,
    leave_group,
    name_after_address,
    take_over,
)

NEW = machine(0x50)
SIX = "2600:1f18:24d:ea00::7"


@pytest.fixture
def world() -> World:
    """Return a world in which ONE is dead and NEW has taken over its Node.

    The Node reports the IPv6 address of NEW.
    """
    world = a_cluster(3, volumes=False)
    name = name_after_address(world, ONE)
    # Regrow records ONE with this Node.
    run_for(world, timedelta(minutes=2))
    kill(world, ONE)
    leave_group(world, ONE)
    add_worker(world, NEW)
    del world.nodes[NEW]
    world.instances[NEW] = replace(
        world.instances[NEW], launched_at=world.now, ipv6_addresses=(SIX,)
    )
    world.now += timedelta(minutes=1)
    take_over(world, name, NEW)
    world.nodes[name] = replace(world.nodes[name], addresses=(SIX, name))
    return world


def test_a_node_that_a_new_machine_has_taken_over_stays_with_its_pods(world: World) -> None:
    (name,) = (name for name, user in world.kubelets.items() if user == NEW)
    before, pods = world.nodes[name], dict(world.pods)
    run_for(world, timedelta(hours=1))
    assert world.nodes[name] == before
    assert world.pods == pods
    assert world.records[NEW].node_name == name
    assert (world.alerts, world.violations) == ([], [])


def test_a_dead_machine_does_not_have_the_node_that_a_new_one_has_taken_over(world: World) -> None:
    assert read_facts(ONE, CLUSTER, outside_of(world), now=world.now).node == Absent()


def test_a_node_without_provider_id_is_compared_by_its_ipv6_address() -> None:
    there = node(provider_id="", addresses=(SIX, ONE))
    assert assess(facts(instance=instance(ipv6_addresses=(SIX,)), node=there)).kind is (
        VerdictKind.HEALTHY
    )
    assert assess(facts(instance=instance(), node=there)).has_conflicting_data


def test_an_instance_is_found_by_the_ipv6_address_of_any_interface() -> None:
    raw = {
        "InstanceId": ONE,
        "State": {"Name": "running"},
        "LaunchTime": NOW,
        "NetworkInterfaces": [{"Ipv6Addresses": [{"Ipv6Address": SIX}]}],
    }

    class Client:
        """A fake EC2 client with one instance. It filters by the addresses of all interfaces."""

        def get_paginator(self, _name: str) -> Client:
            return self

        def paginate(self, *, Filters: Any, **_: Any) -> list[dict[str, Any]]:  # noqa: N803
            (wanted,) = Filters
            assert wanted["Name"] == "network-interface.ipv6-addresses.ipv6-address"
            return [{"Reservations": [{"Instances": [raw] if SIX in wanted["Values"] else []}]}]

    assert [found.id for found in Ec2Client(Client()).at_addresses(["a-host-name", SIX])] == [ONE]
    assert Ec2Client(Client()).at_addresses(["2600:1f18:24d:ea00::8"]) == ()
