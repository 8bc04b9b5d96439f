"""`regrow init` writes the file of a new cluster."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from lab.drills.installing.recipes import blocks
from regrow.cli import main
from regrow.cluster.file.cluster_spec import read_spec


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def init(*arguments: str) -> Result:
    return CliRunner().invoke(main, ["init", *arguments])


def test_the_file_describes_a_cluster_with_a_network_that_restores_itself() -> None:
    assert "regrow create mine.toml" in init("mine").stdout
    spec = read_spec(Path("mine.toml"))
    assert (spec.name, spec.cluster["ControlPlaneCount"]) == ("mine", "3")
    assert spec.pod_network
    assert spec.pod_network.name == "flannel"
    assert spec.settings["REGROW_RESTORE"] == "snapshot"
    assert spec.back_up_authorities


def test_the_file_has_a_worker_for_each_zone() -> None:
    init("mine")
    spec = read_spec(Path("mine.toml"))
    assert spec.workers["worker"]["DesiredCount"] == "3"


def test_the_file_enforces_network_policies_by_the_manuals_add_on_and_only_in_a_new_cluster():
    init("mine")
    metrics, policies = read_spec(Path("mine.toml")).add_ons
    (recipe,) = tomllib.loads(blocks("toml", "NetworkPolicy")[0])["add_ons"]
    assert {"url": policies.url, "sha256": policies.sha256} == recipe
    assert (metrics.for_new_clusters, policies.for_new_clusters) == (False, True)


def test_the_options_reach_the_file() -> None:
    init("mine.toml", "--kubernetes", "v1.34.3", "--control-planes", "1")
    spec = read_spec(Path("mine.toml"))
    assert (spec.kubernetes, spec.cluster["ControlPlaneCount"]) == ("1.34.3", "1")


def test_a_file_is_never_overwritten() -> None:
    Path("mine.toml").write_text("mine")
    done = init("mine")
    assert (done.exit_code, Path("mine.toml").read_text()) == (1, "mine")
    assert "mine.toml exists" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (["../Mine"], "not a valid cluster name"),
        (["mine", "--kubernetes", "latest"], "'latest' is not a version"),
        (["mine", "--kubernetes", "1.33"], "control planes need 1.34 or newer"),
        (["mine", "--control-planes", "2"], "'2' is not one of"),
    ],
)
def test_a_wrong_argument_writes_nothing(arguments: list[str], cause: str) -> None:
    done = init(*arguments)
    assert done.exit_code
    assert cause in done.stderr
    assert not list(Path().iterdir())
