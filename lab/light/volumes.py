"""Play the EBS driver: make a volume in the zone of its first pod, and attach it when asked.

Kubernetes' own controllers decide where a pod with such a volume may run, and when the volume may
leave a machine. A volume holds no data.
"""

from __future__ import annotations

import json

from lab.light.api import Api, Object

DRIVER = "ebs.csi.aws.com"
ZONE = "topology.kubernetes.io/zone"
_VOLUMES = "/api/v1/persistentvolumes"
_ATTACHMENTS = "/apis/storage.k8s.io/v1/volumeattachments"


def create_storage_class(api: Api) -> None:
    is_default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage_class = {
        "metadata": {"name": "ebs", "annotations": is_default},
        "provisioner": DRIVER,
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    api.send("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)


def volumes_by_claim(api: Api) -> dict[str, str]:
    """Return the name that a Node's status has for each volume, by `NAMESPACE/CLAIM`."""
    bound = [one["spec"] for one in api.items(_VOLUMES) if one["status"]["phase"] == "Bound"]
    return {
        "{namespace}/{name}".format_map(spec["claimRef"]): (
            "kubernetes.io/csi/{driver}^{volumeHandle}".format_map(spec["csi"])
        )
        for spec in bound
        if "csi" in spec
    }


def step(api: Api) -> None:
    """Make the volumes that the scheduler waits for, and confirm each attachment."""
    existing = {volume["metadata"]["name"] for volume in api.items(_VOLUMES)}
    for claim in api.items("/api/v1/persistentvolumeclaims"):
        annotations = claim["metadata"].get("annotations", {})
        node = annotations.get("volume.kubernetes.io/selected-node")
        is_ours = annotations.get("volume.kubernetes.io/storage-provisioner") == DRIVER
        if node and is_ours and _name_for(claim) not in existing:
            labels = json.loads(api.send("GET", f"/api/v1/nodes/{node}"))["metadata"]["labels"]
            api.send("POST", _VOLUMES, _volume(claim, labels[ZONE]))
    for attachment in api.items(_ATTACHMENTS):
        if not attachment["status"]["attached"]:
            name = attachment["metadata"]["name"]
            api.patch(f"{_ATTACHMENTS}/{name}/status", {"status": {"attached": True}})


def _name_for(claim: Object) -> str:
    return f"pvc-{claim['metadata']['uid']}"


def _volume(claim: Object, zone: str) -> Object:
    in_zone = {"key": ZONE, "operator": "In", "values": [zone]}
    return {
        "metadata": {"name": _name_for(claim)},
        "spec": {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "csi": {"driver": DRIVER, "volumeHandle": _name_for(claim)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [in_zone]}]}},
        },
    }
