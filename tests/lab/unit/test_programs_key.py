"""Programs are compiled again exactly when something that they depend on has changed."""

import shutil
from pathlib import Path

import pytest

from lab.building.modules import (
    ATTACHER_VERSION,
    AUTHENTICATOR,
    CLOUD_CONTROLLER,
    CONTAINERD_VERSION,
    MACHINE,
    OTHER_ETCD,
    SERVICES,
    SOURCES,
    STORAGE,
    TERMINATION_HANDLER,
    VCENTER,
    WORKLOADS,
    kubernetes_target,
    target_key,
)
from lab.building.prebuilt import KUBERNETES
from lab.paths import WorldError
from lab.versions import ETCD, OFFERED, UPGRADED_FROM, UPGRADED_TO, chosen, chosen_etcd

PREBUILT, COMPILED = OFFERED


@pytest.fixture
def sources(tmp_path):
    return Path(shutil.copytree(SOURCES, tmp_path / "programs"))


def test_the_same_sources_elsewhere_have_the_same_key(sources):
    assert target_key(MACHINE, sources) == target_key(MACHINE)


@pytest.mark.parametrize("changed", ["machine/go.mod", "machine/go.sum", "machine/pause/main.go"])
def test_a_changed_file_changes_the_key_of_its_own_module_only(sources, changed):
    with (sources / changed).open("a") as file:
        file.write("\n")
    assert target_key(MACHINE, sources) != target_key(MACHINE)
    assert target_key(STORAGE, sources) == target_key(STORAGE)


def test_a_file_moved_to_another_program_changes_the_key(sources):
    (sources / "machine/pause/main.go").rename(sources / "machine/etcd/pause.go")
    assert target_key(MACHINE, sources) != target_key(MACHINE)


def test_a_file_that_is_not_compiled_does_not_change_the_key(sources):
    (sources / "machine" / "NOTES.md").write_text("Why these versions.")
    assert target_key(MACHINE, sources) == target_key(MACHINE)


def test_the_reported_versions_match_the_pinned_modules():
    assert (
        f"k8s.io/kubernetes {COMPILED.version}\n" in (SOURCES / "kubernetes" / "go.mod").read_text()
    )
    assert f"containerd/v2 {CONTAINERD_VERSION} " in (SOURCES / "machine" / "go.mod").read_text()
    assert f"external-attacher/v4 {ATTACHER_VERSION} " in (SOURCES / "csi" / "go.mod").read_text()
    assert {f"v{package.version}" for package in KUBERNETES} == {PREBUILT.version}


def test_every_module_is_built_and_pinned_by_checksums():
    folders = {folder.name for folder in SOURCES.iterdir()}
    targets = (
        MACHINE,
        STORAGE,
        AUTHENTICATOR,
        CLOUD_CONTROLLER,
        SERVICES,
        TERMINATION_HANDLER,
        VCENTER,
        WORKLOADS,
        kubernetes_target(COMPILED),
    )
    assert folders == {target.folder for target in targets}
    for folder in folders:
        assert (SOURCES / folder / "go.sum").stat().st_size


@pytest.mark.parametrize(
    "typed", [COMPILED.minor, COMPILED.version, f" {COMPILED.version.removeprefix('v')} "]
)
def test_a_kubernetes_version_can_be_given_in_several_forms(monkeypatch, typed):
    monkeypatch.setenv("KUBERNETES", typed)
    assert chosen() == COMPILED


def test_without_a_choice_the_prebuilt_version_runs(monkeypatch):
    monkeypatch.delenv("KUBERNETES", raising=False)
    assert chosen() == PREBUILT


def test_an_unsupported_version_is_refused_with_the_supported_ones(monkeypatch):
    monkeypatch.setenv("KUBERNETES", "1.29")
    with pytest.raises(
        WorldError, match=r"cannot run Kubernetes '1\.29': set KUBERNETES to 1\.34 or 1\.37"
    ):
        chosen()


@pytest.mark.parametrize(
    ("typed", "kubernetes", "etcd"),
    [
        ("", PREBUILT, "3.6"),
        ("", COMPILED, "3.7"),
        ("3.7", PREBUILT, "3.7"),
        (" v3.6.8", COMPILED, "3.6"),
        ("3.5", PREBUILT, "3.5"),
    ],
)
def test_etcd_has_kubeadms_version_unless_another_is_chosen(monkeypatch, typed, kubernetes, etcd):
    monkeypatch.setenv("ETCD", typed)
    assert chosen_etcd(kubernetes) == etcd


@pytest.mark.parametrize(("typed", "kubernetes"), [("3.4", PREBUILT), ("3.5", COMPILED)])
def test_an_unsupported_etcd_is_refused_with_the_supported_ones(monkeypatch, typed, kubernetes):
    monkeypatch.setenv("ETCD", typed)
    offered = "set ETCD to 3.6 or 3.7, or to 3.5 with Kubernetes 1.34"
    with pytest.raises(WorldError, match=f"cannot run etcd '{typed}': {offered}"):
        chosen_etcd(kubernetes)


@pytest.mark.parametrize("minor", ETCD)
def test_each_etcd_is_compiled_from_the_modules_of_its_version(minor):
    pins = (SOURCES / "machine" / f"{OTHER_ETCD.get(minor, MACHINE).pins}.mod").read_text()
    for module in ("server", "etcdctl", "etcdutl"):
        assert f"go.etcd.io/etcd/{module}/v3 v{ETCD[minor]}" in pins


def test_the_version_before_an_upgrade_has_its_own_pinned_modules() -> None:
    pins = (SOURCES / "kubernetes" / f"{UPGRADED_FROM.minor}.mod").read_text()
    assert f"k8s.io/kubernetes {UPGRADED_FROM.version}\n" in pins
    older, newer = kubernetes_target(UPGRADED_FROM), kubernetes_target(UPGRADED_TO)
    assert f"-modfile={UPGRADED_FROM.minor}.mod" in older.flags()
    assert not any("modfile" in flag for flag in newer.flags())
    assert target_key(older) != target_key(newer)
