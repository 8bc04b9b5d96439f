"""The machines of a light world. They run no processes, and `kubelets` acts in their name."""

from __future__ import annotations

import logging
import socket
import threading
from contextlib import ExitStack
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from uuid import uuid4

from lab.machines.hardware import MachineSpec
from lab.network.plan import KUBELET_PORT

log = logging.getLogger(__name__)

KUBELET_STOPPED = "lab.regrow.dev/kubelet-stopped"
"""While its Node has this annotation, a kubelet does nothing. Its host still answers."""


@dataclass(frozen=True)
class _Machine:
    address: IPv4Address
    boot_id: str
    is_on: bool = True
    is_cut: bool = False


class PlayedMachines:
    """`Hardware` describes the methods. A machine boots and ends at once, and has no console.

    The kubelet's port of a live machine refuses connections, which Regrow takes as an answer. That
    of a dead or cut machine is silent, as in a VPC.
    """

    def __init__(self) -> None:
        self._machines: dict[str, _Machine] = {}
        self._silent_ports: dict[str, ExitStack] = {}
        self._lock = threading.RLock()

    def boots(self) -> dict[str, str]:
        """Return the boot ID of each machine that reaches the network."""
        with self._lock:
            machines = self._machines.items()
            return {name: one.boot_id for name, one in machines if one.is_on and not one.is_cut}

    def start(self, spec: MachineSpec) -> None:
        with self._lock:
            self._machines[spec.instance_id] = _Machine(spec.address, str(uuid4()))
            self._set_silence(spec.instance_id)

    def kill(self, instance_id: str) -> None:
        with self._lock:
            if machine := self._machines.get(instance_id):
                self._machines[instance_id] = replace(machine, is_on=False)
                self._set_silence(instance_id)

    def shutdown(self, instance_id: str, grace_s: float) -> None:  # noqa: ARG002
        self.kill(instance_id)

    def reboot(self, instance_id: str, grace_s: float) -> None:  # noqa: ARG002
        with self._lock:
            self._machines[instance_id] = replace(self._machines[instance_id], boot_id=str(uuid4()))

    def remove(self, instance_id: str) -> None:
        with self._lock:
            self._machines.pop(instance_id, None)
            self._set_silence(instance_id)

    def console(self, instance_id: str, most_bytes: int) -> bytes:  # noqa: ARG002
        return b""

    def cut(self, instance_id: str) -> None:
        self._connect(instance_id, is_cut=True)

    def mend(self, instance_id: str) -> None:
        self._connect(instance_id, is_cut=False)

    def running(self) -> frozenset[str]:
        with self._lock:
            return frozenset(name for name, machine in self._machines.items() if machine.is_on)

    def reachable(self) -> frozenset[str]:
        return frozenset(self.boots())

    def _connect(self, instance_id: str, *, is_cut: bool) -> None:
        with self._lock:
            self._machines[instance_id] = replace(self._machines[instance_id], is_cut=is_cut)
            self._set_silence(instance_id)

    def _set_silence(self, instance_id: str) -> None:
        machine = self._machines.get(instance_id)
        if machine is None or (machine.is_on and not machine.is_cut):
            self._silent_ports.pop(instance_id, ExitStack()).close()
        elif instance_id not in self._silent_ports:
            try:
                self._silent_ports[instance_id] = _silent_port(machine.address)
            except OSError as error:
                log.warning("%s cannot fall silent at %s: %s", instance_id, machine.address, error)


def _silent_port(address: IPv4Address) -> ExitStack:
    """Listen with a full backlog. Linux then drops each further SYN without an answer."""
    with ExitStack() as sockets:
        place = (str(address), KUBELET_PORT)
        sockets.enter_context(socket.create_server(place, backlog=0))
        sockets.enter_context(socket.create_connection(place, timeout=1))
        return sockets.pop_all()
