"""Finds the machines that a cluster's name already has."""

from __future__ import annotations

from typing import Any

from regrow.aws.lookups import listed
from regrow.basics.errors import DeploymentError

ALIVE = ["pending", "running", "stopping", "stopped"]
"""In these states, an instance still counts as a machine of its cluster."""


def refuse_living_machines(cluster: str, ec2: Any) -> None:
    """Refuse to create a cluster whose name already has machines.

    An instance with the cluster's tag counts even if it is stopped, but not once its termination
    has begun. The DeploymentError names up to three instances.
    """
    if instances := living_machines(cluster, ec2):
        first_instances = sorted(instances)[:3]
        examples = ", ".join(first_instances)
        raise DeploymentError(
            f"a cluster {cluster} already exists, with {examples}. "
            "`regrow deploy` updates its functions. A new cluster needs another name"
        )


def living_machines(cluster: str, ec2: Any, role: str = "") -> list[str]:
    search = {"tag:regrow:cluster": [cluster], "instance-state-name": ALIVE}
    if role:
        search["tag:regrow:role"] = [role]
    return listed(ec2, "describe_instances", "Reservations[].Instances[].InstanceId", search)
