"""An upgrade that stops leaves no function with code that its runtime cannot start."""

import json
import signal
import subprocess
import sys
from dataclasses import dataclass

import boto3
import pytest

from lab.building.pythons import from_conda_forge
from lab.releases import RELEASE_0_4
from regrow.basics.version import VERSION_VARIABLE
from regrow.deploy.packaging.chalice_project import RECORD_VARIABLE
from regrow.deploy.packaging.runtimes import RUNTIME
from tests.integration.deploy.computer import CHECKOUT, computer, copy_of_regrow
from tests.integration.deploy.created import shortest_file
from tests.integration.deploy.recorded import Recorded, recorded

OLD_PYTHON = "3.11"
OLD_RUNTIME = f"python{OLD_PYTHON}"
OLD = ("old code", OLD_RUNTIME, "old variables")
NEW = ("new code", RUNTIME, "new variables")
CANNOT_START = ("new code", OLD_RUNTIME, "old variables")
NEW_DEFAULTS = "This upgrade changes these defaults"


@dataclass
class Upgrade:
    world: Recorded
    before: dict

    def states(self):
        return {
            name: (
                "old code" if one["CodeSha256"] == self.before[name]["CodeSha256"] else "new code",
                one["Runtime"],
                "new variables"
                if RECORD_VARIABLE in one["Environment"]["Variables"]
                else "old variables",
            )
            for name, one in self.world.functions().items()
        }


def after_old_command(line, world, folder):
    with computer(copy_of_regrow(folder / "old", RELEASE_0_4), **world.of_functions) as old:
        old.run(line)
    before = world.functions()
    for function in before.values():
        # Without git's history, both copies have the same version.
        variables = function["Environment"]["Variables"] | {VERSION_VARIABLE: "0.4.0"}
        boto3.client("lambda").update_function_configuration(
            FunctionName=function["FunctionName"],
            Runtime=OLD_RUNTIME,
            Environment={"Variables": variables},
        )
    return Upgrade(world, before)


@pytest.fixture
def upgrade(tmp_path):
    with recorded(tmp_path) as world:
        yield after_old_command("install --subnet-ids none --yes", world, tmp_path)


def changes(call, operation, function):
    return call.operation == operation and call.params["FunctionName"].endswith(f"-{function}")


def configuration_of_remediate(call):
    return changes(call, "UpdateFunctionConfiguration", "remediate")


def configuration_with_role(call):
    return configuration_of_remediate(call) and "Role" in call.params


def test_code_and_configuration_stay_together_or_the_user_is_warned(upgrade, tmp_path):
    world = upgrade.world
    with computer(copy_of_regrow(tmp_path / "new"), **world.of_functions) as user:
        assert f"{OLD_RUNTIME} -> {RUNTIME}" in str(user.plan("install"))
        assert "too old" in user.run("heal web --repair --yes", 3).stderr
        with world.cloud.denying(configuration_of_remediate):
            stopped = user.run("install --yes", 1)
        assert upgrade.states()["remediate"] == CANNOT_START
        assert stopped.stderr.count("may have code that its runtime cannot start") == 1
        assert "functions have different versions" in user.run("status", 1).stdout

        with world.cloud.denying(configuration_with_role):
            user.run("install --yes", 1)
        assert upgrade.states()["remediate"] == NEW
        assert set(upgrade.states().values()) == {OLD, NEW}

        assert "Finish their upgrade" in user.run("heal web --repair --yes", 3).stderr

        assert NEW_DEFAULTS in user.run("install --yes").stderr
        assert set(upgrade.states().values()) == {NEW}
        user.run("heal web --repair --dry-run")
        assert "incomplete" not in json.loads(user.run("status -o json", None).stdout)


def test_after_a_signal_the_function_that_is_being_updated_is_finished(upgrade, tmp_path):
    world, copy = upgrade.world, copy_of_regrow(tmp_path / "new")
    endings = {"mint": signal.SIGINT, "read": signal.SIGHUP, "remediate": signal.SIGTERM}
    for function, ending in endings.items():
        with computer(copy, **world.of_functions) as user:

            def interrupt(call, function=function, ending=ending, user=user):
                if changes(call, "UpdateFunctionCode", function):
                    user.send_to_all(ending)
                return configuration_with_role(call)

            with world.cloud.denying(interrupt):
                user.run_last("install --yes")
                # A container ends with its command, and would take chalice with it.
                assert not user.has_processes(), ending
        assert upgrade.states()[function] == NEW, ending
        assert set(upgrade.states().values()) == {OLD, NEW}, ending


def test_an_upgrade_names_its_defaults_and_refuses_new_values_until_its_last_function(tmp_path):
    new_value = "settings set REGROW_FREQUENT_SNAPSHOT_S none --yes"
    with recorded(tmp_path) as world:
        create = f"create {shortest_file(tmp_path)}"
        upgrade = after_old_command(f"{create} --yes", world, tmp_path)
        with computer(copy_of_regrow(tmp_path / "new"), **world.of_functions) as user:
            with world.cloud.denying(lambda call: changes(call, "UpdateFunctionCode", "sweep")):
                assert NEW_DEFAULTS in user.run(f"{create} --yes", 1).stderr
            assert (upgrade.states()["remediate"], upgrade.states()["sweep"]) == (NEW, OLD)
            assert NEW_DEFAULTS in user.run(f"{create} --dry-run").stderr
            assert "Upgrade them first" in user.run(new_value, 1).stderr

            assert user.run(f"{create} --yes").stderr.count(NEW_DEFAULTS) == 1
            assert NEW_DEFAULTS not in user.run(f"{create} --dry-run").stderr
            user.run(new_value)


def test_the_new_code_refuses_the_old_runtime_and_says_why():
    def load(python):
        command = [python, "-B", "-c", "import app"]
        return subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)

    refusal = load(from_conda_forge(OLD_PYTHON)).stderr.splitlines()[-1]
    assert f"not {OLD_PYTHON}" in refusal
    assert "upgrade is unfinished" in refusal
    assert load(sys.executable).returncode == 0
