"""Upgrades etcd and Kubernetes' static pods on this control plane. It takes prepare.py's options.

`regrow upgrade` sends this program along, so it also runs on machines with an older image. It can
be repeated at any point. The kubelet and containerd stay as they are, because a kubelet must be
drained before a minor upgrade, and the machine is replaced afterwards anyway.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from .base import processes
from .base.failures import NodeError
from .base.machine import ETCD_MANIFEST, PATCHES, Image, read_image, replace_file, run, run_loudly
from .base.retrying import retry_until
from .base.static_pods import API_SERVER, StaticPods
from .base.upgrade_lock import UNFINISHED, upgrade_lock
from .etcd_data.backups import kubernetes_version
from .etcd_data.etcd_members import Etcd
from .etcd_data.etcd_space import all_members
from .image import prepare_image
from .image.packages import EtcdTools, Package, Packages
from .image.prepare_image import System, Versions
from .image.requirements import COMMAND_S, Requirement
from .image.rpm import RpmPackages
from .joining.init_cluster import KUBECTL, shorten_kube_proxy_pings

API_MANIFEST = ETCD_MANIFEST.with_name("kube-apiserver.yaml")
OWN_API = [*KUBECTL, "--server=https://127.0.0.1:6443", "--tls-server-name=kubernetes"]
READ_CONFIGURATION = [
    *(*OWN_API, "--request-timeout=10s", "--namespace=kube-system"),
    *("get", "configmap", "kubeadm-config", "--output=jsonpath={.data.ClusterConfiguration}"),
]
KUBEADM_S = 1500.0
"""kubeadm waits five minutes for each of four pods. It must have time to roll back."""

# bootstrap-token would create the binding that approves any Node's certificate, and the other two
# write files for a new kubelet.
_SKIPPED = {
    "apply": "preflight,bootstrap-token,kubelet-config,post-upgrade",
    "node": "preflight,kubelet-config,post-upgrade",
}


def api_version(manifest: str) -> str:
    """Return the tag of the API server's image without its `v`, or an empty text."""
    found = re.search(r"image: *\S*kube-apiserver:v([0-9.]+)", manifest)
    return found[1] if found else ""


def end_api_server() -> None:
    """The kubelet starts it again. Without SIGKILL, it would wait a minute for its watches."""
    processes.end(StaticPods().processes_of(API_SERVER).__contains__, grace_s=3.0)


def require_ready_api() -> None:
    run([*OWN_API, "get", "--raw=/readyz"], timeout_s=COMMAND_S)


def prepare_etcd_restart(etcd: Etcd, end_api_server: Callable[[], None], within_s: float) -> None:
    """Wait until etcd can spare this member, and send the API server's clients to the others.

    Without its etcd, an API server keeps its connections but answers no request. The kubelets on
    them would miss their Leases, and their pods would leave all Services.
    """
    if len(retry_until(lambda: all_members(etcd), within_s).members) == 1:
        return
    print("restarting the API server, so that its clients use the others", flush=True)
    end_api_server()
    retry_until(require_ready_api, within_s)
    retry_until(lambda: all_members(etcd), within_s)


@dataclass(frozen=True)
class Upgrade:
    """`wanted.kubernetes` is a full version, such as 1.37.3."""

    wanted: Versions
    system: System
    image: Image
    end_api_server: Callable[[], None]
    etcd: Etcd = field(default_factory=Etcd)
    manifest: Path = API_MANIFEST
    unfinished: Path = UNFINISHED
    within_s: float = 300.0
    patches: Path = PATCHES

    def carry_out(self) -> None:
        with upgrade_lock(self.unfinished.parent):
            if subcommand := self._subcommand():
                self._upgrade(subcommand)
        print(f"this control plane runs Kubernetes {self.wanted.kubernetes}")

    def _subcommand(self) -> str | None:
        """Return `apply` until the cluster's configuration is upgraded, then `node`, then None."""
        version = self.wanted.kubernetes
        running = api_version(self.manifest.read_text())
        begun, _, subcommand = self._unfinished().partition(" ")
        for other in filter(None, (running, begun)):
            if _numbers(other) > _numbers(version):
                raise NodeError(f"this control plane has {other}, which is newer than {version}")
        configuration = retry_until(
            lambda: run(READ_CONFIGURATION, timeout_s=COMMAND_S), self.within_s
        )
        if subcommand == "apply" or kubernetes_version(configuration) != version:
            return "apply"
        return "node" if begun or running != version else None

    def _unfinished(self) -> str:
        return self.unfinished.read_text().strip() if self.unfinished.exists() else ""

    def _upgrade(self, subcommand: str) -> None:
        version = self.wanted.kubernetes
        self._install_kubeadm()
        kubeadm = ["kubeadm", "upgrade", subcommand]
        arguments = [f"v{version}", "--yes"] if subcommand == "apply" else []
        ignored = [f"--ignore-preflight-errors={one}" for one in self.image.ignore_preflight_errors]
        run_loudly([*kubeadm, "phase", "preflight", *arguments, *ignored], timeout_s=KUBEADM_S)
        # kubeadm restarts this member if a quorum is healthy, even if that quorum needs it.
        prepare_etcd_restart(self.etcd, self.end_api_server, self.within_s)
        replace_file(self.unfinished, f"{version} {subcommand}\n")
        skipped = f"--skip-phases={_SKIPPED[subcommand]}"
        patches = [f"--patches={self.patches}"] if self.patches.exists() else []
        run_loudly([*kubeadm, *arguments, skipped, *patches], timeout_s=KUBEADM_S)
        needed = prepare_image.decided_by(prepare_image.this_kubeadm(), self.wanted, self.system)
        _meet(one for one in needed if isinstance(one, EtcdTools))
        retry_until(self._require_new_api, self.within_s)
        shorten_kube_proxy_pings(OWN_API)
        self.unfinished.unlink()

    def _install_kubeadm(self) -> None:
        wanted = f"v{self.wanted.kubernetes}"
        if _kubeadm_version() != wanted:
            print(f"installing kubeadm {wanted}", flush=True)
            _meet(kubeadm_alone(self.wanted, self.system))
        if (found := _kubeadm_version()) != wanted:
            raise NodeError(f"the package is installed, but the kubeadm on the PATH is {found}")

    def _require_new_api(self) -> None:
        """kubeadm only waits until the pod runs."""
        require_ready_api()
        answer = json.loads(run([*OWN_API, "get", "--raw=/version"], timeout_s=COMMAND_S))
        if answer["gitVersion"] != f"v{self.wanted.kubernetes}":
            raise NodeError(f"the API server still has {answer['gitVersion']}")


def kubeadm_alone(wanted: Versions, system: System) -> Iterator[Requirement]:
    """Yield the source of Kubernetes' packages, and of these only kubeadm."""
    kubeadm = (Package("kubeadm", wanted.kubernetes),)
    for requirement in prepare_image.packages(wanted, system):
        if isinstance(requirement, Packages):
            keys = tuple(filter(_is_of_kubernetes, requirement.keys))
            yield replace(requirement, packages=kubeadm, keys=keys)
        elif isinstance(requirement, RpmPackages):
            yield replace(requirement, packages=kubeadm)
        elif _is_of_kubernetes(requirement):
            yield requirement


def _is_of_kubernetes(requirement: Requirement) -> bool:
    return Path(requirement.name).stem == "regrow-kubernetes"


def _meet(requirements: Iterable[Requirement]) -> None:
    for requirement in requirements:
        finding = prepare_image.check(requirement, fix=True)
        if finding.state == prepare_image.AMISS:
            raise NodeError(f"{finding.name}: {finding.found}")


def _kubeadm_version() -> str:
    return run(["kubeadm", "version", "--output", "short"], timeout_s=COMMAND_S).strip()


def _numbers(version: str) -> list[int]:
    return list(map(int, version.split(".")))


def main() -> int:
    wanted = prepare_image.wanted_by(prepare_image.parse())
    try:
        Upgrade(wanted, prepare_image.this_system(), read_image(), end_api_server).carry_out()
    except (NodeError, OSError) as problem:
        print(f"failed: {problem}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
