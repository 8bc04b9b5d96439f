"""What somebody has deleted outside CloudFormation comes back as its template describes it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from functions.clients.parts import ISSUER_FILES, PartsClient
from regrow.aws import image_features
from regrow.aws.stack import describe, ensure_stack, lost_parts, tag_list
from regrow.aws.stack_changes import stack_changes
from regrow.aws.template_files import REMEDIATOR, SNAPSHOTS
from regrow.basics.changes import Action
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import make_stacks
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.cluster.workloads import issuer
from regrow.cluster.workloads.identity import make_roles
from tests.integration.deploy.comparing import compared
from tests.integration.deploy.conftest import Site, World
from tests.lab.cloud.access.account import PUBLIC

NAME = "regrow-lost-remediator"
PARAMETERS = {"ClusterName": "lost", "AlarmEmail": "ops@example.org"}
BUCKET = "regrow-lost-123456789012-snapshots"


def ensure(site: Site, session: Any = None, **parameters: str) -> dict[str, str]:
    formation, text = site.client("cloudformation"), REMEDIATOR.read_text()
    given = PARAMETERS | parameters
    return ensure_stack(formation, NAME, text, given, print, session=session or site.session)


def plan(site: Site) -> list[str]:
    formation, text = site.client("cloudformation"), REMEDIATOR.read_text()
    stack = describe(formation, NAME)
    changes = stack_changes(NAME, stack, text, PARAMETERS, formation, session=site.session)
    return [f"{change.action} {change.subject}" for change in changes]


def denying(*operations: str) -> Any:
    def deny(model: Any, **_: object) -> None:
        if model.name in operations:
            raise ClientError({"Error": {"Code": "AccessDenied", "Message": "no"}}, model.name)

    session = boto3.Session()
    session.events.register("before-call", deny)
    return session


def state_of_parts(site: Site, made: dict[str, str]) -> Iterator[Any]:
    sqs, sns, events = map(site.client, ("sqs", "sns", "events"))
    dynamodb, table = site.client("dynamodb"), {"TableName": made["TableName"]}
    for url in queues(made):
        found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        yield [json.loads(found.get(name) or "null") for name in ("Policy", "RedrivePolicy")]
        yield [
            found.get(one) for one in ("FifoQueue", "VisibilityTimeout", "MessageRetentionPeriod")
        ]
    for topic in (made["TopicArn"], made["ClearedTopicArn"]):
        listed = sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
        yield [(one["Protocol"], one["Endpoint"]) for one in listed]
    yield dynamodb.describe_table(**table)["Table"]["KeySchema"]
    yield dynamodb.describe_time_to_live(**table)["TimeToLiveDescription"]
    backups = dynamodb.describe_continuous_backups(**table)["ContinuousBackupsDescription"]
    yield backups["PointInTimeRecoveryDescription"]["PointInTimeRecoveryStatus"]
    yield json.loads(events.describe_rule(Name="regrow-lost-events")["EventPattern"])
    yield events.list_targets_by_rule(Rule="regrow-lost-events")["Targets"]


def queues(made: dict[str, str]) -> list[str]:
    return [url for output, url in made.items() if output.endswith("QueueUrl")]


def test_all_parts_of_the_functions_come_back_before_an_update(world: World) -> None:
    site = world.site
    made = ensure(site)
    parts, before = PartsClient(site.client), list(state_of_parts(site, made))

    def sweep_finds() -> set[bool]:
        rule, table = parts.has_enabled_rule("regrow-lost-events"), parts.has_table("regrow-lost")
        return {rule, table, *map(parts.has_queue, queues(made))}

    assert (plan(site), sweep_finds()) == ([], {True})
    for url in queues(made):
        site.client("sqs").delete_queue(QueueUrl=url)
    for topic in (made["TopicArn"], made["ClearedTopicArn"]):
        site.client("sns").delete_topic(TopicArn=topic)
    site.client("dynamodb").delete_table(TableName="regrow-lost")
    site.client("events").remove_targets(Rule="regrow-lost-events", Ids=["inbox"])
    site.client("events").delete_rule(Name="regrow-lost-events")
    assert (len(plan(site)), sweep_finds()) == (8, {False})

    assert ensure(site, Mode="observe") == made
    assert list(state_of_parts(site, made)) == before
    assert (plan(site), sweep_finds()) == ([], {True})


def test_a_denied_read_changes_nothing_and_a_denied_creation_names_the_part(world: World) -> None:
    site = world.site
    ensure(site)
    site.client("dynamodb").delete_table(TableName="regrow-lost")
    ensure(site, denying("DescribeTable"))
    ensure(site, denying("GetCallerIdentity"))
    ensure(site, boto3.Session(region_name="eu-west-1"))
    with pytest.raises(DeploymentError, match=r"table regrow-lost .*CreateTable.*Correct that"):
        ensure(site, denying("CreateTable"))
    assert plan(site) == ["create table regrow-lost"]
    with pytest.raises(DeploymentError, match="It is incomplete now"):
        ensure(site, denying("UpdateTimeToLive"))


@pytest.mark.parametrize("loses_policy", [False, True])
def test_a_bucket_without_tags_keeps_the_settings_of_the_operator(world, loses_policy):
    s3, formation = world.site.client("s3"), world.site.client("cloudformation")
    name, text, given = "regrow-lost-snapshots", SNAPSHOTS.read_text(), {"ClusterName": "lost"}
    ensure_stack(formation, name, text, given, print, session=world.site.session)
    year = {"ID": "year", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 365}}
    s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [year]})
    policy = s3.get_bucket_policy(Bucket=BUCKET)["Policy"]
    s3.delete_bucket_tagging(Bucket=BUCKET)
    if loses_policy:
        s3.delete_bucket_policy(Bucket=BUCKET)

    def changes(session):
        return lost_parts(formation, describe(formation, name), text, session)

    assert changes(denying("GetBucketPolicy")) == []
    found = changes(world.site.session)
    assert [one.action for one in found] == [Action.UPDATE] * loses_policy
    ensure_stack(formation, name, text, given, print, session=world.site.session)
    (rule,) = s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"]
    assert rule["Expiration"] == {"Days": 365}
    assert json.loads(s3.get_bucket_policy(Bucket=BUCKET)["Policy"]) == json.loads(policy)


def test_diff_names_lost_buckets_and_create_makes_them_again(world: World) -> None:
    site, s3 = world.site, world.site.client("s3")
    file = {"name": "lost", "image": site.image(), "workers": {"worker": {}}, "pod_identity": "on"}
    site.client("ec2").create_tags(Resources=[file["image"]], Tags=tag_list(image_features.TAGS))
    spec = parse_spec(file | {"back_up_authorities": True})
    make_stacks(spec, site.session, print)
    url = check(spec, site.session, print).issuer
    make_roles(spec, PUBLIC, site.session, print)
    public = issuer.bucket_of(url)

    def diff() -> str:
        found = [one for one in compared(spec, site.session) if not one.stack.startswith("group ")]
        return "\n".join(
            f"{one.action} {one.stack}: {line}" for one in found for line in one.changes
        )

    def settings() -> list[Any]:
        return [
            json.loads(s3.get_bucket_policy(Bucket=public)["Policy"]),
            json.loads(s3.get_bucket_policy(Bucket=BUCKET)["Policy"]),
            s3.get_bucket_versioning(Bucket=BUCKET)["Status"],
            s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"],
            s3.get_public_access_block(Bucket=BUCKET)["PublicAccessBlockConfiguration"],
            s3.get_bucket_tagging(Bucket=BUCKET)["TagSet"],
        ]

    before = settings()
    assert diff() == ""
    for key in ISSUER_FILES:
        s3.delete_object(Bucket=public, Key=key)
        assert (
            diff() == f"update regrow-lost-pod-roles: publish the missing public files in {public}"
        )
    for bucket in (BUCKET, public):
        # moto would give the tags to the next bucket of this name.
        s3.delete_bucket_tagging(Bucket=bucket)
        s3.delete_bucket(Bucket=bucket)
        assert f"create bucket {bucket}" in diff()

    for call in ("PutBucketVersioning", "PutBucketPolicy"):
        with pytest.raises(DeploymentError, match=f"bucket {BUCKET} .*{call}"):
            make_stacks(spec, denying(call), print)
    make_stacks(spec, site.session, print)
    issuer.publish("lost", url, PUBLIC, site.session)
    assert (settings(), diff()) == (before, "")

    kms = site.client("kms")
    said: list[str] = []
    key = kms.describe_key(KeyId="alias/regrow-lost-backups")["KeyMetadata"]["KeyId"]
    kms.disable_key(KeyId=key)
    assert diff().startswith(f"keep KMS key {key}: it is Disabled")
    kms.schedule_key_deletion(KeyId=key)
    make_stacks(spec, site.session, said.append)
    assert f"aws kms cancel-key-deletion --key-id {key}" in " ".join(said)
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "PendingDeletion"
