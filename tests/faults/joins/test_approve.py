"""Exactly the valid certificate requests are approved, whichever call fails or is killed."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest

from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from functions.join.certificate_decision import MOST_KEYS
from functions.join.certificate_request import CertificateRequest
from lab.drills.helpers.csrs import a_key, certificate, client_csr, dns, key_info, serving_csr
from lab.drills.helpers.csrs import fingerprint as certificate_hash
from tests.model.builders import ONE, THREE, TWO, member
from tests.model.world import Crash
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

GOOD = {"client", "client-again", "serving", "founder"}
BAD = {"identity-of-another", "name-of-another"}
NOT_OURS = {"stranger", "rotation"}


def a_morning() -> Cluster:
    """Return a cluster with certificate requests from four machines.

    One machine is joining and has sent its request twice. One has already joined. The founder
    requests a serving certificate. The fourth machine claims another machine's identity.
    """
    liar = "i-00000000000000004"
    two = an_approval(TWO)
    world = cluster(
        client_request(name="client"),
        client_request(name="client-again"),
        serving_request(of=TWO, name="serving"),
        serving_request(serving_csr(TWO, dns(TWO), dns(ONE)), of=TWO, name="name-of-another"),
        serving_request(of=THREE, name="founder"),
        client_request(
            client_csr(ONE, key=a_key(4)),
            name="identity-of-another",
            username="system:bootstrap:dddddd",
        ),
        client_request(name="stranger", username="system:bootstrap:zzzzzz"),
        client_request(name="rotation", username=f"system:node:{TWO}"),
        joins=(
            a_record(),
            a_record(TWO),
            a_record(instance=liar, node_name=liar, token_id="dddddd"),
        ),
        approvals={two.launch: two},
        keys=dict.fromkeys(two.client_keys, two.launch),
        instances={ONE: a_machine(), TWO: a_machine(TWO), THREE: a_machine(THREE)},
        groups=lists(member(ONE, "Pending:Wait"), member(TWO), member(THREE)),
        founder=THREE,
    )
    world.after = _write_before_doing(world)
    return world


def _write_before_doing(world: Cluster) -> Callable[[Call], None]:
    """Return a check that every approval is written to the table first.

    It also checks that only a machine's own request counts as proof against that machine.
    """

    def check(call: Call) -> None:
        known_uids = {
            uid for one in world.approvals.values() for uid in (one.client_uid, one.serving_uid)
        }
        if call.method == "Approved":
            latest = list(world.decided)[-1]
            assert world.requests[latest].uid in known_uids, (
                f"{latest} was approved and not written down"
            )
        keys = {key: one.launch for one in world.approvals.values() for key in one.client_keys}
        assert keys.items() <= world.keys.items(), (
            "a key was let through that another machine may still bring"
        )
        assert world.convicted <= {"i-00000000000000004"}

    return check


def assert_settled(world: Cluster) -> None:
    by_word: dict[str, set[str]] = {"Approved": set(), "Denied": set()}
    for name, (word, _) in world.decided.items():
        by_word[word].add(name)
    assert by_word == {"Approved": GOOD, "Denied": BAD}
    assert set(world.requests) - set(world.decided) == NOT_OURS
    assert world.convicted == {"i-00000000000000004"}
    ours = next(one for one in world.approvals.values() if one.instance == ONE)
    assert len(ours.client_keys) == 1
    assert len(world.approvals) == 4
    assert world.keys == {
        key: one.launch for one in world.approvals.values() for key in one.client_keys
    }


def run_to_end(world: Cluster) -> None:
    """Call the approver repeatedly, as passes and the sweep do."""
    for _ in range(4):
        with suppress(Crash):
            world.approve()


def calls_of_an_undisturbed_morning() -> int:
    world = a_morning()
    world.approve()
    assert_settled(world)
    return len(world.calls)


NUMBERS = range(1, calls_of_an_undisturbed_morning() + 1)


def at(
    number: int, what: BaseException, then: Callable[[Call], None] = lambda _: None
) -> Callable[[Call], None]:
    def interfere(call: Call) -> None:
        then(call)
        if call.number == number:
            raise what

    return interfere


@pytest.mark.parametrize("number", NUMBERS)
@pytest.mark.parametrize("side", ["before", "after"])
def test_the_next_run_finishes_what_a_killed_function_began(number: int, side: str) -> None:
    world = a_morning()
    setattr(world, side, at(number, Crash(), getattr(world, side)))
    run_to_end(world)
    assert_settled(world)


@pytest.mark.parametrize("number", NUMBERS)
@pytest.mark.parametrize("error", [RetryableError, ConfigurationError, ConflictError])
@pytest.mark.parametrize("side", ["before", "after"])
def test_the_next_run_finishes_what_a_failed_call_or_a_lost_answer_interrupted(
    number: int, error: type[RegrowError], side: str
) -> None:
    world = a_morning()
    setattr(world, side, at(number, error("it did not work"), getattr(world, side)))
    run_to_end(world)
    assert_settled(world)


@pytest.mark.parametrize("number", NUMBERS)
@pytest.mark.parametrize("machine", [None, ONE, TWO])
def test_a_second_run_between_any_two_calls_of_the_first_does_no_harm(
    number: int, machine: Any
) -> None:
    world = a_morning()

    def other(call: Call) -> None:
        if call.number == number:
            world.before = lambda _: None
            world.approve(machine)

    world.before = other
    run_to_end(world)
    assert_settled(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_hostile_request_that_replaces_a_good_one_at_any_moment_is_never_approved(
    number: int,
) -> None:
    world = a_morning()
    evil = client_request(client_csr("i-0000000000000eeee"), name="client", uid="evil")
    decided_as: list[CertificateRequest] = []

    def replace_it(call: Call) -> None:
        if call.number == number and "client" not in world.decided:
            world.requests["client"] = evil
        if world.decided.get("client", ("", ""))[0] == "Approved":
            decided_as.append(world.requests["client"])

    world.before = replace_it
    world.after = lambda _: None
    run_to_end(world)
    assert evil not in decided_as
    if world.requests["client"] == evil:
        assert world.word_on(evil) == "Denied"


def twins() -> Cluster:
    """Return a cluster in which two machines request certificates for the same key."""
    return cluster(
        client_request(client_csr(ONE), name="one"),
        client_request(client_csr(TWO), of=TWO, name="two"),
        instances={ONE: a_machine(), TWO: a_machine(TWO)},
        joins=(a_record(), a_record(TWO)),
        groups=lists(member(ONE, "Pending:Wait"), member(TWO, "Pending:Wait")),
    )


def assert_one_twin_is_in(world: Cluster) -> None:
    assert sorted(word for word, _ in world.decided.values()) == ["Approved", "Denied"]
    ((key, launch),) = world.keys.items()
    assert {one.launch: one.client_keys for one in world.approvals.values()} == {launch: (key,)}


@pytest.mark.parametrize("number", range(1, 20))
@pytest.mark.parametrize("side", ["before", "after"])
def test_only_one_of_two_machines_with_one_key_is_approved_if_a_function_is_killed(
    number: int, side: str
) -> None:
    world = twins()
    setattr(world, side, at(number, Crash()))
    run_to_end(world)
    assert_one_twin_is_in(world)


@pytest.mark.parametrize("number", range(1, 12))
@pytest.mark.parametrize(
    ("first", "second"), [(ONE, TWO), (TWO, ONE), (ONE, None), (None, TWO), (None, None)]
)
def test_only_one_of_two_machines_with_one_key_is_approved_by_two_runs_at_once(
    number: int, first: Any, second: Any
) -> None:
    world = twins()

    def other(call: Call) -> None:
        if call.number == number:
            world.before = lambda _: None
            world.approve(second)

    world.before = other
    world.approve(first)
    world.before = lambda _: None
    run_to_end(world)
    assert_one_twin_is_in(world)


@pytest.mark.parametrize("keys", range(MOST_KEYS + 1, MOST_KEYS + 4))
@pytest.mark.parametrize("number", [*range(1, 20, 2), None])
def test_a_killed_function_does_not_lead_to_more_approved_keys_than_allowed(
    keys: int, number: int | None
) -> None:
    world = cluster(
        *(
            client_request(client_csr(ONE, key=a_key(one)), name=f"csr-{one}")
            for one in range(1, keys + 1)
        ),
    )
    if number:
        world.after = at(number, Crash())
    run_to_end(world)
    words = [word for word, _ in world.decided.values()]
    assert (words.count("Approved"), words.count("Denied")) == (MOST_KEYS, keys - MOST_KEYS)


# --- The approver reads back the issued certificates


def an_evening() -> Cluster:
    """Return a cluster in which two machines have been issued client certificates.

    One machine uses its certificate to request a serving certificate. The other received a
    certificate that differs from the approved request.
    """
    good, evil = certificate(ONE), certificate(THREE, key=a_key(2))
    of_one = an_approval(
        client_key_sha256=sha256(key_info(a_key())).hexdigest(), certificates=(), certified_at=None
    )
    of_two = replace(of_one, instance=TWO, client_key_sha256=sha256(key_info(a_key(2))).hexdigest())
    credential = {
        "authentication.kubernetes.io/credential-id": (f"X509SHA256={certificate_hash(good)}",)
    }
    return cluster(
        replace(client_request(name="client"), issued=good),
        replace(client_request(client_csr(TWO, key=a_key(2)), of=TWO, name="twos"), issued=evil),
        serving_request(name="serving", extra=credential),
        joins=(a_record(), a_record(TWO)),
        approvals={one.launch: one for one in (of_one, of_two)},
        keys={key: one.launch for one in (of_one, of_two) for key in one.client_keys},
        instances={ONE: a_machine(), TWO: a_machine(TWO)},
        groups=lists(member(ONE, "Pending:Wait"), member(TWO, "Pending:Wait")),
    )


def assert_known(world: Cluster) -> None:
    of_one, of_two = (one for one in sorted(world.approvals.values(), key=lambda one: one.instance))
    assert of_one.certificates == (certificate_hash(str(world.requests["client"].issued)),)
    assert (of_one.denial_reason, of_two.certificates) == (None, ())
    assert world.convicted == {TWO}
    assert {name: word for name, (word, _) in world.decided.items()} == {"serving": "Approved"}


def calls_of_an_undisturbed_evening() -> int:
    world = an_evening()
    world.approve()
    assert_known(world)
    return len(world.calls)


@pytest.mark.parametrize("number", range(1, calls_of_an_undisturbed_evening() + 1))
@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize(
    "fault", [Crash(), RetryableError("no answer"), ConflictError("another one by now")], ids=str
)
def test_the_next_run_records_an_issued_certificate_if_reading_it_was_interrupted(
    number: int, side: str, fault: BaseException
) -> None:
    world = an_evening()
    setattr(world, side, at(number, fault))
    run_to_end(world)
    assert_known(world)
