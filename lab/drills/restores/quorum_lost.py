"""A drill in which two of three control planes die at once, so that etcd loses its quorum.

The cluster's file allows no automatic restore. So Regrow must do nothing but send an alert, until
the operator runs `regrow restore`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.quorum_outage import outage, regrow
from lab.drills.restores.automatic_restore import judge_survivor
from regrow.checks.alerts import Alert
from regrow.checks.etcd import SeenMember
from regrow.checks.findings import Finding, judge_none

ALERTED_WITHIN_S = 150.0
"""The time limit for the alert: two sweeps, and a pass that gets no answer from etcd."""

WATCHED_S = 90.0
"""How long to observe the cluster afterwards.

At least one more sweep runs in this time. It must change nothing and send no other alert.
"""

QUORUM_LOST = "etcd-quorum-lost"
"""The name of the only alert that Regrow may send in this drill."""

RUN_BOOK = "regrow runbook etcd"
"""The command that this alert must name."""


@dataclass(frozen=True)
class Lost:
    """The state some minutes after the quorum was lost.

    - `survivor` is the remaining control plane.
    - `members_before` has the etcd members before the kill.
    - `members` has the etcd members from the disk of the survivor.
    - `lost` has the killed machines.
    - `group` has the lifecycle state of each machine in the group.
    - `survivor_is_target` says that the survivor is in the API's target group and not draining.
    """

    survivor: str
    members_before: tuple[SeenMember, ...]
    members: tuple[SeenMember, ...]
    lost: tuple[str, ...]
    group: Mapping[str, str]
    survivor_is_target: bool
    alerts: tuple[Alert, ...]


def judge_lost(lost: Lost) -> tuple[Finding, ...]:
    """Return findings that Regrow changed nothing and sent one alert."""
    ids_before = {member.id for member in lost.members_before}
    ids_now = {member.id for member in lost.members}
    changed = ids_before ^ ids_now
    survivor = lost.group.get(lost.survivor)
    target = "a target" if lost.survivor_is_target else "no target"
    states = [f"{machine} {state}" for machine, state in sorted(lost.group.items())]
    about_quorum = [alert for alert in lost.alerts if alert.name == QUORUM_LOST]
    with_run_book = [alert for alert in about_quorum if alert.says(RUN_BOOK)]
    is_untouched = survivor == "InService" and lost.survivor_is_target
    is_only_alert = len(with_run_book) == len(lost.alerts) == 1
    subjects = "; ".join(alert.subject for alert in lost.alerts)
    return (
        judge_none("no member was removed or added", sorted(changed)),
        Finding(
            "the machine that is left was not touched",
            is_untouched,
            f"{lost.survivor} is {survivor or 'gone'}, {target} of the load balancer",
        ),
        Finding("no hook was completed", _hooks_wait(lost), ", ".join(states)),
        Finding(
            "the only alert reported the lost quorum and named the run-book",
            is_only_alert,
            subjects or "no alert",
        ),
    )


def _hooks_wait(lost: Lost) -> bool:
    """Return whether all killed machines and all replacements still wait in their hooks.

    A replacement is any machine in the group that is neither the survivor nor a killed machine. The
    group need not have a replacement. A killed machine that has left the group gives False.
    """
    killed = {lost.group.get(machine) for machine in lost.lost}
    replacements = lost.group.keys() - {lost.survivor, *lost.lost}
    if killed != {"Terminating:Wait"}:
        return False
    return all(lost.group[machine] == "Pending:Wait" for machine in replacements)


def lose_the_quorum(drill: DrillContext) -> DrillResult:
    """Kill both control planes without etcd's leader. The leader then steps down.

    The drill waits for the alert, and then for WATCHED_S more. Only then does it check that nothing
    has changed, and run the command.
    """
    with outage(drill) as down:
        planes = down.planes
        before = planes.etcd.states[-1]
        victims = planes.followers()[: planes.wanted // 2 + 1]
        survivor = next(member.name for member in before.voters if member.name not in victims)
        down.fail(victims, planes.kill)
        drill.expect(
            "the operator got an alert",
            lambda: bool(drill.alerts.heard(name=QUORUM_LOST)),
            within_s=ALERTED_WITHIN_S,
        )
        drill.wait(WATCHED_S)
        group, _ = drill.cluster.members(drill.cluster.control_plane_group)
        lost = Lost(
            survivor=survivor,
            members_before=before.members,
            members=planes.etcd.members_on_disk(survivor),
            lost=tuple(victims),
            group=group,
            survivor_is_target=survivor in planes.targets.machines(),
            alerts=tuple(drill.alerts.heard()),
        )
        applied = planes.etcd.applied_revision(survivor)
        down.findings += (*judge_lost(lost), regrow(drill, "restore", "--yes"))
        return judge_survivor(down, applied) if down.await_recovery() else down.result()
