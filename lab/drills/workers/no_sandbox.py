"""A drill in which pods cannot start on Ready workers, for many reasons at once.

Only one of the four workers is at fault itself. The drill has the default wait of ten minutes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.stolen_token import run_in
from lab.drills.workers.unhealthy import REBOOT, forget_tries, judge_repair_steps
from lab.machines.files import POD_NETWORK_FILE
from regrow.checks.findings import Finding, before_kill, judge_none
from regrow.checks.news import steps_of

NAMESPACE = "sandboxes"
_ALERT_WITHIN_S = 14 * 60
_IMAGE = "registry.k8s.io/pause:3.10.2"
_LEASES = "/var/lib/cni"
# The plugin can then neither take nor release an address. A reboot removes the mount.
_BREAK = f"""
import ctypes
assert ctypes.CDLL(None).mount(b"none", b"{_LEASES}", b"tmpfs", 1, None) == 0
"""
_MEND = f"import ctypes; assert ctypes.CDLL(None).umount2(b'{_LEASES}', 2) == 0"
_EXHAUST = f"""
import json, pathlib
file = pathlib.Path("/{POD_NETWORK_FILE}")
network = json.loads(file.read_text())
taken = next(pathlib.Path("{_LEASES}/networks/pods").glob("[0-9]*")).name
network["plugins"][0]["ipam"]["ranges"][0][0].update(rangeStart=taken, rangeEnd=taken)
file.write_text(json.dumps(network))
"""
_OTHER_CAUSES: Mapping[str, dict[str, Any]] = {
    "secret": {"volumes": [{"name": "v", "secret": {"secretName": "missing"}}]},
    "volume": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "nowhere"}}]},
    "handler": {"runtimeClassName": "missing"},
}


def break_network_plugins(drill: DrillContext) -> DrillResult:
    """Break the plugin on all workers for ten minutes, and then mend it on all but one."""
    cluster = drill.cluster
    faulty, mended, exhausted, innocent = workers = sorted(cluster.members()[0])[:4]
    forget_tries(cluster)
    drill.news.about(before_kill(drill.witness, faulty))
    drill.timeline.begin()
    _cause_faults(cluster, faulty, mended, exhausted, innocent)
    drill.show(f"no pod starts anywhere; {exhausted} has no free addresses")
    boots = {one: drill.witness.nodes[one].boot_id for one in workers}

    def alerted(machine: str, *words: str) -> bool:
        alerts = drill.alerts.heard(machine, name="node-condition")
        return any(all(map(alert.says, words)) for alert in alerts)

    def untouched(promise: str, *machines: str) -> Finding:
        nodes = drill.witness.nodes
        touched = [one for one in machines if one not in nodes or not nodes[one].untouched]
        touched += [one for one in machines if one in nodes and nodes[one].boot_id != boots[one]]
        return judge_none(promise, touched)

    findings = [
        drill.expect(
            "while all Nodes fail, an alert has the kubelet's reason",
            lambda: alerted(faulty, "read-only file system", "no pod was seen to start"),
            within_s=_ALERT_WITHIN_S,
        ),
        drill.expect(
            "an alert names the lack of addresses",
            lambda: alerted(exhausted, "no free addresses"),
            within_s=90,
        ),
        untouched("a plugin that is broken on all Nodes causes no repair", *workers),
    ]
    for machine in (mended, innocent):
        run_in(cluster, machine, "python3", "-c", _MEND)
    drill.show(f"the plugin works again, except on {faulty}")
    findings += [
        drill.expect(
            "the pods of the faulty worker run elsewhere",
            lambda: _ready_on(cluster, "faulty") - {faulty} != set(),
            within_s=drill.healed_within_s,
        ),
        drill.expect(
            "it was rebooted and uncordoned",
            lambda: (
                (node := drill.witness.nodes[faulty]).boot_id != boots[faulty] and node.untouched
            ),
            within_s=drill.healed_within_s,
        ),
        judge_repair_steps(steps_of(drill.news.histories[faulty]), (REBOOT,)),
    ]
    _apply(cluster, *_deployments("after", {"nodeName": faulty}))
    findings += [
        drill.expect(
            "pods start on it again", lambda: bool(_ready_on(cluster, "after")), within_s=60
        ),
        untouched("no other worker was repaired", mended, exhausted, innocent),
        judge_none(
            "no alert blames the worker of the missing Secret, image, volume and handler",
            [alert.subject for alert in drill.alerts.heard(innocent)],
        ),
    ]
    return DrillResult(faulty, tuple(findings))


def _cause_faults(
    cluster: Cluster, faulty: str, mended: str, exhausted: str, innocent: str
) -> None:
    for machine in (exhausted, innocent):
        cluster.kubectl("taint", "node", machine, "drill=only-its-own-pods:NoSchedule")
    on_innocent = {"nodeName": innocent}
    _apply(cluster, *_surroundings(), *_deployments("image", on_innocent, "example.org/missing"))
    wait_for(
        "the sandboxes of the pods with a bad image",
        lambda: sum(bool(pod["status"].get("podIP")) for pod in _pods(cluster, "image")) == 2,
    )
    for machine in (faulty, mended, innocent):
        run_in(cluster, machine, "python3", "-c", _BREAK)
    run_in(cluster, exhausted, "python3", "-c", _EXHAUST)
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [faulty]}]}
    preferred = [{"weight": 100, "preference": term}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    _apply(
        cluster,
        *_deployments("faulty", {"affinity": affinity}),
        *_deployments("mended", {"nodeName": mended}),
        *_deployments("exhausted", {"nodeName": exhausted}),
        *(
            one
            for name, spec in _OTHER_CAUSES.items()
            for one in _deployments(name, spec | on_innocent)
        ),
    )


def _surroundings() -> Iterator[dict[str, Any]]:
    """Yield a RuntimeClass without a handler, and a volume without a driver."""
    size = {"storage": "1Gi"}
    bound = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    yield _object("v1", "Namespace", NAMESPACE)
    yield _object("node.k8s.io/v1", "RuntimeClass", "missing", handler="missing")
    csi = {"driver": "missing.example.org", "volumeHandle": "nowhere"}
    yield _object("v1", "PersistentVolume", "nowhere", spec=bound | {"capacity": size, "csi": csi})
    claim = bound | {"volumeName": "nowhere", "resources": {"requests": size}}
    yield _object("v1", "PersistentVolumeClaim", "nowhere", spec=claim)


def _deployments(cause: str, spec: dict[str, Any], image: str = _IMAGE) -> Iterator[dict[str, Any]]:
    """Yield two Deployments, because the pods of one owner would never count."""
    container: dict[str, Any] = {"name": "c", "image": image, "imagePullPolicy": "Never"}
    container["command"] = ["/usr/local/bin/pause"]
    if "volumes" in spec:
        container["volumeMounts"] = [{"name": "v", "mountPath": "/v"}]
    pod = {"automountServiceAccountToken": False, "terminationGracePeriodSeconds": 1, **spec}
    for name in (f"{cause}-a", f"{cause}-b"):
        labels = {"cause": cause, "name": name}
        template = {"metadata": {"labels": labels}, "spec": pod | {"containers": [container]}}
        deployment = {"selector": {"matchLabels": labels}, "template": template}
        yield _object("apps/v1", "Deployment", name, spec=deployment)


def _object(version: str, kind: str, name: str, **fields: object) -> dict[str, Any]:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def _apply(cluster: Cluster, *objects: dict[str, Any]) -> None:
    manifest = cluster.world.place.directory / "sandboxes.json"
    manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    cluster.kubectl("apply", "--namespace", NAMESPACE, "-f", str(manifest))


def _pods(cluster: Cluster, cause: str) -> list[dict[str, Any]]:
    listing = cluster.kubectl("get", "pods", "-n", NAMESPACE, "-l", f"cause={cause}", "-o", "json")
    return list(json.loads(listing)["items"])


def _ready_on(cluster: Cluster, cause: str) -> set[str]:
    """Return the Nodes of the two pods, or none until both run."""
    running = [pod for pod in _pods(cluster, cause) if pod["status"]["phase"] == "Running"]
    return {pod["spec"]["nodeName"] for pod in running} if len(running) == 2 else set()
