"""Register a machine with its load balancers, or deregister it.

If one load balancer fails, the others are still changed. If a tag or a permission is missing, the
operator gets an alert. A leaving machine then goes on without this step. A returning machine waits
for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime

from functions.domain import alert_texts
from functions.domain.resources import InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import DeregisterTargets, RegisterTargets
from functions.reconcile.ports import Ports


def deregister(step: DeregisterTargets, ports: Ports, *, at: datetime) -> None:
    """Deregister the machine. Raises RetryableError only if it may still serve requests."""
    errors = _each(
        step.instance,
        step.load_balancers,
        ports.load_balancing.deregister,
        "deregister",
        ports,
        at,
    )
    for error in errors:
        if step.may_still_serve and isinstance(error, RetryableError):
            raise error
        ports.log.info("deregister_failed", machine=step.instance, reason=str(error))
        ports.log.count("deregister_failed")


def register(step: RegisterTargets, ports: Ports, *, at: datetime) -> None:
    """Register the machine. Raises the first error, because the machine must not miss requests."""
    errors = _each(
        step.instance, step.load_balancers, ports.load_balancing.register, "register", ports, at
    )
    if errors:
        raise errors[0]


def _each(
    instance: InstanceId,
    load_balancers: Iterable[str],
    change: Callable[[InstanceId, str], None],
    action: str,
    ports: Ports,
    at: datetime,
) -> list[RetryableError | ConfigurationError]:
    """Call `change` for each load balancer, and return the errors instead of raising them.

    A ConfigurationError also causes an alert. `action` names the change in that alert.
    """
    errors: list[RetryableError | ConfigurationError] = []
    for load_balancer in load_balancers:
        try:
            change(instance, load_balancer)
        except RetryableError as error:
            errors.append(error)
        except ConfigurationError as error:
            errors.append(error)
            message = alert_texts.load_balancer_failed(instance, action, load_balancer, str(error))
            notify(ports, message, now=at)
    return errors
