"""Find target groups that send requests to a dead worker for long. Regrow cannot shorten that."""

from __future__ import annotations

from collections.abc import Iterable

from functions.admin.answers.overview import SlowHealthCheck
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import Group, Role
from functions.reconcile.ports import Ports

_QUICK_S = 20
# These are the lowest values that all kinds of target group accept (Elastic Load Balancing API
# reference, ModifyTargetGroup).
_SHORTEST = (
    *("--health-check-interval-seconds", "5", "--health-check-timeout-seconds", "2"),
    *("--unhealthy-threshold-count", "2"),
)


def slow_health_checks(groups: Iterable[Group], ports: Ports) -> list[SlowHealthCheck] | None:
    """Return None if the target groups cannot be read."""
    of_workers = {arn for one in groups if one.role is Role.WORKER for arn in one.target_groups}
    if not of_workers:
        return []
    seconds = read_or_unknown(ports.load_balancing.seconds_until_unhealthy)
    if isinstance(seconds, Unknown):
        ports.log.info("health_checks_unread", reason=seconds.reason)
        return None
    return [
        {
            "target_group": arn,
            "notices_after_s": seconds[arn],
            "command": command_line(
                "aws", "elbv2", "modify-target-group", "--target-group-arn", arn, *_SHORTEST
            ),
        }
        for arn in sorted(of_workers)
        if seconds.get(arn, 0) > _QUICK_S
    ]
