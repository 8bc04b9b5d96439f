"""Disable frequent snapshots where their traffic would cost far more than their storage."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from functions.settings import FREQUENT_SNAPSHOTS, Settings
from regrow.aws import names
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import parameters_of, standing
from regrow.aws.way_out import lack_s3_endpoint
from regrow.basics.progress import Say


def where_affordable(
    settings: Mapping[str, str], subnets: Sequence[str], ec2: Any, warn: Say
) -> dict[str, str]:
    """Return the settings for control planes in these subnets of the user."""
    if subnets and Settings.of_choices(settings)[0].policy.frequent_snapshot_every:
        with if_allowed(warn):
            (first,) = ec2.describe_subnets(SubnetIds=subnets[:1])["Subnets"]
            if lack_s3_endpoint(subnets, first["VpcId"], ec2):
                warn(
                    f"Regrow sets {FREQUENT_SNAPSHOTS} to none and takes only the regular "
                    "snapshots, because network.subnets lack a gateway endpoint for S3. Add one, "
                    "which is free, and run `regrow create` again."
                )
                return {**settings, FREQUENT_SNAPSHOTS: "none"}
    return dict(settings)


def given_subnets(cluster: str, formation: Any) -> list[str]:
    """Return the subnets of a created cluster, unless Regrow has made them with an endpoint."""
    stack = standing(names.stack(cluster, "cluster"), formation)
    if stack is None or standing(names.stack(cluster, "network"), formation):
        return []
    return parameters_of(stack)["SubnetIds"].split(",")
