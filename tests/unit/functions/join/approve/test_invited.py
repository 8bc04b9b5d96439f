"""A machine without a group is approved only while the operator's invitation is valid.

The invitation must be for that launch.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.objects.join_records import Invitation
from functions.domain.objects.resources import CLUSTER_TAG, GROUP_TAG, ROLE_TAG, STANDALONE
from functions.errors import RetryableError
from tests.model.builders import CLUSTER, NOW, ONE, TWO, member
from tests.unit.functions.join.approve.cluster import (
    LAUNCHED_AT,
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

TAGS = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}
WORD = Invitation(ONE, LAUNCHED_AT, NOW + timedelta(minutes=5))


def invited(*requests: Any, **changes: Any) -> Cluster:
    own: dict[str, Any] = {
        "instances": {ONE: a_machine(tags=TAGS)},
        "groups": lists(member(TWO)),
        "joins": (a_record(group=STANDALONE),),
        "invitations": {ONE: WORD},
    }
    return cluster(*requests, **(own | changes))


def test_an_invited_machine_gets_its_client_certificate() -> None:
    request = client_request()
    world = invited(request)
    world.approve()
    assert world.word_on(request) == "Approved"


@pytest.mark.parametrize(
    "changes",
    [
        {"invitations": {}},
        {"invitations": {TWO: replace(WORD, instance=TWO)}},
        {"invitations": {ONE: replace(WORD, launched_at=LAUNCHED_AT - timedelta(days=1))}},
        {"invitations": {ONE: replace(WORD, until=NOW)}},
        {"instances": {ONE: a_machine(tags={})}},
        {"instances": {ONE: a_machine(tags={**TAGS, CLUSTER_TAG: "another"})}},
        {"instances": {ONE: a_machine(tags={**TAGS, GROUP_TAG: "theirs"})}},
    ],
)
def test_the_minters_record_without_a_valid_invitation_is_not_enough(
    changes: dict[str, Any],
) -> None:
    request = client_request()
    world = invited(request, **changes)
    world.approve()
    assert world.word_on(request) == "Denied"


def test_an_invitation_does_not_replace_membership_in_a_group() -> None:
    """An invitation must not admit a machine that a group has launched and no longer lists."""
    request = client_request()
    world = invited(request, joins=(a_record(),), instances={ONE: a_machine()})
    world.approve()
    assert world.word_on(request) == "Pending"


@pytest.mark.parametrize(("tags", "word"), [(TAGS, "Approved"), ({}, "Pending")])
def test_an_admitted_machine_keeps_serving_long_after_its_invitation_has_expired(
    tags: dict[str, str], word: str
) -> None:
    request = serving_request()
    let_in = an_approval()
    world = invited(
        request,
        invitations={},
        approvals={let_in.launch: let_in},
        instances={ONE: a_machine(tags=tags)},
    )
    world.approve()
    assert world.word_on(request) == word


def test_both_approvals_say_that_the_machine_is_in_no_group() -> None:
    joining = invited(client_request())
    joining.approve()
    assert f"{ONE} in no group, admitted by hand" in joining.decided["csr-client"][1]
    serving = invited(serving_request(), approvals={an_approval().launch: an_approval()})
    serving.approve()
    assert f"{ONE} in no group, launched at" in serving.decided["csr-serving"][1]


def test_an_unreadable_invitation_leaves_the_request_pending_with_the_reason() -> None:
    def fail(call: Call) -> None:
        if call.method == "invitation":
            raise RetryableError("the table does not answer")

    (pending,) = invited(client_request(), before=fail).approve()["held"]
    assert "the table does not answer" in pending["reason"]
