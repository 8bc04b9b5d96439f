"""Judge the address at which the functions reach the Kubernetes API. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from urllib.parse import urlsplit

from functions.domain.resources import Node


def api_address_warnings(url: str, nodes: Iterable[Node]) -> list[str]:
    """Warn if the URL leads to only one of several control planes. Names are not resolved."""
    host = urlsplit(url).hostname or ""
    planes = [node for node in nodes if node.control_plane]
    owners = [node.name for node in planes if host in map(str.lower, node.addresses)]
    if len(planes) < 2 or len(owners) != 1:
        return []
    return [
        f"The API's address {url} belongs to one control plane, {owners[0]}. If that machine "
        "fails and the address does not move, Regrow cannot read the cluster and heals nothing."
    ]
