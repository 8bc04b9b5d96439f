"""The right to start zonal shifts. IAM limits it by ARNs, so it has a stack that lists them."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from functions.domain.resources import Group
from functions.zones.shifting import shiftable
from regrow.aws import names
from regrow.aws.stack import remove_stack, standing
from regrow.aws.stack_changes import stack_changes
from regrow.basics.changes import Action, Change

_ACTIONS = ("StartZonalShift", "UpdateZonalShift", "CancelZonalShift")


def zone_rights_changes(
    cluster: str, groups: Iterable[Group], session: Any, tags: Mapping[str, str] | None = None
) -> Iterator[Change]:
    arns = sorted({arn for group in groups if group.survives_zones for arn in shiftable(group)})
    name, formation = names.stack(cluster, "zones"), session.client("cloudformation")
    stack = standing(name, formation)
    if arns:
        yield from stack_changes(name, stack, _template(cluster, arns), {}, formation, tags)
    elif stack:
        remove = partial(remove_stack, formation, name, iam=session.client("iam"))
        yield Change(Action.DELETE, f"stack {name}", remove)


def _template(cluster: str, arns: list[str]) -> str:
    statement = {
        "Effect": "Allow",
        "Action": [f"arc-zonal-shift:{action}" for action in _ACTIONS],
        "Resource": "*",
        "Condition": {"StringEquals": {"arc-zonal-shift:ResourceIdentifier": arns}},
    }
    properties = {
        "ManagedPolicyName": names.stack(cluster, "zones"),
        "Description": "Shift the cluster's groups and its API away from an impaired zone",
        "Roles": [names.function(cluster, "remediate")],
        "PolicyDocument": {"Version": "2012-10-17", "Statement": [statement]},
    }
    policy = {"Type": "AWS::IAM::ManagedPolicy", "Properties": properties}
    return json.dumps({"Resources": {"ShiftPolicy": policy}})
