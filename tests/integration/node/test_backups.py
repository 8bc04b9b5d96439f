"""What a new machine needs beside a snapshot, with real kubeadm and a real API server."""

from __future__ import annotations

import base64
import io
import json
import stat
from pathlib import Path
from typing import Any

import pytest
from kubernetes import client

from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.machine import Image, Machine, run
from infra.node.base.metadata import Identity
from infra.node.configuration import restored_configuration
from infra.node.etcd_data.backups import (
    PAIRS,
    Authorities,
    Description,
    configurations,
    kubernetes_version,
    versions_of_the_image,
)
from infra.node.etcd_data.etcd_members import Etcd
from infra.node.etcd_data.snapshots import Snapshots
from infra.node.joining.replacement import require_same_cluster, require_same_versions
from lab.building import build
from lab.progress import Progress
from lab.versions import chosen
from tests.lab.local.control_plane import ControlPlane

PROGRAMS = build.build(Progress(io.StringIO()))
KUBERNETES = chosen().version
MACHINE = Machine(
    Identity("i-0a", "us-east-1a", "us-east-1", "10.77.1.5"), Image(), "drill", "10.77.0.10:6443"
)
KMS_KEY = "alias/aws/ssm"
"""moto knows this key without a call to KMS."""


@pytest.fixture(autouse=True)
def _programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{PROGRAMS}:/usr/bin:/bin")


def cluster_configuration(pki: Path) -> str:
    return (
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n"
        f"certificatesDir: {pki}\nencryptionAlgorithm: ECDSA-P256\n"
        f"kubernetesVersion: {KUBERNETES}\n"
    )


def make_certificates(pki: Path) -> Authorities:
    """Let kubeadm add what the folder lacks, with the configuration of a restore."""
    file = pki.with_suffix(".yaml")
    kubelet = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
    file.write_text(restored_configuration(MACHINE, cluster_configuration(pki), kubelet))
    run(["kubeadm", "init", "phase", "certs", "all", "--config", str(file)], timeout_s=120)
    return Authorities(pki)


def test_a_new_machine_gets_the_saved_authorities_and_kubeadm_signs_with_them(
    tmp_path: Path, api: Api, ssm: Any
) -> None:
    old = make_certificates(tmp_path / "old")
    fingerprints = old.back_up(MACHINE, api, KMS_KEY)
    assert old.back_up(MACHINE, api, KMS_KEY) == fingerprints == old.fingerprints()
    names = [MACHINE.authority_parameter(one) for one in fingerprints.values()]
    stored = ssm.get_parameters(Names=names)["Parameters"]
    assert [(one["Type"], one["Version"]) for one in stored] == [("SecureString", 1)] * 4

    Authorities(tmp_path / "new").fetch(MACHINE, api, fingerprints)
    for _, private in PAIRS.values():
        assert stat.S_IMODE((tmp_path / "new" / private).stat().st_mode) == 0o600
    assert make_certificates(tmp_path / "new").fingerprints() == fingerprints
    assert (tmp_path / "new/etcd/peer.key").exists()

    with pytest.raises(NodeError, match="the authority sa was never saved"):
        Authorities(tmp_path / "other").fetch(MACHINE, api, fingerprints | {"sa": "0" * 64})
    ssm.put_parameter(Name=names[0], Value="{}", Type="SecureString", Overwrite=True)
    with pytest.raises(NodeError, match="does not hold the pair with this fingerprint"):
        Authorities(tmp_path / "other").fetch(MACHINE, api, fingerprints)


def test_the_authority_of_an_earlier_cluster_with_this_name_is_refused(
    tmp_path: Path, api: Api
) -> None:
    earlier, present = (
        (make_certificates(tmp_path / name).pki / "ca.crt").read_bytes() for name in "ab"
    )
    with pytest.raises(NodeError, match="does not name the cluster's authority"):
        require_same_cluster(MACHINE, api, present)
    identity = json.dumps({"ca_data": base64.b64encode(present).decode()})
    api.publish(MACHINE.kubeconfig_parameter("remediate"), identity)
    require_same_cluster(MACHINE, api, present)
    require_same_cluster(MACHINE, api, earlier + present)
    with pytest.raises(NodeError, match="the snapshot is of another cluster"):
        require_same_cluster(MACHINE, api, earlier)


@pytest.mark.parametrize("program", ["kubernetes", "etcd"])
def test_an_image_needs_the_minor_versions_of_the_snapshot(program: str) -> None:
    installed = versions_of_the_image()
    major, minor, _ = installed[program].split(".")

    def saved(version: str) -> Description:
        return Description("drill", "1", 1, installed | {program: version}, {}, "", "")

    require_same_versions(saved(f"{major}.{minor}.99"), installed)
    for other in (int(minor) - 1, int(minor) + 1):
        with pytest.raises(NodeError, match=f"the snapshot is of {program} {major}.{other}.0, but"):
            require_same_versions(saved(f"{major}.{other}.0"), installed)


def test_the_configuration_is_read_from_the_cluster_and_a_snapshot_counts_without_it(
    new_plane: ControlPlane, tmp_path: Path, api: Api
) -> None:
    def read() -> tuple[str, str]:
        return configurations(new_plane.server, new_plane.authority.folder / "admin.conf")

    told = Snapshots(Etcd(), api, tmp_path).describe({}, MACHINE, Authorities(tmp_path), read)
    assert 'configmaps "kubeadm-config" not found' in told["incomplete"]
    text = cluster_configuration(tmp_path)
    saved = {"kubeadm-config": {"ClusterConfiguration": text}, "kubelet-config": {"kubelet": "a"}}
    for name, data in saved.items():
        body = {"metadata": {"name": name}, "data": data}
        client.CoreV1Api(new_plane.admin).create_namespaced_config_map("kube-system", body)
    assert read() == (text, "a")
    assert f"v{kubernetes_version(text)}" == KUBERNETES
