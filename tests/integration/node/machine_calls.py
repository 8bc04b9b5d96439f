"""What a machine needs for its calls to AWS."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable

from infra.node.base.machine import Machine
from infra.node.base.signing import Credentials

CREDENTIALS = Credentials("AKIDEXAMPLE", "secret", "session")
TOKEN = "abcdef.0123456789abcdef"
AUTHORITY = base64.b64encode(
    b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
).decode()


def bundle_for(machine: Machine, *, token: str = TOKEN, **changed: str) -> str:
    content = {
        "cluster": machine.cluster,
        "node_name": machine.node_name,
        "server": "https://10.77.0.10:6443",
    }
    return json.dumps({**content, "ca_data": AUTHORITY, "token": token, **changed})


class Pauses:
    """A fake clock that advances only when `sleep` is called. Each call runs the next event."""

    def __init__(self, *events: Callable[[], object]) -> None:
        self.now_s = 0.0
        self.waits = 0
        self._events = events

    def clock(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        if self.waits < len(self._events):
            self._events[self.waits]()
        self.waits += 1


def nothing() -> None:
    """Do nothing during a wait."""
