"""What root on one worker reports through its kubelet does not count for other machines."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.volumes import Volume
from functions.domain.disruption.workloads import Workloads
from functions.domain.etcd.members import ETCD, StaticPod
from functions.domain.machine.facts import Absent
from functions.domain.objects.node_selectors import HOSTNAME_LABEL, NodeSelector, Requirement
from functions.domain.objects.resources import CONTROL_PLANE_LABEL, JOINS_TAG
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.observe import read_facts
from tests.faults.helpers.control_planes import FIRST, SECOND, a_death
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, ONE, TWO, WORKERS, machine, not_ready
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, name_after_address

MINUTE = timedelta(minutes=1)


def snapshot_of(world):
    return read_cluster(outside_of(world), CLUSTER, now=world.now)


@pytest.mark.parametrize("labels", [{}, {CONTROL_PLANE_LABEL: ""}])
def test_a_dead_control_plane_is_replaced_although_a_worker_shows_an_etcd_pod(labels):
    world = a_death()
    world.nodes[ONE] = replace(world.nodes[ONE], labels=labels)
    url = f"https://{world.instances[SECOND].address}:2379"
    world.other_static_pods.append(StaticPod(ETCD, ONE, "forged", client_url=url))
    run_for(world, 3 * MINUTE)
    assert ("remove member", FIRST) in world.effects
    assert [member.voter for member in world.etcd.values()] == [True] * 3
    assert world.violations == []


def test_only_the_static_pods_of_workers_are_left_out():
    world = a_cluster(2)
    own = snapshot_of(world).static_pods
    names = (name_after_address(world, ONE), TWO, "added-by-hand")
    world.other_static_pods += [StaticPod(ETCD, name, name, minor="3.5") for name in names]
    assert snapshot_of(world).static_pods == (*own, world.other_static_pods[-1])


def named_after_addresses(*, has_provider_ids, is_recorded=True):
    world = a_cluster(5, volumes=False)
    names = {}
    for one in map(machine, range(1, 6)):
        provider_id = f"aws:///us-east-1a/{one}" if has_provider_ids else ""
        names[one] = name_after_address(world, one, provider_id=provider_id)
    if is_recorded:
        run_for(world, 2 * MINUTE)
    return world, names


def report(world, name, *addresses):
    failure = not_ready(since=world.now - 2 * MINUTE, status="False").conditions
    world.nodes[name] = replace(
        world.nodes[name], addresses=addresses, ready=False, conditions=failure
    )


def rename(world, one, name):
    old = world.nodes.pop(world.records[one].node_name)
    world.nodes = {name: replace(old, name=name), **world.nodes}
    world.kubelets[name] = world.kubelets.pop(old.name)
    world.records[one] = replace(world.records[one], node_name=name)


@pytest.mark.parametrize(("hostile", "neighbour"), [(ONE, TWO), (TWO, ONE)])
@pytest.mark.parametrize(
    ("has_provider_ids", "is_recorded"), [(True, True), (True, False), (False, True)]
)
def test_a_worker_that_reports_a_neighbours_address_counts_once(
    hostile, neighbour, has_provider_ids, is_recorded
):
    world, names = named_after_addresses(has_provider_ids=has_provider_ids, is_recorded=is_recorded)
    report(world, names[hostile], world.instances[neighbour].address)
    snapshot = snapshot_of(world)
    assert snapshot.unhealthy == {hostile}
    assert {one: snapshot.nodes[one].name for one in names} == names
    facts = read_facts(neighbour, CLUSTER, outside_of(world), now=world.now)
    assert facts.node == world.nodes[names[neighbour]]


def test_a_worker_without_a_record_cannot_replace_a_neighbours_node_by_its_provider_id():
    world, names = named_after_addresses(has_provider_ids=False)
    del world.records[ONE]
    report(world, names[ONE], world.instances[TWO].address)
    world.nodes[names[ONE]] = replace(world.nodes[names[ONE]], provider_id=f"aws:////{TWO}")
    assert snapshot_of(world).nodes[TWO].name == names[TWO]


@pytest.mark.parametrize("has_provider_ids", [True, False])
@pytest.mark.parametrize("host_name", ["ip-10-77-1-1", "fixed", "ip-10-77-9-9"])
def test_a_new_machine_takes_over_a_node_unless_that_has_another_machines_host_name(
    has_provider_ids, host_name
):
    world, names = named_after_addresses(has_provider_ids=has_provider_ids)
    del world.records[TWO], world.nodes[names[TWO]]
    rename(world, ONE, host_name)
    report(world, host_name, world.instances[TWO].address)
    expected = Absent() if host_name == names[ONE] else world.nodes[host_name]
    assert snapshot_of(world).nodes.get(TWO, Absent()) == expected
    assert read_facts(TWO, CLUSTER, outside_of(world), now=world.now).node == expected


@pytest.mark.parametrize("is_ready", [True, False])
def test_a_worker_with_a_fixed_host_name_does_not_stand_in_for_a_neighbour(is_ready):
    world, names = named_after_addresses(has_provider_ids=False)
    rename(world, ONE, "fixed")
    report(world, "fixed", world.instances[TWO].address)
    if not is_ready:
        report(world, names[TWO], world.instances[TWO].address)
    nodes = snapshot_of(world).nodes
    assert (nodes[ONE].name, nodes[TWO].name) == ("fixed", names[TWO])


def test_a_machine_gets_the_node_of_its_own_host_name_although_a_worker_claimed_it_first():
    world, names = named_after_addresses(has_provider_ids=False)
    group = world.groups[WORKERS]
    world.groups[WORKERS] = replace(group, tags={**group.tags, JOINS_TAG: "by-itself"})
    rename(world, ONE, "fixed")
    late = world.nodes.pop(names[TWO])
    del world.records[TWO]
    world.stuck.add(TWO)
    world.instances[TWO] = replace(world.instances[TWO], launched_at=world.now)
    world.nodes["fixed"] = replace(world.nodes["fixed"], addresses=(world.instances[TWO].address,))
    run_for(world, 2 * MINUTE)
    world.nodes[names[TWO]] = replace(late, created_at=world.now)
    run_for(world, 3 * MINUTE)
    assert snapshot_of(world).nodes[TWO].name == names[TWO]


def test_an_honest_node_that_is_named_after_a_former_address_keeps_its_machine():
    world, names = named_after_addresses(has_provider_ids=False)
    rename(world, TWO, "two")
    rename(world, ONE, names[TWO])
    del world.records[ONE], world.records[TWO]
    nodes = snapshot_of(world).nodes
    assert (nodes[ONE].name, nodes[TWO].name) == (names[TWO], "two")


def test_a_machine_that_joined_again_under_another_name_keeps_its_new_node():
    world, names = named_after_addresses(has_provider_ids=False)
    old = world.nodes[names[ONE]]
    world.nodes = {"anew": replace(old, name="anew", uid="another"), **world.nodes}
    report(world, old.name, *old.addresses)
    assert snapshot_of(world).nodes[ONE].name == "anew"


def test_a_worker_with_a_neighbours_host_name_label_has_no_copy_of_its_local_volume():
    def has_only_copy(label, value):
        world = a_cluster(2)
        for one in (ONE, TWO):
            labels = {HOSTNAME_LABEL: one, label: value}
            world.nodes[one] = replace(world.nodes[one], labels=labels)
        affinity = NodeSelector(((Requirement(label, "In", (value,)),),))
        workloads = Workloads(snapshot_of(world).workers, {}, volumes=(Volume("a/b", affinity),))
        return workloads.has_local_volumes(world.nodes[TWO])

    assert has_only_copy(HOSTNAME_LABEL, TWO)
    assert not has_only_copy("example.com/rack", "a")
