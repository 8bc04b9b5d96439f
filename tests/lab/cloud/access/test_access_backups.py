"""Only the control plane that Regrow has tagged reads a snapshot and the saved authorities."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from functions.domain.etcd.lasting_snapshots import LASTING_PREFIX, lasting_key
from regrow.aws.backups import authorities_path, key_alias, what_stays
from regrow.aws.journals import with_journals
from regrow.cluster.create.creating import make_stacks
from regrow.cluster.create.removing import delete_parameters
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec
from tests.integration.deploy.comparing import compared
from tests.lab.cloud.access.account import (
    ACCOUNT,
    CLUSTER,
    IMAGE,
    Account,
    instance_arn,
    outcome,
    person,
)

CONTROL_PLANE, WORKER = f"regrow-{CLUSTER}-control-plane", f"regrow-{CLUSTER}-worker"
COMMON = ("ReadOnlyAccess", "AmazonSSMManagedInstanceCore")
FUNCTIONS = ("remediate", "sweep", "intake", "drill", "read", "mint", "approve", "webhook")
BUCKET = f"regrow-{CLUSTER}-{ACCOUNT}-snapshots"
OLD_SNAPSHOT = "etcd/regular.db"
DENIED = {"AccessDenied", "AccessDeniedException"}
Keys = dict[str, str]


def described(account: Account, **fields: Any) -> ClusterSpec:
    subnets = {"subnets": account.outputs["FunctionSubnetIds"]}
    workers: dict[str, Any] = {"worker": {}}
    return parse_spec(
        {"name": CLUSTER, "image": IMAGE, "network": subnets, "workers": workers, **fields}
    )


def planned(account: Account, spec: ClusterSpec) -> str:
    stacks = compared(spec, account)
    return "\n".join(next(each for each in stacks if each.stack.endswith("-snapshots")).changes)


class Backups:
    """A cluster without any option, with two control planes and a worker."""

    def __init__(self, account: Account) -> None:
        self.account = account
        self.chosen, self.other = account.run(CONTROL_PLANE), account.run(CONTROL_PLANE)
        self.worker = account.run(WORKER)
        self.store_snapshot(OLD_SNAPSHOT)

    def of(self, machine: str, service: str) -> Any:
        return self.account.client(service, self.account.machine(machine))

    def store_snapshot(self, key: str) -> None:
        """Upload as images of every version do."""
        self.of(self.other, "s3").put_object(
            Bucket=BUCKET, Key=key, Body=b"all Secrets", ServerSideEncryption="AES256"
        )

    def save(self, name: str, **changes: Any) -> str:
        saved = {"Name": name, "Value": "a key", "Type": "SecureString"}
        saved |= {"KeyId": key_alias(CLUSTER), **changes}
        return outcome(self.of(self.other, "ssm"), "put_parameter", **saved)

    @contextmanager
    def lent(self, machine: str, name: str, key: str) -> Iterator[None]:
        keys = self.account.function("remediate")
        ssm, s3 = self.account.client("ssm", keys), self.account.client("s3", keys)
        tags = [{"Key": "InstanceArn", "Value": instance_arn(machine)}]
        ssm.add_tags_to_resource(ResourceType="Parameter", ResourceId=name, Tags=tags)
        s3.put_object_tagging(Bucket=BUCKET, Key=key, Tagging={"TagSet": tags})
        yield
        ssm.remove_tags_from_resource(
            ResourceType="Parameter", ResourceId=name, TagKeys=["InstanceArn"]
        )
        s3.delete_object_tagging(Bucket=BUCKET, Key=key)

    def read_snapshot(self, keys: Keys, key: str) -> str:
        return outcome(self.account.client("s3", keys), "get_object", Bucket=BUCKET, Key=key)

    def read_authority(self, keys: Keys, name: str) -> str:
        ssm = self.account.client("ssm", keys)
        return outcome(ssm, "get_parameter", Name=name, WithDecryption=True)

    def all_reads(self, keys: Keys, name: str, key: str) -> set[str]:
        ssm, s3 = self.account.client("ssm", keys), self.account.client("s3", keys)
        path = authorities_path(CLUSTER)
        return {
            self.read_authority(keys, name),
            outcome(ssm, "get_parameters", Names=[name], WithDecryption=True),
            outcome(ssm, "get_parameter_history", Name=name, WithDecryption=True),
            outcome(ssm, "get_parameters_by_path", Path=path, WithDecryption=True),
            self.read_snapshot(keys, key),
            self.read_snapshot(keys, OLD_SNAPSHOT),
            outcome(s3, "get_object", Bucket=BUCKET, Key=key, VersionId="null"),
        }


@pytest.fixture(scope="module")
def backups(account: Account) -> Backups:
    return Backups(account)


@pytest.fixture
def name(backups: Backups) -> str:
    saved = f"{authorities_path(CLUSTER)}{uuid.uuid4().hex}"
    assert backups.save(saved) == "ok"
    return saved


@pytest.fixture
def key(backups: Backups) -> str:
    stored = lasting_key(uuid.uuid4().hex, datetime.now(UTC), None)
    backups.store_snapshot(stored)
    return stored


def test_a_control_plane_reads_backups_only_while_they_are_tagged_for_it(
    account: Account, backups: Backups, name: str, key: str
) -> None:
    chosen = account.machine(backups.chosen)
    for snapshot in (key, OLD_SNAPSHOT):
        with backups.lent(backups.chosen, name, snapshot):
            assert backups.read_authority(chosen, name) == "ok"
            assert backups.read_snapshot(chosen, snapshot) == "ok"
            assert backups.all_reads(account.machine(backups.other), name, snapshot) == DENIED
        assert backups.all_reads(chosen, name, snapshot) == DENIED


def test_no_function_and_no_worker_reads_backups_whatever_their_tags_say(
    account: Account, backups: Backups, name: str, key: str
) -> None:
    with backups.lent(backups.worker, name, key):
        for keys in (account.machine(backups.worker), *map(account.function, FUNCTIONS)):
            assert backups.all_reads(keys, name, key) == DENIED


@pytest.mark.parametrize("policy", COMMON)
def test_a_common_policy_of_aws_reads_other_secrets_but_no_backup(
    account: Account, backups: Backups, policy: str, name: str, key: str
) -> None:
    keys, usual = person(account, policy), f"/under-aws-ssm/{policy}"
    account.client("ssm").put_parameter(Name=usual, Value="a secret", Type="SecureString")
    assert backups.read_authority(keys, usual) == "ok"
    assert backups.all_reads(keys, name, key) == DENIED
    with backups.lent(backups.chosen, name, key):
        assert backups.all_reads(keys, name, key) == DENIED
    assert name_oneself_as_reader(account, keys, key) == "AccessDenied"


def test_a_journal_is_read_by_who_may_tag_it_and_by_a_named_role(account):
    key, journals = "journals/i-1/now.json", {"kernel": ["oom"], "kubelet": [], "containerd": []}
    account.client("s3").put_object(Bucket=BUCKET, Key=key, Body=json.dumps(journals))
    evidence = {"journals": f"s3://{BUCKET}/{key}", "parts": {}, "unread": {}}

    def read(keys):
        return with_journals(evidence, SimpleNamespace(client=lambda s: account.client(s, keys)))

    assert read(person(account, "AdministratorAccess"))["parts"] == journals
    assert account.client("s3").get_object_tagging(Bucket=BUCKET, Key=key)["TagSet"] == []
    auditor = person(account, COMMON[0])
    assert "PutObjectTagging" in read(auditor)["unread"]["journals"]

    role = account.client("sts", auditor).get_caller_identity()["Arn"].split("/")[1]
    readers = [f"arn:aws:iam::{ACCOUNT}:role/{one}" for one in ("another", role)]
    make_stacks(described(account, snapshot_readers=readers), account, lambda _: None)
    assert read(auditor)["parts"] == journals
    assert read(person(account, COMMON[0]))["parts"] == {}
    make_stacks(described(account), account, lambda _: None)
    assert read(auditor)["parts"] == {}


def name_oneself_as_reader(account: Account, keys: Keys, key: str) -> str:
    user = account.client("sts", keys).get_caller_identity()["UserId"]
    tags = {"TagSet": [{"Key": "Reader", "Value": user}]}
    s3 = account.client("s3", keys)
    return outcome(s3, "put_object_tagging", Bucket=BUCKET, Key=key, Tagging=tags)


def test_an_administrator_reads_the_authorities_and_a_snapshot_with_the_tag_reader(
    account: Account, backups: Backups, name: str, key: str
) -> None:
    keys = person(account, "AdministratorAccess")
    assert backups.read_authority(keys, name) == "ok"
    assert backups.read_snapshot(keys, key) == "AccessDenied"
    assert name_oneself_as_reader(account, account.function("remediate"), key) == "AccessDenied"
    assert name_oneself_as_reader(account, keys, key) == "ok"
    assert backups.read_snapshot(keys, key) == "ok"
    assert backups.read_snapshot(person(account, COMMON[0]), key) == "AccessDenied"


def test_a_control_plane_cannot_lend_itself_a_backup(backups: Backups, name: str, key: str) -> None:
    ssm, s3 = backups.of(backups.other, "ssm"), backups.of(backups.other, "s3")
    tags = [{"Key": "InstanceArn", "Value": instance_arn(backups.other)}]
    assert {
        outcome(ssm, "add_tags_to_resource", ResourceType="Parameter", ResourceId=name, Tags=tags),
        outcome(s3, "put_object_tagging", Bucket=BUCKET, Key=key, Tagging={"TagSet": tags}),
    } == DENIED


def test_no_function_and_no_machine_deletes_a_snapshot_even_by_overwriting_it(
    account: Account, backups: Backups, key: str
) -> None:
    backups.store_snapshot(key)
    _, replaced = account.client("s3").list_object_versions(Bucket=BUCKET, Prefix=key)["Versions"]

    def deletions(keys: Keys) -> set[str]:
        s3 = account.client("s3", keys)
        return {
            outcome(s3, "delete_object", Bucket=BUCKET, Key=key, VersionId=replaced["VersionId"]),
            outcome(s3, "delete_object", Bucket=BUCKET, Key=key),
        }

    machines = map(account.machine, (backups.other, backups.worker))
    for keys in (*machines, *map(account.function, FUNCTIONS)):
        assert deletions(keys) == {"AccessDenied"}
    assert deletions(person(account, "AdministratorAccess")) == {"ok"}


def test_an_authority_is_saved_once_and_only_under_the_key_of_the_cluster(
    backups: Backups, name: str
) -> None:
    assert backups.save(name) == "ParameterAlreadyExists"
    assert backups.save(name, Overwrite=True) in DENIED
    assert outcome(backups.of(backups.other, "ssm"), "delete_parameter", Name=name) in DENIED
    assert backups.save(f"{name}0", KeyId="alias/aws/ssm") in DENIED
    assert backups.save(f"{name}0", Tier="Advanced") == "ok"


def test_no_later_file_takes_the_key_away(account: Account) -> None:
    assert planned(account, described(account, back_up_authorities=False)) == ""


def test_the_removal_of_a_cluster_keeps_the_authorities_and_says_so(
    account: Account, name: str
) -> None:
    ssm, other = account.client("ssm"), f"/regrow/{CLUSTER}/initialised-by"
    ssm.put_parameter(Name=other, Value="i-1", Type="String")
    delete_parameters(CLUSTER, ssm, lambda _: None)
    assert outcome(ssm, "get_parameter", Name=other) == "ParameterNotFound"
    assert outcome(ssm, "get_parameter", Name=name) == "ok"
    bucket, kms_key, authorities = what_stays(CLUSTER, account.client("cloudformation"))
    assert BUCKET in bucket
    assert f"below {LASTING_PREFIX} never expire" in bucket
    assert key_alias(CLUSTER) in kms_key
    assert authorities_path(CLUSTER) in authorities


@pytest.mark.parametrize("operation", ["start_instances", "stop_instances"])
def test_only_remediate_stops_and_starts_and_only_control_planes(
    account: Account, operation: str
) -> None:
    def may(function: str, group: str) -> bool:
        ec2 = account.client("ec2", account.function(function))
        tried = outcome(ec2, operation, InstanceIds=account.members(group)[:1], DryRun=True)
        return tried != "UnauthorizedOperation"

    assert {function for function in FUNCTIONS if may(function, CONTROL_PLANE)} == {"remediate"}
    assert not may("remediate", WORKER)
