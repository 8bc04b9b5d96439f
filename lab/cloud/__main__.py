"""Run the AWS of one local cluster: `python -m lab.cloud NAME`.

The process runs inside the cluster's namespaces. SIGTERM ends it.
"""

from __future__ import annotations

import argparse
import gc
import json
import logging
import signal
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol

import boto3
from moto.ec2.models import ec2_backends
from pyroute2 import IPRoute

from infra.cluster import image_features
from lab.building import emulator
from lab.cloud.access import trail
from lab.cloud.balancing import balancer_api
from lab.cloud.balancing.balancer import Balancer
from lab.cloud.compute.security_groups import SecurityGroups
from lab.cloud.delays import Delays
from lab.cloud.events import rule_api, topic_api
from lab.cloud.events.bus import EventBus
from lab.cloud.events.schedules import Schedules
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.functions import lambda_api
from lab.cloud.functions.environments import Functions
from lab.cloud.functions.pollers import Pollers
from lab.cloud.queues import fifo
from lab.cloud.server import Cloud
from lab.cloud.watching import alarm_api
from lab.cloud.watching.evaluator import Watch
from lab.machines.fake_machines import FakeMachines
from lab.machines.machines import Machines
from lab.network.bridge import BRIDGE
from lab.network.plan import AWS_ENDPOINT, METADATA, VPC
from lab.paths import VERSION_TAG, WorldPaths
from lab.versions import chosen

log = logging.getLogger(__name__)

HTTP_PORT = 80

SUBNETS = {"a": "10.77.1.0/24", "b": "10.77.2.0/24"}
"""The subnet of each availability zone."""


class Part(Protocol):
    """A part of AWS that runs in the background."""

    def start(self) -> None: ...

    def stop(self) -> None: ...


def main() -> int:
    """Start the simulated AWS of the named world, and serve requests until SIGTERM."""
    parser = argparse.ArgumentParser(prog="python -m lab.cloud", description=__doc__)
    parser.add_argument("name", help="the world")
    paths = WorldPaths.of(parser.parse_args().name)
    _log_to(paths.log / "aws.log")
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    cloud, parts = assemble(paths)

    def prepare(endpoint: str) -> None:
        """Create the network and the image, and start the parts that run in the background."""
        make_network(endpoint)
        make_image(endpoint)
        ec2_backends[ACCOUNT][REGION].images.publish_stock()
        for part in parts:
            part.start()

    try:
        cloud.start(prepare)
        # moto has loaded its catalogues. The garbage collector need not search them again.
        gc.freeze()
        log.info("AWS answers at %s", cloud.endpoint)
        ended.wait()
    finally:
        for part in reversed(parts):
            part.stop()
        cloud.stop()
    return 0


def assemble(paths: WorldPaths) -> tuple[Cloud, Sequence[Part]]:
    """Return the complete AWS of this cluster, with all extensions installed. Nothing runs yet."""
    settings = json.loads(paths.settings.read_text())
    delays = Delays.named(settings["delays"])
    functions = Functions(
        paths.directory,
        f"http://{AWS_ENDPOINT}",
        emulator.ensure(),
        retry_after_s=delays.async_retry_s,
    )
    bus = EventBus(functions, delay_s=delays.eventbridge_s, log=paths.log / "events.log")
    balancer = Balancer(
        claim=claim,
        registration_s=delays.registration_s,
        registers_at_once=paths.registers_at_once.exists,
    )
    cloud = Cloud(
        FakeMachines(Machines.of_world(paths.name)),
        delays,
        bus.publish,
        host=str(AWS_ENDPOINT),
        port=HTTP_PORT,
        metadata_host=str(METADATA),
        metadata_port=HTTP_PORT,
        world=paths,
    )
    cloud.install()
    fifo.install()
    lambda_api.install(functions, delays.mapping_settles_s, delays.mapping_deletes_s)
    topic_api.install(functions)
    rule_api.install(bus)
    balancer_api.install(balancer.health_of, balancer.second_s, delays.deregistration_s)
    alarm_api.install()
    schedules = Schedules(bus)
    pollers = Pollers(functions, pickup_s=delays.poller_s)
    watch = Watch(bus.publish, delays.alarm_second_s)
    return cloud, (functions, bus, schedules, pollers, balancer, watch, SecurityGroups())


def claim(address: str) -> None:
    """Assign a load balancer's address to the bridge, unless the bridge already has it."""
    with IPRoute() as ip:
        if not ip.get_addr(address=address):
            bridge = ip.link_lookup(ifname=BRIDGE)[0]
            ip.addr("add", index=bridge, address=address, prefixlen=VPC.prefixlen)


def make_network(endpoint: str) -> None:
    """Create the VPC of the cluster's bridge, with a subnet in each zone and a NAT gateway.

    The VPC and its subnets have the tag Name=regrow. Only drills about zones use the third one.
    """
    ec2 = _ec2(endpoint)

    def tagged(kind: str, name: str = "regrow") -> list[dict[str, object]]:
        name_tag = {"Key": "Name", "Value": name}
        return [{"ResourceType": kind, "Tags": [name_tag]}]

    vpc = ec2.create_vpc(CidrBlock=str(VPC), TagSpecifications=tagged("vpc"))["Vpc"]
    for zone, cidr_block in SUBNETS.items():
        subnet = ec2.create_subnet(
            VpcId=vpc["VpcId"],
            CidrBlock=cidr_block,
            AvailabilityZone=f"{REGION}{zone}",
            TagSpecifications=tagged("subnet"),
        )["Subnet"]
    ec2.create_subnet(
        VpcId=vpc["VpcId"],
        CidrBlock="10.77.3.0/24",
        AvailabilityZone=f"{REGION}c",
        TagSpecifications=tagged("subnet", "regrow-third-zone"),
    )
    add_nat_gateway(ec2, vpc["VpcId"], subnet["SubnetId"])
    _open_default_group(ec2, vpc["VpcId"])


def _open_default_group(ec2: Any, vpc: str) -> None:
    """Let the members of the VPC's default security group reach each other, as they do in AWS."""
    of_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
    (group,) = ec2.describe_security_groups(Filters=of_vpc)["SecurityGroups"]
    itself = {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": group["GroupId"]}]}
    ec2.authorize_security_group_ingress(GroupId=group["GroupId"], IpPermissions=[itself])


def add_nat_gateway(ec2: Any, vpc: str, subnet: str) -> None:
    """Give the VPC a default route through a new NAT gateway, so that functions can leave it.

    `regrow create` demands this of subnets that the user gives. Frequent snapshots also need the
    endpoint of S3.
    """
    gateway = ec2.create_nat_gateway(SubnetId=subnet, ConnectivityType="private")
    of_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
    (routes,) = ec2.describe_route_tables(Filters=of_vpc)["RouteTables"]
    ec2.create_route(
        RouteTableId=routes["RouteTableId"],
        DestinationCidrBlock="0.0.0.0/0",
        NatGatewayId=gateway["NatGateway"]["NatGatewayId"],
    )
    ec2.create_vpc_endpoint(
        VpcId=vpc,
        VpcEndpointType="Gateway",
        ServiceName=f"com.amazonaws.{ec2.meta.region_name}.s3",
        RouteTableIds=[routes["RouteTableId"]],
    )


def make_image(endpoint: str) -> None:
    """Register the account's own image, which all machines of the cluster use.

    A tag names the image's version of Kubernetes.
    """
    ec2 = _ec2(endpoint)
    image_id = ec2.register_image(Name="regrow")["ImageId"]
    tags = {VERSION_TAG: chosen().version, **image_features.TAGS}
    listed = [{"Key": key, "Value": value} for key, value in tags.items()]
    ec2.create_tags(Resources=[image_id], Tags=listed)


def _ec2(endpoint: str) -> Any:
    """Return a boto3 client for the simulated EC2."""
    # moto does not check signatures, so any key works.
    credentials = {"aws_access_key_id": "world", "aws_secret_access_key": "world"}
    return boto3.client("ec2", region_name=REGION, endpoint_url=endpoint, **credentials)


def _log_to(file: Path) -> None:
    """Write this process's log to the file, and the trail of API calls to `trail.log` beside it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    line_format = "%(asctime)s %(levelname)s %(name)s: %(message)s"
    logging.basicConfig(filename=file, level=logging.INFO, format=line_format)
    logging.getLogger("botocore").setLevel(logging.WARNING)
    trail.write_to(file.with_name("trail.log"))


if __name__ == "__main__":
    raise SystemExit(main())
