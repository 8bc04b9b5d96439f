"""A control plane without machines, for tests of decisions that only Kubernetes can make.

Only the controllers for certificates and tokens are enabled.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from kubernetes import client

from lab.drills.helpers.stolen_token import connection
from lab.light.servers import Ports, Servers

CONTROLLERS = (
    "certificatesigningrequest-approving-controller,certificatesigningrequest-signing-controller"
)
CONTROLLERS += ",bootstrap-signer-controller,token-cleaner-controller"


class ControlPlane(Servers):
    def as_user(self, name: str, *groups: str) -> client.ApiClient:
        return connection(self.server, self.authority.data, self.authority.user(name, *groups))

    def with_token(self, token: str) -> client.ApiClient:
        return connection(self.server, self.authority.data, {"token": token})

    @property
    def admin(self) -> client.ApiClient:
        return self.as_user("admin", "system:masters")

    def apply(self, manifests: Path) -> None:
        command = [
            f"{self.programs}/kubectl",
            f"--kubeconfig={self.kubeconfig}",
            "apply",
            f"--filename={manifests}",
        ]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Stop the API server for the duration of the block."""
        self.running["kube-apiserver"].kill()
        self.running["kube-apiserver"].wait()
        yield
        self.start("kube-apiserver")
        self.await_api()


@contextmanager
def control_plane(
    programs: Path, folder: Path, api_server_options: Sequence[str] = ()
) -> Iterator[ControlPlane]:
    """Run a control plane from the local world's binaries in `programs`. Logs go to `folder`."""
    plane = ControlPlane(programs, folder, folder, Ports.free())
    plane.commands["kube-apiserver"] += api_server_options
    plane.commands["kube-controller-manager"].append(f"--controllers={CONTROLLERS}")
    try:
        plane.start("etcd")
        plane.start("kube-apiserver")
        plane.await_api()
        plane.start("kube-controller-manager")
        yield plane
    finally:
        plane.stop()
