"""Waits for the network interfaces by which Lambda connects functions with a VPC."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from functions.domain.objects.printable import command_line
from regrow.aws import names
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.progress import Say
from regrow.deploy.packaging.chalice_project import FUNCTIONS, Network

WITHIN_S = 2700.0
"""Lambda usually releases the network interfaces of a deleted function within twenty minutes."""

_Place = tuple[str, frozenset[str]]
"""A subnet's id and the ids of security groups. Functions with equal pairs share an interface."""


def await_interfaces_gone(
    cluster: str, network: Network, session: Any, say: Say, within_s: float = WITHIN_S
) -> None:
    """Wait until Lambda has released the network interfaces of this cluster's deleted functions.

    Lambda needs the functions' roles for this, and the VPC cannot be deleted before. `network` is
    where the functions were. It is empty if an earlier run has deleted them.

    Functions with the same subnet and security groups share an interface (Lambda developer guide,
    "Hyperplane ENIs"). So this waits for none that another function uses. After `within_s` it
    names those that are left, because a user of them may be invisible to this login.
    """
    left = partial(_unused_interfaces, cluster, network, session)
    if not left():
        return
    event = "Lambda to release the functions' network interfaces"
    say(f"waiting for {event}, which may take twenty minutes")
    try:
        wait_for(event, lambda: not left() or None, say, within_s, longest_pause_s=10.0)
    except GaveUpError:
        region = ("--region", session.client("ec2").meta.region_name)
        delete = ("aws", "ec2", "delete-network-interface", *region, "--network-interface-id")
        commands = "".join(f"\n  {command_line(*delete, interface)}" for interface in left())
        say(
            "Lambda still has network interfaces, which keep their subnets and security groups "
            f"from being deleted. Once their status is `available`, run:{commands}"
        )


def _unused_interfaces(cluster: str, network: Network, session: Any) -> list[str]:
    """Only the description is left to go by if the network is no longer known.

    AWS does not document it. It has had the function's name with and without a suffix.
    """
    named = [f"AWS Lambda VPC ENI-{names.function(cluster, one.name)}" for one in FUNCTIONS]
    described = {"Name": "description", "Values": [*named, *(f"{name}-*" for name in named)]}
    found = _interfaces(session, described)
    if network.subnet_ids:
        in_subnets = _interfaces(session, {"Name": "subnet-id", "Values": list(network.subnet_ids)})
        found += [
            interface
            for interface in in_subnets
            if interface.get("InterfaceType") == "lambda"
            and _place_of(interface)[1] == frozenset(network.security_group_ids)
        ]
    in_use = _places_in_use(session.client("lambda")) if found else set()
    return sorted({one["NetworkInterfaceId"] for one in found if _place_of(one) not in in_use})


def _interfaces(session: Any, condition: Mapping[str, Any]) -> list[dict[str, Any]]:
    paginator = session.client("ec2").get_paginator("describe_network_interfaces")
    pages = paginator.paginate(Filters=[condition])
    return [interface for page in pages for interface in page["NetworkInterfaces"]]


def _places_in_use(functions: Any) -> set[_Place]:
    """A published version keeps its network, also after its function has moved."""
    pages = functions.get_paginator("list_functions").paginate(FunctionVersion="ALL")
    networks = [function.get("VpcConfig", {}) for page in pages for function in page["Functions"]]
    return {
        (subnet, frozenset(network.get("SecurityGroupIds", ())))
        for network in networks
        for subnet in network.get("SubnetIds", ())
    }


def _place_of(interface: Mapping[str, Any]) -> _Place:
    return interface["SubnetId"], frozenset(group["GroupId"] for group in interface["Groups"])
