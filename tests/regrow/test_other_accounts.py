"""A new account, a slow Lambda and Windows each get a sentence, and no traceback."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import boto3
import pytest

from regrow.aws.quotas import concurrency_checks
from regrow.basics.errors import DeploymentError
from regrow.deploy.chalice_run import despite_pending
from tests.integration.functions.answering import Answer, answer_json, answering


def lambda_at(url: str) -> Any:
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    return boto3.client("lambda", "us-east-1", endpoint_url=url, **keys)


def quota(free: int) -> Answer:
    limit = {"ConcurrentExecutions": 1000, "UnreservedConcurrentExecutions": free}
    return answer_json({"AccountLimit": limit})


@pytest.mark.parametrize(
    ("answer", "note"),
    [
        (quota(20), ""),
        (quota(19), "only 19 functions at once"),
        (answer_json({"__type": "AccessDeniedException", "message": "no"}, 403), "not be checked"),
    ],
)
def test_a_low_or_unknown_quota_of_lambda_is_only_a_note(answer: Answer, note: str) -> None:
    with answering(answer) as aws:
        found = list(concurrency_checks(lambda_at(aws.url)))
    assert [(one.result, note in one.text) for one in found] == ([("note", True)] if note else [])


class SlowFunction:
    """Lambda and chalice for one function, which goes through these states."""

    def __init__(self, *states: str) -> None:
        self.states = list(states)
        self.runs = 0

    def get_function_configuration(self, **_: str) -> dict[str, str]:
        return {"State": self.states.pop(0), "StateReason": "the subnet is full"}

    def chalice(self) -> None:
        self.runs += 1
        if self.states:
            raise DeploymentError("chalice deploy ended with 2")

    def deploy(self) -> list[str]:
        said: list[str] = []
        despite_pending(self.chalice, lambda: ["arn:function:sweep"], self, said.append)
        return said


def test_a_deployment_waits_for_a_pending_function_and_goes_on() -> None:
    function = SlowFunction("Pending", "Active")
    assert function.deploy() == ["sweep is still pending: waiting"]
    assert function.runs == 2


@pytest.mark.parametrize(
    ("states", "reason"), [(["Active"], "chalice"), (["Pending", "Failed"], "subnet is full")]
)
def test_any_other_failure_ends_the_deployment(states: list[str], reason: str) -> None:
    function = SlowFunction(*states)
    with pytest.raises(DeploymentError, match=reason):
        function.deploy()
    assert function.runs == 1


@pytest.mark.slow
def test_without_fcntl_install_names_wsl_and_other_commands_work() -> None:
    def run(*words: str) -> subprocess.CompletedProcess[str]:
        code = "import sys; sys.modules['fcntl'] = None; from regrow.cli import main; main()"
        command = [sys.executable, "-c", code, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    refused = run("install")
    assert refused.returncode == 1
    assert refused.stderr == "Error: This command does not work on Windows, so run it in WSL.\n"
    assert run("runbook", "etcd").returncode == 0
