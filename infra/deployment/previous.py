"""The choices of the last deployment. They stay if the next deployment does not change them.

The operator may run the command a year later without options. Regrow must then still send alerts
and reach the API.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from infra.deployment.alert_targets import AlertTargets
from infra.deployment.chalice_project import (
    APP_NAME,
    CLUSTER_VARIABLE,
    ENVIRONMENT,
    LIMITS_VARIABLE,
    Network,
)
from infra.deployment.settings import SETTINGS
from infra.deployment.stack import EMPTY_SHELL, parameters_of


@dataclass(frozen=True)
class PreviousDeployment:
    """The choices of the last deployment, or the defaults if there was none."""

    listeners: AlertTargets
    network: Network
    settings: Mapping[str, str]
    changed_limits: Mapping[str, str] = field(default_factory=dict)
    """The variable that names the changed limits, if there are any."""
    no_settings: tuple[str, ...] = ()
    """Settings of the last deployment that this version does not know."""


def comes_from_files(stack: Mapping[str, Any] | None) -> bool:
    """Return whether the user deploys the stack from files of `regrow install --write`.

    `stack` is the description of the remediator's stack, or None if there is no such stack.
    """
    parameters = parameters_of(stack or {})
    return parameters.get("ExistingCluster") == "files"


def read_previous(
    cluster: str, stack: Mapping[str, Any] | None, functions: Any
) -> PreviousDeployment:
    """Read the choices of the last deployment.

    `stack` is the description of the remediator's stack. It has the receivers of alerts, which are
    empty if `stack` is None. An incoming webhook of Slack is never among them.

    `functions` is a Lambda client. The network and the settings are read from the function
    `remediate`. They are empty if that function does not exist.
    """
    if stack is None or stack["StackStatus"] in EMPTY_SHELL:
        stack = {}
    parameters = parameters_of(stack)
    slack_ids = (parameters.get("SlackWorkspaceId"), parameters.get("SlackChannelId"))
    slack_channel = "/".join(filter(None, slack_ids))
    listeners = AlertTargets(
        email=parameters.get("AlarmEmail", ""),
        slack=slack_channel,
        webhook=parameters.get("WebhookUrl", ""),
    )
    name = f"{APP_NAME}-{cluster}-remediate"
    try:
        function = functions.get_function_configuration(FunctionName=name)
    except functions.exceptions.ResourceNotFoundException:
        return PreviousDeployment(listeners, Network(), {})
    vpc = function.get("VpcConfig", {})
    subnet_ids = tuple(vpc.get("SubnetIds", ()))
    security_group_ids = tuple(vpc.get("SecurityGroupIds", ()))
    environment = function.get("Environment", {})
    variables = environment.get("Variables", {})
    settings = {name: value for name, value in variables.items() if name in SETTINGS}
    known = {CLUSTER_VARIABLE, LIMITS_VARIABLE, *ENVIRONMENT, *SETTINGS}
    changed_limits = {name: variables[name] for name in variables if name == LIMITS_VARIABLE}
    unknown = sorted(variables.keys() - known)
    return PreviousDeployment(
        listeners=listeners,
        network=Network(subnet_ids, security_group_ids),
        settings=settings,
        changed_limits=changed_limits,
        no_settings=tuple(unknown),
    )
