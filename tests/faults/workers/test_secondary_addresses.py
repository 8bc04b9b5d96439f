"""A Node without a providerID may list only a secondary address of its instance."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.commands import handle
from functions.domain.machine.assess import find_conflict
from functions.domain.machine.facts import Absent
from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.resources import CONTROL_PLANE_LABEL, JOINS_TAG, InstanceState
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.observe import read_facts
from regrow.texts.machine_text import explanation
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, ONE, SETTINGS, TWO, machine, record
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import (
    a_cluster,
    add_worker,
    address_name,
    kill,
    leave_group,
    let_go,
    name_after_address,
    take_over,
)

SECOND = "10.77.200.9"
CUSTOM = "worker-a"
NEW = machine(0x50)
MINUTE = timedelta(minutes=1)


def assign(world, one, address=SECOND):
    instance = world.instances[one]
    world.instances[one] = replace(instance, private_addresses=(instance.address, address))


def at_secondary(*, custom=True):
    """Return a world in which ONE's Node lists only SECOND, and the name of that Node."""
    world = a_cluster(3, volumes=False)
    world.records.clear()
    group = world.group_of(ONE)
    world.groups[group.name] = replace(group, tags={**group.tags, JOINS_TAG: "by-itself"})
    default = name_after_address(world, ONE)
    name = CUSTOM if custom else default
    assign(world, ONE)
    world.nodes[name] = replace(world.nodes.pop(default), name=name, addresses=(SECOND, name))
    world.kubelets[name] = world.kubelets.pop(default)
    world.pods = {pod: name if at == default else at for pod, at in world.pods.items()}
    return world, name


def node_of(world, one=ONE):
    """Return the name of the Node on which the machine's pass and the sweep agree."""
    ports = outside_of(world)
    facts = read_facts(one, CLUSTER, ports, now=world.now)
    swept = read_cluster(ports, CLUSTER, now=world.now).nodes.get(one)
    assert facts.node == (swept or Absent())
    assert find_conflict(facts) is None
    return swept and swept.name


def change(world, name, **fields):
    world.nodes[name] = replace(world.nodes[name], **fields)


@pytest.mark.parametrize("custom", [True, False])
def test_the_worker_is_drained_and_its_node_deleted(custom):
    world, name = at_secondary(custom=custom)
    assert node_of(world) == name
    run_for(world, 2 * MINUTE)
    let_go(world, ONE)
    run_for(world, 10 * MINUTE)
    assert world.instances[ONE].state is InstanceState.TERMINATED
    assert name not in world.nodes
    assert name not in world.pods.values()
    assert not world.violations


def test_a_node_that_is_named_after_its_instance_needs_no_primary_address():
    world = a_cluster(3, volumes=False)
    assign(world, ONE)
    change(world, ONE, provider_id="", addresses=(SECOND,))
    assert node_of(world) == ONE


def not_ready(world):
    change(world, CUSTOM, ready=False)


def older_than_the_launch(world):
    change(world, CUSTOM, created_at=world.instances[ONE].launched_at - MINUTE)


def listed_twice(world):
    world.nodes["b"] = replace(world.nodes[CUSTOM], name="b", uid="b", addresses=(SECOND,))


def with_an_address_of_another_instance(world):
    change(world, CUSTOM, addresses=(SECOND, world.instances[TWO].address))


def recorded_for_another_machine(world):
    world.records[NEW] = record(NEW, node_name=CUSTOM, node_uid=world.nodes[CUSTOM].uid)


def named_after_another_address(world):
    name = "ip-10-77-200-9"
    world.nodes[name] = replace(world.nodes.pop(CUSTOM), name=name)


@pytest.mark.parametrize(
    "doubt",
    [
        not_ready,
        older_than_the_launch,
        listed_twice,
        with_an_address_of_another_instance,
        recorded_for_another_machine,
        named_after_another_address,
    ],
)
def test_a_doubtful_node_is_not_matched_but_named(doubt):
    world, name = at_secondary()
    assert node_of(world) == name
    doubt(world)
    assert node_of(world) is None
    answer = handle({"do": "explain", "machine": ONE}, desk_of(world), SETTINGS, now=world.now)
    text = explanation(answer, installed=True)
    assert text.count(f"lists {SECOND}, which is a secondary address of {ONE}") == 1
    assert "never joined" not in text


def test_a_worker_is_said_never_to_have_joined_only_if_no_node_lists_its_address():
    world, name = at_secondary()
    not_ready(world)

    def subjects():
        answer = handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now)
        return " ".join(alert["subject"] for alert in answer["alerts"])

    assert "lists only a secondary address" in subjects()
    del world.nodes[name]
    assert "never joined" in subjects()


def test_a_worker_keeps_its_own_node_if_a_pod_of_it_has_the_address_of_another_node():
    world, _ = at_secondary()
    world.instances[ONE] = replace(world.instances[ONE], private_addresses=())
    assign(world, TWO)
    assert node_of(world, TWO) == TWO


def test_a_control_plane_is_not_matched_by_a_secondary_address_alone():
    world, name = at_secondary()
    node, instances = world.nodes[name], world.instances.values()
    assert match_nodes([node], instances, (), {}) == {ONE: node}
    assert match_nodes([replace(node, labels={CONTROL_PLANE_LABEL: ""})], instances, (), {}) == {}


def test_a_dead_node_is_deleted_although_a_pod_elsewhere_has_its_address():
    world, name = at_secondary()
    run_for(world, 2 * MINUTE)
    kill(world, ONE)
    assign(world, TWO)
    run_for(world, 10 * MINUTE)
    assert name not in world.nodes
    assert world.nodes[TWO].ready
    assert not world.nodes[TWO].out_of_service


@pytest.mark.parametrize("custom", [True, False])
def test_a_node_that_a_new_machine_has_taken_over_stays_with_its_pods(custom):
    world, name = at_secondary(custom=custom)
    run_for(world, 2 * MINUTE)
    primary = world.instances[ONE].address
    kill(world, ONE)
    leave_group(world, ONE)
    add_worker(world, NEW)
    del world.nodes[NEW]
    world.instances[NEW] = replace(world.instances[NEW], launched_at=world.now + MINUTE)
    if not custom:
        world.instances[NEW] = replace(world.instances[NEW], address=primary)
        assert address_name(world, NEW) == name
    assign(world, NEW, "10.77.200.10")
    world.now += 2 * MINUTE
    take_over(world, name, NEW)
    change(world, name, addresses=("10.77.200.10", name))
    before, pods = world.nodes[name], dict(world.pods)
    run_for(world, 40 * MINUTE)
    assert world.nodes[name] == before
    assert world.pods == pods
