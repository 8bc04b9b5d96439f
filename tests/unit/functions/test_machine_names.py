"""A machine may be named by its id, its Node or an address, but never by a name that two have."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.commands import handle
from functions.admin.machine_names import find_machine
from functions.domain.machine.facts import InstanceRecord
from functions.domain.objects.resources import GROUP_TAG, Role
from functions.errors import PermanentError, RefusedError, RetryableError
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, TWO, WORKERS, instance, machine, node
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import a_cluster, kill, name_after_address

NODE = "ip-10-77-1-2"
OLD = machine(0x77)
CHANGES: list[dict[str, object]] = [
    {"do": "replace", "machine": NODE},
    {"do": "drill", "machine": NODE},
    {"do": "admit", "machine": NODE},
    {"do": "pause", "of": NODE, "minutes": 5, "reason": "x"},
    {"do": "resume", "of": NODE},
]


@pytest.fixture
def world():
    world = a_cluster(3)
    name_after_address(world, TWO, provider_id=f"aws:///us-east-1a/{TWO}")
    world.instances[TWO] = replace(
        world.instances[TWO],
        private_dns_name=f"{NODE}.ec2.internal",
        ipv6_addresses=("2001:db8::2",),
    )
    return world


def ask(world, **request):
    return handle(request, desk_of(world), SETTINGS, now=NOW)


def record(one, node_name=NODE):
    return InstanceRecord(one, WORKERS, Role.WORKER, node_name, "old", NOW - timedelta(days=90))


def without(world, service):
    def no_answer(call):
        if call.service == service:
            raise RetryableError(f"{service} does not answer")

    world.before = no_answer


@pytest.mark.parametrize(
    "name",
    [
        f"node/{TWO}",
        NODE,
        f"node/{NODE}",
        f"{NODE}.ec2.internal",
        f"{NODE.upper()}.ec2.internal.",
        "10.77.1.2",
        "2001:0db8:0:0:0:0:0:2",
    ],
)
def test_each_name_of_a_machine_gives_its_id(world, name):
    assert ask(world, do="explain", machine=name)["machine"] == TWO


def test_each_request_takes_the_name_of_a_node(world):
    assert ask(world, do="report", machine=NODE)["machine"] == TWO
    assert ask(world, do="drill", machine=NODE, dry_run=True)["machine"] == TWO
    assert ask(world, do="pause", of=NODE, minutes=5, reason="x")["of"] == TWO
    assert list(world.pauses) == [TWO]
    assert ask(world, do="resume", of=NODE)["of"] == TWO
    with pytest.raises(RefusedError, match=f"{TWO} is in the group"):
        ask(world, do="admit", machine=NODE)
    assert ask(world, do="replace", machine=NODE)["machine"] == TWO


@pytest.mark.parametrize("name", ["ip-10-77-1", "10.77.1.20", f"{NODE}.eu-west-1.compute.internal"])
def test_a_similar_name_is_not_taken(world, name):
    with pytest.raises(PermanentError, match="knows no machine of drill"):
        ask(world, do="replace", machine=name)


def test_the_same_address_in_another_vpc_does_not_count(world):
    world.instances[OLD] = instance(OLD, address="10.77.1.2", tags={}, vpc="vpc-other")
    assert ask(world, do="replace", machine="10.77.1.2")["machine"] == TWO


def test_a_member_without_the_tag_and_without_a_node_is_found_by_its_address(world):
    world.instances[ONE] = replace(world.instances[ONE], tags={GROUP_TAG: WORKERS})
    del world.nodes[ONE]
    assert ask(world, do="report", machine="10.77.1.1")["machine"] == ONE


def test_a_node_that_regrow_does_not_manage_is_explained_as_such(world):
    world.instances[OLD] = instance(OLD, tags={})
    world.nodes["of-karpenter"] = node(OLD, name="of-karpenter")
    assert ask(world, do="explain", machine="of-karpenter")["verdict"] == "unmanaged"


@pytest.mark.parametrize("name", ["ip-10-77-9-9.ec2.internal", "ip-10-77-9-9", "10.77.9.9"])
def test_a_machine_that_has_ended_is_found_by_its_recorded_node(world, name):
    world.ended[OLD] = record(OLD, "ip-10-77-9-9.ec2.internal")
    assert ask(world, do="report", machine=name)["machine"] == OLD


@pytest.mark.parametrize("request_", [*CHANGES, {"do": "report", "machine": "10.77.1.2"}])
def test_a_name_that_passed_to_a_new_machine_is_refused_with_both(world, request_):
    world.ended[OLD] = record(OLD)
    with pytest.raises(RefusedError, match=rf"several .* {TWO} \(running, .*; {OLD} \(ended 2026"):
        ask(world, **request_)
    assert (world.effects, world.pauses) == ([], {})


def test_the_node_of_a_dead_machine_does_not_name_the_heir_of_its_address(world):
    kill(world, TWO)
    world.instances[ONE] = replace(world.instances[ONE], address="10.77.1.2")
    with pytest.raises(RefusedError, match=f"{ONE} .*{TWO} .terminated"):
        ask(world, do="replace", machine="10.77.1.2")


def test_a_namesake_that_ended_long_ago_counts_only_if_no_other_has_the_name(world):
    def ended(**_):
        return [(record(OLD), NOW - timedelta(days=8))]

    assert find_machine(NODE, outside_of(world), CLUSTER, now=NOW, ended=ended) == TWO
    del world.instances[TWO], world.nodes[NODE]
    assert find_machine(NODE, outside_of(world), CLUSTER, now=NOW, ended=ended) == OLD


@pytest.mark.parametrize("service", ["ec2", "kubernetes", "table"])
def test_after_a_failed_lookup_nothing_is_changed_and_no_machine_is_denied(world, service):
    without(world, service)
    unknown: dict[str, object] = {"do": "explain", "machine": "worker-9"}
    for request in [*CHANGES, unknown]:
        with pytest.raises(RetryableError, match=f"cannot be looked up now: {service} does not"):
            ask(world, **request)
    assert (world.effects, world.pauses) == ([], {})


@pytest.mark.parametrize("service", ["ec2", "kubernetes"])
def test_reading_by_name_and_pausing_by_id_work_during_an_outage(world, service):
    without(world, service)
    assert ask(world, do="report", machine=NODE)["machine"] == TWO
    ask(world, do="pause", of=f"node/{TWO}", minutes=5, reason="x")
    assert list(world.pauses) == [TWO]


def test_a_group_wins_over_a_node_of_its_name(world):
    world.nodes[WORKERS] = replace(world.nodes.pop(ONE), name=WORKERS)
    assert ask(world, do="resume", of=WORKERS)["of"] == WORKERS
    assert ask(world, do="resume", of=f"node/{WORKERS}")["of"] == ONE
