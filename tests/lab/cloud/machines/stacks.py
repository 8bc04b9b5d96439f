"""A template with a launch template and a group."""

from __future__ import annotations

import json
from typing import Any

from tests.lab.cloud.machines.rig import Aws


def template(
    aws: Aws,
    *,
    size: int = 2,
    instance_type: str = "t3.medium",
    timeout_s: int = 3600,
    hook: bool = True,
) -> str:
    resources: dict[str, Any] = {
        "Template": {
            "Type": "AWS::EC2::LaunchTemplate",
            "Properties": {
                "LaunchTemplateData": {
                    "ImageId": "ami-0abcdef1234567890",
                    "InstanceType": instance_type,
                    "UserData": {"Fn::Base64": "#!/bin/sh\n"},
                }
            },
        },
        "Group": {
            "Type": "AWS::AutoScaling::AutoScalingGroup",
            "Properties": {
                "AutoScalingGroupName": "workers",
                "MinSize": "0",
                "MaxSize": "5",
                "DesiredCapacity": str(size),
                "VPCZoneIdentifier": list(aws.subnets),
                "LaunchTemplate": {
                    "LaunchTemplateId": {"Ref": "Template"},
                    "Version": {"Fn::GetAtt": ["Template", "LatestVersionNumber"]},
                },
                "LifecycleHookSpecificationList": [
                    {
                        "LifecycleHookName": "join",
                        "LifecycleTransition": "autoscaling:EC2_INSTANCE_LAUNCHING",
                        "HeartbeatTimeout": 3600,
                    }
                ],
                "Tags": [{"Key": "regrow:role", "Value": "worker", "PropagateAtLaunch": True}],
            },
        },
    }
    if hook:
        resources["Hook"] = {
            "Type": "AWS::AutoScaling::LifecycleHook",
            "Properties": {
                "AutoScalingGroupName": {"Ref": "Group"},
                "LifecycleHookName": "leave",
                "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
                "HeartbeatTimeout": timeout_s,
                "DefaultResult": "CONTINUE",
            },
        }
    return json.dumps({"Resources": resources, "Outputs": {"Name": {"Value": {"Ref": "Group"}}}})
