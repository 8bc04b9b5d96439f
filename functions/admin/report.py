"""Turn decisions and dead letters into plain data for JSON."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import cast

from functions.admin.answers.actions import DeadLetterReport
from functions.admin.answers.machine import (
    AlertReport,
    ExplainedMachine,
    MachineSummary,
    PlannedStep,
)
from functions.admin.answers.overview import (
    ExpiryReport,
    GroupReport,
    OverviewReport,
    OwnControlPlanes,
    PauseReport,
    SuspendedGroup,
    UpkeepReport,
    ZonesReport,
)
from functions.admin.control_planes import control_plane_nodes, control_planes_report
from functions.admin.dead_letters import InspectedLetter
from functions.admin.drain_end import drain_end
from functions.admin.explain import Explanation, Overview
from functions.admin.other_hooks import other_hooks_report
from functions.admin.renewal_report import is_kept, outdated_report, renewals_report
from functions.admin.restore_report import restore_report
from functions.admin.shown import to_json_data
from functions.admin.workloads_report import workload_fields
from functions.control_planes.api_outage import api_address_warnings
from functions.control_planes.upkeep.findings import Expiry, expiries
from functions.domain.alerts.messages import Finding
from functions.domain.disruption.zones import majority_warnings
from functions.domain.etcd.upkeep import Upkeep
from functions.domain.machine.assess import missing_capacity
from functions.domain.machine.facts import UNTIL_CORRECTED, Pause, Unknown
from functions.domain.objects.history import Entry
from functions.domain.objects.resources import Group, Node, Role, instance_id
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.domain.policy.repair_policy import repair_policy_of
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.decision import Decision
from functions.reconcile.plan import Requeue
from functions.reconcile.ports import Ec2
from functions.zones.findings import majority_risks

_BODY_SHOWN = 1000


def planned_steps(decision: Decision) -> list[PlannedStep]:
    return [
        cast(PlannedStep, {"step": step.NAME, **to_json_data(step)}) for step in decision.plan.steps
    ]


def explained_report(explained: Explanation, history: Sequence[Entry] = ()) -> ExplainedMachine:
    """Return the facts about one machine, with the verdict and the plan that follow from them."""
    decision = explained.decision
    refusal = decision.refusal
    return {
        "machine": decision.facts.instance_id,
        "verdict": decision.verdict.kind.value,
        "reason": decision.verdict.reason,
        "plan": planned_steps(decision),
        "refused": refusal.reason if refusal else None,
        "lifted_by": (refusal.continues_when or None) if refusal else None,
        "unknown": list(decision.facts.unknowns),
        "facts": to_json_data(decision.facts),
        "waits_for": _last_wait(decision, history[-1] if history else {}),
        "only_observed": _is_only_observed(decision),
        "alerts": [_alert(finding) for finding in explained.alerts],
        "paused": str(explained.pause) if explained.pause else None,
        "without_place": explained.without_place,
        "possible_node": explained.possible_node,
        "other_hooks": other_hooks_report(explained.other_hooks),
        "drain_end": None,
        "failing_steps": [],
        **outdated_report(explained.outdated),
        **workload_fields(explained.workloads),
        "renewals": renewals_report(explained.renewals),
        "control_plane": to_json_data(explained.control_plane),
    }


def overview_report(
    overview: Overview, ec2: Ec2, *, cluster: str, at: datetime, api_server: str = ""
) -> OverviewReport:
    """Return a summary of each machine, and what concerns several machines, such as pauses."""
    snapshot = overview.cluster
    every_join = [join for joins in snapshot.joins.values() for join in joins]
    joins = [join for join in every_join if join.is_open]
    suspended = [group for group in snapshot.groups if group.suspended_processes]
    planes = control_planes_report(snapshot, overview.control_plane, overview.policy, ec2)
    workloads = workload_fields(overview.workloads)
    pauses = None
    if not isinstance(overview.pauses, Unknown):
        pauses = [_pause(pause) for pause in overview.pauses]
    return {
        "cluster": cluster,
        "at": at.isoformat(),
        "last_sweep": to_json_data(overview.last_sweep),
        "held": overview.blocker,
        "machines": [_summary(decision, overview) for decision in overview.decisions],
        "alerts": [_alert(finding) for finding in overview.alerts],
        "short_workloads": workloads["short_workloads"],
        "workloads_unread": workloads["workloads_unread"],
        "groups": [_group(one, snapshot.groups, overview.policy, at) for one in snapshot.groups],
        "open_cases": [to_json_data(case) for case in snapshot.cases.values()],
        "joining": [to_json_data(join) for join in joins],
        "in_flight": sorted(overview.in_flight),
        "nodes_without_machine": list(snapshot.nodes_without_machine),
        # A group whose new machines are still joining lacks nothing.
        "missing_capacity": [
            lack
            for group in snapshot.groups
            if group.missing_count and (lack := missing_capacity(group))
        ],
        "control_plane_nodes": control_plane_nodes(snapshot),
        "control_planes": planes,
        "other_nodes": [
            {"node": node.name, "ready": node.ready} for node in snapshot.others_workers
        ],
        "pauses": pauses,
        "pauses_not_understood": [
            {"of": setting.subject, "source": setting.source, "wrong": setting.error}
            for setting in overview.invalid_pauses
        ],
        "suspended": [_suspended(group) for group in suspended],
        "control_plane": to_json_data(overview.control_plane),
        "quorum_lost_since": to_json_data(overview.quorum_lost_since),
        "restore": restore_report(overview.restore) if overview.restore else None,
        "renewals": renewals_report(overview.renewals),
        "upkeep": _upkeep(overview.upkeep, overview) if overview.upkeep else None,
        "zones": _zones(snapshot, planes, at),
        "api_warnings": api_address_warnings(api_server, snapshot.control_plane_nodes),
    }


def _zones(cluster: ClusterSnapshot, planes: OwnControlPlanes | None, at: datetime) -> ZonesReport:
    record, impairment = cluster.zones, cluster.zones.impairment
    of_others = [one["zone"] or "" for one in planes["machines"]] if planes else []
    warnings = majority_warnings(of_others) if len(of_others) > 1 else []
    impaired = None
    if impairment and impairment.is_confirmed:
        impaired = {
            "zone": impairment.zone,
            "since": impairment.since.isoformat(),
            "evidence": impairment.evidence,
            "recovers_since": to_json_data(impairment.recovers_since),
        }
    return {
        "impaired": impaired,
        "shifts": [
            {"resource": one.resource, "zone": one.zone, "kind": one.kind.value}
            for one in record.shifts
            if one.is_applied
        ],
        "standby": sorted(record.standby),
        "warnings": majority_risks(cluster, at) or warnings,
    }


def _upkeep(upkeep: Upkeep, overview: Overview) -> UpkeepReport:
    return {
        "read_at": upkeep.read_at.isoformat(),
        "waits_for": upkeep.waits_for or None,
        "problem": upkeep.problem or None,
        "working": upkeep.working or None,
        "expires": list(map(_expiry, expiries(upkeep, overview.cluster, overview.policy))),
    }


def _expiry(expiry: Expiry) -> ExpiryReport:
    certificate = expiry.certificate
    return {
        "what": expiry.what,
        "machine": expiry.machine,
        "file": certificate.file,
        "at": certificate.not_after.isoformat(),
        "renewed_by": expiry.renewed_by,
        "renew_at": to_json_data(expiry.renew_at),
    }


def _alert(finding: Finding) -> AlertReport:
    message = finding.message
    return {
        "alert": message.alert,
        "severity": message.attributes.severity.value,
        "subject": message.subject,
        "text": message.text,
        "group": message.attributes.group or None,
        "machines": [name for name in finding.machines if instance_id(name)],
    }


def _group(group: Group, groups: Iterable[Group], policy: Policy, now: datetime) -> GroupReport:
    heals = policy.heals(group, groups)
    repair = repair_policy_of(group, policy.repair)
    tags = read_renewal_tags(group.tags)
    office_hours = tags.window and tags.window.as_office_hours
    return {
        "group": group.name,
        "heals": heals,
        "protected": policy.is_protected and group.role is Role.CONTROL_PLANE,
        "repairs": heals and bool(repair.silent or repair.impaired),
        "decides_joins": heals and not group.joins_by_itself,
        "renew_window": str(tags.window) if tags.window else None,
        "window_may_mean": str(office_hours) if office_hours else None,
        "next_window": to_json_data(tags.next_opening(now)),
    }


def _last_wait(decision: Decision, last_pass: Entry) -> str | None:
    is_same_wait = decision.plan.steps and last_pass.get("verdict") == decision.verdict.kind.value
    return (last_pass.get("then") or None) if is_same_wait else None


def _is_only_observed(decision: Decision) -> bool:
    return bool(decision.refusal and decision.refusal.observed)


def _summary(decision: Decision, overview: Overview) -> MachineSummary:
    machine, verdict = decision.facts.instance_id, decision.verdict
    other_hooks = overview.other_hooks.get(machine)
    group = verdict.group
    node = decision.facts.node
    refusal = decision.refusal
    steps = decision.plan.steps
    waits = [step.reason for step in steps if isinstance(step, Requeue)]
    planned = [step.NAME for step in steps if not isinstance(step, Requeue)]
    return {
        "machine": machine,
        "group": group.name if group else None,
        "role": group.role.value if group and group.role else None,
        "node": node.name if isinstance(node, Node) else None,
        "ready": isinstance(node, Node) and node.ready,
        "protected": is_kept(group, verdict.member, overview.renewals),
        "verdict": verdict.kind.value,
        "reason": verdict.reason,
        "planned": planned,
        "steps": None,
        "then": waits[0] if waits else None,
        "refused": refusal.reason if refusal else None,
        "only_observed": _is_only_observed(decision),
        "step_reasons": {step.NAME: step.reason for step in steps if step.NAME in planned},
        "waits_for": _last_wait(decision, overview.last_passes.get(machine, {})),
        "waits_in": overview.last_passes.get(machine, {}).get("waits_in"),
        "draining_since": to_json_data(decision.facts.draining_since),
        **outdated_report(overview.outdated.get(machine)),
        "drain_end": drain_end(decision, overview.policy, other_hooks),
        "other_hooks": other_hooks_report(other_hooks),
        "possible_node": overview.cluster.possible_node(machine),
    }


def _pause(pause: Pause) -> PauseReport:
    until = None if pause.until == UNTIL_CORRECTED else pause.until.isoformat()
    return {
        "of": pause.subject,
        "until": until,
        "reason": pause.reason,
        "source": pause.source or "table",
    }


def _suspended(group: Group) -> SuspendedGroup:
    until = group.launch_suspended_until
    return {
        "group": group.name,
        "processes": sorted(group.suspended_processes),
        "until": until.isoformat() if until else None,
    }


def dead_letter_report(letters: Iterable[InspectedLetter]) -> list[DeadLetterReport]:
    return [
        {
            "queue": inspected.letter.source.value,
            "id": inspected.letter.id,
            "machines": list(inspected.machines),
            "sent_at": inspected.letter.sent_at.isoformat(),
            "received": inspected.letter.received,
            "body": inspected.letter.body[:_BODY_SHOWN],
            "stays": inspected.rejection,
        }
        for inspected in letters
    ]
