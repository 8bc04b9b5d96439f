"""What expires when, and the alerts of the upkeep. Pure.

All comes from the stored record, so that it also works after the certificates have expired.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.control_planes.upkeep.rules import needs_space, renewal_due_at
from functions.domain.alerts.alert_texts import DAY, HOUR, sentence
from functions.domain.alerts.messages import CRITICAL, AlertAttributes, AlertMessage, Finding
from functions.domain.etcd.upkeep import WARNED_AHEAD, Certificate, Report, Task, Upkeep
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot

_URGENT = timedelta(days=14)
_RUNBOOK = "regrow runbook certificates"


@dataclass(frozen=True)
class Expiry:
    """`what` is certificates, authorities or kubelet. `renewed_by` is regrow, kubelet or you."""

    what: str
    machine: InstanceId
    certificate: Certificate
    renewed_by: str
    # From when Regrow renews it.
    renew_at: datetime | None = None


def expiries(upkeep: Upkeep, cluster: ClusterSnapshot, policy: Policy) -> list[Expiry]:
    """Return the earliest first."""
    reports, heals = _reports(upkeep, cluster), policy.heals_control_planes(cluster.groups)
    found = []
    for machine, report in reports.items():
        due_at = renewal_due_at(report, len(reports), policy) if heals else None
        found += [
            Expiry(what, machine, certificate, renewed_by, renew_at)
            for what, certificate, renewed_by, renew_at in (
                ("certificates", report.certificate, "regrow" if due_at else "you", due_at),
                ("authorities", report.authority, "you", None),
                ("kubelet", report.kubelet, "kubelet", None),
            )
            if certificate
        ]
    return sorted(found, key=lambda one: (one.certificate.not_after, one.machine))


def upkeep_findings(
    upkeep: Upkeep,
    cluster: ClusterSnapshot,
    policy: Policy,
    now: datetime,
    *,
    authorities_ahead: timedelta = WARNED_AHEAD,
) -> Iterator[Finding]:
    heals = policy.heals_control_planes(cluster.groups)
    first = {one.what: one for one in reversed(expiries(upkeep, cluster, policy))}
    if (one := first.get("certificates")) and one.certificate.warn_at <= now:
        yield Finding(_certificates_expire(one, upkeep, policy, now, heals=heals), (one.machine,))
    if (one := first.get("authorities")) and one.certificate.not_after - now <= authorities_ahead:
        yield Finding(_authorities_expire(one.certificate, now))
    if upkeep.problem_since and upkeep.read_at - upkeep.problem_since >= HOUR:
        yield Finding(_unanswered(upkeep.problem or f"{upkeep.working} for an hour", policy))
    for machine, report in _reports(upkeep, cluster).items():
        is_due = {
            Task.RENEW_CERTIFICATES: report.certificate and report.certificate.renew_at <= now,
            Task.DEFRAGMENT: needs_space(report.database),
        }
        for task, outcome in report.ended.items():
            if outcome.error and is_due.get(task, now - outcome.at < HOUR):
                yield Finding(_failed(machine, task, outcome.error), (machine,))


def _reports(upkeep: Upkeep, cluster: ClusterSnapshot) -> Mapping[InstanceId, Report]:
    ended = {id_ for id_, one in cluster.instances.items() if one.state is InstanceState.TERMINATED}
    return {one: report for one, report in upkeep.reports.items() if one not in ended}


def _certificates_expire(
    expiry: Expiry, upkeep: Upkeep, policy: Policy, now: datetime, *, heals: bool
) -> AlertMessage:
    end = expiry.certificate.not_after
    file = f"{printable(expiry.certificate.file)} on {expiry.machine}"
    if end <= now:
        text = (
            f"{file} has expired on {end:%F %T} UTC. Regrow cannot renew it by itself any more. "
            "The data of etcd needs no restore.\nRun: regrow certificates --recover"
        )
        subject = "The certificates of a control plane have expired"
        return AlertMessage("certificates-expire#expired", subject, text, DAY, CRITICAL)
    if expiry.renew_at and now < expiry.renew_at:
        advice = (
            f"Regrow renews it from {expiry.renew_at:%F}, which briefly interrupts the API. To "
            f"choose the moment, renew it earlier: {_RUNBOOK}"
        )
    elif expiry.renew_at:
        cause = upkeep.problem or upkeep.working or upkeep.waits_for or "its turn has not come"
        advice = f"{sentence(f'Regrow has not renewed it: {cause}')}Remove that cause: {_RUNBOOK}"
    elif policy.renews_certificates and heals:
        advice = (
            "Regrow does not renew it, because the machine does not report the keys of its CAs. "
            "If it has them, run `regrow protect` again. With an external CA, renew it yourself: "
            f"{_RUNBOOK}"
        )
    elif policy.renews_certificates:
        advice = f"Regrow renews it only while it heals the control planes: {_RUNBOOK}"
    else:
        advice = f"Regrow may not renew it. Allow that, or renew it yourself: {_RUNBOOK}"
    text = f"{file} expires on {end:%F}, and that control plane then stops working. {advice}"
    subject = f"The certificates of a control plane expire on {end:%F}"
    if end - now <= _URGENT:
        return AlertMessage("certificates-expire#soon", subject, text, DAY, CRITICAL)
    return AlertMessage("certificates-expire", subject, text, 7 * DAY)


def _authorities_expire(authority: Certificate, now: datetime) -> AlertMessage:
    end = authority.not_after
    text = (
        f"{printable(authority.file)} is valid until {end:%F}, and the whole cluster then stops. "
        "Neither Regrow nor kubeadm renews a CA. Move to a new cluster before that day, or "
        f"replace the CAs by hand: {_RUNBOOK}"
    )
    subject = f"A certificate authority expires on {end:%F}"
    if end - now <= WARNED_AHEAD:
        return AlertMessage("authorities-expire#soon", subject, text, 7 * DAY, CRITICAL)
    return AlertMessage("authorities-expire", subject, text, 30 * DAY)


def _unanswered(problem: str, policy: Policy) -> AlertMessage:
    command = "regrow protect" if policy.is_protected else "regrow deploy"
    text = (
        f"{sentence(printable(problem))}Regrow keeps trying. Meanwhile, it renews no certificates "
        "and may miss their expiry. Check the machine's SSM Agent. If the SSM document `upkeep` "
        f"or the permission to send it is missing, run: {command}"
    )
    return AlertMessage("upkeep-failed", "Regrow cannot look after the certificates", text, 7 * DAY)


def _failed(machine: InstanceId, task: Task, error: str) -> AlertMessage:
    runbook = _RUNBOOK if task is Task.RENEW_CERTIFICATES else "regrow runbook etcd"
    text = (
        f"{sentence(f'The machine says: {printable(error)}')}Regrow tries again later. "
        f"Remove the cause: {runbook}"
    )
    key, subject = f"upkeep-failed#{machine}#{task.value}", f"{task.value} has failed on {machine}"
    return AlertMessage(key, subject, text, DAY, AlertAttributes(machine=machine))
