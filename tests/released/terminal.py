"""Type `regrow` commands as a script does, and record their exit codes and the shape of their JSON.

The commands call the functions of the same checkout.
"""

from __future__ import annotations

import io
import json
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, redirect_stdout
from datetime import timedelta
from functools import cache
from tempfile import TemporaryDirectory
from typing import Any

import boto3
from botocore.handlers import BUILTIN_HANDLERS
from click.testing import CliRunner

from tests.released.account import (
    ANSWERED,
    REGION,
    Account,
    account,
    environment,
    load_app,
    moto_instance,
    sample,
)
from tests.released.data import MACHINE
from tests.released.kubernetes_api import Json
from tests.released.story import let_in, lose_workers

TYPES = {bool: "boolean", int: "number", float: "number", str: "string"}


class Terminal:
    """`seen` has what each command did. `names` are the values of words such as MACHINE."""

    def __init__(self, **names: str) -> None:
        self.names = names
        self.seen: Json = {}

    def type(self, line: str, when: str = "", **variables: str | None) -> Json:
        """Run `regrow LINE` without a terminal. `when` tells two runs of one line apart."""
        from regrow.cli import main

        words = [self.names.get(word, word) for word in shlex.split(line)]
        result = CliRunner().invoke(main, words, env=variables, catch_exceptions=False)
        command = ", ".join(filter(None, (f"regrow {line}", when)))
        assert command not in self.seen
        seen: Json = {"exit code": result.exit_code}
        self.seen[command] = seen
        if "json" in words and result.stdout:
            seen["JSON"] = sorted(set(shape(json.loads(result.stdout))))
        # pytest shows this for a test that fails.
        print(f"$ {command}\n{result.stderr}", file=sys.stderr)
        return seen


def shape(value: Any, path: str = "") -> Iterator[str]:
    """Yield the path of each field as jq writes it, and again with its type unless it is null."""
    yield path or "."
    if isinstance(value, dict):
        for name, content in value.items():
            yield from shape(content, f"{path}.{MACHINE.sub('MACHINE', name)}")
    elif isinstance(value, list):
        for content in value:
            yield from shape(content, f"{path}[]")
    elif value is not None:
        yield f"{path}: {TYPES[type(value)]}"


def running_functions(**replaced: str) -> AbstractContextManager[None]:
    """Run invoked functions in this process, because moto needs Docker for it.

    Each gets its deployed environment variables, except for the `replaced` ones.
    """
    functions = boto3.client("lambda")
    # As in Lambda, a function stays warm until its variables change.
    warm = cache(lambda _variables: load_app())

    def invoke(params: Json, **_: Any) -> tuple[Any, Json]:
        (name,) = re.findall("functions/(.+)/invocations", params["url_path"])
        deployed = functions.get_function_configuration(FunctionName=name)["Environment"]
        failure = {}
        variables = os.environ | deployed["Variables"] | replaced
        with environment(variables), redirect_stdout(io.StringIO()):
            function = getattr(warm(str(deployed)), name.rpartition("-")[2])
            try:
                answer = function(json.loads(params["body"]), None)
            except Exception as error:
                answer = {"errorType": type(error).__name__, "errorMessage": str(error)}
                failure = {"FunctionError": "Unhandled"}
        return ANSWERED, {"Payload": io.BytesIO(json.dumps(answer).encode()), **failure}

    return on_each_call("Invoke", invoke)


@contextmanager
def on_each_call(operation: str, handler: Callable[..., Any]) -> Iterator[None]:
    """Handle a call to Lambda in every new session, because each command makes its own."""
    entry = (f"before-call.lambda.{operation}", handler)
    BUILTIN_HANDLERS.append(entry)
    try:
        yield
    finally:
        BUILTIN_HANDLERS.remove(entry)


def press_ctrl_c(**_: Any) -> None:
    raise KeyboardInterrupt


def operated() -> Json:
    """Return what the commands for daily use do, first on a healthy cluster, then a broken one."""
    with account() as aws, TemporaryDirectory() as folder, redirect_stdout(io.StringIO()):
        workers = aws.create_group("worker", 4)
        (control_plane,) = aws.create_group("control-plane", 1)
        aws.add_hooks("worker")
        aws.add_hooks("control-plane")
        aws.invoke("sweep", sample("sweep"))
        aws.reconcile("control-plane")
        terminal = Terminal(
            **dict(zip(("WORKER", "DEAD", "DRILLED", "SILENT"), workers, strict=True)),
            CONTROL_PLANE=control_plane,
            ALONE=aws.launch_alone(),
            PAGE=f"{folder}/page.html",
        )
        aws.create_functions("drill", "read")
        with running_functions():
            look(terminal)
            terminal.type("restore -o json", "with a quorum")
            act(terminal)
            lose_workers(aws, dead=workers[1], replaced=workers[2], silent=workers[3])
            let_in(aws, min(aws.machines("worker") - set(workers)))
            aws.send("inbox-dead", sample("inbox-terminate-action")["Records"][0]["body"])
            look_at_trouble(terminal)
            renew(terminal, aws)
            restore(terminal, aws)
    return terminal.seen


def look(terminal: Terminal) -> None:
    # On a cluster in trouble, the second command would never end.
    if terminal.type("status -o json")["exit code"] == 0:
        terminal.type("status --wait")
    for line in (
        "--version",
        "no-such-command",
        "status --wait --watch",
        "status -o yaml",
        "status --cluster other",
        "status --profile other",
        "status --region eu-west-1",
        "machines -o json",
        "machines drill-worker",
        "machines no-such-group",
        "explain WORKER",
        "explain CONTROL_PLANE -o json",
        "explain ''",
        "etcd -o json",
        "history --wait",
        "history --since 8d",
        "runbook",
        "runbook etcd",
        "runbook no-such-runbook",
    ):
        terminal.type(line)
    terminal.type("machines", "with another REGROW_CLUSTER", REGROW_CLUSTER="other")
    terminal.type("machines", "without REGROW_CLUSTER", REGROW_CLUSTER=None)
    terminal.type("machines", "with both variables for the region", AWS_REGION="eu-west-1")
    terminal.type("machines", "with AWS_REGION", AWS_DEFAULT_REGION=None, AWS_REGION=REGION)
    terminal.type("machines", "without a region", AWS_DEFAULT_REGION=None)
    with on_each_call("ListFunctions", press_ctrl_c):
        terminal.type("status --watch", "interrupted")


def act(terminal: Terminal) -> None:
    for line in (
        "pause",
        "pause --reason test --dry-run -o json",
        "pause --reason test --for 2h -o json",
        "resume -o json",
        "pause WORKER --reason test --for 90 -o json",
        "resume WORKER -o json",
        "admit ALONE -o json",
        "replace WORKER",
        "replace WORKER --dry-run -o json",
        "drill --dry-run -o json",
        "drill CONTROL_PLANE --yes",
        "drill DRILLED --yes -o json",
        "replace DEAD --yes --no-wait -o json",
        "observe drill-worker",
        "heal drill-worker",
        "heal no-such-group",
    ):
        terminal.type(line)


def look_at_trouble(terminal: Terminal) -> None:
    for line in (
        "pause SILENT --reason test --for 1d",
        "status -o json",
        "machines -o json",
        "explain DEAD -o json",
        "explain SILENT",
        "history -o json",
        "history --since 2h",
        "history DEAD -o json --html PAGE",
        "drill --yes",
        "dead-letters -o json",
        "dead-letters put-back -o json",
    ):
        terminal.type(line, "in trouble")


def renew(terminal: Terminal, aws: Account) -> None:
    terminal.type("renew --yes -o json", "with nothing outdated")
    autoscaling = aws.clients["autoscaling"]
    tag = {"ResourceId": "drill-worker", "Key": "regrow:max-age", "Value": "7d"}
    autoscaling.create_or_update_tags(Tags=[tag | {"PropagateAtLaunch": False}])
    moto_instance(terminal.names["WORKER"]).launch_time -= timedelta(days=30)
    for line in (
        "renew",
        "renew no-such-group --yes",
        "renew --dry-run -o json",
        "renew drill-worker --yes -o json",
        "renew --stop --yes -o json",
    ):
        terminal.type(line)


def restore(terminal: Terminal, aws: Account) -> None:
    control_plane = terminal.names["CONTROL_PLANE"]
    aws.clients["ssm"].put_parameter(
        Name="/regrow/drill/initialised-by", Type="String", Value=control_plane
    )
    aws.clients["ec2"].stop_instances(InstanceIds=[control_plane])
    for line in ("restore", "restore --dry-run -o json"):
        terminal.type(line, "with a stopped control plane")
