"""What a pod needs from its Node and from its neighbours, as the scheduler reads it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from functions.domain.objects.node_selectors import Requirement

Resources = Mapping[str, int]
"""Amounts by the name of each resource, in thousandths of its unit."""
UNIT = 1000
PODS = "pods"
_ANY_ADDRESS = "0.0.0.0"  # noqa: S104
_GIB = 2**30


@dataclass(frozen=True)
class HostPort:
    port: int
    protocol: str = "TCP"
    address: str = _ANY_ADDRESS

    def conflicts_with(self, other: HostPort) -> bool:
        shares_address = self.address == other.address or _ANY_ADDRESS in (
            self.address,
            other.address,
        )
        return shares_address and (self.port, self.protocol) == (other.port, other.protocol)


@dataclass(frozen=True)
class AntiAffinity:
    """One required term. Without `namespaces`, it is about the pods of all namespaces."""

    topology_key: str
    selector: tuple[Requirement, ...]
    namespaces: frozenset[str] = frozenset()

    def selects(self, namespace: str, labels: Mapping[str, str]) -> bool:
        in_namespace = not self.namespaces or namespace in self.namespaces
        return in_namespace and all(one.matches("", labels) for one in self.selector)


def amount_text(resource: str, amount: int) -> str:
    """Return an amount without its resource, such as "1.2" or "0.5 GiB"."""
    is_bytes = resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-")
    number = max(0, amount) / UNIT
    return f"{number / _GIB:.3g} GiB" if is_bytes else f"{number:g}"


def request_text(resource: str, amount: int) -> str:
    """Return a request, such as "3 CPUs" or "2 GiB of memory"."""
    if resource == "cpu":
        return f"{amount_text(resource, amount)} CPU{'s' * (amount != UNIT)}"
    return f"{amount_text(resource, amount)} of {resource}"
