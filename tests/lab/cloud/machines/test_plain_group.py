"""The group of plain control planes and its join script work with the local AWS."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from lab import plain_group
from tests.lab.cloud.machines.rig import Aws, eventually

METADATA = "http://169.254.169.254"
LAUNCHING = "autoscaling:EC2_INSTANCE_LAUNCHING"
OF_GROUP = {"AutoScalingGroupName": plain_group.GROUP}


def held_machine(aws: Aws, scripts: list[str]) -> str:
    """Create the group, and return its second machine, which a launch hook holds."""
    launch = {"ImageId": plain_group.register_image(aws.client("ec2")), "InstanceType": "t3.medium"}
    subnets = [{"SubnetId": subnet, "VpcId": aws.vpc} for subnet in aws.subnets]
    cluster: Any = aws
    plain_group.create(cluster, launch, subnets, scripts)
    autoscaling = aws.client("autoscaling")

    def machines_in(state: str) -> list[str]:
        members = autoscaling.describe_auto_scaling_instances()["AutoScalingInstances"]
        return [one["InstanceId"] for one in members if one["LifecycleState"] == state]

    eventually(lambda: machines_in("InService"))
    autoscaling.put_lifecycle_hook(
        **OF_GROUP, LifecycleHookName="hold", LifecycleTransition=LAUNCHING, HeartbeatTimeout=7200
    )
    autoscaling.set_desired_capacity(**OF_GROUP, DesiredCapacity=2)
    return eventually(lambda: machines_in("Pending:Wait"))[0]


@pytest.mark.skipif(not shutil.which("curl"), reason="the join script needs curl")
def test_the_join_script_waits_until_its_instance_is_in_service(aws: Aws, tmp_path: Path) -> None:
    scripts = plain_group.scripts("{}", {}, "token")
    machine = held_machine(aws, scripts)
    eventually(lambda: machine in aws.machines.specs)
    assert aws.machines.specs[machine].plain
    address = aws.instance(machine)["PrivateIpAddress"]
    programs = {
        "curl": f'exec {shutil.which("curl")} --interface {address} "$@"',
        "kubeadm": 'cat "$3"',
        "sleep": "exit 75",
    }
    for name, line in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    assert scripts[1].count(METADATA) == 1
    script = scripts[1].replace(METADATA, aws.cloud.metadata_endpoint)
    environment = {
        "PATH": f"{tmp_path}:/usr/bin:/bin",
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": aws.cloud.endpoint,
    }

    def join() -> subprocess.CompletedProcess[str]:
        command = ["sh", "-c", script.replace("/tmp/", "")]
        return subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )

    waiting = join()
    assert (waiting.returncode, waiting.stderr) == (75, "")
    aws.client("autoscaling").complete_lifecycle_action(
        **OF_GROUP, LifecycleHookName="hold", InstanceId=machine, LifecycleActionResult="CONTINUE"
    )
    configuration = json.loads(eventually(lambda: join().stdout))
    assert configuration["controlPlane"]["localAPIEndpoint"] == {"advertiseAddress": address}
