"""CloudFormation's instances, and the schedules of EventBridge Scheduler that terminate them.

moto ignores most properties of an instance, and waits neither for its start nor for its end.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from typing import Any, cast

from moto.cloudformation.exceptions import ValidationError
from moto.core.common_models import CloudFormationModel
from moto.ec2.models import ec2_backends
from moto.ec2.utils import parse_user_data

from lab.cloud.access.access import Access, context_of, tags_of, tags_under
from lab.cloud.access.authority import Authority
from lab.cloud.access.policies import Decision
from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.formation.typed import Typed

_TERMINATE = "arn:aws:scheduler:::aws-sdk:ec2:terminateInstances"


def _ec2(account_id: str, region_name: str) -> MachinesBackend:
    return cast(MachinesBackend, ec2_backends[account_id][region_name])


class InstanceResource(Typed, CloudFormationModel):
    TYPE = "AWS::EC2::Instance"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(MachineInstance.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> MachineInstance:
        properties = cloudformation_json["Properties"]
        ec2 = _ec2(account_id, region_name)
        reservation = ec2.run_instances(
            properties["ImageId"],
            1,
            parse_user_data(properties.get("UserData")),
            [],
            instance_type=properties.get("InstanceType", "m1.small"),
            is_instance_type_default="InstanceType" not in properties,
            region_name=region_name,
            subnet_id=properties.get("SubnetId"),
            security_group_ids=properties.get("SecurityGroupIds", []),
            metadata_options=properties.get("MetadataOptions"),
            instance_initiated_shutdown_behavior=properties.get(
                "InstanceInitiatedShutdownBehavior"
            ),
            tags={"instance": tags_of(properties.get("Tags", []))},
        )
        instance = MachineInstance.of(reservation.instances[0])
        if profile := properties.get("IamInstanceProfile"):
            ec2.associate_iam_instance_profile(instance.id, iam_instance_profile_name=profile)
        instance.await_end_of("pending")
        return instance


class ScheduleResource(Typed, CloudFormationModel):
    """`AWS::Scheduler::Schedule`, for one time in UTC and for the target that terminates instances.

    Source: EventBridge Scheduler user guide, "Schedule types" and "Using universal targets".
    """

    TYPE = "AWS::Scheduler::Schedule"
    NAMED_BY = "Name"

    def __init__(self, name: str, properties: dict[str, Any], ec2: MachinesBackend) -> None:
        self.physical_resource_id = name
        self._ec2 = ec2
        self._target = properties["Target"]
        once = re.fullmatch(r"at\((.{19})\)", properties["ScheduleExpression"])
        if not once or self._target["Arn"] != _TERMINATE:
            raise ValidationError(message=f"The local AWS schedules only at(…) with {_TERMINATE}")
        due = datetime.fromisoformat(once[1]).replace(tzinfo=UTC)
        self._timer = ec2.timers.after((due - datetime.now(UTC)).total_seconds(), self._terminate)

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> ScheduleResource:
        return cls(resource_name, cloudformation_json["Properties"], _ec2(account_id, region_name))

    def delete(self, _account_id: str, _region_name: str) -> None:
        self._timer.cancel()

    def _terminate(self) -> None:
        """The schedule's role must allow it. `Authority` logs a denial."""
        ec2, role = self._ec2, self._target["RoleArn"]
        for instance_id in json.loads(self._target["Input"])["InstanceIds"]:
            arn = f"arn:aws:ec2:{ec2.region_name}:{ec2.account_id}:instance/{instance_id}"
            tags = tags_under(["aws:ResourceTag", "ec2:ResourceTag"], ec2.tags.get(instance_id, {}))
            access = Access("ec2:TerminateInstances", arn, context_of(tags))
            if Authority().decision(role, role, access, {}) is Decision.ALLOWED:
                ec2.terminate_instances([instance_id])


RESOURCES = (InstanceResource, ScheduleResource)
