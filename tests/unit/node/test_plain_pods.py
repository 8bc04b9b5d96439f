"""Which layouts of a kubeadm control plane the programs accept."""

from __future__ import annotations

from pathlib import Path

import pytest

from infra.node.base.failures import NodeError
from infra.node.base.plain_pods import PlainPods


def pods_with_key(folder: Path, *, pki: Path, key: Path) -> PlainPods:
    (folder / "manifests").mkdir(parents=True)
    (pki / "etcd").mkdir(parents=True)
    (folder / "pki").symlink_to(pki)
    (folder / "manifests/etcd.yaml").write_text(f"    - --peer-key-file={key}\n")
    return PlainPods(folder)


def test_the_peer_key_may_be_named_through_a_linked_folder_even_while_it_is_aside(tmp_path):
    ssl = tmp_path / "ssl"
    pods_with_key(tmp_path, pki=ssl, key=ssl / "etcd/peer.key").require_kubeadms_layout()


@pytest.mark.parametrize(
    ("pki", "key"),
    [
        ("kubernetes/ssl", "kubernetes/ssl/etcd/member.key"),
        ("kubernetes/ssl", "kubernetes/other/etcd/peer.key"),
        ("outside", "outside/etcd/peer.key"),
    ],
)
def test_a_peer_key_with_which_a_freeze_would_not_stop_etcd_is_refused(tmp_path, pki, key):
    pods = pods_with_key(tmp_path / "kubernetes", pki=tmp_path / pki, key=tmp_path / key)
    with pytest.raises(NodeError, match="--peer-key-file is not"):
        pods.require_kubeadms_layout()
