"""Open and close cases, and send the alerts that the alert level asks for."""

from __future__ import annotations

from datetime import datetime

from functions.domain.alerts import alert_texts
from functions.domain.machine.facts import Case, Phase, Unknown, read_or_unknown
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify, notify_or_raise
from functions.reconcile.plan import STEP_WORDS, AlertNotReplaced, CloseCase, OpenCase
from functions.reconcile.ports import Ports
from functions.reconcile.steps.evidence import death_in_alert
from functions.reconcile.steps.results import Failed, Unchanged
from functions.settings import AlertLevel, Settings


def open_case(
    step: OpenCase, ports: Ports, settings: Settings, *, at: datetime, returned: bool
) -> None:
    """Store the case of a machine, and take a slot for it if it needs one.

    `returned` means that the Node was created again after an earlier case was closed.

    Raises RefusedError if every slot is in use. No alert is sent then.
    """
    case = Case(step.instance, at, Phase.CLEANING, step.group, step.node_name, step.role)
    ports.store.open_case(case, max_in_flight=settings.max_in_flight if step.needs_slot else None)
    if returned:
        node_name = step.node_name or step.instance
        message = alert_texts.certificate_in_use(step.instance, node_name)
        notify(ports, message, now=at)
    if settings.alert_level is AlertLevel.ALL:
        message = alert_texts.cleanup_started(step.instance, step.group or "", step.reason)
        notify(ports, message, now=at)


def close_case(
    step: CloseCase, case: Case | None, ports: Ports, settings: Settings, *, at: datetime
) -> None:
    """Close the case, and send an alert about it if the alert level asks for that.

    `case` is the case as this pass has read it. With None, there is no alert.
    """
    ports.store.close_case(step.instance)
    if step.archives_instance:
        ports.store.archive_instance(step.instance, at=at)
    if case and settings.alert_level is not AlertLevel.TROUBLE:
        message = alert_texts.cleanup_finished(
            step.instance,
            case.group or "",
            step.reason,
            _completed_steps(case, ports),
            opened_at=case.opened_at,
            closed_at=at,
        )
        notify(ports, message.followed_by(death_in_alert(case, ports, now=at)), now=at)


def alert_not_replaced(step: AlertNotReplaced, ports: Ports, *, at: datetime) -> Unchanged | None:
    """Send an alert that nothing replaces the machine.

    Raises RetryableError if the alert cannot be sent. The case closes after this step, so nothing
    would repeat the alert.
    """
    message = alert_texts.not_replaced(step.instance, step.reason)
    return None if notify_or_raise(ports, message, now=at) else Unchanged()


def _completed_steps(case: Case, ports: Ports) -> tuple[str, ...]:
    """Return the steps since the case was opened in words, each one once.

    The list is empty if the history cannot be read. The steps of the current pass are not in the
    history yet.
    """
    history = read_or_unknown(lambda: ports.store.history(case.instance))
    if isinstance(history, Unknown):
        return ()
    opened_at = case.opened_at.isoformat()
    steps = (step for entry in history for step in entry.get("steps", ()))
    names = (str(step["step"]) for step in steps if step["at"] >= opened_at)
    return tuple(STEP_WORDS[name] for name in dict.fromkeys(names) if name in STEP_WORDS)


def report_termination(machine: InstanceId, group: str, ports: Ports) -> Unchanged | None:
    """Tell the group. A failure stops nothing, because its health check finds the instance too."""
    try:
        ports.autoscaling.terminate(machine, group, shrinks=False)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("termination_not_reported", machine=machine, reason=str(error))
        return Failed.of(error)
    return None
