"""A command changes only the cluster that the user means."""

from __future__ import annotations

import io
import re
import shlex

import boto3
import pytest

from tests.regrow.empty_account import (
    NOW,
    REGION,
    account,
    functions_left,
    give_to_regrow,
    install_functions,
    join_all,
)
from tests.regrow.kubernetes_server import API, AUTHORITY
from tests.released.account import ANSWERED
from tests.released.terminal import on_each_call

__all__ = ["account"]
OTHER = "https://10.9.9.9:6443"
OTHERS_AUTHORITY = "T1RIRVI="


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [("install", "--yes"), ("uninstall", "--yes"), ("heal", "web", "--yes")]
)
@pytest.mark.parametrize("name", [(), ("--cluster", "prod")])
def test_functions_of_another_cluster_with_the_same_name_are_not_touched(account, command, name):
    install_functions("prod", REGROW_API_SERVER=OTHER, REGROW_API_CA=OTHERS_AUTHORITY)
    result = account.run(*command, *name)
    assert result.exit_code == 3, result.output
    assert f"belong to another cluster, with the API {OTHER}" in result.output
    assert functions_left() == ["regrow-prod-drill", "regrow-prod-read"]


def test_uninstall_does_not_remove_the_only_functions_if_they_belong_to_another_cluster(account):
    """An interrupted removal has deleted this cluster's functions already."""
    install_functions("staging", REGROW_API_SERVER=OTHER, REGROW_API_CA=OTHERS_AUTHORITY)
    result = account.run("uninstall", "--yes")
    assert "regrow's functions for staging belong to another cluster" in result.output.lower()
    assert functions_left() == ["regrow-staging-drill", "regrow-staging-read"]


@pytest.mark.slow
def test_uninstall_removes_the_named_one_of_several_clusters(account):
    for cluster in ("prod", "staging"):
        install_functions(cluster, REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    result = account.run("uninstall", "--cluster", "staging")
    assert "This removes Regrow's functions and stacks for staging" in result.output


@pytest.mark.slow
@pytest.mark.parametrize(
    "changed",
    [
        {"REGROW_API_SERVER": "https://api.example:6443", "REGROW_API_CA": AUTHORITY},
        {"REGROW_API_SERVER": API, "REGROW_API_CA": OTHERS_AUTHORITY},
    ],
)
def test_a_cluster_with_a_new_address_or_a_new_authority_is_the_same(account, changed):
    install_functions("prod", **changed)
    result = account.run("uninstall")
    assert "This removes Regrow's functions and stacks for prod" in result.output


def test_install_does_not_touch_functions_of_deploy(account):
    install_functions("prod", REGROW_CLUSTER="prod")
    result = account.run("install", "--yes")
    assert "Regrow already heals prod" in result.output
    assert "regrow deploy --cluster prod" in result.output


@pytest.mark.slow
def test_a_mistyped_name_does_not_change_the_groups_of_the_cluster(account):
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    join_all(account)
    tag = {"ResourceId": "web", "ResourceType": "auto-scaling-group", "PropagateAtLaunch": True}
    boto3.client("autoscaling", REGION).create_or_update_tags(
        Tags=[{**tag, "Key": "regrow:cluster", "Value": "prod"}]
    )
    result = account.run("uninstall", "--yes", "--cluster", "prdo")
    assert result.exit_code == 3, result.output
    assert "web belongs to Regrow's cluster prod. Use --cluster prod" in result.output
    assert functions_left() == ["regrow-prod-drill", "regrow-prod-read"]


def test_another_region_is_not_mistaken_for_a_cluster_without_machines(account):
    join_all(account)
    result = account.run("uninstall", "--yes", region="eu-west-1")
    assert result.exit_code == 3, result.output
    assert "EC2 knows no machine of prod in eu-west-1" in result.output


def only_join(account, group):
    account.objects.nodes.clear()
    for instance in account.groups[group]:
        account.objects.add_node(account.instances[instance], NOW)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "command"),
    [
        # Both clusters have the same private address, or --api hides the difference.
        ({"REGROW_API_SERVER": API, "REGROW_API_CA": OTHERS_AUTHORITY}, "uninstall"),
        (
            {"REGROW_API_SERVER": OTHER, "REGROW_API_CA": OTHERS_AUTHORITY},
            "install --renew --api 10.9.9.9:6443",
        ),
        # Both have the same authority.
        ({"REGROW_API_SERVER": OTHER, "REGROW_API_CA": AUTHORITY}, "uninstall"),
        # `regrow deploy` has made the functions, so they name no API server.
        ({"REGROW_CLUSTER": "prod"}, "heal web --context anna@prod"),
        ({"REGROW_CLUSTER": "prod"}, "observe web --context anna@prod"),
        # Only the tags are left.
        (None, "uninstall"),
    ],
)
def test_groups_without_a_node_in_this_context_are_not_changed(account, settings, command):
    if settings:
        install_functions("prod", **settings)
    give_to_regrow("web")
    only_join(account, "batch")
    result = account.run(*command.split(), "--dry-run")
    assert result.exit_code == 3, result.output
    assert "None of their machines is a Node in the context anna@prod" in result.output
    only_join(account, "web")
    assert account.run(*command.split(), "--dry-run").exit_code == 0


@pytest.mark.slow
def test_status_does_not_answer_for_another_cluster_than_the_named_one(account):
    join_all(account)
    install_functions("staging", REGROW_API_SERVER=OTHER, REGROW_API_CA=OTHERS_AUTHORITY)
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    result = account.run("status", "--cluster", "staging", "--context", "anna@prod")
    assert result.exit_code == 3, result.output
    assert "functions for staging belong to another cluster" in result.output
    assert account.run("status", "--cluster", "prod", "--context", "anna@prod").exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    ["install --renew", "heal web", "observe web", "secure-joins web --undo", "uninstall"],
)
def test_a_plan_shows_context_api_account_and_region(account, command):
    settings = {"REGROW_API_SERVER": API, "REGROW_API_CA": AUTHORITY}
    give_to_regrow("web")
    join_all(account)
    install_functions("prod", **settings)
    # moto would run the functions in Docker.
    with on_each_call("Invoke", lambda **_: (ANSWERED, {"Payload": io.BytesIO(b"{}")})):
        result = account.run(*command.split(), "--dry-run")
    assert result.exit_code == 0, result.output
    place = (
        r"context +anna@prod\nAPI +http://127.0.0.1:\d+\naccount +123456789012\nregion +us-east-1"
    )
    assert re.search(place, result.stdout)


def test_a_printed_command_quotes_the_group_and_stays_with_the_cluster(account):
    group = "web (spot) $(x)"
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    boto3.client("autoscaling", REGION).create_auto_scaling_group(
        AutoScalingGroupName=group,
        MinSize=0,
        MaxSize=0,
        AvailabilityZones=[f"{REGION}a"],
        LaunchTemplate={"LaunchTemplateName": "workers", "Version": "$Latest"},
    )
    give_to_regrow(group, joins="by-regrow")
    chosen = ["--cluster", "prod", "--context", "anna@prod"]
    result = account.run("uninstall", *chosen)
    printed = shlex.split(result.output.partition("Run first: ")[2])
    assert printed == ["regrow", "secure-joins", group, "--undo", *chosen, "--region", REGION]
