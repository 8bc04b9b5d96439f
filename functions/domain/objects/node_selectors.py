"""Match Nodes against a pod's selectors, or against the node affinity of a volume. Pure.

The rules are the scheduler's (Kubernetes, component-helpers, nodeaffinity).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

# The only field that `matchFields` accepts.
NAME_FIELD = "metadata.name"
HOSTNAME_LABEL = "kubernetes.io/hostname"
_INTEGER = re.compile(r"[+-]?[0-9]{1,19}")


@dataclass(frozen=True)
class Requirement:
    """One expression of a selector. Its key is a label, or NAME_FIELD."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def matches(self, name: str, labels: Mapping[str, str]) -> bool:
        """Return whether a Node meets it. An unknown operator matches no Node."""
        value = name if self.key == NAME_FIELD else labels.get(self.key)
        match self.operator, self.values:
            case "In", _:
                return value in self.values
            case "NotIn", _:
                return value not in self.values
            case "Exists", _:
                return value is not None
            case "DoesNotExist", _:
                return value is None
            case "Gt" | "Lt", (limit,) if value and all(map(_INTEGER.fullmatch, (value, limit))):
                return int(value) > int(limit) if self.operator == "Gt" else int(value) < int(limit)
        return False

    def __str__(self) -> str:
        if self.operator == "In":
            return f"{self.key}={'|'.join(self.values)}"
        return " ".join((self.key, self.operator, *self.values))


@dataclass(frozen=True)
class NodeSelector:
    """Admits a Node that meets all requirements of any one term. An empty term admits none."""

    terms: tuple[tuple[Requirement, ...], ...]

    @classmethod
    def of_labels(cls, labels: Mapping[str, str]) -> NodeSelector:
        return cls((tuple(Requirement(key, "In", (value,)) for key, value in labels.items()),))

    def admits(self, name: str, labels: Mapping[str, str]) -> bool:
        return any(term and all(one.matches(name, labels) for one in term) for term in self.terms)

    @property
    def values(self) -> set[str]:
        return {value for term in self.terms for one in term for value in one.values}

    @property
    def names_one_node(self) -> bool:
        """Return whether it asks for a single Node by its name or its host name."""
        return len(self.terms) == 1 and any(
            one.key in (NAME_FIELD, HOSTNAME_LABEL) and one.operator == "In"
            for one in self.terms[0]
            if len(one.values) == 1
        )

    def __str__(self) -> str:
        return " or ".join(", ".join(map(str, term)) for term in self.terms)
