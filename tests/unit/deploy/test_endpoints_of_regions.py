"""A network without NAT gateways asks each region only for endpoints that the region has."""

from __future__ import annotations

import boto3
import pytest
from botocore.session import get_session
from moto import mock_aws

from regrow.aws.template_files import NETWORK, with_long_names

OPENED_BEFORE_2024 = {
    *("af-south-1", "ap-east-1", "ap-northeast-1", "ap-northeast-2", "ap-northeast-3"),
    *("ap-south-1", "ap-south-2", "ap-southeast-1", "ap-southeast-2", "ap-southeast-3"),
    *("ap-southeast-4", "ca-central-1", "ca-west-1", "eu-central-1", "eu-central-2"),
    *("eu-north-1", "eu-south-1", "eu-south-2", "eu-west-1", "eu-west-2", "eu-west-3"),
    *("il-central-1", "me-central-1", "me-south-1", "sa-east-1", "us-east-1", "us-east-2"),
    *("us-west-1", "us-west-2", "cn-north-1", "cn-northwest-1", "us-gov-east-1", "us-gov-west-1"),
}
PARTITIONS = ("aws", "aws-cn", "aws-us-gov", "aws-eusc")


def services_with_endpoints(region: str) -> set[str]:
    """Create the network there, and return the service names of its interface endpoints."""
    with mock_aws():
        formation = boto3.client("cloudformation", region_name=region)
        parameters = {"ClusterName": "mine", "WayOut": "endpoints"}
        formation.create_stack(
            StackName="network",
            TemplateBody=NETWORK.read_text(),
            Parameters=[
                {"ParameterKey": key, "ParameterValue": value} for key, value in parameters.items()
            ],
        )
        ec2 = boto3.client("ec2", region_name=region)
        endpoints = ec2.describe_vpc_endpoints()["VpcEndpoints"]
        return {
            endpoint["ServiceName"]
            for endpoint in endpoints
            if endpoint["VpcEndpointType"] == "Interface"
        }


@pytest.mark.slow
def test_a_region_that_opened_since_2024_is_asked_for_no_endpoint_ec2messages() -> None:
    services = services_with_endpoints("ap-southeast-5")
    assert "com.amazonaws.ap-southeast-5.ssmmessages" in services
    assert "com.amazonaws.ap-southeast-5.ec2messages" not in services


def test_the_template_knows_every_region_that_opened_since_2024() -> None:
    new = with_long_names(NETWORK.read_text())["Conditions"]["IsNewRegion"]["Fn::Or"]
    known = {equals["Fn::Equals"][1] for equals in new}
    regions = {
        region
        for partition in PARTITIONS
        for region in get_session().get_available_regions("ssm", partition_name=partition)
    }
    assert known == regions - OPENED_BEFORE_2024
