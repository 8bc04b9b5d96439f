"""Each test module gets its own account."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from functions.domain.objects.resources import VERSION_TAG
from lab.cloud import extension
from lab.cloud.account import add_nat_gateway
from lab.cloud.balancing import balancer_api
from lab.cloud.balancing.balancer import Balancer
from lab.cloud.delays import Delays
from lab.cloud.queues import fifo
from lab.cloud.server import Cloud
from regrow.aws.stack import ensure_stack
from regrow.aws.template_files import REMEDIATOR
from regrow.cluster.create.creating import allow_scaling, make_stacks
from regrow.cluster.file.cluster_spec import parse_spec
from tests.lab.cloud.access.account import CLUSTER, IMAGE, Account
from tests.lab.cloud.machines.rig import QUICK, ListedMachines

MACHINES_STAY = replace(QUICK, hook_second_s=1.0)
"""Instances wait in their launch hooks for longer than any test module runs. Therefore no call
concerns an instance that is being replaced.
"""


@pytest.fixture(scope="module")
def delays() -> Delays:
    return MACHINES_STAY


@pytest.fixture(scope="module")
def account(delays: Delays) -> Iterator[Account]:
    """Yield an account with all stacks of the checkout. Its machines are only entries in a list."""
    balancer = Balancer(claim=lambda _: None)
    cloud = Cloud(ListedMachines(), delays, lambda _: None)
    cloud.install()
    fifo.install()
    balancer_api.install(balancer.health_of, balancer.second_s)
    cloud.start()
    try:
        yield _deployed(cloud)
    finally:
        cloud.stop()
        extension.restore()


def _deployed(cloud: Cloud) -> Account:
    empty = Account(cloud, {}, "")
    ec2, formation = empty.client("ec2"), empty.client("cloudformation")
    # The VPC is inside 127.0.0.0/8, so that tests can call the metadata service from a machine's
    # address.
    vpc = ec2.create_vpc(CidrBlock="127.79.0.0/16")["Vpc"]["VpcId"]
    subnets = [
        ec2.create_subnet(
            VpcId=vpc, CidrBlock=f"127.79.{number}.0/24", AvailabilityZone=f"us-east-1{zone}"
        )
        for number, zone in ((1, "a"), (2, "b"))
    ]
    ids = [made["Subnet"]["SubnetId"] for made in subnets]
    add_nat_gateway(ec2, vpc, ids[0])
    ec2.create_tags(Resources=[IMAGE], Tags=[{"Key": VERSION_TAG, "Value": "v1.36.3"}])
    described = parse_spec(
        {"name": CLUSTER, "image": IMAGE, "network": {"subnets": ids}, "workers": {"worker": {}}}
    )
    outputs = make_stacks(described, empty, lambda _: None)
    allow_scaling(described, empty, lambda _: None)
    named = {"ClusterName": CLUSTER}
    outputs |= ensure_stack(formation, "remediator", REMEDIATOR.read_text(), named, lambda _: None)
    return Account(cloud, outputs, ids[0])
