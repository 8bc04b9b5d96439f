"""Finds what controllers in a cluster have made in AWS, which no stack would delete."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from functions.domain.objects.printable import command_line, printable
from regrow.aws import names
from regrow.aws.image_features import tag_of
from regrow.aws.lookups import listed
from regrow.aws.stack import parameters_of, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

_OF_CONTROLLER = "elbv2.k8s.aws/cluster"
_MADE_FOR = {"service.k8s.aws/stack": "Service", "ingress.k8s.aws/stack": "Ingress"}


def volumes_of(cluster: str, ec2: Any) -> list[dict[str, Any]]:
    """A volume belongs to the cluster by a tag, or because one of its machines has it attached."""
    instances = listed(ec2, "describe_instances", "Reservations[].Instances[]", _tagged(cluster))
    attached = [
        disk["Ebs"]["VolumeId"]
        for instance in instances
        for disk in instance.get("BlockDeviceMappings", ())
        if disk["DeviceName"] != instance.get("RootDeviceName")
        and not disk["Ebs"]["DeleteOnTermination"]
    ]
    searches = [
        {"tag:regrow:volume-of": [cluster]},
        {"tag-key": [f"kubernetes.io/cluster/{cluster}"]},
        # A request takes at most 200 values.
        *({"volume-id": attached[first : first + 200]} for first in range(0, len(attached), 200)),
    ]
    found = (one for by in searches for one in listed(ec2, "describe_volumes", "Volumes[]", by))
    return list({one["VolumeId"]: one for one in found}.values())


def staying_volumes(cluster: str, session: Any) -> list[str]:
    ec2, lines = session.client("ec2"), []
    for volume in volumes_of(cluster, ec2):
        claim = printable(tag_of(volume, "kubernetes.io/created-for/pvc/name") or "")
        about = f"{volume['Size']} GiB" + (f", of the claim {claim}" if claim else "")
        removal = _aws(ec2, "ec2", "delete-volume", "--volume-id", volume["VolumeId"])
        lines.append(f"the volume {volume['VolumeId']} ({about}). To delete its data: {removal}")
    return sorted(lines)


def refuse_load_balancers(cluster: str, session: Any) -> None:
    """Only the running controller deletes them whole. They cost money, and block the network."""
    if found := list(_load_balancers(cluster, session)):
        lines = [*found, *(f"would stay: {line}" for line in staying_volumes(cluster, session))]
        raise DeploymentError(
            f"nothing is deleted, because {cluster} still has load balancers. Delete their "
            "Services and Ingresses with kubectl, and run this again:"
            + "".join(f"\n  {one}" for one in lines)
        )


def delete_security_groups(cluster: str, ec2: Any, say: Say) -> None:
    """A load balancer that was deleted by hand leaves these, and they would block the network."""
    for vpc in listed(ec2, "describe_vpcs", "Vpcs[].VpcId", _tagged(cluster)):
        search = {"vpc-id": [vpc], f"tag:{_OF_CONTROLLER}": [cluster]}
        for group in listed(ec2, "describe_security_groups", "SecurityGroups[].GroupId", search):
            say(f"deleting the security group {group} of the load balancer controller")
            ec2.delete_security_group(GroupId=group)


def _load_balancers(cluster: str, session: Any) -> Iterator[str]:
    """In the cluster's own network, any load balancer counts, whatever its tags say."""
    formation, balancing = session.client("cloudformation"), session.client("elbv2")
    stack = standing(names.stack(cluster, "cluster"), formation)
    if stack is None:
        return
    owns_network = standing(names.stack(cluster, "network"), formation) is not None
    for one in (
        balancing.get_paginator("describe_load_balancers").paginate().search("LoadBalancers")
    ):
        if one["VpcId"] != parameters_of(stack)["VpcId"]:
            continue
        arn = one["LoadBalancerArn"]
        (tags,) = balancing.describe_tags(ResourceArns=[arn])["TagDescriptions"]
        is_tagged = tag_of(tags, _OF_CONTROLLER) == cluster or tag_of(
            tags, f"kubernetes.io/cluster/{cluster}"
        )
        if (owns_network or is_tagged) and not tag_of(tags, "regrow:cluster"):
            owner = "".join(
                f" of the {kind} {printable(name)}"
                for key, kind in _MADE_FOR.items()
                if (name := tag_of(tags, key))
            )
            removal = _aws(balancing, "elbv2", "delete-load-balancer", "--load-balancer-arn", arn)
            yield f"{one['LoadBalancerName']}{owner}. If the cluster is down: {removal}"


def _tagged(cluster: str) -> dict[str, list[str]]:
    return {"tag:regrow:cluster": [cluster]}


def _aws(client: Any, *arguments: str) -> str:
    return command_line("aws", *arguments, "--region", client.meta.region_name)
