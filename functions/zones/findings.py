"""The alerts about zones. The sweep and the zone pass send them, and `regrow status` shows them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, named, sentence
from functions.domain.alerts.messages import (
    THE_CLUSTER,
    AlertAttributes,
    AlertKind,
    AlertMessage,
    Finding,
    Recurrence,
)
from functions.domain.disruption.outdated import misplaced_control_plane
from functions.domain.disruption.zones import Impairment, ShiftKind, ZoneRecord, majority_warnings
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import Group, InstanceId, Role
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.zones.evidence import EMPTY_FOR, RECOVERED_FOR

_REPEATED_AFTER = timedelta(hours=6)
_RETURNS_WITHIN = timedelta(hours=1)
# A renewal that moves the control plane needs some minutes.
_MAJORITY_FOR = timedelta(minutes=10)


def zone_findings(cluster: ClusterSnapshot, policy: Policy, now: datetime) -> Iterator[Finding]:
    record = cluster.zones
    if record.impairment and record.impairment.is_confirmed:
        yield _impaired(record.impairment, cluster, policy)
    shifted = defaultdict(list)
    for group in cluster.groups:
        shift = record.applied_shift(group.arn)
        if shift and shift.reports_trouble and shift.zone != record.impaired_zone:
            shifted[shift.zone, shift.kind].append(group.name)
    for (zone, kind), groups in shifted.items():
        yield Finding(_shifted(zone, kind, groups))
    if record.ended_at and not record.impairment and record.standby:
        full = [group for group in cluster.groups if _lacks_room(group, cluster)]
        is_overdue = now - record.ended_at >= _RETURNS_WITHIN and not record.swapped_at
        if is_overdue or full:
            machines = sorted(record.standby)
            yield Finding(_return_stalled(machines, full, record), tuple(machines))


def _lacks_room(group: Group, cluster: ClusterSnapshot) -> bool:
    """Return whether a Ready worker can return only if the group's maximum size grows."""
    record = cluster.zones
    waiting = [one for one in group.members if one.in_standby and one.id in record.standby]
    return any(
        0 < group.min_size == group.max_size or one.id in record.outrun
        for one in waiting
        if cluster.schedulable_nodes.get(one.id) and group.desired + one.weight > group.max_size
    )


def _impaired(impairment: Impairment, cluster: ClusterSnapshot, policy: Policy) -> Finding:
    zone = impairment.zone
    groups = [group for group in cluster.groups if zone in map(cluster.zone_of, _ids(group))]
    machines = [one for one in cluster.nodes if cluster.zone_of(one) == zone]
    voters = [one for one in machines if cluster.nodes[one].control_plane]
    lines = [
        f"Since {impairment.since:%F %T} UTC, {sentence(impairment.evidence).rstrip()}",
        "Regrow moves their stateless pods in the groups that it heals. It repairs no machine "
        "there and moves no volume, because the machines may still run.",
        *(f"{printable(group.name)}: {_done_in(group, zone, cluster, policy)}" for group in groups),
    ]
    if voters:
        lines.append(f"etcd has to do without {', '.join(voters)}, so end no other control plane.")
    if since := impairment.recovers_since:
        is_empty = zone not in cluster.joined_zones.values()
        until = since + (EMPTY_FOR if is_empty else RECOVERED_FOR)
        answers = "Not counting dead hosts, at least half of its machines are Ready"
        state = "No machine runs there" if is_empty else answers
        lines.append(f"{state}. If that lasts, Regrow uses it again from {until:%T} UTC.")
    lines.append(
        "Check the AWS Health Dashboard. If the zone is well, check its subnets, and terminate "
        "the instances whose hosts are dead. Pods with EBS volumes wait for the zone, or until you "
        "terminate their instances."
    )
    about = AlertAttributes(critical=bool(voters))
    key = f"zone-impaired#{zone}#{impairment.since:%FT%T}"
    subject = f"The zone {zone} is impaired"
    message = AlertMessage(key, subject, "\n".join(lines), _REPEATED_AFTER, about)
    return Finding(message, tuple(machines))


def _ids(group: Group) -> list[InstanceId]:
    return [member.id for member in group.members]


def _done_in(group: Group, zone: str, cluster: ClusterSnapshot, policy: Policy) -> str:
    shift = cluster.zones.applied_shift(group.arn)
    if not policy.heals(group, cluster.groups):
        return "Regrow only observes it."
    if shift and shift.reports_trouble and shift.zone != zone:
        return f"it stays shifted away from {shift.zone}, so it gets no replacements."
    if len(group.zones) == 1:
        return "it has no other zone."
    if not group.may_avoid(zone):
        return "Regrow may not shift it, so it gets no replacements."
    if group.role is Role.CONTROL_PLANE:
        return "Regrow shifts it and the API's load balancer away from the zone."
    count = len(cluster.zones.standby.keys() & _ids(group))
    return (
        "Regrow shifts it, and puts silent workers into standby, so that other zones replace "
        f"them ({count} so far)."
    )


def _shifted(zone: str, kind: ShiftKind, groups: list[str]) -> AlertMessage:
    who = "AWS has started an autoshift" if kind is ShiftKind.AUTOSHIFT else "There is a shift"
    text = (
        f"{who} away from {zone}, for these groups:\n{named(groups)}\nUntil it ends, Regrow "
        "cordons their workers there, repairs none of them, and renews no machine. It moves no "
        "pod because of a shift. Check that the other zones have room for new pods."
    )
    subject = f"Groups are shifted away from {zone}"
    return AlertMessage(f"zone-shifted#{zone}", subject, text, _REPEATED_AFTER)


def _return_stalled(
    machines: list[InstanceId], full: list[Group], record: ZoneRecord
) -> AlertMessage:
    lines = [
        f"Their zone is back, but these workers are still in standby:\n{named(machines)}",
        "Those that are Ready run pods, but no load balancer of their group sends them requests. "
        "Regrow keeps trying, and keeps AZRebalance suspended.",
    ]
    for group in full:
        size = group.desired + sum(one.weight for one in group.members if one.id in record.standby)
        command = group_command(group, "update-auto-scaling-group", "--max-size", str(size))
        lines.append(f"{printable(group.name)} has no room for them. To make room, run: {command}")
    if not full:
        lines.append(
            "It waits for pauses, shifts and suspended processes. It terminates no worker that is "
            "protected from scale-in or that pods need, and silent ones only within the limits of "
            "repairs, and if the group's repair steps include a replacement. Remove the obstacle, "
            "or terminate these workers."
        )
    return AlertMessage("zone-return-stalled", "Workers stay in standby", "\n".join(lines), DAY)


def group_command(group: Group, call: str, *options: str) -> str:
    of_group = ("--auto-scaling-group-name", group.name)
    return command_line("aws", "autoscaling", call, *of_group, *options)


def call_failed(error: str) -> AlertMessage:
    text = (
        f"{sentence(error)}Regrow keeps trying. Until then, it may not follow zonal shifts or "
        "replace the workers of an impaired zone. Check the permission that the error names. "
        "Without a NAT gateway, the functions need the VPC endpoint arc-zonal-shift."
    )
    about = AlertAttributes(AlertKind.FAILED)
    subject = "A call about zones keeps failing"
    return AlertMessage("zone-call-failed", subject, text, DAY, about, Recurrence(THE_CLUSTER))


def majority_risks(cluster: ClusterSnapshot, now: datetime) -> list[str]:
    """Return a line if one zone holds the majority of several control planes."""
    groups = [group for group in cluster.groups if group.role is Role.CONTROL_PLANE]
    serving = [one.id for group in groups for one in group.members if one.in_service]
    zones = [cluster.zone_of(one) or "" for one in serving]
    wanted = sum(group.desired_machines for group in groups)
    warnings = majority_warnings(zones, wanted) if wanted > 1 else []
    if name := _correctable_group(cluster, now):
        renew = command_line("regrow", "renew", name)
        return [f"{warning} To move one, run: {renew}" for warning in warnings]
    return warnings


def majority_findings(cluster: ClusterSnapshot, now: datetime) -> Iterator[Finding]:
    """With fewer than three zones, the operator has chosen this risk. So that is no alert."""
    if name := _correctable_group(cluster, now):
        for risk in majority_risks(cluster, now):
            about = AlertAttributes(group=name)
            subject = "One zone holds the majority of etcd"
            message = AlertMessage("zone-majority", subject, risk, 7 * DAY, about)
            yield Finding(message, must_last=_MAJORITY_FOR)


def _correctable_group(cluster: ClusterSnapshot, now: datetime) -> str | None:
    for group in cluster.groups:
        is_calm = not (cluster.zones.impairment or cluster.zones.applied_shift(group.arn))
        if is_calm and misplaced_control_plane(group, cluster.instances, now):
            return group.name
    return None
