"""On EKS, the functions' roles get access entries. The EKS API model validates the requests."""

from __future__ import annotations

import boto3
import pytest
from botocore.stub import Stubber

from regrow.aws.template_files import REMEDIATOR, resources
from regrow.basics.changes import Plan
from regrow.existing.cluster import cluster_name
from regrow.existing.eks import (
    EksCluster,
    access_entries,
    eks_clusters,
    entry_changes,
    entry_deletions,
)
from regrow.existing.install_checks import _access as access_checks

ENDPOINT = "https://ABC.gr7.us-east-1.eks.amazonaws.com"
FUNCTIONS = ("remediate", "sweep", "drill", "read")


def role(function):
    return f"arn:aws:iam::123456789012:role/regrow-prod-{function}"


def client(service):
    return boto3.client(service, "us-east-1", aws_access_key_id="a", aws_secret_access_key="b")


class Account:
    """An AWS session whose clients return the answers that a test has prepared."""

    def __init__(self):
        self.clients = {service: client(service) for service in ("eks", "iam")}
        self.answers = {service: Stubber(made) for service, made in self.clients.items()}
        for answer in self.answers.values():
            answer.activate()

    def client(self, service):
        return self.clients[service]

    def has_role(self, function, made_at=0):
        found = {"Path": "/", "RoleId": "A" * 16, "CreateDate": made_at, "Arn": role(function)}
        found["RoleName"] = f"regrow-prod-{function}"
        self.answers["iam"].add_response("get_role", {"Role": found})


@pytest.fixture
def account():
    found = Account()
    yield found
    for answer in found.answers.values():
        answer.assert_no_pending_responses()


OBSERVERS, BOTH = ["regrow:observers"], ["regrow:observers", "regrow:remediators"]


def entry(function, groups):
    return {"clusterName": "big", "principalArn": role(function), "kubernetesGroups": groups}


def has_entries(account, groups, roles_made_at=0):
    for function in FUNCTIONS:
        account.has_role(function, roles_made_at)
        described = {"accessEntry": {"createdAt": 30, "kubernetesGroups": groups}}
        account.answers["eks"].add_response("describe_access_entry", described)


def plan(account, *, heals):
    return Plan(list(entry_changes("prod", "big", account, heals=heals)))


@pytest.mark.parametrize("heals", [False, True])
def test_each_new_role_gets_an_entry_with_its_groups_and_only_read_never_heals(account, heals):
    for _ in FUNCTIONS:
        account.answers["iam"].add_client_error("get_role", "NoSuchEntity", http_status_code=404)
    planned = plan(account, heals=heals)
    for function in FUNCTIONS:
        account.has_role(function)
        groups = BOTH if heals and function != "read" else OBSERVERS
        account.answers["eks"].add_response("create_access_entry", {}, entry(function, groups))
    planned.carry_out(print)


def test_only_entries_with_other_groups_are_changed(account):
    has_entries(account, OBSERVERS)
    assert plan(account, heals=False).changes == []
    has_entries(account, OBSERVERS)
    planned = plan(account, heals=True)
    assert "groups: regrow:observers -> regrow:observers, regrow:remediators" in planned.text()
    for function in FUNCTIONS[:3]:
        account.has_role(function)
        account.answers["eks"].add_response("update_access_entry", {}, entry(function, BOTH))
    planned.carry_out(print)


def test_the_access_entry_of_a_deleted_role_is_created_again(account):
    eks = account.answers["eks"]
    has_entries(account, OBSERVERS, roles_made_at=60)
    planned = plan(account, heals=False)
    for function in FUNCTIONS:
        account.has_role(function, made_at=60)
        eks.add_client_error("create_access_entry", "ResourceInUseException", http_status_code=409)
        eks.add_response("delete_access_entry", {})
        eks.add_response("create_access_entry", {}, entry(function, OBSERVERS))
    planned.carry_out(print)


def test_only_the_entries_of_this_cluster_are_deleted(account):
    others = ["arn:aws:iam::123456789012:role/admin", role("read").replace("prod", "prod-2")]
    eks = account.answers["eks"]
    eks.add_response("list_access_entries", {"accessEntries": [role("sweep"), *others]})
    deleted = {"clusterName": "big", "principalArn": role("sweep")}
    eks.add_response("delete_access_entry", {}, deleted)
    Plan(list(entry_deletions("prod", "big", account.client("eks")))).carry_out(print)


def test_a_deleted_cluster_has_no_entries_to_delete(account):
    account.answers["eks"].add_client_error("list_access_entries", "ResourceNotFoundException")
    assert list(entry_deletions("prod", "big", account.client("eks"))) == []


def describes(account, name):
    described = {
        "endpoint": ENDPOINT,
        "certificateAuthority": {"data": "YQ=="},
        "accessConfig": {"authenticationMode": "API"},
        "resourcesVpcConfig": {"clusterSecurityGroupId": "sg-1"},
    }
    account.answers["eks"].add_response("describe_cluster", {"cluster": described}, {"name": name})


def test_a_cluster_that_the_user_may_not_describe_is_skipped(account):
    eks = account.answers["eks"]
    eks.add_response("list_clusters", {"clusters": ["secret", "big"]})
    eks.add_client_error("describe_cluster", "AccessDeniedException", http_status_code=403)
    describes(account, "big")
    found = list(eks_clusters(account.client("eks"), []))
    assert found == [EksCluster("big", ENDPOINT, "YQ==", "API", "sg-1")]


def test_the_tags_of_machines_name_the_cluster_if_the_user_may_not_list_clusters(account):
    describes(account, "big")
    account.answers["eks"].add_client_error("list_clusters", "AccessDeniedException")
    assert [one.name for one in eks_clusters(account.client("eks"), ["big"])] == ["big"]


def test_a_cluster_without_access_entries_is_refused_with_the_command_that_changes_it():
    (check,) = access_checks(EksCluster("big", ENDPOINT, "YQ==", "CONFIG_MAP"))
    assert check.result == "fail"
    assert "update-cluster-config --name big" in check.fix
    assert "cannot be undone" in check.fix


def test_the_written_entries_name_roles_of_the_template():
    roles = resources(REMEDIATOR)
    for entry in access_entries("big").values():
        name, _ = entry["Properties"]["PrincipalArn"]["Fn::GetAtt"]
        assert roles[name]["Type"] == "AWS::IAM::Role"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("arn:aws:eks:us-east-1:123456789012:cluster/prod", "prod"),
        ("arn:aws-cn:eks:cn-north-1:123456789012:cluster/Prod_2", "prod-2"),
        ("prod.us-east-1.eksctl.io", "prod-us-east-1-eksctl-io"),
    ],
)
def test_the_name_in_the_kubeconfig_is_converted_to_a_short_cluster_name(text, name):
    assert cluster_name(text) == name
