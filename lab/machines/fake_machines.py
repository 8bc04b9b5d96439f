"""Fake machines, which only the simulated AWS knows. They run no processes.

So a cluster can have more machines than the host can run. EC2, Auto Scaling and their events treat
a fake machine like any other. The drill that needs it makes its Node object. An instance gets a
fake machine if its request has the tag `ON_PAPER_TAG`.
"""

from __future__ import annotations

from threading import Lock

from lab.machines.hardware import Hardware, MachineSpec

ON_PAPER_TAG = "regrow-local:on-paper"


class FakeMachines:
    """Hardware that only remembers the state of fake machines.

    Calls for other machines go to the real hardware. `Hardware` describes the methods. A fake
    machine switches off at once, has no console output, and ignores a reboot.
    """

    def __init__(self, real: Hardware) -> None:
        self._real = real
        self._fake: set[str] = set()
        """The IDs of all fake machines that were ever started, even of removed ones."""
        self._on: set[str] = set()
        """The IDs of the fake machines that run."""
        self._cut: set[str] = set()
        """The IDs of the fake machines whose network is cut. A start connects it again."""
        self._lock = Lock()

    def start(self, spec: MachineSpec) -> None:
        """Start a machine. `spec.on_paper` makes it fake for all later calls with its ID."""
        if not spec.on_paper:
            self._real.start(spec)
            return
        with self._lock:
            self._fake.add(spec.instance_id)
            self._on.add(spec.instance_id)
            self._cut.discard(spec.instance_id)

    def kill(self, instance_id: str) -> None:
        if not self._switch_off(instance_id):
            self._real.kill(instance_id)

    def shutdown(self, instance_id: str, grace_s: float) -> None:
        if not self._switch_off(instance_id):
            self._real.shutdown(instance_id, grace_s)

    def reboot(self, instance_id: str, grace_s: float) -> None:
        if instance_id not in self._fake:
            self._real.reboot(instance_id, grace_s)

    def remove(self, instance_id: str) -> None:
        if not self._switch_off(instance_id):
            self._real.remove(instance_id)

    def console(self, instance_id: str, most_bytes: int) -> bytes:
        if instance_id in self._fake:
            return b""
        return self._real.console(instance_id, most_bytes)

    def cut(self, instance_id: str) -> None:
        if instance_id not in self._fake:
            self._real.cut(instance_id)
            return
        with self._lock:
            self._cut.add(instance_id)

    def mend(self, instance_id: str) -> None:
        if instance_id not in self._fake:
            self._real.mend(instance_id)
            return
        with self._lock:
            self._cut.discard(instance_id)

    def running(self) -> frozenset[str]:
        with self._lock:
            return self._real.running() | self._on

    def reachable(self) -> frozenset[str]:
        with self._lock:
            connected_fakes = self._on - self._cut
            return self._real.reachable() | connected_fakes

    def _switch_off(self, instance_id: str) -> bool:
        """Switch a fake machine off. Return False if the machine is not fake."""
        with self._lock:
            self._on.discard(instance_id)
            return instance_id in self._fake
