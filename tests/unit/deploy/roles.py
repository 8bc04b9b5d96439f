"""Helpers that read the IAM roles of the functions from the remediator's template."""

from __future__ import annotations

from typing import Any

from regrow.aws.template_files import REMEDIATOR, resources

ROLES = {
    *("IntakeRole", "RemediateRole", "SweepRole", "DrillRole", "ReadRole", "MintRole"),
    *("ApproveRole", "WebhookRole"),
}


def shared_policies(role: str) -> list[dict[str, Any]]:
    """Return the policies that name this role and exist when Regrow heals all groups."""
    found = [
        entry["Properties"]
        for entry in resources(REMEDIATOR).values()
        if entry["Type"] == "AWS::IAM::Policy" and "Condition" not in entry
    ]
    return [policy for policy in found if role in policy["Roles"]]


def named(statement: dict[str, Any], field: str) -> set[str]:
    """Return the values of a statement's field, which may hold one string or a list."""
    given = statement[field]
    return {given} if isinstance(given, str) else set(given)
