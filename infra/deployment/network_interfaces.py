"""Waits for the network interfaces by which Lambda connects functions with a VPC."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from infra.deployment.chalice_project import FUNCTIONS, Project
from infra.deployment.errors import DeploymentError

WITHIN_S = 2700.0
"""Lambda usually releases the network interfaces of a deleted function within twenty minutes."""

_Network = tuple[str, frozenset[str]]
"""A subnet's id and the ids of security groups. Functions with equal pairs share an interface."""


def await_interfaces_gone(project: Project, session: Any, say: Callable[[str], None]) -> None:
    """Wait until Lambda has released the network interfaces of this cluster's deleted functions.

    Lambda needs the functions' roles for this. The security group cannot be deleted before. The
    interfaces are found by name, because an earlier run may have deleted the functions.

    Functions with the same subnet and security groups share an interface, which is named after one
    of them (Lambda developer guide, "Hyperplane ENIs"). So an interface may stay for other
    functions, and this does not wait for it.

    Raises DeploymentError if other interfaces are still there after WITHIN_S.
    """
    ec2 = session.client("ec2")
    deadline = time.monotonic() + WITHIN_S
    has_reported = False
    names = [project.function_name(function.name) for function in FUNCTIONS]
    patterns = [f"AWS Lambda VPC ENI-{name}-*" for name in names]
    of_functions = [{"Name": "description", "Values": patterns}]
    while interfaces := ec2.describe_network_interfaces(Filters=of_functions)["NetworkInterfaces"]:
        networks = _networks_in_use(session.client("lambda"))
        all_are_shared = all(_network_of(interface) in networks for interface in interfaces)
        if all_are_shared:
            return
        if not has_reported:
            say(
                "waiting until Lambda releases the functions' network interfaces, which may "
                "take twenty minutes"
            )
            has_reported = True
        if time.monotonic() >= deadline:
            raise DeploymentError(
                "Lambda still has network interfaces of the functions; run this again when they "
                "are gone"
            )
        time.sleep(10.0)


def _networks_in_use(functions: Any) -> set[_Network]:
    """Return each subnet of a function in this account, with the function's security groups."""
    pages = functions.get_paginator("list_functions").paginate()
    described = []
    for page in pages:
        described.extend(page["Functions"])
    in_use = set()
    for function in described:
        network = function.get("VpcConfig", {})
        security_groups = frozenset(network.get("SecurityGroupIds", ()))
        for subnet in network.get("SubnetIds", ()):
            in_use.add((subnet, security_groups))
    return in_use


def _network_of(interface: Mapping[str, Any]) -> _Network:
    """Return the interface's subnet and security groups, in the form of `_networks_in_use`."""
    groups = frozenset(group["GroupId"] for group in interface["Groups"])
    return interface["SubnetId"], groups
