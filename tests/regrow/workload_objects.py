"""Make Nodes, pods, volumes and PDBs as the API server lists them."""

from itertools import count

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_NUMBERS = count()


def node(name, *, cpu="2", ready=True, labels=None, annotations=None, **spec):
    """The first letter of its name is its zone."""
    metadata = {
        "name": name,
        "uid": name,
        "resourceVersion": "1",
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "labels": {HOST: name, ZONE: name[0], **(labels or {})},
        "annotations": annotations or {},
    }
    conditions = [{"type": "Ready", "status": str(ready)}]
    allocatable = {"cpu": cpu, "memory": "8Gi", "pods": "110"}
    status = {"conditions": conditions, "allocatable": allocatable}
    return {"metadata": metadata, "spec": spec, "status": status}


def pod(workload, on, *, kind="Deployment", cpu="100m", claim=None, ready=True, **spec):
    """`workload` is NAME or NAMESPACE/NAME. `spec` may also have annotations, labels and ports."""
    namespace, _, app = workload.rpartition("/")
    name = app if kind == "Pod" else f"{app}-{next(_NUMBERS)}"
    metadata = {
        "name": name,
        "namespace": namespace or "shop",
        "uid": f"uid-{name}",
        "labels": {"app": app, **spec.pop("labels", {})},
        "annotations": spec.pop("annotations", {}),
    }
    if kind == "Deployment":
        kind, app, metadata["labels"]["pod-template-hash"] = "ReplicaSet", f"{app}-5d9", "5d9"
    if kind != "Pod":
        metadata["ownerReferences"] = [{"kind": kind, "name": app, "uid": app, "controller": True}]
    ports = [{"hostPort": port} for port in spec.pop("ports", ())]
    container = {"name": "c", "resources": {"requests": {"cpu": cpu}}, "ports": ports}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}] if claim else []
    spec = {"nodeName": on, "containers": [container], "volumes": volumes, **spec}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    return {"metadata": metadata, "spec": spec, "status": status}


def replicas(workload, nodes, **options):
    return [pod(workload, name, **options) for name in nodes.split()]


def static_pod(component, on, **options):
    mirror = {"annotations": {"kubernetes.io/config.mirror": "1"}}
    labels = {"component": component}
    return pod(f"kube-system/{component}", on, kind="Node", labels=labels, **mirror, **options)


def apart(app, key):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {"podAntiAffinity": {REQUIRED: [term]}}}


def spread(app, key=ZONE, **further):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    rule = term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"} | further
    return {"topologySpreadConstraints": [rule]}


def volume(claim, key, *values):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}
    spec = {
        "claimRef": {"namespace": "shop", "name": claim},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    return {"metadata": {"name": claim}, "spec": spec, "status": {"phase": "Bound"}}


def budget(name, app, *, pods=2, wanted=1, allowed=1):
    status = {"expectedPods": pods, "desiredHealthy": wanted, "disruptionsAllowed": allowed}
    spec = {"selector": {"matchLabels": {"app": app}}}
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": spec, "status": status}
