"""The user's own IAM roles of control planes, and Regrow's policy on them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code
from regrow.basics.advice import follow_up
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.deploy.control_plane_stacks import policy_name
from regrow.errors import UserMustActError


@dataclass(frozen=True)
class MachineRole:
    """`policy` is the ARN of Regrow's policy, which may not exist yet."""

    name: str
    policy: str
    has_policy: bool

    @property
    def attach_command(self) -> str:
        options = ("--role-name", self.name, "--policy-arn", self.policy)
        return follow_up("aws", "iam", "attach-role-policy", *options)


def roles_of(profiles: Iterable[str], cluster: str, iam: Any) -> dict[str, MachineRole]:
    """Return the role of each instance profile that exists and has one, by the profile's name."""
    roles = {}
    for profile in sorted(set(filter(None, profiles))):
        try:
            found = iam.get_instance_profile(InstanceProfileName=profile)["InstanceProfile"]
        except iam.exceptions.NoSuchEntityException:
            continue
        for role in found["Roles"]:
            policy = f"{role['Arn'].partition(':role/')[0]}:policy/{policy_name(cluster)}"
            paginator = iam.get_paginator("list_attached_role_policies")
            attached = paginator.paginate(RoleName=role["RoleName"])
            has_policy = policy in attached.search("AttachedPolicies[].PolicyArn")
            roles[profile] = MachineRole(role["RoleName"], policy, has_policy)
    return roles


def attachments(roles: Iterable[MachineRole], iam: Any) -> Iterator[Change]:
    for role in dict.fromkeys(roles):
        if not role.has_policy:
            details = [f"attach the policy {role.policy.rpartition('/')[2]}"]
            yield Change(Action.UPDATE, f"role {role.name}", partial(_attach, role, iam), details)


def _attach(role: MachineRole, iam: Any, _: Say) -> None:
    try:
        iam.attach_role_policy(RoleName=role.name, PolicyArn=role.policy)
    except ClientError as error:
        if error_code(error) != "AccessDenied":
            raise
        raise UserMustActError(
            f"You may not change the role {role.name} (iam:AttachRolePolicy). Ask its owner to run "
            f"this, and then run the command again:\n  {role.attach_command}"
        ) from error
