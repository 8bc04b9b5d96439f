"""Collect the alerts whose cause lasts, for `regrow status` and `regrow explain`.

Most causes are found again, by the functions that the sweep and the passes use. A cause that only
a call reveals, such as a missing permission, comes from the table. See `Recurrence`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from datetime import datetime
from functools import partial

from functions.control_planes import control_plane_findings
from functions.control_planes.broken_control_plane import read_broken
from functions.control_planes.plans.control_plane import plan_snapshot
from functions.control_planes.stored_snapshots import newest_snapshots
from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import (
    ANY_CONTROL_PLANE,
    ANY_MACHINE,
    THE_CLUSTER,
    AlertMessage,
    Finding,
    while_unhealthy,
)
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.requests import ALL_CONTROL_PLANES
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.decision import Decision
from functions.reconcile.plan import AlertUnrepairable
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.findings import (
    breaker_finding,
    cluster_findings,
    stuck_findings,
    suspension_findings,
    upgrade_findings,
)
from functions.sweep.group_checks import check_group, known_groups
from functions.sweep.sweep import failed_volume_checks, last_wait
from functions.sweep.sweep_rules import find_work
from functions.zones.findings import zone_findings
from functions.zones.leftovers import leftover_findings

# `status --watch` reads every 10 s. For further groups, the sweep's last check counts.
_MAX_GROUPS_READ = 20


def active_alerts(
    cluster: ClusterSnapshot,
    decisions: Sequence[Decision],
    state: ControlPlaneState | None,
    blocker: str | None,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> tuple[Finding, ...]:
    """Return each alert that Regrow has sent or will send if its cause stays, critical ones first.

    `blocker` says why the sweep stops, if it does.
    """
    stored = read_or_unknown(lambda: ports.store.active_alerts(now=now))
    recurring = () if isinstance(stored, Unknown) else stored
    group_findings, unchecked_groups = _check_groups(cluster, recurring, ports, settings)
    unfinished = unchecked_groups | _unfinished(cluster, decisions, state, settings)
    found = [
        *_of_sweep(cluster, blocker, ports, settings, now),
        *group_findings,
        *_of_control_planes(cluster, state, ports, settings),
        *(finding for decision in decisions for finding in _of_decision(decision)),
        *_still_recurring(recurring, unfinished),
    ]
    by_key: dict[str, Finding] = {}
    for finding in found:
        first = by_key.get(finding.message.key, finding)
        machines = tuple(dict.fromkeys((*first.machines, *finding.machines)))
        by_key[finding.message.key] = Finding(first.message, machines)
    return tuple(sorted(by_key.values(), key=lambda each: not each.message.attributes.critical))


def _of_sweep(
    cluster: ClusterSnapshot, blocker: str | None, ports: Ports, settings: Settings, now: datetime
) -> Iterator[Finding]:
    work = find_work(cluster, settings.cluster, settings.policy, now=now)
    if blocker:
        yield Finding(alert_texts.sweep_stopped(settings.cluster, blocker, work.unread))
    yield from zone_findings(cluster, settings.policy, now)
    yield from leftover_findings(cluster, settings.policy, now)
    if work.unexplained_breakers:
        yield breaker_finding(work.unexplained_breakers, settings.cluster)
    known = known_groups(cluster, ports, settings, now=now, saves=False)
    yield from cluster_findings(cluster, failed_volume_checks(ports), known, settings, now=now)
    yield from stuck_findings(work.stuck, partial(last_wait, ports=ports))
    yield from upgrade_findings(read_or_unknown(ports.store.pauses), now)
    yield from suspension_findings(cluster, settings)


def _check_groups(
    cluster: ClusterSnapshot, stored: Sequence[AlertMessage], ports: Ports, settings: Settings
) -> tuple[list[Finding], set[str]]:
    """Return the findings about hooks and load balancers, and the groups not read in full.

    Groups with a stored alert are read first, so that `status` shows their repair at once.
    """
    suspects = {message.attributes.group for message in stored}
    healed = [group for group in cluster.groups if settings.policy.acts_on(group)]
    chosen = sorted(healed, key=lambda group: group.name not in suspects)[:_MAX_GROUPS_READ]
    with ports.thread_pool(2) as pool:
        answers = [pool.submit(check_group, group, ports, settings) for group in chosen]
    findings = []
    unchecked = {group.name for group in healed}
    for group, answer in zip(chosen, answers, strict=True):
        results = answer.result()
        findings += [result for result in results if isinstance(result, Finding)]
        if not any(isinstance(result, Unknown) for result in results):
            unchecked.remove(group.name)
    return findings, unchecked


def _of_control_planes(
    cluster: ClusterSnapshot, state: ControlPlaneState | None, ports: Ports, settings: Settings
) -> Iterator[Finding]:
    if state is None:
        return
    if isinstance(state.etcd, Etcd) and quorum.is_lost(state.etcd):
        newest = read_or_unknown(lambda: newest_snapshots(ports.store, state.at)[0])
        yield control_plane_findings.quorum_lost(state.etcd, newest, settings)
    elif not cluster.read_error:
        if state.unknown_reason:
            yield control_plane_findings.status_unknown(state, settings.cluster)
        if finding := control_plane_findings.not_serving(cluster, state, settings.cluster):
            yield finding
        if broken := read_broken(cluster, state, ports, settings.policy):
            yield broken.finding


def _of_decision(decision: Decision) -> Iterator[Finding]:
    """Yield the alerts that a pass sends about its decision."""
    machine, verdict, refusal = decision.facts.instance_id, decision.verdict, decision.refusal
    if refusal and refusal.observed:
        return
    group = verdict.group.name if verdict.group else ""
    if verdict.has_conflicting_data:
        yield Finding(alert_texts.conflicting_data(machine, group, verdict.reason), (machine,))
    if refusal and refusal.needs_alert:
        yield Finding(refusal.alert(machine, verdict), (machine,))
    for step in decision.plan.steps:
        if isinstance(step, AlertUnrepairable):
            yield Finding(alert_texts.repair_exhausted(machine, step.reason), (machine,))


def _unfinished(
    cluster: ClusterSnapshot,
    decisions: Sequence[Decision],
    state: ControlPlaneState | None,
    settings: Settings,
) -> set[str]:
    """Return for whom passes still run: machines, their Nodes' names, and the control planes."""
    subjects = {THE_CLUSTER, *map(while_unhealthy, cluster.unhealthy)}
    for decision in decisions:
        facts, verdict = decision.facts, decision.verdict
        if decision.plan.steps or facts.case or verdict.kind is VerdictKind.UNDECIDED:
            subjects |= {ANY_MACHINE, facts.instance_id}
            if facts.case and facts.case.node_name:
                subjects.add(facts.case.node_name)
    has_etcd_work = state and (
        state.orphan_members or plan_snapshot(state, settings.snapshot_every).steps
    )
    if has_etcd_work or subjects.intersection(control_planes(cluster)):
        # A step for no single machine fails under the name of the pass.
        subjects |= {ANY_CONTROL_PLANE, ALL_CONTROL_PLANES}
    return subjects


def _still_recurring(stored: Sequence[AlertMessage], unfinished: Set[str]) -> Iterator[Finding]:
    for message in stored:
        if message.recurrence and message.recurrence.subject in unfinished:
            machine = message.attributes.machine
            yield Finding(message, (machine,) if machine else ())
