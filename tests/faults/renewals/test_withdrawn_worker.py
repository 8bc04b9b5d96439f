"""A new worker that a stopped renewal cannot withdraw does not end with its launch hook."""

from dataclasses import replace

import pytest

from functions.errors import ConfigurationError
from tests.faults.helpers.databases import NODE_LABEL, add_pod, add_volume, alert
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.renewals import minutes, outdated_cluster, with_held_worker
from tests.model.builders import WAITS_FOR_PDBS, WORKERS

pytestmark = pytest.mark.slow


def withdrawn(kept_by, max_size):
    scene = with_held_worker(outdated_cluster(settings=WAITS_FOR_PDBS))
    change_group(scene, WORKERS, max_size=max_size)
    (new,) = scene.held()
    if kept_by == "a PDB":
        scene.world.budgeted.add(add_pod(scene.world, "db-0", new).name)
    else:
        add_volume(scene.world, "data", NODE_LABEL, new)
        scene.world.may_read_volumes = kept_by == "a volume"
    scene.request(stop=True)
    scene.run(minutes(58))
    assert scene.held() == [new]
    return scene, new


@pytest.mark.parametrize("kept_by", ["a PDB", "a volume", "unread volumes"])
def test_after_an_hour_it_enters_service_in_a_larger_group(kept_by):
    scene, new = withdrawn(kept_by, max_size=4)
    old = scene.old_left()
    scene.run(minutes(6))
    world, group = scene.world, scene.world.groups[WORKERS]
    assert (group.desired, group.in_service, scene.old_left()) == (4, 4, old)
    assert not world.nodes[new].unschedulable
    assert f"--instance-id {new}" in alert(world, "worker-kept")


@pytest.mark.parametrize(
    ("kept_by", "last_step"), [("a PDB", "delete pod"), ("a volume", "snapshot disks")]
)
def test_without_room_its_pods_get_their_grace_period_and_its_disks_are_saved(kept_by, last_step):
    scene, new = withdrawn(kept_by, max_size=3)
    scene.run(minutes(15))
    steps = [what for what, _ in scene.world.effects if what in (last_step, "abandon launch")]
    assert steps == [last_step, "abandon launch"]
    assert (scene.world.member(new), scene.world.groups[WORKERS].desired) == (None, 3)


def test_if_the_group_cannot_be_enlarged_its_disks_are_saved_before_the_hook_ends():
    scene, new = withdrawn("a volume", max_size=4)

    def deny(call):
        if call.method == "set_desired_capacity":
            raise ConfigurationError("AccessDenied")

    scene.world.before = deny
    scene.run(minutes(35))
    assert (scene.world.member(new), len(scene.world.disk_snapshots)) == (None, 1)


@pytest.mark.parametrize("has_data", [True, False])
def test_a_held_worker_that_fails_is_abandoned_only_without_data(has_data):
    scene = with_held_worker(outdated_cluster())
    world, (new,) = scene.world, scene.held()
    if has_data:
        add_volume(world, "data", NODE_LABEL, new)
    world.silent[new], world.nodes[new] = world.now, replace(world.nodes[new], ready=False)
    scene.run(minutes(20))
    assert (world.member(new) is not None) is has_data
