"""The stack with the alarms and their dashboard, as data.

This module generates it, because CloudFormation cannot read the limits itself.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any

from functions.domain.alerts.urgency import MINIMAL_ALARMS, URGENT_ALARMS
from functions.events.pages import pager_topic
from regrow.aws import names
from regrow.deploy.monitoring.dashboard import dashboard
from regrow.deploy.monitoring.limits import MACHINES_REPORT_EACH_MIN, Limit
from regrow.deploy.monitoring.metrics import (
    OF_FUNCTIONS,
    OF_MACHINES,
    metric_of,
    worst_of_machines,
)


def template(
    limits: Sequence[Limit],
    *,
    cluster: str,
    topic_arn: str,
    minimal: bool = False,
) -> str:
    """Return a template in JSON, with an alarm for each limit and one dashboard.

    The topic `topic_arn` gets a message when an alarm fires or clears, and the pager's topic does
    for urgent alarms. The partition, region and account of the alarms are read from this ARN. So it
    must be a real ARN, not a reference.

    functions/events/cleared_alarms.py keeps the first OK of each alarm back.
    With `minimal`, the template has only the alarms of minimal monitoring, and no dashboard.
    """
    _, partition, _, region, account, _ = topic_arn.split(":")
    arn_prefix = f"arn:{partition}:cloudwatch:{region}:{account}:alarm:"
    resources: dict[str, Any] = {}
    arns = []
    for limit in with_alarms(limits, minimal=minimal):
        alarm = _alarm(limit, cluster, topic_arn)
        if minimal and alarm["TreatMissingData"] == "missing":
            # The sweep then sends this value only when it gets close to the threshold.
            alarm["TreatMissingData"] = "notBreaching"
        alarm["OKActions"] = [f"{topic_arn}-cleared"]
        if limit.name in URGENT_ALARMS:
            for actions in ("AlarmActions", "OKActions"):
                alarm[actions].append(pager_topic(topic_arn))
        logical_name = f"{limit.name}Alarm"
        resources[logical_name] = {"Type": "AWS::CloudWatch::Alarm", "Properties": alarm}
        arns.append(arn_prefix + alarm["AlarmName"])
    if not minimal:
        body = dashboard(limits, cluster=cluster, region=region, alarms=arns)
        resources["Dashboard"] = {
            "Type": "AWS::CloudWatch::Dashboard",
            "Properties": {
                "DashboardName": names.table(cluster),
                "DashboardBody": json.dumps(body, separators=(",", ":")),
            },
        }
    stack = {
        "AWSTemplateFormatVersion": "2010-09-09",
        "Description": f"What is watched of the cluster {cluster}, "
        "made from Regrow's infra/node/limits.json",
        "Resources": resources,
    }
    return json.dumps(stack, ensure_ascii=False)


def with_alarms(limits: Sequence[Limit], *, minimal: bool) -> tuple[Limit, ...]:
    """Return the limits that get an alarm. With `minimal`, the others only keep their values."""
    return tuple(limit for limit in limits if not minimal or limit.name in MINIMAL_ALARMS)


def no_machine_metrics_policy(cluster: str) -> dict[str, Any]:
    """Return the policy that makes CloudWatch refuse the agents' metrics in a created cluster.

    A denial works with the agents of every image. An agent logs it once, and does its other work.
    """
    statement = {
        "Effect": "Deny",
        "Action": "cloudwatch:PutMetricData",
        "Resource": "*",
        "Condition": {"StringEquals": {"cloudwatch:namespace": OF_MACHINES}},
    }
    properties = {
        "ManagedPolicyName": names.resource(cluster, "no-metrics"),
        "Description": "Minimal monitoring: store no metrics of machines",
        "Roles": [names.resource(cluster, role) for role in ("worker", "control-plane")],
        "PolicyDocument": {"Version": "2012-10-17", "Statement": [statement]},
    }
    return {"Type": "AWS::IAM::ManagedPolicy", "Properties": properties}


def alarm_name(limit: Limit, cluster: str) -> str:
    """Return a name such as `regrow-mine-nodes-not-ready` for the limit `NodesNotReady`."""
    hyphenated = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", limit.name)
    name = hyphenated.lower()
    return names.resource(cluster, name)


def _alarm(limit: Limit, cluster: str, topic_arn: str) -> dict[str, Any]:
    """Return the properties of a limit's alarm.

    Its description says what has happened, what the operator must do, and when the alarm fires.
    """
    condition = f"This alarm fires when {limit.name} is {limit.text}."
    description = f"{limit.because} {limit.do} {condition} More: regrow runbook {limit.name}"
    comparison = "LessThanThreshold" if limit.below else "GreaterThanThreshold"
    return {
        "AlarmName": alarm_name(limit, cluster),
        "AlarmDescription": description,
        "ComparisonOperator": comparison,
        "Threshold": limit.bound,
        **_watched(limit, cluster),
        "AlarmActions": [topic_arn],
    }


def _watched(limit: Limit, cluster: str) -> dict[str, Any]:
    """Return the metric, the periods, and how the alarm treats missing data.

    If a value should come each minute and does not, the alarm reports insufficient data. A counter
    of failures may be missing. A counter of something that must happen may not.
    """
    if limit.of.reported_by_machines:
        worst = {
            "Id": "worst",
            "Expression": worst_of_machines(limit, cluster),
            "Period": MACHINES_REPORT_EACH_MIN * 60,
            "ReturnData": True,
        }
        return {
            "Metrics": [worst],
            "EvaluationPeriods": limit.minutes // MACHINES_REPORT_EACH_MIN,
            "TreatMissingData": "missing",
        }
    metric = metric_of(limit, cluster)
    dimensions = [{"Name": name, "Value": value} for name, value in metric.dimensions.items()]
    if limit.summed:
        statistic = "Sum"
        period_s = 60 * limit.minutes
        periods = 1
        missing_data = "breaching" if limit.below else "notBreaching"
    else:
        statistic = "Maximum"
        period_s = 60
        periods = limit.minutes
        # SQS sends no metrics for inactive queues.
        missing_data = "missing" if metric.namespace == OF_FUNCTIONS else "notBreaching"
    return {
        "Namespace": metric.namespace,
        "MetricName": metric.name,
        "Dimensions": dimensions,
        "Statistic": statistic,
        "Period": period_s,
        "EvaluationPeriods": periods,
        "TreatMissingData": missing_data,
    }
