"""A machine gets its first client certificate only for its own Node name.

The request must contain nothing else.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from hashlib import sha256
from typing import Any

import pytest

from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import Role
from functions.errors import ConfigurationError, RetryableError
from lab.drills.helpers import csrs
from lab.drills.helpers.csrs import (
    a_key,
    client_csr,
)
from tests.model.builders import NOW, ONE, TWO, member, node
from tests.unit.functions.join.approve.client_requests import (
    CONVICTING,
    DENIED,
    MACHINES,
    ROLES,
    STRANGE_CLAIMS,
)
from tests.unit.functions.join.approve.cluster import (
    LAUNCHED_AT,
    Call,
    a_machine,
    a_record,
    an_approval,
    client_request,
    cluster,
    lists,
)


def test_c00_the_request_of_a_kubelet_is_approved() -> None:
    request = client_request()
    world = cluster(request)
    answer = world.approve(ONE)
    assert world.decided == {
        request.name: (
            "Approved",
            f"{ONE} in group drill-worker, launched at {LAUNCHED_AT:%F %T} UTC",
        )
    }
    assert answer["did"] == "approved"
    (approval,) = world.approvals.values()
    assert (approval.client_uid, approval.client_approved_at, approval.denial_reason) == (
        request.uid,
        NOW,
        None,
    )


@pytest.mark.slow
@pytest.mark.parametrize("size", [2048, 4096])
def test_a_request_with_an_rsa_key_is_approved(size: int) -> None:
    request = client_request(
        client_csr(ONE, key=csrs.rsa_key(size)),
        usages=("key encipherment", "digital signature", "client auth"),
    )
    world = cluster(request)
    world.approve()
    assert world.word_on(request) == "Approved"


@pytest.mark.parametrize("csr", CONVICTING.values(), ids=CONVICTING)
def test_c01_to_c11_a_request_for_another_identity_is_denied_and_ends_the_launch(csr: str) -> None:
    request = client_request(csr)
    world = cluster(request)
    assert world.approve()["did"] == "denied"
    assert world.word_on(request) == "Denied"
    assert world.convicted == {ONE}
    world.requests["honest"] = client_request(name="honest")
    world.approve()
    assert world.decided["honest"][0] == "Denied"


@pytest.mark.parametrize("csr", DENIED.values(), ids=DENIED)
def test_c07_to_c19_a_request_in_any_other_form_is_denied(csr: str) -> None:
    request = client_request(csr)
    world = cluster(request)
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.convicted == set()


def test_c02_a_request_by_an_unknown_token_is_ignored_and_reported() -> None:
    request = client_request(username="system:bootstrap:zzzzzz")
    world = cluster(request)
    answer = world.approve()
    assert (answer["did"], world.decided) == ("nothing", {})
    assert answer["ignored"] == [
        {
            "request": request.name,
            "uid": request.uid,
            "signer": request.signer,
            "machine": None,
            "reason": "request by a bootstrap user without a record",
        }
    ]
    assert world.told == [("certificate request ignored", answer["ignored"][0])]


@pytest.mark.parametrize(
    "changes",
    STRANGE_CLAIMS,
    ids=str,
)
def test_c15_c17_c21_c30_the_claims_of_a_request_must_fit_regrows_tokens(
    changes: dict[str, Any],
) -> None:
    request = client_request(**changes)
    world = cluster(request)
    world.approve()
    assert world.word_on(request) == "Denied"


@pytest.mark.parametrize(
    "signer",
    ["kubernetes.io/kube-apiserver-client", "kubernetes.io/legacy-unknown", "example.com/mine"],
)
def test_c16_other_signers_are_not_ours(signer: str) -> None:
    world = cluster(client_request(signer=signer))
    assert (world.approve()["did"], world.decided) == ("nothing", {})


def test_c33_a_node_that_renews_its_client_certificate_is_left_to_kubernetes() -> None:
    world = cluster(
        client_request(
            username=f"system:node:{ONE}", groups=("system:nodes", "system:authenticated")
        )
    )
    assert (world.approve()["did"], world.decided) == ("nothing", {})


@pytest.mark.parametrize(
    ("changes", "word"),
    [
        ({"state": JoinState.MINTING}, "Pending"),
        ({"state": JoinState.ENDED}, "Denied"),
        ({"token_expires_at": NOW}, "Denied"),
        ({"token_expires_at": NOW + timedelta(seconds=1)}, "Approved"),
        ({"launched_at": LAUNCHED_AT - timedelta(days=1)}, "Denied"),
    ],
    ids=str,
)
def test_c20_c22_only_a_valid_token_of_this_launch_gets_an_approval(
    changes: dict[str, Any], word: str
) -> None:
    request = client_request()
    world = cluster(request, joins=(a_record(**changes),))
    world.approve()
    assert world.word_on(request) == word
    assert world.convicted == set()


@pytest.mark.parametrize(("changes", "word"), MACHINES.values(), ids=MACHINES)
def test_c27_to_c29_the_machine_must_match_its_record(changes: dict[str, Any], word: str) -> None:
    request = client_request()
    world = cluster(request, **changes)
    world.approve()
    assert world.word_on(request) == word.removesuffix(" !")
    assert world.convicted == ({ONE} if word.endswith("!") else set())


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
@pytest.mark.parametrize(
    "method",
    [
        *("requests", "joins", "approvals_of", "launch_by_key", "instance", "groups", "node"),
        *("write_key", "write_approval", "Approved"),
    ],
)
def test_c27_a_failed_read_or_write_leaves_the_request_undecided(
    method: str, error: type[Exception]
) -> None:
    def fail(call: Call) -> None:
        if call.method == method:
            raise error(f"{method} does not work")

    world = cluster(client_request(), before=fail)
    answer = world.approve()
    assert (answer["did"], world.decided) == ("held", {})
    assert f"{method} does not work" in answer["reason"]
    assert any(f"{method} does not work" in str(fields) for _, fields in world.told)


@pytest.mark.parametrize(
    ("expiration_s", "word"),
    [
        (None, "Approved"),
        (600, "Approved"),
        (366 * 86_400, "Approved"),
        (366 * 86_400 + 1, "Denied"),
    ],
)
def test_c30_a_kubelet_may_ask_for_up_to_a_year_but_not_for_more(
    expiration_s: int | None, word: str
) -> None:
    request = client_request(expiration_s=expiration_s)
    world = cluster(request)
    world.approve()
    assert world.word_on(request) == word


def keyed(number: int, **changes: Any) -> Any:
    return client_request(client_csr(ONE, key=a_key(number + 1)), name=f"csr-{number}", **changes)


def test_c25_at_most_ten_keys_of_one_launch_are_approved() -> None:
    """A kubelet creates a new key whenever an answer is lost.

    Each key is approved only for the machine's own name.
    """
    world = cluster()
    for number in range(10):
        world.requests[f"csr-{number}"] = keyed(number)
        assert world.approve()["did"] == "approved"
    world.requests["again"] = replace(keyed(0), name="again", uid="again")
    world.approve()
    assert world.decided["again"][0] == "Approved"
    world.requests["csr-10"] = keyed(10)
    assert world.approve()["did"] == "denied"
    assert world.convicted == {ONE}


def test_c23_a_machine_that_is_a_node_gets_no_second_key() -> None:
    world = cluster(keyed(0))
    world.approve()
    world.nodes[ONE] = node(ready=False)
    world.requests |= {"csr-1": keyed(1), "again": replace(keyed(0), name="again", uid="again")}
    world.approve()
    assert {name: word for name, (word, _) in world.decided.items()} == {
        "csr-0": "Approved",
        "csr-1": "Denied",
        "again": "Approved",
    }
    assert world.convicted == set()


def test_c18_two_machines_never_get_certificates_for_the_same_key() -> None:
    world = cluster(
        client_request(client_csr(TWO), of=TWO, name="two"),
        instances={ONE: a_machine(), TWO: a_machine(TWO)},
        joins=(a_record(), a_record(TWO)),
    )
    world.approve()
    (of_two,) = world.approvals.values()
    assert world.keys == {of_two.client_key_sha256: of_two.launch}
    world.requests["one"] = client_request(name="one")
    world.approve(ONE)
    assert {name: word for name, (word, _) in world.decided.items()} == {
        "two": "Approved",
        "one": "Denied",
    }
    assert world.decided["one"][1] == "another machine has already joined with its key"
    assert world.keys == {of_two.client_key_sha256: of_two.launch}


def test_c18_a_key_that_another_call_approves_at_the_same_time_is_denied_in_the_end() -> None:
    request = client_request()
    world = cluster(request)

    def another(call: Call) -> None:
        if call.method == "write_key" and not world.keys:
            world.keys = {sha256(csrs.key_info(a_key())).hexdigest(): "another launch"}

    world.before = another
    assert (world.approve()["did"], world.approvals, world.decided) == ("held", {}, {})
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.convicted == set()


def test_each_key_of_a_launch_is_stored_for_as_long_as_its_approval() -> None:
    world = cluster(keyed(0))
    world.approve()
    first = dict(world.kept_until)
    world.requests["csr-1"] = keyed(1)
    later = NOW + timedelta(minutes=1)
    world.approve(now=later)
    assert len(first) == 1
    assert len(world.kept_until) == 2
    assert set(world.kept_until.values()) == {later + timedelta(days=400)}


def test_c24_a_request_that_was_replaced_under_its_name_is_not_decided() -> None:
    world = cluster(client_request())

    def another(call: Call) -> None:
        if call.method == "Approved":
            world.requests["csr-client"] = client_request(
                CONVICTING["c01 another node's name"], uid="other"
            )

    world.before = another
    assert (world.approve()["did"], world.decided) == ("held", {})
    world.before = lambda _: None
    world.approve()
    assert world.word_on(world.requests["csr-client"]) == "Denied"


def test_a_launch_that_was_denied_stays_denied() -> None:
    request = client_request()
    denied = an_approval(denial_reason="it asked for another's name")
    world = cluster(request, approvals={denied.launch: denied})
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.approvals == {denied.launch: denied}


# --- Control planes: the role in the join record determines the group of the token


@pytest.mark.parametrize(
    ("recorded", "token_groups", "tagged", "word"),
    ROLES,
)
def test_record_token_and_group_must_have_the_same_role(
    recorded: Role, token_groups: tuple[str, ...], tagged: Role | None, word: str
) -> None:
    request = client_request(groups=("system:bootstrappers", *token_groups, "system:authenticated"))
    groups = lists(member(ONE, "Pending:Wait"), role=tagged)
    world = cluster(request, joins=(a_record(role=recorded),), groups=groups)
    world.approve(ONE)
    assert world.word_on(request) == word
    assert world.convicted == set()


def test_c01_a_workers_token_does_not_get_the_name_of_a_control_plane() -> None:
    masters = lists(member(TWO, "Pending:Wait"), name="masters", role=Role.CONTROL_PLANE)
    request = client_request(client_csr(TWO))
    world = cluster(
        request,
        joins=(a_record(), a_record(TWO, group="masters", role=Role.CONTROL_PLANE)),
        instances={ONE: a_machine(), TWO: a_machine(TWO)},
        groups=(*lists(member(ONE, "Pending:Wait")), *masters),
    )
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.convicted == {ONE}


def test_a_request_that_is_approved_again_keeps_the_time_of_its_first_approval():
    request = client_request()
    world = cluster(request)
    world.approve()
    # The approval was recorded, but it has not reached Kubernetes.
    world.decided.clear()
    assert world.approve(now=NOW + timedelta(seconds=10))["did"] == "approved"
    (approval,) = world.approvals.values()
    assert approval.client_approved_at == NOW


@pytest.mark.parametrize("change", [{"groups": ("strange",)}, {"extra": {"strange": ("a",)}}])
def test_a_denial_names_the_strange_group_or_field_of_the_user(change):
    request = client_request(**change)
    world = cluster(request)
    world.approve()
    decision, reason = world.decided[request.name]
    assert (decision, "strange" in reason) == ("Denied", True)
