"""The static pods of any kubeadm control plane, as their manifests describe them."""

from __future__ import annotations

import os
import re
from pathlib import Path

from .failures import NodeError
from .static_pods import API_SERVER, ETCD, StaticPods

PROGRAMS = "opt/regrow-etcd"
STATE = "var/lib/regrow-etcd"
LOCKS = "run/regrow-etcd"
"""The folders of the programs that come by Run Command."""


def use_own_tools(programs: Path) -> None:
    """Set the environment for the copies that `EtcdTools` makes, and for kubectl."""
    os.environ["PATH"] = f"{programs.parent / 'tools'}:{os.environ.get('PATH', os.defpath)}"
    os.environ["KUBECACHEDIR"] = str(programs.parents[2] / LOCKS / "kubectl")
    # etcdctl fails if a variable has the name of a flag that it also gets.
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        del os.environ[name]


class PlainPods(StaticPods):
    @property
    def data(self) -> Path:
        """After a restore by hand, often only the volume names another folder of the machine."""
        flag, manifest = super().data, self.manifest_text(ETCD)
        mounted = re.search(r"mountPath: (/\S*)\s+name: etcd-data\s", manifest)
        volume = re.search(r"\spath: (/\S*)\s+(?:type: \S+\s+)?name: etcd-data\s", manifest)
        if mounted and volume and flag.is_relative_to(mounted[1]):
            return volume[1] / flag.relative_to(mounted[1])
        return flag

    @property
    def etcd_image(self) -> str:
        found = re.search(r"""^[ -]*image: ["']?([^\s"']+)""", self.manifest_text(ETCD), re.M)
        if found is None:
            raise NodeError("this machine has no manifest of etcd with an image")
        return found[1]

    @property
    def etcd_url(self) -> str:
        """kubeadm names the loopback address first. Its certificate also has the other one."""
        first, *_ = self.etcd_flag("listen-client-urls").split(",")
        return first.replace("//0.0.0.0:", "//127.0.0.1:")

    @property
    def api_url(self) -> str:
        flags = self.flags(API_SERVER)
        if "advertise-address" not in flags:
            raise NodeError(f"this machine has no manifest of {API_SERVER} with its address")
        address = flags["advertise-address"]
        host = f"[{address}]" if ":" in address else address
        return f"https://{host}:{flags.get('secure-port', '6443')}"

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "admin.conf"

    def has_joined(self) -> bool:
        has_pods = all(map(self.manifest_text, (ETCD, API_SERVER)))
        return has_pods and (self.folder / "kubelet.conf").exists()

    def require_kubeadms_layout(self) -> None:
        """A freeze takes the peer key away, and a restore replaces one folder.

        `pki` may be a link. The keys' folders are compared, because a frozen machine has no key
        there. A freeze knows etcd's process only by paths below kubeadm's folder.
        """
        peer_key, used = self.pki / "etcd/peer.key", Path(self.etcd_flag("peer-key-file"))
        is_same = used.parent.resolve() / used.name == peer_key.parent.resolve() / peer_key.name
        if not (is_same and used.is_relative_to(self.folder)):
            raise NodeError(f"etcd's --peer-key-file is not {peer_key}; move the key there")
        if "wal-dir" in self.flags(ETCD):
            raise NodeError("etcd has a --wal-dir; keep its log in its data directory")
