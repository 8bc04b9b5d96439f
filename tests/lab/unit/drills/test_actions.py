"""A drill repeats a request only if the function could not reach a service."""

import io
import json

import pytest

from lab.drills.helpers.actions import ATTEMPTS, invoke_drill
from lab.paths import WorldError

TIMED_OUT = {"errorType": "RetryableError", "errorMessage": "Kubernetes list Nodes: timed out"}
REFUSED = {"errorType": "RefusedError", "errorMessage": "Regrow has an open case for i-1"}
KILLED = {"did": "drill"}


class Answering:
    """A cluster whose Lambda gives these answers, one after the other."""

    def __init__(self, *answers):
        self.answers = list(answers)

    def client(self, service):
        return self

    def function(self, name):
        return name

    def invoke(self, **request):
        answer = self.answers.pop(0)
        response = {"Payload": io.BytesIO(json.dumps(answer).encode())}
        return {**response, "FunctionError": "Unhandled"} if "errorType" in answer else response


def kill(cluster):
    return invoke_drill(cluster, {"do": "drill"})


def test_a_timeout_of_the_api_server_does_not_end_the_drill():
    assert kill(Answering(TIMED_OUT, TIMED_OUT, KILLED)) == KILLED


def test_a_refusal_ends_the_drill_at_once():
    with pytest.raises(WorldError, match="open case"):
        kill(Answering(REFUSED, KILLED))


def test_a_service_that_never_answers_ends_the_drill_with_its_error():
    with pytest.raises(WorldError, match="timed out"):
        kill(Answering(*[TIMED_OUT] * ATTEMPTS, KILLED))
