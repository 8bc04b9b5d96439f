"""CloudFormation's alarms, subscriptions and topics.

moto lacks alarms and subscriptions. Its update of a topic would remove all subscriptions.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import json
from typing import Any

from moto.cloudwatch.models import MetricDataQuery, cloudwatch_backends
from moto.cloudwatch.utils import make_arn_for_alarm
from moto.core.common_models import CloudFormationModel
from moto.sns.models import Topic, sns_backends

from lab.cloud.formation.typed import Typed

SUBSCRIPTION_ATTRIBUTES = (
    "DeliveryPolicy",
    "FilterPolicy",
    "FilterPolicyScope",
    "RawMessageDelivery",
    "RedrivePolicy",
    "SubscriptionRoleArn",
)


class AlarmResource(Typed, CloudFormationModel):
    """`AWS::CloudWatch::Alarm` on one metric or one expression."""

    TYPE = "AWS::CloudWatch::Alarm"
    NAMED_BY = "AlarmName"

    def __init__(self, name: str, arn: str) -> None:
        self.name = name
        self.arn = arn

    @property
    def physical_resource_id(self) -> str:
        return self.name

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return attr == "Arn"

    def get_cfn_attribute(self, attribute_name: str) -> str:
        if attribute_name != "Arn":
            raise KeyError(attribute_name)
        return self.arn

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> AlarmResource:
        properties = cloudformation_json["Properties"]
        actions_enabled = str(properties.get("ActionsEnabled", True)).lower() == "true"
        cloudwatch_backends[account_id][region_name].put_metric_alarm(
            name=resource_name,
            namespace=properties.get("Namespace"),
            metric_name=properties.get("MetricName"),
            comparison_operator=properties["ComparisonOperator"],
            evaluation_periods=int(properties["EvaluationPeriods"]),
            datapoints_to_alarm=_number(properties.get("DatapointsToAlarm")),
            metric_data_queries=[_query(query) for query in properties.get("Metrics", [])],
            period=_number(properties.get("Period")),
            threshold=float(properties["Threshold"]),
            statistic=properties.get("Statistic"),
            extended_statistic=properties.get("ExtendedStatistic"),
            description=properties.get("AlarmDescription"),
            dimensions=properties.get("Dimensions", []),
            alarm_actions=properties.get("AlarmActions", []),
            ok_actions=properties.get("OKActions", []),
            insufficient_data_actions=properties.get("InsufficientDataActions", []),
            unit=properties.get("Unit"),
            actions_enabled=actions_enabled,
            treat_missing_data=properties.get("TreatMissingData"),
        )
        return cls(resource_name, make_arn_for_alarm(region_name, account_id, resource_name))

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> AlarmResource:
        """Put the alarm again. If its name has changed, delete the old alarm first."""
        name = cloudformation_json["Properties"].get("AlarmName", original_resource.name)
        if name != original_resource.name:
            original_resource.delete(account_id, region_name)
        return cls.create_from_cloudformation_json(
            name, cloudformation_json, account_id, region_name
        )

    def delete(self, account_id: str, region_name: str) -> None:
        cloudwatch_backends[account_id][region_name].delete_alarms([self.name])


class SubscriptionResource(Typed, CloudFormationModel):
    """`AWS::SNS::Subscription`. Its `key` is the topic's ARN, the endpoint and the protocol."""

    TYPE = "AWS::SNS::Subscription"

    def __init__(self, arn: str, key: tuple[str, str, str]) -> None:
        self.arn = arn
        self.key = key

    @property
    def physical_resource_id(self) -> str:
        return self.arn

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> SubscriptionResource:
        properties = cloudformation_json["Properties"]
        backend = sns_backends[account_id][region_name]
        key = (properties["TopicArn"], properties["Endpoint"], properties["Protocol"])
        subscription = backend.subscribe(*key)
        for name in SUBSCRIPTION_ATTRIBUTES:
            if name in properties:
                value = properties[name]
                if not isinstance(value, str):
                    value = json.dumps(value)
                backend.set_subscription_attributes(subscription.arn, name, value)
        return cls(subscription.arn, key)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> SubscriptionResource:
        """Subscribe again. If the key has changed, delete the old subscription afterwards."""
        updated = cls.create_from_cloudformation_json(
            new_resource_name, cloudformation_json, account_id, region_name
        )
        if updated.key != original_resource.key:
            original_resource.delete(account_id, region_name)
        return updated

    def delete(self, account_id: str, region_name: str) -> None:
        sns_backends[account_id][region_name].unsubscribe(self.arn)


class TopicResource(Typed, CloudFormationModel):
    """`AWS::SNS::Topic`.

    moto creates the topic, but an update keeps the topic and its subscriptions.
    """

    TYPE = "AWS::SNS::Topic"
    NAMED_BY = "TopicName"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(Topic.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> Topic:
        return Topic.create_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> Topic:
        """Keep the topic, and add the template's subscriptions. A new name replaces the topic."""
        properties = cloudformation_json["Properties"]
        if properties.get("TopicName", original_resource.name) != original_resource.name:
            original_resource.delete(account_id, region_name)
            return cls.create_from_cloudformation_json(
                new_resource_name, cloudformation_json, account_id, region_name
            )
        backend = sns_backends[account_id][region_name]
        for subscription in properties.get("Subscription", []):
            backend.subscribe(
                original_resource.arn, subscription["Endpoint"], subscription["Protocol"]
            )
        topic: Topic = original_resource
        return topic


def _query(query: Any) -> MetricDataQuery:
    """Convert one entry of an alarm's `Metrics`. Only an expression is supported."""
    if "Expression" not in query:
        raise NotImplementedError(
            "Alarms on metric math cannot be made by a stack in the local world."
        )
    return MetricDataQuery(
        query["Id"],
        query.get("Label", ""),
        query["Period"],
        query.get("ReturnData"),
        query["Expression"],
    )


def _number(value: Any) -> int | None:
    return None if value is None else int(value)


RESOURCES = (AlarmResource, SubscriptionResource, TopicResource)
