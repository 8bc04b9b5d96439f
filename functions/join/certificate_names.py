"""The names and addresses that a machine may have in its serving certificate.

All of them come from EC2, never from the Node itself. The AWS cloud provider reports the same names
for a Node. IPv4 and IPv6 addresses are compared as bytes, because each address has only one such
form.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from ipaddress import ip_address

from functions.domain.objects.resources import Instance
from functions.join.pkcs10 import DNS_NAME, IP_ADDRESS, GeneralName

_LONGEST_SHOWN = 80
_REGION = re.compile(r"[a-z]+(?:-[a-z]+)+-\d+")
"""The region at the beginning of a zone's name.

A zone is named like us-east-1a, but also like us-west-2-lax-1a (EC2 user guide, "Regions and
Zones").
"""
_OTHER_NAMES = re.compile(
    r"kubernetes|localhost|(?:kubernetes|.*\.svc|.*\.cluster)\..*|.*\.svc|.*\.localhost"
)
"""Names that no machine has, because they belong to the API server, to services or to localhost."""


def names_of(instance: Instance, node_name: str) -> frozenset[GeneralName]:
    """Return all names and addresses that the machine's serving certificate may contain."""
    names = (node_name, instance.private_dns_name, instance.public_dns_name)
    addresses = (
        instance.address,
        instance.public_address,
        *instance.private_addresses,
        *instance.ipv6_addresses,
    )
    return _general_names(names, addresses)


def main_names_of(instance: Instance, node_name: str) -> frozenset[GeneralName]:
    """Return the names and addresses of which each certificate must have at least one.

    IPv6 addresses count too, because a machine may have no IPv4 address.
    """
    main_addresses = (instance.address, *instance.ipv6_addresses[:1])
    return _general_names((node_name,), main_addresses)


def belongs_to_node(node_name: str) -> bool:
    """Whether a certificate may contain this Node name, which Regrow did not choose."""
    return not _OTHER_NAMES.fullmatch(node_name)


def expected_private_names(instance: Instance) -> frozenset[GeneralName]:
    """Return the private DNS names that EC2 may still give to the machine.

    The result is empty if EC2 has already named the machine. The forms are those of the EC2 user
    guide, "EC2 instance hostnames and domains": by address or by instance id.
    """
    if instance.private_dns_name:
        return frozenset()
    hosts: list[str] = [instance.id]
    if instance.address:
        dashed_address = instance.address.replace(".", "-")
        hosts.append("ip-" + dashed_address)
    match = _REGION.match(instance.zone)
    region = match[0] if match else instance.zone
    domains = ("ec2.internal", f"{region}.compute.internal")
    names = [f"{host}.{domain}" for host in hosts for domain in domains]
    return _general_names(names, ())


def format_names(name: GeneralName) -> str:
    """Return one name or address for a message.

    An IP address has its usual form. Anything else is shortened, quoted and escaped, because the
    requester chose its bytes.
    """
    tag, content = name
    if tag == IP_ADDRESS and len(content) in (4, 16):
        return str(ip_address(content))
    literal = repr(content[:_LONGEST_SHOWN])
    return literal.removeprefix("b")


def _general_names(
    names: Iterable[str | None], addresses: Iterable[str | None]
) -> frozenset[GeneralName]:
    """Return the names and addresses, without those that are None or empty."""
    dns_names = {(DNS_NAME, name.encode()) for name in names if name}
    ip_addresses = {(IP_ADDRESS, ip_address(address).packed) for address in addresses if address}
    return frozenset(dns_names | ip_addresses)
