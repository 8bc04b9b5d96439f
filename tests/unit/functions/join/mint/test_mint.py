"""Tests of one call of the mint function: its effects, its answer, and the secrets it hides."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.etcd.restore import Stage
from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import Approval, JoinState
from functions.domain.objects.resources import GROUP_TAG, ROLE_TAG, Group, InstanceState, Role
from functions.errors import ConfigurationError, ConflictError, PermanentError, RetryableError
from functions.join.bootstrap_token import generate_token
from tests.model.builders import ANY_PROFILE, CLUSTER, NOW, ONE, TWO, WORKERS, group, member, node
from tests.model.restores import a_restore
from tests.unit.functions.join.mint.launches import (
    API_SERVER,
    DEADLINE,
    IMAGE,
    KUBEADMS,
    MAY_NOT_JOIN,
    OURS,
    admission,
    denied,
    join,
    launched,
)
from tests.unit.functions.join.mint.mint_world import Call, MintWorld


def a_minted_world(**changes: Any) -> MintWorld:
    world = MintWorld()
    assert world.did() == "minted"
    world.now += timedelta(seconds=30)
    for name, value in changes.items():
        setattr(world, name, value)
    return world


def assert_nothing_is_left(world: MintWorld) -> None:
    assert (world.secrets, world.bundles) == ({}, {})


def assert_one_token_and_its_bundle(world: MintWorld) -> None:
    """Assert that the join record, the Secret and the bundle all have the same token."""
    ((uid, token),) = world.secrets.values()
    record = world.record
    assert record is not None
    assert record.state is JoinState.ISSUED
    assert (record.token_id, record.secret_uid, record.token_expires_at) == (
        token.id,
        uid,
        token.expires_at,
    )
    assert world.bundles[ONE].token == token


def at(method: str, nth: int, do: Callable[[], object]) -> Callable[[Call], None]:
    def interfere(call: Call) -> None:
        if call == Call(method, nth):
            do()

    return interfere


def failing(error: Exception) -> Callable[[], object]:
    def fail() -> None:
        raise error

    return fail


def test_a_machine_that_may_join_has_a_record_a_token_and_a_bundle_that_agree() -> None:
    world = MintWorld()
    assert world.mint() == {
        "did": "minted",
        "machine": ONE,
        "reason": f"{WORKERS}: it has been launched",
    }
    assert_one_token_and_its_bundle(world)
    assert world.violations == []


def test_the_record_binds_the_token_to_one_launch_of_one_machine() -> None:
    world = MintWorld(now=NOW + timedelta(seconds=5))
    world.mint()
    (token_id,) = world.secrets
    assert world.record == join(
        token_id=token_id,
        secret_uid=f"uid-of-{token_id}",
        profile=launched().profile,
        issued_at=world.now,
        token_expires_at=world.now + timedelta(minutes=15),
        busy_until=world.now + timedelta(seconds=25),
    )
    assert world.kept_until == {world.record.launch: None}


def test_the_token_belongs_to_its_machine_and_only_to_regrows_group() -> None:
    world = MintWorld()
    world.mint()
    ((_, token),) = world.secrets.values()
    assert re.fullmatch("[a-z0-9]{6}", token.id)
    assert re.fullmatch("[a-z0-9]{16}", token.secret)
    assert (token.machine, token.group) == (ONE, "system:bootstrappers:regrow:worker")
    assert world.bundles[ONE].api_server == API_SERVER
    assert world.bundles[ONE].cluster == CLUSTER


def test_a_call_that_died_before_its_last_write_is_completed_with_the_same_token() -> None:
    """The machine may be joining with that token by now."""
    world = a_minted_world()
    whole, secrets, bundles = world.record, dict(world.secrets), dict(world.bundles)
    assert whole
    world.joins[whole.launch] = replace(whole, state=JoinState.MINTING, secret_uid=None)
    world.now = whole.busy_until
    assert world.did() == "minted"
    assert world.record == replace(whole, secret_uid=None)
    assert (world.secrets, world.bundles) == (secrets, bundles)


def test_an_expired_token_is_replaced_even_if_its_bundle_is_there() -> None:
    world = a_minted_world()
    whole, secrets = world.record, dict(world.secrets)
    assert whole
    world.joins[whole.launch] = replace(
        whole, state=JoinState.MINTING, token_expires_at=whole.busy_until
    )
    world.now = whole.busy_until
    assert world.settle() == "minted"
    assert world.secrets.keys().isdisjoint(secrets)
    assert_one_token_and_its_bundle(world)


def test_a_call_that_died_before_writing_its_bundle_starts_again_with_a_new_token() -> None:
    world = a_minted_world()
    whole, secrets = world.record, dict(world.secrets)
    assert whole
    world.joins[whole.launch] = replace(whole, state=JoinState.MINTING, secret_uid=None)
    world.bundles.clear()
    world.now = whole.busy_until
    assert world.did() == "minted"
    assert world.secrets.keys().isdisjoint(secrets)
    assert_one_token_and_its_bundle(world)


def test_a_second_call_keeps_token_bundle_and_record() -> None:
    world = a_minted_world()
    before = (dict(world.secrets), dict(world.bundles), world.record)
    assert world.did() == "is_minted"
    assert (world.secrets, world.bundles, world.record) == before


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"node": node(ONE)}, "its Node has registered"),
        (
            {"approvals": (denied(),)},
            ("the function approve has proof against it: it asked for the name of another machine"),
        ),
        ({"now": NOW + DEADLINE}, "its time to join ended at 12:08:00 UTC"),
        ({"instance": launched(state=InstanceState.SHUTTING_DOWN)}, "EC2: shutting-down"),
        ({"groups": (group(member(ONE, "Terminating:Wait")),)}, "Auto Scaling: Terminating:Wait"),
        (
            {"instance": launched(tags={}), "groups": (group(member(TWO)),)},
            f"no group of the cluster lists it any more; it was in {WORKERS}",
        ),
    ],
)
def test_at_the_end_of_its_launch_a_machine_loses_token_and_bundle_for_good(
    changes: dict[str, Any], reason: str
) -> None:
    world = a_minted_world(**changes)
    assert world.mint() == {"did": "revoked", "machine": ONE, "reason": reason}
    assert_nothing_is_left(world)
    assert world.record is not None
    assert (world.record.state, world.record.end_reason) == (JoinState.ENDED, reason)
    world.node, world.approvals, world.instance = Absent(), (), launched()
    world.groups = MintWorld().groups
    assert world.did() == "nothing"
    assert_nothing_is_left(world)


@pytest.mark.parametrize(
    "groups", [(group(member(TWO)),), ()], ids=["without it", "without its group"]
)
def test_a_running_machine_that_is_missing_in_the_group_keeps_its_token(
    groups: tuple[Group, ...],
) -> None:
    world = a_minted_world(groups=groups)
    assert world.did() == "held"
    assert_one_token_and_its_bundle(world)
    world.groups = MintWorld().groups
    assert world.did() == "is_minted"


def test_a_machine_that_no_group_lists_keeps_its_token_only_until_its_join_deadline() -> None:
    world = a_minted_world(groups=(group(member(TWO)),), now=NOW + DEADLINE)
    assert world.did() == "revoked"
    assert_nothing_is_left(world)


def test_deleting_the_token_of_a_terminated_machine_needs_no_other_cluster_request() -> None:
    world = a_minted_world()
    world.end_launch()
    world.calls.clear()
    assert world.did() == "revoked"
    assert set(world.calls) == {
        *("instance", "groups", "joins_of", "approvals_of", "admission_of"),
        *("write_join", "delete_bundle", "delete_token"),
    }


def test_the_record_of_a_terminated_worker_is_kept_for_a_day_if_it_has_joined() -> None:
    world = a_minted_world(node=node(ONE))
    assert world.did() == "revoked"
    assert world.record is not None
    assert world.kept_until == {world.record.launch: None}
    world.end_launch()
    assert world.did() == "nothing"
    assert world.kept_until == {world.record.launch: world.now + timedelta(days=1)}


def test_the_record_of_a_failed_launch_is_kept_for_thirty_days() -> None:
    world = a_minted_world()
    world.end_launch()
    assert world.did() == "revoked"
    assert list(world.kept_until.values()) == [world.now + timedelta(days=30)]


def test_an_expiring_token_is_replaced_by_one_with_a_new_id_and_deleted() -> None:
    world = a_minted_world()
    (old,) = world.secrets
    assert world.record is not None
    short = replace(world.record, token_expires_at=world.now + timedelta(seconds=60))
    world.joins = {short.launch: short}
    held = world.mint()
    assert (held["did"], world.secrets) == ("held", {})
    assert "its old bundle was just deleted" in held["reason"]
    assert world.settle() == "minted"
    assert old not in world.secrets
    assert_one_token_and_its_bundle(world)
    assert world.violations == []


def test_an_instance_that_starts_again_gets_a_new_token_and_loses_the_old_one() -> None:
    world = a_minted_world()
    (old,) = world.secrets
    world.instance = launched(launched_at=world.now)
    assert world.did() == "revoked"
    assert_nothing_is_left(world)
    world.now += timedelta(seconds=30)
    assert world.did() == "minted"
    assert old not in world.secrets
    assert len(world.joins) == 2
    assert_one_token_and_its_bundle(world)


@pytest.mark.parametrize(
    "changes",
    MAY_NOT_JOIN,
)
def test_a_machine_that_may_not_join_leaves_no_trace(changes: dict[str, Any]) -> None:
    world = MintWorld(**changes)
    assert world.did() in {"nothing", "refused"}
    assert_nothing_is_left(world)
    assert world.joins == {}


READS = [
    *("instance", "groups", "joins_of", "approvals_of"),
    *(
        "node",
        "version",
        "tokens_that_sign_cluster_info",
        "auto_approves_certificates",
        "api_server",
        "image_tags",
    ),
]


@pytest.mark.parametrize("error", [RetryableError("no answer"), ConfigurationError("not allowed")])
@pytest.mark.parametrize("read", READS)
def test_no_token_is_created_while_a_fact_is_unreadable(read: str, error: Exception) -> None:
    world = MintWorld()
    world.before = at(read, 1, failing(error))
    assert world.mint() == {"did": "held", "machine": ONE, "reason": f"unknown: {error}"}
    assert_nothing_is_left(world)
    assert world.joins == {}


@pytest.mark.parametrize("read", ["instance", "groups", "joins_of", "approvals_of", "node"])
def test_no_token_is_revoked_while_a_fact_is_unreadable(read: str) -> None:
    world = a_minted_world()
    world.before = at(read, world.calls[read] + 1, failing(RetryableError("no answer")))
    assert world.did() == "held"
    assert_one_token_and_its_bundle(world)


@pytest.mark.parametrize(
    ("approved", "no_answer_about", "did"),
    [
        (OURS, KUBEADMS, "refused"),
        (KUBEADMS, OURS, "refused"),
        ("", KUBEADMS, "held"),
        ("", OURS, "held"),
    ],
)
def test_no_token_is_created_if_any_joining_group_is_or_may_be_approved_automatically(
    approved: str, no_answer_about: str, did: str
) -> None:
    world = MintWorld(
        approved_unseen=frozenset({approved}), no_answer_about=frozenset({no_answer_about})
    )
    assert world.did() == did
    assert world.joins == {}


def test_no_token_is_created_if_the_record_changes_at_the_same_time() -> None:
    world = MintWorld()

    def somebody_else_writes() -> None:
        record = join(JoinState.MINTING, token_id="theirs")
        world.joins[record.launch] = record

    world.before = at("write_join", 1, somebody_else_writes)
    assert world.mint() == {
        "did": "held",
        "machine": ONE,
        "reason": "the join record is another one by now",
    }
    assert_nothing_is_left(world)


def test_a_token_id_that_is_in_use_is_replaced_and_its_owner_is_not_touched() -> None:
    world = MintWorld()
    foreseen = MintWorld()
    foreseen.mint()
    (taken,) = foreseen.secrets
    somebodys = replace(foreseen.secrets[taken][1], machine=TWO)
    world.secrets[taken] = ("somebody's", somebodys)
    assert world.did() == "minted"
    assert world.secrets.pop(taken) == ("somebody's", somebodys)
    assert_one_token_and_its_bundle(world)
    assert world.violations == []


def test_minting_waits_after_three_token_ids_in_use_and_touches_no_owner() -> None:
    foreseen, world = MintWorld(), MintWorld()
    theirs = {
        token.id: ("theirs", replace(token, machine=TWO))
        for token in (generate_token(ONE, Role.WORKER, foreseen.choose, now=NOW) for _ in range(3))
    }
    world.secrets = dict(theirs)
    assert world.mint()["reason"] == "3 token ids in a row were taken"
    assert (world.secrets, world.bundles) == (theirs, {})
    assert world.settle() == "minted"
    assert theirs.items() <= world.secrets.items()
    world.secrets = {
        token_id: kept for token_id, kept in world.secrets.items() if token_id not in theirs
    }
    assert_one_token_and_its_bundle(world)


def test_an_unexpected_bundle_is_replaced() -> None:
    world, other = MintWorld(), MintWorld(choose=lambda alphabet: alphabet[0])
    other.mint()
    world.bundles = dict(other.bundles)
    assert world.did() == "held"
    assert world.settle() == "minted"
    assert_one_token_and_its_bundle(world)
    assert world.violations == []


@pytest.mark.parametrize(
    "request_",
    [
        None,
        "i-00000000000000001",
        [],
        {},
        {"machine": None},
        {"machine": 7},
        {"machine": [ONE]},
        {"machine": "i-1"},
        {"machine": f"{ONE}\n"},
        {"machine": f" {ONE}"},
        {"machine": ONE.upper()},
        {"machine": f"{ONE}/../other"},
        {"machine": 'i-00000000000000001", "role": "control-plane'},
        {"machine": "drill-worker"},
        {"machine": ONE, "role": "control-plane"},
        {"machine": ONE, "group": WORKERS},
        {"instance": ONE},
    ],
)
def test_a_request_without_a_valid_instance_id_is_refused_before_any_call(
    request_: Any,
) -> None:
    world = MintWorld()
    with pytest.raises(PermanentError):
        world.mint(request_)
    assert world.calls == {}


SECRETIVE = [
    ("create_token", lambda secret: RetryableError(f"422 data: Invalid value {secret}")),
    (
        "put_bundle",
        lambda secret: RetryableError(
            f'ValidationException: Value \'{{"token": "{secret}"}}\' at value'
        ),
    ),
    ("put_bundle", lambda secret: ConflictError(f"already exists: {secret}")),
]


@pytest.mark.parametrize(("method", "error"), SECRETIVE)
def test_an_error_that_quotes_the_token_is_reported_without_its_secret(
    method: str, error: Callable[[str], Exception]
) -> None:
    foreseen = MintWorld()
    foreseen.mint()
    ((_, token),) = foreseen.secrets.values()
    world = MintWorld()
    world.before = at(method, 1, failing(error(token.whole)))
    said = json.dumps(world.mint())
    assert token.secret not in said


def test_no_answer_record_or_repr_ever_shows_the_secret() -> None:
    world = MintWorld()
    answered = world.mint()
    ((_, token),) = world.secrets.values()
    everything = [answered, world.joins, world.bundles[ONE], token, world.ports]
    assert not any(token.secret in repr(one) for one in everything)


def test_the_names_of_group_image_and_zone_come_only_from_aws() -> None:
    world = MintWorld()
    world.mint()
    assert world.record is not None
    assert (world.record.group, world.record.image, world.record.zone) == (
        WORKERS,
        IMAGE,
        "us-east-1a",
    )


def test_a_denial_in_an_earlier_launch_does_not_count_in_this_one() -> None:
    world = MintWorld(
        approvals=(Approval(ONE, NOW - timedelta(days=1), denial_reason="it asked for too much"),)
    )
    assert world.did() == "minted"


# --- Control planes

MASTERS = (group(member(ONE, "Pending:Wait"), role=Role.CONTROL_PLANE),)


def a_control_plane(**changes: Any) -> MintWorld:
    whole: dict[str, Any] = {"groups": MASTERS, "admission": admission(), "settings": ANY_PROFILE}
    return MintWorld(**(whole | changes))


def test_an_admitted_control_plane_gets_a_token_and_a_record_with_its_own_role() -> None:
    world = a_control_plane()
    assert world.did() == "minted"
    ((_, token),) = world.secrets.values()
    assert token.group == "system:bootstrappers:regrow:control-plane"
    assert world.record
    assert world.record.role is Role.CONTROL_PLANE
    assert_one_token_and_its_bundle(world)
    assert world.violations == []


@pytest.mark.parametrize(
    ("admitted", "reason"),
    [
        (Absent(), "no control plane is admitted"),
        (admission(instance=TWO), f"{TWO} is admitted as a control plane, not this machine"),
        (admission(deadline=NOW), "its admission ends too soon, at 12:00:00 UTC"),
    ],
)
def test_a_control_plane_that_is_not_admitted_waits_without_token_or_record(
    admitted: Any, reason: str
) -> None:
    world = a_control_plane(admission=admitted)
    assert world.mint() == {"did": "held", "machine": ONE, "reason": reason}
    assert_nothing_is_left(world)
    assert world.joins == {}
    world.admission = admission()
    assert world.did() == "minted"


@pytest.mark.parametrize("state", [JoinState.MINTING, JoinState.ISSUED])
def test_a_control_plane_gets_its_token_only_after_another_one_has_joined(
    state: JoinState,
) -> None:
    others = join(state, instance=TWO, role=Role.CONTROL_PLANE)
    world = a_control_plane(joins={others.launch: others})
    assert world.mint()["reason"] == f"{TWO} is joining as a control plane"
    assert world.joins == {others.launch: others}
    world.joins = {others.launch: replace(others, state=JoinState.ENDED)}
    assert world.did() == "minted"
    assert_one_token_and_its_bundle(world)


def test_a_control_plane_whose_admission_expired_keeps_its_token_but_gets_no_new_one() -> None:
    world = a_control_plane()
    assert world.did() == "minted"
    world.admission = Absent()
    assert world.did() == "is_minted"
    assert world.record
    short = replace(world.record, token_expires_at=world.now)
    world.joins = {short.launch: short}
    before = (dict(world.secrets), dict(world.bundles))
    assert world.did() == "held"
    assert (world.secrets, world.bundles) == before


def test_a_control_plane_that_has_joined_loses_its_token_even_if_another_is_admitted() -> None:
    world = a_control_plane()
    assert world.did() == "minted"
    world.node, world.admission = node(ONE), admission(instance=TWO)
    assert world.did() == "revoked"
    assert_nothing_is_left(world)


@pytest.mark.parametrize("read", ["admission", "joins"])
def test_no_control_plane_token_is_created_if_the_admission_is_unreadable(read: str) -> None:
    world = a_control_plane()
    world.before = at(read, 1, failing(RetryableError("no answer")))
    assert world.mint() == {"did": "held", "machine": ONE, "reason": "unknown: no answer"}
    assert world.joins == {}


def test_the_admission_of_control_planes_is_not_read_for_a_worker() -> None:
    world = MintWorld()
    world.before = at("admission", 1, failing(RetryableError("no answer")))
    assert world.did() == "minted"
    assert {"admission", "joins"}.isdisjoint(world.calls)


@pytest.mark.parametrize(
    ("role", "tagged"), [(Role.WORKER, Role.CONTROL_PLANE), (Role.CONTROL_PLANE, Role.WORKER)]
)
def test_a_token_is_never_used_for_another_role_than_its_own(role: Role, tagged: Role) -> None:
    world = a_control_plane(groups=(group(member(ONE, "Pending:Wait"), role=role),))
    assert world.did() == "minted"
    before = (dict(world.secrets), world.record)
    world.groups = (group(member(ONE, "Pending:Wait"), role=tagged),)
    assert world.did() == "refused"
    assert (world.secrets, world.record) == before
    world.now = NOW + DEADLINE
    world.admission = admission(deadline=world.now, updated_at=world.now)
    assert world.did() == "revoked"
    assert_nothing_is_left(world)


def test_e10_a_worker_that_is_tagged_and_admitted_as_control_plane_joins_as_a_worker() -> None:
    tagged = launched(tags={GROUP_TAG: WORKERS, ROLE_TAG: "control-plane"})
    world = MintWorld(instance=tagged, admission=admission())
    assert world.did() == "minted"
    ((_, token),) = world.secrets.values()
    assert token.group == OURS
    assert world.record
    assert world.record.role is Role.WORKER


def test_no_token_is_issued_while_a_restore_holds_machines() -> None:
    world = MintWorld(restore=a_restore(Stage.CLEANING))
    assert world.did() == "held"
    assert_nothing_is_left(world)
    world.restore = a_restore(Stage.DONE)
    assert world.did() == "minted"
