"""The plan of `regrow create` names the monthly cost, and invents no price."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import boto3
import pytest

from regrow import PROJECT
from regrow.cluster.create.cost import monthly_cost, regrow_usd
from regrow.cluster.create.prices import PriceList
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.deploy.deployer import COST
from tests.integration.functions.answering import Answer, Request, Server, answer_json, answering

LINUX = {
    "operatingSystem": "Linux",
    "tenancy": "Shared",
    "preInstalledSw": "NA",
    "licenseModel": "No License required",
    "capacitystatus": "Used",
}
NAT = {"productFamily": "NAT Gateway"}
BALANCER = {"productFamily": "Load Balancer-Network"}
ADDRESS = {"group": "VPCPublicIPv4Address"}
LISTED: list[tuple[str, str, float, dict[str, str]]] = [
    ("AmazonEC2", "EU-BoxUsage:t3.medium", 0.1, {**LINUX, "instanceType": "t3.medium"}),
    ("AmazonEC2", "EU-BoxUsage:m5.large", 0.2, {**LINUX, "instanceType": "m5.large"}),
    ("AmazonEC2", "EU-EBS:VolumeUsage.gp3", 0.1, {"volumeApiName": "gp3"}),
    ("AmazonEC2", "EU-EBS:VolumeP-IOPS.gp3", 9, {"volumeApiName": "gp3"}),
    ("AmazonEC2", "EU-NatGateway-Hours", 0.05, NAT),
    ("AmazonEC2", "EU-RegionalNatGateway-Hours", 9, NAT),
    ("AmazonVPC", "EU-PublicIPv4:InUseAddress", 0.01, ADDRESS),
    ("AmazonVPC", "EU-PublicIPv4:IdleAddress", 9, ADDRESS),
    ("AmazonVPC", "EU-VpcEndpoint-Hours", 0.01, {"productFamily": "VpcEndpoint"}),
    ("AWSELB", "EU-LoadBalancerUsage", 0.02, BALANCER),
    ("AWSELB", "EU-LoadBalancerUsage", 9, {**BALANCER, "locationType": "AWS Outposts"}),
    ("awskms", "eu-west-1-KMS-Keys", 1, {"productFamily": "Encryption Key"}),
]
"""Made-up prices under AWS's names. Those of 9 USD belong to similar products."""


def products(request: Request) -> Answer:
    wanted = {(one["Field"], one["Value"]) for one in request.body["Filters"]}
    entries = []
    for service, usage, usd, given in LISTED:
        attributes = {"regionCode": "eu-west-1", "usagetype": usage, **given}
        if service == request.body["ServiceCode"] and wanted <= attributes.items():
            dimension = {"beginRange": "0", "pricePerUnit": {"USD": f"{usd:.10f}"}}
            terms = {"OnDemand": {"SKU.TERM": {"priceDimensions": {"SKU.TERM.RATE": dimension}}}}
            entries.append(json.dumps({"product": {"attributes": attributes}, "terms": terms}))
    return answer_json({"FormatVersion": "aws_v1", "PriceList": entries})


@pytest.fixture
def pricing(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    with answering() as server:
        server.computes = products
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
        yield server


def cost(region: str = "eu-west-1", **file: Any) -> list[str]:
    spec = parse_spec({"name": "mine", "kubernetes": "1.36.3", "workers": {"worker": {}}, **file})
    text = monthly_cost(spec, PriceList(boto3.Session(region_name=region)))
    return [" ".join(line.split()) for line in text.splitlines()]


def test_each_part_has_the_price_of_its_region(pricing):
    spot = {"count": 1, "instance_types": ["m5.large"], "on_demand_percent": 0, "disk_gib": 50}
    assert cost(back_up_authorities=True, workers={"worker": {}, "batch": spot})[1:-1] == [
        "219.00 control planes: 3 x t3.medium",
        "146.00 workers.worker: 2 x t3.medium",
        "146.00 workers.batch: 1 x m5.large, less as Spot instances",
        "20.00 disks: 200 GiB of gp3",
        "14.60 the API's load balancer",
        "109.50 3 NAT gateways",
        "21.90 their 3 public addresses",
        "1.00 the KMS key for backups",
        "1.00 the KMS key for secrets",
        "21.89 Regrow: functions, monitoring and traffic, estimated for us-east-1",
        "700.89 total",
    ]
    assert all("/us-east-1/pricing/" in request.authorization for request in pricing.requests)


@pytest.mark.usefixtures("pricing")
def test_only_the_network_that_regrow_makes_is_priced():
    with_endpoints = cost(network={"way_out": "endpoints", "zones": 2})
    assert "160.60 up to 11 VPC endpoints in 2 zones" in with_endpoints
    with_subnets = cost(network={"subnets": ["subnet-0123456789abcdef0", "subnet-0abcdef1"]})
    assert "NAT" not in str(with_endpoints)
    assert not re.search("NAT|endpoints", str(with_subnets))


@pytest.mark.usefixtures("pricing")
def test_a_missing_price_leaves_the_total_unknown():
    lines = cost(control_planes={"instance_type": "m99.large"})
    assert {"unknown control planes: 3 x m99.large", "unknown total"} <= set(lines)
    assert "146.00 workers.worker: 2 x t3.medium" in lines


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (answer_json({"__type": "AccessDeniedException", "message": "not you"}, 400), "not you"),
        (answer_json({"PriceList": ["{}"]}), "its answer has an unknown form"),
    ],
)
def test_without_the_price_list_the_plan_says_why_and_asks_once(pricing, answer, reason):
    pricing.computes = lambda _: answer
    lines = cost()
    assert {"unknown control planes: 3 x t3.medium", "unknown total"} <= set(lines)
    assert "pricing:GetProducts" in lines[-2]
    assert reason in lines[-2]
    assert len(pricing.requests) == 1


def test_a_login_of_another_partition_is_not_sent(pricing):
    assert "unknown total" in cost("cn-north-1")
    assert pricing.requests == []


@pytest.mark.usefixtures("pricing")
def test_minimal_monitoring_in_the_file_lowers_the_estimate():
    lines = cost(settings={"REGROW_MONITORING": "minimal"})
    assert any(line.startswith("6.81 Regrow: ") for line in lines)


def test_the_cost_of_regrow_is_within_a_tenth_of_the_manuals():
    manual = (PROJECT / "docs/reference/calls.md").read_text()

    def row(title: str) -> list[str]:
        (line,) = (line for line in manual.splitlines() if line.startswith(f"| {title} |"))
        return [cell.strip(" *") for cell in line.split("|")[2:-1]]

    clusters = row("USD a month, by machines")
    sums = dict(zip(clusters, map(float, row("**sum**")), strict=True))
    with_key = dict(zip(clusters, map(float, row("**sum with the key**")), strict=True))
    estimates = {
        "5 created": regrow_usd(machines=5, groups=2),
        "5 created, minimal": regrow_usd(machines=5, groups=2, minimal=True),
        "100 created": regrow_usd(machines=100, groups=2),
        "1,000 created": regrow_usd(machines=1000, groups=2),
    }
    assert estimates == pytest.approx({name: sums[name] for name in estimates}, rel=0.1)
    said = [float(usd) for usd in re.findall(r"about (\d+) USD", COST)]
    assert said == pytest.approx([with_key["100 installed"], with_key["100 created"]], rel=0.1)
    further_group = regrow_usd(machines=100, groups=3) - estimates["100 created"]
    assert f"further group adds {further_group:.2f} USD" in manual
