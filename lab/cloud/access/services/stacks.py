"""The rights for reading and deleting stacks, and for detaching policies before that.

In AWS, the caller of DeleteStack also needs the rights to delete each resource. They are not
checked here.
"""

from __future__ import annotations

from collections.abc import Iterable

from moto.cloudformation.models import cloudformation_backends
from moto.iam.models import iam_backends

from lab.cloud.access.access import Access, context_of, tags_under
from lab.cloud.access.calls import Call


def _on_stack(call: Call) -> Iterable[Access]:
    """DescribeStacks without a name also needs ListStacks (CloudFormation API reference)."""
    name = call.params.get("StackName")
    if name is None:
        return [Access(call.action), Access("cloudformation:ListStacks")]
    for stack in list(cloudformation_backends[call.account][call.region].stacks.values()):
        if name in (stack.name, stack.stack_id):
            tags = context_of(tags_under(["aws:ResourceTag"], stack.tags))
            return [Access(call.action, stack.stack_id, tags)]
    return [Access(call.action, call.arn(f"stack/{name}/*"))]


def _on_role(call: Call) -> Iterable[Access]:
    name, roles = call.params["RoleName"], iam_backends[call.account]["aws"].roles
    path = next((one.path for one in list(roles.values()) if one.name == name), "/")
    return [Access(call.action, f"arn:aws:iam::{call.account}:role{path}{name}")]


STACKS = dict.fromkeys(("DeleteStack", "DescribeStackResources", "DescribeStacks"), _on_stack)
ROLES = {
    **dict.fromkeys(("DetachRolePolicy", "ListAttachedRolePolicies"), _on_role),
    "ListEntitiesForPolicy": lambda call: [Access(call.action, call.params["PolicyArn"])],
}
