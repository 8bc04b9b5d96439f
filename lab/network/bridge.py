"""Build the network of a world.

One bridge stands for all VPCs. Each machine is connected to it by a cable, which is a veth pair.
The routes are those of a VPC's route table.
"""

from __future__ import annotations

import errno
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from pyroute2 import IPRoute, NetlinkError

from lab.linux import namespaces
from lab.network.plan import (
    API_BALANCER,
    AWS_ENDPOINT,
    METADATA,
    ROUTER,
    VPC,
    mac,
    pod_subnet,
    vpc_of,
)

BRIDGE = "rg0"
_BRIDGE_MAC = "02:00:0a:4d:00:01"
_LOCAL_TABLE = 255


class NetworkError(Exception):
    """A network interface that a change needs does not exist."""


def cable(instance_id: str) -> str:
    """Return the name of the interface that connects a machine to the bridge.

    The kernel allows 15 characters.
    """
    return f"m-{instance_id[-13:]}"


def build() -> None:
    """Make the bridge with its addresses, in the network namespace of the caller.

    The bridge has the addresses of the router, the AWS endpoint, the API load balancer and the
    metadata service. Forwarding is turned on, so that packets are routed to the pods.
    """
    with IPRoute() as ip:
        loopback = _index(ip, "lo")
        ip.link("set", index=loopback, state="up")
        # Give the bridge a fixed MAC address. Otherwise the address changes whenever a machine is
        # connected or disconnected.
        ip.link("add", ifname=BRIDGE, kind="bridge", address=_BRIDGE_MAC)
        bridge = _index(ip, BRIDGE)
        ip.link("set", index=bridge, state="up")
        for address in (ROUTER, AWS_ENDPOINT, API_BALANCER):
            ip.addr("add", index=bridge, address=str(address), prefixlen=VPC.prefixlen)
        ip.addr("add", index=bridge, address=str(METADATA), prefixlen=32)
    # This setting applies only to the current network namespace.
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def plug(instance_id: str, address: IPv4Address, pid: int) -> None:
    """Connect a machine to the bridge, and route the addresses of its pods to it.

    `pid` is a process in the network namespace of the machine. There, the other end of the cable is
    `eth0`. It gets `address`, and a default route to the world's router.
    """
    name = cable(instance_id)
    with IPRoute() as ip:
        peer = {"ifname": "eth0", "net_ns_pid": pid, "address": mac(address)}
        ip.link("add", ifname=name, kind="veth", peer=peer)
        cable_index = _index(ip, name)
        bridge_index = _index(ip, BRIDGE)
        ip.link("set", index=cable_index, master=bridge_index, state="up")
        # A VPC drops packets to a dead machine. Without this entry, the sender would get the error
        # "no route to host" as soon as ARP fails.
        ip.neigh(
            "replace",
            ifindex=bridge_index,
            dst=str(address),
            lladdr=mac(address),
            state="permanent",
        )
        if address not in VPC:
            ip.route("replace", dst=str(vpc_of(address)), oif=bridge_index, scope="link")
        if pods := pod_subnet(address):
            ip.route("replace", dst=str(pods), gateway=str(address))
    _run_in_network(pid, lambda: _configure(address))


def _configure(address: IPv4Address) -> None:
    """Set up a machine's interfaces and default route. The caller must be in its network."""
    with IPRoute() as ip:
        loopback = _index(ip, "lo")
        ip.link("set", index=loopback, state="up")
        card = _index(ip, "eth0")
        ip.addr("add", index=card, address=str(address), prefixlen=VPC.prefixlen)
        ip.link("set", index=card, state="up")
        if address not in VPC:
            ip.route("add", dst=f"{ROUTER}/32", oif=card, scope="link")
        ip.route("add", dst="default", gateway=str(ROUTER))


def unplug(instance_id: str, address: IPv4Address) -> None:
    """Remove the machine's cable and route, if they exist."""
    pods = pod_subnet(address)
    with IPRoute() as ip:
        name = cable(instance_id)
        for index in ip.link_lookup(ifname=name):
            try:
                ip.link("del", index=index)
            except NetlinkError as error:
                # The kernel removes the cable too, some time after the machine's last process.
                if error.code != errno.ENODEV:
                    raise
        if pods and ip.get_routes(family=socket.AF_INET, dst=str(pods)):
            ip.route("del", dst=str(pods))


def set_cable(instance_id: str, *, up: bool) -> None:
    """Connect or disconnect the machine. A disconnected machine can neither send nor receive."""
    with IPRoute() as ip:
        cable_index = _index(ip, cable(instance_id))
        state = "up" if up else "down"
        ip.link("set", index=cable_index, state=state)


@contextmanager
def answering_for(block: str) -> Iterator[None]:
    """Refuse connections to these addresses, as a live host does, instead of staying silent."""
    with IPRoute() as ip:
        route = {"dst": block, "oif": _index(ip, "lo"), "type": "local", "scope": "host"}
        ip.route("add", table=_LOCAL_TABLE, **route)
        try:
            yield
        finally:
            ip.route("del", table=_LOCAL_TABLE, **route)


def cables_with_carrier() -> set[str]:
    """A cable has no carrier if one of its ends is down, also that in the machine."""
    with IPRoute() as ip:
        return {
            one.get_attr("IFLA_IFNAME") for one in ip.get_links() if one.get_attr("IFLA_CARRIER")
        }


def _index(ip: Any, name: str) -> int:
    """Return the index of a network interface. Raise NetworkError if it does not exist."""
    indexes = list(ip.link_lookup(ifname=name))
    if not indexes:
        raise NetworkError(f"There is no network interface {name}.")
    return int(indexes[0])


def _run_in_network(pid: int, work: Callable[[], None]) -> None:
    """Run `work` in the network namespace of process `pid`.

    A new thread does it, because a thread stays in the namespace that it has entered. The caller
    waits for this thread, and gets any error that `work` raises.
    """
    failures: list[BaseException] = []

    def run() -> None:
        try:
            namespace = Path(f"/proc/{pid}/ns/net")
            namespaces.enter(namespace)
            work()
        except BaseException as error:
            failures.append(error)

    thread = threading.Thread(target=run, name=f"network of {pid}")
    thread.start()
    thread.join()
    if failures:
        raise failures[0]
