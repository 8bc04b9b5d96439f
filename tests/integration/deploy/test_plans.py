"""Each command makes exactly the changes that its plan names, and a second run makes none.

The tests follow one installation through its life, so they run in the order of this file.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest

from regrow.basics.version import RELEASE
from tests.integration.deploy.computer import Computer, computer, copy_of_regrow
from tests.integration.deploy.history import commit_at
from tests.integration.deploy.recorded import Recorded, planned, recorded
from tests.released.installing import SECURE_TEMPLATE

INSTALL = "install --subnet-ids none"
DEPLOY = "deploy -c released"
HEALERS_ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/regrow:remediate"


@dataclass(frozen=True)
class User:
    world: Recorded
    computer: Computer
    folder: Path

    def runs_as_planned(self, line: str, exit_code: int = 0) -> str:
        """Return the text of the plan, if the command keeps to it and needs no second run."""
        self.world.changed()
        plan = self.computer.plan(line)
        assert self.world.changed() == set(), "a dry run changes nothing"
        self.computer.run(f"{line} --yes", exit_code)
        assert self.world.changed() == planned(plan) != set()
        again = self.computer.run(line, exit_code)
        assert "There is nothing to change." in again.stderr
        assert self.world.changed() == set()
        return str(plan["plan"])

    def code(self) -> set[str]:
        return {function["CodeSha256"] for function in self.world.functions().values()}


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("plans")
    copy = copy_of_regrow(folder / "regrow")
    commit_at(copy, "2030-06-01")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        yield User(world, own, folder)


def test_install_names_its_cost_and_that_nobody_gets_alerts(user: User) -> None:
    plan = user.runs_as_planned(INSTALL)
    assert f"REGROW_VERSION: not set -> {RELEASE}+20300601120000.g" in plan
    assert "9 USD a month" in plan
    assert "nobody will get alerts" in plan
    assert "Warning: alerts have no receiver" in user.computer.run(INSTALL, 0).stderr
    assert "delete" not in plan, "the functions can only read"


def test_deploy_names_each_setting_that_it_resets_and_keeps_the_code(user: User) -> None:
    user.runs_as_planned(f"{DEPLOY} --setting REGROW_TELL=all")
    plan = user.runs_as_planned(f"{DEPLOY} --setting REGROW_JOIN_DEADLINE_S=600")
    assert "REGROW_TELL: all -> not set" in plan
    assert "REGROW_JOIN_DEADLINE_S: not set -> 600" in plan
    assert "code" not in plan


def test_a_dry_run_refuses_what_the_real_run_refuses(user: User) -> None:
    for line, exit_code, reason in (
        (f"{DEPLOY} --setting REGROW_TEL=all", 1, "is not a known setting"),
        (f"{DEPLOY} --setting REGROW_TELL=some", 1, "it must be trouble"),
        (f"{DEPLOY} --alarm-email nobody", 1, "it must be an address"),
        (f"{DEPLOY} --remove", 1, "regrow uninstall"),
        ("heal wbe", 2, "has no group 'wbe'"),
    ):
        assert reason in user.computer.run(f"{line} --dry-run", exit_code).stderr


def test_changed_limits_and_receivers_stay_until_an_option_changes_them(user: User) -> None:
    limits = user.folder / "limits.json"
    limits.write_text(json.dumps({"machine": {"DiskUsedPercent": {"above": 93}}}))
    plan = user.runs_as_planned(f"{DEPLOY} --limits {limits} --webhook https://a.example/SECRET")
    assert "-> above 93 for" in plan
    assert "SECRET" not in plan
    assert user.computer.plan(DEPLOY)["changes"] == []
    (change,) = user.computer.plan(f"{INSTALL} --alarm-email ops@example.org")["changes"]
    assert change["details"] == ["AlarmEmail: nothing -> ops@example.org"]


def test_heal_names_the_rights_that_it_gives(user: User) -> None:
    plan = user.runs_as_planned("heal web --repair")
    assert "may get, list, patch, delete nodes" in plan
    assert "REGROW_MODE: observe -> by-group" in plan
    assert "repair unhealthy machines: reboot, then replace" in plan


def test_holding_launches_leaves_the_users_repair_as_it_is(user: User) -> None:
    user.world.tag_group("regrow:repair-silent", "restart=60")
    before = user.world.group_tags()
    user.runs_as_planned("heal web --hold-launches")
    assert user.world.group_tags() == before | {"regrow:hold-launches": "yes"}


def test_surviving_zones_adds_its_rights_and_leaves_the_repair_as_it_is(user: User) -> None:
    before = user.world.group_tags()
    plan = user.runs_as_planned("heal web --zones")
    assert "stack regrow-released-zones" in plan
    assert user.world.group_tags() == before | {"regrow:survive-zones": "yes"}


def test_a_bare_heal_says_that_it_switches_repair_off(user: User) -> None:
    plan = user.runs_as_planned("heal web")
    assert "regrow:repair-silent: restart=60 -> not set" in plan
    assert "reboot=420 replace -> none" in plan
    assert "switches repair off" in plan


def test_the_repair_of_flapping_needs_its_own_option_and_ends_with_the_repair(user: User) -> None:
    tag = "regrow:repair-flapping"
    assert "Add --repair." in user.computer.run("heal web --repair-flapping --yes", 2).stderr
    user.runs_as_planned("heal web --repair")
    before = user.world.group_tags()
    assert tag not in before
    assert "fails briefly" in user.runs_as_planned("heal web --repair-flapping")
    assert user.world.group_tags() == before | {tag: "yes"}
    user.runs_as_planned("heal web")
    assert tag not in user.world.group_tags()


def test_install_restores_only_what_has_drifted(user: User) -> None:
    user.world.site.api.objects[HEALERS_ROLE]["rules"][0]["verbs"].append("create")
    boto3.client("lambda").update_function_configuration(
        FunctionName="regrow-released-sweep", Timeout=3
    )
    boto3.client("ssm").delete_parameter(Name="/regrow/released/kubeconfig/read")
    plan = user.runs_as_planned(INSTALL)
    assert "It goes on healing web" in plan
    assert "- may get, list, patch, delete, create nodes" in plan
    assert "update  functions sweep\n            timeout: 3 s -> 55 s" in plan
    assert "create  tokens of read\n" in plan


def test_install_names_a_lost_table_and_creates_it_again(user: User) -> None:
    dynamodb = boto3.client("dynamodb")
    dynamodb.delete_table(TableName="regrow-released")
    plan = user.computer.plan(INSTALL)
    assert "The new table has no pauses" in plan["plan"]
    (change,) = plan["changes"]
    assert (change["action"], change["subject"]) == ("create", "table regrow-released")
    user.computer.run(f"{INSTALL} --yes", 0)
    assert dynamodb.list_tables()["TableNames"] == ["regrow-released"]


def test_each_step_of_secure_joins_keeps_to_its_plan(user: User) -> None:
    user.runs_as_planned("secure-joins web", exit_code=3)
    user.world.site.change_template(SECURE_TEMPLATE)
    user.runs_as_planned("secure-joins web")
    user.runs_as_planned("secure-joins --finish")
    user.runs_as_planned("secure-joins web --undo")
    user.world.site.change_template({})


def test_observe_takes_the_rights_away(user: User) -> None:
    user.runs_as_planned("observe web")
    assert HEALERS_ROLE not in user.world.site.api.objects


def test_an_older_command_heals_without_building_and_downgrades_only_with_the_flag(
    user: User,
) -> None:
    copy = copy_of_regrow(user.folder / "older")
    (copy / "functions" / "older.py").touch()
    commit_at(copy, "2030-01-01")
    code = user.code()
    with computer(copy, **user.world.of_functions) as colleagues:
        colleague = User(user.world, colleagues, copy)
        assert f"The functions have the version {RELEASE}+20300601" in colleague.runs_as_planned(
            "heal web"
        )
        colleague.runs_as_planned("observe web")
        status = colleagues.run("status", exit_code=None).stderr
        assert f"This command has the version {RELEASE}+20300101" in status
        assert not (copy / "cache").exists()
        for line in (INSTALL, DEPLOY, f"{INSTALL} --write files"):
            assert "--allow-downgrade" in colleagues.run(f"{line} --yes", 1).stderr
        assert user.world.changed() == set()
        assert user.code() == code
        plan = colleague.runs_as_planned(f"{INSTALL} --allow-downgrade")
    assert "sha256 of the code: " in plan
    assert user.code().isdisjoint(code)
