"""Ask IAM's policy simulator whether the user's login may install Regrow."""

from __future__ import annotations

from typing import Any

_ACTIONS = (
    "autoscaling:CreateOrUpdateTags",
    "cloudformation:CreateStack",
    "cloudwatch:PutMetricAlarm",
    "dynamodb:CreateTable",
    "ec2:CreateTags",
    "events:PutRule",
    "iam:CreatePolicy",
    "iam:CreateRole",
    "iam:PassRole",
    "iam:PutRolePolicy",
    "lambda:CreateEventSourceMapping",
    "lambda:CreateFunction",
    "lambda:InvokeFunction",
    "sns:CreateTopic",
    "sqs:CreateQueue",
    "ssm:PutParameter",
)
"""The main actions of an installation. CloudFormation needs more of the same services."""


def denied_actions(sts: Any, iam: Any) -> list[str]:
    """Return the actions that the simulator denies."""
    principal = sts.get_caller_identity()["Arn"]
    if ":assumed-role/" in principal:
        # The simulator refuses the ARN of a session, and that ARN lacks the path of its role.
        _, role, _ = principal.split("/")
        principal = iam.get_role(RoleName=role)["Role"]["Arn"]
    region = {
        "ContextKeyName": "aws:RequestedRegion",
        "ContextKeyType": "string",
        "ContextKeyValues": [sts.meta.region_name],
    }
    pages = iam.get_paginator("simulate_principal_policy").paginate(
        PolicySourceArn=principal, ActionNames=list(_ACTIONS), ContextEntries=[region]
    )
    results = pages.search("EvaluationResults")
    return [result["EvalActionName"] for result in results if result["EvalDecision"] != "allowed"]
