"""Tests of packages on Amazon Linux 2023.

The commands, except those for updates, were tried with the real dnf and rpm.
The test system has neither program.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from infra.node.image import prepare_image
from infra.node.image.packages import File, Package
from infra.node.image.rpm import RpmPackages

AMAZON_LINUX = prepare_image.System(prepare_image.AMAZON_LINUX, "", "amd64")
RPM = """#!/bin/sh
for name; do :; done
cat {0}/$name
"""
DNF = """#!/bin/sh
echo "$*" >> {0}/asked
printf 1.36.3 > {0}/kubelet
printf 2.3.7 > {0}/containerd
"""


def test_packages_are_installed_in_the_wanted_versions_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in (("rpm", RPM), ("dnf", DNF)):
        (tmp_path / name).write_text(text.format(tmp_path))
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    packages = RpmPackages((Package("containerd", "2"), Package("kubelet", "1.36.3")))
    assert packages.problem() == "containerd is not installed; kubelet is not installed"
    packages.fix_it()
    assert packages.problem() is None
    assert (tmp_path / "asked").read_text().endswith(" install containerd-2.* kubelet-1.36.3-*\n")
    assert RpmPackages((Package("kubelet", "1.36.4"),)).problem() == "kubelet is 1.36.3, not 1.36.4"


def test_kubernetes_packages_are_signed_and_excluded_from_system_upgrades() -> None:
    (source,) = [
        one
        for one in prepare_image.packages(prepare_image.Versions("1.36.3"), AMAZON_LINUX)
        if isinstance(one, File)
    ]
    settings = source.text.splitlines()
    url = "https://pkgs.k8s.io/core:/stable:/v1.36/rpm/"
    assert {
        f"baseurl={url}",
        "gpgcheck=1",
        f"gpgkey={url}repodata/repomd.xml.key",
        "enabled=0",
    } <= set(settings)


def test_services_that_rpm_packages_leave_disabled_start_with_the_machine() -> None:
    names = [
        one.name for one in prepare_image.packages(prepare_image.Versions("1.36.3"), AMAZON_LINUX)
    ]
    assert {"containerd at each start", "kubelet at each start"} <= set(names)


def test_security_updates_come_from_the_latest_release_and_spare_a_chosen_containerd(
    tmp_path, monkeypatch
):
    script = f'case "$*" in *upgrade) echo "$*" > {tmp_path}/asked ;; esac'
    (tmp_path / "dnf").write_text(f"#!/bin/sh\n{script}\n[ -e {tmp_path}/asked ] || exit 100")
    (tmp_path / "dnf").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    wanted = prepare_image.Versions("1.36.3", "2.3", updates=True)
    (updates,) = [
        one for one in prepare_image.packages(wanted, AMAZON_LINUX) if one.name == "updates"
    ]
    assert prepare_image.check(updates, fix=True).state == prepare_image.MENDED
    assert "--releasever=latest --security --exclude=containerd" in (tmp_path / "asked").read_text()
