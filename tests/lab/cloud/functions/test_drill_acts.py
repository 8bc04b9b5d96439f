"""Functions see the changes that drills make to them, and each change is undone exactly."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.cluster import Cluster
from lab.drills.helpers.actions import configured, invoke
from lab.paths import WorldError, WorldPaths
from lab.worlds.world import World
from tests.lab.cloud.functions.local_aws import LocalAws


@dataclass(frozen=True)
class Session:
    aws: LocalAws

    def client(self, service: str) -> Any:
        return self.aws.client(service)


def cluster_of(aws: LocalAws, directory: Path, name: str) -> Cluster:
    return Cluster(World(WorldPaths(directory, name), 0), Session(aws))


def test_environment_variables_of_a_function_can_be_changed_temporarily(
    aws: LocalAws, tmp_path: Path
) -> None:
    cluster = cluster_of(aws, tmp_path, "t")
    aws.deploy("regrow-t-mint", variables={"REGROW_TABLE": "t"})
    wanted = {"show": ["REGROW_TABLE", "REGROW_JOIN_DEADLINE_S"]}
    with configured(cluster, ["mint"], {"REGROW_JOIN_DEADLINE_S": "60"}):
        assert invoke(cluster, "mint", wanted) == {
            "REGROW_TABLE": "t",
            "REGROW_JOIN_DEADLINE_S": "60",
        }
    assert invoke(cluster, "mint", wanted) == {"REGROW_TABLE": "t", "REGROW_JOIN_DEADLINE_S": None}


def test_a_refusal_of_a_function_is_shown_in_its_own_words(aws: LocalAws, tmp_path: Path) -> None:
    aws.deploy("regrow-u-drill")
    with pytest.raises(WorldError, match="The drill function says: the cluster is not complete"):
        invoke(cluster_of(aws, tmp_path, "u"), "drill", {"raise": "the cluster is not complete"})
