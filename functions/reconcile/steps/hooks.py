"""Extend and complete lifecycle hooks, and send an alert if a drain times out."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify, notify_if_lasting
from functions.reconcile.plan import (
    AlertDrainTimedOut,
    CompleteHook,
    Heartbeat,
    KeepWorker,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import Unchanged

# The shortest heartbeat timeout that Auto Scaling accepts for a hook is 30 s.
HEARTBEAT_EVERY = timedelta(seconds=20)


def heartbeat(step: Heartbeat, ports: Ports, *, at: datetime) -> Unchanged:
    """Extend the hook, unless the last heartbeat is less than HEARTBEAT_EVERY old.

    If the table does not answer, the heartbeat is sent in any case. If the heartbeat fails, the
    next pass repeats it. The other steps do not wait for it.
    """
    key = f"heartbeat#{step.instance}"
    try:
        due = ports.store.acquire_once(key, now=at, within=HEARTBEAT_EVERY)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("heartbeat_without_table", machine=step.instance, reason=str(error))
        due = True
    if not due:
        return Unchanged()
    try:
        ports.autoscaling.heartbeat(step.instance, step.group, step.transition)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("heartbeat_failed", machine=step.instance, reason=str(error))
        ports.log.count("heartbeat_failed")
        if isinstance(error, ConfigurationError):
            message = alert_texts.heartbeat_failed(step.group, str(error))
            notify_if_lasting(ports, message, now=at)
        _allow_retry(key, ports)
    else:
        ports.log.info("heartbeat", machine=step.instance, transition=step.transition.value)
    return Unchanged()


def complete(step: CompleteHook, ports: Ports) -> Unchanged | None:
    """Complete Regrow's own hooks.

    The machine may still wait in the hook of another program.
    """
    has_completed = ports.autoscaling.complete_hooks(
        step.instance, step.group, step.transition, abandon=step.abandon
    )
    return None if has_completed else Unchanged()


def keep_worker(step: KeepWorker, ports: Ports, *, at: datetime) -> None:
    """The alert comes first, because no later pass would know why the group is larger."""
    message = alert_texts.worker_kept(step.instance, step.group, step.capacity, step.reason)
    notify(ports, message, now=at)
    ports.autoscaling.set_desired_capacity(step.group, step.capacity)


def alert_drain_timed_out(
    step: AlertDrainTimedOut, ports: Ports, *, at: datetime
) -> Unchanged | None:
    """Send the alert once, even if AWS leaves the machine running for longer than announced."""
    message = alert_texts.drain_timed_out(
        step.instance,
        step.reason,
        in_lifecycle_hook=step.in_lifecycle_hook,
        would_help=step.would_help,
    )
    return None if notify(ports, message, now=at) else Unchanged()


def _allow_retry(key: str, ports: Ports) -> None:
    """Let the next pass send the heartbeat again.

    If this fails, the next heartbeat is sent after HEARTBEAT_EVERY.
    """
    try:
        ports.store.clear_flag(key)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("heartbeat_without_table", key=key, reason=str(error))
