"""CloudFormation's queues and tables.

This module adds the properties that moto ignores. An update keeps the messages and items.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import json
from typing import Any

from moto.core.common_models import CloudFormationModel
from moto.dynamodb.models import dynamodb_backends
from moto.dynamodb.models.table import Table
from moto.sqs.models import Queue, sqs_backends

from lab.cloud.formation.typed import Typed

QUEUE_ATTRIBUTES = (
    "ContentBasedDeduplication",
    "DelaySeconds",
    "KmsMasterKeyId",
    "MaximumMessageSize",
    "MessageRetentionPeriod",
    "ReceiveMessageWaitTimeSeconds",
    "RedrivePolicy",
    "SqsManagedSseEnabled",
    "VisibilityTimeout",
)


class QueueResource(Typed, CloudFormationModel):
    """`AWS::SQS::Queue`. moto creates the queue. An update changes its attributes in place."""

    TYPE = "AWS::SQS::Queue"
    NAMED_BY = "QueueName"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(Queue.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> Queue:
        return Queue.create_from_cloudformation_json(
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
    ) -> Queue:
        """Change the attributes that the template names. A new name replaces the queue."""
        properties = cloudformation_json["Properties"]
        backend = sqs_backends[account_id][region_name]
        if properties.get("QueueName", original_resource.name) != original_resource.name:
            backend.delete_queue(original_resource.name)
            return cls.create_from_cloudformation_json(
                new_resource_name, cloudformation_json, account_id, region_name
            )
        changed = {name: properties[name] for name in QUEUE_ATTRIBUTES if name in properties}
        if isinstance(changed.get("RedrivePolicy"), dict):
            changed["RedrivePolicy"] = json.dumps(changed["RedrivePolicy"])
        return backend.set_queue_attributes(original_resource.name, changed)

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        Queue.delete_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )


class QueuePolicyResource(Typed, CloudFormationModel):
    """`AWS::SQS::QueuePolicy`: one policy for all queues that it names."""

    TYPE = "AWS::SQS::QueuePolicy"

    def __init__(self, name: str, queues: list[str]) -> None:
        self.name = name
        self.queues = queues

    @property
    def physical_resource_id(self) -> str:
        return self.name

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> QueuePolicyResource:
        properties = cloudformation_json["Properties"]
        queues = [url.rpartition("/")[2] for url in properties["Queues"]]
        policy = json.dumps(properties["PolicyDocument"])
        for queue in queues:
            sqs_backends[account_id][region_name].set_queue_attributes(queue, {"Policy": policy})
        return cls(resource_name, queues)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> QueuePolicyResource:
        """Remove the old policy from its queues, and then apply the new policy."""
        original_resource.delete(account_id, region_name)
        return cls.create_from_cloudformation_json(
            original_resource.name, cloudformation_json, account_id, region_name
        )

    def delete(self, account_id: str, region_name: str) -> None:
        """Remove the policy from each of its queues that still exists."""
        backend = sqs_backends[account_id][region_name]
        for queue in self.queues:
            if queue in backend.queues:
                backend.set_queue_attributes(queue, {"Policy": ""})


class TableResource(Typed, CloudFormationModel):
    """`AWS::DynamoDB::Table`, with its time to live and point-in-time recovery.

    An update may change both.
    """

    TYPE = "AWS::DynamoDB::Table"
    NAMED_BY = "TableName"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(Table.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> Table:
        table = Table.create_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )
        _configure(table, cloudformation_json["Properties"], account_id, region_name)
        return table

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> Table:
        """Keep the table and its items. Apply only the time to live and point-in-time recovery."""
        table: Table = original_resource
        _configure(table, cloudformation_json["Properties"], account_id, region_name)
        return table

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        Table.delete_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )


def _configure(table: Table, properties: dict[str, Any], account_id: str, region_name: str) -> None:
    """Apply the time to live and point-in-time recovery.

    The values in a template may be booleans or text.
    """
    backend = dynamodb_backends[account_id][region_name]
    if time_to_live := properties.get("TimeToLiveSpecification"):
        enabled = str(time_to_live.get("Enabled")).lower() == "true"
        backend.update_time_to_live(table.name, {**time_to_live, "Enabled": enabled})
    if recovery := properties.get("PointInTimeRecoverySpecification"):
        enabled = str(recovery.get("PointInTimeRecoveryEnabled")).lower() == "true"
        backend.update_continuous_backups(table.name, {"PointInTimeRecoveryEnabled": enabled})


RESOURCES = (QueueResource, QueuePolicyResource, TableResource)
