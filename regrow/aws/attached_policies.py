"""Detaches managed policies, so that CloudFormation can delete a stack with roles.

IAM deletes no role that still has a managed policy, and no managed policy that is still in use. But
users attach the policy `regrow-CLUSTER-read` to their own roles, and their own policies to the role
of the machines.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

ROLE = "AWS::IAM::Role"
POLICY = "AWS::IAM::ManagedPolicy"


def detach_policies(stack: str, cloudformation: Any, iam: Any) -> None:
    """Detach all managed policies from the stack's roles.

    Also detach the stack's own policies from all roles, users and groups. `stack` is a name or an
    id. It is not an error if a role or a policy is already gone.
    """
    resources = cloudformation.describe_stack_resources(StackName=stack)["StackResources"]
    for resource in resources:
        name = resource.get("PhysicalResourceId")
        # An earlier deletion may have ended halfway.
        if not name or resource["ResourceStatus"] == "DELETE_COMPLETE":
            continue
        with suppress(iam.exceptions.NoSuchEntityException):
            if resource["ResourceType"] == ROLE:
                for policy in _policies_of(name, iam):
                    iam.detach_role_policy(RoleName=name, PolicyArn=policy)
            if resource["ResourceType"] == POLICY:
                _detach_everywhere(name, iam)


def _policies_of(role: str, iam: Any) -> list[str]:
    """Return the ARNs of the managed policies that are attached to the role with this name."""
    paginator = iam.get_paginator("list_attached_role_policies")
    pages = paginator.paginate(RoleName=role)
    return [policy["PolicyArn"] for page in pages for policy in page["AttachedPolicies"]]


def _detach_everywhere(policy: str, iam: Any) -> None:
    """Detach the policy with this ARN from every role, user and group that has it."""
    paginator = iam.get_paginator("list_entities_for_policy")
    # Read all pages first, because detaching changes the list.
    pages = list(paginator.paginate(PolicyArn=policy))
    for page in pages:
        for role in page["PolicyRoles"]:
            iam.detach_role_policy(RoleName=role["RoleName"], PolicyArn=policy)
        for user in page["PolicyUsers"]:
            iam.detach_user_policy(UserName=user["UserName"], PolicyArn=policy)
        for group in page["PolicyGroups"]:
            iam.detach_group_policy(GroupName=group["GroupName"], PolicyArn=policy)
