"""Fetch etcd, Kubernetes' servers and kubectl for the light world. Nothing is compiled."""

from __future__ import annotations

import platform
from pathlib import Path

from lab.building import prebuilt
from lab.building.cache import cache_root, digest, make_once
from lab.progress import Progress

_SERVERS, _, _CLIENT = prebuilt.KUBERNETES
PINNED = (prebuilt.ETCD, _SERVERS, _CLIENT)
MINOR = _SERVERS.version.rpartition(".")[0]
WANTED = ("etcd >=3.4", f"{_SERVERS.name} {MINOR}.*", f"{_CLIENT.name} {MINOR}.*")
"""What a host gets for which no builds are pinned."""


def ensure(progress: Progress) -> Path:
    """Return the directory of the programs. Raise SetupError if they cannot be fetched."""
    host = (platform.system(), platform.machine())

    def fetch(directory: Path) -> None:
        with progress.watching(lambda: "fetching etcd and Kubernetes from conda-forge"):
            if host == ("Linux", "x86_64"):
                prebuilt.fetch(PINNED, directory)
            else:
                prebuilt.fetch_matching(WANTED, directory)

    key = digest(*host, repr(PINNED))
    return make_once(cache_root() / "programs" / f"servers-{key}", fetch, progress)
