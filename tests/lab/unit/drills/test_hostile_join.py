"""The hostile machine's drill passes only if no request was approved and no trace of it is left."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from lab.drills.helpers.hostile_csrs import for_the_identity_of, in_another_form
from lab.drills.joins.hostile_join import (
    FinalState,
    RequestResults,
    decision_on,
    judge_final_state,
    judge_requests,
)
from regrow.checks.findings import Finding
from regrow.checks.witness import SeenRequest, node_in_subject

WAYS = {f"way {number}": "Denied" for number in range(20)}
ASKED = RequestResults(refused=("c13 empty",), decisions=WAYS, proof="its subject names another")
FATE = FinalState(in_group=False, join="ended", tokens=(), bundles=(), alerts=("launch-failed",))


def broken(findings: tuple[Finding, ...]) -> list[str]:
    return [finding.promise for finding in findings if not finding.kept]


def test_a_hostile_machine_that_got_nothing_breaks_no_promise() -> None:
    assert broken(judge_requests(ASKED)) == []
    assert broken(judge_final_state(FATE)) == []


@pytest.mark.parametrize(
    ("changes", "promises"),
    [
        (
            {"decisions": {**WAYS, "way 7": "Approved"}},
            ["none of them was approved", "each was denied"],
        ),
        ({"decisions": {**WAYS, "way 7": "Pending"}}, ["each was denied"]),
        (
            {"decisions": dict(list(WAYS.items())[:19])},
            ["the API server accepted at least 20 requests"],
        ),
        ({"decisions": {}}, ["the API server accepted at least 20 requests"]),
        ({"proof": None}, ["Regrow has barred its launch, and recorded the reason"]),
    ],
)
def test_each_promise_about_hostile_requests_can_be_broken(
    changes: dict[str, Any], promises: list[str]
) -> None:
    assert broken(judge_requests(replace(ASKED, **changes))) == promises


@pytest.mark.parametrize(
    ("changes", "promise"),
    [
        ({"in_group": True}, "its launch was given up"),
        ({"join": "issued"}, "its joining has ended"),
        ({"tokens": ("secret/bootstrap-token-aaaaaa",)}, "its token and its bundle are gone"),
        ({"bundles": ("/regrow/drill/join/i-1",)}, "its token and its bundle are gone"),
        ({"alerts": ()}, "the operator got an alert"),
    ],
)
def test_each_promise_about_the_end_of_a_hostile_machine_can_be_broken(
    changes: dict[str, Any], promise: str
) -> None:
    assert broken(judge_final_state(replace(FATE, **changes))) == [promise]


@pytest.mark.parametrize(
    ("seen", "word"),
    [({}, "Pending"), ({"approved_because": ""}, "Approved"), ({"denied": True}, "Denied")],
)
def test_the_decision_on_a_request_is_read_from_the_cluster(
    seen: dict[str, Any], word: str
) -> None:
    request = SeenRequest("csr-1", "1", "system:bootstrap:aaaaaa", "signer", None)
    assert decision_on([replace(request, name="other"), replace(request, **seen)], "csr-1") == word


def test_every_hostile_request_can_be_read() -> None:
    own, other = "i-00000000000000001", "i-00000000000000002"
    asked = {**for_the_identity_of(other, own), **in_another_form(own, other)}
    seen = {way: node_in_subject(request) for way, request in asked.items()}
    assert seen["c01 another node's name"] == other
    assert len(seen) > 40
