"""Install Debian 13 into the cache, as the system of machines that boot with systemd."""

from __future__ import annotations

import shutil
from pathlib import Path

from lab.building.cache import cache_root, digest, make_once
from lab.building.tools import SetupError, run
from lab.progress import Progress

_BOOTSTRAP = (
    "mmdebstrap",
    "--mode=unshare",
    "--variant=minbase",
    "--include=systemd-sysv,dbus,cloud-init,sudo,iproute2,iptables,conntrack,zstd,needrestart",
    "--include=busybox-static,openssh-server",
    "trixie",
)


def ensure(progress: Progress) -> Path:
    """Return the root directory of the system."""

    def install(directory: Path) -> None:
        if not shutil.which("mmdebstrap"):
            raise SetupError("Run `apt-get install mmdebstrap debian-archive-keyring` first.")
        with progress.watching(lambda: "installing Debian 13 for the machines"):
            otherwise = "Debian could not be installed: check the network, then run this again."
            run([*_BOOTSTRAP, directory / "root"], otherwise=otherwise)

    return make_once(cache_root() / "systems" / digest(*_BOOTSTRAP), install, progress) / "root"
