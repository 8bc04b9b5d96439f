"""The IP addresses of a world. The settings of its machines and its network both use them."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network

VPC = IPv4Network("10.77.0.0/16")
ROUTER = IPv4Address("10.77.0.1")
AWS_ENDPOINT = IPv4Address("10.77.0.2")
API_BALANCER = IPv4Address("10.77.1.10")
FIRST_ADDRESS = 11
"""Instances do not get the first ten addresses of a subnet. These are for routers, endpoints and
load balancers.
"""
METADATA = IPv4Address("169.254.169.254")
LOOPBACK = "127.0.0.1"
LOOPBACK_VPC = IPv4Network("127.77.0.0/16")
"""The machines of a light world have these addresses, so that no packet leaves the host."""
KUBELET_PORT = 10250
FUNCTIONS_GID = 47077
"""The Unix group of the functions' processes, which tells their packets from all others."""


def vpc_of(address: IPv4Address) -> IPv4Network:
    """Return the addresses that a machine reaches without the router. Each VPC counts as a /16."""
    return IPv4Network((address, VPC.prefixlen), strict=False)


def pod_subnet(address: IPv4Address) -> IPv4Network | None:
    """Return the subnet that the world routes to a machine's pods.

    The pods of machine 10.77.x.y have addresses in 10.(200+x).y.0/24. A machine outside 10.77.0.0
    to 10.77.3.255 has no such subnet. Its cluster must install a pod network, as on EC2.
    """
    _, _, x, y = address.packed
    if address not in VPC or x > 3:
        return None
    return IPv4Network(f"10.{200 + x}.{y}.0/24")


def mac(address: IPv4Address) -> str:
    """Return the MAC address for an IP address.

    It is always the same, so that the ARP caches of other machines stay right when one restarts.
    """
    octets = [f"{byte:02x}" for byte in address.packed]
    return "02:00:" + ":".join(octets)
