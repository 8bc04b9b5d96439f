"""Run etcd, the API server, the controller manager and the scheduler on loopback."""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
import time
from dataclasses import dataclass, fields
from pathlib import Path

from lab.light.api import Api, ApiError
from lab.light.authority import Authority, write_service_account_keys
from lab.network.plan import LOOPBACK
from lab.paths import WorldError

UP_WITHIN_S = 300.0
_GIVEN_PORTS: set[int] = set()


def free_ports(count: int) -> list[int]:
    """Return free ports, and none twice. The kernel counts a stopped server's port as free."""
    ports: list[int] = []
    while len(ports) < count:
        with socket.socket() as probe:
            probe.bind((LOOPBACK, 0))
            port = probe.getsockname()[1]
        if port not in _GIVEN_PORTS:
            _GIVEN_PORTS.add(port)
            ports.append(port)
    return ports


@dataclass(frozen=True)
class Ports:
    etcd: int
    etcd_peers: int
    api: int
    aws: int

    @classmethod
    def free(cls) -> Ports:
        return cls(*free_ports(len(fields(cls))))


class Servers:
    """The programs of one control plane. Change their `commands` before you start them."""

    def __init__(self, programs: Path, folder: Path, logs: Path, ports: Ports) -> None:
        """Write the keys and the admin's kubeconfig into `folder`, which also gets etcd's data."""
        self.programs = programs
        self.server = f"https://{LOOPBACK}:{ports.api}"
        self.kubeconfig = folder / "admin.conf"
        self.authority = Authority.made_in(folder)
        self.authority.server()
        write_service_account_keys(folder)
        self._write_logins(folder)
        self.api = Api(self.server, folder)
        self.commands = _commands(folder, ports)
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self._logs = logs

    def start(self, name: str) -> None:
        # Before 3.5, etcd starts on arm64 only with this variable.
        environment = {"PATH": os.defpath, "ETCD_UNSUPPORTED_ARCH": "arm64"}
        with self._log(name).open("ab") as log:
            self.running[name] = subprocess.Popen(
                [self.programs / name, *self.commands[name]],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def await_api(self) -> None:
        deadline = time.monotonic() + UP_WITHIN_S
        while True:
            self.require_running()
            try:
                self.api.send("GET", "/readyz")
                return
            except ApiError as error:
                if time.monotonic() > deadline:
                    raise WorldError(f"The API server does not become ready: {error}") from error
            time.sleep(0.1)

    def require_running(self) -> None:
        """Raise WorldError, with the end of its log, if a server has ended."""
        for name, process in self.running.items():
            if process.poll() is not None:
                lines = self._log(name).read_text(errors="replace").splitlines()
                last = lines[-1] if lines else f"exit code {process.returncode}"
                raise WorldError(f"{name} has ended: {last} (all of it: {self._log(name)})")

    def stop(self) -> None:
        """Kill the servers. A shutdown would take seconds, and nobody needs their data."""
        for process in reversed(self.running.values()):
            process.kill()
            process.wait()

    def _log(self, name: str) -> Path:
        return self._logs / f"{name}.log"

    def _write_logins(self, folder: Path) -> None:
        admin = self.authority.user("admin", "system:masters")
        manager = self.authority.user("system:kube-controller-manager", "system:masters")
        (folder / "admin.pem").write_bytes(b"".join(map(base64.b64decode, admin.values())))
        cluster = {"server": self.server, "certificate-authority-data": self.authority.data}
        for file, user in ((self.kubeconfig, admin), (folder / "manager.conf", manager)):
            document = {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "local",
                "contexts": [{"name": "local", "context": {"cluster": "local", "user": "local"}}],
                "clusters": [{"name": "local", "cluster": cluster}],
                "users": [{"name": "local", "user": user}],
            }
            file.write_text(json.dumps(document))


def _commands(folder: Path, ports: Ports) -> dict[str, list[str]]:
    etcd, peers = (f"http://{LOOPBACK}:{port}" for port in (ports.etcd, ports.etcd_peers))
    as_controller = [
        f"--kubeconfig={folder}/manager.conf",
        "--leader-elect=false",
        "--secure-port=0",
    ]
    return {
        "etcd": [
            f"--data-dir={folder}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
            "--unsafe-no-fsync",
        ],
        "kube-apiserver": [
            f"--etcd-servers={etcd}",
            f"--bind-address={LOOPBACK}",
            f"--advertise-address={LOOPBACK}",
            f"--secure-port={ports.api}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--client-ca-file={folder}/ca.crt",
            f"--tls-cert-file={folder}/server.crt",
            f"--tls-private-key-file={folder}/server.key",
            f"--service-account-key-file={folder}/sa.pub",
            f"--service-account-signing-key-file={folder}/sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--authorization-mode=Node,RBAC",
            "--enable-admission-plugins=NodeRestriction",
            "--enable-bootstrap-token-auth",
        ],
        "kube-controller-manager": [
            *as_controller,
            f"--cluster-signing-cert-file={folder}/ca.crt",
            f"--cluster-signing-key-file={folder}/ca.key",
            f"--root-ca-file={folder}/ca.crt",
            f"--service-account-private-key-file={folder}/sa.key",
            # Without this, it creates a directory below /usr.
            f"--flex-volume-plugin-dir={folder}/flex-volumes",
        ],
        "kube-scheduler": [*as_controller],
    }
