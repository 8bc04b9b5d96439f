"""A hung machine that no successor could stand for is rebooted, and holds up no other repair."""

from dataclasses import replace

import pytest

from functions.domain.policy.repair_policy import RepairAction
from functions.errors import RetryableError
from functions.settings import Settings
from tests.faults.helpers.databases import add_local_pod, alert
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.faults.helpers.unhealthy_workers import cut_off
from tests.model.builders import ENVIRONMENT, ONE, SETTINGS, TWO, WORKERS
from tests.model.worlds import CONTROL_PLANE, a_cluster


def started(settings=SETTINGS, *, has_database=True, control_planes=1):
    world = a_cluster(3, pods_each=0, volumes=False, control_planes=control_planes)
    if has_database:
        add_local_pod(world, "db-0", ONE)
    scene = Cluster(world, Drive(world, settings, next_sweep=world.now))
    scene.run(MINUTE)
    return scene, world


def hang(world, one):
    cut_off(world, one)
    world.impaired[one] = world.now + MINUTE


def repairs(world, one):
    return [what for what, whom in world.effects if whom == one and what in ("reboot", "replace")]


def fail(world, method, until):
    def before(call):
        if call.method == method and world.now < until:
            raise RetryableError("504")

    world.before = before


@pytest.mark.parametrize("obstacle", ["protection", "Launch", "Terminate", "unread pods"])
def test_what_delays_a_replacement_does_not_delay_the_reboot(obstacle):
    scene, world = started()
    if obstacle == "protection":
        members = [replace(one, scale_in_protected=True) for one in world.groups[WORKERS].members]
        change_group(scene, WORKERS, members=tuple(members))
    elif obstacle == "unread pods":
        fail(world, "pods_on", world.now + 60 * MINUTE)
    else:
        change_group(scene, WORKERS, suspended_processes=frozenset({obstacle}))
    hang(world, ONE)
    scene.run(6 * MINUTE)
    assert repairs(world, ONE) == ["reboot"]


def test_the_alert_about_a_protected_worker_names_its_volume():
    scene, world = started()
    members = [replace(one, scale_in_protected=True) for one in world.groups[WORKERS].members]
    change_group(scene, WORKERS, members=tuple(members))
    hang(world, ONE)
    scene.run(15 * MINUTE)
    assert "db/data-db-0" in alert(world, "repair-exhausted")


@pytest.mark.parametrize(("has_address", "repair"), [(True, "reboot"), (False, "replace")])
def test_the_control_plane_with_the_address_of_the_api_is_rebooted(has_address, repair):
    address = a_cluster().instances[CONTROL_PLANE].address if has_address else "api.example.org"
    settings = Settings.from_env(ENVIRONMENT | {"REGROW_JOIN_SERVER": f"https://{address}:6443"})
    scene, world = started(settings, has_database=False, control_planes=3)
    hang(world, CONTROL_PLANE)
    world.mended_by[CONTROL_PLANE] = RepairAction.REBOOT
    scene.run(6 * MINUTE)
    assert repairs(world, CONTROL_PLANE) == [repair]


def test_a_minute_without_the_list_of_volumes_only_delays_the_replacement():
    scene, world = started(has_database=False)
    fail(world, "volumes", world.now + 4 * MINUTE)
    hang(world, ONE)
    scene.run(4.5 * MINUTE)
    assert repairs(world, ONE) == ["replace"]


@pytest.mark.parametrize(("minutes_later", "expected"), [(20, ["replace"]), (4, [])])
def test_a_kept_worker_stops_only_the_repair_of_one_that_may_share_its_cause(
    minutes_later, expected
):
    scene, world = started()
    hang(world, ONE)
    scene.run(minutes_later * MINUTE)
    hang(world, TWO)
    scene.run(20 * MINUTE)
    assert (repairs(world, ONE), repairs(world, TWO)) == (["reboot"], expected)
