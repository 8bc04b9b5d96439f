"""Restart or reboot an unhealthy machine, and record what was tried.

The attempt is recorded afterwards, because a second one does no harm.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.disruption.gate import Permit
from functions.domain.machine.facts import Facts
from functions.domain.machine.machine_evidence import Occasion
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import RepairAction, RepairRecord
from functions.errors import ConfigurationError, PermanentError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import (
    AlertUnrepairable,
    RebootInstance,
    RestartService,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.evidence import EvidenceSaver
from functions.reconcile.steps.results import Unchanged
from functions.settings import Settings

# Within this time, a rebooted or replaced machine runs again or counts as dead. So its slot is free
# afterwards.
REPAIR_SLOT_TIMEOUT = timedelta(minutes=7)


def restart(step: RestartService, ports: Ports, *, at: datetime) -> None:
    """Restart the kubelet or the container runtime.

    The attempt counts even if the machine does not answer. The next repair step works without the
    machine's help.
    """
    try:
        ports.commands.restart(step.record.instance, step.service)
    except (RetryableError, PermanentError, ConfigurationError) as error:
        ports.log.info(
            "restart_failed", machine=step.record.instance, unit=step.service, reason=str(error)
        )
        ports.log.count("restart_failed")
        if isinstance(error, ConfigurationError):
            message = alert_texts.restart_denied(str(error))
            notify(ports, message, now=at)
    record_attempt(step.record, RepairAction.RESTART, ports, at)


def reboot(
    step: RebootInstance,
    permit: Permit,
    facts: Facts,
    ports: Ports,
    settings: Settings,
    *,
    at: datetime,
) -> None:
    """Take a slot, save the evidence, send an alert, reboot the instance and record the attempt.

    Raises RefusedError before the reboot if every slot is in use.
    """
    record = step.record
    machine = permit.machine
    reserve_slot(machine, ports, at, settings.max_in_flight)
    likely_cause = EvidenceSaver(Occasion.REBOOT, facts, ports, settings, at=at).finish()
    message = alert_texts.rebooting(
        machine, record.group, step.reason, record.since, is_drained=bool(record.reboot)
    )
    notify(ports, message.followed_by(likely_cause), now=at)
    ports.ec2.reboot(machine)
    record_attempt(record, RepairAction.REBOOT, ports, at)


def alert_unrepairable(step: AlertUnrepairable, ports: Ports, *, at: datetime) -> Unchanged | None:
    """Send the alert that no repair step is left. Return Unchanged if the alert is not new."""
    message = alert_texts.repair_exhausted(step.instance, step.reason)
    return None if notify(ports, message, now=at) else Unchanged()


def reserve_slot(machine: InstanceId, ports: Ports, at: datetime, max_in_flight: int) -> None:
    """Take a slot for REPAIR_SLOT_TIMEOUT. Raises RefusedError if every slot is in use."""
    until = at + REPAIR_SLOT_TIMEOUT
    ports.store.reserve_repair_slot(machine, max_in_flight=max_in_flight, now=at, until=until)


def record_attempt(record: RepairRecord, action: RepairAction, ports: Ports, at: datetime) -> None:
    """Store the record with this attempt added, so that the next repair step follows from it."""
    updated = record.with_attempt(action, at)
    ports.store.save_repair_record(updated, at=at)
