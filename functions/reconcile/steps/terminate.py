"""Terminate an unhealthy instance, so that its group replaces it.

The attempt is recorded first, so that each one counts.
"""

from __future__ import annotations

from datetime import datetime
from functools import partial

from functions.domain.alerts import alert_texts
from functions.domain.disruption.gate import Permit
from functions.domain.machine.facts import Facts
from functions.domain.machine.machine_evidence import Occasion
from functions.domain.machine.silent_hosts import Probe
from functions.domain.objects.printable import listed
from functions.domain.objects.resources import Instance, InstanceId, Transition
from functions.domain.policy.repair_policy import RepairAction
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import (
    LATER,
    ReplaceInstance,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.evidence import EvidenceSaver
from functions.reconcile.steps.repair import record_attempt, reserve_slot
from functions.reconcile.steps.results import MustWait, Unchanged
from functions.settings import Settings


def replace(
    step: ReplaceInstance,
    permit: Permit,
    facts: Facts,
    ports: Ports,
    settings: Settings,
    *,
    at: datetime,
) -> MustWait | Unchanged | None:
    """Take a slot, save the evidence, record the attempt, alert, and let the group end the machine.

    Raises RefusedError first if every slot is in use. Returns Unchanged if the instance is no
    longer in service. The attempt counts then too.
    """
    machine = permit.machine
    group = step.record.group
    begin_saving = partial(EvidenceSaver, Occasion.REPLACEMENT, facts, ports, settings, at=at)
    # The probe of a dead host takes longer than the reads, so they delay nothing beside it.
    saver = begin_saving() if step.skips_shutdown else None
    if step.skips_shutdown and not _is_still_silent(machine, ports):
        return MustWait("the last probe did not find its host silent, so it may be booting", LATER)
    reserve_slot(machine, ports, at, settings.max_in_flight)
    likely_cause = (saver or begin_saving()).finish()
    record_attempt(step.record, RepairAction.REPLACE, ports, at)
    tried = [attempt.action.value for attempt in step.record.attempts]
    message = alert_texts.replacing(
        machine, group, step.reason, tried, _lost_data(permit), is_retired=facts.notice is not None
    )
    notify(ports, message.followed_by(likely_cause), now=at)
    is_terminated = ports.autoscaling.terminate_for_replacement(machine, group)
    if is_terminated and step.skips_shutdown:
        _skip_shutdown(machine, group, ports)
    return None if is_terminated else Unchanged()


def _lost_data(permit: Permit) -> str:
    """Return a sentence about the local volumes that are lost with the machine, if any may be."""
    if permit.disposed:
        return f"The disposable local volumes of {listed(permit.disposed)} are lost with it."
    return "" if permit.knows_volumes else "Regrow could not check all its local volumes."


def _is_still_silent(machine: InstanceId, ports: Ports) -> bool:
    """Probe the host once more. The last probe and EC2's checks may both be a minute old."""
    instance = ports.ec2.instance(machine)
    address = instance.address if isinstance(instance, Instance) else None
    if address is None:
        return False
    return ports.kubernetes.probe_kubelets([address]).get(address) is Probe.SILENT


def _skip_shutdown(machine: InstanceId, group: str, ports: Ports) -> None:
    """Let EC2 end the instance now, unless another program's hook may still need it.

    If this fails, Auto Scaling ends the instance with the usual shutdown. The cause may be a
    missing right, termination protection, or a runtime whose boto3 lacks `SkipOsShutdown`.
    """
    try:
        hooks = ports.autoscaling.other_hooks(group)
        if any(hook.transition is Transition.TERMINATING for hook in hooks):
            reason = f"{group} has a terminate hook of another tool"
            ports.log.info("shutdown_not_skipped", machine=machine, reason=reason)
            return
        ports.ec2.terminate_without_shutdown(machine)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("shutdown_not_skipped", machine=machine, reason=str(error))
    else:
        ports.log.info("shutdown_skipped", machine=machine)
