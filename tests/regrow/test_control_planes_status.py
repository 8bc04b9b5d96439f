"""What the installed functions show about control planes that join by their own script."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from functions.domain.objects.resources import JOINS_TAG, MODE_TAG, InstanceId
from functions.domain.policy.policy import Mode, Protection, RestoreMode
from functions.settings import Settings
from tests.faults.helpers.protected import HEAL, Protected
from tests.faults.helpers.restores import THIRD
from tests.integration.functions.answering import Server
from tests.model.builders import SETTINGS, WORKERS, group
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, name_after_address
from tests.regrow.installed import run, serve


def installed(protection: Protection) -> Settings:
    policy = replace(
        SETTINGS.policy, mode=Mode.BY_GROUP, protection=protection, restore=RestoreMode.ASK
    )
    return replace(SETTINGS, api_server="https://10.0.0.10:6443", policy=policy)


def own_cluster(*, healed: bool = False) -> tuple[World, list[InstanceId]]:
    world = a_cluster(control_planes=3)
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={MODE_TAG: "observe"})
    tags = {JOINS_TAG: "by-itself", MODE_TAG: "heal" if healed else "observe"}
    group = replace(world.groups[CONTROL_PLANES], api_target_group=None, tags=tags)
    world.groups[CONTROL_PLANES] = group
    return world, [member.id for member in group.members]


def without_tags() -> tuple[World, list[InstanceId]]:
    world, machines = own_cluster()
    del world.groups[CONTROL_PLANES]
    for machine in machines:
        world.instances[machine] = replace(world.instances[machine], tags={})
    return world, machines


def rows(text: str) -> list[list[str]]:
    return [line.split() for line in text.splitlines()]


def test_control_planes_without_provider_id_stay_in_the_status(functions: Server) -> None:
    world, machines = without_tags()
    nodes = [name_after_address(world, machine) for machine in machines]
    world.host_names.update(zip(machines, nodes, strict=True))
    serve(functions, world, installed(Protection.OFF))
    result = run("status")
    assert result.exit_code == 0, result.output
    for machine, node in zip(machines, nodes, strict=True):
        assert [machine, "us-east-1a", node, "Ready", "Ready"] in rows(result.stdout)
    assert "takes no snapshots of etcd. To let it: regrow protect" in result.stdout
    assert "To let it read and save etcd: regrow protect" in run("etcd").stderr


def test_a_machine_in_another_vpc_is_not_taken_for_a_control_plane(functions: Server) -> None:
    world, machines = without_tags()
    name_after_address(world, machines[0])
    name_after_address(world, machines[1])
    for machine, instance in world.instances.items():
        vpc = "vpc-other" if machine == machines[0] else "vpc-own"
        world.instances[machine] = replace(instance, vpc=vpc)
    serve(functions, world, installed(Protection.OFF))
    planes = json.loads(run("status", "-o", "json").stdout)["control_planes"]
    assert {one["machine"] for one in planes["machines"]} == {None, *machines[1:]}


def test_a_dead_control_plane_is_left_to_the_operator(functions: Server) -> None:
    world, machines = without_tags()
    kill(world, machines[0])
    serve(functions, world, installed(Protection.OFF))
    result = run("status")
    assert result.exit_code == 1
    assert f"Control plane {machines[0]} is not Ready. Regrow leaves it to you." in result.stdout
    assert "No control plane may fail" in result.stdout
    assert "etcd was not read" not in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protection", "is_tagged", "stage"),
    [
        (Protection.SAVE, False, "save"),
        (Protection.SAVE, True, "save"),
        (Protection.HEAL, False, "save"),
        (Protection.HEAL, True, "heal"),
    ],
)
def test_the_stage_needs_the_setting_and_the_tag(
    functions: Server, protection: Protection, is_tagged: bool, stage: str
) -> None:
    world, machines = own_cluster(healed=is_tagged)
    serve(functions, world, installed(protection))
    assert json.loads(run("status", "-o", "json").stdout)["control_planes"]["stage"] == stage
    shown = run("status").stdout
    assert "1 control plane may fail before etcd loses its quorum, judging by its members" in shown
    assert ("snapshots on, healing off" in shown) == (stage == "save")
    assert ("regrow heal control-planes" in shown) == (stage == "save")
    replaced = run("replace", machines[0], "--dry-run")
    assert ("Regrow only observes" in replaced.output) == (stage == "save")


def test_after_the_undo_regrow_forgets_the_control_planes(functions: Server) -> None:
    cluster = Protected.at(HEAL)
    cluster.lose(THIRD)
    cluster.until(cluster.is_whole)
    world = cluster.world
    for member in world.groups.pop(CONTROL_PLANES).members:
        world.instances[member.id] = replace(world.instances[member.id], tags={})
    world.groups[WORKERS] = group(desired=0)
    serve(functions, world, installed(Protection.OFF))
    result = run("status", "-o", "json")
    status = json.loads(result.stdout)
    assert (status["machines"], status["control_planes"]["stage"]) == ([], "look")
    assert result.exit_code == 0, run("status").output


def test_etcd_promises_a_restore_only_from_a_survivor_and_by_command(functions: Server) -> None:
    world, _ = own_cluster()
    world.disks.initialised_by = None
    serve(functions, world, installed(Protection.SAVE))
    shown = [" ".join(row) for row in rows(run("etcd").stdout)]
    assert "restore from a survivor possible" in shown
    assert any(row.startswith("restore from a snapshot not possible: only by") for row in shown)
    assert "restore by itself nothing; Regrow waits for `regrow restore" in "\n".join(shown)
    assert "cluster file" not in " ".join(shown)


def test_a_created_cluster_gets_no_second_list(functions: Server) -> None:
    serve(functions, a_cluster(control_planes=3))
    assert json.loads(run("status", "-o", "json").stdout)["control_planes"] is None
