"""An existing cluster with the Node Termination Handler, and a user who has a file for it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest

from tests.integration.deploy.computer import Computer, computer, copy_of_regrow
from tests.integration.deploy.control_planes import control_planes
from tests.integration.deploy.recorded import Recorded, planned, recorded

FILE = "released.toml"


TOP = 'name = "released"\nexisting = true\n'


OUTSIDE = '[network]\nsubnets = "none"\n'


HANDLER = "/apis/apps/v1/namespaces/kube-system/deployments/nth"


NOT_COMPARED = re.compile(
    "programs on|webhook's subscription|Slack|iam:DetachRolePolicy"
    "|outside stacks|ssm:AddTagsToResource|write function [0-9a-f]{12}"
)
"""The recorder does not name these changes as a plan does."""


SECRETS = {
    "SLACK_URL": "https://hooks.slack.com/services/T0/B0/HIDDEN",
    "WEBHOOK_URL": "https://alerts.invalid/HIDDEN",
}


@dataclass(frozen=True)
class User:
    world: Recorded
    computer: Computer
    file: Path

    def applies(self, text: str) -> str:
        """Return the plan, if the command keeps to it and leaves no difference."""
        self.file.write_text(text)
        self.world.changed()
        plan = self.computer.plan(f"install {FILE}")
        assert self.world.changed() == set(), "a dry run changes nothing"
        self.computer.run(f"install {FILE} --yes")
        changed, promised = (
            {one for one in things if not NOT_COMPARED.search(one)}
            for things in (self.world.changed(), planned(plan))
        )
        assert changed == promised != set(), changed ^ promised
        assert "nothing to change" in self.computer.run(f"diff {FILE}").stdout
        return str(plan["plan"])

    def writes_file(self) -> str:
        self.file.unlink(missing_ok=True)
        self.world.changed()
        self.computer.run("init --from-cluster")
        assert self.world.changed() == set()
        return self.file.read_text()


def hooks_of(group: str) -> list[str]:
    answer = boto3.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=group)
    return sorted(hook["LifecycleHookName"] for hook in answer["LifecycleHooks"])


def tags_of(group: str) -> dict[str, str]:
    tags = boto3.client("autoscaling").describe_tags()["Tags"]
    return {tag["Key"]: tag["Value"] for tag in tags if tag["ResourceId"] == group}


def add_hook(group: str) -> None:
    boto3.client("autoscaling").put_lifecycle_hook(
        AutoScalingGroupName=group,
        LifecycleHookName="nth-drain",
        LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING",
    )


def add_handler(world: Recorded) -> None:
    """It manages `web` and the empty group `gpu`. The empty group `theirs` is another cluster's."""
    autoscaling = boto3.client("autoscaling")
    (web,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=["web"])[
        "AutoScalingGroups"
    ]
    ec2 = boto3.client("ec2")
    default = ec2.describe_security_groups()["SecurityGroups"][0]["GroupId"]
    for member in web["Instances"]:
        ec2.modify_instance_attribute(InstanceId=member["InstanceId"], Groups=[default])
    managed = "aws-node-termination-handler/managed"
    world.tag_group(managed, "true")
    for name, keys in (("gpu", [managed]), ("theirs", [managed, "kubernetes.io/cluster/other"])):
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=name,
            MinSize=0,
            MaxSize=1,
            VPCZoneIdentifier=web["VPCZoneIdentifier"],
            LaunchTemplate={"LaunchTemplateId": web["LaunchTemplate"]["LaunchTemplateId"]},
            Tags=[{"Key": key, "Value": "owned"} for key in keys],
        )
    for name in ("web", "gpu", "theirs"):
        add_hook(name)
    variables = {"QUEUE_URL": "https://sqs.test/1/nth", "WEBHOOK_URL": SECRETS["SLACK_URL"]}
    container = {
        "name": "nth",
        "image": "public.ecr.aws/aws-ec2/aws-node-termination-handler:v1.25.6",
        "args": ["--enable-sqs-termination-draining", "--taint-node"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "envFrom": [{"configMapRef": {"name": "nth"}}],
    }
    spec = {"selector": {}, "template": {"spec": {"containers": [container]}}}
    world.site.api.put(HANDLER, {"spec": spec})
    settings = {"data": {"POD_TERMINATION_GRACE_PERIOD": "60"}}
    world.site.api.put("/api/v1/namespaces/kube-system/configmaps/nth", settings)


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("file")
    copy = copy_of_regrow(folder / "regrow")
    with (
        recorded(folder) as world,
        control_planes(world),
        pytest.MonkeyPatch.context() as variables,
    ):
        for name, value in SECRETS.items():
            variables.setenv(name, value)
        add_handler(world)
        with computer(copy, **world.of_functions) as own:
            yield User(world, own, copy / FILE)
