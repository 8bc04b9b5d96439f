"""Test the versions and settings of an image against the real kubeadm and containerd."""

from __future__ import annotations

import io
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from infra.node.base.machine import run
from infra.node.image.packages import EtcdTools, File
from infra.node.image.prepare_image import System, Versions, decided_by, this_kubeadm
from lab.building import build
from lab.progress import Progress
from lab.versions import chosen

PROGRAMS = build.build(Progress(io.StringIO()))
ETCD_OF_KUBEADM = {"1.34": "3.6.5", "1.37": "3.7.0"}


def test_containerd_and_etcds_tools_have_the_versions_that_kubeadm_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{PROGRAMS}:/usr/bin:/bin")
    kubeadm = this_kubeadm()
    decided = decided_by(
        kubeadm, Versions(chosen().version.removeprefix("v")), System("debian", "trixie", "amd64")
    )
    (tools,) = [one for one in decided if isinstance(one, EtcdTools)]
    there = run([f"{PROGRAMS}/etcdctl", "version"], timeout_s=60).split("\n")[0].rpartition(" ")[2]
    assert tools.version == ETCD_OF_KUBEADM[chosen().minor]
    # All local clusters share one etcd, which has another version.
    assert replace(tools, version=there).problem() is None

    (settings,) = [
        one for one in decided if isinstance(one, File) and one.path.name == "config.toml"
    ]
    (tmp_path / "config.toml").write_text(settings.text)
    command = [
        f"{PROGRAMS}/containerd",
        "--config",
        str(tmp_path / "config.toml"),
        "config",
        "dump",
    ]
    read = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert f"sandbox = '{kubeadm.image('pause')}'" in read
    assert "SystemdCgroup = true" in read
