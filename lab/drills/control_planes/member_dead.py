"""A drill in which one etcd member stops, while its machine runs and passes EC2's checks."""

from __future__ import annotations

from datetime import datetime, timedelta

from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import control_planes
from lab.drills.helpers.etcd_witness import judge_course
from lab.drills.helpers.quorum_outage import pod_processes, regrow
from lab.drills.helpers.restore_setup import SURVIVOR, age_snapshot, stored_snapshot
from lab.drills.helpers.stolen_token import run_in
from regrow.checks.findings import Finding, before_kill, judge_gone
from regrow.checks.observer import in_order
from regrow.checks.outage_findings import judge_kept, judge_same_pods, judge_same_processes
from regrow.checks.writer import LONGEST_GAP_S

WAIT_S = 60
"""The time from the alert until the replacement, in place of the default of 15 minutes."""
LINES = (*SURVIVOR, f"settings.REGROW_REPLACE_BROKEN_AFTER_S = {WAIT_S}")
"""What the cluster's file needs for this drill."""
_PAUSED_LONGER_S = 20.0
_MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"


def stop_a_member(drill: DrillContext) -> DrillResult:
    """Pause the machine when Regrow announces its replacement, and resume it after that time."""
    cluster, timeline = drill.cluster, drill.timeline
    within_s = drill.healed_within_s
    pods, processes = drill.witness.pods, pod_processes(cluster)
    with control_planes(drill, check_every_s=3.0, keeps_writes=True) as planes:
        victim = planes.followers()[0]
        before = before_kill(drill.witness, victim)
        planes.etcd.victims.append(victim)
        drill.news.about(before)
        age_snapshot(cluster, timedelta(minutes=10))
        timeline.begin()
        run_in(cluster, victim, "rm", _MANIFEST)
        timeline.note(f"the etcd of {victim} is stopped")

        def heard(promise: str, name: str) -> Finding:
            return drill.expect(
                promise, lambda: bool(drill.alerts.heard(victim, name=name)), within_s=within_s
            )

        findings = [heard("an alert announced the replacement", "control-plane-broken")]
        timeline.note("the alert has arrived", milestone="heard")
        findings.append(regrow(drill, "pause", victim, "--for", "1h", "--reason", "drill"))
        findings.append(heard("the pause postponed it", "action-postponed"))
        drill.wait(_PAUSED_LONGER_S)
        state = cluster.members(cluster.control_plane_group)[0].get(victim, "gone")
        is_kept = state == "InService" and victim in planes.etcd.states[-1].names
        findings.append(Finding("the paused machine kept its place and its member", is_kept, state))
        timeline.note("the operator ends the pause", milestone="resumed")
        findings.append(regrow(drill, "resume", victim))
        findings.append(
            drill.expect(
                "then its group gave it up",
                lambda: "held" in timeline.milestones,
                within_s=within_s,
            )
        )
        snapshot_at = datetime.fromisoformat(stored_snapshot(cluster)["at"]["S"])
        findings += drill.until(
            lambda: (
                judge_gone([before], drill.state(cluster.control_plane_group)),
                *planes.judge_whole(),
                judge_same_pods(pods, drill.witness.pods),
            ),
            within_s=within_s,
            every_s=2.0,
        )
        writes, figures = planes.end_writing(LONGEST_GAP_S)
        findings += (
            *writes,
            judge_kept("each of them exists", planes.writer.confirmed(), planes.writer.found()),
            *judge_course(planes.etcd.states, wanted=planes.wanted),
            in_order("a new snapshot was taken", timeline.began_at, snapshot_at),
            in_order(
                "it came before the replacement", snapshot_at, timeline.milestones.get("held")
            ),
            judge_same_processes(processes, pod_processes(cluster)),
        )
    figures["failure_to_alert_s"] = timeline.milestone_seconds()["heard"]
    figures["resumed_to_voting_s"] = timeline.between("resumed", "voting")
    return DrillResult(victim, tuple(findings), figures)
