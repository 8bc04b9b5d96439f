"""The operator provisions a machine outside any Auto Scaling group.

Regrow watches it, drains it and cleans up after it, but never terminates or replaces it.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from functions.admin.commands import handle
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG, InstanceId, InstanceState, Pod
from functions.domain.policy.repair_policy import RepairAction
from functions.errors import RefusedError, RetryableError
from functions.sweep.sweep import run_sweep
from tests.faults.helpers.driving import run_for, run_to_end
from tests.model.builders import CLUSTER, SETTINGS, instance, machine, node
from tests.model.fakes import desk_of, outside_of
from tests.model.world import Call, World
from tests.model.worlds import API_TARGET_GROUP, CONTROL_PLANES, a_cluster, interrupt

REQUEST = json.loads((Path(__file__).parents[3] / "events" / "admit.json").read_text())
OWN = InstanceId(REQUEST["machine"])
TAGS = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}


def with_own(*, joined: bool = True, **changes: Any) -> World:
    """Return a cluster with an additional worker that belongs to no group.

    With `joined`, that worker joined long ago and runs a pod.
    """
    world = a_cluster()
    world.instances[OWN] = instance(OWN, **({"tags": TAGS} | changes))
    if joined:
        world.nodes[OWN] = node(OWN)
        world.pods[Pod("default", "web-own", "uid-of-web-own", finished=False)] = OWN
    return world


def admit(world: World, one: InstanceId = OWN) -> dict[str, Any]:
    return handle(REQUEST | {"machine": one}, desk_of(world), SETTINGS, now=world.now)


def of_own(world: World) -> list[str]:
    return [what for what, whom in world.effects if whom == OWN]


def test_a_healthy_machine_without_a_group_is_only_recorded() -> None:
    world = with_own()
    run_for(world, timedelta(minutes=5))
    assert (world.effects, world.alerts, world.violations) == ([], [], [])
    assert OWN in world.records


@pytest.mark.parametrize("forgotten", [False, True])
def test_a_dead_machine_without_a_group_is_cleaned_up_and_reported_as_not_replaced(
    forgotten: bool,
) -> None:
    world = with_own()
    run_for(world, timedelta(minutes=15))
    world.instances[OWN] = replace(
        world.instances[OWN], state=InstanceState.TERMINATED, address=None
    )
    world.nodes[OWN] = replace(world.nodes[OWN], ready=False)
    if forgotten:
        del world.instances[OWN]
    world.passes.append(ReconcileRequest(OWN, "it died"))
    run_to_end(world)
    assert OWN not in world.nodes
    assert OWN not in world.pods.values()
    assert (world.cases, world.places, world.violations) == ({}, {}, [])
    assert [alert for alert, _ in world.alerts] == [f"not-replaced {OWN}"]


def test_a_machine_without_a_group_is_drained_before_a_spot_interruption() -> None:
    world = with_own()
    notice = interrupt(world, OWN)
    world.passes.append(ReconcileRequest(OWN, "Spot", notice=notice))
    run_for(world, timedelta(minutes=1))
    assert OWN not in world.pods.values()
    assert world.nodes[OWN].unschedulable
    assert world.violations == []


def test_the_silent_kubelet_of_a_machine_without_a_group_is_restarted_and_reported() -> None:
    world = with_own()
    world.silent[OWN] = world.now
    run_for(world, timedelta(minutes=30))
    assert [one.action for one in world.repair_records[OWN].attempts] == [RepairAction.RESTART]
    assert not {"reboot", "replace"} & {what for what, _ in world.effects}
    ((alert, text),) = world.alerts
    assert alert == f"repair-exhausted {OWN}"
    assert "it is in no group, and nothing would replace it" in text
    assert "regrow replace" not in text


def test_a_machine_without_a_group_joins_only_if_the_operator_admits_it() -> None:
    world = with_own(joined=False)
    run_for(world, timedelta(minutes=5))
    assert (of_own(world), OWN in world.nodes) == ([], False)

    assert admit(world)["did"] == "admit"
    run_to_end(world)
    assert OWN in world.nodes
    assert of_own(world)[0] == "mint"
    assert "revoke" in of_own(world)
    assert (world.alerts, world.violations) == ([], [])

    with pytest.raises(RefusedError, match="there is already a Node"):
        admit(world)
    del world.nodes[OWN]
    with pytest.raises(RefusedError, match="has already had its token"):
        admit(world)


def test_the_sweep_finds_an_admitted_machine_whose_reconcile_request_was_lost() -> None:
    world = with_own(joined=False)
    admit(world)
    world.passes.clear()
    run_for(world, timedelta(minutes=3))
    assert OWN in world.nodes


def test_an_admitted_machine_that_never_joins_is_reported_and_keeps_running() -> None:
    world = with_own(joined=False)
    world.stuck.add(OWN)
    admit(world)
    run_for(world, timedelta(minutes=15))
    assert [alert for alert, _ in world.alerts] == [f"launch-failed {OWN}"]
    assert not world.joins[OWN].is_open
    assert world.instances[OWN].state is InstanceState.RUNNING


def test_an_admitted_machine_that_gets_no_token_is_reported_once() -> None:
    def refuse(call: Call) -> None:
        if call.method == "mint":
            raise RetryableError("the minter does not answer")

    world = with_own(joined=False)
    world.before = refuse
    admit(world)
    run_for(world, timedelta(hours=2))
    subjects = [alert for alert, _ in world.alerts]
    assert subjects.count(f"launch-failed {OWN}") == 1
    assert set(subjects) == {f"launch-failed {OWN}", f"keeps-failing {OWN}"}
    found = run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert OWN not in [request.instance for request in found.requests]


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"tags": {}}, "not tagged as a worker of this cluster"),
        ({"tags": {**TAGS, CLUSTER_TAG: "another"}}, "not tagged as a worker of this cluster"),
        ({"tags": {**TAGS, ROLE_TAG: "control-plane"}}, "not tagged as a worker of this cluster"),
        ({"state": InstanceState.STOPPED}, "does not run; EC2: stopped"),
        ({"state": InstanceState.TERMINATED}, "does not run; EC2: terminated"),
    ],
)
def test_only_running_workers_of_the_cluster_can_be_admitted(
    changes: dict[str, Any], why: str
) -> None:
    world = with_own(joined=False, **changes)
    with pytest.raises(RefusedError, match=why):
        admit(world)
    assert world.invitations == {}


def test_a_machine_in_a_group_cannot_be_admitted() -> None:
    world = with_own()
    with pytest.raises(RefusedError, match="is in the group"):
        admit(world, machine(1))
    with pytest.raises(RefusedError, match="EC2 does not know"):
        admit(world, machine(0x999))


def test_the_etcd_member_of_a_dead_control_plane_without_a_group_is_removed() -> None:
    world = a_cluster(control_planes=3)
    own = machine(0xC2)
    ours = world.groups[CONTROL_PLANES]
    members = tuple(one for one in ours.members if one.id != own)
    world.groups[CONTROL_PLANES] = replace(ours, members=members, desired=2)
    world.instances[own] = instance(own, tags={**TAGS, ROLE_TAG: "control-plane"})
    world.targets.discard((own, API_TARGET_GROUP))
    run_for(world, timedelta(minutes=2))
    assert (world.effects, world.alerts) == ([], [])

    world.instances[own] = replace(
        world.instances[own], state=InstanceState.TERMINATED, address=None
    )
    world.nodes[own] = replace(world.nodes[own], ready=False)
    world.passes.append(ReconcileRequest(own, "it died"))
    run_to_end(world)
    assert own not in [member.name for member in world.etcd.values()]
    assert own not in world.nodes
    assert (len(world.etcd), world.violations) == (2, [])
    assert [alert for alert, _ in world.alerts] == [f"not-replaced {own}"]


def test_a_stopped_machine_without_a_group_is_cleaned_up_once_and_then_left_alone() -> None:
    world = with_own()
    run_for(world, timedelta(minutes=5))
    world.instances[OWN] = replace(world.instances[OWN], state=InstanceState.STOPPED)
    world.nodes[OWN] = replace(world.nodes[OWN], ready=False)
    run_for(world, timedelta(minutes=10))
    assert OWN not in world.pods.values()
    run_for(world, timedelta(hours=2))
    found = run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert ([request.instance for request in found.requests], found.stuck) == ([], ())
    assert (world.alerts, world.violations) == ([], [])
