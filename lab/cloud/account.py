"""Give the local AWS's account what every world begins with: a VPC and an image."""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import Any

from lab.cloud.extension import REGION
from lab.paths import VERSION_TAG
from lab.versions import chosen
from regrow.aws import image_features


def subnets_of(vpc: IPv4Network) -> dict[str, IPv4Network]:
    """Return the subnet of each zone: 10.77.1.0/24 is the one of zone `a` in 10.77.0.0/16."""
    _, *blocks = vpc.subnets(new_prefix=24)
    return dict(zip("abc", blocks, strict=False))


def make_network(ec2: Any, addresses: IPv4Network) -> None:
    """Create a VPC with a subnet in each zone, and a NAT gateway.

    The VPC and two subnets have the tag Name=regrow. Only drills about zones use the third one.
    """

    def tagged(kind: str, name: str = "regrow") -> list[dict[str, object]]:
        name_tag = {"Key": "Name", "Value": name}
        return [{"ResourceType": kind, "Tags": [name_tag]}]

    vpc = ec2.create_vpc(CidrBlock=str(addresses), TagSpecifications=tagged("vpc"))["Vpc"]["VpcId"]
    subnets = {
        zone: ec2.create_subnet(
            VpcId=vpc,
            CidrBlock=str(block),
            AvailabilityZone=f"{REGION}{zone}",
            TagSpecifications=tagged("subnet", "regrow-third-zone" if zone == "c" else "regrow"),
        )["Subnet"]["SubnetId"]
        for zone, block in subnets_of(addresses).items()
    }
    add_nat_gateway(ec2, vpc, subnets["b"])
    _open_default_group(ec2, vpc)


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


def make_image(ec2: Any) -> None:
    """Register the account's own image, which all machines of the cluster use.

    A tag names the image's version of Kubernetes.
    """
    image_id = ec2.register_image(Name="regrow")["ImageId"]
    tags = {VERSION_TAG: chosen().version, **image_features.TAGS}
    listed = [{"Key": key, "Value": value} for key, value in tags.items()]
    ec2.create_tags(Resources=[image_id], Tags=listed)
