"""The CloudFormation templates as data."""

from __future__ import annotations

from typing import Any

from regrow.aws.template_files import REMEDIATOR, resources


def event_pattern() -> dict[str, Any]:
    """Return the pattern of the events that EventBridge sends to the inbox queue."""
    pattern: dict[str, Any] = resources(REMEDIATOR)["EventRule"]["Properties"]["EventPattern"]
    return pattern
