"""The disk of a stock image: the host's system, without Kubernetes and without Regrow's files.

A world has no internet. So the disk has a mirror for apt, and names it in /etc/regrow/sources.json.
Its packages only stand in for the real ones. A machine of an image that was made from this disk
gets the host's programs of the installed version, which come first in its PATH.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from lab.machines.files import agent_modules
from lab.machines.root import HIDDEN
from lab.paths import ALL_PROGRAMS
from lab.versions import ETCD, OFFERED, PAUSE_IMAGE, UPGRADED_FROM, Kubernetes

MIRROR = "/srv/mirror"
SOURCES = json.dumps(
    {
        "kubernetes_source": f"file:{MIRROR} ./",
        "containerd_source": f"file:{MIRROR} ./",
        "etcd_source": f"file://{MIRROR}",
    }
)
Package = tuple[str, str, Mapping[str, str | Path]]
"""A name, a version, and shell scripts or files to copy by their paths, such as `usr/bin/ctr`."""

_PULLED = "/var/lib/pulled-images"
_EMPTIED = (
    *HIDDEN,
    *("etc/apt", "var/lib/apt", "var/cache/apt", "var/lib/dpkg", "opt/regrow"),
)
_DIRECTORIES = (
    *("etc/apt/preferences.d", "etc/apt/sources.list.d", "var/lib/apt/lists/partial"),
    *("var/cache/apt/archives/partial", "var/lib/dpkg/info", "var/lib/dpkg/updates"),
)
_FILES = {
    "etc/apt/apt.conf.d/sandbox": 'APT::Sandbox::User "root";\n',
    "etc/regrow/sources.json": SOURCES,
    "etc/systemd/system/amazon-ssm-agent.service": "",
    "var/lib/dpkg/status": "",
}
_CLOUD_INIT = """case "$1" in
status) until [ -d /var/lib/cloud/instances ]; do sleep 0.2; done; echo "status: done" ;;
clean) rm -rf /var/lib/cloud/instances /var/log/cloud-init-output.log ;;
*) echo "cloud-init: this image knows only status and clean" >&2; exit 1 ;;
esac"""
_CONTAINERD = """mkdir -p /run/containerd && rm -f /run/containerd/containerd.sock
exec python3 -IS -c 'import socket
server = socket.socket(socket.AF_UNIX)
server.bind("/run/containerd/containerd.sock")
server.listen()
while True: server.accept()[0].close()'"""


def write_stock(disk: Path) -> None:
    """Write the files that a machine lays over the host's root."""
    for name in _EMPTIED:
        (disk / name).mkdir(parents=True)
        # The overlay then hides what the host has in this directory.
        os.setxattr(disk / name, "trusted.overlay.opaque", b"y")
    for name in _DIRECTORIES:
        (disk / name).mkdir(parents=True)
    for name, text in (_FILES | agent_modules()).items():
        (disk / name).parent.mkdir(parents=True, exist_ok=True)
        (disk / name).write_text(text)
    _write_script(disk / "usr/local/bin/cloud-init", _CLOUD_INIT)
    mirror = disk / MIRROR.lstrip("/")
    write_repository(mirror, _packages())
    for version in ETCD.values():
        write_etcd_release(mirror, version)


def copy_disk(source: Path, target: Path) -> None:
    """Copy a disk with the marks of its overlay. `target` exists only when it is complete."""
    partial = target.with_name(f"{target.name}.new")
    shutil.rmtree(partial, ignore_errors=True)
    partial.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "--archive", "--preserve=xattr", source, partial], check=True)
    partial.rename(target)


def installed_kubernetes(disk: Path) -> str | None:
    """Return the version of the disk's package kubelet, such as v1.34.3."""
    status = (disk / "var/lib/dpkg/status").read_text()
    found = re.search(r"^Package: kubelet\n(?:.+\n)*?Version: ([\d.]+)", status, re.MULTILINE)
    return f"v{found[1]}" if found else None


def write_repository(folder: Path, packages: Iterable[Package]) -> None:
    """Write a source for apt, whose entry is `file:FOLDER ./`."""
    folder.mkdir(parents=True, exist_ok=True)
    index = []
    for name, version, scripts in packages:
        about = (
            f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: nobody\n"
            f"Description: {name}\n"
        )
        file = folder / f"{name}-{version.rpartition(':')[2]}.deb"
        with tempfile.TemporaryDirectory() as scratch:
            root = Path(scratch, "root")
            (root / "DEBIAN").mkdir(parents=True)
            (root / "DEBIAN/control").write_text(about)
            for path, script in scripts.items():
                if isinstance(script, Path):
                    (root / path).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(script, root / path)
                else:
                    _write_script(root / path, script)
            command = ["dpkg-deb", "-Znone", "--build", str(root), str(file)]
            subprocess.run(command, check=True, capture_output=True)
        content = file.read_bytes()
        digest = hashlib.sha256(content).hexdigest()
        index.append(f"{about}Filename: ./{file.name}\nSize: {len(content)}\nSHA256: {digest}\n")
    (folder / "Packages").write_text("\n".join(index))


def write_etcd_release(folder: Path, version: str) -> None:
    """Write a release of etcd whose tools say this version, and leave the rest to the host's."""
    stem = f"etcd-v{version}-linux-amd64"
    archive = folder / f"v{version}" / f"{stem}.tar.gz"
    archive.parent.mkdir(parents=True)
    with tarfile.open(archive, "w:gz") as members:
        for program in ("etcdctl", "etcdutl"):
            script = (
                f'#!/bin/sh\n[ "$1" = version ] || exec {ALL_PROGRAMS}/{program} "$@"\n'
                f"echo {program} version: {version}\n"
            ).encode()
            member = tarfile.TarInfo(f"{stem}/{program}")
            member.size = len(script)
            members.addfile(member, io.BytesIO(script))
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    archive.with_name("SHA256SUMS").write_text(f"{digest}  {archive.name}\n")


def _packages() -> Iterator[Package]:
    runtime = {
        "usr/bin/containerd": _CONTAINERD,
        "usr/bin/ctr": f"[ ! -e {_PULLED} ] || cat {_PULLED}",
    }
    yield "containerd.io", "2.3.5-1", runtime
    yield (
        "cri-tools",
        "1.34.0-1.1",
        {"usr/bin/crictl": f'[ "$1" = pull ] && echo "$2" >> {_PULLED}'},
    )
    yield "zstd", "1.5.4-1", {}
    yield "conntrack", "1:1.4.7-1", {}
    for kubernetes in (*OFFERED, UPGRADED_FROM):
        version = f"{kubernetes.version.removeprefix('v')}-1.1"
        yield "kubeadm", version, {"usr/bin/kubeadm": _kubeadm(kubernetes)}
        yield "kubelet", version, {}
        yield "kubectl", version, {}


def _kubeadm(kubernetes: Kubernetes) -> str:
    images = f"printf '%s\\n' {PAUSE_IMAGE} registry.k8s.io/etcd:{ETCD[kubernetes.etcd]}-0"
    return f"""case "$*" in
version*) echo {kubernetes.version} ;;
"config images list"*) {images} ;;
"config images pull"*) {images} > {_PULLED} ;;
*) echo "kubeadm: this stand-in knows only its version and its images" >&2; exit 1 ;;
esac"""


def _write_script(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
