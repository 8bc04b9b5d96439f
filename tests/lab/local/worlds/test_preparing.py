"""The program `node/prepare.py` makes a stock machine ready to be a Node.

The test uses real apt and dpkg, with package sources on the machine's disk. Kernel modules and swap
are faked, because they would affect this host's kernel.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lab.machines.stock import Package, write_etcd_release, write_repository
from lab.paths import PROGRAMS
from lab.worlds.world import World
from tests.lab.local.worlds.containerd import CONTAINERD
from tests.lab.local.worlds.light import STANDIN, LightWorld, Machine

IMAGES = (
    "registry.k8s.io/pause:3.10.2",
    "registry.k8s.io/etcd:3.6.8-0",
    "registry.k8s.io/kube-proxy:v1.36.3",
)
KUBEADM = f"""case "$*" in
version*) echo v1.36.3 ;;
"config images list"*) printf '%s\\n' {" ".join(IMAGES)} ;;
"config images pull"*) printf '%s\\n' {" ".join(IMAGES)} > /var/lib/pulled ;;
esac
"""
CTR = "cat /var/lib/pulled 2>/dev/null || true"
PACKAGES: list[Package] = [
    ("containerd.io", "2.2.1-1~debian.12", {"usr/bin/ctr": CTR}),
    ("containerd.io", "1.7.30-1", {"usr/bin/ctr": CTR}),
    ("kubeadm", "1.36.3-1.1", {"usr/bin/kubeadm": KUBEADM}),
    ("kubelet", "1.36.3-1.1", {"usr/bin/kubelet": ""}),
    ("kubelet", "1.36.4-1.1", {"usr/bin/kubelet": ""}),
    ("kubectl", "1.36.3-1.1", {"usr/bin/kubectl": ""}),
    ("cri-tools", "1.36.0-1.1", {}),
    ("zstd", "1.5.4-1", {}),
    ("conntrack", "1:1.4-1", {}),
]
# Only these requirements may stay unmet. They depend on this host's kernel, which the test cannot
# change.
OF_THE_KERNEL = {
    "cgroup v2",
    "net.bridge.bridge-nf-call-iptables",
    "net.bridge.bridge-nf-call-ip6tables",
}
STOCK = """
rm -rf /etc/regrow/image.json /etc/apt/sources.list /etc/apt/sources.list.d/*
echo 'APT::Sandbox::User "root";' > /etc/apt/apt.conf.d/99-sandbox
mkdir -p /etc/systemd/system
touch /etc/systemd/system/amazon-ssm-agent.service
printf 'Filename Type\\n/dev/sdz partition\\n' > /run/swaps
mount --bind /run/swaps /proc/swaps
printf '/dev/sdz none swap sw 0 0\\n/dev/sda / ext4 rw 0 1\\n' > /etc/fstab
printf '#!/bin/sh\\necho Filename > /run/swaps\\n' > /usr/local/sbin/swapoff
printf '#!/bin/sh\\nexit 1\\n' > /usr/local/sbin/modprobe
chmod +x /usr/local/sbin/swapoff /usr/local/sbin/modprobe
"""


@pytest.fixture(scope="module")
def stock(state: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    programs = tmp_path_factory.mktemp("programs")
    write_repository(programs, PACKAGES)
    write_etcd_release(programs, "3.6.8")
    (programs / "containerd").write_text(CONTAINERD)
    (programs / "containerd").chmod(0o755)
    cloud = [sys.executable, str(STANDIN), "preparing"]
    world = LightWorld(World.up("preparing", programs=programs, cloud=cloud, within_s=120))
    assert world.world.place.state == state
    machine = world.machine(STOCK).start()
    assert machine.logs("ended with exit code 0")
    yield machine
    world.end()


WANTED = [
    "--kubernetes=1.36.3",
    f"--kubernetes-source=file:{PROGRAMS} ./",
    f"--containerd-source=file:{PROGRAMS} ./",
    f"--etcd-source=file://{PROGRAMS}",
]


def python(machine: Machine, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = machine.light.world.machine_command(machine.instance_id, ["python3", *arguments])
    return subprocess.run(command, capture_output=True, text=True, check=False)


def prepare(machine: Machine, *options: str) -> dict[str, Any]:
    """Run `prepare.py`, and return its report for each requirement."""
    done = python(machine, "/opt/regrow/node/prepare.py", *WANTED, "--output=json", *options)
    assert done.stdout, done.stderr
    said = json.loads(done.stdout)
    assert done.returncode == (0 if said["fit"] else 1)
    return {one["name"]: one for one in said["requirements"]}


def those(said: dict[str, Any], state: str) -> set[str]:
    return {name for name, one in said.items() if one["state"] == state}


def test_a_stock_machine_is_prepared_once_and_then_not_changed(stock: Machine) -> None:
    before = prepare(stock, "--check")
    assert {"packages", "swap"} <= those(before, "amiss")
    assert "kubelet is not installed" in before["packages"]["found"]
    assert all(before[name]["fix"] for name in those(before, "amiss"))
    # The first check has changed nothing.
    assert prepare(stock, "--check") == before

    made = prepare(stock)
    left = those(made, "amiss")
    assert left <= OF_THE_KERNEL, json.dumps([made[name] for name in left], indent=1)
    assert {"packages", "swap", "images", "etcd's tools", "/etc/containerd/config.toml"} <= those(
        made, "mended"
    )
    again = prepare(stock)
    assert those(again, "amiss") == left
    assert not those(again, "mended")

    held = stock.run("apt-mark", "showhold").split()
    assert {"containerd.io", "kubelet", "kubeadm", "kubectl"} <= set(held)
    versions = stock.run("dpkg-query", "--show", "kubelet", "containerd.io").split()
    assert versions == ["containerd.io", "2.2.1-1~debian.12", "kubelet", "1.36.3-1.1"]
    assert f'sandbox_image = "{IMAGES[0]}"' in stock.run("cat", "/etc/containerd/config.toml")
    assert stock.run("cat", "/etc/fstab").splitlines()[0].startswith("# ")

    stock.run("sh", "-c", "apt-mark unhold kubelet && echo 0 > /proc/sys/net/ipv4/ip_forward")
    changed = prepare(stock, "--check")
    assert changed["packages"]["found"] == "kubelet is not held"
    assert changed["net.ipv4.ip_forward"]["found"] == "is 0"
    boot = [
        "/opt/regrow/node/boot.py",
        "--cluster=t",
        "--role=worker",
        "--endpoint=10.77.0.10:6443",
    ]
    booted = python(stock, *boot, f"--prepare={shlex.join(WANTED)}").stdout
    assert "mended  packages: kubelet is not held" in booted
