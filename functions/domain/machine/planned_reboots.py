"""Decide when a machine that seems unhealthy may only be in a slow or planned reboot. Pure.

kured, Bottlerocket's update operator and people cordon a Node before they reboot it. A bare metal
instance boots for many minutes, and EC2's status checks may fail meanwhile (EC2 user guide, status
checks). A repair would interrupt both.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.machine.facts import Facts
from functions.domain.machine.health import kubelet_silent_for
from functions.domain.objects.resources import METAL_BOOTS_WITHIN, Instance, Node
from functions.domain.policy.repair_policy import (
    HealthProblem,
    RepairAction,
    RepairRecord,
    began_at,
)

PLANNED_WORK_ENDS_WITHIN = timedelta(minutes=30)
# Regrow learns only roughly when a problem began. A cordon this shortly after it may be its cause.
_BEGIN_KNOWN_WITHIN = timedelta(seconds=30)


@dataclass(frozen=True)
class LongerWait:
    until: datetime
    reason: str


def longer_wait(
    problem: HealthProblem, record: RepairRecord, action: RepairAction | None, facts: Facts
) -> LongerWait | None:
    """Return until when this step must wait beyond the group's usual waits, None if it need not.

    The action None is the alert that no step is left.
    """
    began = began_at(problem, record)
    if is_planned(problem, record, facts):
        return _wait(
            began + PLANNED_WORK_ENDS_WITHIN,
            "someone may be working on it, because its Node was cordoned or in maintenance before",
        )
    is_metal = isinstance(facts.instance, Instance) and facts.instance.is_metal
    if is_metal and not problem.condition and action is not RepairAction.RESTART:
        reboots = [one.at for one in record.attempts if one.action is RepairAction.REBOOT]
        return _wait(
            max([began, *reboots]) + METAL_BOOTS_WITHIN,
            "it is a bare metal instance, and may be rebooting",
        )
    return None


def is_planned(problem: HealthProblem, record: RepairRecord, facts: Facts) -> bool:
    """Return whether the Node is in maintenance, or others had cordoned it before this failure."""
    node = facts.node
    if not isinstance(node, Node):
        return False
    silent_since = facts.observed_at - kubelet_silent_for(facts)
    failed_at = began_at(problem, record) if problem.condition else silent_since
    was_cordoned = node.was_cordoned_by_others_before(failed_at + _BEGIN_KNOWN_WITHIN)
    return is_in_maintenance(node) or was_cordoned


def is_in_maintenance(node: Node) -> bool:
    return any(
        condition.type == "MaintenanceInProgress" and condition.status == "True"
        for condition in node.conditions
    )


def _wait(until: datetime, because: str) -> LongerWait:
    return LongerWait(until, f"{because}. Regrow leaves it alone until {until:%T} UTC")
