"""A function's role allows all AWS calls of its own clients, and denies other functions' calls."""

from __future__ import annotations

import secrets
from typing import Any

import pytest

from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import Instance, Role
from functions.errors import ConfigurationError
from functions.join.bootstrap_token import generate_token
from functions.join.bundle import JoinBundle
from tests.lab.cloud.access.account import CLUSTER, REFUSALS, Account, outcome
from tests.lab.cloud.access.client_calls import (
    API_SERVER,
    CALLS,
    FUNCTIONS,
    MASTERS,
    NOW,
    OF_SNAPSHOTS,
    WORKERS,
    Call,
    Edges,
    _some_machine,
)
from tests.lab.cloud.access.client_calls import _published as _published


def allowed(call: Call, edges: Edges) -> bool:
    """Return whether AWS allows the call.

    A denial raises ConfigurationError, because the operator must fix it. No other failure may raise
    that error here.
    """
    try:
        call(edges)
    except ConfigurationError as error:
        assert any(refusal in str(error) for refusal in REFUSALS), error
        return False
    return True


@pytest.mark.parametrize("what", CALLS)
def test_each_client_works_only_for_the_functions_that_use_it(account: Account, what: str) -> None:
    functions, call = CALLS[what]
    assert allowed_to(account, call) == functions


def test_the_minter_and_the_approver_can_read_instances_and_groups(account: Account) -> None:
    for function in ("mint", "approve"):
        edges = Edges(account, function)
        assert isinstance(edges.ec2.instance(edges.machine), Instance)
        assert edges.ec2.instance(_some_machine()) == Absent()
        assert {group.name for group in edges.autoscaling.groups(CLUSTER)} == {WORKERS, MASTERS}
    assert Edges(account, "approve").founder() == account.members(MASTERS)[0]


def allowed_to(account, call):
    return {function for function in FUNCTIONS if allowed(call, Edges(account, function))}


def test_no_function_takes_a_snapshot_of_a_control_plane(account):
    assert not allowed_to(account, lambda edges: edges.save_disks(account.members(MASTERS)[0]))


@pytest.mark.parametrize(
    "tags", [{"regrow:cluster": "stranger", "regrow:role": "worker"}, {"regrow:role": "worker"}]
)
def test_no_function_takes_a_snapshot_of_a_foreign_instance(account, tags):
    machine = account.run(WORKERS)
    tag_list = [{"Key": key, "Value": value} for key, value in tags.items()]
    account.client("ec2").create_tags(Resources=[machine], Tags=tag_list)
    assert not allowed_to(account, lambda edges: edges.save_disks(machine))


@pytest.mark.parametrize(
    "tags",
    [OF_SNAPSHOTS | {"regrow:cluster": "stranger"}, *({k: v} for k, v in OF_SNAPSHOTS.items())],
    ids=["of another cluster", "of the cluster's image", "kept by the operator"],
)
def test_no_function_deletes_a_foreign_snapshot(account, tags):
    assert not allowed_to(account, lambda edges: edges.delete_snapshot(tags))


@pytest.mark.parametrize("function", FUNCTIONS)
def test_no_function_tags_or_restores_a_snapshot_or_saves_a_single_volume(account, function):
    remediate, ec2 = Edges(account, "remediate"), Edges(account, function).client("ec2")
    (snapshot,) = remediate.save_disks(remediate.machine)
    (disk,) = remediate.ec2.disks(account.members(MASTERS)[0])
    tag = {"Key": "regrow:cluster", "Value": CLUSTER}
    assert {
        outcome(ec2, "create_tags", Resources=[snapshot], Tags=[tag]),
        outcome(ec2, "create_volume", SnapshotId=snapshot, AvailabilityZone="us-east-1a"),
        outcome(ec2, "create_snapshot", VolumeId=disk.id),
    } == {"UnauthorizedOperation"}


JOIN = f"/regrow/{CLUSTER}/join/i-0123456789abcdef0"
TAGS = {
    "regrow:cluster": CLUSTER,
    "InstanceArn": "arn:aws:ec2:us-east-1:123456789012:instance/i-0123456789abcdef0",
}


@pytest.mark.parametrize(
    "changes",
    [
        {"Tags": {}},
        {"Tags": {"regrow:cluster": CLUSTER}},
        {"Tags": {**TAGS, "regrow:cluster": "stranger"}},
        {
            "Tags": {
                **TAGS,
                "InstanceArn": "arn:aws:ec2:us-east-1:999999999999:instance/i-0123456789abcdef0",
            }
        },
        {"Tags": {**TAGS, "InstanceArn": "*"}},
        {"Name": f"/regrow/{CLUSTER}/initialised-by"},
        {"Name": f"/regrow/{CLUSTER}/kubeconfig/mint"},
        {"Name": "/regrow/stranger/join/i-0123456789abcdef0"},
    ],
    ids=str,
)
def test_the_minter_writes_only_bundles_that_are_tagged_for_an_instance(
    account: Account, changes: dict[str, Any]
) -> None:
    whole: dict[str, Any] = {
        "Name": JOIN,
        "Value": "v",
        "Type": "SecureString",
        "Tags": TAGS,
    } | changes
    whole["Tags"] = [{"Key": key, "Value": value} for key, value in whole["Tags"].items()]
    client = Edges(account, "mint").client("ssm")
    assert outcome(client, "put_parameter", **whole) == "AccessDeniedException"


def test_the_minter_uses_a_key_of_the_account_only_for_standard_bundles(account: Account) -> None:
    key = account.client("kms").create_key()["KeyMetadata"]["KeyId"]
    tags = [{"Key": name, "Value": value} for name, value in TAGS.items()]
    bundle = {"Name": JOIN, "Value": "v", "Type": "SecureString", "KeyId": key, "Tags": tags}
    ssm = Edges(account, "mint").client("ssm")
    assert outcome(ssm, "put_parameter", **bundle, Tier="Advanced") == "AccessDeniedException"
    assert outcome(ssm, "put_parameter", **bundle) == "ok"
    ssm.delete_parameter(Name=JOIN)


def test_the_minter_can_neither_read_nor_change_a_bundle_that_it_wrote(account: Account) -> None:
    edges, machine = Edges(account, "mint"), _some_machine()
    edges.bundles.put(
        JoinBundle(
            CLUSTER, API_SERVER, generate_token(machine, Role.WORKER, secrets.choice, now=NOW)
        )
    )
    ssm, name = edges.client("ssm"), f"/regrow/{CLUSTER}/join/{machine}"
    new = {"Value": "v", "Type": "SecureString", "Overwrite": True}
    assert outcome(ssm, "get_parameter", Name=name) == "AccessDeniedException"
    assert (
        outcome(ssm, "get_parameters_by_path", Path=f"/regrow/{CLUSTER}/join")
        == "AccessDeniedException"
    )
    assert outcome(ssm, "put_parameter", Name=name, **new) == "AccessDeniedException"
    assert edges.bundles.delete(machine)
