"""Read which instance profiles the machines with a cluster's tags have, and which are Ready."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Group, Instance, InstanceId, Role
from functions.domain.policy.instance_profiles import profile_name
from functions.stored_names import verdict_name
from regrow.aws import names
from regrow.basics.progress import Say
from regrow.deploy.previous import PreviousDeployment

Ready = Mapping[InstanceId, Role]
"""The machines that have a Ready Node, each with its role in the cluster."""


@dataclass(frozen=True)
class ProfileUser:
    """A group or a single control plane. `launched` has the profiles of its launch templates."""

    name: str
    role: Role
    launched: Sequence[str]
    instances: Sequence[Instance]

    def profiles(self, ready: Ready | None = None) -> set[str]:
        """Return the profiles that it needs. With `ready`, it needs none without a Ready Node.

        The instances of workers count only if no launch template names a profile, because they may
        be older than `regrow secure-joins`.
        """
        counted = [one for one in self.instances if ready is None or ready.get(one.id) is self.role]
        if ready is not None and not counted:
            return set()
        if self.role is Role.WORKER and self.launched:
            return set(self.launched)
        return {*self.launched, *filter(None, map(profile_name, counted))}

    def beyond(self, allowed: Iterable[str]) -> set[str]:
        """Return its profiles that are not among these."""
        known = {name.lower() for name in allowed}
        return {name for name in self.profiles() if name.lower() not in known}


def read_profile_users(
    role: Role, previous: PreviousDeployment, say: Say
) -> list[ProfileUser] | Unknown:
    """Return what has the tags of this role, except for workers that join by themselves."""
    client = previous.session.client("ec2")
    ec2, autoscaling = Ec2Client(client), AutoScalingClient(previous.session.client("autoscaling"))

    def read() -> list[ProfileUser]:
        users = [
            ProfileUser(
                group.name,
                role,
                _of_templates(group, client, say),
                ec2.listed([member.id for member in group.members]),
            )
            for group in autoscaling.groups(previous.cluster)
            if group.role is role and not (role is Role.WORKER and group.joins_by_itself)
        ]
        if role is Role.CONTROL_PLANE:
            alone = (one for one in ec2.instances(previous.cluster, role) if not one.group)
            users += (ProfileUser(one.id, role, (), (one,)) for one in alone)
        return users

    return read_or_unknown(read)


def _of_templates(group: Group, ec2: Any, say: Say) -> list[str]:
    found = []
    for template in dict.fromkeys(option.template for option in group.launch_options):
        which = {"LaunchTemplateId": template.id}
        if not template.id:
            which = {"LaunchTemplateName": template.name}
        try:
            answer = ec2.describe_launch_template_versions(**which, Versions=[template.version])
        except ClientError as error:
            say(f"The instance profile in a launch template of {group.name} was not read: {error}")
            continue
        for version in answer["LaunchTemplateVersions"]:
            profile = version["LaunchTemplateData"].get("IamInstanceProfile", {})
            found.append(profile.get("Name") or profile.get("Arn", "").rpartition("/")[2])
    return list(filter(None, found))


def ask_functions(previous: PreviousDeployment) -> Ready | Unknown:
    """Return what the deployed functions see, because a deployment has no kubeconfig."""
    problem = "no function is deployed that could read the Nodes"
    # `read` may have no credentials for the cluster yet.
    for function in ("read", "drill"):
        if function not in previous.functions:
            continue
        try:
            response = previous.session.client("lambda").invoke(
                FunctionName=names.function(previous.cluster, function),
                Payload=json.dumps({"do": "explain"}).encode(),
            )
            answer = json.loads(response["Payload"].read())
        except (BotoCoreError, ClientError, ValueError) as error:
            problem = str(error)
            continue
        if "FunctionError" in response:
            problem = f"the function {function} failed: {answer.get('errorMessage')}"
        elif answer["held"]:
            problem = answer["held"]
        else:
            return _ready_in(answer["machines"])
    return Unknown(printable(problem))


def _ready_in(machines: Iterable[Mapping[str, Any]]) -> Ready:
    """Leave out undecided machines, such as workers whose group now has a control plane's tags."""
    return {
        one["machine"]: Role(one["role"])
        for one in machines
        if one["ready"] and one["role"]
        # The functions that answer are those before the upgrade.
        if verdict_name(one["verdict"]) != VerdictKind.UNDECIDED.value
    }
