"""Restore a snapshot in an etcd of its own, with etcd's tools alone, and read from it."""

from __future__ import annotations

import socket
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from lab.paths import WorldError


def read_from_snapshot(snapshot: Path, key: str, environment: Mapping[str, str]) -> bytes:
    """Return the key's value, which is empty if the key is missing.

    The PATH of `environment` must have etcd and its tools. Raise WorldError if a tool fails.
    """

    def run(*command: str) -> bytes:
        done = subprocess.run(command, env=environment, capture_output=True, check=False)
        if done.returncode:
            raise WorldError(f"{command[0]} has failed: {done.stderr.decode(errors='replace')}")
        return done.stdout

    clients, peers = _free_urls()
    with tempfile.TemporaryDirectory() as folder:
        data = f"--data-dir={folder}/data"
        run("etcdutl", "snapshot", "restore", str(snapshot), data)
        urls = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"]
        command = ["etcd", data, *urls, f"--listen-peer-urls={peers}"]
        with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL) as etcd:
            try:
                flags = (f"--endpoints={clients}", "--dial-timeout=60s", "--command-timeout=60s")
                return run("etcdctl", *flags, "get", key, "--print-value-only")
            finally:
                etcd.kill()


def _free_urls() -> list[str]:
    with socket.socket() as one, socket.socket() as other:
        for each in (one, other):
            each.bind(("127.0.0.1", 0))
        return [f"http://127.0.0.1:{each.getsockname()[1]}" for each in (one, other)]
