"""The interface between the simulated EC2 and its machines."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from typing import Protocol

POWERED_OFF = b"init: powered off\n"
"""A machine's console ends with this if its system has shut down, and not if its host has died."""


@dataclass(frozen=True)
class MachineSpec:
    """The machine that EC2 needs for an instance.

    `role_hint` is the `regrow:role` tag of the group and is only shown, for example in logs.
    `on_paper` asks for a fake machine (see fake_machines.py).

    The last three fields are for images with other programs than the world's own. `code` is another
    checkout of Regrow. `programs` is the directory with the programs of the version `kubernetes`.
    """

    instance_id: str
    address: IPv4Address
    hostname: str
    subnet: IPv4Network
    role_hint: str = ""
    on_paper: bool = False
    code: str = ""
    programs: str = ""
    kubernetes: str = ""
    disk: str = ""
    """The directory with the files of the machine's image. Such a machine sees no checkout."""
    plain: bool = False
    """Whether its image has `PLAIN_TAG`."""
    system: str = ""
    """Directories that replace the host's root, as an overlay's `lowerdir`. They have systemd."""


class Hardware(Protocol):
    """Switches machines on and off.

    The caller makes one call at a time for each machine. Only `kill` may interrupt a `shutdown`.
    """

    def start(self, spec: MachineSpec) -> None:
        """Start the machine, and return when its first process runs.

        A machine that was stopped still has its disk.
        """

    def kill(self, instance_id: str) -> None:
        """Kill all processes of the machine, and wait for their end.

        It is not an error if the machine does not run.
        """

    def shutdown(self, instance_id: str, grace_s: float) -> None:
        """Shut the operating system down. Kill the machine if that takes longer than `grace_s`.

        Return when none of its processes runs.
        """

    def reboot(self, instance_id: str, grace_s: float) -> None:
        """Shut the machine down and start it again, with the same disk and address."""

    def remove(self, instance_id: str) -> None:
        """Delete the machine's disk. Kill the machine first if it runs."""

    def console(self, instance_id: str, most_bytes: int) -> bytes:
        """Return the end of the machine's console output.

        The output has all boots of the machine and stays when the machine is removed.
        """

    def cut(self, instance_id: str) -> None:
        """Disconnect the machine's network.

        `mend`, or a stop and a start, connects it again. A reboot does not.
        """

    def mend(self, instance_id: str) -> None:
        """Connect the machine's network again."""

    def running(self) -> frozenset[str]:
        """Return the machines whose first process runs."""

    def reachable(self) -> frozenset[str]:
        """Return the running machines that are connected to the network."""
