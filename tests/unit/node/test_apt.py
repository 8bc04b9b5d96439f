"""Tests of packages on Debian and Ubuntu. The fakes repeat answers of the real apt and dpkg."""

from __future__ import annotations

from pathlib import Path

import pytest

from infra.node.image import packages, prepare_image
from infra.node.image.packages import Download, Package, Packages

LOCKED = """if [ -e locked-$(basename $0) ]; then
    rm locked-$(basename $0)
    echo 'dpkg: error: dpkg frontend lock was locked by another process with pid 7' >&2
    exit 2
fi
"""
PROGRAMS = {
    "apt-cache": "echo ' kubelet | 1.36.3-1.1 | https://pkgs.k8s.io  Packages'",
    "apt-get": """case "$*" in
*update*) ;;
*) if [ -e interrupted ]; then
    echo "E: dpkg was interrupted, you must manually run 'dpkg --configure -a'" >&2
    exit 100
fi
touch installed ;;
esac
""",
    "apt-mark": f"{LOCKED}touch held",
    "dpkg": f"{LOCKED}rm -f interrupted",
    "dpkg-query": """[ -e installed ] || exit 1
[ -e held ] && wanted=h || wanted=i
echo "${wanted}i |1.36.3-1.1"
""",
}
UBUNTU = prepare_image.System("ubuntu", "noble", "amd64")
KUBELET = (Package("kubelet", "1.36.3"),)


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Set up a fake system without packages. Files in the returned folder switch on its faults."""
    (tmp_path / "bin").mkdir()
    for name, text in PROGRAMS.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\ncd {tmp_path}\n{text}")
        (tmp_path / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:/usr/bin:/bin")
    monkeypatch.setattr(packages, "LOCKED_PAUSE_S", 0.0)
    return tmp_path


def test_an_installation_that_was_interrupted_is_completed(system: Path) -> None:
    (system / "interrupted").touch()
    wanted = Packages(KUBELET)
    assert wanted.problem() == "kubelet is not installed"
    wanted.fix_it()
    assert wanted.problem() is None


@pytest.mark.parametrize("program", ["apt-mark", "dpkg"])
def test_packages_are_installed_once_another_program_releases_its_lock(
    program: str, system: Path
) -> None:
    """A new machine checks for updates by itself, and apt-mark and dpkg do not wait for locks."""
    (system / "interrupted").touch()
    (system / f"locked-{program}").touch()
    wanted = Packages(KUBELET)
    wanted.fix_it()
    assert wanted.problem() is None


def test_packages_are_installed_with_the_keys_of_today(system: Path) -> None:
    (system / "Release.key").write_text("valid until 2028")
    (system / "regrow.asc").write_text("valid until 2026")
    key = Download(system / "regrow.asc", (system / "Release.key").as_uri())
    Packages(KUBELET, keys=(key,)).fix_it()
    assert key.path.read_text() == "valid until 2028"
    wanted = prepare_image.packages(prepare_image.Versions("1.36.3"), UBUNTU)
    (all_of_them,) = [part for part in wanted if isinstance(part, Packages)]
    assert [key.path.name for key in all_of_them.keys] == [
        "regrow-kubernetes.asc",
        "regrow-containerd.asc",
    ]


@pytest.mark.parametrize(
    ("offered", "wanted", "installed"),
    [
        ("2.4.2 2.3.5 2.3.4", "2", "2.3.5"),
        ("2.2.9 1.7.2", "2", "2.2.9"),
        ("2.4.2 2.3.5", "2.4", "2.4.2"),
    ],
)
def test_containerd_has_the_tested_series_unless_the_user_or_the_mirror_differs(
    system, offered, wanted, installed
):
    (system / "bin/apt-cache").write_text(f"#!/bin/sh\nprintf 'c | %s-1 | x\\n' {offered}")
    (system / "bin/apt-get").write_text(f'#!/bin/sh\necho "$*" >> {system}/asked')
    found = prepare_image.packages(prepare_image.Versions("1.36.3", wanted), UBUNTU)
    containerd = next(one for one in found if isinstance(one, Packages)).packages[0]
    Packages((containerd,)).fix_it()
    assert f"containerd.io={installed}-1" in (system / "asked").read_text()
