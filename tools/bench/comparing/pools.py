"""Worker groups of one Spot instance each, in a cluster by plain kubeadm.

A pod that selects such a group has no other place, as in a full cluster. So each group is one run,
and all runs of a row can share a cluster and its time. The workers join without Regrow.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from lab import plain
from lab.cluster import Cluster
from lab.light.api import Api
from lab.light.autoscaler import Autoscaler, scanning
from lab.machines.files import image_settings
from regrow.cluster.file.autoscaler_tags import wanted_tags

LABEL = "pool"
_SINGLE = Path(__file__).with_name("single.yaml")
_JOIN = """#!/bin/sh
id=$(ls /var/lib/cloud/instances)
cat > /tmp/join.json <<END
{configuration}
END
exec kubeadm join --config /tmp/join.json
"""


def create_pools(cluster: Cluster, names: Sequence[str]) -> None:
    """Create a group for each name. Its Nodes are named after their instances, and have `LABEL`."""
    ec2 = cluster.client("ec2")
    (usual,) = ec2.describe_launch_template_versions(LaunchTemplateName=plain.GROUP)[
        "LaunchTemplateVersions"
    ]
    subnet_ids = cluster.group(plain.GROUP)["VPCZoneIdentifier"].split(",")
    subnets = ec2.describe_subnets(SubnetIds=subnet_ids)["Subnets"]
    for number, name in enumerate(names):
        subnet = subnets[number % len(subnets)]
        script = _join_script(cluster, name, subnet["AvailabilityZone"])
        own = {
            "UserData": b64encode(script.encode()).decode(),
            "InstanceMarketOptions": {"MarketType": "spot"},
        }
        ec2.create_launch_template(
            LaunchTemplateName=name, LaunchTemplateData=usual["LaunchTemplateData"] | own
        )
        tags = wanted_tags(cluster.name, {"NodeLabels": f"{LABEL}={name}"})
        cluster.client("autoscaling").create_auto_scaling_group(
            AutoScalingGroupName=name,
            MinSize=0,
            MaxSize=3,
            DesiredCapacity=1,
            VPCZoneIdentifier=subnet["SubnetId"],
            LaunchTemplate={"LaunchTemplateName": name, "Version": "1"},
            Tags=[{"Key": key, "Value": tags[key], "PropagateAtLaunch": False} for key in tags],
        )


def _join_script(cluster: Cluster, pool: str, zone: str) -> str:
    settings = image_settings(cluster.kubernetes, services=cluster.services)
    flags = {"node-labels": f"{LABEL}={pool}", "provider-id": f"aws:///{zone}/$id"}
    discovery = {
        "apiServerEndpoint": f"{plain.CONTROL_PLANE}:6443",
        "token": plain.TOKEN,
        "unsafeSkipCAVerification": True,
    }
    configuration = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "JoinConfiguration",
        "discovery": {"bootstrapToken": discovery},
        "nodeRegistration": {
            **plain.registration(settings),
            "name": "$id",
            "kubeletExtraArgs": [{"name": name, "value": flags[name]} for name in flags],
        },
    }
    return _JOIN.format(configuration=json.dumps(configuration))


def deploy_single(cluster: Cluster, pool: str) -> None:
    """Give the pool a Deployment with one replica. Its label `app` is the pool's name."""
    manifest = cluster.world.place.directory / _SINGLE.name
    manifest.write_text(_SINGLE.read_text().replace("NAME", pool))
    cluster.kubectl("apply", "-f", str(manifest))


@contextmanager
def autoscaling(cluster: Cluster) -> Iterator[None]:
    """Let the simulated Cluster Autoscaler, with its default flags, resize all pools."""
    config = json.loads(cluster.kubectl("config", "view", "--raw", "--minify", "-o=json"))
    server, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    keys = cluster.world.place.directory / "autoscaler"
    keys.mkdir(mode=0o700, exist_ok=True)
    (keys / "ca.crt").write_bytes(b64decode(server["certificate-authority-data"]))
    (keys / "admin.pem").write_bytes(
        b64decode(user["client-certificate-data"]) + b64decode(user["client-key-data"])
    )
    flags = {"node-group-auto-discovery": "asg:tag=k8s.io/cluster-autoscaler/enabled"}
    with scanning(Autoscaler(Api(server["server"], keys), cluster.session, flags)):
        yield
