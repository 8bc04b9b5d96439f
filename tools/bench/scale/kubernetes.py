"""The answers of an API server whose Nodes each have 30 pods and a volume, all of real size."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    NOTICE_ANNOTATION,
)
from lab.drills.helpers.csrs import certificate, client_csr
from tools.bench.scale.incidents import REPLICAS, STORM_NAMESPACE
from tools.bench.scale.scenes import (
    BORN,
    CONTROL_PLANES,
    MAINTENANCE,
    NOW,
    SCENES,
    SUBJECT,
    ZONES,
    address,
    group_of,
    machine,
    number_of,
    uid,
)

_PODS_EACH, _MOST_PODS = 30, 110
# The containers of objects/pod.json request so many thousandths of a CPU.
_CPU_OF_POD = 50
_HOST, _ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"


@cache
def _template(name: str) -> str:
    return (Path(__file__).with_name("objects") / name).read_text()


def filled(name: str, number: int, **more: str) -> str:
    """Return a file of objects/ for this machine. `@ID` there stands for the value `ID`."""
    text, zone = _template(name), ZONES[number % len(ZONES)]
    usual = {"ID": machine(number), "IP": address(number), "ZONE": zone, "UID": uid(1, number)}
    for key, value in (usual | {"GROUP": group_of(number), "CPU": "8"} | more).items():
        text = text.replace(f"@{key}", value)
    if number in CONTROL_PLANES:
        text = text.replace("<value>worker<", "<value>control-plane<")
        text = text.replace('"example.com/pool"', f'"{CONTROL_PLANE_LABEL}"')
    return text


def version_at(seconds_ago: int) -> int:
    return 900_000_000 - 1000 * seconds_ago


def stamp(at: datetime) -> str:
    return f"{at:%FT%TZ}"


@cache
def client_certificate(number: int) -> tuple[str, str, str]:
    """Return a kubelet's request, its certificate, and the hash of its key."""
    key, name = ec.generate_private_key(ec.SECP256R1()), machine(number)
    public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    issued = certificate(name, key=key, begins=BORN)
    return client_csr(name, key=key), issued, sha256(public).hexdigest()


def _object(name: str, its_uid: str, version: int, **parts: dict[str, object]) -> str:
    fields: dict[str, object] = {
        f"f:{key}": {f"f:{one}": {} for one in part} for key, part in parts.items()
    }
    managed = {"manager": "kubelet", "operation": "Update", "time": stamp(NOW), "fieldsV1": fields}
    metadata = {
        "name": name,
        "uid": its_uid,
        "resourceVersion": str(version),
        "creationTimestamp": stamp(NOW),
        "managedFields": [managed],
    }
    return json.dumps({"metadata": metadata, **parts})


class ApiServer:
    def __init__(self, scene: str, size: int) -> None:
        self._scene, self._size = scene, size
        self._silent, self._silent_s = SCENES[scene].silent(size), SCENES[scene].silent_s
        self._control_planes, self._subjects = SCENES[scene].control_planes, SCENES[scene].subjects
        self._room = SCENES[scene].room

    def answer(self, method: str, url: str) -> tuple[str, str]:
        """Return the name of the call, and its answer."""
        query = dict(parse_qsl(urlsplit(url).query))
        *_, kind, name = urlsplit(url).path.rstrip("/").split("/")
        workers = range(self._size)
        volumes = self._size * (4 if self._scene == "gate-volumes" else 1)
        lists: dict[str, tuple[Sequence[int], Callable[[int], str]]] = {
            "nodes": ((*workers, *self._control_planes), self._node),
            "leases": ((*workers, *self._control_planes), self._lease),
            "volumeattachments": (workers, self._attachment),
            "persistentvolumes": (range(volumes), self._volume),
            "certificatesigningrequests": (range(self._size // 10), self._request),
        }
        if method != "GET":
            what = name if name in ("events", "status", "eviction") else kind
            return f"{method} {what}", '{"metadata":{}}'
        if name == "version":
            return "version", '{"gitVersion":"v1.36.3"}'
        if kind in lists:
            if self._scene == "waiting" and name == machine(SUBJECT):
                return "not found", json.dumps(
                    {"kind": "Status", "reason": "NotFound", "details": {"name": name}}
                )
            return f"get {kind}", lists[kind][1](number_of(name))
        numbers, make = lists.get(name, ((), str))
        if (selector := query.get("fieldSelector", "")).startswith("spec.nodeName="):
            host = number_of(selector.partition("=")[2])
            is_crowded = self._room is not None and host in self._subjects
            numbers = range(_MOST_PODS if is_crowded else _PODS_EACH)
            make = partial(_pod if self._room is None else _pod_with_needs, host)
        elif pair := re.fullmatch(r"pair in \((\d+)-(\d+)\)", query.get("labelSelector", "")):
            numbers = (2 * int(pair[1]), 2 * int(pair[1]) + 1)
            make = partial(_pod_with_needs, owner=int(pair[2]))
        elif self._scene == "sweep-conditions" and selector == "status.phase=Pending":
            numbers, make = range(2 * min(250, self._size)), _pod_without_sandbox
        elif self._scene == "sweep-conditions" and selector.startswith("regarding.uid="):
            numbers, make = range(10), _sandbox_warning
        elif name == "pods" and kind == STORM_NAMESPACE:
            workload = int(query["labelSelector"].rpartition("=")[2])
            numbers, make = range(REPLICAS), partial(_pod_in_storm, workload)
        elif name == "pods" and kind == "shop":
            owner = int(query["labelSelector"].rpartition("=")[2])
            numbers, make = workers, lambda host: _pod(host, owner)
        elif name == "pods" and kind == "kube-system":
            numbers, make = self._control_planes, _static_pods
        elif query.get("labelSelector") == CONTROL_PLANE_LABEL:
            numbers = self._control_planes
        first, count = int(query.get("continue", 0)), len(numbers)
        end = min(count, first + int(query.get("limit", count)))
        metadata = json.dumps({"continue": str(end)} if end < count else {})
        items = ",".join(map(make, numbers[first:end]))
        return f"list {name}", f'{{"metadata":{metadata},"items":[{items}]}}'

    def _node(self, number: int) -> str:
        if number in self._silent and self._silent_s > 50:
            since = NOW - timedelta(seconds=self._silent_s - 50)
            return filled("node.json", number, READY="Unknown", SINCE=stamp(since))
        cpu = "8"
        if self._room is not None and number not in self._subjects:
            cpu = f"{(_PODS_EACH + self._room) * _CPU_OF_POD}m"
        node = filled("node.json", number, READY="True", SINCE=stamp(BORN), CPU=cpu)
        if number == SUBJECT and self._scene.startswith("maintenance"):
            return _before_maintenance(node)
        if number == SUBJECT and self._scene.startswith("serving"):
            return _with_condition(node, type="KernelDeadlock")
        if self._scene != "sweep-conditions":
            return node
        drift = {"type": "ConfigurationDrift", "reason": "Sysctl", "message": "ip_forward is 0"}
        return _with_condition(node, **drift)

    def _lease(self, number: int) -> str:
        age_s = self._silent_s if number in self._silent else 0
        spec: dict[str, object] = {
            "holderIdentity": machine(number),
            "leaseDurationSeconds": 40,
            "renewTime": (NOW - timedelta(seconds=age_s)).isoformat(),
        }
        return _object(machine(number), uid(5, number), version_at(age_s), spec=spec)

    def _host_of_volume(self, number: int) -> int:
        """Keep the subjects free of volumes, so that nothing holds them."""
        return 0 if number in self._subjects else number

    def _attachment(self, number: int) -> str:
        spec: dict[str, object] = {
            "attacher": "ebs.csi.aws.com",
            "nodeName": machine(self._host_of_volume(number)),
            "source": {"persistentVolumeName": f"pvc-{uid(6, number)}"},
        }
        return _object(
            f"csi-{number:064x}", uid(6, number), 1, spec=spec, status={"attached": True}
        )

    def _volume(self, number: int) -> str:
        """Return a local volume, because those cost the gate most. A drain needs a zonal one."""
        labels: dict[str, str] = {_HOST: machine(self._host_of_volume(number))}
        zone = {_ZONE: ZONES[number % len(ZONES)]}
        if self._scene == "gate-volumes":
            labels = {"example.com/pool": "general", **zone}
        elif self._scene == "renewal" or self._room is not None:
            labels = zone
        term = [{"key": key, "operator": "In", "values": [one]} for key, one in labels.items()]
        spec: dict[str, object] = {
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": "shop", "name": f"data-{number}", "uid": uid(7, number)},
            "local": {"path": "/mnt/disks/nvme1"},
            "storageClassName": "local",
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": term}]}},
        }
        name = f"pvc-{uid(6, number)}"
        return _object(name, uid(8, number), 1, spec=spec, status={"phase": "Bound"})

    def _request(self, number: int) -> str:
        request, issued, _ = client_certificate(number)
        spec: dict[str, object] = {
            "request": request,
            "usages": ["digital signature", "client auth"],
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "username": f"system:bootstrap:{number:06x}",
            "groups": ["system:bootstrappers", "system:bootstrappers:regrow:worker"],
        }
        approved = {"type": "Approved", "status": "True", "reason": "RegrowInstanceVerified"}
        status: dict[str, object] = {"conditions": [approved], "certificate": issued}
        return _object(f"csr-{number}", uid(3, number), 1, spec=spec, status=status)


def _with_condition(text: str, **condition: str) -> str:
    node = json.loads(text)
    times = {"lastTransitionTime": stamp(BORN), "lastHeartbeatTime": stamp(NOW)}
    node["status"]["conditions"].append({"status": "True", **condition, **times})
    return json.dumps(node)


def _before_maintenance(text: str) -> str:
    """Return the Node as it is when Regrow has cordoned it for its drain."""
    node, since = json.loads(text), stamp(NOW - timedelta(minutes=1))
    marks = dict.fromkeys((CORDONED_ANNOTATION, DRAINING_ANNOTATION), since)
    node["metadata"]["annotations"] |= {NOTICE_ANNOTATION: MAINTENANCE.to_json(), **marks}
    node["spec"]["unschedulable"] = True
    return json.dumps(node)


def _pod_with_needs(host: int, owner: int) -> str:
    """Every tenth pod keeps its one sibling off its Node, or every 30th out of its zone."""
    pod = json.loads(_pod(host, owner))
    spec, pair = pod["spec"], {"pair": f"{host // 2}-{owner}"}
    spec["containers"][0]["resources"]["requests"]["memory"] = f"{32 + owner}Mi"
    if owner % 10 == 0:
        pod["metadata"]["labels"] |= pair
        term = {
            "topologyKey": _HOST if owner % 30 else _ZONE,
            "labelSelector": {"matchLabels": pair},
        }
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        spec["affinity"] = {"podAntiAffinity": required}
    if owner == 1:
        spec["volumes"].append(
            {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{host}"}}
        )
    return json.dumps(pod)


def _pod_without_sandbox(number: int) -> str:
    pod = json.loads(_pod(*divmod(number, 2)))
    pod["metadata"]["creationTimestamp"] = stamp(NOW - timedelta(hours=1))
    pod["status"] = {"phase": "Pending"}
    return json.dumps(pod)


def _pod_in_storm(workload: int, number: int) -> str:
    """The first pod of each workload is Pending."""
    pod = json.loads(_pod(number, workload))
    pod["metadata"]["namespace"] = STORM_NAMESPACE
    pod["metadata"]["ownerReferences"][0]["name"] = f"service-{workload}-{workload}"
    if not number:
        pod["status"] = {"phase": "Pending"}
    return json.dumps(pod)


def _sandbox_warning(number: int) -> str:
    at = stamp(NOW - timedelta(minutes=30 + number))
    note = f'Failed to create pod sandbox: failed to setup network for sandbox "{number:064x}"'
    times = {"deprecatedFirstTimestamp": at, "deprecatedLastTimestamp": at}
    return json.dumps(
        {"type": "Warning", "reason": "FailedCreatePodSandBox", "note": note, **times}
    )


def _static_pods(host: int) -> str:
    pods = []
    for number, component in enumerate(("etcd", "kube-apiserver")):
        pod = json.loads(_pod(host, number))
        pod["metadata"]["labels"] = {"component": component, "tier": "control-plane"}
        pod["metadata"]["annotations"] = {
            "kubernetes.io/config.mirror": "1",
            "kubeadm.kubernetes.io/etcd.advertise-client-urls": f"https://{address(host)}:2379",
        }
        pods.append(json.dumps(pod))
    return ",".join(pods)


def _pod(host: int, owner: int) -> str:
    """Each pod of a Node belongs to another ReplicaSet."""
    return filled("pod.json", host, UID=uid(16 + owner, host), OWNER=str(owner))
