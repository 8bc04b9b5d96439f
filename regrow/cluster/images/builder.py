"""The builder: an instance in a stack of its own, which is named after the image's fingerprint."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.objects.printable import printable
from infra.node.image.packages import FIXED_BY_PREPARE
from infra.node.image.prepare_image import AMISS
from regrow.aws.instance_types import refuse_unfit_types, try_launches
from regrow.aws.lookups import if_allowed
from regrow.aws.shell import Job, ScriptError, Shell
from regrow.aws.stack import Stack, ensure_stack, outputs, parameters_of, remove_stack, stable_stack
from regrow.aws.template_files import INFRA
from regrow.aws.waiting import wait_for
from regrow.aws.zones import choose_zones
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.file.builder import OWN_NETWORK, ImageSpec
from regrow.cluster.images import scripts

TEMPLATE = INFRA / "image" / "template.yaml"
LIFETIME = timedelta(hours=2)
TIME_FOR_A_BUILD = timedelta(hours=1)
"""A builder that ends sooner is not used again."""
INSTANCE_TYPES = {"x86_64": "t3.small", "arm64": "t4g.small"}
PREPARED_TAG = "regrow:prepared"
"""The builder gets this tag when prepare.py has succeeded. Its value is the installed version."""

_STACK_NAME = re.compile(r"regrow-builder-[0-9a-f]{16}")
_STEP_S = 600.0


def stack_name(fingerprint: str) -> str:
    return f"regrow-builder-{fingerprint}"


def stack_parameters(
    spec: ImageSpec, stock: Mapping[str, Any], ec2: Any, say: Say
) -> dict[str, str]:
    """Raise DeploymentError if the account cannot start this builder."""
    instance_type = spec.builder.instance_type or INSTANCE_TYPES[spec.architecture]
    with if_allowed(say):
        refuse_unfit_types(stock, [instance_type], ec2)
        try_launches(stock["ImageId"], [instance_type], ec2)
    subnet = spec.builder.subnet
    if subnet in ("", OWN_NETWORK):
        place = {"SubnetId": "", "VpcId": "", "Zone": choose_zones((), [instance_type], 1, ec2)[0]}
    else:
        found = ec2.describe_subnets(Filters=[{"Name": "subnet-id", "Values": [subnet]}])["Subnets"]
        if not found:
            raise DeploymentError(
                f"the builder's subnet {printable(subnet)} does not exist in this region"
            )
        place = {"SubnetId": subnet, "VpcId": found[0]["VpcId"], "Zone": ""}
    return {
        "ImageId": stock["ImageId"],
        "RootDevice": stock["RootDeviceName"],
        "InstanceType": instance_type,
        **place,
        **spec.rules.parameters(),
    }


def left_behind(formation: Any, fingerprint: str) -> list[str]:
    """Return the stack of this image's builder, and those whose builders have ended."""
    pages = formation.get_paginator("describe_stacks").paginate()
    return [
        stack["StackName"]
        for page in pages
        for stack in page["Stacks"]
        if _STACK_NAME.fullmatch(stack["StackName"])
        and stack["StackStatus"] != "DELETE_COMPLETE"
        and (stack["StackName"] == stack_name(fingerprint) or _time_left(stack) < timedelta())
    ]


def _time_left(stack: Stack) -> timedelta:
    ends_at = datetime.fromisoformat(parameters_of(stack)["EndsAt"]).replace(tzinfo=UTC)
    return ends_at - datetime.now(UTC)


@dataclass(frozen=True)
class Builder:
    """Each step reads what AWS says about the builder, so a second run can take over."""

    instance_id: str
    ec2: Any
    ssm: Any
    say: Say

    @classmethod
    def start(
        cls,
        fingerprint: str,
        parameters: Mapping[str, str],
        tags: Mapping[str, str],
        session: Any,
        say: Say,
        lifetime: timedelta = LIFETIME,
    ) -> Builder:
        """Return the builder of an earlier run if it can finish, and otherwise a new one."""
        formation, ec2, ssm = map(session.client, ("cloudformation", "ec2", "ssm"))
        name = stack_name(fingerprint)
        if stack := stable_stack(formation, name, say, may_vanish=True):
            given = parameters_of(stack)
            is_same = all(given.get(key) == value for key, value in parameters.items())
            is_complete = stack["StackStatus"] == "CREATE_COMPLETE"
            if is_same and is_complete and _time_left(stack) > TIME_FOR_A_BUILD:
                earlier = cls(outputs(stack)["InstanceId"], ec2, ssm, say)
                state, prepared = earlier._read()
                if state == "running" or (prepared and state in ("stopping", "stopped")):
                    say(f"going on with the builder {earlier.instance_id} of an earlier run")
                    return earlier
            remove_stack(formation, name, say)
        ends_at = f"{datetime.now(UTC) + lifetime:%Y-%m-%dT%H:%M:%S}"
        parameters = {**parameters, "Fingerprint": fingerprint, "EndsAt": ends_at}
        made = ensure_stack(formation, name, TEMPLATE.read_text(), parameters, say, tags=tags)
        say(f"the builder is {made['InstanceId']}; it ends by itself at {ends_at} UTC")
        return cls(made["InstanceId"], ec2, ssm, say)

    def prepare(self, job: Job, kubernetes: str) -> str:
        """Run prepare.py, and return the installed version of Kubernetes, such as v1.36.3."""
        _, version = self._read()
        if version:
            return version
        self.wait_for_agent()
        shell = Shell(self.ssm, self.instance_id, self.say)
        try:
            shell.run_job(job, "prepare.py")
        except ScriptError as error:
            problems = re.findall(rf"^{AMISS} +(.*)", error.output, re.MULTILINE)
            if not problems:
                raise
            listed = "".join(f"\n  {_without_advice(problem)}" for problem in problems)
            raise DeploymentError(
                f"prepare.py could not install Kubernetes {kubernetes} on the builder:{listed}\n"
                "Check that this version exists, and that the builder reaches the packages' sources"
            ) from error
        version = shell.run(scripts.INSTALLED_VERSION).strip()
        self.ec2.create_tags(
            Resources=[self.instance_id], Tags=[{"Key": PREPARED_TAG, "Value": version}]
        )
        return version

    def wait_for_agent(self) -> None:
        self.say("waiting for the builder's SSM Agent")
        agent = "the builder's SSM Agent, which needs access to Systems Manager"
        wait_for(agent, self._agent, self.say, _STEP_S)

    def stop(self) -> None:
        """Let the builder remove what names it, and switch itself off."""
        if self._read()[0] == "running":
            self.say("cleaning and stopping the builder")
            try:
                Shell(self.ssm, self.instance_id, self.say).send(scripts.POWER_OFF)
            except ClientError:
                if self._read()[0] == "running":
                    raise
        wait_for("the builder to stop", self._stopped, self.say, _STEP_S)

    def _agent(self) -> dict[str, Any] | None:
        self._require("pending", "running")
        of_builder = [{"Key": "InstanceIds", "Values": [self.instance_id]}]
        agents = self.ssm.describe_instance_information(Filters=of_builder)
        return next(
            (one for one in agents["InstanceInformationList"] if one["PingStatus"] == "Online"),
            None,
        )

    def _stopped(self) -> bool | None:
        return self._require("running", "stopping", "stopped") == "stopped" or None

    def _require(self, *states: str) -> str:
        state, _ = self._read()
        if state not in states:
            raise DeploymentError(
                f"the builder {self.instance_id} is {state}, although the build has not ended; run "
                "the command again"
            )
        return state

    def _read(self) -> tuple[str, str]:
        """Return the instance's state, and the value of PREPARED_TAG."""
        of_builder = [{"Name": "instance-id", "Values": [self.instance_id]}]
        for reservation in self.ec2.describe_instances(Filters=of_builder)["Reservations"]:
            (instance,) = reservation["Instances"]
            tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", ())}
            return instance["State"]["Name"], tags.get(PREPARED_TAG, "")
        return "terminated", ""


def _without_advice(problem: str) -> str:
    """The advice to run prepare.py is for someone who has a shell on the machine."""
    return printable(problem.partition(f"; {FIXED_BY_PREPARE}")[0])
