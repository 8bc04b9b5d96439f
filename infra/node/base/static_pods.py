"""Stops and starts the static pods of a control plane, by moving their manifests."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from . import processes
from .failures import NodeError
from .machine import ETCD_MANIFEST, move

ETCD = "etcd"
API_SERVER = "kube-apiserver"
CLIENTS = (API_SERVER, "kube-controller-manager", "kube-scheduler")
ETCD_GRACE_S = 2.0
"""etcd commits its database every 100 ms. Without a quorum, the rest of its shutdown only waits."""


@dataclass(frozen=True)
class StaticPods:
    """`folder` is kubeadm's, and `default_data` is etcd's folder if no manifest names one."""

    folder: Path = ETCD_MANIFEST.parents[1]
    default_data: Path = Path("/var/lib/etcd")

    @property
    def pki(self) -> Path:
        return self.folder / "pki"

    @property
    def frozen(self) -> Path:
        return self.folder / "frozen"

    @property
    def data(self) -> Path:
        return Path(self.flags(ETCD).get("data-dir", self.default_data))

    def etcd_flag(self, name: str) -> str:
        flags = self.flags(ETCD)
        if name not in flags:
            raise NodeError(f"this machine has no manifest of etcd with --{name}")
        return flags[name]

    def flags(self, pod: str) -> dict[str, str]:
        return dict(re.findall(r"""--([a-z-]+)=([^\s"']+)""", self.manifest_text(pod)))

    def manifest_text(self, pod: str) -> str:
        """Return the manifest without its comments, or an empty text if there is none."""
        # The first place is read again, because another process may move the file meanwhile.
        for manifest in (self._manifest(pod), self.frozen / f"{pod}.yaml", self._manifest(pod)):
            try:
                lines = manifest.read_text().splitlines()
            except FileNotFoundError:
                continue
            return "".join(f"{line}\n" for line in lines if not line.lstrip().startswith("#"))
        return ""

    def runs(self, pod: str) -> bool:
        """Whether the pod runs, or the kubelet may start it."""
        return self._manifest(pod).exists() or bool(self.processes_of(pod))

    def processes_of(self, pod: str) -> list[processes.Process]:
        return [process for process in processes.running() if self._is_of((pod,), process)]

    def stop(self) -> None:
        """Stop all four pods until `start`, also across a reboot.

        etcd's peer key goes aside with the manifests, because etcd cannot start without it. A
        kubelet that hangs still remembers the pod, and could restart it later.

        The processes are ended here, because the kubelet may be dead, and gives each pod 30 s.
        """
        self.frozen.mkdir(mode=0o700, parents=True, exist_ok=True)
        for file in self._files((*CLIENTS, ETCD))[::-1]:
            if file.exists():
                move(file, self.frozen / file.name)
        processes.end(lambda process: self._is_of(CLIENTS, process))
        processes.end(lambda process: self._is_of((ETCD,), process), grace_s=ETCD_GRACE_S)

    def start(self, names: Sequence[str] = (ETCD, *CLIENTS)) -> bool:
        """Give these pods back to the kubelet. Return False if it has none of them even now."""
        for file in self._files(names):
            if (self.frozen / file.name).exists():
                move(self.frozen / file.name, file)
        return any(self._manifest(name).exists() for name in names)

    def _files(self, names: Sequence[str]) -> list[Path]:
        key = [self.pki / "etcd/peer.key"] if ETCD in names else []
        return [*key, *map(self._manifest, names)]

    def _manifest(self, name: str) -> Path:
        return self.folder / "manifests" / f"{name}.yaml"

    def _is_of(self, names: Sequence[str], process: processes.Process) -> bool:
        """A workload may run its own etcd on this machine, but not with kubeadm's files."""
        uses_files = any(f"={self.folder}/" in word for word in process.command)
        return process.program in names and uses_files
