"""The files in a machine's /etc when it boots.

Some are the same on all machines of an image. Others depend on the machine's name and address.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from lab.network.plan import AWS_ENDPOINT, pod_subnet
from lab.paths import CHECKOUT, PROGRAMS
from lab.versions import PAUSE_IMAGE

IMAGE = "/opt/regrow/image"
PATH = f"{IMAGE}:{PROGRAMS}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ENVIRONMENT: Mapping[str, str] = {
    "PATH": PATH,
    "AWS_ENDPOINT_URL": f"http://{AWS_ENDPOINT}",
    "AWS_REGION": "us-east-1",
    "AWS_DEFAULT_REGION": "us-east-1",
}

# The kubelet must ignore how full its disk is, because all machines share one disk with the host.
# Otherwise it would evict pods, or delete the only copy of an image.
_KUBELET: Mapping[str, Any] = {
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "failSwapOn": False,
    "resolvConf": "/etc/resolv.conf",
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {
        "nodefs.available": "0%",
        "nodefs.inodesFree": "0%",
        "imagefs.available": "0%",
    },
}

POD_NETWORK_FILE = "etc/cni/net.d/10-pods.conflist"
"""It has the addresses of one machine's pods, so it must not get into an image."""
ETCD_TOOLS = (f"{PROGRAMS}/etcdctl", f"{PROGRAMS}/etcdutl")


@dataclass(frozen=True)
class Identity:
    """The values of one machine that go into its files."""

    instance_id: str
    hostname: str
    address: IPv4Address
    kubernetes: str
    """The version of Kubernetes on the machine, such as v1.34.3."""
    services: bool = False
    """Whether the machine has the images of kube-proxy, CoreDNS and flannel."""
    plain: bool = False
    """Whether its image lacks Regrow's files."""


def files(machine: Identity, *, may_raise_limits: bool) -> dict[str, str]:
    """Return the text of each file by its path below /.

    `may_raise_limits` says whether this process has CAP_SYS_RESOURCE.
    """
    names = f"{machine.hostname} {machine.instance_id}"
    machine_id = hashlib.md5(machine.instance_id.encode(), usedforsecurity=False).hexdigest()
    variables = [f"{name}={value}\n" for name, value in ENVIRONMENT.items()]
    image_json = json.dumps(image_settings(machine.kubernetes, services=machine.services), indent=1)
    # No name server runs, so that requests for unknown names fail at once. CoreDNS starts only if
    # the file names one.
    name_server = f"nameserver {AWS_ENDPOINT}\n" if machine.services else ""
    texts = {
        "etc/hostname": f"{machine.hostname}\n",
        "etc/hosts": f"127.0.0.1 localhost\n{machine.address} {names}\n",
        "etc/resolv.conf": f"{name_server}options timeout:1 attempts:1\n",
        "etc/machine-id": f"{machine_id}\n",
        "etc/environment": "".join(variables),
        "etc/regrow/image.json": image_json + "\n",
        "etc/containerd/config.toml": containerd_settings(may_raise_limits=may_raise_limits),
    }
    pods = pod_subnet(machine.address)
    if pods and not machine.services:
        texts[POD_NETWORK_FILE] = json.dumps(pod_network(pods), indent=1) + "\n"
    if machine.plain:
        del texts["etc/regrow/image.json"]
        texts |= agent_modules()
    return texts


def agent_modules() -> dict[str, str]:
    """Return what the local SSM Agent imports on a machine without Regrow's files."""
    return {
        f"opt/amazon/ssm/node/{name}": (CHECKOUT / "infra/node" / name).read_text()
        for name in (
            "__init__.py",
            *(f"base/{module}.py" for module in ("__init__", "failures", "metadata", "signing")),
        )
    }


def image_settings(kubernetes: str, *, services: bool = False) -> dict[str, Any]:
    """Return the settings of this image for kubeadm and the kubelet.

    They are in /etc/regrow/image.json. An image on EC2 has its own such file.
    """
    # kube-proxy must leave the size of the connection table alone, because the host shares it.
    add_ons: dict[str, Any] = (
        {"kube_proxy_config": {"conntrack": {"maxPerCore": 0}}, "skip_phases": []}
        if services
        else {"skip_phases": ["addon/coredns", "addon/kube-proxy"]}
    )
    return {
        "kubernetes_version": kubernetes,
        "kubelet_config": dict(_KUBELET),
        "image_pull_policy": "Never",
        **add_ons,
        "ignore_preflight_errors": ["SystemVerification"],
        "cri_socket": "unix:///run/containerd/containerd.sock",
        "aws_endpoint_url": ENVIRONMENT["AWS_ENDPOINT_URL"],
    }


def containerd_settings(
    *, may_raise_limits: bool, root: str = "/var/lib/containerd", run: str = "/run/containerd"
) -> str:
    """Return the text of containerd's config.toml.

    `root` is the directory for its store, and `run` is the directory for its state and its socket.
    Without `may_raise_limits`, `restrict_oom_score_adj` is turned on.

    By default, containerd 2.3 reads the statistics of each container every second. All machines
    share the host's cores, so that would starve the API servers.
    """
    restrict = "false" if may_raise_limits else "true"
    unused = [
        "snapshotter.v1.btrfs",
        "snapshotter.v1.zfs",
        "snapshotter.v1.devmapper",
        "snapshotter.v1.blockfile",
        "snapshotter.v1.erofs",
        "nri.v1.nri",
        "tracing.processor.v1.otlp",
        "internal.v1.tracing",
    ]
    disabled = [f"io.containerd.{name}" for name in unused]
    return f"""version = 3
root = "{root}"
state = "{run}"
disabled_plugins = {json.dumps(disabled)}
[grpc]
  address = "{run}/containerd.sock"
[plugins.'io.containerd.cri.v1.images']
  snapshotter = "overlayfs"
[plugins.'io.containerd.cri.v1.images'.pinned_images]
  sandbox = "{PAUSE_IMAGE}"
[plugins.'io.containerd.cri.v1.runtime']
  restrict_oom_score_adj = {restrict}
  stats_collect_period = "30s"
[plugins.'io.containerd.cri.v1.runtime'.cni]
  bin_dirs = ["{PROGRAMS}", "/opt/cni/bin"]
  conf_dir = "/etc/cni/net.d"
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
  BinaryName = "{PROGRAMS}/runc"
  SystemdCgroup = false
"""


def pod_network(subnet: IPv4Network) -> dict[str, Any]:
    """Return the CNI configuration, which connects the machine's pods with a bridge.

    Pods need no masquerading, because the whole network of the world has routes to them.
    """
    ipam = {
        "type": "host-local",
        "ranges": [[{"subnet": str(subnet)}]],
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "ipMasq": False, "ipam": ipam}
    return {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
