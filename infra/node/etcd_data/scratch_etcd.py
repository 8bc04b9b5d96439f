"""Runs a second etcd beside the serving one, with the same program and without a network.

It has a network namespace of its own, and listens only on Unix sockets in a folder of root.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ..base.failures import UnfinishedError
from ..base.static_pods import ETCD, StaticPods
from .etcd_members import Etcd, Membership, read_membership
from .etcd_tools import serving_etcd
from .member_data import EtcdData

NAME = "rehearsal"
PEER_URL = "unix://peer:0"
"""etcd wants HOST:PORT for a Unix socket too, and takes that as the name of its file."""
_CLIENT_SOCKET = "client:0"
_CALL_S = 60.0
"""etcd and etcdctl share a small part of a processor."""


class _ScratchEtcd(Etcd):
    def run(self, command: Sequence[str], *, endpoint: str = "", timeout_s: float = 0) -> str:
        return super().run(command, endpoint=endpoint, timeout_s=max(timeout_s, _CALL_S))

    def _list(self, consistency: str) -> Membership:  # noqa: ARG002 - it is its own quorum
        return read_membership(self.query(["member", "list"]))

    def _tls_flags(self) -> list[str]:
        return []


class EndedError(Exception):
    """The scratch etcd has ended. This is no NodeError, so that nothing waits for it."""

    def __init__(self, exit_code: int) -> None:
        super().__init__(f"the scratch etcd exited with status {exit_code}")
        self.was_killed = exit_code < 0


@contextmanager
def scratch_etcd(data: Path, pods: StaticPods) -> Iterator[Callable[[], Etcd]]:
    """Start etcd on this restored folder, with the quota of the serving one."""
    serving = serving_etcd(EtcdData(pods.data).database)
    if serving is None:
        raise UnfinishedError("no etcd runs on this machine")
    flags = {
        "name": NAME,
        "data-dir": data,
        "listen-peer-urls": PEER_URL,
        "listen-client-urls": f"unix://{_CLIENT_SOCKET}",
        "advertise-client-urls": f"unix://{_CLIENT_SOCKET}",
        "quota-backend-bytes": pods.flags(ETCD).get("quota-backend-bytes", 0),
        # Its writes would compete with those of the serving etcd.
        "unsafe-no-fsync": "true",
    }
    command = ["unshare", "--net", f"/proc/{serving.pid}/exe"]
    command += [f"--{name}={value}" for name, value in flags.items()]
    # Its log may quote the data, and variables such as ETCD_LISTEN_CLIENT_URLS would be flags.
    quiet, variables = subprocess.DEVNULL, {"PATH": os.environ.get("PATH", os.defpath)}
    with subprocess.Popen(command, cwd=data, env=variables, stdout=quiet, stderr=quiet) as etcd:

        def connect() -> Etcd:
            if etcd.poll() is not None:
                raise EndedError(etcd.returncode)
            # The path of a socket may have only 107 characters.
            return _ScratchEtcd(f"unix:///proc/{etcd.pid}/cwd/{_CLIENT_SOCKET}")

        try:
            yield connect
        finally:
            etcd.kill()
