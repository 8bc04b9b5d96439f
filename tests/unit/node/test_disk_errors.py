"""A disk error of etcdutl or zstd counts against the machine, for functions of every version."""

import shlex
from typing import Any

import pytest

from functions.domain.etcd.snapshots import blames_disk, blames_snapshot
from infra.node.base.failures import NodeError, UnfinishedError
from infra.node.etcd_data.member_data import EtcdData
from infra.node.etcd_data.snapshots import DatabaseStatus
from infra.node.etcd_data.stored_snapshot import StoredSnapshot


class Bucket:
    def fetch(self, bucket, key, file, accept):
        file.write_bytes(b"data")


def read(folder, key):
    connection: Any = (None, Bucket())
    StoredSnapshot(f"snapshots/{key}", folder, lambda: connection, 0).database()


def restore(folder, key):
    (folder / key).write_bytes(b"data")
    status = DatabaseStatus("1", 1, 1, "3.6.0")
    EtcdData(folder / "etcd").unpack(folder / key, status, name="a", peer_url="b", number=1)


@pytest.mark.parametrize(
    ("step", "key", "output", "is_disk"),
    [
        (read, "a.db", "Error: read a.db: input/output error", True),
        (read, "a.db", "Error: open a.db: read-only file system", True),
        (read, "a.db", "Error: invalid database", False),
        (read, "a.db.zst", "zstd: error 37 : Read error", True),
        (read, "a.db.zst", "Write error : cannot write block : Input/output error", True),
        (read, "a.db.zst", "a.db.zst : Read error (39) : premature end", False),
        (restore, "a.db", "Error: cannot read the hash of the snapshot: input/output error", True),
        (restore, "a.db", "Error: expected sha256 [1], got [2]", False),
    ],
)  # fmt: skip
def test_only_an_error_about_the_content_blames_the_snapshot(
    tmp_path, monkeypatch, step, key, output, is_disk
):
    for name in ("etcdutl", "zstd"):
        version = '[ "$1" = version ] && echo 3.6.8 && exit'
        (tmp_path / name).write_text(f"#!/bin/sh\n{version}\necho {shlex.quote(output)}; exit 1")
        (tmp_path / name).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NodeError) as raised:
        step(tmp_path, key)
    assert isinstance(raised.value, UnfinishedError) is is_disk
    # Older functions go by these words alone, and older images use them for every error.
    assert ("is damaged" not in str(raised.value)) is is_disk
    for error in (str(raised.value), f"{key} is damaged: {output}"):
        assert (blames_disk(error), blames_snapshot(error)) == (is_disk, not is_disk)
