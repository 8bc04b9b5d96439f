"""After a restore of etcd, `mint` deletes the tokens of ended joins, and no others."""

from __future__ import annotations

import pytest

from functions.errors import PermanentError, RetryableError
from functions.join.bootstrap_token import TOKEN_LIFE
from tests.model.builders import ONE, node
from tests.unit.functions.join.mint.mint_world import Call, MintWorld

AGAIN = {"revoke": "ended"}


def restored_after_a_join() -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    snapshot = dict(world.secrets)
    world.node = node(ONE)
    assert world.did() == "revoked"
    world.secrets = snapshot
    return world


def test_the_token_of_an_ended_join_is_deleted_and_its_record_stays() -> None:
    world = restored_after_a_join()
    record = world.record
    assert world.mint(AGAIN)["did"] == "revoked"
    assert (world.secrets, world.record) == ({}, record)


def test_the_token_of_an_open_join_stays() -> None:
    world = MintWorld()
    assert world.did() == "minted"
    assert world.mint(AGAIN)["did"] == "nothing"
    assert world.live_tokens()


def test_tokens_of_others_stay_even_with_the_same_id() -> None:
    world = restored_after_a_join()
    ((token_id, (_, token)),) = world.secrets.items()
    foreign = {token_id: ("another uid", token), "theirs": ("their uid", token)}
    world.secrets = dict(foreign)
    world.mint(AGAIN)
    assert world.secrets == foreign


def test_an_expired_token_is_left_to_kubernetes() -> None:
    world = restored_after_a_join()
    world.now += TOKEN_LIFE
    assert world.mint(AGAIN)["did"] == "nothing"


@pytest.mark.parametrize("method", ["joins", "delete_token"])
def test_a_failure_is_answered_with_its_reason(method: str) -> None:
    def fail(call: Call) -> None:
        if call.method == method:
            raise RetryableError("no answer")

    world = restored_after_a_join()
    world.before = fail
    assert world.mint(AGAIN) == {"did": "held", "machine": None, "reason": "no answer"}


@pytest.mark.parametrize("request_", [{"revoke": "open"}, AGAIN | {"machine": ONE}])
def test_a_caller_cannot_choose_the_tokens(request_: object) -> None:
    with pytest.raises(PermanentError):
        MintWorld().mint(request_)
