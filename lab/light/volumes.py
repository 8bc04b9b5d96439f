"""Play storage drivers: make a volume where its first pod runs, and attach it when asked.

An EBS volume is tied to a zone. Those of TopoLVM and local-path are tied to a Node, and need no
attachment.

Kubernetes' own controllers decide where a pod with such a volume may run, and when the volume may
leave a machine. A volume holds no data.
"""

from __future__ import annotations

import json

from lab.light.api import Api, Object

DRIVER = "ebs.csi.aws.com"
ZONE = "topology.kubernetes.io/zone"
TOPOLVM_NODE = "topology.topolvm.io/node"
_TOPOLVM = "topolvm.io"
# Each StorageClass has its provisioner, and the label that ties its volumes.
_CLASSES = {
    "ebs": (DRIVER, ZONE),
    "topolvm": (_TOPOLVM, TOPOLVM_NODE),
    "local-path": ("rancher.io/local-path", "kubernetes.io/hostname"),
}
_VOLUMES = "/api/v1/persistentvolumes"
_ATTACHMENTS = "/apis/storage.k8s.io/v1/volumeattachments"


def create_storage_classes(api: Api) -> None:
    for name, (driver, _) in _CLASSES.items():
        is_default = {"storageclass.kubernetes.io/is-default-class": json.dumps(driver == DRIVER)}
        storage_class = {
            "metadata": {"name": name, "annotations": is_default},
            "provisioner": driver,
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        api.send("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    topolvm = {"metadata": {"name": _TOPOLVM}, "spec": {"attachRequired": False}}
    api.send("POST", "/apis/storage.k8s.io/v1/csidrivers", topolvm)


def volumes_by_claim(api: Api) -> dict[str, str | None]:
    """Return the name that a Node's status has for each volume, by `NAMESPACE/CLAIM`.

    A local volume has None.
    """
    bound = [one["spec"] for one in api.items(_VOLUMES) if one["status"]["phase"] == "Bound"]
    return {
        "{namespace}/{name}".format_map(spec["claimRef"]): (
            "kubernetes.io/csi/{driver}^{volumeHandle}".format_map(spec["csi"])
            if spec.get("csi", {}).get("driver") == DRIVER
            else None
        )
        for spec in bound
    }


def step(api: Api) -> None:
    """Make the volumes that the scheduler waits for, and confirm each attachment."""
    existing = {volume["metadata"]["name"] for volume in api.items(_VOLUMES)}
    for claim in api.items("/api/v1/persistentvolumeclaims"):
        annotations = claim["metadata"].get("annotations", {})
        node = annotations.get("volume.kubernetes.io/selected-node")
        is_ours = claim["spec"].get("storageClassName") in _CLASSES
        if node and is_ours and _name_for(claim) not in existing:
            labels = json.loads(api.send("GET", f"/api/v1/nodes/{node}"))["metadata"]["labels"]
            api.send("POST", _VOLUMES, _volume(claim, labels))
    for attachment in api.items(_ATTACHMENTS):
        if not attachment["status"]["attached"]:
            name = attachment["metadata"]["name"]
            api.patch(f"{_ATTACHMENTS}/{name}/status", {"status": {"attached": True}})


def _name_for(claim: Object) -> str:
    return f"pvc-{claim['metadata']['uid']}"


def _volume(claim: Object, labels: Object) -> Object:
    driver, key = _CLASSES[claim["spec"]["storageClassName"]]
    here = {"key": key, "operator": "In", "values": [labels[key]]}
    source = {"csi": {"driver": driver, "volumeHandle": _name_for(claim)}}
    if driver not in (DRIVER, _TOPOLVM):
        source = {"local": {"path": f"/opt/local-path-provisioner/{_name_for(claim)}"}}
    return {
        "metadata": {"name": _name_for(claim)},
        "spec": {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            **source,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        },
    }
