"""Find the control planes of a cluster that `regrow create` has made."""

from __future__ import annotations

import re
from dataclasses import dataclass

import click

from functions.domain.objects.printable import quoted
from functions.domain.objects.resources import ROLE_TAG, Role
from regrow.aws.groups import groups_with
from regrow.errors import NotReadError, UserMustActError, aws_errors
from regrow.installation import Account

_GROUP = re.compile(r"regrow-([a-z][a-z0-9-]*)-control-plane")


@dataclass(frozen=True)
class ControlPlanes:
    """`machines` are the instances in service, the healthy ones first."""

    cluster: str
    account_id: str
    machines: tuple[str, ...]


def find_control_planes(account: Account, cluster: str | None) -> ControlPlanes:
    """Without a name, the account must have exactly one cluster."""
    of_role = {f"tag:{ROLE_TAG}": [Role.CONTROL_PLANE.value]}
    with aws_errors():
        groups = {
            match[1]: group
            for group in groups_with(of_role, account.client("autoscaling"))
            if (match := _GROUP.fullmatch(group["AutoScalingGroupName"]))
        }
    known = ", ".join(sorted(groups))
    if cluster is None and len(groups) > 1:
        raise click.UsageError(f"There are several clusters: {known}. Name one.")
    name = cluster or known
    if name not in groups:
        which = f"no cluster {quoted(name)}" if name else "no cluster"
        others = f" It has made: {known}." if known else ""
        raise UserMustActError(
            f"`regrow create` has made {which} in {account.region_name}.{others}"
        )
    members = sorted(groups[name]["Instances"], key=lambda one: one["HealthStatus"] != "Healthy")
    machines = tuple(one["InstanceId"] for one in members if one["LifecycleState"] == "InService")
    if not machines:
        raise NotReadError(f"No control plane of {name} is in service. See `regrow status`.")
    return ControlPlanes(name, groups[name]["AutoScalingGroupARN"].split(":")[4], machines)
