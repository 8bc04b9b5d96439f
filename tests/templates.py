"""The CloudFormation templates as data."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from regrow.aws.template_files import REMEDIATOR, resources
from tools.pages.rights import without_functions


def plain_resources(template: Path) -> Any:
    """Return the resources with `X` in place of `!Ref X`, `!Sub X` and other functions."""
    return without_functions(resources(template))


def event_pattern() -> dict[str, Any]:
    """Return the pattern of the events that EventBridge sends to the inbox queue."""
    pattern: dict[str, Any] = resources(REMEDIATOR)["EventRule"]["Properties"]["EventPattern"]
    return pattern
