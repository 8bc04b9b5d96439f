"""An issued certificate must match the approved request.

A machine must send its serving request with a client certificate that was issued to it.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from hashlib import sha256
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import given, settings
from hypothesis import strategies as st

from functions.domain.objects.join_records import CLIENT_SIGNER, Approval
from functions.errors import RetryableError
from functions.join.approve import MOST_MACHINES_IN_TURN
from functions.join.certificate_request import CertificateRequest
from lab.drills.helpers.csrs import (
    CLIENT,
    ISSUED_AT,
    SERVER,
    a_key,
    certificate,
    client_csr,
    dns,
    fingerprint,
    serving_csr,
)
from tests.model.builders import NOW, ONE, TWO, WORKERS, machine, member
from tests.unit.functions.join.approve.cluster import (
    ADDRESS,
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
YEAR = timedelta(days=365)


def issued_to(request: CertificateRequest, certificate_: str) -> CertificateRequest:
    return replace(request, issued=certificate_)


def by(certificate_: str, **changes: Any) -> CertificateRequest:
    """Return a serving request from a user that authenticated with this certificate."""
    return serving_request(
        extra={CREDENTIAL: (f"X509SHA256={fingerprint(certificate_)}",)}, **changes
    )


def let_in_with(certificate_: str) -> Cluster:
    """Return a cluster that approved the machine's first request and issued this certificate."""
    world = cluster(client_request())
    world.approve()
    assert world.decided["csr-client"][0] == "Approved"
    world.requests["csr-client"] = issued_to(world.requests["csr-client"], certificate_)
    return world


def the_approval(world: Cluster) -> Approval:
    (approval,) = world.approvals.values()
    return approval


@pytest.mark.parametrize("count", [MOST_MACHINES_IN_TURN, 3 * MOST_MACHINES_IN_TURN])
def test_after_many_joins_each_certificate_is_checked_against_its_own_approval(count: int) -> None:
    world, names = cluster(), [machine(number) for number in range(1, count + 1)]
    world.joins = tuple(
        replace(a_record(), instance=one, node_name=one, token_id=one[-6:]) for one in names
    )
    for number, one in enumerate(names, start=1):
        key = a_key(number)
        public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        approval = an_approval(one, client_key_sha256=sha256(public).hexdigest(), certificates=())
        world.approvals[approval.launch] = approval
        user = f"system:bootstrap:{one[-6:]}"
        request = client_request(client_csr(one, key=key), name=one, username=user)
        world.requests[one] = issued_to(request, certificate(one, key=key, authority=one == TWO))
    assert [entry["machine"] for entry in world.approve()["convicted"]] == [TWO]
    recorded = {one.instance for one in world.approvals.values() if one.certificates}
    assert recorded == set(names) - {TWO}


@pytest.mark.parametrize("years", [1, 10])
def test_c32_the_issued_certificate_is_read_back_and_its_hash_is_stored(years: int) -> None:
    """The cluster decides how long a certificate lasts (`--cluster-signing-duration`)."""
    good = certificate(ONE, lasting=years * YEAR)
    world = let_in_with(good)
    assert world.approve(ONE)["did"] == "nothing"
    approval = the_approval(world)
    assert approval.certificates == (fingerprint(good),)
    assert (approval.certified_at, approval.certified_until) == (
        ISSUED_AT,
        ISSUED_AT + years * YEAR,
    )
    assert approval.denial_reason is None
    written = len([call for call in world.calls if call.method == "write_approval"])
    world.approve()
    assert len([call for call in world.calls if call.method == "write_approval"]) == written


WRONG = {
    "another name": (certificate(TWO), "it has a different subject"),
    "another group": (certificate(ONE, group="system:masters"), "it has a different subject"),
    "another key": (certificate(ONE, key=a_key(2)), "it is for another key"),
    "a name": (certificate(ONE, ONE), "it has other names than were asked for"),
    "an address": (certificate(ONE, ADDRESS), "it has other names than were asked for"),
    "an authority": (certificate(ONE, authority=True), "it is a CA certificate"),
    "to serve": (certificate(ONE, uses=(SERVER,)), "it is for 1.3.6.1.5.5.7.3.1"),
    "to serve as well": (
        certificate(ONE, uses=(CLIENT, SERVER)),
        "it is for 1.3.6.1.5.5.7.3.1, 1.3.6.1.5.5.7.3.2",
    ),
    "for anything": (certificate(ONE, uses=()), "it is for any use"),
    "not readable": ("AAAA", "the certificate that was issued cannot be read"),
}


@pytest.mark.parametrize("what", WRONG)
def test_c32_a_certificate_that_was_not_approved_ends_its_launch_and_is_reported_once(
    what: str,
) -> None:
    issued, reason = WRONG[what]
    world = let_in_with(issued)
    said = world.approve(ONE)
    assert said["did"] == "convicted"
    assert [entry["machine"] for entry in said["convicted"]] == [ONE]
    denied = the_approval(world).denial_reason
    assert denied is not None
    assert reason in denied
    assert the_approval(world).certificates == ()
    assert ("CertificateRequestsDenied", {}) in world.told
    assert world.approve(ONE)["did"] == "nothing"


def test_c32_a_certificate_for_another_name_ends_the_launch_whoever_approved_it() -> None:
    request = client_request(client_csr(TWO), name="unseen")
    world = cluster(issued_to(request, certificate(TWO)))
    assert world.approve()["did"] == "convicted"
    assert world.convicted == {ONE}


def test_c32_a_correct_certificate_that_others_approved_is_not_recorded_as_approved() -> None:
    good = certificate(ONE)
    world = cluster(issued_to(client_request(), good), by(good))
    world.approve()
    assert (world.approvals, world.decided) == ({}, {})


def test_c32_a_serving_certificate_with_more_names_than_approved_ends_its_launch() -> None:
    world = cluster(serving_request(), approvals={an_approval().launch: an_approval()})
    world.approve()
    more = certificate(ONE, ONE, ADDRESS, "kubernetes", uses=(SERVER,))
    world.requests["csr-serving"] = issued_to(world.requests["csr-serving"], more)
    assert world.approve()["did"] == "convicted"
    good = cluster(serving_request(), approvals={an_approval().launch: an_approval()})
    good.approve()
    as_asked = certificate(ONE, ONE, ADDRESS, uses=(SERVER,))
    good.requests["csr-serving"] = issued_to(good.requests["csr-serving"], as_asked)
    assert good.approve()["did"] == "nothing"


def test_c32_a_serving_certificate_is_not_recorded_as_a_client_certificate() -> None:
    world = cluster(serving_request(), approvals={an_approval().launch: an_approval()})
    world.approve()
    approved = the_approval(world)
    issued = certificate(ONE, ONE, ADDRESS, uses=(SERVER,))
    world.requests["csr-serving"] = issued_to(world.requests["csr-serving"], issued)
    world.approve()
    assert the_approval(world) == approved


def test_c32_an_unreadable_certificate_is_read_by_the_next_call_and_delays_no_other() -> None:
    world = let_in_with(certificate(ONE))
    two = client_request(client_csr(TWO, key=a_key(2)), of=TWO, name="two")
    world.requests["two"] = two
    world.instances[TWO] = a_machine(TWO)
    world.joins = (a_record(), a_record(TWO))
    world.groups = lists(member(ONE, "Pending:Wait"), member(TWO, "Pending:Wait"))

    def fail(call: Call) -> None:
        if call.method == "approvals_of" and world.word_on(two) == "Pending":
            world.before = lambda _: None
            raise RetryableError("the table does not answer")

    world.before = fail
    world.approve()
    assert world.word_on(two) == "Approved"
    assert the_approval_of(world, ONE).certificates == ()
    world.approve()
    assert len(the_approval_of(world, ONE).certificates) == 1


def the_approval_of(world: Cluster, machine: str) -> Approval:
    return next(one for one in world.approvals.values() if one.instance == machine)


# --- The client certificate that a Node uses for its serving request


def test_s18_a_machine_with_its_own_issued_certificate_may_request_a_serving_certificate() -> None:
    good = certificate(ONE)
    world = let_in_with(good)
    world.requests["csr-serving"] = by(good)
    world.approve()
    assert world.decided["csr-serving"][0] == "Approved"


def test_s18_a_machine_with_another_certificate_is_denied() -> None:
    world = let_in_with(certificate(ONE))
    world.requests["csr-serving"] = by(certificate(ONE, key=a_key(3)))
    world.approve()
    assert world.decided["csr-serving"][0] == "Denied"
    assert world.convicted == set()


def test_s18_a_machine_waits_until_its_certificate_was_read_back() -> None:
    world = cluster(client_request())
    world.approve()
    world.requests["csr-serving"] = by(certificate(ONE))
    assert world.approve()["did"] == "held"


@pytest.mark.parametrize(
    ("version", "word"),
    [
        ("v1.31.9", "Approved"),
        ("v1.9.0", "Approved"),
        ("v1.32.0", "Pending"),
        ("v1.36.3-eks-1", "Pending"),
        ("v2.0.0", "Pending"),
        ("unknown", "Pending"),
    ],
)
def test_s18_only_an_api_server_before_1_32_may_leave_out_the_certificate(
    version: str, word: str
) -> None:
    request = serving_request(extra={})
    world = cluster(request, approvals={an_approval().launch: an_approval()}, version=version)
    world.approve()
    assert world.word_on(request) == word


def test_s18_an_unknown_version_of_the_api_server_leaves_the_request_undecided() -> None:
    def fail(call: Call) -> None:
        if call.method == "version":
            raise RetryableError("no answer")

    request = serving_request(extra={})
    world = cluster(request, approvals={an_approval().launch: an_approval()}, before=fail)
    assert world.approve()["did"] == "held"


@pytest.mark.parametrize(
    "said", [("X509SHA256=",), ("JTI=1",), ("X509SHA256=" + "0" * 64, "X509SHA256=1")]
)
def test_s18_a_request_with_an_unknown_certificate_is_never_approved(said: tuple[str, ...]) -> None:
    request = serving_request(extra={CREDENTIAL: said})
    world = cluster(request, approvals={an_approval().launch: an_approval()})
    world.approve()
    assert world.word_on(request) != "Approved"


# --- Renewals a year later


def renewal(old: str, new: str, key: int = 5) -> CertificateRequest:
    """Return a Node's own renewal request, already approved by kube-controller-manager."""
    asked = client_request(
        client_csr(ONE, key=a_key(key)),
        name=f"csr-renewal-{key}",
        signer=CLIENT_SIGNER,
        username=f"system:node:{ONE}",
        groups=("system:nodes", "system:authenticated"),
        extra={CREDENTIAL: (f"X509SHA256={fingerprint(old)}",)},
    )
    return issued_to(asked, new)


def test_s18_a_renewed_client_certificate_is_accepted_because_of_the_one_before() -> None:
    first, later = certificate(ONE), NOW + timedelta(days=300)
    world = let_in_with(first)
    world.approve()
    world.requests.clear()
    second = certificate(ONE, key=a_key(5), begins=later)
    world.requests["renewal"] = renewal(first, second)
    world.requests["serving"] = by(second, name="serving")
    world.approve(now=later)
    assert world.decided["serving"][0] == "Approved"
    assert the_approval(world).certificates == (fingerprint(first), fingerprint(second))
    assert the_approval(world).certified_until == later + YEAR


def test_s18_a_renewal_with_a_certificate_of_another_machine_is_not_accepted() -> None:
    world = let_in_with(certificate(ONE))
    world.approve()
    strange, second = certificate(ONE, key=a_key(6)), certificate(ONE, key=a_key(5))
    world.requests["renewal"] = renewal(strange, second)
    world.requests["serving"] = by(second, name="serving")
    world.approve()
    assert len(the_approval(world).certificates) == 1
    assert world.decided["serving"][0] == "Denied"


@pytest.mark.parametrize(
    ("days", "word"), [(200, "Denied"), (243, "Denied"), (244, "Pending"), (300, "Pending")]
)
def test_s18_an_unseen_renewal_leaves_requests_undecided_once_it_was_possible(
    days: int, word: str
) -> None:
    world = let_in_with(certificate(ONE))
    world.approve()
    request = by(certificate(ONE, key=a_key(8)), name="serving")
    world.requests = {"serving": request}
    world.approve(now=ISSUED_AT + timedelta(days=days, hours=1))
    assert world.word_on(request) == word


def test_a_machine_that_was_stopped_and_started_serves_with_its_earlier_certificate() -> None:
    good = certificate(ONE)
    world = let_in_with(good)
    world.approve()
    world.instances[ONE] = a_machine(launched_at=NOW)
    world.requests = {"serving": by(good, name="serving")}
    world.groups = lists(member(ONE), name=WORKERS)
    world.approve()
    assert world.decided["serving"][0] == "Approved"


def test_a_certificate_on_a_serving_request_counts_only_for_the_machine_that_asked() -> None:
    """The certificate counts for the machine that the API server names as the requester."""
    world = cluster(
        issued_to(
            serving_request(serving_csr(TWO, dns(TWO)), name="csr-x"),
            certificate(TWO, TWO, uses=(SERVER,)),
        ),
        approvals={an_approval().launch: an_approval()},
    )
    world.approve()
    assert world.convicted == set()


def test_the_certificate_of_a_denied_launch_is_worthless_in_the_next_launch() -> None:
    good = certificate(ONE)
    world = let_in_with(good)
    world.approve()
    convicted = replace(the_approval(world), denial_reason="it asked for another's name")
    world.approvals = {convicted.launch: convicted}
    world.instances[ONE] = a_machine(launched_at=NOW)
    world.requests = {"serving": by(good, name="serving")}
    assert world.approve()["did"] == "held"


KNOWN = ("1" * 64, "2" * 64)
CREDENTIALS = st.sampled_from([*KNOWN, "0" * 64, "1" * 63, "F" * 64, ""]).map(
    lambda text: (f"X509SHA256={text}",)
)


@given(
    extra=st.none()
    | CREDENTIALS
    | st.lists(CREDENTIALS, min_size=2, max_size=2).map(lambda pair: pair[0] + pair[1]),
    days=st.integers(-1, 400),
    minor=st.integers(28, 40),
)
@settings(deadline=None, max_examples=200)
def test_s18_only_known_certificates_or_none_from_an_old_api_server_are_approved(
    extra: tuple[str, ...] | None, days: int, minor: int
) -> None:
    request = serving_request(extra={} if extra is None else {CREDENTIAL: extra})
    approval = an_approval(certificates=KNOWN, certified_at=NOW, certified_until=NOW + YEAR)
    world = cluster(request, approvals={approval.launch: approval}, version=f"v1.{minor}.0")
    world.approve(now=NOW + timedelta(days=days))
    known = extra is not None and len(extra) == 1 and extra[0].removeprefix("X509SHA256=") in KNOWN
    assert (world.word_on(request) == "Approved") == (known or (extra is None and minor < 32))
    assert world.word_on(request) != "Denied" or days < 244
