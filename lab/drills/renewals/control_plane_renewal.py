"""A drill in which Regrow renews all control planes, while a client writes."""

from __future__ import annotations

from datetime import UTC, datetime

from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import control_planes
from lab.drills.helpers.actions import change_template
from lab.drills.helpers.etcd_witness import judge_course, judge_voters
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.renewals.findings import judge_leader_last
from lab.drills.renewals.worker_renewal import judge_image, judge_tidy, new_image, stored_renewal
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept, judge_same_pods
from regrow.checks.writer import LONGEST_GAP_S

SETTLES_S = 300
"""How long a new control plane must serve before Regrow replaces the next one."""


def renew_control_planes(drill: DrillContext) -> DrillResult:
    cluster, group = drill.cluster, drill.cluster.control_plane_group
    old, _ = cluster.members(group)
    pods = drill.witness.pods
    image = new_image(cluster, group)
    change_template(cluster, {"ImageId": image}, group)

    def judge_ended() -> tuple[Finding, ...]:
        record = stored_renewal(cluster, group)
        has_ended = record.get("stage") in ("finished", "failed") and record["target"] != earlier
        return (Finding("the renewal has ended", has_ended, str(record.get("reason"))),)

    earlier = stored_renewal(cluster, group).get("target")
    with control_planes(drill, check_every_s=2.0, keeps_writes=True) as planes:
        drill.timeline.begin()
        findings = [regrow(drill, "renew", group, "--yes")]
        within_s = len(old) * (drill.healed_within_s + SETTLES_S)
        findings += drill.until(judge_ended, within_s=within_s, every_s=3.0)
        took_s = drill.timeline.seconds(datetime.now(UTC))
        findings += drill.until(
            lambda: (*planes.judge_whole(), judge_tidy(cluster, group)),
            within_s=drill.healed_within_s,
            every_s=3.0,
        )
        writes, figures = planes.end_writing(LONGEST_GAP_S)
        states = planes.etcd.states
        findings += (
            judge_image(cluster, group, image),
            *writes,
            judge_kept("each of them exists", planes.writer.confirmed(), planes.writer.found()),
            judge_voters(states, least=planes.wanted - 1),
            *judge_course(states, wanted=planes.wanted),
            judge_leader_last(states, old),
            judge_same_pods(pods, drill.witness.pods),
        )
    return DrillResult(group, tuple(findings), figures | {"renewal_s": took_s})
