"""Find the problems of a cluster that cause alerts. Pure.

The sweep sends the findings, and `regrow status` shows them. Both use these functions, so they
cannot disagree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import MUST_LAST, Finding
from functions.domain.machine import pause_settings
from functions.domain.machine.confirmed_conditions import Objection, review
from functions.domain.machine.facts import Pause, Unknown
from functions.domain.machine.health import agent_silent_since, clock_offset, problem_conditions
from functions.domain.objects.resources import (
    LAUNCH_PROCESS,
    STANDALONE,
    SUSPENDED_BECAUSE_TAG,
    Condition,
    Instance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.condition_rules import has_rule_tag, rule_for
from functions.domain.policy.instance_profiles import may_still_appear
from functions.domain.policy.known_groups import KnownGroups
from functions.domain.policy.repair_policy import (
    ALERT_AT_FAILURES,
    CONDITIONS_TAG,
    REPAIR_FLAPPING_TAG,
    repair_policy_of,
)
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes, sighting
from functions.renewal.renewal_texts import upgrade_unfinished
from functions.settings import Settings
from functions.sweep.group_setup import tag_findings
from functions.sweep.lost_groups import lost_group_findings
from functions.sweep.stuck import Stuck

# A problem must last this long before an alert, because pressure on a Node comes and goes.
_REPORTED_FOR = timedelta(minutes=5)
_NEXT_SWEEP = timedelta(seconds=100)
# A machine can write anything on its own Node.
_MAX_INVALID_PAUSES = 10


def cluster_findings(
    cluster: ClusterSnapshot,
    failed_volume_checks: Mapping[InstanceId, datetime | None],
    known: KnownGroups,
    settings: Settings,
    *,
    now: datetime,
) -> tuple[Finding, ...]:
    """Return the problems that the snapshot shows, and that no pass can repair."""
    return (
        *_unreadable(cluster, settings.cluster),
        *worker_findings(cluster, settings),
        *_conditions(cluster, settings, now),
        *_flapping(cluster, settings, now),
        *_volumes(cluster, failed_volume_checks, now),
        *_silent_agents(cluster),
        *lost_group_findings(cluster, known, settings),
        *_profiles(cluster, settings, now),
        *tag_findings(cluster, known, settings),
        *_invalid_pauses(cluster, now),
    )


def stuck_findings(
    stuck: Iterable[Stuck], last_wait: Callable[[InstanceId], str]
) -> Iterator[Finding]:
    """`last_wait` gives the reason from a machine's history, if the snapshot has none."""
    for entry in stuck:
        reason = entry.reason or last_wait(entry.machines[0])
        message = alert_texts.stuck(entry.group, entry.description, entry.machines, reason)
        yield Finding(message, entry.machines)


def breaker_finding(breakers: Iterable[CircuitBreaker], cluster_name: str) -> Finding:
    """Return one finding for one or more open circuit breakers."""
    by_scope = {breaker.scope: breaker for breaker in breakers}
    reasons = ". ".join(
        f"{scope}: {breaker.reason}; repairs continue when {breaker.closes_when}"
        for scope, breaker in by_scope.items()
    )
    return Finding(alert_texts.repair_paused(cluster_name, list(by_scope), reasons))


def suspension_findings(cluster: ClusterSnapshot, settings: Settings) -> Iterator[Finding]:
    """Yield the groups whose launches Regrow has suspended. The pass has sent their alerts."""
    for group in cluster.groups:
        until = group.launch_suspended_until
        if until and LAUNCH_PROCESS in group.suspended_processes:
            reason = group.tags.get(SUSPENDED_BECAUSE_TAG, "Several launches in a row failed")
            duration = settings.launch_suspension
            yield Finding(alert_texts.launches_suspended(group.name, reason, until, duration))


def worker_findings(cluster: ClusterSnapshot, settings: Settings) -> Iterator[Finding]:
    """Yield that no worker is Ready, whoever manages it, although a healed group wants some."""
    groups = (one for one in cluster.groups if one.role is Role.WORKER)
    wanted = sum(one.desired_machines for one in groups if settings.policy.acts_on(one))
    has_worker = any(node.ready and not node.control_plane for node in cluster.workers.staying)
    if wanted and not has_worker and not cluster.read_error and cluster.instances:
        message = alert_texts.no_ready_worker(settings.cluster, wanted)
        yield Finding(message, must_last=_REPORTED_FOR, recurs_within=_NEXT_SWEEP)


def upgrade_findings(stored: Iterable[Pause] | Unknown, now: datetime) -> Iterator[Finding]:
    """The end of its pause is the deadline of `regrow upgrade`, whose computer may be gone."""
    for pause in () if isinstance(stored, Unknown) else stored:
        if pause.reason == pause_settings.UPGRADE_PAUSE_REASON and pause.until <= now:
            yield Finding(upgrade_unfinished(pause.subject))


def _unreadable(cluster: ClusterSnapshot, name: str) -> Iterator[Finding]:
    if cluster.read_error:
        return
    if isinstance(cluster.scheduled, Unknown):
        message = alert_texts.maintenance_events_unreadable(name, cluster.scheduled.reason)
        yield Finding(message, must_last=MUST_LAST)
    if isinstance(cluster.lease_renewals, Unknown):
        message = alert_texts.node_leases_unreadable(name, cluster.lease_renewals.reason)
        yield Finding(message, must_last=MUST_LAST)


def _conditions(cluster: ClusterSnapshot, settings: Settings, now: datetime) -> Iterator[Finding]:
    """Yield one finding for each type of condition that has lasted and causes no repair.

    Only CloudWatch alarms report the conditions whose reason is in `settings.custom_limits`.
    """
    reports: defaultdict[tuple[str, str, Objection | None], dict[InstanceId, str]]
    reports = defaultdict(dict)
    to_review = cluster.condition_reports(now)
    objections = review(to_review, cluster.instance_health, cluster.conditions, settings.policy)
    renewals = {} if isinstance(cluster.lease_renewals, Unknown) else cluster.lease_renewals
    for machine, node in sorted(cluster.nodes.items()):
        for condition in problem_conditions(node):
            if condition.reason in settings.custom_limits:
                continue
            first_seen = cluster.first_seen.get(sighting(machine, condition.type), now)
            offset = clock_offset(node, renewals.get(node.name), now)
            since = min(first_seen, condition.since - offset if condition.since else now)
            if now - since >= _REPORTED_FOR and not _is_repaired(machine, condition, cluster):
                objection = objections.get((machine, condition.type))
                if objection is None and (machine, condition.type) in objections:
                    continue
                group = cluster.group_of[machine] if objection else ""
                report = f"{machine} since {since:%F %T} UTC: {condition.message[:400]}"
                reports[condition.type, group, objection][machine] = report.removesuffix(": ")
    for (kind, group, objection), by_machine in sorted(reports.items(), key=lambda one: one[0][:2]):
        lines = list(by_machine.values())
        if objection:
            message = alert_texts.condition_kept(
                kind, lines, group, objection.kind, objection.reason
            )
        else:
            message = alert_texts.node_condition(kind, lines, CONDITIONS_TAG)
        yield Finding(message, tuple(by_machine))


def _is_repaired(machine: InstanceId, condition: Condition, cluster: ClusterSnapshot) -> bool:
    """Return whether the condition makes the machine unhealthy, so that its pass deals with it."""
    return any(
        rule_for(condition, group) is not None
        and (
            machine in cluster.unhealthy
            or any(one.id == machine and one.terminating for one in group.members)
        )
        for group in cluster.groups
        if group.name == cluster.group_of.get(machine)
    )


def _flapping(cluster: ClusterSnapshot, settings: Settings, now: datetime) -> Iterator[Finding]:
    """Yield one finding for all flapping machines, because they may have one cause.

    The alert about an open circuit breaker stands for the machines in its scope.
    """
    breakers = (*cluster.zone_breakers(now), *cluster.breakers)
    reports = {}
    for machine, record in sorted(cluster.repair_records.items()):
        if not record.flapping or record.flapping.failures < ALERT_AT_FAILURES:
            continue
        zone = cluster.joined_zones.get(machine)
        if zone is None or not record.is_recent(now):
            continue
        if not any(breaker.applies_to(record.group, zone, now) for breaker in breakers):
            cause = f"its condition {record.condition}" if record.condition else "a silent kubelet"
            remedy = _flapping_remedy(machine, cluster, settings)
            reports[machine] = f"{record.flapping}, the last time because of {cause}. {remedy}"
    if reports:
        groups = {cluster.group_of.get(machine, STANDALONE) for machine in reports}
        message = alert_texts.node_flapping(reports, groups.pop() if len(groups) == 1 else "")
        yield Finding(message, tuple(reports))


def _flapping_remedy(machine: InstanceId, cluster: ClusterSnapshot, settings: Settings) -> str:
    group = next((one for one in cluster.groups if one.name == cluster.group_of.get(machine)), None)
    if group and group.role is Role.CONTROL_PLANE:
        return "Regrow only reports this, because it is a control plane."
    repair = repair_policy_of(group, settings.policy.repair)
    # The rule for a condition and a machine's own tag may have steps although the group has none.
    condition = cluster.repair_records[machine].condition
    if group and not repair.silent and not has_rule_tag(condition, group.tags):
        return "Regrow only reports this, because repair is off there."
    if repair.repairs_flapping:
        return "If that goes on and its status checks pass, Regrow takes any repair step left."
    switch = f"the group's tag {REPAIR_FLAPPING_TAG}" if group else "REGROW_REPAIR_FLAPPING"
    return f"Regrow only reports this, unless you set {switch} to yes."


def _volumes(
    cluster: ClusterSnapshot, failed_checks: Mapping[InstanceId, datetime | None], now: datetime
) -> Iterator[Finding]:
    """Yield each machine that cannot reach an EBS volume.

    The kubelet may go on although a disk hangs. Auto Scaling only uses the other two status checks
    of EC2.
    """
    control_plane_ids = frozenset(control_planes(cluster))
    for machine, since in sorted(failed_checks.items()):
        has_lasted = since is None or now - since >= _REPORTED_FOR
        if machine in cluster.instances and has_lasted:
            group = cluster.group_of.get(machine, STANDALONE)
            message = alert_texts.volume_unreachable(
                machine, group, since, is_control_plane=machine in control_plane_ids
            )
            yield Finding(message, (machine,))


def _silent_agents(cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yield the machines whose agent is silent, although their kubelet reports.

    The alert waits a while, because kubelets may report first after an outage of the API.
    """
    reports: defaultdict[str, dict[InstanceId, str]] = defaultdict(dict)
    for machine, node in sorted(cluster.nodes.items()):
        if since := agent_silent_since(node):
            group = cluster.group_of.get(machine, STANDALONE)
            reports[group][machine] = f"{machine} since {since:%F %T} UTC"
    for group, by_machine in sorted(reports.items()):
        message = alert_texts.agents_silent(group, list(by_machine.values()))
        yield Finding(message, tuple(by_machine), MUST_LAST)


def _profiles(cluster: ClusterSnapshot, settings: Settings, now: datetime) -> Iterator[Finding]:
    """Yield the running machines whose instance profile is not allowed, by group and role.

    Workers count only if Regrow decides about their join, so not those that joined by themselves.
    """
    if cluster.read_error:
        return
    profiles = settings.policy.profiles
    groups = {group.name: group for group in cluster.groups}
    found: defaultdict[tuple[str, Role], list[Instance]] = defaultdict(list)
    for machine, instance in sorted(cluster.instances.items()):
        name = cluster.group_of.get(machine, instance.group or STANDALONE)
        group = groups.get(name)
        role = (group.role if group else None) or instance.role
        if role is None or instance.state is not InstanceState.RUNNING:
            continue
        if profiles.allows(instance, role) or may_still_appear(instance, now):
            continue
        waits = group is not None and not group.joins_by_itself and machine not in cluster.nodes
        if role is Role.CONTROL_PLANE or waits or machine in cluster.joins:
            found[name, role].append(instance)
    for (name, role), instances in found.items():
        message = alert_texts.profile_not_allowed(name, role, instances, profiles)
        yield Finding(message, tuple(instance.id for instance in instances))


def _invalid_pauses(cluster: ClusterSnapshot, now: datetime) -> Iterator[Finding]:
    invalid = pause_settings.invalid_pauses(
        cluster.groups, cluster.instances.values(), cluster.nodes, now
    )
    for setting in invalid[:_MAX_INVALID_PAUSES]:
        message = alert_texts.invalid_pause(
            setting.subject, setting.source, str(setting.error), holds=bool(setting.pause)
        )
        yield Finding(message, (setting.subject,))
