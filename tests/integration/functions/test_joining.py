"""The two join functions receive only an instance id, and only their own answer counts."""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from threading import Event, Semaphore

import pytest

from functions.clients.join_functions import JoinFunctionsClient
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.ports import JoinResult as Told
from tests.integration.functions.answering import Answer, answer_json, answering
from tests.integration.functions.aws_errors import client, json_error
from tests.model.builders import ONE
from tests.unit.functions.join.mint.mint_world import MintWorld

CALLS: dict[str, Callable[[JoinFunctionsClient], Told]] = {
    "mint": lambda edge: edge.mint(ONE),
    "approve": lambda edge: edge.approve(ONE),
}


def edge_at(url: str) -> JoinFunctionsClient:
    return JoinFunctionsClient(
        client("lambda", url), mint="regrow-drill-mint", approve="regrow-drill-approve"
    )


@pytest.mark.parametrize("name", CALLS)
def test_a_function_receives_the_instance_and_returns_what_it_did(name: str) -> None:
    with answering(
        answer_json({"did": "held", "reason": "EC2 does not answer", "more": []})
    ) as server:
        assert CALLS[name](edge_at(server.url)) == Told("held", "EC2 does not answer")
    (request,) = server.requests
    assert f"/functions/regrow-drill-{name}/invocations" in request.path
    assert json.loads(request.body) == {"machine": ONE}


def test_the_request_to_revoke_again_is_one_that_mint_understands() -> None:
    with answering(answer_json({"did": "revoked", "reason": "none is left"})) as server:
        assert edge_at(server.url).revoke_again() == Told("revoked", "none is left")
    (request,) = server.requests
    assert "/functions/regrow-drill-mint/invocations" in request.path
    assert MintWorld().mint(json.loads(request.body))["did"] == "nothing"


def test_the_passes_of_a_batch_call_two_at_a_time():
    begun, may_answer = Semaphore(0), Event()

    class SlowLambda:
        def invoke(self, **_):
            begun.release()
            may_answer.wait()
            return {"Payload": BytesIO(b'{"did": "minted", "reason": "it may join"}')}

    edge = JoinFunctionsClient(SlowLambda(), mint="mint", approve="approve", turn_within_s=0.01)
    with ThreadPoolExecutor() as pool:
        try:
            for _ in range(2):
                pool.submit(edge.mint, ONE)
                assert begun.acquire(timeout=30)
            with pytest.raises(RetryableError, match="busy"):
                pool.submit(edge.mint, ONE).result(timeout=30)
        finally:
            may_answer.set()
    assert edge.mint(ONE).did == "minted"


def test_a_call_is_repeated_if_lambda_has_closed_the_connection():
    told = answer_json({"did": "minted", "reason": "it may join"})
    with answering(Answer(hangs_up=True), told) as server:
        assert edge_at(server.url).mint(ONE) == Told("minted", "it may join")
    with (
        answering(Answer(hangs_up=True)) as server,
        pytest.raises(RetryableError, match="Connection was closed"),
    ):
        edge_at(server.url).mint(ONE)
    assert len(server.requests) == 2


def test_a_call_without_a_machine_handles_all_pending_requests() -> None:
    with answering(answer_json({"did": "nothing", "reason": "no request is pending"})) as server:
        edge_at(server.url).approve(None)
    assert json.loads(server.requests[0].body) == {}


@pytest.mark.parametrize(
    "content",
    [None, [], {}, {"did": "minted"}, {"errorMessage": "x"}],
    ids=lambda one: json.dumps(one),
)
def test_an_invalid_answer_is_an_error(content: object) -> None:
    with (
        answering(answer_json(content)) as server,
        pytest.raises(
            RetryableError, match="regrow-drill-mint gave an answer that Regrow cannot read"
        ),
    ):
        edge_at(server.url).mint(ONE)


def test_a_failed_function_is_an_error() -> None:
    failed = Answer(
        body=b'{"errorMessage": "killed"}', headers={"X-Amz-Function-Error": "Unhandled"}
    )
    with (
        answering(failed) as server,
        pytest.raises(RetryableError, match=r"regrow-drill-mint failed \(Unhandled\).*killed"),
    ):
        edge_at(server.url).mint(ONE)


@pytest.mark.parametrize(
    ("code", "error"),
    [("TooManyRequestsException", RetryableError), ("AccessDeniedException", ConfigurationError)],
)
def test_a_refused_call_is_retryable_only_if_it_was_throttled(
    code: str, error: type[Exception]
) -> None:
    with (
        answering(json_error(code)) as server,
        pytest.raises(error, match="Invoke regrow-drill-mint"),
    ):
        edge_at(server.url).mint(ONE)
