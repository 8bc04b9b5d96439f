"""Repairs and the return from standby pass the gate. Stranded volumes are reported."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import NO_SCALE_DOWN_ANNOTATION, Taint
from functions.domain.policy.repair_policy import (
    REPAIR_IMPAIRED_TAG,
    REPAIR_SILENT_TAG,
    RepairAction,
)
from functions.errors import RetryableError
from tests.faults.helpers.databases import (
    NODE_LABEL,
    ZONE_LABEL,
    add_local_pod,
    add_pod,
    add_volume,
    alert,
)
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import alerts_in_status, come_back_after, command
from tests.faults.helpers.renewals import IMAGE, NEW
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.faults.helpers.unhealthy_workers import AT_ONCE, GPU, Faulty, rungs
from tests.faults.helpers.zones import A, B, replaced_elsewhere, zone_returns
from tests.model.builders import ONE, SETTINGS, TWO, WORKERS
from tests.model.world import NO_NODE
from tests.model.worlds import CONTROL_PLANE, a_cluster, serve

REPAIR = {REPAIR_SILENT_TAG: "reboot=120 replace", REPAIR_IMPAIRED_TAG: "replace"}
REPLACE = {f"regrow:condition:{GPU}": "after=0 replace"}


def cluster(tags=REPAIR):
    world = a_cluster(3, pods_each=0, volumes=False)
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags)
    return Cluster(world, Drive(world, SETTINGS, next_sweep=world.now))


def with_silent_database(tags=REPAIR):
    scene = cluster(tags)
    add_local_pod(scene.world, "db-0", ONE)
    add_pod(scene.world, "queue-0", ONE, "ebs")
    scene.world.silent[ONE] = scene.world.now
    return scene


def fail_to_list_volumes(call):
    if call.method == "volumes":
        raise RetryableError("Kubernetes failed to list PersistentVolumes: 504")


# A machine that is down


def test_a_silent_worker_with_a_local_volume_is_rebooted_but_not_replaced():
    scene = with_silent_database()
    scene.run(20 * MINUTE)
    assert rungs(scene.world) == ["reboot"]
    text = alert(scene.world, "repair-exhausted")
    for said in ("db/data-db-0", "db/ebs wait", f"regrow replace {ONE}"):
        assert said in text
    assert "repair-exhausted" in alerts_in_status(scene)
    assert "db/data-db-0" in str(command(scene, do="explain", machine=ONE))


def with_failed_checks(*, has_local_volume=True):
    scene = with_silent_database()
    scene.world.impaired[ONE] = scene.world.now
    if not has_local_volume:
        scene.world.volumes.clear()
    return scene


@pytest.mark.parametrize("reboot_helps", [True, False])
def test_with_failed_status_checks_it_is_rebooted_once_instead_of_replaced(reboot_helps):
    scene = with_failed_checks()
    if reboot_helps:
        scene.world.mended_by[ONE] = RepairAction.REBOOT
    scene.run(20 * MINUTE)
    assert rungs(scene.world) == ["reboot"]
    assert "db/data-db-0" in alert(scene.world, "rebooting")
    assert ("repair-exhausted" in scene.alerts) is not reboot_helps


def test_each_failure_of_its_status_checks_gets_a_reboot():
    scene = with_failed_checks()
    world = scene.world
    world.mended_by[ONE] = RepairAction.REBOOT
    scene.run(8 * MINUTE)
    world.silent[ONE] = world.impaired[ONE] = world.now
    scene.run(12 * MINUTE)
    assert rungs(world) == ["reboot", "reboot"]


def test_a_short_failure_to_read_volumes_delays_a_replacement_only_by_seconds():
    usual, scene = (with_failed_checks(has_local_volume=False) for _ in range(2))
    usual.run_until(lambda: rungs(usual.world))
    failures = []

    def fail_twice(call):
        if call.method == "volumes" and len(failures) < 2:
            failures.append(call)
            fail_to_list_volumes(call)

    scene.world.before = fail_twice
    scene.run_until(lambda: rungs(scene.world))
    assert rungs(usual.world) == rungs(scene.world) == ["replace"]
    assert 0 < (scene.world.now - usual.world.now).total_seconds() <= 15


def test_a_disposable_volume_does_not_keep_it_and_the_alert_names_the_claim():
    scene = with_silent_database(REPAIR | {LOCAL_VOLUMES_TAG: "disposable"})
    scene.run(8 * MINUTE)
    assert rungs(scene.world) == ["reboot", "replace"]
    assert "db/data-db-0 are lost" in alert(scene.world, "replacing")


@pytest.mark.parametrize("is_denied", [True, False])
def test_while_volumes_cannot_be_read_a_worker_is_rebooted_and_not_replaced(is_denied):
    scene = with_failed_checks(has_local_volume=False)
    world, usual = scene.world, scene.world.before
    world.may_read_volumes = not is_denied
    world.before = usual if is_denied else fail_to_list_volumes
    scene.run(20 * MINUTE)
    assert rungs(world) == ["reboot"]
    assert "PersistentVolumes" in alert(world, "action-postponed")
    world.may_read_volumes, world.before = True, usual
    scene.run(2 * MINUTE)
    assert rungs(world) == ["reboot", "replace"]


@pytest.mark.parametrize("blinded_by", ["a failure", "a 403", "a deleted Node"])
def test_a_volume_that_regrow_has_seen_is_kept_when_it_cannot_see_it_any_more(blinded_by):
    scene = cluster()
    scene.run(MINUTE)
    add_local_pod(scene.world, "db-0", ONE)
    scene.world.silent[ONE] = scene.world.now
    scene.run(8 * MINUTE)
    if blinded_by == "a failure":
        scene.world.before = fail_to_list_volumes
    scene.world.may_read_volumes = blinded_by != "a 403"
    if blinded_by == "a deleted Node":
        del scene.world.nodes[ONE]
        scene.world.approvals.clear()
    scene.run(15 * MINUTE)
    assert rungs(scene.world) == ["reboot"]


def test_a_local_volume_is_kept_although_the_pods_cannot_be_read():
    def fail(call):
        if call.method == "pods_on":
            raise RetryableError("Kubernetes failed to list Pods: 504")

    scene = with_silent_database()
    scene.world.before = fail
    scene.run(15 * MINUTE)
    assert rungs(scene.world) == ["reboot"]


# A machine that still serves


@pytest.mark.parametrize("obstacle", [None, "local volume", "image", "capacity", "only worker"])
def test_a_serving_worker_is_replaced_for_a_condition_only_without_an_obstacle(obstacle):
    faulty = Faulty(REPLACE, workers=1 if obstacle == "only worker" else 5)
    world = faulty.world
    serve(world)
    world.launches[WORKERS] = Launches((Launch(NEW, IMAGE),))
    world.image_tags = {IMAGE: Absent()} if obstacle == "image" else {}
    world.sold_out = obstacle == "capacity"
    add_volume(world, "data", NODE_LABEL, ONE if obstacle == "local volume" else TWO)
    effects = faulty.run(4)
    assert (effects == []) if obstacle else ("replace" in effects)
    assert bool({"action-postponed", "repair-exhausted"} & set(faulty.alerts)) is bool(obstacle)


@pytest.mark.parametrize("is_disposable", [False, True])
def test_a_drained_worker_that_must_stay_takes_its_pod_again(is_disposable):
    tags = AT_ONCE | ({LOCAL_VOLUMES_TAG: "disposable"} if is_disposable else {})
    faulty = Faulty(tags, reboot_helps=False)
    world = faulty.world
    add_volume(world, "data-0", NODE_LABEL, ONE)
    add_pod(world, "db-0", NO_NODE, "data-0", ready=False)
    add_local_pod(world, "db-1", TWO, ready=False)
    assert faulty.run(12)[-3:] == ["reboot", "register", "restore"]
    assert not world.nodes[ONE].unschedulable


def test_a_pdb_at_zero_lets_a_serving_worker_be_replaced_only_after_its_drain():
    faulty = Faulty(REPLACE)
    faulty.world.budgeted.add("web-1-0")
    assert faulty.run(30) == ["cordon", "deregister", "evict pod"]
    faulty.world.budgeted.clear()
    assert faulty.run(3)[3:5] == ["evict pod", "replace"]


# The return from standby


def keep(world, one, by):
    if by == "pdb":
        world.budgeted.add(add_pod(world, f"db-{one}", one).name)
    elif by == "pod":
        add_pod(world, f"job-{one}", one, opt_out_annotation="regrow.dev/do-not-evict=true")
    elif by == "node":
        world.nodes[one] = replace(world.nodes[one], annotations={NO_SCALE_DOWN_ANNOTATION: "true"})
    elif by == "volume":
        add_volume(world, f"data-{one}", NODE_LABEL, one)


@pytest.mark.slow
@pytest.mark.parametrize("by", [None, "pdb", "pod", "node", "volume"])
def test_the_return_takes_an_older_worker_if_the_newest_must_stay(by):
    scene, _ = replaced_elsewhere(3)
    (new,) = set(scene.serving()) - set(scene.workers)
    keep(scene.world, new, by)
    zone_returns(scene)
    (ended,) = scene.done("replace")
    assert (ended == new) is (by is None)


def test_if_no_worker_may_go_the_group_stays_larger_and_an_alert_says_why():
    scene, _ = replaced_elsewhere(3)
    for one in scene.serving():
        keep(scene.world, one, "pdb")
    zone_returns(scene, 30)
    assert scene.done("replace") == []
    assert "allows no eviction" in alert(scene.world, "zone-group-larger")


@pytest.mark.parametrize("is_local", [False, True])
def test_a_worker_that_stays_silent_in_standby_is_kept_for_its_local_volume(is_local):
    scene, (dark,) = replaced_elsewhere(3)
    add_volume(scene.world, "data", *((NODE_LABEL, dark) if is_local else (ZONE_LABEL, A)))
    scene.outage.dark.discard(dark)
    zone_returns(scene, 3)
    for _ in range(3):
        come_back_after(scene, 30 * MINUTE)
    assert (dark in scene.done("replace")) is not is_local
    assert ("repair-exhausted" in scene.alerts) is is_local


# Stranded volumes


def waits_for(label, value, minutes):
    scene = cluster()
    add_volume(scene.world, "data-0", label, value)
    add_pod(scene.world, "db-0", NO_NODE, "data-0", ready=False)
    scene.run(minutes * MINUTE)
    return scene


def test_a_claim_whose_node_is_gone_is_reported_once_with_the_command_that_deletes_it():
    scene = waits_for(NODE_LABEL, "gone", 20)
    assert "kubectl delete pvc data-0 --namespace db" in alert(scene.world, "volume-stranded")
    assert alerts_in_status(scene) == ["volume-stranded"]


def test_a_zone_without_a_worker_gets_ten_minutes_for_a_launch():
    scene = waits_for(ZONE_LABEL, B, 9)
    assert scene.alerts == []
    scene.run(4 * MINUTE)
    text = alert(scene.world, "volume-stranded")
    assert ("db/data-0" in text, B in text, "delete pvc" in text) == (True, True, False)


@pytest.mark.parametrize(("label", "value"), [(NODE_LABEL, ONE), (ZONE_LABEL, A)])
def test_a_pod_that_waits_for_something_else_causes_no_such_alert(label, value):
    assert waits_for(label, value, 15).alerts == []


def test_nobody_is_told_to_delete_a_claim_whose_node_only_has_a_taint():
    scene = waits_for(NODE_LABEL, ONE, 0)
    taints = (Taint("maintenance", "NoSchedule"),)
    scene.world.nodes[ONE] = replace(scene.world.nodes[ONE], taints=taints)
    scene.run(15 * MINUTE)
    assert scene.alerts == []


def test_a_control_plane_in_the_zone_is_no_place_for_the_pod():
    scene = cluster()
    world = scene.world
    world.instances[CONTROL_PLANE] = replace(world.instances[CONTROL_PLANE], zone=B)
    taint = Taint("node-role.kubernetes.io/control-plane", "NoSchedule")
    world.nodes[CONTROL_PLANE] = replace(world.nodes[CONTROL_PLANE], taints=(taint,))
    add_volume(world, "data-0", ZONE_LABEL, B)
    add_pod(world, "db-0", NO_NODE, "data-0", ready=False)
    scene.run(13 * MINUTE)
    assert scene.alerts == ["volume-stranded"]


def test_a_quiet_cluster_reads_no_volumes():
    scene = cluster()
    scene.run(3 * MINUTE)
    assert "volumes" not in {call.method for call in scene.world.calls}
