"""Make the manifests of small workloads, and simulate an operator."""

import json

from tests.light.looking import objects

HOSTNAME = "kubernetes.io/hostname"
CAUGHT_UP = "example.com/caught-up"


def listing(*items):
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def workload(kind, name, *, pod=None, annotations=None, **spec):
    """Return a Deployment, StatefulSet or DaemonSet. `pod` is added to the spec of its pods."""
    template = {
        "metadata": {"labels": {"app": name}, "annotations": annotations or {}},
        "spec": {"containers": [{"name": name, "image": name}], **(pod or {})},
    }
    spec |= {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def database(replicas, storage_class, **pod):
    """Return the StatefulSet `db`, whose replicas each need a Node of their own."""
    apart = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
    return workload(
        "StatefulSet",
        "db",
        pod={**mounting("db"), "affinity": affinity, **pod},
        replicas=replicas,
        podManagementPolicy="Parallel",
        volumeClaimTemplates=[claim("data", storage_class)],
    )


def mounting(container, **source):
    """Return the part of a pod's spec that mounts the volume `data`."""
    mounts = [{"name": "data", "mountPath": "/data"}]
    return {
        "containers": [{"name": container, "image": container, "volumeMounts": mounts}],
        "volumes": [{"name": "data", **source}] if source else [],
    }


def claim(name, storage_class):
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": storage_class,
        "resources": {"requests": {"storage": "1Gi"}},
    }
    kind = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    return {**kind, "metadata": {"name": name}, "spec": spec}


def budget(name, max_unavailable):
    spec = {"maxUnavailable": max_unavailable, "selector": {"matchLabels": {"app": name}}}
    kind = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget"}
    return {**kind, "metadata": {"name": name}, "spec": spec}


def pool(name):
    """Return the options of a pool's kubelets."""
    return f"--node-labels=pool={name} --register-with-taints=pool={name}:NoSchedule"


def in_pool(name):
    """Return the part of a pod's spec that asks for a pool."""
    return {"nodeSelector": {"pool": name}, "tolerations": [{"key": "pool", "value": name}]}


def catch_up(cluster, pod):
    """Open the pod's readiness gate, as a replica does when it has copied its data."""
    status = {"status": {"conditions": [{"type": CAUGHT_UP, "status": "True"}]}}
    cluster.kubectl("patch", "pod", pod, "--subresource=status", "--patch", json.dumps(status))


def operate(cluster):
    """Keep the PDB `db` at zero, unless one of its pods is on a cordoned Node, as Longhorn does."""
    nodes = objects(cluster, "nodes")
    cordoned = {name for name, node in nodes.items() if node["spec"].get("unschedulable")}
    is_wanted = any(
        one["spec"].get("nodeName") in cordoned for one in objects(cluster, "pods").values()
    )
    change = {"spec": {"maxUnavailable": int(is_wanted)}}
    cluster.kubectl("patch", "pdb", "db", "--patch", json.dumps(change))
