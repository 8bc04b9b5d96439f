"""The part of a function that can change without its code."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.settings import API_CA


@dataclass(frozen=True)
class Configuration:
    variables: Mapping[str, str]
    role: str = ""
    memory_mib: int = 0
    timeout_s: int = 0
    network: Network = field(default_factory=Network)

    @classmethod
    def of(cls, described: Mapping[str, Any]) -> Configuration:
        """Read Lambda's description of a function."""
        vpc = described.get("VpcConfig", {})
        return cls(
            described.get("Environment", {}).get("Variables", {}),
            described.get("Role", ""),
            described.get("MemorySize", 0),
            described.get("Timeout", 0),
            Network(tuple(vpc.get("SubnetIds", ())), tuple(vpc.get("SecurityGroupIds", ()))),
        )

    @classmethod
    def in_stage(cls, stage: Mapping[str, Any], function: str) -> Configuration:
        """Read chalice's configuration of a function, by its short name."""
        entry = stage["lambda_functions"][function]
        return cls(
            stage["environment_variables"],
            entry["iam_role_arn"],
            entry["lambda_memory_size"],
            entry["lambda_timeout"],
            Network(tuple(entry.get("subnet_ids", ())), tuple(entry.get("security_group_ids", ()))),
        )

    def as_texts(self) -> dict[str, str]:
        """Return the values as a plan shows them. The order of ids does not count."""
        # A variable that somebody else has added may be a secret, and plans end up in CI logs.
        others = [name for name in self.variables if not name.startswith("REGROW_")]
        texts = {
            **self.variables,
            **dict.fromkeys(others, "(hidden)"),
            "role": self.role,
            "memory": f"{self.memory_mib} MiB" if self.memory_mib else "",
            "timeout": f"{self.timeout_s} s" if self.timeout_s else "",
            "subnets": ", ".join(sorted(self.network.subnet_ids)),
            "security groups": ", ".join(sorted(self.network.security_group_ids)),
        }
        if authority := texts.get(API_CA):
            texts[API_CA] = f"sha256 {sha256(authority.encode()).hexdigest()[:12]}"
        return texts

    def update_to(self, wanted: Configuration) -> dict[str, Any]:
        """Return the arguments of UpdateFunctionConfiguration for the values that differ."""
        present = self._arguments()
        return {
            name: value for name, value in wanted._arguments().items() if value != present[name]
        }

    def _arguments(self) -> dict[str, Any]:
        return {
            "Environment": {"Variables": dict(self.variables)},
            "Role": self.role,
            "MemorySize": self.memory_mib,
            "Timeout": self.timeout_s,
            "VpcConfig": {
                "SubnetIds": sorted(self.network.subnet_ids),
                "SecurityGroupIds": sorted(self.network.security_group_ids),
            },
        }
