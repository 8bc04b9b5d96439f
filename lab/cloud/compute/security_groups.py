"""Apply security groups to the functions' connections to the kubelet's port of each machine.

The function's groups must let a connection out, and the instance's groups must let it in. Otherwise
its packets are dropped. No other traffic is checked. All functions share one address here, so they
reach a machine if any of them may.

Source: VPC user guide, "Security group rules".
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

from moto.ec2.models import ec2_backends

from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.functions.deployed import lambda_backend
from lab.network import firewall
from lab.network.plan import KUBELET_PORT

log = logging.getLogger(__name__)

_UPDATE_PERIOD_S = 1.0


@dataclass(frozen=True)
class _End:
    """One end of a connection: the IDs of its security groups, and the addresses it may have."""

    groups: frozenset[str]
    addresses: IPv4Network


class SecurityGroups:
    """Keeps the firewall of the world in line with the rules. A change applies within a second."""

    def __init__(self) -> None:
        self._blocked: set[IPv4Network] = set()
        self._stopping = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._follow, name="security groups", daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def _follow(self) -> None:
        while not self._stopping.wait(_UPDATE_PERIOD_S):
            try:
                self._apply(blocked_addresses())
            except Exception:
                log.exception("The security groups were not applied; next try in a second")

    def _apply(self, blocked: set[IPv4Network]) -> None:
        for address in blocked - self._blocked:
            firewall.drop(f"to {address}", firewall.Packets(None, address, KUBELET_PORT))
            self._blocked.add(address)
        for address in self._blocked - blocked:
            firewall.let_pass(f"to {address}")
            self._blocked.remove(address)


def blocked_addresses() -> set[IPv4Network]:
    """Return the addresses of the instances whose kubelet no function may reach."""
    ec2 = ec2_backends[ACCOUNT][REGION]
    networks = [function.vpc_config or {} for function in lambda_backend().list_functions()]
    if not networks:
        return set()
    callers = {
        _End(frozenset(network["SecurityGroupIds"]), IPv4Network(ec2.get_subnet(subnet).cidr_block))
        for network in networks
        for subnet in network.get("SubnetIds", ())
    }
    machines = {
        _End(frozenset(group.id for group in instance.security_groups), IPv4Network(address))
        for instance in ec2.all_instances()
        if (address := instance.private_ip)
    }
    return {
        machine.addresses
        for machine in machines
        if not any(_may_connect(ec2, caller, machine) for caller in callers)
    }


def _may_connect(ec2: Any, caller: _End, machine: _End) -> bool:
    def groups_of(end: _End) -> Iterable[Any]:
        return filter(None, map(ec2.get_security_group_from_id, end.groups))

    outbound = (rule for group in groups_of(caller) for rule in group.egress_rules)
    inbound = (rule for group in groups_of(machine) for rule in group.ingress_rules)
    may_leave = any(_allows(rule, machine) for rule in outbound)
    return may_leave and any(_allows(rule, caller) for rule in inbound)


def _allows(rule: Any, other: _End) -> bool:
    has_port = rule.ip_protocol == "-1" or (
        rule.ip_protocol == "tcp" and rule.from_port <= KUBELET_PORT <= rule.to_port
    )
    if rule.cidr_ipv4:
        return has_port and other.addresses.subnet_of(IPv4Network(rule.cidr_ipv4, strict=False))
    return has_port and rule.source_group.get("GroupId") in other.groups
