"""Drills in which Regrow renews the workers."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.helpers.actions import change_template, template_changed
from lab.drills.helpers.blocked_drain import BUDGET, held_pod, pods_on
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.renewals.findings import Course, judge_nothing_left
from lab.paths import CHECKOUT, CODE_TAG, WorldError
from regrow.checks.findings import (
    WORKLOAD_APP,
    Finding,
    before_kill,
    judge_complete,
    judge_gone,
    judge_none,
)
from regrow.checks.news import TERMINATE_ACTION
from regrow.checks.observer import judge_budget, watch

JOIN_DEADLINE_S = 480
"""The default of REGROW_JOIN_DEADLINE_S."""

STAYS_S = 20.0
"""How long a drill waits before it checks that Regrow still holds back."""

_WINDOW_TAG = "regrow:renew-window"
_IMAGE_PARAMETER = "/drills/worker-image"


def new_image(cluster: Cluster, group: str, more_tags: Mapping[str, str] | None = None) -> str:
    """Register an image with the programs of the group's machines, and return its id."""
    ec2 = cluster.client("ec2")
    members, _ = cluster.members(group)
    (instance,) = instances(cluster, [min(members)])
    (current,) = ec2.describe_images(ImageIds=[instance["ImageId"]])["Images"]
    tags = {tag["Key"]: tag["Value"] for tag in current["Tags"]} | dict(more_tags or {})
    name = f"renewed-{uuid4().hex[:8]}"
    image = str(ec2.register_image(Name=name)["ImageId"])
    ec2.create_tags(Resources=[image], Tags=[{"Key": key, "Value": tags[key]} for key in tags])
    return image


def judge_image(cluster: Cluster, group: str, image: str) -> Finding:
    members, _ = cluster.members(group)
    described = instances(cluster, list(members))
    others = [each["InstanceId"] for each in described if each["ImageId"] != image]
    return judge_none("every machine of the group has the new image", others, image)


def judge_tidy(cluster: Cluster, group: str) -> Finding:
    """Control planes are always protected from scale-in, so their protection does not count."""
    nodes = json.loads(cluster.kubectl("get", "nodes", "-o", "json"))["items"]
    members = [] if group == cluster.control_plane_group else cluster.group(group)["Instances"]
    protected = [member["InstanceId"] for member in members if member["ProtectedFromScaleIn"]]
    answer = cluster.client("autoscaling").describe_instance_refreshes(AutoScalingGroupName=group)
    statuses = [refresh["Status"] for refresh in answer["InstanceRefreshes"]]
    return judge_nothing_left(nodes, protected, statuses[0] if statuses else "")


def stored_renewal(cluster: Cluster, group: str) -> dict[str, Any]:
    """Return Regrow's record of the group's latest renewal. It is empty if there was none."""
    items = [item for item in cluster.query("renewal") if item["sk"]["S"] == group]
    return dict(json.loads(items[0]["record"]["S"])) if items else {}


@dataclass
class Renewing:
    """The workers of a drill since before their renewal, with the findings so far."""

    drill: DrillContext
    old: frozenset[str]
    course: Course
    findings: list[Finding]
    expects_failure: bool = False

    @classmethod
    def begin(cls, drill: DrillContext) -> Renewing:
        members, _ = drill.cluster.members()
        pods = drill.witness.pods.items()
        first_pods = frozenset(uid for uid, pod in pods if pod.app == WORKLOAD_APP)
        other_nodes = frozenset(drill.witness.nodes).difference(members)
        course = Course(first_pods, other_nodes, set(members), len(members))
        drill.news.listeners.append(course.on_change)
        drill.news.read()
        drill.timeline.begin()
        return cls(drill, frozenset(members), course, [])

    def renew(self, *options: str) -> None:
        drill = self.drill
        arguments = ("renew", drill.cluster.worker_group, "--yes", *options)
        within_s = drill.healed_within_s * len(self.old)
        self.findings.append(regrow(drill, *arguments, within_s=within_s))

    def status_says(self, words: str, when: str) -> None:
        lines: list[str] = []
        regrow(replace(self.drill, show=lines.append), "status")
        self.drill.show("\n".join(lines))
        found = [line.strip() for line in lines if words in line]
        promise = f"`regrow status` says {words!r} {when}"
        self.findings.append(Finding(promise, bool(found), found[0] if found else "it does not"))

    def awaits(self, promise: str, holds: Callable[[], bool], more_s: float = 0.0) -> None:
        """Raise WorldError after the time limit, because the next step would mean nothing."""
        found = self.drill.expect(promise, holds, within_s=self.drill.healed_within_s + more_s)
        if not found.kept:
            raise WorldError(f"{promise}: {found.seen}. Regrow's record: {self.record()}")
        self.findings.append(found)
        self.drill.timeline.note(promise)

    def record(self) -> dict[str, Any]:
        """Raise WorldError at a failure that the drill does not expect, so that it ends early."""
        record = stored_renewal(self.drill.cluster, self.drill.cluster.worker_group)
        if record.get("stage") == "failed" and not self.expects_failure:
            failed_at = datetime.fromisoformat(record["changed_at"])
            if self.drill.timeline.seconds(failed_at) > 0:
                raise WorldError(f"The renewal has failed: {record['reason']}.")
        return record

    def waits_for(self, words: str) -> bool:
        record = self.record()
        return record.get("stage") in ("waiting", "running") and words in record["reason"]

    def settles(self, stage: str, *, old_left: int) -> None:
        """Wait until the renewal is at this stage and the cluster is complete again."""
        drill = self.drill

        def judge_all() -> tuple[Finding, ...]:
            record = self.record()
            seen = f"{record.get('stage')}: {record.get('reason')}"
            at_stage = Finding(
                f"the renewal's stage is {stage}", record.get("stage") == stage, seen
            )
            state = drill.state()
            left = self.old & (set(state.members) | set(state.nodes))
            counted = Finding(
                f"{old_left} of {len(self.old)} old workers are left",
                len(left) == old_left,
                ", ".join(sorted(left)) or "none",
            )
            return (at_stage, counted, *judge_complete(state))

        within_s = drill.healed_within_s * (1 + len(self.old) - old_left)
        self.findings += drill.until(judge_all, within_s=within_s, every_s=2.0)
        self.findings += drill.until(
            lambda: (judge_tidy(drill.cluster, drill.cluster.worker_group),),
            within_s=drill.healed_within_s,
            every_s=2.0,
        )

    def launches_stay(self, count: int, when: str) -> None:
        self.drill.wait(STAYS_S)
        launched = self.drill.news.launched
        seen = ", ".join(launched) or "none"
        self.findings.append(Finding(f"{count} launched {when}", len(launched) == count, seen))

    def draining(self) -> list[str]:
        """Return the old workers whose terminate hook has begun."""
        published = self.drill.news.published_at
        return [machine for machine in self.old if (machine, TERMINATE_ACTION) in published]

    def judge_no_alert(self) -> Finding:
        return judge_none("no alert was sent", [each.subject for each in self.drill.alerts.heard()])

    def result(self, *more: Finding, **figures: float) -> DrillResult:
        findings = (*self.findings, *more)
        return DrillResult(self.drill.cluster.worker_group, findings, dict(figures))


def renew_workers(drill: DrillContext) -> DrillResult:
    cluster, group = drill.cluster, drill.cluster.worker_group
    image = new_image(cluster, group)
    change_template(cluster, {"ImageId": image})
    workers = Renewing.begin(drill)
    budget = watch(drill, "")
    workers.status_says("outdated", "before the renewal")
    asked_at = datetime.now(UTC)
    workers.renew("--wait")
    took_s = (datetime.now(UTC) - asked_at).total_seconds()
    at_return = judge_image(cluster, group, image)
    workers.settles("finished", old_left=0)
    return workers.result(
        at_return,
        workers.course.judge_launched_first(len(workers.old)),
        *workers.course.judge_moves(),
        judge_budget(budget.least_ready),
        workers.judge_no_alert(),
        renewal_s=round(took_s, 2),
        pods_moved_again=workers.course.moved_again,
    )


def renew_to_a_broken_image(drill: DrillContext) -> DrillResult:
    """The image lacks the program that joins the cluster."""
    cluster = drill.cluster
    code = cluster.world.place.directory / "broken-image"
    shutil.copytree(
        CHECKOUT / "infra",
        code / "infra",
        ignore=shutil.ignore_patterns("boot.py", "__pycache__"),
        dirs_exist_ok=True,
    )
    image = new_image(cluster, cluster.worker_group, {CODE_TAG: str(code)})
    with template_changed(cluster, {"ImageId": image}):
        workers = Renewing.begin(drill)
        workers.expects_failure = True
        workers.renew()
        workers.awaits("an alert has arrived", lambda: bool(drill.alerts.heard()), JOIN_DEADLINE_S)
        workers.settles("failed", old_left=len(workers.old))
        workers.launches_stay(1, "in all")
        workers.status_says(drill.news.launched[0], "about the failure")
    alerts = drill.alerts.heard()
    is_one = len(alerts) == 1 and alerts[0].says(drill.news.launched[0])
    subjects = "; ".join(alert.subject for alert in alerts)
    return workers.result(
        Finding("one alert names the machine that did not join", is_one, subjects),
        workers.course.judge_unmoved(),
    )


def renew_against_a_budget(drill: DrillContext) -> DrillResult:
    """A budget blocks before the renewal, and again after its first launch. Then stop it."""
    cluster = drill.cluster
    members, _ = cluster.members()
    image = new_image(cluster, cluster.worker_group)
    with held_pod(cluster, min(members)) as budget, template_changed(cluster, {"ImageId": image}):
        workers = Renewing.begin(drill)
        workers.renew()
        workers.awaits("the renewal waits for the budget", lambda: workers.waits_for(BUDGET))
        workers.status_says(BUDGET, "before the start")
        workers.launches_stay(0, "while the budget blocks")

        budget.allow(1)
        workers.awaits("it starts when the budget allows it", lambda: bool(drill.news.launched))
        budget.allow(0)
        new = drill.news.launched[0]
        workers.awaits(
            "the new worker is Ready, and the renewal waits for the budget again",
            lambda: new in workers.course.serving and workers.waits_for(BUDGET),
        )
        workers.status_says(BUDGET, "during the renewal")
        workers.launches_stay(1, "while the budget blocks again")

        workers.renew("--stop")
        workers.settles("stopped", old_left=len(workers.old))
        on_it = pods_on(drill, min(members))
    held = Finding("the budget's pod runs where it ran", budget.pod in on_it, budget.pod)
    return workers.result(held, workers.course.judge_unmoved(), workers.judge_no_alert())


def renew_in_two_windows(drill: DrillContext) -> DrillResult:
    """Move the window away during the first drain, and let the next one open by the clock.

    The template names its image by an SSM parameter, which rules out SkipMatching. So Regrow must
    protect the worker of the first window during the second.
    """
    cluster, group = drill.cluster, drill.cluster.worker_group
    image = new_image(cluster, group)
    cluster.client("ssm").put_parameter(
        Name=_IMAGE_PARAMETER, Type="String", DataType="aws:ec2:image", Value=image, Overwrite=True
    )
    change_template(cluster, {"ImageId": f"resolve:ssm:{_IMAGE_PARAMETER}"})
    workers = Renewing.begin(drill)
    budget = watch(drill, "")
    with _windows(drill) as open_in:
        open_in(timedelta(hours=-1))
        workers.awaits("a drain begins without a command", lambda: bool(workers.draining()))
        open_in(timedelta(hours=12))
        workers.settles("postponed", old_left=len(workers.old) - 1)
        renewed = set(cluster.members()[0]) - workers.old
        workers.launches_stay(len(drill.news.launched), "until the next window")
        open_in(timedelta(minutes=1))
        workers.settles("finished", old_left=0)
    lost = renewed - set(cluster.members()[0])
    evicted, _ = workers.course.judge_moves()
    return workers.result(
        judge_image(cluster, group, image),
        judge_none("the second window kept the worker of the first", lost, ", ".join(renewed)),
        evicted,
        judge_budget(budget.least_ready),
        workers.judge_no_alert(),
    )


@contextmanager
def _windows(drill: DrillContext) -> Iterator[Callable[[timedelta], None]]:
    """Yield a function that gives the workers a window of three hours, which opens after a time."""
    autoscaling = drill.cluster.client("autoscaling")
    tag = {
        "ResourceId": drill.cluster.worker_group,
        "ResourceType": "auto-scaling-group",
        "Key": _WINDOW_TAG,
    }

    def open_in(time: timedelta) -> None:
        opens = datetime.now(UTC) + time
        window = f"daily {opens:%H:%M}-{opens + timedelta(hours=3):%H:%M} UTC"
        autoscaling.create_or_update_tags(
            Tags=[tag | {"Value": window, "PropagateAtLaunch": False}]
        )
        drill.timeline.note(f"the window is {window}")

    try:
        yield open_in
    finally:
        autoscaling.delete_tags(Tags=[tag])


def lose_a_worker_while_renewing(drill: DrillContext) -> DrillResult:
    """Kill an old worker as soon as the renewal has launched its first machine."""
    cluster, group = drill.cluster, drill.cluster.worker_group
    image = new_image(cluster, group)
    change_template(cluster, {"ImageId": image})
    workers = Renewing.begin(drill)
    before = before_kill(drill.witness, max(workers.old))
    drill.news.about(before)
    workers.renew()
    workers.awaits("the renewal has launched a worker", lambda: bool(drill.news.launched))
    drill.timeline.note(f"{before.victim} is killed")
    kill(cluster, [before.victim])
    workers.awaits(
        "the dead worker's Node is deleted", lambda: judge_gone([before], drill.state()).kept
    )
    workers.settles("finished", old_left=0)
    healed = drill.until(lambda: drill.judge_healed(before), within_s=drill.healed_within_s)
    return workers.result(
        *(finding for finding in healed if finding not in workers.findings),
        judge_image(cluster, group, image),
    )
