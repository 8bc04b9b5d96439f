"""Fetch etcd 3.5 from Debian 13, for tests and drills. The packages are only unpacked."""

from __future__ import annotations

import hashlib
import tempfile
from pathlib import Path

from lab.building.cache import cache_root, digest, make_once
from lab.building.tools import SetupError, run
from lab.progress import Progress

VERSION = "3.5.16-4"
IMAGE_TAG = "3.5.16-0"
"""kubeadm chooses etcd's flags by the tag of its image."""
SHA256 = {
    "etcd-client": "7eb67e305ba2ce523a5a0b29bf88750ded3f724769c7111a83382b7909f9977b",
    "etcd-server": "0875921bb0d023f2af9b8e15cdfbe417a03e65731345fb832c40f9c2dd72967b",
}
# The host may lack Debian's keys, so the checksums above take the place of the signature.
_SOURCE = "deb [arch=amd64 trusted=yes target=Packages] http://deb.debian.org/debian trixie main\n"


def programs(progress: Progress) -> Path:
    """Return the folder with etcd, etcdctl and etcdutl. It needs apt on the first call."""
    directory = cache_root() / "programs" / f"etcd-{VERSION}-{digest(*SHA256.values())}"
    return make_once(directory, _fetch, progress) / "usr/bin"


def _fetch(directory: Path) -> None:
    with tempfile.TemporaryDirectory(dir=directory) as temporary:
        scratch = Path(temporary)
        (scratch / "lists/partial").mkdir(parents=True)
        (scratch / "sources.list").write_text(_SOURCE)
        apt = [
            "apt-get",
            f"-oDir::State::Lists={scratch}/lists",
            f"-oDir::Cache={scratch}",
            f"-oDir::Etc::SourceList={scratch}/sources.list",
            "-oDir::Etc::SourceParts=-",
        ]
        failure = f"apt could not fetch etcd {VERSION}: check the network, or pin a newer version."
        for arguments in (["update"], ["download", *(f"{name}={VERSION}" for name in SHA256)]):
            run([*apt, *arguments], otherwise=failure, cwd=scratch, attempts=3)
        for name, expected in SHA256.items():
            package = scratch / f"{name}_{VERSION}_amd64.deb"
            if hashlib.sha256(package.read_bytes()).hexdigest() != expected:
                raise SetupError(f"{package.name} does not have the SHA-256 {expected}.")
            run(["dpkg-deb", "--extract", package, directory], otherwise=f"{name} is damaged.")
