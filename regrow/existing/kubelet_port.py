"""Find the security group rules that keep the functions from the kubelets' port.

The functions connect to it to find out whether the host of a silent kubelet is alive. Regrow never
changes a user's security groups, and only names the command.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

from regrow.deploy.packaging.chalice_project import Network

PORT = 10250
_IDS_IN_A_FILTER = 200
"""EC2 accepts no more values in one request."""


@dataclass(frozen=True, order=True)
class MissingRule:
    """A rule that `group` lacks about the members of `other`. `direction` is ingress or egress."""

    direction: str
    group: str
    other: str

    @property
    def command(self) -> tuple[str, ...]:
        permission = (
            f"IpProtocol=tcp,FromPort={PORT},ToPort={PORT},"
            f"UserIdGroupPairs=[{{GroupId={self.other}}}]"
        )
        action = f"authorize-security-group-{self.direction}"
        return ("aws", "ec2", action, "--group-id", self.group, "--ip-permissions", permission)


@dataclass(frozen=True)
class _End:
    """One end of a connection: its security groups, and the addresses of its subnet."""

    groups: tuple[str, ...]
    addresses: IPv4Network


def missing_rules(network: Network, instance_ids: Sequence[str], ec2: Any) -> list[MissingRule]:
    """Return the rules that functions in this network need to reach these instances.

    A rule with a prefix list counts as sufficient, because its addresses are not read.
    """
    placed = _placements(instance_ids, ec2)
    function_groups = tuple(sorted(network.security_group_ids))
    subnet_ids = {*network.subnet_ids, *(subnet for subnet, _ in placed)}
    subnets = ec2.describe_subnets(SubnetIds=sorted(subnet_ids))["Subnets"]
    addresses = {subnet["SubnetId"]: IPv4Network(subnet["CidrBlock"]) for subnet in subnets}
    group_ids = {*function_groups, *(group for _, groups in placed for group in groups)}
    described = ec2.describe_security_groups(GroupIds=sorted(group_ids))["SecurityGroups"]
    by_id = {group["GroupId"]: group for group in described}

    def allows(end: _End, rules: str, other: _End) -> bool:
        return any(_allows(rule, other) for group in end.groups for rule in by_id[group][rules])

    missing = set()
    for function_subnet in network.subnet_ids:
        function = _End(function_groups, addresses[function_subnet])
        for subnet, groups in placed:
            machine = _End(groups, addresses[subnet])
            if not allows(machine, "IpPermissions", function):
                missing.add(MissingRule("ingress", groups[0], function_groups[0]))
            if not allows(function, "IpPermissionsEgress", machine):
                missing.add(MissingRule("egress", function_groups[0], groups[0]))
    return sorted(missing)


def _placements(instance_ids: Sequence[str], ec2: Any) -> set[tuple[str, tuple[str, ...]]]:
    """Return each combination of a subnet and security groups that a running instance has."""
    instances: list[dict[str, Any]] = []
    paginator = ec2.get_paginator("describe_instances")
    for first in range(0, len(instance_ids), _IDS_IN_A_FILTER):
        ids = {"Name": "instance-id", "Values": instance_ids[first : first + _IDS_IN_A_FILTER]}
        instances += paginator.paginate(Filters=[ids]).search("Reservations[].Instances[]")
    return {
        (instance["SubnetId"], tuple(sorted(_ids(instance["SecurityGroups"]))))
        for instance in instances
        if instance["State"]["Name"] == "running" and instance["SecurityGroups"]
    }


def _allows(rule: dict[str, Any], other: _End) -> bool:
    protocol = rule["IpProtocol"]
    if protocol != "-1" and not (protocol == "tcp" and rule["FromPort"] <= PORT <= rule["ToPort"]):
        return False
    ranges = [IPv4Network(entry["CidrIp"], strict=False) for entry in rule["IpRanges"]]
    return (
        any(other.addresses.subnet_of(addresses) for addresses in ranges)
        or not _ids(rule["UserIdGroupPairs"]).isdisjoint(other.groups)
        or bool(rule["PrefixListIds"])
    )


def _ids(groups: Iterable[dict[str, Any]]) -> set[str]:
    return {group["GroupId"] for group in groups}
