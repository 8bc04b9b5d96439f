"""A machine without a group gets a token once, if the operator has invited that launch.

A tag cannot replace the invitation.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import Invitation, JoinState
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    GROUP_TAG,
    ROLE_TAG,
    STANDALONE,
    InstanceState,
)
from functions.errors import RetryableError
from tests.model.builders import CLUSTER, NOW, ONE, TWO, group, member, node
from tests.unit.functions.join.mint.launches import launched
from tests.unit.functions.join.mint.mint_world import Call, MintWorld

TAGS = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}
UNTIL = NOW + timedelta(hours=2)


def invited(**changes: Any) -> MintWorld:
    """Return a world with a machine that the operator launched an hour ago and has just invited."""
    launched_at = NOW - timedelta(hours=1)
    own: dict[str, Any] = {
        "instance": launched(tags=TAGS, launched_at=launched_at),
        "groups": (group(member(TWO)),),
        "invitation": Invitation(ONE, launched_at, UNTIL),
    }
    return MintWorld(**(own | changes))


def test_an_invited_machine_gets_a_token_and_loses_it_when_it_has_joined() -> None:
    world = invited()
    assert world.did() == "minted"
    assert world.record is not None
    assert (world.record.group, len(world.live_tokens())) == (STANDALONE, 1)
    assert world.did() == "is_minted"

    world.node = node(ONE)
    assert world.did() == "revoked"
    assert (world.secrets, world.bundles, world.violations) == ({}, {}, [])


def test_a_repeated_invitation_creates_no_second_token() -> None:
    world = invited()
    assert world.did() == "minted"
    world.node = node(ONE)
    assert world.did() == "revoked"
    world.node, world.now = Absent(), world.now + timedelta(minutes=5)
    assert isinstance(world.invitation, Invitation)
    world.invitation = replace(world.invitation, until=UNTIL + timedelta(hours=1))
    answer = world.mint()
    assert (answer["did"], world.secrets) == ("nothing", {})
    assert "this launch already had a token" in answer["reason"]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"invitation": Absent()}, "the operator has not admitted it"),
        (
            {"invitation": Invitation(ONE, NOW - timedelta(days=2), UNTIL)},
            "it was admitted for another launch",
        ),
        ({"now": UNTIL}, "its admission by hand ended"),
        (
            {"instance": launched(tags={**TAGS, CLUSTER_TAG: "another"})},
            "no group of the cluster lists it",
        ),
        (
            {"instance": launched(tags={**TAGS, GROUP_TAG: "theirs"})},
            "no group of the cluster lists it",
        ),
        (
            {"instance": launched(tags={**TAGS, ROLE_TAG: "control-plane"})},
            "no group of the cluster lists it",
        ),
        ({"instance": launched(tags={})}, "no group of the cluster lists it"),
        ({"instance": launched(tags=TAGS, state=InstanceState.STOPPED)}, "EC2: stopped"),
        ({"instance": launched(tags=TAGS, state=InstanceState.TERMINATED)}, "EC2: terminated"),
    ],
)
def test_tags_without_a_valid_invitation_admit_no_machine(
    changes: dict[str, Any], reason: str
) -> None:
    world = invited(**changes)
    answer = world.mint()
    assert (answer["did"], world.joins, world.secrets) == ("nothing", {}, {})
    assert reason in answer["reason"]


@pytest.mark.parametrize(
    "changes",
    [
        {"image_tags": {}},
        {"instance": launched(tags=TAGS, launched_at=NOW, metadata_tokens="optional")},
    ],
)
def test_an_invited_machine_must_meet_all_general_requirements(
    changes: dict[str, Any],
) -> None:
    world = invited(**changes)
    world.invitation = Invitation(ONE, world.instance.launched_at, UNTIL)  # type: ignore[union-attr]
    assert (world.did(), world.secrets) == ("refused", {})


@pytest.mark.parametrize(
    "end",
    [
        {"invitation": Absent()},
        {"now": UNTIL},
        {
            "instance": launched(
                tags=TAGS, launched_at=NOW - timedelta(hours=1), state=InstanceState.STOPPING
            )
        },
        {"groups": (group(member(ONE), member(TWO)),)},
    ],
)
def test_a_token_is_revoked_when_the_reason_for_it_ends(end: dict[str, Any]) -> None:
    world = invited()
    assert world.did() == "minted"
    for name, value in end.items():
        setattr(world, name, value)
    assert (world.did(), world.secrets, world.bundles) == ("revoked", {}, {})
    assert world.record is not None
    assert world.record.state is JoinState.ENDED


def test_while_the_invitation_is_unreadable_no_token_is_created_or_revoked() -> None:
    def before(call: Call) -> None:
        if call.method == "invitation":
            raise RetryableError("DynamoDB does not answer")

    world = invited(before=before)
    assert (world.did(), world.secrets) == ("held", {})
    world = invited()
    assert world.did() == "minted"
    world.before = before
    assert (world.did(), len(world.live_tokens())) == ("held", 1)
