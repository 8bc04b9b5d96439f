"""Where the value of each limit comes from."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from regrow.aws import names
from regrow.deploy.monitoring.limits import Limit

OF_MACHINES = "Regrow/Machines"
"""Metrics of machines, by cluster and group.

The alarm only has the worst value. The conditions of the Nodes show which machine it is.
"""

OF_FUNCTIONS = "Regrow"
"""Metrics of the functions, by cluster and service (functions/clients/log.py)."""

_NOT_BY_THE_SWEEP = {
    "CertificateRequestsPending": "approve",
    "CertificateRequestsDenied": "approve",
    "LaunchesGivenUp": "remediate",
}
_AWS_METRICS = {
    "InboxAgeSeconds": ("AWS/SQS", "ApproximateAgeOfOldestMessage", "QueueName", "inbox"),
    "PassAgeSeconds": ("AWS/SQS", "ApproximateAgeOfOldestMessage", "QueueName", "pass.fifo"),
    "PassDeadLetters": (
        "AWS/SQS",
        "ApproximateNumberOfMessagesVisible",
        "QueueName",
        "pass-dead.fifo",
    ),
    "InboxDeadLetters": (
        "AWS/SQS",
        "ApproximateNumberOfMessagesVisible",
        "QueueName",
        "inbox-dead",
    ),
    "IntakeErrors": ("AWS/Lambda", "Errors", "FunctionName", "intake"),
    "RemediateErrors": ("AWS/Lambda", "Errors", "FunctionName", "remediate"),
    "MintErrors": ("AWS/Lambda", "Errors", "FunctionName", "mint"),
    "ApproveErrors": ("AWS/Lambda", "Errors", "FunctionName", "approve"),
}


@dataclass(frozen=True)
class Metric:
    """One metric of CloudWatch, with all of its dimensions."""

    namespace: str
    name: str
    dimensions: Mapping[str, str]


def metric_of(limit: Limit, cluster: str) -> Metric:
    """Return the metric of a limit of the cluster or the remediator.

    AWS measures the limits in _AWS_METRICS. Regrow's functions send all others under the limit's
    own name. The sender is the sweep, unless _NOT_BY_THE_SWEEP names another function.
    """
    if limit.name in _AWS_METRICS:
        namespace, name, dimension, ending = _AWS_METRICS[limit.name]
        resource_name = names.resource(cluster, ending)
        return Metric(namespace, name, {dimension: resource_name})
    function = _NOT_BY_THE_SWEEP.get(limit.name, "sweep")
    service = f"regrow-{function}"
    dimensions = {"cluster": cluster, "service": service}
    return Metric(OF_FUNCTIONS, limit.name, dimensions)


def worst_of_machines(limit: Limit, cluster: str) -> str:
    """Return the Metrics Insights query for the worst machine of all present and future groups."""
    worst = "MIN" if limit.below else "MAX"
    return _of_machines(f"{worst}({limit.name})", cluster)


def restarts_of_machines(cluster: str) -> str:
    """Return the query for how often agents restarted a service.

    This has no limit, because restarts are the agents' job.
    """
    return _of_machines("SUM(AgentRestarts)", cluster)


def _of_machines(value: str, cluster: str) -> str:
    """Return a query over all machines of the cluster.

    `cluster` and `group` are reserved words, so they need quotes (CloudWatch user guide, "Reserved
    keywords").
    """
    machines = f'SCHEMA("{OF_MACHINES}", "cluster", "group")'
    return f"""SELECT {value} FROM {machines} WHERE "cluster" = '{cluster}'"""  # noqa: S608


def source_of(limit: Limit) -> str:
    """Return who measures the value, for docs/reference/alarms.md.

    It is `agent`, the short name of a function, or the namespace and name of a metric of AWS.
    """
    if limit.of.reported_by_machines:
        return "agent"
    metric = metric_of(limit, "CLUSTER")
    if metric.namespace == OF_FUNCTIONS:
        return metric.dimensions["service"].removeprefix("regrow-")
    return f"{metric.namespace}: `{metric.name}`"
