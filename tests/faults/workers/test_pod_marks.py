"""The pods of a silent host leave their Services within seconds, and a wrong mark heals itself."""

from dataclasses import replace
from datetime import datetime

import pytest

from functions.admin.commands import handle
from functions.domain.incidents.incidents import incidents
from functions.domain.machine.pod_marks import MARKS_ANNOTATION, PodMarks
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import MODE_TAG, Pod, Toleration
from functions.errors import FailureKind, RetryableError
from functions.reconcile.decision import decide
from functions.reconcile.plan import MarkPods, MovePods, Requeue
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.unhealthy_workers import (
    MINUTE,
    NO_REPAIR,
    SECOND,
    cut_off,
    cut_off_with_tag,
)
from tests.model.builders import CLUSTER, ONE, SETTINGS, TWO, WORKERS, machine, pause
from tests.model.fakes import desk_of, outside_of
from tests.model.world import Crash
from tests.model.worlds import a_cluster

KINDS: dict[str, dict[str, object]] = {
    "replica": {"is_replica": True},
    "daemon": {"is_daemonset": True, "tolerations": (Toleration("", "", None),)},
    "asking": {"marks_quickly": True},
    "database": {},
}
QUICK = {"replica", "daemon", "asking"}


def add_pod(world, owner, where, **fields):
    name = f"{owner}-on-{where}"
    pod = Pod("default", name, name, False, owner=owner, ready=True, containers_ready=True)
    world.pods[replace(pod, **fields)] = where


def started(workers=3, *, zones=1, marks_pods=True, lease_phase_s=None):
    world = a_cluster(workers, pods_each=0, volumes=False)
    world.lease_phase_s = lease_phase_s
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=NO_REPAIR)
    for number in range(1, workers + 1):
        one = machine(number)
        zone = f"us-east-1{'abc'[number % zones]}"
        world.instances[one] = replace(world.instances[one], zone=zone)
        for owner, fields in KINDS.items():
            add_pod(world, owner, one, **fields)
    world.probes_take_time = True
    settings = replace(SETTINGS, policy=replace(SETTINGS.policy, marks_pods=marks_pods))
    drive = Drive(world, settings, checks_leases=True, next_sweep=world.now)
    drive.run(70 * SECOND)
    return world, drive


def marked(world, on=ONE):
    """Return the workloads that have ever had a mark there."""
    pods = (what.split()[0] for effect, what in world.effects if effect == "mark pod")
    return {pod.partition("-on-")[0] for pod in pods if pod.endswith(on)}


def cut_off_for(world, duration, one=ONE):
    end = world.now + duration

    def mend(_):
        if world.now >= end:
            world.silent.pop(one, None)
            world.unreachable.discard(one)

    cut_off(world, one)
    world.before = mend


def alerts(world):
    """Return the names of the sent alerts. `regrow status` must show them too."""
    sent = [name for name, _ in world.alerts]
    answer = handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now)
    assert set(sent) <= {one["alert"] for one in answer["alerts"]}
    return sent


def test_probes_mark_stateless_pods_within_ten_seconds_and_two_witnesses_the_others():
    world, drive = started()
    crashed_at = world.now
    cut_off(world, ONE)
    drive.run(20 * SECOND)
    assert marked(world) == QUICK
    assert max(world.marked.values()) - crashed_at <= 10 * SECOND
    assert {effect for effect, _ in world.effects} == {"mark pod"}
    drive.run(25 * SECOND)
    assert marked(world) == set(KINDS)
    assert ("delete pod", f"replica-on-{ONE}") in world.effects
    assert (marked(world, TWO), world.violations, world.alerts) == (set(), [], [])


def test_with_marks_off_no_pod_is_marked():
    world, drive = started(marks_pods=False)
    cut_off(world, ONE)
    drive.run(MINUTE)
    assert [effect for effect, _ in world.effects] == ["cordon", "delete pod"]


@pytest.mark.parametrize("phase", range(5))
def test_three_seconds_of_silence_mark_nothing(phase):
    world, drive = started()
    world.now += phase * SECOND
    cut_off_for(world, 3 * SECOND)
    drive.run(MINUTE)
    assert world.effects == []


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("kubelet_undoes", [False, True])
def test_all_pods_are_ready_again_after_twelve_seconds_of_silence(kubelet_undoes, is_killed):
    def kill(call):
        if is_killed and call.method == "set_pod_ready" and len(world.effects) == 1:
            raise Crash

    world, drive = started()
    world.kubelets_undo_marks, world.after = kubelet_undoes, kill
    cut_off_for(world, 12 * SECOND)
    drive.run(2 * MINUTE if is_killed else 30 * SECOND)
    assert marked(world) == ({"replica"} if is_killed else QUICK)
    assert {effect for effect, _ in world.effects} == {"mark pod"}
    assert (world.marked, world.violations, world.alerts) == ({}, [], [])
    assert MARKS_ANNOTATION not in world.nodes[ONE].annotations


def test_the_history_has_one_incident_for_a_short_silence():
    world, drive = started()
    cut_off_for(world, 12 * SECOND)
    drive.run(MINUTE)
    history = [{"at": world.now.isoformat()} | entry for one, entry in world.history if one == ONE]
    (incident,) = incidents(history)
    assert "answers no probe" in incident.cause
    assert incident.result == "back in service"


def test_regrow_makes_no_pod_ready_whose_containers_are_not():
    world, drive = started()
    world.kubelets_undo_marks = False
    add_pod(world, "replica", ONE, uid="crashed", is_replica=True, containers_ready=False)
    cut_off_for(world, 12 * SECOND)
    drive.run(MINUTE)
    assert list(world.marked) == ["crashed"]


def kubelet_hangs(world):
    world.silent[ONE] = world.now


def functions_are_offline(world):
    world.unreachable.update(world.instances)


def two_of_three_are_cut_off(world):
    cut_off(world, ONE)
    cut_off(world, TWO)


def paused(world):
    world.pauses[CLUSTER] = pause(CLUSTER)
    cut_off_for(world, 12 * SECOND)


@pytest.mark.parametrize(
    "cause",
    [
        kubelet_hangs,
        functions_are_offline,
        two_of_three_are_cut_off,
        paused,
        cut_off_with_tag(MODE_TAG, "observe"),
        cut_off_with_tag(MOVE_PODS_TAG, "no"),
    ],
)
def test_no_pod_is_marked_after_a_false_alarm_or_without_permission(cause):
    world, drive = started(zones=3)
    cause(world)
    drive.run(40 * SECOND)
    assert (world.effects, world.alerts) == ([], [])


@pytest.mark.parametrize(
    ("fields", "is_marked"),
    [
        ({}, True),
        ({"opt_out_annotation": "regrow.dev/do-not-evict=true"}, False),
        ({"tolerations": (Toleration("node.kubernetes.io/unreachable", "", 3600),)}, False),
    ],
)
def test_a_pod_that_opts_out_of_moving_is_not_marked(fields, is_marked):
    world, drive = started()
    for one in (ONE, TWO):
        add_pod(world, "own", one, is_replica=True, **fields)
    cut_off(world, ONE)
    drive.run(MINUTE)
    assert ("own" in marked(world)) is is_marked


def test_the_last_ready_pods_of_a_workload_stay_ready_also_if_both_their_hosts_are_silent():
    world, drive = started(20)
    for one in (ONE, TWO):
        add_pod(world, "pair", one, is_replica=True)
        cut_off(world, one)
    drive.run(15 * SECOND)
    assert marked(world, ONE) == marked(world, TWO) == QUICK


@pytest.mark.parametrize(("silent", "is_marked"), [((3, 6, 9), True), ((3, 6, 10), False)])
def test_more_than_a_tenth_needs_a_missed_renewal_and_one_zone(silent, is_marked):
    world, drive = started(21, zones=3)
    for number in silent:
        cut_off(world, machine(number))
    drive.run(10 * SECOND)
    assert world.effects == []
    drive.run(13 * SECOND)
    assert marked(world, machine(3)) == (QUICK if is_marked else set())


def flicker(world, drive, one):
    world.effects.clear()
    cut_off_for(world, 12 * SECOND, one)
    drive.run(MINUTE)
    return bool(marked(world, one))


def test_a_wrong_mark_spares_its_host_for_ten_minutes_and_three_stop_all_for_an_hour():
    world, drive = started(4)
    assert flicker(world, drive, ONE)
    assert not flicker(world, drive, ONE)
    drive.run(9 * MINUTE)
    assert flicker(world, drive, ONE)
    assert alerts(world) == []
    assert flicker(world, drive, TWO)
    assert alerts(world) == ["marks-stopped"]
    assert not flicker(world, drive, machine(3))
    drive.run(47 * MINUTE)
    assert flicker(world, drive, machine(3))


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_a_mark_before_a_reboot_was_not_wrong(has_rebooted):
    world, drive = started()
    cut_off_for(world, 15 * SECOND)
    drive.run(10 * SECOND)
    if has_rebooted:
        world.nodes[ONE] = replace(world.nodes[ONE], boot_id="new")
    drive.run(MINUTE)
    assert marked(world) == QUICK
    assert bool(world.undone_marks) is not has_rebooted


@pytest.mark.parametrize("falls_silent_again", [False, True])
@pytest.mark.parametrize("has_rebooted", [False, True])
def test_after_a_reboot_only_the_kubelet_makes_a_pod_ready(has_rebooted, falls_silent_again):
    world, drive = started()
    world.kubelets_undo_marks = False
    cut_off_for(world, 12 * SECOND)
    drive.run(10 * SECOND)
    if has_rebooted:
        world.nodes[ONE] = replace(world.nodes[ONE], boot_id="new")
    if falls_silent_again:
        while (marks := PodMarks.of(world.nodes[ONE], world.now)) and not marks.returned_at:
            drive.step()
        cut_off_for(world, 38 * SECOND)
    drive.run(3 * MINUTE)
    assert ("database" in marked(world)) is falls_silent_again
    assert (f"asking-on-{ONE}" in world.marked) is has_rebooted
    assert MARKS_ANNOTATION not in world.nodes[ONE].annotations


def test_pods_still_move_if_kubernetes_refuses_the_marks():
    def refuse(call):
        if call.method == "set_pod_ready":
            raise RetryableError(
                "Kubernetes refuses to patch the status of a Pod: 403",
                kind=FailureKind.KUBERNETES_DENIES,
            )

    world, drive = started()
    world.before = refuse
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    assert [effect for effect, _ in world.effects] == ["cordon", "delete pod"]
    assert alerts(world) == ["marks-refused"]
    assert MARKS_ANNOTATION not in world.nodes[ONE].annotations


@pytest.mark.parametrize("method", ["set_pod_ready", "ready_elsewhere", "annotate"])
@pytest.mark.parametrize("phase_s", [0, 4])
def test_calls_for_marks_that_time_out_do_not_delay_the_move(method, phase_s):
    def time_until_move(*, marks_pods):
        def time_out(call):
            if call.method == method:
                world.now += 5 * SECOND
                raise RetryableError("the request timed out")
            if call.method == "delete_pod":
                moved_at.append(world.now)

        world, drive = started(marks_pods=marks_pods, lease_phase_s=phase_s)
        moved_at: list[datetime] = []
        world.before, began = time_out, world.now
        cut_off(world, ONE)
        drive.run(MINUTE)
        return moved_at[0] - began

    assert time_until_move(marks_pods=True) <= time_until_move(marks_pods=False)


def test_marks_come_after_the_other_steps_of_a_pass():
    world, drive = started()
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    add_pod(world, "replica", ONE, uid="late", is_replica=True)
    world.marked.clear()
    decision = decide(ReconcileRequest(ONE, ""), outside_of(world), drive.settings, now=world.now)
    assert [type(step) for step in decision.plan.steps[:3]] == [MovePods, MarkPods, Requeue]


@pytest.mark.parametrize("phase_s", range(10))
def test_a_live_host_that_blocks_probes_is_marked_once_at_most_and_reported(phase_s):
    world, drive = started(lease_phase_s=phase_s)
    world.unreachable.add(ONE)
    drive.run(40 * SECOND)
    assert len(world.effects) <= len(QUICK)
    assert len(world.undone_marks) == bool(world.effects)
    world.effects.clear()
    world.calls.clear()
    drive.run(12 * MINUTE)
    assert (world.effects, world.marked, alerts(world)) == ([], {}, ["probe-blocked"])
    assert sum(call.method == "save_silent_hosts" for call in world.calls) <= 2 * 13
    world.unreachable.clear()
    drive.run(MINUTE)
    cut_off(world, ONE)
    drive.run(12 * SECOND)
    assert marked(world) == QUICK


@pytest.mark.parametrize(
    ("label", "own", "others", "is_marked"),
    [
        ("role", "leader", "follower", False),
        ("role", "leader", None, False),
        ("role", "follower", "follower", True),
        ("role", None, "follower", True),
        ("controller-revision-hash", "old", "new", True),
        ("pod-template-generation", "1", "2", True),
        ("statefulset.kubernetes.io/pod-name", "db-0", "db-1", True),
        ("apps.kubernetes.io/pod-index", "0", "1", True),
        ("topology.kubernetes.io/zone", "us-east-1a", "us-east-1b", True),
    ],
)
def test_probes_alone_mark_a_pod_only_if_its_services_select_a_sibling(
    label, own, others, is_marked
):
    world, drive = started()
    for where, value in ((ONE, own), (TWO, others)):
        add_pod(world, "elected", where, marks_quickly=True, labels={label: value} if value else {})
    cut_off(world, ONE)
    drive.run(12 * SECOND)
    assert marked(world) == QUICK | ({"elected"} if is_marked else set())


def test_two_witnesses_also_mark_a_leader():
    world, drive = started()
    add_pod(world, "elected", ONE, marks_quickly=True, labels={"role": "leader"})
    add_pod(world, "elected", TWO, marks_quickly=True, labels={"role": "follower"})
    cut_off(world, ONE)
    drive.run(45 * SECOND)
    assert "elected" in marked(world)


def test_workers_that_all_block_probes_are_reported():
    world, drive = started(lease_phase_s=0)
    functions_are_offline(world)
    drive.run(7 * MINUTE)
    assert (world.effects, alerts(world)) == ([], ["probe-blocked"])


def test_one_last_renewal_of_a_dying_host_makes_no_pod_ready():
    world, drive = started()
    cut_off(world, ONE)
    drive.run(12 * SECOND)
    world.silent[ONE] = world.now - SECOND
    drive.run(20 * SECOND)
    assert len(world.marked) == len(QUICK)


@pytest.mark.parametrize("text", ["", "[]", '{"at": "2999-01-01T00:00:00Z"}', "[" * 9999])
def test_an_invented_annotation_is_removed_and_counts_for_nothing(text):
    world, drive = started()
    world.nodes[ONE] = replace(world.nodes[ONE], annotations={MARKS_ANNOTATION: text})
    drive.run(MINUTE)
    assert (world.nodes[ONE].annotations, world.undone_marks, world.effects) == ({}, set(), [])
