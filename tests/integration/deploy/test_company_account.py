"""Regrow works in an account that demands a permissions boundary and a path for each role.

The tests follow one installation, so they run in the order of this file.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import boto3
import pytest
from botocore.exceptions import ClientError

from lab.cloud.access.company import demanding
from regrow.aws.stack import describe, tags_of
from regrow.cluster.create.creating import make_stacks
from regrow.cluster.file.cluster_spec import parse_spec
from tests.integration.deploy.computer import computer, copy_of_regrow
from tests.integration.deploy.recorded import recorded
from tests.integration.deploy.user import DEPLOY, INSTALL, User

pytestmark = pytest.mark.before_release
BOUNDARY = "arn:aws:iam::123456789012:policy/boundary"
PATH = "/platform/"
NAME = "regrow-released"


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("company")
    copy = copy_of_regrow(folder / "regrow")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        statement = {"Effect": "Allow", "NotAction": "iam:*", "Resource": "*"}
        document = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        boto3.client("iam").create_policy(PolicyName="boundary", PolicyDocument=document)
        with demanding(BOUNDARY, PATH):
            yield User(world, own, folder)


def tags_of_stack(name: str) -> dict[str, str]:
    return tags_of(describe(boto3.client("cloudformation"), name) or {})


def tags_everywhere() -> list[dict[str, str]]:
    """Return the tags of one resource of each kind, without chalice's own."""
    functions, events, logs = boto3.client("lambda"), boto3.client("events"), boto3.client("logs")
    mapping = functions.list_event_source_mappings()["EventSourceMappings"][0]
    sweep = functions.get_function_configuration(FunctionName=f"{NAME}-sweep")
    (log,) = logs.describe_log_groups(logGroupNamePrefix=f"/aws/lambda/{NAME}-mint")["logGroups"]
    token = boto3.client("ssm").list_tags_for_resource(
        ResourceType="Parameter", ResourceId="/regrow/released/kubeconfig/read"
    )
    rules = [events.describe_rule(Name=f"{NAME}-{end}")["Arn"] for end in ("daily", "sweep-event")]
    found = [
        tags_of_stack(f"{NAME}-remediator"),
        tags_of_stack(f"{NAME}-monitoring"),
        functions.list_tags(Resource=sweep["FunctionArn"])["Tags"],
        functions.list_tags(Resource=mapping["EventSourceMappingArn"])["Tags"],
        logs.list_tags_for_resource(resourceArn=log["arn"].removesuffix(":*"))["tags"],
        tags_of({"Tags": token["TagList"]}),
        *(tags_of(events.list_tags_for_resource(ResourceARN=rule)) for rule in rules),
    ]
    return [{key: tags[key] for key in tags if key != "aws-chalice"} for tags in found]


@pytest.mark.usefixtures("user")
@pytest.mark.filterwarnings("ignore:.*AccessDenied does not match an error shape")
def test_the_account_refuses_a_role_without_its_boundary_or_its_path() -> None:
    iam, role = boto3.client("iam"), {"RoleName": "own", "AssumeRolePolicyDocument": "{}"}
    for lacking in ({"Path": PATH}, {"PermissionsBoundary": BOUNDARY}):
        with pytest.raises(ClientError, match="iam:CreateRole"):
            iam.create_role(**role, **lacking)
    iam.create_role(**role, Path=PATH, PermissionsBoundary=BOUNDARY)


def test_install_works_there_and_tags_each_kind_of_resource(user: User) -> None:
    options = f"--permissions-boundary {BOUNDARY} --role-path {PATH} --tag team=a --tag cost=1"
    done = user.computer.run(f"{INSTALL} {options} --yes")
    assert "Regrow observes released" in done.stdout
    assert f"PermissionsBoundary: nothing -> {BOUNDARY}" in done.stderr
    assert [tags for tags in tags_everywhere() if tags != {"team": "a", "cost": "1"}] == []


def test_later_commands_keep_the_rules_without_being_told(user: User) -> None:
    assert user.computer.plan(INSTALL)["changes"] == user.computer.plan(DEPLOY)["changes"] == []
    user.computer.run("heal web --yes")
    user.computer.run("secure-joins web --yes", exit_code=3)
    for end in ("remediate", "worker"):
        role = boto3.client("iam").get_role(RoleName=f"{NAME}-{end}")["Role"]
        assert role["Path"] == PATH
        assert role["PermissionsBoundary"]["PermissionsBoundaryArn"] == BOUNDARY
    for end in ("remediator", "worker-role"):
        assert tags_of_stack(f"{NAME}-{end}") == {"team": "a", "cost": "1"}


def test_one_tag_changes_and_another_goes(user: User) -> None:
    done = user.computer.run(f"{DEPLOY} --tag team=b --tag cost= --yes")
    assert "tag team: a -> b" in done.stderr
    assert "tag cost: 1 -> not set" in done.stderr
    assert [tags for tags in tags_everywhere() if tags != {"team": "b"}] == []
    assert user.computer.plan(DEPLOY)["changes"] == []


def test_another_path_is_refused_before_any_change(user: User) -> None:
    user.world.cloud.changes.clear()
    assert "cannot move a role" in user.computer.run(f"{DEPLOY} --role-path /b/ --yes", 1).stderr
    user.computer.run(f"{DEPLOY} --role-path {PATH} --yes")
    assert user.world.cloud.changes == []


@pytest.mark.usefixtures("user")
def test_the_stacks_of_a_whole_cluster_keep_the_rules_of_its_file() -> None:
    session, ec2 = boto3.Session(), boto3.client("ec2")
    image = ec2.register_image(Name="regrow")["ImageId"]
    ec2.create_tags(
        Resources=[image], Tags=[{"Key": "regrow:kubernetes-version", "Value": "v1.36.3"}]
    )
    file = {"name": "whole", "image": image, "workers": {"a": {}}}
    rules = {"permissions_boundary": BOUNDARY, "role_path": PATH, "tags": {"team": "a"}}
    make_stacks(parse_spec(file | {"account": rules}), session, print)
    make_stacks(parse_spec(file | {"workers": {"a": {}, "b": {}}}), session, print)
    role = boto3.client("iam").get_role(RoleName="regrow-whole-control-plane")["Role"]
    assert role["PermissionsBoundary"]["PermissionsBoundaryArn"] == BOUNDARY
    for part in ("network", "snapshots", "cluster", "workers-a", "workers-b"):
        assert tags_of_stack(f"regrow-whole-{part}") == {"team": "a"}
