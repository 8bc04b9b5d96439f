"""The health of a target, as Elastic Load Balancing derives it from health checks.

The functions of this module have no side effects.
"""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class HealthCheck:
    """The health check of a target group.

    - `port` is None if the check uses the target's traffic port.
    - `path` and `codes` apply only to HTTP and HTTPS. `codes` are the statuses that pass.
    - `healthy_after` and `unhealthy_after` are numbers of equal results in a row.
    """

    protocol: str
    port: int | None
    path: str
    codes: str
    interval_s: float
    timeout_s: float
    healthy_after: int
    unhealthy_after: int


@dataclass(frozen=True)
class Failure:
    """The reason of a failed check, in the words of DescribeTargetHealth."""

    reason: str
    description: str


@dataclass(frozen=True)
class Health:
    """The state of a target, in the words of DescribeTargetHealth.

    `against` counts the consecutive checks that contradict this state. For an initial target, these
    are the failed checks.
    """

    state: str
    reason: str | None = None
    description: str | None = None
    against: int = 0


INITIAL = Health("initial", "Elb.InitialHealthChecking", "Initial health checks in progress")
HEALTHY = Health("healthy")
DRAINING = Health(
    "draining", "Target.DeregistrationInProgress", "Target deregistration is in progress"
)
NOT_REGISTERED = Health(
    "unused", "Target.NotRegistered", "Target is not registered to the target group"
)
NOT_IN_USE = Health(
    "unused",
    "Target.NotInUse",
    "Target group is not configured to receive traffic from the load balancer",
)
STOPPED = Health("unused", "Target.InvalidState", "Target is in the stopped state")


def after_check(health: Health, failure: Failure | None, check: HealthCheck) -> Health:
    """Return the health after one more check. `failure` is None if the check passed.

    A new target becomes healthy with its first successful check. Any other change needs as many
    equal results in a row as the target group says.
    """
    counted = replace(health, against=health.against + 1)
    if failure is None:
        passed_often_enough = counted.against >= check.healthy_after
        if health.state in ("initial", "healthy") or passed_often_enough:
            return HEALTHY
    elif health.state == "unhealthy" or counted.against >= check.unhealthy_after:
        return Health("unhealthy", failure.reason, failure.description)
    return counted


def code_matches(code: int, wanted: str) -> bool:
    """Return whether the HTTP status is in the list, such as `200`, `200,202` or `200-399`."""
    for part in wanted.split(","):
        low, _, high = part.partition("-")
        if int(low) <= code <= int(high or low):
            return True
    return False
