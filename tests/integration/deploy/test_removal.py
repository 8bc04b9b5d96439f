"""Regrow can be removed after an interruption, and after its cluster is gone.

The tests follow one installation to its end, so they run in the order of this file.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest

from regrow.basics.progress import Progress
from regrow.deploy.deploying import remove
from tests.integration.deploy.computer import Computer, computer, copy_of_regrow
from tests.integration.deploy.recorded import Recorded, recorded
from tests.released.installing import CLUSTER

pytestmark = pytest.mark.before_release
HEALERS_ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/regrow:remediate"
NOTHING = "There is nothing to change."


@dataclass(frozen=True)
class User:
    world: Recorded
    computer: Computer
    folder: Path


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("removal")
    copy = copy_of_regrow(folder / "regrow")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        own.run("install --subnet-ids none --yes")
        own.run("heal web --yes")
        yield User(world, own, folder)


def test_the_plan_names_what_is_installed_and_a_dry_run_leaves_it(user: User) -> None:
    user.world.changed()
    plan = user.computer.plan("uninstall")["plan"]
    assert user.world.changed() == set()
    for name in user.world.functions():
        assert f"function regrow-{CLUSTER}-{name}\n" in plan
    for named in (
        f"stack regrow-{CLUSTER}-remediator",
        "hook regrow-terminate",
        "regrow:remediate",
    ):
        assert named in plan
    assert "worker-role" not in plan


def test_status_says_when_a_removal_was_interrupted(user: User) -> None:
    class Interrupted(Progress):
        def say(self, text: str) -> None:
            if text.startswith("deleting stack"):
                raise KeyboardInterrupt

    assert "incomplete" not in json.loads(user.computer.run("status -o json", None).stdout)
    with pytest.raises(KeyboardInterrupt):
        remove(CLUSTER, session=boto3.Session(), build=user.folder, progress=Interrupted())
    assert "the installation is incomplete" in user.computer.run("status", 1).stdout


def test_without_its_cluster_regrow_is_removed_from_aws_as_the_error_says(user: User) -> None:
    kubeconfig = user.folder / "kubeconfig"
    content = kubeconfig.read_text()
    kubeconfig.unlink()
    advice = user.computer.run("uninstall --yes", 3).stderr.strip().rpartition(": regrow ")[2]
    assert advice == "uninstall --aws-only"
    assert user.world.left_in_aws()
    user.computer.run(f"{advice} --yes")
    assert user.world.left_in_aws() == []
    assert HEALERS_ROLE in user.world.site.api.objects
    assert "--cluster" in user.computer.run(advice, 2).stderr
    assert NOTHING in user.computer.run(f"{advice} --cluster {CLUSTER}").stderr
    kubeconfig.write_text(content)


def test_the_rights_in_a_cluster_that_is_back_are_removed_and_then_nothing_is_left(
    user: User,
) -> None:
    user.computer.run("uninstall --yes")
    assert [path for path in user.world.site.api.objects if "regrow" in path] == []
    user.world.changed()
    assert NOTHING in user.computer.run("uninstall").stderr
    assert user.world.changed() == set()
