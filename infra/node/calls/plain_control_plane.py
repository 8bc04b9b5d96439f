"""A control plane that plain kubeadm has made. Its manifests say all that Regrow knows of it."""

from __future__ import annotations

import re
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from ..base import service_restarts
from ..base.aws import Api
from ..base.failures import NodeError
from ..base.machine import Machine, run, search_path
from ..base.plain_pods import LOCKS, STATE, PlainPods
from ..base.static_pods import API_SERVER, ETCD
from ..base.this_machine import on_this_machine
from ..etcd_data.backups import KUBECTL_S, minor
from ..etcd_data.etcd_35 import Etcd35
from ..etcd_data.etcd_members import Etcd
from ..etcd_data.etcd_tools import EtcdTools
from ..etcd_data.member_data import EtcdData
from ..etcd_data.restore import Restore, start_unit
from ..etcd_data.restore_record import RecordFile


@dataclass(frozen=True)
class PlainControlPlane:
    """`programs` is the folder of this version, below `PROGRAMS`."""

    programs: Path

    @property
    def root(self) -> Path:
        return self.programs.parents[2]

    @property
    def cluster(self) -> str:
        return (self.programs.parent / "cluster").read_text()

    @property
    def pods(self) -> PlainPods:
        return PlainPods(self.root / "etc/kubernetes", self.root / "var/lib/etcd")

    @property
    def tools(self) -> EtcdTools:
        database = EtcdData(self.pods.data).database
        storage = self.root / "var/lib/containers/storage"
        return EtcdTools(self.programs.parent / "tools", database, storage)

    def running_etcd(self) -> Etcd:
        if not self.tools.copy_from_running_etcd():
            raise NodeError(f"no etcd runs on this machine with the data in {self.pods.data}")
        kind = Etcd35 if minor(self.tools.version()) == (3, 5) else Etcd
        return kind(self.pods.etcd_url, self.pods.pki / "etcd")

    def restore(self) -> Restore:
        pods = self.pods
        return Restore(
            RecordFile(self.root / STATE / "restore.json", self.root / LOCKS),
            pods,
            self.running_etcd,
            _Services(self),
            _OwnJoin(self),
        )

    def lacks(self) -> list[str]:
        """Say what would stop a snapshot or a restore, each with its remedy."""
        lacking = [
            f"{program} is missing; install it"
            for program in ("kubectl", "systemctl", "systemd-run")
            if not shutil.which(program, path=search_path())
        ]
        pods = self.pods
        if not pods.has_joined():
            return lacking
        phases = {
            pods.kubeconfig: "kubeconfig admin",
            pods.pki / "etcd/healthcheck-client.key": "certs etcd-healthcheck-client",
        }
        lacking += [
            f"{file} is missing; `kubeadm init phase {phase}` writes it"
            for file, phase in phases.items()
            if not file.exists()
        ]
        for check in (pods.require_kubeadms_layout, self.provide_tools):
            try:
                check()
            except NodeError as problem:
                lacking.append(str(problem))
        return lacking

    def provide_tools(self) -> None:
        self.tools.provide(self.pods.etcd_image)
        self.tools.require_etcdutl()


@dataclass(frozen=True)
class _OwnJoin:
    """The user's script joins this machine. So only a machine that has joined restores."""

    plane: PlainControlPlane
    tagged_within_s: float = 15.0

    def connect(self) -> tuple[Machine, Api]:
        return on_this_machine(self.plane.cluster)

    def has_joined(self) -> bool:
        pods = self.plane.pods
        return pods.has_joined() and any(pods.data.glob("*/snap/db"))

    def is_unfinished(self) -> bool:
        return False

    def undo(self) -> None:
        """Nothing was prepared."""

    def prepare(self, *_: object) -> NoReturn:
        raise NodeError("without Regrow's image, only a machine that has joined can restore etcd")

    fetch_authorities = finish = prepare


@dataclass(frozen=True)
class _Services:
    plane: PlainControlPlane

    def versions(self) -> dict[str, str] | None:
        """Return None if the tag of an image names no version."""
        kubernetes, etcd = (
            re.search(r"image: \S+:v?(\d{1,3}\.\d{1,3}\.\d+)", self.plane.pods.manifest_text(pod))
            for pod in (API_SERVER, ETCD)
        )
        return {"kubernetes": kubernetes[1], "etcd": etcd[1]} if kubernetes and etcd else None

    def before_freeze(self) -> None:
        pods = self.plane.pods
        if not EtcdData(pods.data).exists() or not pods.manifest_text(ETCD):
            return
        pods.require_kubeadms_layout()
        self.plane.provide_tools()
        # The removal of the programs finds the copies of old data by this link.
        link = self.plane.root / STATE / "data"
        link.unlink(missing_ok=True)
        link.symlink_to(pods.data)

    def program(self) -> list[str]:
        return [sys.executable, "-I", str(self.plane.programs)]

    def start_worker(self) -> None:
        start_unit(*self.program())

    def restart_kubelet(self) -> None:
        restarts = service_restarts.RestartLog(self.plane.root / LOCKS / "restarts.json")
        service_restarts.restart(service_restarts.KUBELET, ledger=restarts)

    def require_api_server(self) -> None:
        """The API server may refuse anonymous requests."""
        pods = self.plane.pods
        flags = [f"--kubeconfig={pods.kubeconfig}", f"--server={pods.api_url}"]
        run(["kubectl", "get", "--raw=/readyz", *flags], timeout_s=KUBECTL_S)

    def stop_boot(self) -> None:
        """The user's own boot is not Regrow's to stop."""

    def resume_boot(self) -> None:
        """Nothing was stopped."""
