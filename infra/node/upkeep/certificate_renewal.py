"""Renews kubeadm's certificates on this control plane, and restarts its static pods.

The old files are saved first. As long as that copy exists, the renewal is unfinished, and the next
run puts them back. No manifest is moved: the processes end, and the kubelet starts them again.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ..base import certificate_files, processes
from ..base.failures import NodeError
from ..base.machine import log, move, replace_file, run
from ..base.plain_pods import PlainPods
from ..base.retrying import retry_until
from ..base.static_pods import API_SERVER, CLIENTS, ETCD
from ..etcd_data.etcd_members import Etcd
from ..etcd_data.etcd_space import all_members, give_up_leadership

KUBEADM_S = 300.0
KUBECTL_S = 15.0
GRACE_S = 3.0
"""An API server refuses new connections at once, but would wait a minute for its watches."""


@dataclass(frozen=True)
class CertificateRenewal:
    """`restore_lock` keeps a restore from moving the same files."""

    pods: PlainPods
    etcd: Callable[[], Etcd]
    old_files: Path
    restore_lock: Callable[[], AbstractContextManager[None]]
    up_within_s: float = 180.0

    def renew(self) -> None:
        """Raises NodeError after it has put the old files back."""
        self.require_own_authorities()
        members = self._member_ids()
        restarted: list[str] = []
        try:
            with self.unfrozen():
                replace_file(self.old_files, json.dumps(self._read_files()), 0o600)
                self.issue()
            retry_until(self._require_accepted, self.up_within_s)
            # The scheduler shows first that the kubelet starts pods, because it is missed least.
            for pod in ("kube-scheduler", "kube-controller-manager"):
                restarted.append(pod)
                self._restart([pod])
            if retry_until(self._member_ids, self.up_within_s) != members:
                raise NodeError("etcd's members have changed meanwhile")
            give_up_leadership(self.etcd(), all_members(self.etcd()))
            restarted.append(API_SERVER)
            self._restart([API_SERVER, ETCD])
            retry_until(self.require_serving, self.up_within_s)
        except (NodeError, OSError) as problem:
            self.undo(restarted)
            raise NodeError(f"{problem}; the old certificates are in place") from problem
        self.forget_old_files()

    def undo(self, restarted: Sequence[str] = CLIENTS) -> None:
        """etcd goes on running, because it reads its certificates for each new connection."""
        if not self.old_files.exists():
            return
        with self.restore_lock():
            for name, (text, mode) in json.loads(self.old_files.read_text()).items():
                aside = self.pods.frozen / Path(name).name
                file = aside if aside.exists() else Path(name)
                if not file.exists() or file.read_bytes() != text.encode():
                    replace_file(file.resolve(), text, mode)
            self.end(restarted)
        self.forget_old_files()

    def forget_old_files(self) -> None:
        if self.old_files.exists():
            # Unlike a deletion, this step outlasts a loss of power.
            move(self.old_files, self.old_files.with_suffix(".done"))
            self.old_files.with_suffix(".done").unlink()

    def require_own_authorities(self) -> None:
        """Without a key, kubeadm skips that authority's certificates and reports success."""
        for key in certificate_files.authority_keys(self.pods.folder):
            if not key.exists():
                raise NodeError(f"{key} is missing, so only your own authority can renew")

    def issue(self) -> None:
        before = self._read_files()
        log("renewing the certificates with kubeadm")
        run(["kubeadm", "certs", "renew", "all"], timeout_s=KUBEADM_S)
        for name, (text, mode) in self._read_files().items():
            if (text, mode) == before[name]:
                raise NodeError(f"kubeadm has not renewed {name}")
            # kubeadm does not wait for the disk.
            with Path(name).open("rb") as file:
                os.fsync(file)

    def end(self, pods: Sequence[str]) -> None:
        for pod in pods:
            # The kubelet may start the next process before this call has returned.
            old = self.pods.processes_of(pod)
            processes.end(old.__contains__, grace_s=GRACE_S)

    def require_serving(self) -> None:
        self._require_running([*CLIENTS, ETCD])
        self._get("/readyz", "admin")

    @contextmanager
    def unfrozen(self) -> Iterator[None]:
        with self.restore_lock():
            if any(self.pods.frozen.glob("*.yaml")):
                raise NodeError("a restore of etcd holds this machine")
            yield

    def _read_files(self) -> dict[str, tuple[str, int]]:
        certificates = certificate_files.of_kubeadm(self.pods.folder)
        keys = [file.with_suffix(".key") for file in certificates if file.suffix == ".crt"]
        return {
            str(file): (file.read_text(), file.stat().st_mode & 0o777)
            for file in (*certificates, *keys)
            if file.exists()
        }

    def _member_ids(self) -> set[str]:
        return {member.id for member in all_members(self.etcd()).members}

    def _require_accepted(self) -> None:
        self.etcd().own_status()
        for user in ("admin", "controller-manager", "scheduler"):
            # Anonymous users may not read this path.
            self._get("/api", user)

    def _restart(self, pods: Sequence[str]) -> None:
        log(f"restarting {' and '.join(pods)}")
        with self.unfrozen():
            self.end(pods)
        retry_until(partial(self._require_running, pods), self.up_within_s)

    def _require_running(self, pods: Sequence[str]) -> None:
        for pod in pods:
            if not self.pods.processes_of(pod):
                raise NodeError(f"the kubelet has not started {pod}")

    def _get(self, path: str, user: str) -> None:
        flags = [f"--kubeconfig={self.pods.folder / user}.conf", f"--server={self.pods.api_url}"]
        run(["kubectl", "get", f"--raw={path}", *flags], timeout_s=KUBECTL_S)
