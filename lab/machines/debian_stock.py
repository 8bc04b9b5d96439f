"""The files that turn Debian into a stock image for a world, with a mirror of the real programs."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lab.machines import root, stock
from lab.machines.files import ENVIRONMENT, agent_modules, image_settings
from lab.network.plan import AWS_ENDPOINT, METADATA

_HERE = Path(__file__).parent
_AGENT = "amazon-ssm-agent.service"
_MASKED = (
    # These would use parts of the kernel that no namespace separates from the host.
    "system-generators/systemd-ssh-generator",
    "system/proc-sys-fs-binfmt_misc.automount",
    "system/systemd-binfmt.service",
    "system/dev-hugepages.mount",
    "system/sys-fs-fuse-connections.mount",
    # Nobody types at the console.
    "system/console-getty.service",
    "system/systemd-firstboot.service",
)
_CLOUD_INIT = f"""datasource_list: [Ec2]
datasource:
  Ec2:
    metadata_urls: ["http://{METADATA}"]
# A world configures the network before the boot, and has no DHCP server. So name a missing client.
network:
  config: disabled
system_info:
  network:
    dhcp_client_priority: [dhclient]
# The machine has no block device.
growpart:
  mode: "off"
resize_rootfs: false
locale: false
"""
# Without CAP_SYS_RESOURCE, containerd needs one setting in addition to those of prepare.py.
_WITHOUT_SYS_RESOURCE = {
    "etc/containerd/world.toml": (
        # A pattern also lets containerd start before the file exists.
        'version = 2\nimports = ["/etc/containerd/config.toml*"]\n'
        '[plugins."io.containerd.grpc.v1.cri"]\nrestrict_oom_score_adj = true\n'
    ),
    "etc/systemd/system/containerd.service.d/world.conf": (
        "[Service]\nExecStart=\nExecStart=/usr/bin/containerd --config /etc/containerd/world.toml\n"
    ),
}


def write(layer: Path, programs: Path, kubernetes: str) -> None:
    """Write the directory that a machine lays over Debian's root."""
    for name, text in _files(kubernetes).items():
        (layer / name).parent.mkdir(parents=True, exist_ok=True)
        (layer / name).write_text(text)
    enabled = {f"system/multi-user.target.wants/{_AGENT}": f"../{_AGENT}"}
    for name, target in (dict.fromkeys(_MASKED, "/dev/null") | enabled).items():
        link = layer / "etc/systemd" / name
        link.parent.mkdir(exist_ok=True)
        link.symlink_to(target)
    mirror = layer / stock.MIRROR.lstrip("/")
    stock.write_repository(mirror, _packages(programs, f"{kubernetes.removeprefix('v')}-1.1"))
    listing = ["config", "images", "list", f"--kubernetes-version={kubernetes}"]
    images = subprocess.check_output([programs / "kubeadm", *listing], text=True).split()
    (etcd,) = (name for name in images if "/etcd:" in name)
    stock.write_etcd_release(mirror, etcd.rpartition(":")[2].partition("-")[0].lstrip("v"))


def offer_update(layer: Path, name: str, version: str) -> None:
    """Add a newer version of an installed package to the mirror. It has no files."""
    index = layer / stock.MIRROR.lstrip("/") / "Packages"
    before = index.read_text()
    stock.write_repository(index.parent, [(name, version, {})])
    index.write_text(f"{before}\n{index.read_text()}")


def _files(kubernetes: str) -> dict[str, str]:
    settings = image_settings(kubernetes, services=True)
    kubelet = settings["kubelet_config"]
    del settings["kubernetes_version"], settings["image_pull_policy"], kubelet["cgroupDriver"]
    # This is the kubelet's default, which it drops as soon as another threshold is set.
    kubelet["evictionHard"] = {**kubelet["evictionHard"], "memory.available": "100Mi"}
    variables = [f"{name}={value}\n" for name, value in ENVIRONMENT.items() if name != "PATH"]
    files = {
        "etc/apt/sources.list": "",
        "etc/cloud/cloud.cfg.d/90-world.cfg": _CLOUD_INIT,
        "etc/environment": "".join(variables),
        "etc/hostname": "localhost\n",
        "etc/regrow/image.json": json.dumps(settings),
        "etc/regrow/sources.json": stock.SOURCES,
        "etc/resolv.conf": f"nameserver {AWS_ENDPOINT}\noptions timeout:1 attempts:1\n",
        "etc/systemd/journald.conf.d/world.conf": "[Journal]\nStorage=persistent\n",
        f"etc/systemd/system/{_AGENT}": (_HERE / "units" / _AGENT).read_text(),
        "opt/amazon/ssm/ssm_agent.py": (_HERE / "image_root/ssm_agent.py").read_text(),
        **agent_modules(),
    }
    return files if root.may_raise_limits() else files | _WITHOUT_SYS_RESOURCE


def _packages(programs: Path, version: str) -> Iterator[stock.Package]:
    def into(folder: str, *names: str) -> dict[str, str | Path]:
        return {f"{folder}/{name}": programs / name for name in names}

    def unit(name: str) -> dict[str, str | Path]:
        return {f"usr/lib/systemd/system/{name}.service": _HERE / f"units/{name}.service"}

    runtime = into("usr/bin", "containerd", "containerd-shim-runc-v2", "ctr", "runc")
    runtime["DEBIAN/postinst"] = "systemctl enable --now containerd"
    plugins = into("opt/cni/bin", "bridge", "host-local", "loopback", "portmap")
    yield "containerd.io", "2.3.5-1", runtime | unit("containerd")
    yield "kubelet", version, into("usr/bin", "kubelet") | unit("kubelet") | plugins
    yield "kubeadm", version, into("usr/bin", "kubeadm")
    yield "kubectl", version, into("usr/bin", "kubectl")
    yield "cri-tools", version, {}
