"""The Node and the Lease that a kubelet would write for a machine that runs none."""

from __future__ import annotations

import hashlib
import json
from datetime import UTC, datetime
from typing import Any

from lab.versions import chosen

IMAGES = 50
"""How many images a kubelet lists in its Node (kubelet configuration, nodeStatusMaxImages)."""


def lease_of(machine: str) -> dict[str, Any]:
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
    spec = {"holderIdentity": machine, "leaseDurationSeconds": 40, "renewTime": now}
    return {"metadata": {"name": machine}, "spec": spec}


def node_of(instance: dict[str, Any]) -> dict[str, Any]:
    """Return the Node of an instance, with the same fields as from a real kubelet.

    `instance` is EC2's description. The Node has the instance ID as its name, and is Ready.
    """
    machine = instance["InstanceId"]
    zone = instance["Placement"]["AvailabilityZone"]
    address = instance["PrivateIpAddress"]
    region = zone[:-1]
    instance_type = instance["InstanceType"]
    labels = {
        "beta.kubernetes.io/arch": "arm64",
        "beta.kubernetes.io/instance-type": instance_type,
        "beta.kubernetes.io/os": "linux",
        "failure-domain.beta.kubernetes.io/region": region,
        "failure-domain.beta.kubernetes.io/zone": zone,
        "kubernetes.io/arch": "arm64",
        "kubernetes.io/hostname": machine,
        "kubernetes.io/os": "linux",
        "node.kubernetes.io/instance-type": instance_type,
        "topology.k8s.aws/zone-id": "use1-az1",
        "topology.kubernetes.io/region": region,
        "topology.kubernetes.io/zone": zone,
    }
    annotations = {
        "csi.volume.kubernetes.io/nodeid": json.dumps({"ebs.csi.aws.com": machine}),
        "node.alpha.kubernetes.io/ttl": "0",
        "volumes.kubernetes.io/controller-managed-attach-detach": "true",
    }
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": machine, "labels": labels, "annotations": annotations},
        "spec": {"providerID": f"aws:///{zone}/{machine}"},
        "status": {
            "addresses": [
                {"type": "InternalIP", "address": address},
                {"type": "InternalDNS", "address": instance["PrivateDnsName"]},
                {"type": "Hostname", "address": machine},
            ],
            "allocatable": {
                "cpu": "1930m",
                "memory": "7244720Ki",
                "pods": "110",
                "ephemeral-storage": "18242267924",
            },
            "capacity": {
                "cpu": "2",
                "memory": "7902128Ki",
                "pods": "110",
                "ephemeral-storage": "20893676Ki",
            },
            "conditions": _conditions(),
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "images": [_image(number) for number in range(IMAGES)],
            "nodeInfo": {
                "architecture": "arm64",
                "bootID": _hash(f"{machine} boot")[:36],
                "containerRuntimeVersion": "containerd://2.2.0",
                "kernelVersion": "6.12.58-82.121.amzn2023.aarch64",
                "kubeProxyVersion": "",
                "kubeletVersion": chosen().version,
                "machineID": _hash(machine)[:32],
                "operatingSystem": "linux",
                "osImage": "Amazon Linux 2023.9.20251117",
                "systemUUID": _hash(f"{machine} system")[:36],
            },
        },
    }


def _conditions() -> list[dict[str, str]]:
    """Return the conditions of a healthy Node, with the current time."""
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    healthy = (
        (
            "MemoryPressure",
            "False",
            "KubeletHasSufficientMemory",
            "kubelet has sufficient memory available",
        ),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
    )
    times = {"lastHeartbeatTime": now, "lastTransitionTime": now}
    return [
        {"type": type_, "status": status, "reason": reason, "message": message, **times}
        for type_, status, reason, message in healthy
    ]


def _image(number: int) -> dict[str, Any]:
    """Return an image as a kubelet lists it, by digest and by tag. It has some 230 bytes."""
    repository = f"123456789012.dkr.ecr.us-east-1.amazonaws.com/team-{number % 7}/service-{number}"
    by_digest = f"{repository}@sha256:{_hash(repository)}"
    by_tag = f"{repository}:v1.{number}.0"
    names = [by_digest, by_tag]
    return {"names": names, "sizeBytes": 200_000_000 - number * 1_000_003}


def _hash(text: str) -> str:
    """Return 64 hexadecimal digits, from which fake IDs and image digests are made."""
    return hashlib.sha256(text.encode()).hexdigest()
