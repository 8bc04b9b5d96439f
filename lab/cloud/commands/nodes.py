"""The machines that Run Command knows.

A machine is known when its agent has registered, for as long as EC2 has the instance.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

HEARTBEAT_S = 300.0
"""Time between two heartbeats of an agent (SSM Agent, `HealthFrequencyMinutes`)."""
LOST_AFTER_S = 2 * HEARTBEAT_S
"""After two missed heartbeats, the agent's status is `ConnectionLost`."""

VALID_STATES = ("pending", "running", "stopping", "stopped")
"""Run Command does not know instances in other states (Systems Manager API reference,
InvalidInstanceId).
"""

_REPORTED = (
    "AgentVersion",
    "PlatformType",
    "PlatformName",
    "PlatformVersion",
    "IPAddress",
    "ComputerName",
)
"""The fields of DescribeInstanceInformation that the agent itself reports."""


@dataclass(frozen=True)
class Node:
    """The last registration of an agent. `heartbeat_s` is a time of the monotonic clock."""

    instance_id: str
    heartbeat_s: float
    heartbeat_at: datetime
    information: dict[str, Any]

    def connected(self, now_s: float, second_s: float) -> bool:
        """Return whether the last heartbeat is younger than `LOST_AFTER_S`.

        `second_s` says how long one second of that limit lasts.
        """
        silent_s = now_s - self.heartbeat_s
        return silent_s < LOST_AFTER_S * second_s

    def described(self, connected: bool) -> dict[str, Any]:
        """Return the machine's entry in DescribeInstanceInformation."""
        reported = {name: self.information[name] for name in _REPORTED if name in self.information}
        return {
            "InstanceId": self.instance_id,
            "PingStatus": "Online" if connected else "ConnectionLost",
            "LastPingDateTime": self.heartbeat_at,
            "ResourceType": "EC2Instance",
            **reported,
        }
