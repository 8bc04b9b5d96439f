"""The scenes in which a worker dies or leaves."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

from botocore.exceptions import ClientError
from kubernetes import client

from functions.domain.objects.printable import excerpt
from regrow.aws.launches import lasting_refusal
from regrow.aws.reports import failed_launch
from regrow.basics.errors import DeploymentError
from regrow.checks.findings import Before, Finding, judge_gone, judge_pods
from regrow.checks.observer import WATCHED_LATE_S, in_order, judge_evictions, watch
from regrow.trial.cluster import NotTriedError
from regrow.trial.queries import counting_queries
from regrow.trial.scene import HEALS_WITHIN_S, Scene
from regrow.trial.stacks import make_experiment

# Every image has Python. 0x8914 is SIOCSIFFLAGS. The pause lets Run Command report first.
_INTERFACE_DOWN = """import fcntl, socket, struct, time
time.sleep(5)
routes = [line.split() for line in open("/proc/net/route")]
name = next(route[0] for route in routes if route[1] == "00000000")
with socket.socket() as any_socket:
    fcntl.ioctl(any_socket, 0x8914, struct.pack("16sH22x", name.encode(), 0))
"""
_STATELESS_MOVE_WITHIN_S = 180.0
"""Kubernetes alone needs more than five minutes."""
_REPAIRED_WITHIN_S = 1500.0
_NOTICE_S = 120.0


def lose_a_worker(scene: Scene) -> None:
    since = datetime.now(UTC)
    before = scene.begin(scene.busiest_worker(), "`regrow drill` terminates")
    scene.require([scene.run("drill", *scene.cluster.own(before.victim), "--yes")])
    _await_replacement(scene, before)
    scene.findings.extend(scene.until(scene.judge_join))
    answer_report(scene, before.victim, since)
    for machine in scene.news.launched[-1:]:
        console = scene.cluster.client("ec2").get_console_output(InstanceId=machine, Latest=True)
        scene.answers.give("console", "kubeadm join" in console.get("Output", ""))


def answer_report(scene: Scene, machine: str, since: datetime) -> None:
    """If the group has noticed the end first, Regrow has reported nothing."""
    steps = (step for entry in scene.news.histories[machine] for step in entry.get("steps", ()))
    if any(step["step"] == "ReportTermination" for step in steps):
        scene.answers.give("termination", True)
        return
    for line in scene.cluster.logged("remediate", since):
        if '"termination_not_reported"' in line:
            scene.answers.give("termination", False, excerpt(json.loads(line)["reason"], 300))


def stop_a_worker(scene: Scene) -> None:
    """Its group finds it unhealthy, and replaces it."""
    before = scene.begin(scene.busiest_worker(), "stopping")
    scene.cluster.client("ec2").stop_instances(InstanceIds=scene.cluster.own(before.victim))
    _await_replacement(scene, before)


def silence_a_worker(scene: Scene) -> None:
    """Regrow replaces the machine if EC2's status checks fail, and otherwise reboots it."""
    victim, ec2, seen = scene.busiest_worker(), scene.cluster.client("ec2"), set[str]()
    script = f"setsid -f python3 -c {shlex.quote(_INTERFACE_DOWN)} < /dev/null > /dev/null 2>&1"

    def read_status() -> None:
        for one in ec2.describe_instance_status(InstanceIds=[victim])["InstanceStatuses"]:
            seen.add(one["InstanceStatus"]["Status"])

    def judge_move() -> tuple[Finding]:
        read_status()
        return (judge_pods(before, scene.state()),)

    def is_repaired() -> bool:
        read_status()
        return before.victim not in scene.witness.nodes or "booted" in scene.timeline.milestones

    with counting_queries(scene, victim):
        before = scene.begin(victim, "taking down the network interface of")
        scene.shell(victim, script)
        scene.require(scene.until(judge_move, within_s=_STATELESS_MOVE_WITHIN_S))
    repaired = scene.expect("it is replaced or rebooted", is_repaired, within_s=_REPAIRED_WITHIN_S)
    # A replacement may come between two reads, and then says nothing about the checks.
    if "impaired" in seen or before.victim in scene.witness.nodes:
        scene.answers.give("status-checks", "impaired" in seen, ", ".join(sorted(seen)))
    scene.require([repaired])


def scale_in(scene: Scene) -> None:
    before = scene.begin(scene.busiest_worker(), "shrinking the group by")
    watcher, (_, desired) = watch(scene, before.victim), scene.cluster.members()
    scene.cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
        InstanceId=scene.cluster.own(before.victim)[0], ShouldDecrementDesiredCapacity=True
    )
    try:
        # The hook itself would let the machine go after ten minutes.
        _await_replacement(scene, before, within_s=540)
        scene.findings.extend(judge_evictions(watcher.lost, len(before.pods), watcher.least_ready))
    finally:
        scene.resize("worker", desired)


def interrupt_a_spot_worker(scene: Scene) -> None:
    cluster = scene.cluster
    try:
        template = make_experiment(cluster.name, cluster.rules, cluster.account.session, scene.show)
    except (DeploymentError, ClientError) as error:
        raise NotTriedError(f"AWS FIS cannot be used: {error}") from error
    try:
        before = scene.begin(_launch_spot_worker(scene), "AWS FIS interrupts")
        watcher = watch(scene, before.victim)
        with holding_spot_workers(scene):
            _interrupt(scene, before.victim, template)
            answer_successor(scene, before.victim)
        _await_replacement(scene, before)
        at = scene.timeline.milestones.get
        scene.must("EC2's event says that it is terminated", lambda: at("terminated"))
        scene.findings.extend(judge_evictions(watcher.lost, len(before.pods), watcher.least_ready))
        promise = "it was drained before EC2 terminated it"
        scene.findings.append(
            in_order(promise, at("drained"), at("terminated"), first_seen_late_s=WATCHED_LATE_S)
        )
    finally:
        scene.resize("spot", 0)


@contextmanager
def holding_spot_workers(scene: Scene) -> Iterator[None]:
    """Add a terminate hook, so that the answer does not depend on when Regrow ends its own."""
    groups, group = scene.cluster.client("autoscaling"), scene.cluster.group("spot")
    hook = {"AutoScalingGroupName": group["AutoScalingGroupName"], "LifecycleHookName": "trial"}
    groups.put_lifecycle_hook(
        **hook,
        LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING",
        HeartbeatTimeout=300,
        DefaultResult="CONTINUE",
    )
    try:
        yield
    finally:
        groups.delete_lifecycle_hook(**hook)


def answer_successor(scene: Scene, machine: str) -> None:
    """Find out if the group launches before EC2 takes the instance, how soon, and in which zone.

    Both times are those of the group's activities, so that this computer's clock does not count.
    """
    cluster, began = scene.cluster, dict[str, Any]()

    def is_held() -> bool:
        is_waiting = cluster.members("spot")[0].get(machine) == "Terminating:Wait"
        return is_waiting and cluster.states()[machine] == "running"

    def has_launched() -> bool:
        activities = cluster.client("autoscaling").describe_scaling_activities(
            AutoScalingGroupName=cluster.group_name("spot")
        )["Activities"]
        began.clear()
        for one in sorted(activities, key=lambda activity: activity["StartTime"]):
            if one["Description"].startswith("Terminating") and machine in one["Description"]:
                began.setdefault("call", one)
            elif one["Description"].startswith("Launching") and "call" in began:
                began.setdefault("launch", one)
        return "launch" in began

    scene.must("Regrow lets its group terminate it during the notice", is_held, _NOTICE_S)
    scene.happens(lambda: has_launched() or not is_held(), 2 * _NOTICE_S)
    if "launch" in began:
        waited_s = (began["launch"]["StartTime"] - began["call"]["StartTime"]).total_seconds()
        zones = f"in {_zone_of(began['launch'])}, for an instance in {_zone_of(began['call'])}"
        scene.answers.give("successor", is_held(), f"{waited_s:.0f} s after Regrow's call, {zones}")
    else:
        scene.answers.give("successor", False, "no launch began while the instance ran")


def _zone_of(activity: dict[str, Any]) -> str:
    details = json.loads(activity.get("Details") or "{}")
    return str(details.get("Availability Zone", "an unknown zone"))


def _launch_spot_worker(scene: Scene) -> str:
    """Return a Spot worker that runs some pods."""
    cluster, since = scene.cluster, datetime.now(UTC)
    scene.resize("spot", 1)

    def is_decided() -> bool:
        group = cluster.group("spot")
        return bool(
            group["Instances"] or lasting_refusal(group, cluster.client("autoscaling"), since)
        )

    if not (scene.happens(is_decided, 300) and cluster.members("spot")[0]):
        failure = failed_launch(cluster.client("autoscaling"), cluster.group_name("spot"), since)
        raise NotTriedError(failure or "Auto Scaling launches no Spot instance")
    scene.must("a Spot worker joins", lambda: "InService" in cluster.members("spot")[0].values())
    (machine,) = cluster.members("spot")[0]
    busiest, pods = scene.busiest_worker(), scene.witness.pods.values()
    for pod in [pod for pod in pods if pod.node == busiest][:3]:
        client.CoreV1Api(scene.kubernetes).delete_namespaced_pod(pod.name, "default")

    def has_pods() -> bool:
        pods = scene.witness.pods.values()
        return all(pod.ready for pod in pods) and any(pod.node == machine for pod in pods)

    if not scene.happens(has_pods, 120):
        raise NotTriedError("the scheduler gives the Spot worker no pod")
    return machine


def _interrupt(scene: Scene, machine: str, template: str) -> None:
    fis = scene.cluster.client("fis")
    scene.cluster.own(machine)
    try:
        experiment = fis.start_experiment(experimentTemplateId=template)["experiment"]["id"]
    except ClientError as error:
        raise NotTriedError(f"AWS FIS is refused: {error}") from error
    if not scene.happens(lambda: "warned" in scene.timeline.milestones, 240):
        state = fis.get_experiment(id=experiment)["experiment"]["state"]
        raise NotTriedError(f"AWS FIS has sent no notice: {state['status']}, {state['reason']}")


def _await_replacement(scene: Scene, before: Before, within_s: float = HEALS_WITHIN_S) -> None:
    def judge() -> tuple[Finding, ...]:
        state = scene.state()
        return judge_gone([before], state), judge_pods(before, state)

    scene.require(scene.until(judge, within_s=within_s))
