"""The replayed AWS answers so that boto3 and Regrow's clients can read it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError
from botocore.parsers import ResponseParserError

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.aws import CONFIG_OF_CALLS
from tools.bench.replay import ReplayedMachines, Sample, serve

INSTANCE = (
    "<item><instancesSet><item><instanceId>i-sample</instanceId></item></instancesSet></item>"
)
COPY = "i-00000000000000001"


@pytest.fixture(scope="module")
def replayed() -> ReplayedMachines:
    return ReplayedMachines(Sample("i-sample", "10.77.1.1", "workers", INSTANCE, ""), 3)


@pytest.fixture(scope="module")
def clients(replayed: ReplayedMachines) -> Iterator[dict[str, Any]]:
    session = boto3.Session("key", "secret", region_name="us-east-1")
    with serve(replayed) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        yield {
            service: session.client(service, endpoint_url=url, config=CONFIG_OF_CALLS)
            for service in ("autoscaling", "ec2")
        }
        server.shutdown()


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("instance-id", COPY, [COPY]),
        ("private-ip-address", "10.77.1.1", ["i-sample"]),
        ("instance-id", "i-unknown", []),
        ("tag:regrow:cluster", "bench", ["i-sample", "i-00000000000000000", COPY]),
    ],
)
def test_a_filter_selects_the_instances(
    name: str, value: str, expected: list[str], clients: dict[str, Any]
) -> None:
    answer = clients["ec2"].describe_instances(Filters=[{"Name": name, "Values": [value]}])
    assert [one["Instances"][0]["InstanceId"] for one in answer["Reservations"]] == expected


def test_no_group_is_refreshed_and_only_an_unknown_call_is_noted(
    clients: dict[str, Any], replayed: ReplayedMachines
) -> None:
    assert not AutoScalingClient(clients["autoscaling"]).is_refreshing("workers")
    with pytest.raises((ClientError, ResponseParserError)):
        clients["ec2"].describe_vpcs()
    assert replayed.unanswered == {"DescribeVpcs"}
