"""A bundle is stored under its machine's name and bound to that machine by a tag.

It never overwrites another bundle.
"""

from __future__ import annotations

import json
import secrets
from typing import Any

import pytest

from functions.clients.aws import CONFIG
from functions.clients.join_bundles import JoinBundlesClient
from functions.domain.objects.resources import Role
from functions.errors import ConfigurationError, ConflictError, RetryableError
from functions.join.bootstrap_token import generate_token
from functions.join.bundle import JoinBundle
from tests.integration.functions.answering import Answer, answering
from tests.integration.functions.surroundings import Clients
from tests.model.builders import CLUSTER, NOW, ONE, TWO
from tests.unit.functions.join.mint.launches import API_SERVER

TOPIC = "arn:aws:sns:us-east-1:123456789012:regrow-drill"
PARAMETER = f"/regrow/{CLUSTER}/join/{ONE}"


def edge(client: Any) -> JoinBundlesClient:
    return JoinBundlesClient(client, cluster=CLUSTER, beside_arn=TOPIC)


def bundle() -> JoinBundle:
    return JoinBundle(
        CLUSTER, API_SERVER, generate_token(ONE, Role.WORKER, secrets.choice, now=NOW)
    )


def test_a_bundle_is_an_encrypted_parameter_that_is_created_with_its_machines_tag(
    clients: Clients,
) -> None:
    ssm, one = clients("ssm"), bundle()
    edge(ssm).put(one)
    kept = ssm.get_parameter(Name=PARAMETER, WithDecryption=True)["Parameter"]
    assert (kept["Type"], kept["Version"]) == ("SecureString", 1)
    assert json.loads(kept["Value"])["token"] == one.token.whole
    tags = ssm.list_tags_for_resource(ResourceType="Parameter", ResourceId=PARAMETER)["TagList"]
    assert {tag["Key"]: tag["Value"] for tag in tags} == {
        "InstanceArn": f"arn:aws:ec2:us-east-1:123456789012:instance/{ONE}",
        "regrow:cluster": CLUSTER,
        "regrow:token": one.token.id,
    }


@pytest.mark.parametrize(
    ("beside", "instance_arn"),
    [
        (
            "arn:aws-cn:sns:cn-north-1:210987654321:t",
            f"arn:aws-cn:ec2:cn-north-1:210987654321:instance/{ONE}",
        ),
        (
            "arn:aws-us-gov:sqs:us-gov-west-1:1:q",
            f"arn:aws-us-gov:ec2:us-gov-west-1:1:instance/{ONE}",
        ),
    ],
)
def test_the_arn_of_the_machine_has_the_partition_of_its_region(
    clients: Clients, beside: str, instance_arn: str
) -> None:
    ssm = clients("ssm")
    JoinBundlesClient(ssm, cluster=CLUSTER, beside_arn=beside).put(bundle())
    tags = ssm.list_tags_for_resource(ResourceType="Parameter", ResourceId=PARAMETER)["TagList"]
    assert {"Key": "InstanceArn", "Value": instance_arn} in tags


@pytest.mark.parametrize(
    "arn", ["", "arn:", "arn:aws:s3:::bucket", "arn:aws:sns:us-east-1::t", "us-east-1:1:2:3:4:5"]
)
def test_an_arn_without_an_account_is_refused(clients: Clients, arn: str) -> None:
    with pytest.raises(ConfigurationError, match="is not an ARN with a region and an account"):
        JoinBundlesClient(clients("ssm"), cluster=CLUSTER, beside_arn=arn)


def test_an_existing_parameter_is_never_overwritten(clients: Clients) -> None:
    ssm = clients("ssm")
    ssm.put_parameter(Name=PARAMETER, Type="SecureString", Value="somebody's")
    with pytest.raises(ConflictError, match=f"there is a parameter {PARAMETER} already"):
        edge(ssm).put(bundle())
    assert (
        ssm.get_parameter(Name=PARAMETER, WithDecryption=True)["Parameter"]["Value"] == "somebody's"
    )


def test_deleting_a_bundle_reports_whether_it_existed(clients: Clients) -> None:
    ssm = clients("ssm")
    edge(ssm).put(bundle())
    other = f"/regrow/{CLUSTER}/join/{TWO}"
    ssm.put_parameter(Name=other, Type="SecureString", Value="another machine's")
    assert edge(ssm).delete(ONE) is True
    assert edge(ssm).delete(ONE) is False
    names = [
        one["Name"]
        for one in ssm.get_parameters_by_path(Path=f"/regrow/{CLUSTER}/join")["Parameters"]
    ]
    assert names == [other]


@pytest.mark.parametrize(
    ("code", "error"),
    [("AccessDeniedException", ConfigurationError), ("ThrottlingException", RetryableError)],
)
def test_an_error_of_the_service_names_call_and_parameter(
    code: str, error: type[Exception]
) -> None:
    import boto3

    body = json.dumps({"__type": code, "message": "no"}).encode()
    with answering(Answer(400, body, "application/x-amz-json-1.1")) as server:
        ssm = boto3.client(
            "ssm",
            region_name="us-east-1",
            endpoint_url=server.url,
            aws_access_key_id="testing",
            aws_secret_access_key="testing",
            config=CONFIG,
        )
        with pytest.raises(error, match=f"SSM PutParameter {PARAMETER}: {code}"):
            edge(ssm).put(bundle())
        with pytest.raises(error, match=f"SSM DeleteParameter {PARAMETER}: {code}"):
            edge(ssm).delete(ONE)


def test_a_bundle_exists_from_its_creation_to_its_deletion(clients: Clients) -> None:
    bundles, one = edge(clients("ssm")), bundle()
    assert not bundles.exists(ONE, one.token.id)
    bundles.put(one)
    assert bundles.exists(ONE, one.token.id)
    assert not bundles.exists(ONE, "zzzzzz")
    assert not bundles.exists(TWO, one.token.id)
    bundles.delete(ONE)
    assert not bundles.exists(ONE, one.token.id)
