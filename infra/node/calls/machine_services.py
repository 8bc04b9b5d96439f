"""The services of this machine that a restore starts, stops or asks."""

from __future__ import annotations

import signal
import sys
from dataclasses import dataclass
from pathlib import Path

from ..agent.probes import LOCAL, page
from ..agent.services import ServiceState
from ..base import processes, service_restarts
from ..base.failures import NodeError
from ..base.machine import CLUSTER_FILE, run
from ..base.retrying import retry_until
from ..configuration import API_PORT
from ..etcd_data.backups import versions_of_the_image
from ..etcd_data.restore import start_unit
from ..joining import roles

UNIT_GONE_WITHIN_S = 10.0


@dataclass(frozen=True)
class MachineServices:
    """`boot` is the end of the boot program's path.

    The boot writes `prepared` when it has installed everything, and then reads the record of a
    restore. Until then it is left alone, because it may be in the middle of an installation.
    """

    boot: str = "/node/boot.py"
    each_boot: Path = roles.EACH_BOOT
    prepared: Path = CLUSTER_FILE

    def versions(self) -> dict[str, str] | None:
        return versions_of_the_image() if self.prepared.exists() else None

    def before_freeze(self) -> None:
        """Regrow's image has all that a restore needs."""

    def program(self) -> list[str]:
        return [sys.executable, str(Path(__file__).parents[1] / "etcd.py")]

    def start_worker(self) -> None:
        start_unit(*self.program())

    def restart_kubelet(self) -> None:
        """Let the kubelet forget its back-off, which delays a pod that crashed by up to 5 min."""
        service_restarts.restart(service_restarts.KUBELET)

    def require_api_server(self) -> None:
        result = page(LOCAL, API_PORT, "/readyz")
        if result.state is not ServiceState.WELL:
            raise NodeError(f"the API server is not ready: {result.detail}")

    def stop_boot(self) -> None:
        """End the boot with its kubeadm, which could still write the manifest of etcd."""
        boots = self._boots() if self.prepared.exists() else []
        for boot in boots:
            # Otherwise it would answer the end of kubeadm with a reset.
            boot.send(signal.SIGSTOP)
        pids = {boot.pid for boot in boots}
        if pids:
            processes.end(lambda process: process.parent in pids)
            processes.end(lambda process: process.pid in pids)

    def resume_boot(self) -> None:
        """Run a boot that has not finished again. It waits until the restore is over."""
        if self.each_boot.exists() and not self._boots():
            command = [str(self.each_boot)]
            retry_until(lambda: run(command, timeout_s=roles.SYSTEMD_S), UNIT_GONE_WITHIN_S)

    def _boots(self) -> list[processes.Process]:
        return [
            process
            for process in processes.running()
            if process.program.startswith("python")
            and any(word.endswith(self.boot) for word in process.command)
        ]
