"""The program that upgrades one control plane. Small scripts stand in for kubeadm and apt."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from infra.node.base.failures import NodeError
from infra.node.base.machine import Image
from infra.node.etcd_data.etcd_members import Etcd, Member, Membership
from infra.node.image.packages import Package, Packages
from infra.node.image.prepare_image import System, Versions
from infra.node.image.rpm import RpmPackages
from infra.node.upgrade_control_plane import Upgrade, kubeadm_alone
from tests.unit.node.members import DOWN, cluster, member

OLD, NEW = "1.36.8", "1.37.3"
UBUNTU = System("ubuntu", "noble", "amd64")
# kubeadm fails before the phase that the file `fails` names.
PROGRAMS = {
    "kubeadm": f"""phase() {{ [ "$(cat fails)" != $1 ] || {{ echo "$1 is broken"; exit 1; }}; }}
case "$*" in
version*) echo v{NEW} ;;
config*) echo registry.k8s.io/etcd:3.7.0-0 registry.k8s.io/pause:3.10.2 ;;
*"phase preflight"*) echo "$*" >> checks; phase preflight ;;
*) echo "$*" >> calls
   phase control-plane; echo "    image: registry.k8s.io/kube-apiserver:v{NEW}" > manifest
   phase upload-config; [ $2 = node ] || echo {NEW} > configured
   phase addon ;;
esac""",
    "kubectl": """case "$*" in
*kubeadm-config*) echo "kubernetesVersion: v$(cat configured)" ;;
*/readyz) [ "$(cat fails)" != readyz ] || [ ! -s calls ] || { echo "readyz is broken"; exit 1; } ;;
*"set env"*) [ "$(cat fails)" != env ] && cp calls pinged-after ;;
*/version) printf '{"gitVersion": "%s"}' "$(sed 's/.*://' manifest)" ;;
esac""",
    "etcdctl": "echo etcdctl version: 3.7.0",
    "etcdutl": "echo etcdutl version: 3.7.0",
}


@dataclass(frozen=True)
class ListedEtcd(Etcd):
    third: Member = member("c0")  # noqa: RUF009 - it is frozen

    def members(self, *, unasked: str = "") -> Membership:
        return cluster(member("a0"), member("b0"), self.third)


@pytest.fixture
def upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Upgrade:
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\ncd {tmp_path}\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    (tmp_path / "manifest").write_text(f"    image: registry.k8s.io/kube-apiserver:v{OLD}\n")
    (tmp_path / "configured").write_text(OLD)
    (tmp_path / "fails").touch()
    (tmp_path / "calls").touch()
    image = Image(ignore_preflight_errors=["SystemVerification"])
    files = (tmp_path / "manifest", tmp_path / "unfinished")

    def end_api_server():
        (tmp_path / "ended").write_text((tmp_path / "manifest").read_text())

    return Upgrade(Versions(NEW), UBUNTU, image, end_api_server, ListedEtcd(), *files, within_s=0)


def subcommands(folder: Path) -> list[str]:
    return [call.split()[1] for call in (folder / "calls").read_text().splitlines()]


def test_the_first_control_plane_applies_without_the_approval_binding(upgrade, tmp_path):
    upgrade.carry_out()
    (call,) = (tmp_path / "calls").read_text().splitlines()
    assert call.startswith(f"upgrade apply v{NEW} --yes --skip-phases=")
    assert "bootstrap-token" in call
    assert "--ignore-preflight-errors=SystemVerification" in (tmp_path / "checks").read_text()


@pytest.mark.parametrize("fails", ["", "env"])
def test_kube_proxy_gets_its_pings_back_but_cannot_stop_an_upgrade(upgrade, tmp_path, fails):
    (tmp_path / "fails").write_text(fails)
    upgrade.carry_out()
    after = [file.read_text().split()[1] for file in tmp_path.glob("pinged-after")]
    assert (after, upgrade.unfinished.exists()) == ([] if fails else ["apply"], False)


def test_the_api_servers_clients_leave_before_etcd_restarts(upgrade, tmp_path):
    upgrade.carry_out()
    assert OLD in (tmp_path / "ended").read_text()


def test_the_only_api_server_keeps_its_clients(upgrade, tmp_path):
    class OneMember(Etcd):
        def members(self, *, unasked=""):
            return cluster(member("a0"))

    replace(upgrade, etcd=OneMember()).carry_out()
    assert (subcommands(tmp_path), (tmp_path / "ended").exists()) == (["apply"], False)


def test_a_later_control_plane_follows_the_configuration_once(upgrade, tmp_path):
    (tmp_path / "configured").write_text(NEW)
    upgrade.carry_out()
    upgrade.carry_out()
    assert subcommands(tmp_path) == ["node"]


@pytest.mark.parametrize("phase", ["control-plane", "upload-config", "addon", "readyz"])
def test_a_failed_apply_is_repeated_whatever_it_has_changed(upgrade, tmp_path, phase):
    (tmp_path / "fails").write_text(phase)
    with pytest.raises(NodeError):
        upgrade.carry_out()
    assert upgrade.unfinished.read_text().split() == [NEW, "apply"]
    (tmp_path / "fails").write_text("")
    upgrade.carry_out()
    assert subcommands(tmp_path) == ["apply", "apply"]
    assert not upgrade.unfinished.exists()


def test_a_failed_check_leaves_the_upgrade_not_begun(upgrade, tmp_path, capsys):
    (tmp_path / "fails").write_text("preflight")
    with pytest.raises(NodeError):
        upgrade.carry_out()
    assert "preflight is broken" in capsys.readouterr().out
    assert (subcommands(tmp_path), upgrade.unfinished.exists()) == ([], False)


@pytest.mark.parametrize("third", [member("c0", DOWN), member("c0", learner=True)])
def test_etcd_does_not_restart_while_the_quorum_needs_it(upgrade, tmp_path, third):
    with pytest.raises(NodeError, match="i-c0 is not a healthy voter"):
        replace(upgrade, etcd=ListedEtcd(third=third)).carry_out()
    assert (subcommands(tmp_path), upgrade.unfinished.exists()) == ([], False)


def test_a_command_that_comes_late_does_not_go_back(upgrade, tmp_path):
    upgrade.carry_out()
    with pytest.raises(NodeError, match=f"has {NEW}, which is newer than {OLD}"):
        replace(upgrade, wanted=Versions(OLD)).carry_out()
    assert subcommands(tmp_path) == ["apply"]


@pytest.mark.parametrize("system", [UBUNTU, System("amzn", "", "amd64")])
def test_only_kubeadm_is_installed_from_the_source_of_the_new_version(system):
    *sources, packages = kubeadm_alone(Versions(NEW), system)
    assert isinstance(packages, (Packages, RpmPackages))
    assert packages.packages == (Package("kubeadm", NEW),)
    assert sources
    assert all("/v1.37/" in repr(source) for source in sources)
    assert "docker" not in repr(packages)
