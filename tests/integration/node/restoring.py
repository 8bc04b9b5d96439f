"""A control plane in a folder: real etcd and its tools, under a small kubelet.

The code under test finds processes by the folder in their arguments, so it sees no others.
"""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from infra.node.base import processes
from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.machine import Image, Machine
from infra.node.base.metadata import Identity
from infra.node.base.retrying import retry_until
from infra.node.base.static_pods import CLIENTS, StaticPods
from infra.node.calls.machine_services import MachineServices
from infra.node.etcd_data.etcd_members import Etcd
from infra.node.etcd_data.restore import Restore
from infra.node.etcd_data.restore_record import RecordFile, Request
from infra.node.etcd_data.restored_etcd import KUBE_SYSTEM
from infra.node.etcd_data.stored_snapshot import ROOT_CA
from infra.node.joining.replacement import Replacement
from tests.integration.node.etcd_members import new_url

MACHINE = Machine(Identity("i-1", "us-east-1a", "us-east-1", "127.0.0.1"), Image(), "drill", "a:1")
CHANGES = {"os.rename", "os.rmdir", "os.kill", "shutil.rmtree", "subprocess.Popen"}
"""The audit events of Python at which a worker can be killed."""
KILLED = 9


@dataclass(frozen=True)
class Services(MachineServices):
    """The worker is not started, so that each test runs it where it wants."""

    run_pods: Callable[[], None] = field(kw_only=True)
    programs: Callable[[], set[str]] = field(kw_only=True)

    def start_worker(self) -> None:
        return

    def restart_kubelet(self) -> None:
        self.run_pods()

    def require_api_server(self) -> None:
        self.run_pods()
        if "kube-apiserver" not in self.programs():
            raise NodeError("there is no API server")


@dataclass(frozen=True)
class Joined(Replacement):
    joined: bool = True

    def has_joined(self) -> bool:
        return self.joined

    def is_unfinished(self) -> bool:
        return False


class Plane:
    def __init__(self, root: Path, pki: Path, api: Api) -> None:
        self.root = root
        self.pods = StaticPods(root / "etc/kubernetes", root / "var/lib/etcd")
        shutil.copytree(pki, self.pods.pki / "etcd")
        shutil.copy(pki / "healthcheck-client.key", self.pods.pki / "etcd/peer.key")
        shutil.copy(pki / "ca.crt", self.pods.pki)
        self.client_url, self.peer_url = new_url(), new_url()
        self.etcd = Etcd(self.client_url, pki)
        self.children: list[subprocess.Popen[bytes]] = []
        self.restore = Restore(
            RecordFile(root / "state/restore.json", root / "run"),
            self.pods,
            lambda: self.etcd,
            Services(
                str(root / "boot.py"),
                root / "each-boot",
                self.pods.folder,
                run_pods=self.run_pods,
                programs=self.programs,
            ),
            Joined(self.pods, lambda: (MACHINE, api), tagged_within_s=0),
        )

    def install(self, members: list[Plane]) -> None:
        """Write the manifests as kubeadm does, and start the pods."""
        pki = self.pods.pki / "etcd"
        flags = {
            "name": self.root.name,
            "data-dir": self.pods.default_data,
            "initial-cluster": ",".join(f"{one.root.name}={one.peer_url}" for one in members),
            "listen-client-urls": self.client_url,
            "advertise-client-urls": self.client_url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "trusted-ca-file": pki / "ca.crt",
            "cert-file": pki / "healthcheck-client.crt",
            "key-file": pki / "healthcheck-client.key",
            "peer-trusted-ca-file": pki / "ca.crt",
            "peer-cert-file": pki / "healthcheck-client.crt",
            "peer-key-file": pki / "peer.key",
            "unsafe-no-fsync": "true",
        }
        client = [
            "-c",
            "read line",
            f"--client-ca-file={pki}/ca.crt",
            "--advertise-address=127.0.0.1",
        ]
        commands = {
            "etcd": [f"--{name}={value}" for name, value in flags.items()],
            **dict.fromkeys(CLIENTS, client),
        }
        (self.pods.folder / "manifests").mkdir()
        for name, words in commands.items():
            text = "".join(f"    - {word}\n" for word in [name, *words])
            text += f"    image: registry.k8s.io/{name}:1\n"
            (self.pods.folder / "manifests" / f"{name}.yaml").write_text(text)
        self.run_pods()

    def fill(self) -> None:
        """Write what every Kubernetes cluster has, and one key of a user."""
        retry_until(self.etcd.confirmed, 120)
        self.put(KUBE_SYSTEM, "k8s")
        self.put(ROOT_CA, "k8s" + (self.pods.pki / "ca.crt").read_text())
        self.put("written", "before")
        # For up to 100 ms, a write is only in etcd's log. A snapshot commits it to the database.
        self.ctl("snapshot", "save", f"{self.root}/filled.db")
        (self.root / "filled.db").unlink()

    def run_pods(self) -> None:
        for manifest in (self.pods.folder / "manifests").glob("*.yaml"):
            if manifest.stem not in self.programs():
                self.run_pod(manifest)

    def run_pod(self, manifest: Path) -> subprocess.Popen[bytes]:
        command = re.findall(r"^    - (.*)", manifest.read_text(), re.M)
        # The other pods are shells that wait for a line, which never comes.
        never = self.root / "never"
        if not never.exists():
            os.mkfifo(never)
        with (self.root / "pods.log").open("ab") as log, never.open("r+b", buffering=0) as nothing:
            program = "etcd" if command[0] == "etcd" else "sh"
            self.children.append(
                subprocess.Popen(command, executable=program, stdin=nothing, stdout=log, stderr=log)
            )
        return self.children[-1]

    def programs(self) -> set[str]:
        return {process.program for process in processes.running() if self._owns(process)}

    def power_off(self) -> None:
        processes.end(self._owns)
        for child in self.children:
            child.wait()

    def reboot(self) -> None:
        self.power_off()
        self.run_pods()

    def ask(self, phase: str, number: int, snapshot: str = "") -> dict[str, Any]:
        """Send a request, let the worker do it, and return the refusal or the state's `restore`."""
        answer = self.send(phase, number, snapshot)
        self.restore.work()
        return answer if "refused" in answer else self.restore.state()["restore"]

    def send(self, phase: str, number: int, snapshot: str = "") -> dict[str, Any]:
        return self.restore.request(Request(phase, number, snapshot), wait_s=0)

    def work_until(self, changes: int) -> bool:
        """Kill the worker after this many changes. Return False if it has ended before."""
        pid = os.fork()
        if pid:
            exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            assert exit_code in (0, KILLED)
            return exit_code == KILLED
        seen = itertools.count()

        def kill_at_the_change(event: str, _: Any) -> None:
            if event in CHANGES and next(seen) == changes:
                os._exit(KILLED)

        try:
            sys.addaudithook(kill_at_the_change)
            self.restore.work()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)

    def ctl(self, *command: str) -> str:
        return self.etcd.run(command)

    def put(self, key: str, value: str) -> None:
        self.ctl("put", key, value)

    def read(self, key: str = "written") -> str:
        value, _ = retry_until(lambda: self.etcd.get(key), 120)
        return (value or b"").decode()

    def _owns(self, process: processes.Process) -> bool:
        return any(f"{self.root}/" in word for word in process.command)
