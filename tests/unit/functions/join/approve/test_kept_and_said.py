"""Tests of what the approver stores and reports about a decision, and of the calls it needs."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.objects.join_records import JoinState
from functions.errors import PermanentError, RetryableError
from functions.join.approve import APPROVAL_KEPT, handle
from functions.join.pkcs10 import ParsedRequest, read_serving_request
from lab.drills.helpers.csrs import SERVER, certificate, client_csr, dns, ip, serving_csr
from tests.model.builders import CLUSTER, NOW, ONE, TWO
from tests.unit.functions.join.approve.cluster import (
    ADDRESS,
    LAUNCHED_AT,
    TOKENS,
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

CREDENTIAL = "authentication.kubernetes.io/credential-id"
UNKNOWN_CERTIFICATE = {CREDENTIAL: ("X509SHA256=" + "1" * 64,)}
DAY, SECOND = timedelta(days=1), timedelta(seconds=1)


def let_in(*requests: Any, **changes: Any) -> Cluster:
    """Return the cluster after the machine got its client certificate."""
    approval = changes.pop("approval", an_approval())
    return cluster(*requests, **({"approvals": {approval.launch: approval}} | changes))


def said_of(world: Cluster) -> str:
    return str(world.approve()["reason"])


def methods(world: Cluster) -> list[str]:
    return [call.method for call in world.calls]


def failing(method: str) -> Any:
    def fail(call: Call) -> None:
        if call.method == method:
            raise RetryableError("no answer")

    return fail


# --- The time in which a token was valid


@pytest.mark.parametrize(
    ("made_s_after_minting", "word"),
    [
        (-15 * 60 - 1, "Denied"),
        (-15 * 60, "Approved"),
        (0, "Approved"),
        (15 * 60, "Approved"),
        (15 * 60 + 1, "Denied"),
    ],
)
def test_a_request_must_fit_the_time_of_its_token_even_if_the_api_servers_clock_is_slow(
    made_s_after_minting: int, word: str
) -> None:
    record = a_record()
    request = client_request(created_at=record.issued_at + timedelta(seconds=made_s_after_minting))
    world = cluster(request)
    world.approve()
    assert world.word_on(request) == word


def test_the_later_of_two_records_of_one_token_counts() -> None:
    later, before = a_record(), a_record(launched_at=LAUNCHED_AT - DAY, issued_at=NOW - DAY)
    for records in ((later, before), (before, later)):
        world = cluster(client_request(), joins=records)
        assert world.approve()["did"] == "approved"


# --- The client certificate that a request was sent with


@pytest.mark.parametrize(("now", "word"), [(NOW - SECOND, "Denied"), (NOW, "Pending")])
def test_an_unknown_certificate_may_be_a_renewal_after_two_thirds_of_the_old_ones_life(
    now: Any, word: str
) -> None:
    request = serving_request(extra=UNKNOWN_CERTIFICATE)
    world = let_in(
        request, approval=an_approval(certified_at=NOW - 2 * DAY, certified_until=NOW + DAY)
    )
    world.approve(now=now)
    assert world.word_on(request) == word


def test_without_known_times_an_unknown_certificate_is_not_accepted_as_a_renewal() -> None:
    times: list[dict[str, Any]] = [{"certified_at": None}, {"certified_until": None}]
    for unknown in times:
        request = serving_request(extra=UNKNOWN_CERTIFICATE)
        world = let_in(request, approval=an_approval(**unknown))
        world.approve()
        assert world.word_on(request) == "Pending"
        known = let_in(serving_request(), approval=an_approval(**unknown))
        assert known.approve()["did"] == "approved"


@pytest.mark.parametrize("first_launch_is_the_latest_certified", [True, False])
def test_the_certificate_that_is_valid_longest_determines_when_a_renewal_is_possible(
    first_launch_is_the_latest_certified: bool,
) -> None:
    """By the older certificate, a renewal is due. By the newer one, the requester is a stranger."""
    old: dict[str, Any] = {"certified_at": NOW - 300 * DAY, "certified_until": NOW + 65 * DAY}
    new: dict[str, Any] = {"certified_at": NOW - DAY, "certified_until": NOW + 364 * DAY}
    first, second = (new, old) if first_launch_is_the_latest_certified else (old, new)
    launches = LAUNCHED_AT - DAY, LAUNCHED_AT
    approvals = [
        replace(an_approval(**times), launched_at=at)
        for at, times in zip(launches, (first, second), strict=True)
    ]
    for order in (launches, launches[::-1]):
        request = serving_request(extra=UNKNOWN_CERTIFICATE)
        world = cluster(
            request,
            joins=tuple(a_record(launched_at=at, state=JoinState.ENDED) for at in order),
            approvals={one.launch: one for one in approvals},
        )
        world.approve()
        assert world.word_on(request) == "Denied"


def test_the_version_is_read_only_if_the_api_server_names_no_known_certificate() -> None:
    told = let_in(serving_request())
    told.approve()
    silent = let_in(serving_request(extra={}))
    silent.approve()
    unread = cluster(
        serving_request(extra={}), approvals={(one := an_approval(certificates=())).launch: one}
    )
    unread.approve()
    assert ["version" in methods(world) for world in (told, silent, unread)] == [False, True, False]


# --- Data that the approver stores


def test_an_approval_with_its_key_is_stored_for_longer_than_a_certificate_lasts() -> None:
    request = serving_request()
    world = let_in(request)
    world.approve()
    (approval,) = world.approvals.values()
    asked = read_serving_request(request.request, ONE)
    assert isinstance(asked, ParsedRequest)
    assert (approval.serving_uid, approval.serving_key_sha256) == (request.uid, asked.key_sha256)
    assert world.approval_kept_until == NOW + APPROVAL_KEPT


def test_the_condition_of_a_request_says_who_decided_and_when() -> None:
    world = cluster(client_request(), client_request(client_csr(TWO), name="evil"))
    world.approve()
    assert world.conditions == {
        "csr-client": ("RegrowInstanceVerified", NOW),
        "evil": ("RegrowRefused", NOW),
    }


def test_a_serving_certificate_for_a_token_ends_its_launch_whoever_approved_it() -> None:
    asked = serving_csr(ONE, dns(ONE), ip(ADDRESS))
    request = serving_request(asked, username=f"system:bootstrap:{TOKENS[ONE]}")
    issued = replace(request, issued=certificate(ONE, ONE, ADDRESS, uses=(SERVER,)))
    world = cluster(issued)
    said = world.approve()
    assert (said["did"], world.convicted) == ("convicted", {ONE})
    assert "a token cannot ask for a serving certificate" in said["reason"]


def test_certificates_of_other_machines_and_signers_cause_no_lookups() -> None:
    others = (
        client_request(name="foreign", signer="example.com/signer", issued="AAAA"),
        client_request(name="old", username="system:node:ip-10-77-1-9", issued="AAAA"),
    )
    for one in others:
        for machine in (None, ONE):
            world = cluster(one)
            assert world.approve(machine)["did"] == "nothing"
            assert "approvals_of" not in methods(world)


# --- Messages that the approver reports


def test_an_invalid_call_is_refused_with_what_it_must_be() -> None:
    with pytest.raises(PermanentError, match="the request must be"):
        handle([], cluster().ports(), cluster=CLUSTER, now=NOW)
    with pytest.raises(PermanentError, match="it must be an instance id"):
        handle({"machine": "i-1"}, cluster().ports(), cluster=CLUSTER, now=NOW)


def test_a_call_that_can_decide_nothing_is_logged_with_its_machine() -> None:
    world = cluster(before=failing("requests"))
    world.approve(ONE)
    assert world.told == [("approving held", {"machine": ONE, "reason": "no answer"})]


def test_an_issued_certificate_that_cannot_be_read_is_logged_with_its_request() -> None:
    world = cluster(
        replace(client_request(), issued=certificate(ONE)), before=failing("approvals_of")
    )
    world.approve()
    assert world.told == [
        ("issued certificate not read", {"request": "csr-client", "reason": "no answer"})
    ]


@pytest.mark.parametrize(("count", "more"), [(5, None), (6, "and 1 more"), (7, "and 2 more")])
def test_at_most_five_reasons_are_listed_and_the_rest_are_counted(
    count: int, more: str | None
) -> None:
    world = cluster(*(client_request("&&&&", name=f"csr-{number}") for number in range(count)))
    reasons = said_of(world).split("; ")
    assert reasons[5:] == ([more] if more else [])


@pytest.mark.parametrize(
    ("record", "why"),
    [
        ({"state": JoinState.ENDED}, "its token is revoked: its joining has ended"),
        (
            {"state": JoinState.ENDED, "end_reason": "it was late"},
            "its token is revoked: it was late",
        ),
        (
            {"group": "other"},
            ("the group of its machine is drill-worker, but was other when its token was made"),
        ),
        ({"image": "ami-2"}, "the image of its machine is ami-1, but was ami-2 "),
        ({"zone": "us-east-1b"}, "the zone of its machine is us-east-1a, but was us-east-1b "),
        ({"profile": "arn"}, "the instance profile of its machine is "),
        ({"vpc": "vpc-2"}, "the VPC of its machine is vpc-1, but was vpc-2 "),
        ({"subnet": "subnet-2"}, "the subnet of its machine is subnet-1, but was subnet-2 "),
    ],
)
def test_the_reason_names_what_differs_from_the_record(record: dict[str, Any], why: str) -> None:
    assert why in said_of(cluster(client_request(), joins=(a_record(**record),)))


@pytest.mark.parametrize(
    ("world", "why"),
    [
        (let_in(serving_request(), groups=lists()), "no group of the cluster lists the machine"),
        (let_in(serving_request(), instances={}), "EC2 does not know the machine"),
        (let_in(serving_request(extra={}), before=failing("version")), "csr-serving: no answer"),
        (let_in(serving_request(), approvals={}), "Regrow did not let this machine in"),
        (
            let_in(serving_request(), approval=an_approval(certificates=())),
            "its client certificate is not issued yet, or was not read back",
        ),
    ],
)
def test_the_reason_says_why_a_machine_may_not_serve_yet(world: Cluster, why: str) -> None:
    assert why in said_of(world)


def test_a_request_with_names_that_ec2_may_still_assign_stays_undecided() -> None:
    zone = "us-east-1.compute.internal"
    named = [
        f"{host}.{domain}" for host in (ONE, "ip-10-77-1-1") for domain in ("ec2.internal", zone)
    ]
    request = serving_request(serving_csr(ONE, dns(ONE), *(dns(name) for name in named)))
    world = let_in(request, instances={ONE: a_machine(private_dns_name=None)})
    assert world.approve()["did"] == "held"
