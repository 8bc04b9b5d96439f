"""A call reports the result of each request, and no request blocks another."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.errors import PermanentError, RetryableError
from functions.join.approve import MAX_REQUESTS_PER_INSTANCE, handle
from lab.drills.helpers.csrs import a_key, client_csr, dns, serving_csr
from tests.model.builders import CLUSTER, NOW, ONE, TWO, member
from tests.unit.functions.join.approve.cluster import (
    Call,
    Cluster,
    a_machine,
    a_record,
    an_approval,
    client_request,
    cluster,
    lists,
    serving_request,
)


def two_machines() -> Cluster:
    return cluster(
        client_request(name="one"),
        client_request(client_csr(TWO, key=a_key(2)), of=TWO, name="two"),
        instances={ONE: a_machine(), TWO: a_machine(TWO)},
        joins=(a_record(), a_record(TWO)),
        groups=lists(member(ONE, "Pending:Wait"), member(TWO, "Pending:Wait")),
    )


@pytest.mark.parametrize(
    "request_",
    [
        None,
        [],
        "i-00000000000000001",
        {"machine": "i-1"},
        {"machine": None},
        {"machine": ONE, "force": True},
        {"all": 1},
    ],
    ids=str,
)
def test_an_invalid_call_is_refused(request_: object) -> None:
    world = cluster(client_request())
    with pytest.raises(PermanentError):
        handle(request_, world.ports(), cluster=CLUSTER, now=NOW)
    assert world.calls == []


def test_a_call_about_one_machine_decides_only_its_requests() -> None:
    world = two_machines()
    said = world.approve(ONE)
    assert list(world.decided) == ["one"]
    assert said["did"] == "approved"
    assert [entry["request"] for entry in said["approved"]] == ["one"]
    assert (said["denied"], said["held"], said["ignored"]) == ([], [], [])


def test_without_pending_requests_one_call_to_the_api_server_is_enough() -> None:
    world = cluster()
    assert world.approve() == {
        "did": "nothing",
        "reason": "no request for Regrow is pending",
        "convicted": [],
        "approved": [],
        "denied": [],
        "held": [],
        "ignored": [],
    }
    assert [call.method for call in world.calls] == ["requests"]


def test_the_answer_lists_each_request_with_its_machine_and_reason() -> None:
    world = two_machines()
    world.requests["evil"] = client_request(
        client_csr("i-0000000000000eeee"), of=TWO, name="evil", uid="3"
    )
    world.requests["other"] = client_request(name="other", signer="example.com/mine")
    world.requests["serves"] = serving_request(name="serves")
    world.approvals = {an_approval().launch: an_approval()}
    world.groups = lists(member(ONE, "Pending:Wait"))
    said = world.approve()
    where = {
        word: [(one["request"], one["machine"]) for one in said[word]]
        for word in ("approved", "denied", "held")
    }
    assert where == {
        "approved": [("one", ONE), ("serves", ONE)],
        "denied": [("evil", TWO), ("two", TWO)],
        "held": [],
    }
    assert [one["request"] for one in said["ignored"]] == ["other"]
    assert said["did"] == "denied"
    assert all(
        entry["reason"] and entry["uid"] and entry["signer"]
        for word in where
        for entry in said[word]
    )


def test_one_request_that_cannot_be_decided_does_not_stop_the_others() -> None:
    world = two_machines()

    def fail(call: Call) -> None:
        if call.method == "Approved" and not world.decided and len(world.approvals) == 1:
            raise RetryableError("the connection was closed")

    world.before = fail
    said = world.approve()
    assert [entry["request"] for entry in said["held"]] == ["one"]
    assert [entry["request"] for entry in said["approved"]] == ["two"]
    assert world.measured == {"CertificateRequestsPending": 1}
    world.approve()
    assert {word for word, _ in world.decided.values()} == {"Approved"}


@pytest.mark.parametrize("of_a_machine", [True, False])
def test_c26_five_hundred_requests_that_sort_first_do_not_delay_the_valid_request(
    of_a_machine: bool,
) -> None:
    junk = client_csr("i-0000000000000eeee")
    world = two_machines()
    del world.requests["two"]
    user = "system:bootstrap:bbbbbb" if of_a_machine else "system:bootstrap:zzzzzz"
    for number in range(500):
        name = f"a-{number:03}"
        world.requests[name] = client_request(
            junk, name=name, username=user, created_at=NOW - timedelta(seconds=50)
        )
    said = world.approve()
    assert world.decided["one"][0] == "Approved"
    assert len(world.decided) == 1 + (MAX_REQUESTS_PER_INSTANCE if of_a_machine else 0)
    assert len(said["held"]) == (500 - MAX_REQUESTS_PER_INSTANCE if of_a_machine else 0)
    assert len(world.calls) < 40
    assert len(said["reason"]) < 1000


def test_a_call_about_all_machines_reads_only_the_table_items_that_it_needs() -> None:
    """A machine that renews its certificate identifies itself.

    The approver therefore reads neither all join records nor the approvals of other machines.
    """
    serves = cluster(
        serving_request(),
        serving_request(serving_csr(ONE, dns(ONE), dns("kubernetes")), name="strange"),
        approvals={an_approval(id_).launch: an_approval(id_) for id_ in (ONE, TWO)},
    )
    serves.approve()
    assert serves.decided.keys() == {"csr-serving", "strange"}
    table = ("joins", "joins_of", "approvals_of")
    assert [call.method for call in serves.calls if call.method in table] == [
        "approvals_of",
        "joins_of",
    ]


def test_a_request_that_is_denied_for_its_bytes_causes_no_lookup_of_the_machine() -> None:
    world = cluster(client_request("&&&&"))
    world.approve()
    assert [call.method for call in world.calls] == ["requests", "joins", "approvals_of", "Denied"]


def test_texts_from_a_request_are_shortened_in_reasons() -> None:
    requests = (
        client_request(client_csr("a" * 5000)),
        serving_request(serving_csr(ONE, dns(b"\xff\n" * 1500))),
    )
    world = cluster(*requests)
    world.approve()
    assert len(world.decided) == 2
    assert all(
        len(message) < 600 and message.isascii() and message.isprintable()
        for _, message in world.decided.values()
    )


def test_denied_requests_are_counted() -> None:
    world = cluster(client_request("&&&&"))
    world.approve()
    assert ("CertificateRequestsDenied", {}) in world.told


def test_only_a_call_about_all_machines_measures_how_many_requests_are_pending() -> None:
    world = two_machines()
    world.approve(ONE)
    assert world.measured == {}
    world.approve()
    assert world.measured == {"CertificateRequestsPending": 0}
