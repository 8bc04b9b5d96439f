"""A command that changes something shows its plan first, and a dry run changes nothing."""

from __future__ import annotations

import io
import json
from dataclasses import replace

import pytest

from functions.admin.commands import handle_reading
from functions.errors import RegrowError
from regrow.cli import main
from tests.integration.functions.answering import answer_json
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster
from tests.regrow.installed import invoked, run

ONLY_READ = {
    "status",
    "machines",
    "explain",
    "history",
    "risks",
    "etcd",
    "snapshots",
    "runbook",
    "check",
    "diff",
}
WRITE_ONLY_LOCAL_FILES = {"demo", "local", "init", "connect", "policy"}
PLANS = [
    (("pause", "web", "--for", "2h", "--reason", "disk"), "leave web alone for 120 min"),
    (("resume",), "The pause of the whole cluster will end"),
    (("admit", ONE), f"check {ONE}, and give it a token"),
    (("dead-letters", "put-back"), "will return to its queue"),
]
DONE = answer_json(
    {
        "of": "web",
        "machine": ONE,
        "until": "2026-11-21T14:00:00+00:00",
        "reason": "disk",
        "put_back": [],
        "left": [],
    }
)


class Terminal(io.BytesIO):
    def isatty(self):
        return True


# `vsphere` is a service. It has no plan to approve, and only reports without --heal.
@pytest.mark.parametrize(
    "name", sorted(main.commands.keys() - ONLY_READ - WRITE_ONLY_LOCAL_FILES - {"vsphere"})
)
def test_every_command_that_acts_has_yes_and_dry_run(name):
    assert {"yes", "dry_run"} <= {option.name for option in main.commands[name].params}


@pytest.mark.parametrize(("command", "plan"), PLANS)
def test_a_dry_run_shows_the_plan_and_only_reads_even_with_yes(functions, command, plan):
    result = run(*command, "--dry-run", "--yes", "-o", "json")
    assert result.exit_code == 0, result.output
    assert plan in json.loads(result.stdout)["plan"]
    assert set(invoked(functions)) <= {"regrow-prod-read"}


@pytest.mark.parametrize(
    ("command", "refusal"),
    [
        (("pause", WORKERS, "--reason", "disk"), ""),
        (("pause", "wbe", "--reason", "disk"), "has no group 'wbe'"),
        (("resume", WORKERS), ""),
        (("resume", "wbe"), "has no group 'wbe'"),
        (("admit", ONE), "needs no permission to join"),
    ],
)
def test_a_dry_run_refuses_what_the_real_run_refuses(functions, command, refusal):
    world = a_cluster()

    def read(request):
        asked = json.loads(request.body)
        try:
            return answer_json(handle_reading(asked, desk_of(world), SETTINGS, now=NOW))
        except RegrowError as error:
            failure = {"errorType": type(error).__name__, "errorMessage": str(error)}
            return replace(answer_json(failure), headers={"X-Amz-Function-Error": "Unhandled"})

    functions.computes = read
    result = run(*command, "--dry-run")
    assert (result.exit_code, refusal in result.output) == (int(bool(refusal)), True), result.output
    assert world.pauses == {}


@pytest.mark.parametrize(("command", "plan"), PLANS)
@pytest.mark.parametrize(("typed", "acts"), [(b"y\n", True), (b"n\n", False), (b"\n", False)])
def test_at_a_terminal_only_a_yes_lets_the_command_act(functions, command, plan, typed, acts):
    functions.answers[:] = [DONE]
    result = run(*command, input=Terminal(typed))
    assert "Cluster prod: " in result.stderr
    assert plan in result.stderr
    assert (result.exit_code == 0, bool(invoked(functions))) == (acts, acts)


def test_a_script_pauses_without_a_question(functions):
    functions.answers[:] = [DONE]
    assert run("pause", "--reason", "upgrade").exit_code == 0
    assert invoked(functions) == ["regrow-prod-drill"]


def test_undo_beside_finish_does_not_finish(functions):
    result = run("secure-joins", "--finish", "--undo", "--yes")
    assert result.exit_code == 2
    assert "regrow secure-joins GROUP --undo" in result.output
    assert functions.requests == []
