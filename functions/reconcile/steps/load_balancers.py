"""Register a machine with its load balancers, deregister it, or wait for its requests.

If one load balancer fails, the others are still changed. If a tag or a permission is missing, the
operator gets an alert. A leaving machine then goes on without this step. A returning machine waits
for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import JoinLoadBalancers, LeaveLoadBalancers, WaitForTargets
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import MustWait, Unchanged

# The controllers share the rate limit of Elastic Load Balancing with Regrow.
_READ_AGAIN_AFTER = timedelta(seconds=5)


def deregister(step: LeaveLoadBalancers, ports: Ports, *, at: datetime) -> None:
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


def register(step: JoinLoadBalancers, ports: Ports, *, at: datetime) -> None:
    """Register the machine. Raises the first error, because the machine must not miss requests."""
    errors = _each(
        step.instance, step.load_balancers, ports.load_balancing.register, "register", ports, at
    )
    if errors:
        raise errors[0]


def wait_for_targets(step: WaitForTargets, ports: Ports, *, at: datetime) -> MustWait | Unchanged:
    """If the load balancers cannot be read, wait as long as a controller may need."""
    is_early = at < step.deregistered_by
    try:
        targets = ports.load_balancing.targets_in_vpc(
            step.instance, step.vpc, besides=step.of_group
        )
        target = next((target for target in targets if target.draining or is_early), None)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("targets_unread", machine=step.instance, reason=str(error))
        return (
            MustWait(str(error), _READ_AGAIN_AFTER, Unknown.of(error)) if is_early else Unchanged()
        )
    if target is None:
        return Unchanged()
    state = "waits for its requests to end" if target.draining else "sends it requests"
    return MustWait(f"{target.name} still {state}", _READ_AGAIN_AFTER)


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
