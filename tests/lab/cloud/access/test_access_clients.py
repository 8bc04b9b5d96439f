"""A function's role allows all AWS calls of its own clients, and denies other functions' calls."""

from __future__ import annotations

import secrets
from typing import Any

import pytest

from functions.domain.facts import Absent
from functions.domain.resources import Instance, Role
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
    assert {
        function for function in FUNCTIONS if allowed(call, Edges(account, function))
    } == functions


def test_the_minter_and_the_approver_can_read_instances_and_groups(account: Account) -> None:
    for function in ("mint", "approve"):
        edges = Edges(account, function)
        assert isinstance(edges.ec2.instance(edges.machine), Instance)
        assert edges.ec2.instance(_some_machine()) == Absent()
        assert {group.name for group in edges.autoscaling.groups(CLUSTER)} == {WORKERS, MASTERS}
    assert Edges(account, "approve").founder() == account.members(MASTERS)[0]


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
