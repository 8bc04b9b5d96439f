"""moto's instances and subnets, extended for the real machines behind them."""

from __future__ import annotations

import ipaddress
import time
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from moto.core.utils import utcnow
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models.elastic_network_interfaces import NetworkInterface
from moto.ec2.models.instances import Instance, InstanceState, StateReason
from moto.ec2.models.subnets import Subnet

from lab.cloud.lag import described_as_of_s
from lab.network.plan import FIRST_ADDRESS

STATE_CODES = {
    "pending": 0,
    "running": 16,
    "shutting-down": 32,
    "terminated": 48,
    "stopping": 64,
    "stopped": 80,
}
"""The number that the API shows beside the name of each state."""


@dataclass(frozen=True)
class Check:
    """The result of one EC2 status check.

    `outcome` is `ok`, `impaired`, `initializing` or `not-applicable`. `since` is the time when the
    check became impaired.
    """

    outcome: str
    since: datetime | None = None

    def described(self) -> dict[str, Any]:
        """Return the check's entry in DescribeInstanceStatus."""
        if self.outcome == "not-applicable":
            return {"Status": self.outcome}
        detail_statuses = {"ok": "passed", "impaired": "failed"}
        result = detail_statuses.get(self.outcome, self.outcome)
        detail: dict[str, Any] = {"Name": "reachability", "Status": result}
        if self.since:
            detail["ImpairedSince"] = self.since
        return {"Status": self.outcome, "Details": [detail]}


@dataclass(frozen=True)
class Checks:
    """The results of an instance's three status checks."""

    instance: Check
    system: Check
    attached_ebs: Check


class MachineInstance(Instance):
    """An instance with a real machine.

    It begins as `pending`, has status checks, and gives up its address when it is terminated.
    """

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self._states: list[tuple[float, InstanceState]] = []
        super().__init__(*arguments, **keywords)
        self._states = [(time.monotonic(), InstanceState("pending", STATE_CODES["pending"]))]
        self.running_since: float | None = None
        """The `time.monotonic()` when the instance began to run, or None in any other state."""
        self.spot_instance_request_id: str | None = None

    @property
    def _state(self) -> InstanceState:
        return self.described_state or self._states[0][1]

    @_state.setter
    def _state(self, state: InstanceState) -> None:
        self._states.append((time.monotonic(), state))

    @property
    def described_state(self) -> InstanceState | None:
        """The state that the current request sees. It is None if it sees no instance yet."""
        as_of_s = described_as_of_s.get()
        seen = (one for at_s, one in reversed(self._states) if as_of_s is None or at_s <= as_of_s)
        return next(seen, None)

    @staticmethod
    def of(instance: Instance) -> MachineInstance:
        """Return moto's instance as one of this class. The extension must be installed first."""
        if not isinstance(instance, MachineInstance):
            raise TypeError(f"{instance.id} was made before the EC2 extension was installed.")
        return instance

    def move(self, state: str, reason: StateReason | None = None) -> None:
        """Change the state. DescribeInstances shows `reason` as the reason for the new state.

        `pending` and `running` clear the reason. Without a `reason`, `shutting-down` and `stopping`
        count as a user's request, and the other states keep the previous reason.
        """
        self._state = InstanceState(state, STATE_CODES[state])
        if state == "running":
            self.running_since = time.monotonic()
        else:
            self.running_since = None
        if state in ("pending", "running"):
            self._reason = ""
            self.state_reason = StateReason()
        elif reason is not None:
            self.state_reason = reason
            self._reason = reason.message
        elif state in ("shutting-down", "stopping"):
            now = utcnow().strftime("%Y-%m-%d %H:%M:%S GMT")
            self._reason = f"User initiated ({now})"
            code = "Client.UserInitiatedShutdown"
            self.state_reason = StateReason(f"{code}: User initiated shutdown", code)

    def add_block_device(self, size: int, device: str, *arguments: Any, **named: Any) -> None:
        """moto would leave its default root volume behind if a template names the same device."""
        if default := self.block_device_mapping.get(device):
            self.ec2_backend.detach_volume(default.volume_id, self.id, device)
            self.ec2_backend.delete_volume(default.volume_id)
        super().add_block_device(size, device, *arguments, **named)

    def release(self) -> None:
        """Free the address, the network interfaces and the volumes of a terminated instance."""
        if self.subnet_id:
            subnet = self.ec2_backend.get_subnet(self.subnet_id)
            for address in self._private_ips:
                subnet.del_subnet_ip(address)
        for interface in self.nics.values():
            interface.stop()
            self.ec2_backend.delete_network_interface(interface.id)
        self._private_ips.clear()
        self.nics.clear()
        self._subnet_id = None
        self.teardown_defaults()

    def delete(self, account_id: str, region: str) -> None:  # noqa: ARG002 - moto's arguments
        """Terminate the instance of a stack, and wait until it has left its subnet."""
        if self.state != "terminated":
            self.ec2_backend.terminate_instances([self.id])
            self.await_end_of("shutting-down")

    def await_end_of(self, state: str) -> None:
        """Wait while the instance is in this state. boto3 waits only a minute for an answer."""
        deadline = time.monotonic() + 50.0
        while self.state == state and time.monotonic() < deadline:
            time.sleep(0.05)

    @property
    def private_ip(self) -> str | None:
        """Return the address of the first network interface, or None after the termination."""
        # Read the interface once, because another thread may remove it at any moment.
        first = self.nics.get(0)
        return first.private_ip_address if first else None

    @property
    def private_ip_address(self) -> str | None:
        return self.private_ip

    @property
    def private_dns_name(self) -> str:
        """Return a name such as `ip-10-0-0-11.ec2.internal`, or "" without an address."""
        address = self.private_ip
        if not address:
            return ""
        dashed_address = address.replace(".", "-")
        return f"ip-{dashed_address}.ec2.internal"

    @property
    def public_ip(self) -> str | None:
        """Return the public address of the first network interface, or None if there is none."""
        first = self.nics.get(0)
        return first.public_ip if first else None

    @property
    def public_ip_address(self) -> str | None:
        return self.public_ip

    @property
    def network_interfaces(self) -> list[NetworkInterface]:
        return list(self.nics.values())

    @property
    def events(self) -> list[dict[str, Any]]:
        """Return the scheduled events, including past ones, as in DescribeInstanceStatus."""
        return list(self.ec2_backend.maintenance.events_of(self.id))

    @property
    def checks(self) -> Checks:
        """Return the current results of the status checks."""
        checks: Checks = self.ec2_backend.status_checks.of(self)
        return checks


class MachineSubnet(Subnet):
    """Assign addresses in order.

    A free address is assigned again only after all others had their turn.
    """

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self._next_index = 0
        """Where the search for a free address continues, counted from `FIRST_ADDRESS`."""

    def get_available_subnet_ip(self, instance: Instance) -> str:
        """Reserve the next free address for the instance, and return it.

        Raise EC2's error InsufficientFreeAddressesInSubnet if the subnet is full.
        """
        first = self.cidr.network_address + FIRST_ADDRESS
        count = self.cidr.num_addresses - FIRST_ADDRESS - 1
        for _ in range(count):
            address = str(first + self._next_index)
            self._next_index = (self._next_index + 1) % count
            if address not in self._subnet_ips:
                self._subnet_ips[address] = instance
                return address
        raise EC2ClientError(
            "InsufficientFreeAddressesInSubnet",
            f"There are not enough free addresses in subnet '{self.id}' to satisfy the requested "
            "number of instances.",
        )

    def request_ip(self, ip: str, instance: Instance) -> None:
        """Reserve this address. Raise EC2's error if it is in use or outside the subnet."""
        if ipaddress.ip_address(ip) not in self.cidr:
            raise EC2ClientError(
                "InvalidParameterValue", f"Address {ip} is not within the subnet's address range"
            )
        if ip in self._subnet_ips:
            raise EC2ClientError("InvalidIPAddress.InUse", f"Address {ip} is in use.")
        super().request_ip(ip, instance)

    def hold(self, interface: NetworkInterface) -> None:
        """Reserve the address of an interface, unless an instance already holds it."""
        if interface.private_ip_address:
            self._subnet_ips.setdefault(interface.private_ip_address, interface)

    def give_back(self, interface: NetworkInterface) -> None:
        """Free the address of an interface, but only if the interface itself holds it."""
        address = interface.private_ip_address
        if address and self._subnet_ips.get(address) is interface:
            self.del_subnet_ip(address)
