"""Checks the addresses that the user gives to pods and to the API."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from functions.domain.objects.printable import quoted

SERVICES = IPv4Network("10.96.0.0/12")
"""The default addresses of services in kubeadm (ClusterConfiguration, serviceSubnet)."""
PRIVATE = (
    IPv4Network("10.0.0.0/8"),
    IPv4Network("172.16.0.0/12"),
    IPv4Network("192.168.0.0/16"),
    IPv4Network("100.64.0.0/10"),
    IPv4Network("198.18.0.0/15"),
    IPv4Network("240.0.0.0/4"),
)
"""Networks that the internet does not route: those of RFC 1918, 6598, 2544 and 1112."""


def wrong_addresses(
    cluster: Mapping[str, str],
    vpc_cidr: str | None = None,
    first_subnet: str | None = None,
    current: Mapping[str, str] | None = None,
) -> Iterator[str]:
    """Yield a message for each wrong address among the parameters of infra/cluster.

    `vpc_cidr` and `first_subnet` are CIDR blocks. Without them, check only what does not need them.
    An address that is missing or empty is not checked. Neither is the network of pods in the
    stack's `current` parameters, because a running cluster cannot give it up.
    """
    pods = cluster.get("PodCidr")
    is_kept = current is not None and pods == current.get("PodCidr")
    subnet = cluster.get("PodSubnet")
    if pods and pods != subnet and not is_kept and (wrong := _wrong_with_pods(pods, vpc_cidr)):
        yield f"pod_cidr is {quoted(pods)}; it must be {wrong}"
    if subnet and (wrong := _wrong_with_pods(subnet, vpc_cidr) or _wrong_with_size(subnet)):
        yield f"pod_network.cidr is {quoted(subnet)}; it must be {wrong}"
    elif subnet and pods and pods != subnet:
        yield f"pod_cidr is {quoted(pods)}; it must be {subnet}, as pod_network.cidr is"
    api = cluster.get("ApiAddress")
    if api and (wrong := _wrong_with_api(api, first_subnet)):
        yield f"api_address is {quoted(api)}; it must be {wrong}"


def nodes_in(pod_subnet: str) -> int:
    """Return how many Nodes get addresses for their pods. kubeadm gives each a /24."""
    return IPv4Network(pod_subnet).num_addresses // 256


def _wrong_with_size(pod_subnet: str) -> str | None:
    """kubeadm refuses more than 16 bits for the Nodes (ValidatePodSubnetNodeMask)."""
    network = IPv4Network(pod_subnet)
    if str(network) == pod_subnet and 8 <= network.prefixlen <= 22:
        return None
    return "a network from /8 to /22, because each Node takes a /24 of it"


def _wrong_with_api(address: str, first_subnet: str | None) -> str | None:
    """Return what `api_address` must be, or None if it is valid.

    AWS keeps the first four addresses of each subnet and the last one (Amazon VPC user guide,
    "Subnet CIDR blocks").
    """
    try:
        api = IPv4Address(address)
    except ValueError:
        return "an address such as 10.60.0.20"
    if first_subnet is None:
        return None
    subnet = IPv4Network(first_subnet)
    lowest = subnet[4]
    highest = subnet[-2]
    if lowest <= api <= highest:
        return None
    return f"from {lowest} to {highest}, in the first subnet"


def _wrong_with_pods(pod_cidr: str, vpc_cidr: str | None) -> str | None:
    """Return what `pod_cidr` must be, or None if it is valid.

    The network must be private, because its addresses may reach all ports of the machines. It must
    overlap neither the network of Services nor the VPC.
    """
    try:
        pods = IPv4Network(pod_cidr)
    except ValueError:
        return "a network such as 10.244.0.0/16"
    is_private = any(pods.subnet_of(private) for private in PRIVATE)
    if not is_private:
        return (
            "a private network such as 10.244.0.0/16, because its addresses may reach the machines"
        )
    if pods.overlaps(SERVICES):
        return f"outside {SERVICES}, where Kubernetes has its services"
    if vpc_cidr and pods.overlaps(IPv4Network(vpc_cidr)):
        return f"outside {vpc_cidr}, where the machines are"
    return None
