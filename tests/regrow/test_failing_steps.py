"""`regrow status` and `regrow explain` show a step that fails, its cause and its remedy."""

import sys
from dataclasses import replace
from datetime import timedelta
from typing import get_args

import pytest

from functions.admin.cluster_health import health_of
from functions.admin.commands import handle
from functions.admin.explain import explain_cluster
from functions.admin.failing_steps import MAX_MACHINES_READ, failing_steps
from functions.domain.incidents.incidents import incidents, step_names
from functions.domain.machine.facts import FailedLaunch
from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG, InstanceState, Pod
from functions.domain.policy.drain_policy import OnDeadline
from functions.domain.policy.repair_policy import RepairAction
from functions.errors import ConfigurationError, FailureKind, RetryableError
from functions.reconcile.plan import Step
from regrow.texts import machine_text, status_text
from regrow.texts.output import show
from tests.faults.helpers import (
    control_planes,
    databases,
    dead_workers,
    joining_workers,
    renewals,
    unhealthy_workers,
)
from tests.faults.helpers.driving import Drive, run_for
from tests.faults.helpers.leaving_workers import a_scale_in
from tests.faults.helpers.protected import HEAL, Protected
from tests.faults.helpers.unhealthy_workers import Faulty
from tests.faults.helpers.zones import ZonalCluster
from tests.model.builders import CLUSTER, ONE, SETTINGS, WORKERS, instance, machine, node
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import a_cluster, interrupt, kill, let_go, listed_as, recommend

MINUTE = timedelta(minutes=1)
FORBIDDEN = "Kubernetes refuses to do that: 403 Forbidden"
ACCESS_DENIED = "AWS Call: AccessDenied: not authorized"


def drive_of(world):
    return Drive(world, SETTINGS, next_sweep=world.now)


def death():
    return drive_of(dead_workers.a_death())


def scale_in():
    return drive_of(a_scale_in())


def failed_launch():
    world = joining_workers.a_launch()
    world.stuck.add(joining_workers.NEW)
    world.abandoned = {FailedLaunch(WORKERS, machine(number)) for number in (0x40, 0x41)}
    return drive_of(world)


def good_launch():
    drive = failed_launch()
    drive.world.stuck.clear()
    return drive


def scale_in_with_a_local_volume():
    world = a_cluster(3, pods_each=0, volumes=False)
    databases.add_local_pod(world, "db-0", ONE)
    let_go(world, ONE)
    return drive_of(world)


def withdrawn_worker_with_data():
    scene = renewals.with_held_worker(renewals.outdated_cluster())
    databases.add_volume(scene.world, "data", databases.NODE_LABEL, *scene.held())
    scene.request(stop=True)
    scene.run(55 * MINUTE)
    return scene.drive


def advice():
    drive = drive_of(a_cluster(3))
    notice = recommend(drive.world, ONE)
    drive.world.passes.append(replace(dead_workers.FIRST_LOOK, notice=notice))
    return drive


def expired_advice():
    drive = advice()
    drive.run(2 * MINUTE)
    drive.world.now = drive.world.advised[ONE]
    return drive


def silence():
    world = unhealthy_workers.a_pool()
    world.silent[ONE] = world.now
    return drive_of(world)


def short_silence():
    drive = silence()
    drive.world.mended_by[ONE] = RepairAction.RESTART
    return drive


def dead_host():
    world, drive = unhealthy_workers.started()
    unhealthy_workers.cut_off(world, ONE)
    return drive


def dead_control_plane():
    return drive_of(control_planes.a_death())


def unnoticed_death():
    drive = death()
    listed_as(drive.world, ONE, "InService")
    return drive


def death_with_a_volume():
    drive = death()
    drive.world.nodes[ONE] = replace(drive.world.nodes[ONE], has_volumes_attached=True)
    return drive


def death_without_a_group():
    world, own = a_cluster(), machine(0x77)
    world.instances[own] = instance(own, tags={CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"})
    world.nodes[own] = node(own)
    drive = drive_of(world)
    drive.run(2 * MINUTE)
    world.instances[own] = replace(world.instances[own], state=InstanceState.TERMINATED)
    world.nodes[own] = replace(world.nodes[own], ready=False)
    return drive


def with_policy(drive, **changes):
    drive.settings = replace(SETTINGS, policy=replace(SETTINGS.policy, **changes))
    return drive


def blocked_drain(on_deadline=OnDeadline.RELEASE):
    drive = scale_in()
    drive.world.budgeted.add("web-1-0")
    drain = replace(SETTINGS.drain, deadline=MINUTE, on_deadline=on_deadline)
    return with_policy(drive, drain=drain)


def forced_drain():
    return blocked_drain(OnDeadline.DELETE)


def failed_launches_in_a_zone():
    cluster = ZonalCluster(9)
    cluster.drive.checks_leases = False
    cluster.world.stuck = {machine(number) for number in range(0x40, 0x200)} - {
        *cluster.world.instances
    }
    cluster.lose(*cluster.workers[::3])
    return cluster.drive


def silence_without_repair():
    drive = silence()
    groups = drive.world.groups
    groups[WORKERS] = replace(groups[WORKERS], tags=unhealthy_workers.NO_REPAIR)
    return drive


def host_with_marks():
    world = a_cluster(3, pods_each=0, volumes=False)
    world.probes_take_time, world.kubelets_undo_marks = True, False
    for one in world.nodes:
        pod = Pod("default", f"web-{one}", f"uid-of-web-{one}", False, owner="web", is_replica=True)
        world.pods[replace(pod, ready=True, containers_ready=True)] = one
    drive = with_policy(drive_of(world), marks_pods=True)
    drive.checks_leases = True
    drive.run(70 * unhealthy_workers.SECOND)
    unhealthy_workers.cut_off(world, ONE)
    return drive


def host_that_returns():
    drive = host_with_marks()
    drive.run(15 * unhealthy_workers.SECOND)
    del drive.world.silent[ONE]
    drive.world.unreachable.clear()
    return drive


def leaving_leader():
    world = a_cluster(2, volumes=False, control_planes=5)
    let_go(world, control_planes.FIRST)
    return drive_of(world)


def leader_that_etcd_needs():
    drive = leaving_leader()
    for other in (control_planes.SECOND, control_planes.THIRD):
        drive.world.disks.cut_off.add(other)
    drive.world.disks.advance(drive.world)
    return drive


def due_snapshot():
    drive = drive_of(a_cluster(2, control_planes=3))
    drive.world.now += SETTINGS.snapshot_every
    return drive


def protected_death():
    cluster = Protected.at(HEAL)
    cluster.lose(control_planes.THIRD)
    return cluster.drive


def stalled_repair():
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    drive = with_policy(drive_of(faulty.world), drain=replace(SETTINGS.drain, deadline=MINUTE))
    drive.weather = faulty.weather
    return drive


def spot_interruption():
    drive = drive_of(a_cluster(3))
    interrupt(drive.world, ONE)
    return drive


def scale_in_with_a_volume():
    drive = scale_in()
    drive.world.attachments["csi-1"] = ONE
    drive.world.stuck_attachments.add("csi-1")
    drive.world.nodes[ONE] = replace(drive.world.nodes[ONE], has_volumes_attached=True)
    return drive


SCENES = {
    spot_interruption: "LaunchSuccessor",
    scale_in_with_a_volume: "WaitForVolumes",
    stalled_repair: "StopDrain",
    unnoticed_death: "ReportTermination",
    death_with_a_volume: "AddFinalizer",
    death_without_a_group: "AlertNotReplaced",
    blocked_drain: "AlertDrainTimedOut",
    forced_drain: "DeleteRemainingPods",
    failed_launches_in_a_zone: "ShiftLaunches",
    advice: "RecordRebalanceNotice",
    scale_in_with_a_local_volume: "SaveLocalVolumes",
    withdrawn_worker_with_data: "KeepWorker",
    silence_without_repair: "AlertUnrepairable",
    host_with_marks: "MarkPods",
    host_that_returns: "NoteKubeletReturn UnmarkPods",
    leaving_leader: "MoveEtcdLeader",
    leader_that_etcd_needs: "BlockedByEtcd",
    due_snapshot: "TakeSnapshot",
    protected_death: "EndAdmission",
    death: "OpenCase Fence DeletePods LeaveLoadBalancers AwaitDetach DeleteNode AwaitReplacement "
    "CloseCase ExtendJoinDeadline IssueJoinToken ApproveCertificates RevokeJoinToken",
    scale_in: "Cordon Evict Heartbeat WaitForTargets CompleteHook",
    failed_launch: "AlertLaunchFailed RecordFailedLaunch SuspendLaunches",
    good_launch: "ResetFailedLaunches",
    expired_advice: "RemoveMarks",
    silence: "RecordUnhealthy RestartService RebootInstance ReplaceInstance",
    short_silence: "DeleteRepairRecord",
    dead_host: "CordonUnreachable MovePods",
    dead_control_plane: "RemoveEtcdMember AdmitToEtcd UploadJoinCertificates "
    "DeleteJoinCertificates JoinLoadBalancers",
}
SCENE_OF = {step: scene for scene, steps in SCENES.items() for step in steps.split()}
EXCUSED = {
    "Requeue": "it makes no call, so nothing can deny it",
    "AlertNoPlace": "the sweep sends an alert that has failed, so the drain goes on",
    "AlertNoSuccessor": "the same holds for it",
}
# These send an alert and do nothing else. Without the table, no pass could record their failure.
ONLY_ALERT = {"BlockedByEtcd", "AlertDrainTimedOut", "AlertUnrepairable"}
# The pass goes on without these steps, and their own alerts name the cause.
BY_ALERT = {"ApproveCertificates", "Heartbeat", "LeaveLoadBalancers"}


def running_step():
    frame = sys._getframe()
    while frame.f_back and frame.f_code.co_name != "_run_step":
        frame = frame.f_back
    return frame.f_locals["step"].NAME if frame.f_back else None


def denial_of(service):
    if service == "kubernetes":
        return RetryableError(FORBIDDEN, kind=FailureKind.KUBERNETES_DENIES)
    return ConfigurationError(ACCESS_DENIED, kind=FailureKind.AWS_DENIES)


def is_spared(step, service):
    """Return whether the step needs this service to report its failure, or for its fallback."""
    if step == "ShiftLaunches":
        return service != "zonal_shifts"
    if step in ONLY_ALERT:
        return service == "table"
    return step in {*BY_ALERT, "MarkPods", "UnmarkPods"} and service in ("table", "alerts")


def fail(step, drive, error=None):
    """Run until the step has failed once, with its calls denied. Return the error."""
    errors = []

    def deny(call):
        if running_step() == step and not is_spared(step, call.service):
            errors.append(error or denial_of(call.service))
            raise errors[-1]

    world, end = drive.world, drive.world.now + 20 * MINUTE
    world.before = deny
    while not errors and world.now < end:
        drive.step()
    assert errors, f"the scene does not come to {step}"
    return str(errors[-1])


def ask(world, settings=SETTINGS, **request):
    return handle({"do": "explain", **request}, desk_of(world), settings, now=world.now)


@pytest.fixture
def status(capsys):
    def printed(overview):
        show(overview, status_text.status(overview, region="here", installed=True), "text")
        return " ".join(capsys.readouterr().out.split())

    return printed


@pytest.mark.parametrize(
    "step",
    [
        pytest.param(
            step, marks=[pytest.mark.slow] if step in ("ShiftLaunches", "KeepWorker") else []
        )
        for step in sorted({kind.NAME for kind in get_args(Step)} - EXCUSED.keys())
    ],
)
def test_status_names_the_cause_and_the_remedy_when_a_step_is_denied(step, status):
    drive = SCENE_OF[step]()
    cause = fail(step, drive)
    if step in BY_ALERT:
        # Keep the machine busy until the alert is sent.
        drive.world.budgeted.add("web-1-0")
        drive.run(6 * MINUTE if step != "LeaveLoadBalancers" else timedelta(0))
        assert cause in status(ask(drive.world))
        return
    if step == "CordonUnreachable":
        # An overview sees the trouble only once the Node is not Ready.
        drive.run(MINUTE)
    overview = ask(drive.world, drive.settings)
    shown = "Read" if step == "WaitForTargets" else step
    assert shown in [failure["step"] for failure in overview["failing_steps"]]
    assert cause in status(overview)
    verb = "install" if drive.settings.api_server else "deploy"
    assert f"permissions: regrow {verb} --cluster {CLUSTER}" in status(overview)
    assert health_of(overview).state == 1


@pytest.mark.parametrize(
    ("step", "next_step"),
    [
        ("AddFinalizer", "DeletePods"),
        ("DeleteRemainingPods", None),
        ("LaunchSuccessor", None),
        ("MoveEtcdLeader", "RemoveEtcdMember"),
        ("RecordRebalanceNotice", None),
        ("ReportTermination", None),
        ("RevokeJoinToken", None),
        pytest.param("ShiftLaunches", "CompleteHook", marks=pytest.mark.slow),
    ],
)
def test_explain_shows_a_step_that_regrow_went_on_without_until_it_is_old(step, next_step):
    drive = SCENE_OF[step]()
    world = drive.world
    cause = fail(step, drive)
    failures = ask(world, drive.settings)["failing_steps"]
    failure = next(one for one in failures if one["step"] == step)
    report = ask(world, drive.settings, machine=failure["machine"])
    explained = machine_text.explanation(report, installed=True)
    assert f"and went on without it.\nCause: {cause}" in explained
    assert f"regrow deploy --cluster {CLUSTER}" in explained
    if next_step:
        entry = next(entry for _, entry in world.history if "failed_steps" in entry)
        assert [(one["step"], one["cause"]) for one in entry["failed_steps"]] == [(step, cause)]
        assert next_step in step_names(entry)
    world.before = lambda _: None
    if step != "ShiftLaunches":
        drive.run(11 * MINUTE)
        assert ask(world, drive.settings, machine=failure["machine"])["failing_steps"] == []


@pytest.mark.slow
def test_a_failure_that_stops_nothing_is_stored_once_and_ends_when_the_step_succeeds():
    drive = good_launch()
    world, new = drive.world, joining_workers.NEW
    fail("RevokeJoinToken", drive)
    drive.run(2 * MINUTE)
    stored, told = len(world.history), list(incidents(entry for _, entry in world.history))
    drive.run(12 * MINUTE)
    assert len(world.history) == stored
    assert all(one.is_closed for one in told)
    assert [one["step"] for one in ask(world)["failing_steps"]] == ["RevokeJoinToken"]
    world.before = lambda _: None
    drive.run(2 * MINUTE)
    assert ask(world)["failing_steps"] == ask(world, machine=new)["failing_steps"] == []


def test_an_installed_cluster_is_mended_by_install_and_the_failure_goes_with_its_cause(status):
    drive = death()
    world = drive.world
    fail("Fence", drive)
    run_for(world, 3 * MINUTE)
    installed = replace(SETTINGS, api_server="https://api.example:6443")
    explained = machine_text.explanation(ask(world, installed, machine=ONE), installed=True)
    for text in (status(ask(world, installed)), explained):
        assert "Regrow failed to taint the Node out of service at " in text
        assert f"regrow install --cluster {CLUSTER}" in text
    world.before = lambda _: None
    run_for(world, 2 * MINUTE)
    assert ask(world)["failing_steps"] == ask(world, machine=ONE)["failing_steps"] == []


@pytest.mark.parametrize(
    ("kind", "command", "exit_code"),
    [
        (FailureKind.OTHER, None, 0),
        (FailureKind.CREDENTIALS_REFUSED, "regrow runbook credentials", 1),
    ],
)
def test_other_failures_are_not_blamed_on_permissions(kind, command, exit_code, status):
    drive, cause = scale_in(), "Kubernetes failed to evict"
    fail("Evict", drive, RetryableError(cause, kind=kind))
    overview = ask(drive.world)
    assert [one["command"] for one in overview["failing_steps"]] == [command]
    assert cause in status(overview)
    assert "permissions" not in status(overview)
    assert health_of(overview).state == exit_code


def refuse_kubernetes(call):
    if call.service == "kubernetes":
        raise RetryableError(FORBIDDEN, kind=FailureKind.KUBERNETES_DENIES)


def test_status_names_the_remedy_if_it_may_not_read_the_cluster_itself(status):
    world = a_cluster()
    assert "regrow deploy" not in status(ask(world))
    world.before = refuse_kubernetes
    assert f"permissions: regrow deploy --cluster {CLUSTER}" in status(ask(world))


def test_few_histories_are_read_however_many_machines_have_died():
    world = a_cluster(30, volumes=False)
    kill(world, *(member.id for member in world.groups[WORKERS].members[:25]))
    overview = explain_cluster(outside_of(world), SETTINGS, now=world.now)
    world.calls.clear()
    failing_steps(overview, outside_of(world), SETTINGS, now=world.now)
    assert 0 < len(world.calls) <= MAX_MACHINES_READ + 1


def test_status_shows_that_only_the_passes_may_not_read_a_dead_machine(status):
    world = dead_workers.a_death()
    world.before = refuse_kubernetes
    run_for(world, MINUTE)
    world.before = lambda _: None
    assert len(world.history) == 1
    assert "Regrow failed to read its state" in status(ask(world))
    assert FORBIDDEN in status(ask(world))
    run_for(world, 2 * MINUTE)
    assert ask(world)["failing_steps"] == []
