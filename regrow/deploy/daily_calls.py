"""Calls functions once a day, because they may not be needed for weeks.

Lambda deactivates a function in a VPC after 14 days without a call. It then refuses the next call
while it makes the network interface (Lambda developer guide, "Function states"). That call may come
from the operator, at night.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from regrow.aws import names

NO_MACHINE = "i-00000000"
HARMLESS = {
    "drill": {"do": "report"},
    "read": {"do": "report"},
    "mint": {"machine": NO_MACHINE},
    "approve": {"machine": NO_MACHINE},
}
"""The functions, each with a request that changes nothing."""


def rule_name(cluster: str) -> str:
    """Return the name of the EventBridge rule that makes the daily calls."""
    return f"{names.APP_NAME}-{cluster}-daily"


def is_called_daily(cluster: str, functions: Mapping[str, Mapping[str, Any]], session: Any) -> bool:
    """`functions` has Lambda's description of each existing function by its short name."""
    if not HARMLESS.keys() <= functions.keys():
        return False
    present = targets_of(rule_name(cluster), session.client("events"))
    return all(_target(name, functions[name]["FunctionArn"]) in present for name in HARMLESS)


def targets_of(rule: str, events: Any) -> list[dict[str, Any]]:
    """Return the targets that a rule invokes. A missing or disabled rule invokes none."""
    try:
        if events.describe_rule(Name=rule)["State"] != "ENABLED":
            return []
        return list(events.list_targets_by_rule(Rule=rule)["Targets"])
    except events.exceptions.ResourceNotFoundException:
        return []


def call_daily(cluster: str, session: Any) -> None:
    """Create or update the daily rule, and allow it to invoke the functions.

    The targets come last, so that they show a complete rule.
    """
    events = session.client("events")
    functions = session.client("lambda")
    rule = rule_name(cluster)
    rule_arn = events.put_rule(Name=rule, ScheduleExpression="rate(1 day)")["RuleArn"]
    targets = []
    for name in HARMLESS:
        function = names.function(cluster, name)
        arn = functions.get_function_configuration(FunctionName=function)["FunctionArn"]
        # It is not an error if the permission already exists.
        with suppress(functions.exceptions.ResourceConflictException):
            functions.add_permission(
                FunctionName=function,
                StatementId=rule,
                Action="lambda:InvokeFunction",
                Principal="events.amazonaws.com",
                SourceArn=rule_arn,
            )
        targets.append(_target(name, arn))
    events.put_targets(Rule=rule, Targets=targets)


def _target(name: str, arn: str) -> dict[str, str]:
    return {"Id": name, "Arn": arn, "Input": json.dumps(HARMLESS[name])}
