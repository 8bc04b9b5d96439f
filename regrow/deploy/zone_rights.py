"""The right to start zonal shifts. IAM limits it by ARNs, so it has a stack that lists them."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from functions.domain.objects.resources import SURVIVE_ZONES_TAG, Group
from functions.zones.shifting import shiftable
from regrow.aws import names
from regrow.aws.stack import remove_stack, standing
from regrow.aws.stack_changes import stack_changes
from regrow.basics.changes import Action, Change, Kind
from regrow.basics.errors import DeploymentError

_ACTIONS = ("StartZonalShift", "UpdateZonalShift", "CancelZonalShift")
_POLICY_CHARACTERS = 6144
"""The largest managed policy, without white space (IAM user guide, "IAM and AWS STS quotas")."""
MOST_POLICIES = 5
"""A role can have ten managed policies. Regrow needs one more, and leaves four to the account."""


def zone_rights_changes(
    cluster: str, groups: Iterable[Group], session: Any, tags: Mapping[str, str] | None = None
) -> Iterator[Change]:
    arns = sorted({arn for group in groups if group.survives_zones for arn in shiftable(group)})
    name, formation = names.stack(cluster, "zones"), session.client("cloudformation")
    stack = standing(name, formation)
    if arns:
        yield from stack_changes(name, stack, zones_template(cluster, arns), {}, formation, tags)
    elif stack:
        remove = partial(remove_stack, formation, name, iam=session.client("iam"))
        yield Change(Action.DELETE, name, remove, kind=Kind.STACK)


def zones_template(cluster: str, arns: Sequence[str]) -> str:
    """Return a template with as many managed policies as the ARNs need.

    Raises DeploymentError if they need more than MOST_POLICIES.
    """
    parts = _divided(arns)
    if len(parts) > MOST_POLICIES:
        fitting = sum(map(len, parts[:MOST_POLICIES]))
        raise DeploymentError(
            f"the IAM policies for zonal shifts have room for {fitting} groups and load balancers, "
            f"but {len(arns)} need it. Enable zonal shifts for fewer groups (the tag "
            f"{SURVIVE_ZONES_TAG})"
        )
    resources = {}
    for number, part in enumerate(parts, start=1):
        suffix = "" if number == 1 else f"-{number}"
        properties = {
            "ManagedPolicyName": names.stack(cluster, "zones") + suffix,
            "Description": "Shift the cluster's groups and its API away from an impaired zone",
            "Roles": [names.function(cluster, "remediate")],
            "PolicyDocument": _document(part),
        }
        policy = {"Type": "AWS::IAM::ManagedPolicy", "Properties": properties}
        resources[f"ShiftPolicy{suffix.removeprefix('-')}"] = policy
    return json.dumps({"Resources": resources})


def _divided(arns: Sequence[str]) -> list[list[str]]:
    """Return the ARNs in their order, in parts that each fit one managed policy."""
    parts: list[list[str]] = [[]]
    for arn in arns:
        document = _document([*parts[-1], arn])
        if len(json.dumps(document, separators=(",", ":"))) > _POLICY_CHARACTERS:
            parts.append([])
        parts[-1].append(arn)
    return parts


def _document(arns: list[str]) -> dict[str, Any]:
    statement = {
        "Effect": "Allow",
        "Action": [f"arc-zonal-shift:{action}" for action in _ACTIONS],
        "Resource": "*",
        "Condition": {"StringEquals": {"arc-zonal-shift:ResourceIdentifier": arns}},
    }
    return {"Version": "2012-10-17", "Statement": [statement]}
