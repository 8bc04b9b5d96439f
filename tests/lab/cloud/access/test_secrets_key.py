"""A cluster moves to a KMS key only if the user and the functions can use it."""

from __future__ import annotations

import io
import json
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
from botocore.exceptions import ClientError
from moto.kms.models import kms_backends

from functions.clients.parameters import read_credentials
from functions.errors import ConfigurationError, FailureKind
from regrow.aws import image_features, kms_keys
from regrow.aws.stack import describe
from regrow.basics.errors import DeploymentError
from regrow.deploy.key_removal import key_removals
from regrow.deploy.moving_secrets import new_identities
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.secret_readers import exposures
from regrow.deploy.secrets_key import CREATE, SecretsKey, stores_secrets
from regrow.deploy.settings import EKS_CLUSTER
from tests.lab.cloud.access.account import (
    ACCOUNT,
    CLUSTER,
    IMAGE,
    REGION,
    Account,
    managed_policy,
    person,
)

READ, REMEDIATE = (f"/regrow/{CLUSTER}/kubeconfig/{name}" for name in ("read", "remediate"))
CREDENTIALS = json.dumps({"server": "https://api", "ca_data": "", "token": "a secret"})
OWN, STACK = kms_keys.own_alias(CLUSTER), f"regrow-{CLUSTER}-secrets"


@dataclass
class Login:
    """A session that calls SSM with these keys. No control plane runs; `read` only logs in."""

    account: Account
    keys: dict[str, str] | None = None
    region_name = REGION

    def client(self, service):
        if service in ("lambda", "autoscaling"):
            return self
        return self.account.client(service, self.keys if service == "ssm" else None)

    def describe_auto_scaling_groups(self, **_):
        return {"AutoScalingGroups": []}

    def invoke(self, **_):
        try:
            read_credentials(self.account.client("ssm", self.account.function("read")), READ)
        except ConfigurationError as error:
            answer = json.dumps({"errorMessage": str(error)}).encode()
            return {"FunctionError": "Unhandled", "Payload": io.BytesIO(answer)}
        return {"Payload": io.BytesIO(b"{}")}


@pytest.fixture(autouse=True)
def without_key(account):
    ssm = account.client("ssm")
    ssm.delete_parameters(Names=[READ, REMEDIATE])
    for name in (READ, REMEDIATE):
        ssm.put_parameter(Name=name, Value=CREDENTIALS, Type="SecureString")
    yield
    ssm.delete_parameters(
        Names=[f"/regrow/{CLUSTER}/{one}" for one in ("secrets-key", "authorities/a")]
    )
    for change in key_removals(CLUSTER, account):
        change.carry_out(lambda _: None)


def choose(login, choice, *, is_new=False):
    """Return the key that the cluster has afterwards, and what the command has said."""
    previous = PreviousDeployment(CLUSTER, {} if is_new else {"read": {}}, login)
    key, said = SecretsKey(previous, choice, is_new=is_new), list[str]()
    for change in list(key.changes()):
        change.carry_out(said.append)
    assert key.key == kms_keys.recorded_key(CLUSTER, login.account.client("ssm"))
    return key.key, " ".join(said)


def key_for(account, *principals):
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": principals},
        "Action": "kms:*",
        "Resource": "*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    return account.client("kms").create_key(Policy=policy)["KeyMetadata"]["Arn"]


def allowed(account, *actions):
    statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
    return Login(
        account, person(account, json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    )


@contextmanager
def denied(account, operation):
    def refuse(**_):
        error = {"Code": "AccessDenied", "Message": "not authorized to perform: kms:CreateKey"}
        raise ClientError({"Error": error}, operation)

    events = account.client("cloudformation").meta.events
    events.register(f"before-call.cloudformation.{operation}", refuse)
    try:
        yield
    finally:
        events.unregister(f"before-call.cloudformation.{operation}", refuse)


@pytest.mark.parametrize("is_new", [True, False])
def test_a_cluster_without_a_key_gets_one(account, is_new):
    assert choose(Login(account), None, is_new=is_new)[0] == OWN


def test_the_choice_of_no_key_lasts(account):
    assert choose(Login(account), "none")[0] == kms_keys.DEFAULT_KEY
    assert choose(Login(account), None) == (kms_keys.DEFAULT_KEY, "")


def test_eks_gets_a_key_only_for_the_url_of_slack(account):
    previous, eks = PreviousDeployment(CLUSTER, {"read": {}}, account), {EKS_CLUSTER: "prod"}
    assert stores_secrets(previous, {}, None)
    assert stores_secrets(previous, eks, "https://hooks.slack.com/x")
    assert not stores_secrets(previous, eks, None)
    assert list(SecretsKey(previous, None, is_new=False, stores_secrets=False).changes()) == []
    slack = f"/regrow/{CLUSTER}/slack-webhook"
    account.client("ssm").put_parameter(Name=slack, Value="a URL", Type="SecureString")
    assert stores_secrets(previous, eks, None)
    assert not stores_secrets(previous, eks, "")
    account.client("ssm").delete_parameter(Name=slack)


@pytest.mark.parametrize("operation", ["CreateStack", "DescribeStacks"])
def test_a_denial_stops_the_command_and_is_no_choice(account, operation):
    with denied(account, operation), pytest.raises(DeploymentError) as stop:
        choose(Login(account), None, is_new=True)
    for words in ("kms:CreateKey", "regrow policy", "--kms-key none"):
        assert words in str(stop.value)
    assert describe(account.client("cloudformation"), STACK) is None
    assert choose(Login(account), None, is_new=True)[0] == OWN


def test_without_a_control_plane_a_move_encrypts_the_present_credentials(account):
    choose(Login(account), None)
    previous = PreviousDeployment(CLUSTER, {"read": {}}, Login(account))
    said, ssm = list[str](), account.client("ssm")
    new_identities(SecretsKey(previous, None, is_new=False), ()).carry_out(said.append)
    assert "Warning: the functions' credentials were not replaced" in said[-1]
    assert {one.key for one in kms_keys.stored_secrets(CLUSTER, ssm)} == {OWN}
    assert kms_keys.decrypted(READ, ssm) == CREDENTIALS


def test_a_move_is_refused_and_undone_if_the_user_cannot_decrypt(account):
    with pytest.raises(DeploymentError, match="you cannot use the KMS key"):
        choose(allowed(account, "ssm:*", "kms:Encrypt"), None)
    assert kms_keys.recorded_key(CLUSTER, account.client("ssm")) == ""
    assert describe(account.client("cloudformation"), STACK) is None
    assert choose(allowed(account, "ssm:*", "kms:Encrypt", "kms:Decrypt"), None)[0] == OWN


def test_a_move_is_refused_if_the_policy_of_the_key_leaves_out_the_functions(account):
    with pytest.raises(DeploymentError, match="the functions cannot use the KMS key"):
        choose(Login(account), key_for(account, f"arn:aws:iam::{ACCOUNT}:role/admin"))
    assert "FunctionError" not in Login(account).invoke()
    usable = key_for(account, f"arn:aws:iam::{ACCOUNT}:root")
    assert choose(Login(account), usable)[0] == usable


def test_a_key_that_cannot_work_is_refused_before_any_change(account):
    kms = account.client("kms")
    signing = kms.create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["Arn"]
    disabled = key_for(account, ACCOUNT)
    kms.disable_key(KeyId=disabled.rpartition("/")[2])
    for choice, reason in (
        ("yes", "it must be create, none, or the ARN"),
        ("alias/missing", "does not exist in us-east-1"),
        (signing, "needs a symmetric, customer managed key"),
        (disabled, "is Disabled. Ask its owner to run: aws kms enable-key"),
    ):
        with pytest.raises(DeploymentError, match=reason):
            choose(Login(account), choice)
    kms.enable_key(KeyId=disabled.rpartition("/")[2])
    assert choose(Login(account), disabled)[0] == disabled


@pytest.mark.parametrize("call", ["disable_key", "schedule_key_deletion", "delete"])
def test_a_function_names_the_key_as_the_cause(account, call):
    key = key_for(account, ACCOUNT)
    secret = {"Type": "SecureString", "KeyId": key, "Overwrite": True}
    account.client("ssm").put_parameter(Name=READ, Value=CREDENTIALS, **secret)
    ssm = account.client("ssm", account.function("read"))
    assert read_credentials(ssm, READ).token == "a secret"
    with pytest.raises(ConfigurationError) as denied:
        read_credentials(ssm, REMEDIATE)
    assert denied.value.kind is FailureKind.AWS_DENIES
    if call == "delete":
        del kms_backends[ACCOUNT][REGION].keys[key.rpartition("/")[2]]
    else:
        getattr(account.client("kms"), call)(KeyId=key.rpartition("/")[2])
    with pytest.raises(ConfigurationError, match="KMS key"):
        read_credentials(ssm, READ)


def test_a_removal_keeps_the_key_while_saved_authorities_need_it(account):
    choose(Login(account), CREATE)
    assert [one.action for one in key_removals(CLUSTER, account)] == ["delete"]
    saved = {"Value": "a key", "Type": "SecureString", "KeyId": OWN}
    account.client("ssm").put_parameter(Name=f"/regrow/{CLUSTER}/authorities/a", **saved)
    assert [one.action for one in key_removals(CLUSTER, account)] == ["keep"]


def warnings(account, key, *machines, login=None):
    found = exposures(CLUSTER, key, lambda: machines, login or account, is_installed=False)
    return " ".join(f"{'Leak' if one.is_leak else 'Warning'}: {one.text}" for one in found)


def machine_with(account, profile, role):
    machine, tags = account.run(profile), [{"Key": "regrow:role", "Value": role}]
    account.client("ec2").create_tags(Resources=[machine], Tags=tags)
    return machine


def test_a_warning_names_a_workers_role_until_the_key_locks_it_out(account):
    iam, name = account.client("iam"), "own-worker"
    iam.create_role(RoleName=name, AssumeRolePolicyDocument="{}")
    policy = managed_policy("AmazonSSMManagedInstanceCore")
    iam.put_role_policy(RoleName=name, PolicyName="ssm", PolicyDocument=policy)
    iam.create_instance_profile(InstanceProfileName=name)
    iam.add_role_to_instance_profile(InstanceProfileName=name, RoleName=name)
    workers = [machine_with(account, one, "worker") for one in (name, f"regrow-{CLUSTER}-worker")]
    said = warnings(account, "", *workers)
    assert said.count("The workers' role") == 1
    assert f"Leak: The workers' role {name} can read" in said
    assert "Leak" not in warnings(account, kms_keys.DEFAULT_KEY, *workers)
    assert warnings(account, "", *workers, login=allowed(account, "sqs:*")) == ""
    choose(Login(account), CREATE)
    assert f"Leak: ReadOnlyAccess can read {READ}" in warnings(account, OWN, *workers)
    for parameter in (READ, REMEDIATE):
        secret = {"Type": "SecureString", "KeyId": OWN, "Overwrite": True}
        account.client("ssm").put_parameter(Name=parameter, Value=CREDENTIALS, **secret)
    assert "or an earlier version" in warnings(account, OWN, *workers)
    account.client("ssm").delete_parameters(Names=[READ, REMEDIATE])
    for parameter in (READ, REMEDIATE):
        account.client("ssm").put_parameter(Name=parameter, Value=CREDENTIALS, **secret)
    assert warnings(account, OWN, *workers) == ""
    decrypting = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [decrypting]})
    iam.put_role_policy(RoleName=name, PolicyName="kms", PolicyDocument=policy)
    assert f"The workers' role {name} can read" in warnings(account, OWN, *workers)


def test_a_warning_names_a_control_plane_until_its_image_knows_the_key(account):
    machine = machine_with(account, f"regrow-{CLUSTER}-control-plane", "control-plane")
    assert f"The image of {machine} is too old" in warnings(account, OWN, machine)
    tags = [{"Key": key, "Value": value} for key, value in image_features.TAGS.items()]
    account.client("ec2").create_tags(Resources=[IMAGE], Tags=tags)
    assert "too old" not in warnings(account, OWN, machine)
