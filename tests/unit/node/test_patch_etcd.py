"""The program that gives one member a newer etcd 3.6. The member runs what its manifest names."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from infra.node.base.failures import NodeError
from infra.node.etcd_data.etcd_members import Etcd, Membership, Status
from infra.node.patch_etcd import PATCHED, Patch
from tests.unit.node.members import ASKED, DOWN, UP, cluster, member

OLD = "spec:\n  containers:\n  - name: etcd\n    image: mirror.test:5000/etcd:3.6.8-0\n"
NEW = OLD.replace("3.6.8", PATCHED)
PROGRAMS = {
    "ctr": "cat pulled",
    "crictl": '[ ! -e no-registry ] && echo "$2" >> pulled',
    "kubectl": """
        case "$*" in *readyz*) if [ -e api-ends -a -e previous ]; then echo ending; exit 1; fi; esac
        case "$*" in *node/*) if [ -e not-ready ]; then echo timed out; exit 1; fi; esac
        [ -e no-mirror-pod ] || sed -n 's/.*image: //p' etcd.yaml""",
}


@dataclass(frozen=True)
class Members(Etcd):
    folder: Path = Path()

    def members(self, *, unasked: str = "") -> Membership:
        version = (self.folder / "etcd.yaml").read_text().rpartition(":")[2].partition("-")[0]
        if version == PATCHED and (self.folder / "no-start").exists():
            raise NodeError("connection refused")
        third = DOWN if (self.folder / "no-third").exists() else UP
        return cluster(member(ASKED, Status(version=version)), member("e0"), member("f0", third))


@pytest.fixture
def patch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Patch:
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\ncd {tmp_path}\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    (tmp_path / "pulled").touch()
    (tmp_path / "etcd.yaml").write_text(OLD)
    files = (tmp_path / "etcd.yaml", tmp_path / "previous")
    return Patch((tmp_path / "ended").touch, Members(folder=tmp_path), *files, 0)


@pytest.mark.parametrize(
    ("fault", "words", "left"),
    [
        ("no-registry", "crictl pull", OLD),
        ("no-third", "i-f0 is not a healthy voter", OLD),
        ("no-start", "did not start, so the old one is back", OLD),
        ("no-mirror-pod", "still shows the old pod", NEW),
        ("api-ends", "ending", NEW),
        ("not-ready", "timed out", NEW),
    ],
)
def test_a_failure_leaves_a_member_that_runs_and_a_second_run_finishes(
    patch, tmp_path, fault, words, left
):
    (tmp_path / fault).touch()
    with pytest.raises(NodeError, match=words):
        patch.carry_out()
    assert (patch.manifest.read_text(), patch.previous.exists()) == (left, left == NEW)
    (tmp_path / fault).unlink()
    patch.carry_out()
    assert (patch.manifest.read_text(), patch.previous.exists()) == (NEW, False)
    assert (tmp_path / "ended").exists()
    assert (tmp_path / "pulled").read_text() == f"mirror.test:5000/etcd:{PATCHED}-0\n"


def test_a_run_after_a_reboot_still_puts_the_old_image_back(patch, tmp_path):
    for fault in ("no-mirror-pod", "no-start"):
        (tmp_path / fault).touch()
        with pytest.raises(NodeError):
            patch.carry_out()
    assert patch.manifest.read_text() == OLD


@pytest.mark.parametrize("version", ["3.6.11", "3.7.0"])
def test_a_member_that_is_new_enough_is_never_taken_back(patch, version):
    patch.previous.write_text(OLD)
    patch.manifest.write_text(OLD.replace("3.6.8", version))
    patch.carry_out()
    assert version in patch.manifest.read_text()
    assert not patch.previous.exists()
