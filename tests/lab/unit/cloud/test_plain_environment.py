"""A function in a plain process answers, fails and times out as in Lambda."""

import json

import pytest

from lab.cloud.functions.processes import PlainEnvironment

APP = """
import os, time
calls = []
def handler(event, context):
    calls.append(event)
    print("without a line's end", end="")
    {"exit": lambda: os._exit(3), "hang": lambda: time.sleep(600), "count": lambda: 0}[event]()
    return len(calls)
"""


@pytest.fixture
def lines():
    return []


@pytest.fixture
def invoke(tmp_path, lines):
    (tmp_path / "app.py").write_text(APP)
    variables = {"LAMBDA_TASK_ROOT": str(tmp_path), "PYTHONPATH": str(tmp_path)}
    environment = PlainEnvironment("app.handler", tmp_path, variables, 3, lines.append)
    environment.start()
    yield lambda event: environment.invoke(json.dumps(event).encode(), "request")
    environment.kill()


def test_an_environment_stays_warm_after_an_error_of_its_handler(invoke, lines):
    assert (invoke("count").payload, lines) == (b"1", ["without a line's end"])
    failed = invoke("other")
    assert (failed.error, failed.broken) == ("Unhandled", False)
    assert json.loads(failed.payload)["errorType"] == "KeyError"
    assert invoke("count").payload == b"3"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("event", "error"), [("exit", "Runtime.ExitError"), ("hang", "Sandbox.Timedout")]
)
def test_an_exit_or_a_timeout_breaks_the_environment(invoke, event, error):
    answer = invoke(event)
    assert (answer.broken, json.loads(answer.payload)["errorType"]) == (True, error)
