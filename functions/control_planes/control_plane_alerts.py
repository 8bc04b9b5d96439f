"""Send the alerts of the pass over all control planes, and say when to check their causes again."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.control_planes.control_plane_findings import (
    answering_voters,
    quorum_lost,
    status_unknown,
)
from functions.control_planes.stored_snapshots import newest_snapshots
from functions.domain.alerts import restore_texts
from functions.domain.alerts.messages import MUST_LAST, Finding
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.restore import (
    AUTOMATIC_WAIT,
    REPLACED_WITHIN,
    Evidence,
    NoRemedy,
    Obstacle,
    Restore,
)
from functions.domain.etcd.upkeep import Upkeep
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.domain.policy.policy import RestoreMode
from functions.reconcile.execute import Failure, PassResult
from functions.reconcile.instance_pass import MAX_ATTEMPTS
from functions.reconcile.notify import notify_if_lasting, notify_of
from functions.reconcile.paging import keep_incident_open
from functions.reconcile.plan import LATER
from functions.reconcile.ports import Ports
from functions.settings import Settings

_RECOVER_FIRST = (
    "Certificates have expired, and no restore helps with that. Run first: "
    "regrow certificates --recover"
)
_HOUR = timedelta(hours=1)
# While the quorum is lost, a pass sees this every few seconds.
_QUORUM_BACK_AFTER = timedelta(minutes=2)


def unknown_result(unread: Unknown | None) -> PassResult:
    """Return the result of a pass that could not read what it needs. It counts as failed."""
    reason = f"unknown: {unread.reason}" if unread else "unknown"
    return PassResult((), LATER, reason, failed=True, failure=Failure.of_reading(unread))


def alert_not_serving(finding: Finding, ports: Ports, *, now: datetime) -> PassResult:
    """Send the alert if the problem has lasted, and say when to check again."""
    is_new = notify_of(ports, finding, now=now)
    problem = finding.message.subject
    ports.log.info("etcd_ill", reason=finding.message.text)
    after = 2 * MUST_LAST if is_new else None
    if finding.must_last > MUST_LAST:
        after = finding.must_last
    return PassResult((), after, f"Regrow checks again whether this lasts: {problem}")


def alert_unknown(
    state: ControlPlaneState,
    request: ReconcileRequest,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> PassResult:
    """Send an alert after several passes in a row that could not read the state of etcd."""
    if request.attempts >= MAX_ATTEMPTS:
        notify_of(ports, status_unknown(state, settings.cluster), now=now)
        keep_incident_open(ports, "etcd-unhealthy", now=now)
    ports.log.count("etcd_unknown")
    return unknown_result(state.unread)


def alert_quorum_lost(
    etcd: Etcd | Unknown,
    evidence: Evidence | Unknown,
    decision: Restore | NoRemedy,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> None:
    """Send an alert that etcd has lost its quorum, with what Regrow does about it."""
    outlook = restore_texts.outlook(decision)
    if isinstance(etcd, Etcd):
        status = answering_voters(etcd)
        newest = read_or_unknown(lambda: newest_snapshots(ports.store, now)[0])
        finding = quorum_lost(etcd, newest, settings, outlook)
    elif isinstance(evidence, Evidence) and _shows_loss(evidence):
        status = etcd.reason
        message = restore_texts.nobody_answers(settings.cluster, outlook)
        # All machines may be rebooting, or a single one.
        finding = Finding(message, must_last=MUST_LAST)
    else:
        return
    message = finding.message
    upkeep = read_or_unknown(ports.store.upkeep)
    if isinstance(upkeep, Upkeep) and (first := upkeep.ending_soon(now)) and first.not_after <= now:
        message = replace(message, text=f"{_RECOVER_FIRST}\n{message.text}")
    is_new = notify_if_lasting(
        ports, message, now=now, lasting=finding.must_last, recurs_within=_QUORUM_BACK_AFTER
    )
    if is_new:
        # The quorum was back since the last alert, so the operator must hear of this loss too.
        read_or_unknown(lambda: ports.store.clear_flag(message.key))
        # The sweep stops for the same reason, so suppress its alert for an hour.
        read_or_unknown(lambda: ports.store.acquire_once("sweep-stopped", now=now, within=_HOUR))
    if isinstance(decision, NoRemedy) and settings.policy.restore is not RestoreMode.ASK:
        refusal = restore_texts.refused(settings.cluster, decision)
        wait = REPLACED_WITHIN if decision.obstacle is Obstacle.NO_HOST else AUTOMATIC_WAIT
        notify_of(ports, Finding(refusal, must_last=wait), now=now)
    ports.log.info("quorum_lost", reason=status, then=outlook.strip())
    ports.log.count("quorum_lost")


def _shows_loss(evidence: Evidence) -> bool:
    """If all machines run and none answers, the fault may be that of the function's own network."""
    needed = [machine for machine in evidence.machines if not machine.is_replacement]
    are_unreachable = len(needed) >= evidence.desired and all(
        machine.is_in(InstanceState.RUNNING)
        and isinstance(machine.state, Unknown)
        and machine.host_failed_since is None
        for machine in needed
    )
    return evidence.is_initialised and not are_unreachable
