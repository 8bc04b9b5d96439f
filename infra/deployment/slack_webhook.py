"""Sends alerts to an incoming webhook, such as Slack's.

Such a webhook cannot confirm a subscription of SNS, so the function `webhook` subscribes instead.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from infra.deployment.chalice_project import Project


def set_slack_webhook(
    url: str, project: Project, topic_arn: str, session: Any, say: Callable[[str], None]
) -> None:
    """Store the URL where only the function can read it, and subscribe the function.

    If the URL is empty, unsubscribe the function and delete the stored URL. In both cases, the
    function `webhook` must be deployed already.
    """
    ssm = session.client("ssm")
    sns = session.client("sns")
    functions = session.client("lambda")
    parameter = f"/regrow/{project.stage}/slack-webhook"
    function = project.function_name("webhook")
    arn = functions.get_function_configuration(FunctionName=function)["FunctionArn"]
    if url:
        ssm.put_parameter(Name=parameter, Value=url, Type="SecureString", Overwrite=True)
        # It is not an error if the permission already exists.
        with suppress(functions.exceptions.ResourceConflictException):
            functions.add_permission(
                FunctionName=function,
                StatementId="alerts",
                Action="lambda:InvokeFunction",
                Principal="sns.amazonaws.com",
                SourceArn=topic_arn,
            )
        sns.subscribe(TopicArn=topic_arn, Protocol="lambda", Endpoint=arn)
        return
    pages = sns.get_paginator("list_subscriptions_by_topic").paginate(TopicArn=topic_arn)
    subscriptions = [subscription for page in pages for subscription in page["Subscriptions"]]
    for subscription in subscriptions:
        if subscription["Endpoint"] == arn:
            say("alerts no longer go to Slack's incoming webhook")
            sns.unsubscribe(SubscriptionArn=subscription["SubscriptionArn"])
    with suppress(ssm.exceptions.ParameterNotFound):
        ssm.delete_parameter(Name=parameter)
