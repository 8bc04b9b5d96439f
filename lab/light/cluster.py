"""Use the cluster of a light world, as the demo and tests do."""

from __future__ import annotations

import io
import os
import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import boto3

from lab.building import servers
from lab.building.cache import cache_root
from lab.light.world import LightWorld
from lab.paths import CHECKOUT, WorldError, WorldPaths
from lab.progress import Progress
from regrow.deploy.packaging.package import fetch_requirements

WORKERS = "workers"


def fetch_programs(progress: Progress) -> Path:
    """Fetch all that a world needs, because it reaches only loopback. Return the programs."""
    silent = Progress(io.StringIO())
    with ThreadPoolExecutor() as pool:
        packages = pool.submit(
            fetch_requirements, CHECKOUT / "requirements.txt", cache_root(), silent.say
        )
        programs = servers.ensure(progress)
        with progress.watching(lambda: "fetching the functions' packages from PyPI"):
            packages.result()
    return programs


@contextmanager
def light_cluster(
    place: WorldPaths, programs: Path, delays: str = "instant"
) -> Iterator[LightCluster]:
    """Run a cluster without workers and without Regrow."""
    with LightWorld.running(place, programs, delays) as world, entered(world) as cluster:
        yield cluster


@contextmanager
def entered(world: LightWorld) -> Iterator[LightCluster]:
    """During the block, this process has the variables of the world in place of the user's."""
    own, of_world = dict(os.environ), world.environment()
    try:
        os.environ.clear()
        os.environ.update(of_world)
        yield LightCluster(world)
    finally:
        os.environ.clear()
        os.environ.update(own)


class LightCluster:
    def __init__(self, world: LightWorld) -> None:
        self.world = world
        self.name = world.place.name
        self.session = boto3.Session()
        self.client = cache(self.session.client)

    def add_workers(
        self, count: int, *, group: str = WORKERS, zones: str = "abc", kubelet: str = ""
    ) -> None:
        """Create an Auto Scaling group that may double, with a launch template of the same name.

        `zones` has their last letters. `kubelet` has options, such as
        `--register-with-taints=driver:NoSchedule`.
        """
        ec2 = self.client("ec2")
        of_world = {"Name": "tag:Name", "Values": ["regrow", "regrow-third-zone"]}
        subnets = ec2.describe_subnets(Filters=[of_world])["Subnets"]
        of_vpc = {"Name": "vpc-id", "Values": [subnets[0]["VpcId"]]}
        default = ec2.describe_security_groups(Filters=[of_vpc])["SecurityGroups"][0]
        launch = {
            "ImageId": ec2.describe_images(Owners=["self"])["Images"][0]["ImageId"],
            "InstanceType": "m7g.large",
            "SecurityGroupIds": [default["GroupId"]],
            "UserData": user_data(kubelet),
        }
        ec2.create_launch_template(LaunchTemplateName=group, LaunchTemplateData=launch)
        chosen = [one["SubnetId"] for one in subnets if one["AvailabilityZone"][-1] in zones]
        self.client("autoscaling").create_auto_scaling_group(
            AutoScalingGroupName=group,
            MinSize=0,
            MaxSize=2 * count,
            DesiredCapacity=count,
            VPCZoneIdentifier=",".join(chosen),
            LaunchTemplate={"LaunchTemplateName": group, "Version": "$Latest"},
        )

    def group(self, name: str = WORKERS) -> dict[str, Any]:
        answer = self.client("autoscaling").describe_auto_scaling_groups(
            AutoScalingGroupNames=[name]
        )
        return dict(answer["AutoScalingGroups"][0])

    def members(self, group_name: str | None = None) -> tuple[dict[str, str], int]:
        """Return each member's lifecycle state, and the desired capacity."""
        group = self.group(group_name or WORKERS)
        states = {member["InstanceId"]: member["LifecycleState"] for member in group["Instances"]}
        return states, group["DesiredCapacity"]

    def query(self, partition: str) -> list[dict[str, Any]]:
        """Return the items of Regrow's table with this partition key, in DynamoDB's format."""
        answer = self.client("dynamodb").query(
            TableName=f"regrow-{self.name}",
            KeyConditionExpression="pk = :pk",
            ExpressionAttributeValues={":pk": {"S": partition}},
        )
        return list(answer["Items"])

    def topic_arn(self) -> str:
        function = f"regrow-{self.name}-remediate"
        settings = self.client("lambda").get_function_configuration(FunctionName=function)
        return str(settings["Environment"]["Variables"]["REGROW_TOPIC_ARN"])

    def regrow(self, *arguments: str) -> str:
        return self._run("regrow", [sys.executable, "-P", "-m", "regrow"], arguments, "")

    def kubectl(self, *arguments: str, manifest: str = "") -> str:
        """`manifest` is for `-f -`."""
        return self._run("kubectl", ["kubectl"], arguments, manifest)

    def _run(self, name: str, program: list[str], arguments: tuple[str, ...], given: str) -> str:
        """Return the output of a command, which ends with the world at the latest."""
        done = subprocess.run(
            [*program, *arguments],
            env=self.world.environment(),
            input=given,
            capture_output=True,
            text=True,
            process_group=self.world.pid,
        )
        if done.returncode:
            typed = " ".join([name, *arguments])
            raise WorldError(f"`{typed}` has failed:\n{done.stdout}{done.stderr}".strip())
        return done.stdout


def user_data(kubelet: str) -> str:
    return b64encode(f"kubelet {kubelet}".encode()).decode()
