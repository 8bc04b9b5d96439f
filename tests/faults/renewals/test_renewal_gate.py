"""A renewal terminates no worker whose data or pods would be lost, and renews all others."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import (
    HOSTNAME_LABEL,
    NAME_FIELD,
    NodeSelector,
    Requirement,
)
from functions.domain.objects.resources import NO_SCALE_DOWN_ANNOTATION, Taint, Toleration
from functions.domain.policy.renewal import Stage
from functions.errors import RetryableError
from regrow.texts.acting_text import terminated
from tests.faults.helpers.databases import (
    NODE_LABEL,
    ZONE_LABEL,
    add_local_pod,
    add_pod,
    add_volume,
    alert,
    with_stateful_sets,
)
from tests.faults.helpers.driving import at
from tests.faults.helpers.operator_actions import (
    alerts_in_status,
    change_group,
    come_back_after,
    command,
)
from tests.faults.helpers.renewals import (
    NEW,
    ONE,
    THREE,
    TWO,
    minutes,
    outdated_cluster,
    with_held_worker,
)
from tests.faults.helpers.zones import A, B, C
from tests.model.builders import SETTINGS, TARGET_GROUP, WAITS_FOR_PDBS, WORKERS, machine
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANE, CONTROL_PLANES, add_group, add_worker

DRAINS_FIRST = replace(
    SETTINGS,
    policy=replace(
        SETTINGS.policy,
        renew_drains_first=True,
        drain=replace(SETTINGS.policy.drain, deadline=minutes(6)),
    ),
)


def renewed(scene):
    scene.request()
    scene.run_to_rest()
    assert scene.protected() == []
    return scene.renewal.stage


def order(scene):
    return sorted(scene.ended_at.keys() & scene.old[WORKERS], key=scene.ended_at.get)


def with_replicas(*machines, **tags):
    scene = outdated_cluster()
    scene.tag(**tags)
    for number, one in enumerate(machines):
        add_local_pod(scene.world, f"db-{number}", one)
    return scene, with_stateful_sets(scene)


# Local volumes


def test_no_worker_with_a_local_volume_is_terminated_however_often_the_operator_asks():
    scene, _ = with_replicas(ONE, TWO, THREE)
    assert [renewed(scene), renewed(scene)] == [Stage.STOPPED] * 2
    assert (scene.old_left(), scene.world.refreshes) == ([ONE, TWO, THREE], {})
    text = alert(scene.world, "renewal-refused")
    for said in ("db/data-db-0", "db/data-db-2", "regrow:local-volumes", "regrow renew"):
        assert said in text
    assert "renewal-refused" in alerts_in_status(scene)


@pytest.mark.parametrize("tags", [{}, {"renew_percent": "100"}])
def test_a_worker_with_a_local_volume_does_not_hold_up_the_others(tags):
    scene, _ = with_replicas(ONE, **tags)
    assert (renewed(scene), scene.old_left()) == (Stage.STOPPED, [ONE])
    assert scene.alerts == ["renewal-refused"]


def test_a_local_volume_counts_although_no_pod_uses_it():
    scene = outdated_cluster()
    add_volume(scene.world, "idle", NODE_LABEL, TWO)
    assert (renewed(scene), scene.old_left()) == (Stage.STOPPED, [TWO])


def test_a_volume_on_two_nodes_does_not_lose_both_at_once():
    scene = outdated_cluster()
    scene.tag(renew_percent="100")
    on_both = NodeSelector(((Requirement(NAME_FIELD, "In", (ONE, TWO)),),))
    scene.world.volumes.append(Volume("db/mirrored", on_both))
    assert (renewed(scene), scene.old_left()) == (Stage.STOPPED, [TWO])


def test_a_local_volume_that_appears_during_the_renewal_keeps_its_worker():
    scene = with_held_worker(outdated_cluster())
    add_volume(scene.world, "new", NODE_LABEL, TWO)
    scene.successors_start = True
    scene.run_to_rest()
    assert (scene.renewal.stage, scene.old_left()) == (Stage.STOPPED, [TWO])


def test_a_later_window_renews_other_workers_after_a_refusal():
    scene, _ = with_replicas(ONE, renew_window="always")
    scene.run_to_rest()
    stopped_at = scene.renewal.changed_at
    come_back_after(scene, minutes(60))
    assert scene.renewal.changed_at == stopped_at
    come_back_after(scene, minutes(24 * 60))
    assert (scene.renewal.changed_at > stopped_at, scene.old_left()) == (True, [ONE])


def test_without_the_permission_for_volumes_a_renewal_waits_and_alerts():
    scene = outdated_cluster()
    scene.world.may_read_volumes = False
    scene.request()
    scene.run(minutes(10))
    assert scene.old_left() == [ONE, TWO, THREE]
    assert "PersistentVolumes" in alert(scene.world, "keeps-failing")
    scene.world.may_read_volumes = True
    scene.run_until(lambda: not scene.old_left())


def test_a_renewal_waits_while_volumes_cannot_be_read():
    scene = with_held_worker(outdated_cluster())
    scene.successors_start = True

    def fail(call):
        if call.method == "volumes":
            raise RetryableError("Kubernetes failed to list PersistentVolumes: 504")

    scene.world.before = fail
    scene.run(minutes(8))
    assert scene.old_left() == [TWO, THREE]
    scene.world.before = lambda _: None
    scene.run_to_rest()
    assert scene.old_left() == []


@pytest.mark.slow
@pytest.mark.parametrize("tags", [{}, {"renew_percent": "100"}])
def test_disposable_volumes_go_one_at_a_time_each_after_its_replica_is_ready(tags):
    scene, sets = with_replicas(ONE, TWO, THREE, local_volumes="disposable", **tags)
    scene.request()
    scene.run(minutes(25))
    assert (scene.old_left(), scene.renewal.is_open) == ([TWO, THREE], True)
    assert "kubectl delete pvc data-db-0 --namespace db" in alert(scene.world, "volume-stranded")
    sets.start = False
    sets.delete_claim("data-db-0")
    scene.run(minutes(12))
    assert (scene.old_left(), scene.renewal.is_open) == ([TWO, THREE], True)
    sets.start = True
    scene.run(minutes(4))
    assert scene.old_left() == [THREE]


@pytest.mark.parametrize("deletes_claim", [False, True])
def test_a_new_request_does_not_take_the_next_replica_before_the_last_is_rebuilt(deletes_claim):
    scene, sets = with_replicas(ONE, TWO, THREE, local_volumes="disposable")
    scene.request()
    scene.run_until(lambda: ONE not in scene.world.nodes)
    scene.request(stop=True)
    scene.run_to_rest()
    sets.start = False
    if deletes_claim:
        sets.delete_claim("data-db-0")
    scene.request()
    scene.run(minutes(5))
    assert (scene.old_left(), "db-0" in scene.renewal.reason) == ([TWO, THREE], True)
    sets.start = True
    if not deletes_claim:
        sets.delete_claim("data-db-0")
    scene.run(minutes(5))
    assert scene.old_left() == [THREE]


def test_a_held_worker_that_has_got_a_local_volume_is_not_withdrawn():
    scene = with_held_worker(outdated_cluster())
    (held,) = scene.held()
    add_volume(scene.world, "new", NODE_LABEL, held)
    scene.request(stop=True)
    scene.run(minutes(5))
    assert (scene.held(), scene.world.nodes[held].unschedulable) == ([held], False)
    assert "into service after an hour" in alert(scene.world, "action-postponed")
    change_group(scene, WORKERS, desired=4)
    scene.successors_start = True
    scene.run_to_rest()
    assert (scene.old_left(), held in scene.world.nodes) == ([TWO, THREE], True)


def test_a_control_plane_with_a_local_volume_stays_and_the_others_are_renewed():
    policy = replace(SETTINGS.policy, renew_settle=minutes(0.2))
    scene = outdated_cluster(1, control_planes=3, settings=replace(SETTINGS, policy=policy))
    scene.launch_version(NEW, CONTROL_PLANES)
    add_volume(scene.world, "metrics", NODE_LABEL, machine(0xC2))
    scene.request(CONTROL_PLANES)
    scene.run_to_rest()
    assert CONTROL_PLANE not in scene.old_left(CONTROL_PLANES) == [machine(0xC2)]


def test_replace_names_the_local_volume_and_leaves_the_decision_to_the_operator():
    scene, _ = with_replicas(ONE)
    assert "db/data-db-0" in terminated(command(scene, do="replace", machine=ONE, dry_run=True))
    assert "Note" not in terminated(command(scene, do="replace", machine=TWO, dry_run=True))
    assert command(scene, do="replace", machine=ONE)["did"] == "replace"


# Pools


def with_pool(zones, **placement):
    """Return a pool with a database in a and in b, beside a general worker in each zone."""
    scene = outdated_cluster(2)
    world, old = scene.world, scene.old[WORKERS]
    change_group(scene, WORKERS, zones=zones)
    add_group(world, "general", 3)
    world.launches["general"] = world.launches[CONTROL_PLANES]
    for number, zone in enumerate((A, B, C)):
        add_worker(world, machine(0x50 + number), group_name="general", zone=zone)
    for one, zone in zip(old, (A, B), strict=True):
        world.instances[one] = replace(world.instances[one], zone=zone)
        world.nodes[one] = replace(world.nodes[one], has_volumes_attached=True)
        add_volume(world, zone, ZONE_LABEL, zone)
        add_pod(world, f"db-{zone}", one, zone, **placement)

    def dedicate(_):
        for one in (one.id for one in world.groups[WORKERS].members if one.id in world.nodes):
            node = world.nodes[one]
            world.nodes[one] = replace(node, labels=node.labels | {"pool": "db"})

    world.before = dedicate
    with_stateful_sets(scene)
    return scene


IN_POOL = (NodeSelector.of_labels({"pool": "db"}),)


def test_a_pool_keeps_a_worker_in_each_zone_of_its_volumes_although_others_run_there():
    scene = with_pool((A, B, C), selectors=IN_POOL)
    assert (renewed(scene), scene.old_left()) == (Stage.FAILED, [ONE, TWO])
    text = alert(scene.world, "renewal-failed")
    assert f"db/db-{A}" in text
    assert f"pool=db and {ZONE_LABEL}={A}" in text


def test_pods_that_may_run_on_general_workers_do_not_keep_their_worker():
    scene = with_pool((A, B, C))
    assert (renewed(scene), scene.old_left()) == (Stage.FINISHED, [])


@pytest.mark.parametrize(("taints", "left"), [((), []), ((Taint("pool", "NoSchedule"),), [ONE])])
def test_without_a_volumes_affinity_a_tainted_pool_keeps_its_last_worker_of_a_zone(taints, left):
    scene = with_pool((B,), tolerations=(Toleration("pool"),))
    scene.world.volumes.clear()
    scene.world.nodes[ONE] = replace(scene.world.nodes[ONE], taints=taints)
    scene.request()
    scene.run_until(lambda: scene.world.renewals and not scene.renewal.is_open)
    assert scene.old_left() == left


# Ordinary clusters


def test_a_pool_of_one_is_renewed_because_its_successor_counts():
    scene = outdated_cluster(1)
    add_pod(scene.world, "db-0", ONE, selectors=(NodeSelector.of_labels({ZONE_LABEL: A}),))
    with_stateful_sets(scene)
    assert (renewed(scene), scene.alerts) == (Stage.FINISHED, [])


def test_local_volumes_of_daemonsets_and_ephemeral_ones_keep_no_worker():
    scene = outdated_cluster()
    for one in (ONE, TWO, THREE):
        add_local_pod(scene.world, f"agent-{one}", one, is_daemonset=True, workload=None)
    add_volume(scene.world, "job-scratch", NODE_LABEL, ONE)
    add_pod(scene.world, "job", ONE, ephemeral_claims=("db/job-scratch",), workload=None)
    with_stateful_sets(scene)
    assert (renewed(scene), scene.alerts) == (Stage.FINISHED, [])


def test_the_worker_of_a_pinned_pod_goes_last_and_an_alert_names_the_pod():
    scene = outdated_cluster()
    add_pod(scene.world, "pinned", ONE, selectors=(NodeSelector.of_labels({HOSTNAME_LABEL: ONE}),))
    with_stateful_sets(scene)
    assert (renewed(scene), order(scene)) == (Stage.FINISHED, [TWO, THREE, ONE])
    assert "db/pinned" in alert(scene.world, "pod-pinned")


@pytest.mark.parametrize("by", ["pod", "node"])
def test_a_worker_that_opts_out_goes_last(by):
    scene = outdated_cluster()
    world = scene.world
    if by == "pod":
        add_pod(world, "job", ONE, opt_out_annotation="regrow.dev/do-not-evict=true")
    else:
        world.nodes[ONE] = replace(world.nodes[ONE], annotations={NO_SCALE_DOWN_ANNOTATION: "true"})
    scene.request()
    scene.run_until(lambda: not scene.old_left())
    assert order(scene) == [TWO, THREE, ONE]


def test_a_worker_that_a_person_has_just_cordoned_waits_thirty_minutes_and_no_longer():
    scene = outdated_cluster()
    world, began = scene.world, scene.world.now
    taint = Taint("node.kubernetes.io/unschedulable", "NoSchedule", time_added=began.isoformat())
    world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=True, taints=(taint,))
    scene.request()
    scene.run_until(lambda: not scene.old_left(), minutes(40))
    assert order(scene) == [TWO, THREE, ONE]
    assert minutes(30) <= scene.ended_at[ONE] - began <= minutes(33)


def test_a_large_group_is_renewed_with_a_bounded_number_of_reads_for_each_worker():
    scene = outdated_cluster(130)
    scene.request()
    scene.run_until(lambda: len(scene.old_left()) == 129)
    reads = [call for call in scene.world.calls if call.method == "pods_on"]
    assert (len(scene.protected()), len(reads) <= 3 * 20) == (110, True)


# PDBs that open only during a drain


def with_operator(*machines, opens=True, settings=DRAINS_FIRST):
    """The PDB of each of these workers' pods is at zero until its Node is cordoned."""
    scene = outdated_cluster(settings=settings)
    world = scene.world
    pods = {add_pod(world, f"db-{one}", one).name: one for one in machines}

    def operate(_):
        closed = (name for name, one in pods.items() if one in world.nodes)
        world.budgeted = {
            name for name in closed if not (opens and world.nodes[pods[name]].unschedulable)
        }
        world.budgeted &= {pod.name for pod, on in world.pods.items() if on == pods.get(pod.name)}

    world.before = operate
    with_stateful_sets(scene)
    return scene


def test_a_worker_is_drained_in_service_and_terminated_only_when_it_is_empty():
    scene = with_operator(ONE, TWO)
    world = scene.world
    left: list[object] = []

    def note(_):
        ending = [one for one in (ONE, TWO) if world.member(one) and world.member(one).terminating]
        left.extend(pod for pod, on in world.pods.items() if on in ending)

    world.after = note
    assert (renewed(scene), order(scene), left) == (Stage.FINISHED, [THREE, ONE, TWO], [])
    assert scene.alerts == []


@pytest.mark.parametrize("drain", [{}, {"evict": False}])
def test_a_pdb_that_never_opens_costs_no_worker_and_no_pod(drain):
    policy = replace(DRAINS_FIRST.policy, drain=replace(DRAINS_FIRST.policy.drain, **drain))
    scene = with_operator(ONE, TWO, THREE, opens=False, settings=replace(SETTINGS, policy=policy))
    assert (renewed(scene), scene.old_left()) == (Stage.FAILED, [ONE, TWO, THREE])
    assert not [pod for pod in scene.world.pods if pod.namespace == "db" and not pod.ready]
    assert (ONE, TARGET_GROUP) in scene.world.targets
    assert f"db/budget-of-db-{ONE}" in alert(scene.world, "renewal-failed")


def test_stopping_the_renewal_ends_its_drain():
    scene = with_operator(ONE, TWO, THREE, opens=False)
    scene.request()
    scene.run_until(lambda: scene.world.nodes[ONE].unschedulable)
    scene.request(stop=True)
    scene.run_to_rest(minutes(4))
    assert scene.old_left() == [ONE, TWO, THREE]


def test_protecting_the_worker_ends_its_drain():
    scene = with_operator(ONE, opens=False)
    scene.request()
    scene.run_until(lambda: scene.world.nodes[ONE].unschedulable)
    members = scene.groups[WORKERS].members
    protected = (replace(one, scale_in_protected=one.id == ONE) for one in members)
    change_group(scene, WORKERS, members=tuple(protected))
    scene.run_to_rest(minutes(5))
    assert (scene.renewal.stage, scene.old_left()) == (Stage.FINISHED, [ONE])


def test_with_the_setting_off_the_renewal_waits_and_its_alert_names_the_setting():
    scene = with_operator(ONE, settings=WAITS_FOR_PDBS)
    scene.request()
    scene.run(minutes(1))
    come_back_after(scene, minutes(140))
    assert (scene.old_left(), scene.world.effects) == ([ONE, TWO, THREE], [])
    assert "REGROW_RENEW_DRAIN_FIRST" in alert(scene.world, "renewal-stuck")


@pytest.mark.parametrize("fault", [Crash(), RetryableError("it is throttled")], ids=type)
@pytest.mark.parametrize("number", range(1, 400, 3))
def test_whatever_call_fails_the_drain_ends_with_a_renewed_worker(fault, number):
    scene = with_operator(ONE, TWO, THREE)
    world = scene.world
    scene.request()
    scene.run_until(scene.held)
    operate, interfere = world.before, at(len(world.calls) + number, fault)
    world.before = lambda call: (operate(call), interfere(call))
    scene.run_to_rest()
    assert (scene.renewal.stage, "delete pod" in dict(world.effects)) == (Stage.FINISHED, False)
