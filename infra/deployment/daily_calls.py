"""Calls functions once a day, because they may not be needed for weeks.

Lambda deactivates a function in a VPC after 14 days without a call. It then refuses the next call
while it makes the network interface (Lambda developer guide, "Function states"). That call may come
from the operator, at night.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from infra.deployment.chalice_project import APP_NAME, Project

NO_MACHINE = "i-00000000"
HARMLESS = {
    "drill": {"do": "report"},
    "read": {"do": "report"},
    "mint": {"machine": NO_MACHINE},
    "approve": {"machine": NO_MACHINE},
}
"""The functions, each with a request that changes nothing."""


def rule_name(project: Project) -> str:
    """Return the name of the EventBridge rule that makes the daily calls."""
    return f"{APP_NAME}-{project.stage}-daily"


def call_daily(project: Project, arns: dict[str, str], session: Any) -> None:
    """Create or update the daily rule, and allow it to invoke the functions.

    `arns` has the ARN of each existing function by its short name, such as `mint`. A function of
    HARMLESS that is missing there is skipped.
    """
    called = {name: request for name, request in HARMLESS.items() if name in arns}
    if not called:
        return
    events = session.client("events")
    functions = session.client("lambda")
    rule = rule_name(project)
    rule_arn = events.put_rule(Name=rule, ScheduleExpression="rate(1 day)")["RuleArn"]
    for name in called:
        # It is not an error if the permission already exists.
        with suppress(functions.exceptions.ResourceConflictException):
            functions.add_permission(
                FunctionName=arns[name],
                StatementId=rule,
                Action="lambda:InvokeFunction",
                Principal="events.amazonaws.com",
                SourceArn=rule_arn,
            )
    targets = [
        {"Id": name, "Arn": arns[name], "Input": json.dumps(request)}
        for name, request in called.items()
    ]
    events.put_targets(Rule=rule, Targets=targets)
