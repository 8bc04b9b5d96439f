"""Before the operator terminates all control planes, the dry run names an untried launch."""

import hashlib
import json
from dataclasses import replace

import boto3
import pytest
from moto import mock_aws

from functions.domain.disruption.outdated import Launch, Launches
from tests.faults.helpers.renewals import IMAGE, NEW, OLD
from tests.faults.helpers.restores import ASK, FIRST, running
from tests.model.worlds import CONTROL_PLANES
from tests.regrow.installed import run, serve


@pytest.fixture
def server(functions, monkeypatch):
    """Let moto answer for all services but Lambda."""
    with mock_aws():
        monkeypatch.delenv("AWS_ENDPOINT_URL_STS")
        yield functions


def store_intact_backup(snapshot):
    s3, bucket = boto3.client("s3", region_name="us-east-1"), ASK.snapshot_bucket
    parameter = "/regrow/drill/authorities/ab"
    ssm = boto3.client("ssm", region_name="us-east-1")
    ssm.put_parameter(Name=parameter, Value="pair", Type="SecureString")
    s3.create_bucket(Bucket=bucket)
    data = bytes(4096)
    s3.put_object(Bucket=bucket, Key=snapshot["key"], Body=data + hashlib.sha256(data).digest())
    description = json.dumps({"revision": snapshot["revision"], "authorities": {"ca": "ab"}})
    s3.put_object(Bucket=bucket, Key=f"{snapshot['key']}.json", Body=description)


@pytest.mark.parametrize(
    ("launch", "first_from", "first_has_joined", "warns"),
    [
        (Launch(OLD, IMAGE), OLD, True, False),
        (Launch(NEW, IMAGE), OLD, True, True),
        (Launch(NEW, IMAGE), NEW, True, False),
        (Launch(NEW, IMAGE), NEW, False, True),
        (Launch(OLD, "ami-0fedcba9876543210", image_is_parameter=True), OLD, True, True),
    ],
    ids=["unchanged", "changed", "one has joined", "one has only booted", "another image"],
)
def test_the_dry_run_warns_until_a_control_plane_has_joined_with_the_launch_template(
    server, launch, first_from, first_has_joined, warns
):
    cluster = running(ASK)
    world = cluster.world
    group = world.groups[CONTROL_PLANES]
    members = (
        replace(one, template=first_from if one.id == FIRST else OLD) for one in group.members
    )
    world.groups[CONTROL_PLANES] = replace(group, members=tuple(members))
    world.launches[CONTROL_PLANES] = Launches((launch,))
    if not first_has_joined:
        del world.nodes[FIRST]
        world.disks.of[FIRST].joined = False
    serve(server, world, ASK)
    at = world.now.isoformat()
    store_intact_backup(cluster.command(dry_run=True, at=at)["chosen"])
    result = run("restore", "--at", at, "--dry-run")
    assert result.exit_code == 0, result.output
    assert ("Warning: not checked: whether new control planes" in result.stderr) is warns
    assert (f"regrow renew {CONTROL_PLANES}" in result.stderr) is warns
