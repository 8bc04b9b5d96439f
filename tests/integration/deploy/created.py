"""A cluster of `regrow create` in the local AWS, and what its creation leaves there."""

from __future__ import annotations

import json
from typing import Any

import boto3

from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import image_features
from regrow.basics.progress import Progress
from regrow.cluster.create.creating import Created, create
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec
from tests.integration.deploy.conftest import Site

SPOT = {"count": 1, "on_demand_percent": 0, "instance_types": ["m5.large", "m5a.large"]}


class Told(Progress):
    """Records the progress lines that the operator would read."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def say(self, text: str) -> None:
        self.lines.append(text)


def described(site: Site, name: str, **more: Any) -> ClusterSpec:
    return parse_spec(
        {"name": name, "image": site.image(), "workers": {"worker": {}, "batch": SPOT}, **more}
    )


def shortest_file(folder):
    ec2, tags = boto3.client("ec2"), {VERSION_TAG: "v1.36.3", **image_features.TAGS}
    image = ec2.register_image(Name="mine")["ImageId"]
    ec2.create_tags(Resources=[image], Tags=[{"Key": k, "Value": v} for k, v in tags.items()])
    file = folder / "mine.toml"
    file.write_text(f'name = "mine"\nimage = "{image}"\n[workers.worker]\ncount = 1\n')
    return file


def made(site: Site, description: ClusterSpec, progress: Progress | None = None) -> Created:
    build = site.build / description.name
    return create(
        description,
        session=site.session,
        source=site.checkout,
        build=build,
        progress=progress or Told(),
    )


def stacks(site: Site, cluster: str) -> dict[str, str]:
    found = site.client("cloudformation").describe_stacks()["Stacks"]
    begin = f"regrow-{cluster}-"
    return {
        one["StackName"].removeprefix(begin): one["StackStatus"]
        for one in found
        if one["StackName"].startswith(begin)
    }


def functions(site: Site, cluster: str) -> dict[str, Any]:
    found = site.client("lambda").list_functions()["Functions"]
    return {
        one["FunctionName"]: one
        for one in found
        if one["FunctionName"].startswith(f"regrow-{cluster}-")
    }


def capacity(site: Site, group: str) -> int:
    found = site.client("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=[group])
    return int(found["AutoScalingGroups"][0]["DesiredCapacity"])


MANIFEST = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n"


def with_network(site: Site, name: str, cidr: str = "10.244.0.0/16", **more: Any) -> ClusterSpec:
    file = site.checkout / "network.yaml"
    file.write_text(MANIFEST)
    network = {"name": "calico", "cidr": cidr, "path": str(file)}
    return described(site, name, pod_network=network, workers={"worker": {}}, **more)


def tag_as_new(site: Site) -> None:
    tags = [{"Key": key, "Value": value} for key, value in image_features.TAGS.items()]
    site.client("ec2").create_tags(Resources=[site.image()], Tags=tags)


def as_toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {as_toml(one)}" for key, one in value.items()) + "}"
    return f"[{', '.join(map(as_toml, value))}]" if isinstance(value, list) else json.dumps(value)
