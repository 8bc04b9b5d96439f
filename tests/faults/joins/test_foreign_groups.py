"""Tags alone do not make Regrow repair or renew the machines of somebody else's group."""

from dataclasses import replace

import pytest

from functions.domain.objects.resources import JOINS_TAG, Role
from functions.domain.policy.stage_tags import tags_to_heal
from functions.settings import Settings
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.renewals import Renewing, minutes, outdated_cluster
from tests.faults.helpers.unhealthy_workers import cut_off
from tests.model.builders import ONE, REQUIRED_VARIABLES, SETTINGS, WORKERS, profile
from tests.model.worlds import a_cluster, kill, leave_group

BY_ITSELF = {JOINS_TAG: "by-itself"}
NO_RECORD = Settings.from_env(REQUIRED_VARIABLES)


def tagged(settings, tags, *, have_nodes, role=Role.WORKER):
    """Return a cluster whose outdated workers have a profile that is not recorded."""
    scene = outdated_cluster(settings=settings)
    world = scene.world
    group = world.groups[WORKERS]
    tags = {**group.tags, **tags_to_heal(repair=True), **tags}
    world.groups[WORKERS] = replace(group, tags=tags, role=role)
    for one in scene.old[WORKERS]:
        own = {**world.instances[one].tags, "regrow:role": role.value}
        world.instances[one] = replace(world.instances[one], profile=profile("other"), tags=own)
        if not have_nodes:
            world.stuck.add(one)
            del world.nodes[one]
            world.records.pop(one, None)
    if not have_nodes:
        world.pods.clear()
    return Renewing(world, settings)


@pytest.mark.parametrize("settings", [SETTINGS, NO_RECORD], ids=["record", "no record"])
@pytest.mark.parametrize("tags", [{}, BY_ITSELF], ids=["by regrow", "by itself"])
@pytest.mark.parametrize("role", Role)
def test_machines_that_never_had_a_node_are_neither_repaired_nor_renewed(settings, tags, role):
    scene = tagged(settings, tags, have_nodes=False, role=role)
    world = scene.world
    scene.tag(max_age="12h", renew_window="always")
    world.impaired[ONE] = world.now
    scene.request()
    scene.run(minutes(30))
    assert [what for what, whom in world.effects if whom in scene.old[WORKERS]] == []
    assert not world.refreshes
    assert "its Node is not Ready" in scene.renewal.reason
    assert scene.old_left() == scene.old[WORKERS]


def test_workers_that_join_by_themselves_are_renewed_without_any_record():
    scene = tagged(NO_RECORD, BY_ITSELF, have_nodes=True)
    scene.request()
    scene.run_to_rest()
    assert scene.old_left() == []


def seconds_until_healed(settings, tags, fault):
    world = a_cluster(4)
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags_to_heal(repair=True) | tags)
    drive = Drive(world, settings, next_sweep=world.now)
    drive.run(minutes(2))
    began = world.now
    fault(world)
    while ONE in world.nodes:
        assert world.now - began < minutes(20)
        drive.step()
    return (world.now - began).total_seconds()


def terminate(world):
    kill(world, ONE)
    leave_group(world, ONE)


def lose_host(world):
    cut_off(world, ONE)
    world.impaired[ONE] = world.now


@pytest.mark.parametrize("fault", [terminate, lose_host])
@pytest.mark.parametrize("tags", [{}, BY_ITSELF], ids=["by regrow", "by itself"])
def test_a_worker_that_has_joined_heals_as_fast_without_a_record(fault, tags):
    with_record = seconds_until_healed(SETTINGS, tags, fault)
    assert seconds_until_healed(NO_RECORD, tags, fault) == with_record


def test_a_launch_that_never_joins_by_itself_is_still_abandoned():
    scene = tagged(NO_RECORD, BY_ITSELF, have_nodes=True)
    world = scene.world
    scene.new_workers_join = False
    world.stuck |= {f"i-{number:017x}" for number in range(0x100, 0x110)}
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=4)
    scene.run(NO_RECORD.join_deadline + minutes(2))
    assert "abandon launch" in dict(world.effects)
