"""A drill in which new workers boot but never join, because their user data has a wrong path."""

from __future__ import annotations

import base64
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import configured, launch_template, template_changed
from lab.drills.workers.terminated import kill_a_worker
from regrow.checks.alerts import Alert
from regrow.checks.findings import Finding
from regrow.checks.news import NOT_LAUNCHED

JOIN_DEADLINE_S = 60
"""The time that Regrow gives a new machine to join during this drill."""

IN_A_ROW = 3
"""The number of failed launches after which Regrow must suspend the group's launches."""

STAYS_SUSPENDED_S = 15.0
"""How long the drill waits after the suspension, before it checks that launches stay suspended."""

SUSPENDED_UNTIL = "regrow:launch-suspended-until"
"""The tag of the group that has the end of the suspension, as a time in UTC."""

SUSPENDED_BECAUSE = "regrow:launch-suspended-because"
"""The tag of the group that has the reason for the suspension."""

RIGHT_PATH = "node/boot.py"
WRONG_PATH = "node/no-such-boot.py"
"""The path that replaces RIGHT_PATH in the user data. A boot log with it shows the fault."""


@dataclass(frozen=True)
class GivenUp:
    """A launch that Regrow gave up, according to AWS, Regrow's history and its alerts.

    `unsuccessful` says that Auto Scaling has published an event about the failed launch. `alerts`
    has only the alerts `launch-failed` about this machine.
    """

    machine: str
    unsuccessful: bool
    history: tuple[dict[str, Any], ...]
    alerts: tuple[Alert, ...]

    @property
    def recorded(self) -> bool:
        """Whether the history has the reason and the boot log, which names the wrong path."""
        for entry in self.history:
            boot_log = str(entry.get("boot_log"))
            if entry.get("gave_up") and WRONG_PATH in boot_log:
                return True
        return False

    @property
    def alerted_once(self) -> bool:
        """Whether there was exactly one alert, and it has the boot log."""
        if len(self.alerts) != 1:
            return False
        return self.alerts[0].says(WRONG_PATH)


@dataclass(frozen=True)
class Suspension:
    """The state of the workers' group after several failed launches.

    - `launches` has every launch since the drill began.
    - `suspended` says that the group's process `Launch` is suspended.
    - `alerts` has only the alerts `launches-suspended`.
    - `seen_at` is when this state was read. The suspension must last beyond this time.
    """

    launches: tuple[GivenUp, ...]
    suspended: bool
    tags: dict[str, str]
    alerts: tuple[Alert, ...]
    seen_at: datetime


def judge_suspension(suspension: Suspension) -> tuple[Finding, ...]:
    """Return findings that Regrow gave up each launch, and then suspended launches in the group."""
    launches = suspension.launches
    count = len(launches)
    until = suspension.tags.get(SUSPENDED_UNTIL, "never")
    because = suspension.tags.get(SUSPENDED_BECAUSE)
    state = "suspended" if suspension.suspended else "not suspended"

    def judge_each(promise: str, kept: Sequence[bool]) -> Finding:
        """Return a finding that there were IN_A_ROW launches, and that each kept the promise."""
        all_kept = count == IN_A_ROW and all(kept)
        return Finding(promise, all_kept, f"{sum(kept)} of {count}")

    tags_explain = bool(because) and _is_later(until, suspension.seen_at)
    reason = "no reason" if because is None else because
    alert_count = len(suspension.alerts)
    return (
        judge_each("each launch was abandoned", [launch.unsuccessful for launch in launches]),
        judge_each(
            "the history keeps each one's reason and boot log",
            [launch.recorded for launch in launches],
        ),
        judge_each(
            "the operator got one alert for each, with its boot log",
            [launch.alerted_once for launch in launches],
        ),
        Finding(
            f"after {IN_A_ROW} in a row the group's launches are suspended",
            suspension.suspended and count == IN_A_ROW,
            f"{state} after {count}",
        ),
        Finding(
            "its tags say why, and until when",
            tags_explain,
            f"until {until}: {reason}",
        ),
        Finding(
            "the operator got one alert about the suspension",
            alert_count == 1,
            f"{alert_count} alerts",
        ),
    )


def _is_later(time: str, now: datetime) -> bool:
    """Return whether a time in the format of the tags is later than `now`.

    Example of the format: `2026-11-21T11:55:00Z`. Any other text, such as `never`, gives False.
    """
    try:
        moment = datetime.strptime(time, "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC)
        return moment > now
    except ValueError:
        return False


def launch_what_never_joins(drill: DrillContext) -> DrillResult:
    """Let launches fail until Regrow suspends them in the group.

    Then correct the user data, and resume launches as the alert says. The cluster must become
    complete.
    """
    cluster = drill.cluster
    deadline = {"REGROW_JOIN_DEADLINE_S": str(JOIN_DEADLINE_S)}
    try:
        with (
            configured(cluster, ("remediate", "mint", "sweep"), deadline),
            faulty_user_data(cluster),
        ):
            before = kill_a_worker(drill)
            findings = _await_suspension(drill)
        resume_launch(cluster)
        drill.show("the fault is corrected and the group resumed, as the alert says")
        drill.timeline.note("the group is resumed", milestone="resumed")
        findings += drill.until(
            lambda: (
                *drill.judge_healed(before),
                *drill.judge_join(),
                drill.reached("closed", "its case is closed"),
            ),
            within_s=drill.healed_within_s,
        )
    finally:
        resume(cluster)
    between = drill.timeline.between
    figures = {
        "launched_to_abandoned_s": between("launched", "abandoned"),
        "resumed_to_ready_s": between("resumed", "ready"),
        **drill.approval_figures(),
    }
    return DrillResult(before.victim, findings, figures)


def _await_suspension(drill: DrillContext) -> tuple[Finding, ...]:
    """Wait until Regrow has suspended launches, and check that it does not resume them.

    The findings come from a second check, STAYS_SUSPENDED_S after the wait. So a suspension that
    ends at once, or a further launch, breaks a promise.
    """
    within_s = IN_A_ROW * (JOIN_DEADLINE_S + 40.0) + drill.healed_within_s
    drill.until(lambda: judge_suspension(see_suspension(drill)), within_s=within_s)
    drill.wait(STAYS_SUSPENDED_S)
    return judge_suspension(see_suspension(drill))


def see_suspension(drill: DrillContext) -> Suspension:
    """Read the current state of the workers' group, of its launches and of the alerts."""
    group = drill.cluster.workers()
    suspended = [process["ProcessName"] for process in group["SuspendedProcesses"]]
    launches = tuple(_given_up(drill, machine) for machine in drill.news.launched)
    tags = {tag["Key"]: tag["Value"] for tag in group["Tags"]}
    alerts = drill.alerts.heard(name="launches-suspended")
    return Suspension(
        launches=launches,
        suspended="Launch" in suspended,
        tags=tags,
        alerts=tuple(alerts),
        seen_at=datetime.now(UTC),
    )


def _given_up(drill: DrillContext, machine: str) -> GivenUp:
    """Collect the event, the history and the alerts about the launch of this machine."""
    has_failed = (machine, NOT_LAUNCHED) in drill.news.published_at
    return GivenUp(
        machine,
        unsuccessful=has_failed,
        history=tuple(drill.news.histories[machine]),
        alerts=tuple(drill.alerts.heard(machine, name="launch-failed")),
    )


@contextmanager
def faulty_user_data(cluster: Cluster) -> Iterator[None]:
    """Give new workers user data with a wrong path while the block runs.

    The launch template keeps the additional version.
    """
    template = launch_template(cluster)
    ec2 = cluster.client("ec2")
    versions = ec2.describe_launch_template_versions(
        LaunchTemplateId=template["LaunchTemplateId"], Versions=[template["Version"]]
    )
    data = versions["LaunchTemplateVersions"][0]["LaunchTemplateData"]
    correct_user_data = base64.b64decode(data["UserData"]).decode()
    user_data = correct_user_data.replace(RIGHT_PATH, WRONG_PATH)
    encoded = base64.b64encode(user_data.encode()).decode()
    with template_changed(cluster, {"UserData": encoded}):
        yield


def resume_launch(cluster: Cluster) -> None:
    """Resume launches in the workers' group, as the alert tells the operator to do."""
    cluster.client("autoscaling").resume_processes(
        AutoScalingGroupName=cluster.worker_group, ScalingProcesses=["Launch"]
    )


def resume(cluster: Cluster) -> None:
    """Resume launches in the workers' group, and delete the tags about the suspension."""
    resume_launch(cluster)
    tag = {"ResourceId": cluster.worker_group, "ResourceType": "auto-scaling-group"}
    suspension_tags = [{**tag, "Key": key} for key in (SUSPENDED_UNTIL, SUSPENDED_BECAUSE)]
    cluster.client("autoscaling").delete_tags(Tags=suspension_tags)
