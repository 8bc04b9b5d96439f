"""A cluster on vSphere without root: Kubernetes' own servers, and govmomi's simulator of vCenter.

Each VM has a Node of its name. The simulator has no vSphere HA, and runs no guests.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

import urllib3

from lab.building import modules
from lab.building import servers as server_programs
from lab.light.api import Object
from lab.light.servers import Ports, Servers, free_ports
from lab.machines.fake_nodes import node_of
from lab.network.plan import LOOPBACK
from lab.paths import WorldError
from lab.progress import Progress

USER = "regrow"
PASSWORD = "s3cret&<pass>"  # noqa: S105


@contextmanager
def api_server(folder: Path, progress: Progress) -> Iterator[Servers]:
    """Run etcd and the API server. The caller may start the other servers."""
    servers = Servers(server_programs.ensure(progress), folder, folder, Ports.free())
    try:
        servers.start("etcd")
        servers.start("kube-apiserver")
        servers.await_api()
        yield servers
    finally:
        servers.stop()


class Simulator:
    """The simulator's process. It serves with the certificate in `keys`, the API server's."""

    def __init__(self, keys: Path, progress: Progress, *, vms: int, hosts: int) -> None:
        self.ca_file = keys / "ca.crt"
        (self.port,) = free_ports(1)
        self.server = f"https://{LOOPBACK}:{self.port}"
        program = modules.compiled(modules.VCENTER, progress) / "vsphere"
        options = {"listen": f"{LOOPBACK}:{self.port}", "keys": keys, "vms": vms, "hosts": hosts}
        with (keys / "vcenter.log").open("ab") as log:
            self.process = subprocess.Popen(
                [program, *(f"-{name}={value}" for name, value in options.items())],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        if not self.process.stdout or self.process.stdout.readline() != b"up\n":
            raise WorldError(f"The simulator of vCenter has not started: see {keys}/vcenter.log.")
        self._pool = urllib3.PoolManager(ca_certs=str(self.ca_file), retries=False, timeout=60)
        self.set(password=PASSWORD)

    def stop(self) -> None:
        self.process.communicate()

    def set(self, **settings: object) -> None:
        """Change `password`, the `denied` privilege, or `notools`."""
        self._send("POST", "set", body=json.dumps(settings))

    def crash(self, name: str) -> None:
        """Power the VM off, without a user and without a shutdown."""
        self._send("POST", f"crash?vm={self.vms()[name]['id']}")

    def vms(self) -> dict[str, Object]:
        """Return `id`, `uuid`, `host`, `on` and `boots` of each VM, by the name of its Node."""
        vms = json.loads(self._send("GET", "state"))["vms"]
        return {f"vm-{name.rpartition('VM')[2]}": vm for name, vm in vms.items()}

    def calls(self) -> list[str]:
        """Return the methods that Regrow's user has called so far."""
        return list(json.loads(self._send("GET", "state"))["calls"])

    def boots(self) -> dict[str, str]:
        return {name: f"{name}-{len(vm['boots'])}" for name, vm in self.vms().items() if vm["on"]}

    def _send(self, method: str, path: str, **options: Any) -> bytes:
        answer = self._pool.request(method, f"{self.server}/lab/{path}", **options)
        if answer.status != 200:
            raise WorldError(f"The simulator of vCenter answers {answer.status} to {path}.")
        return answer.data


def vm_node(name: str, uuid: str, boot_id: str = "") -> Object:
    """Return the Node of a VM. `vm-0` is a control plane.

    Every second Node has a providerID. The others have only a systemUUID, with swapped bytes.
    """
    node = node_of(
        {
            "InstanceId": name,
            "InstanceType": "vsphere-vm",
            "Placement": {"AvailabilityZone": "dc1a"},
            "PrivateDnsName": name,
            "PrivateIpAddress": LOOPBACK,
        }
    )
    number = int(name.removeprefix("vm-"))
    node["spec"] = {} if number % 2 else {"providerID": f"vsphere://{uuid}"}
    if number == 0:
        role = "node-role.kubernetes.io/control-plane"
        node["metadata"]["labels"][role] = ""
        node["spec"]["taints"] = [{"key": role, "effect": "NoSchedule"}]
    swapped = str(UUID(bytes_le=UUID(uuid).bytes))
    node["status"]["nodeInfo"] |= {"systemUUID": swapped, "bootID": boot_id}
    return node
