"""A client inside the cluster, which calls a Deployment, a StatefulSet and CoreDNS."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from lab.building.services import WEB_IMAGE
from lab.cluster import WORKERS, Cluster, wait_for
from lab.drills.helpers.service_requests import Request, Requests

SERVICES = {"deployment": "shop", "dns": "kube-dns", "statefulset": "store"}
_MANIFEST = Path(__file__).with_name("inside.yaml")
_CLIENT = "caller"
_BACKENDS = ("service=shop", "service=store", "k8s-app=kube-dns")


def start_backends(cluster: Cluster) -> None:
    """CoreDNS leaves the control plane. Its own anti-affinity would also count pods that end."""
    cluster.kubectl("apply", "-f", str(_MANIFEST))
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "labelSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    }
    pods = {"tolerations": None, "affinity": None, "topologySpreadConstraints": [spread]}
    patch = json.dumps({"spec": {"template": {"spec": pods}}})
    cluster.kubectl("patch", "--namespace=kube-system", "deployment/coredns", f"--patch={patch}")


def spread_backends(cluster: Cluster) -> None:
    """Replace the pods of each Service until every worker has a Ready one."""
    row = '{.spec.nodeName} {.status.conditions[?(@.type=="Ready")].status};'
    listing = ("get", "pods", f"--output=jsonpath={{range .items[*]}}{row}{{end}}")

    def is_spread(selector: str) -> bool:
        chosen = ("--all-namespaces", f"--selector={selector}")
        pods = [one.partition(" ") for one in cluster.kubectl(*listing, *chosen).split(";")[:-1]]
        if not pods or any(ready != "True" for _, _, ready in pods):
            return False
        if len({node for node, _, _ in pods}) < WORKERS:
            cluster.kubectl("delete", "pods", *chosen, "--grace-period=1")
            return False
        return True

    wait_for("pods on all workers", lambda: all(map(is_spread, _BACKENDS)), every_s=2)


@contextmanager
def calling(cluster: Cluster, node: str) -> Iterator[None]:
    """Run the client on this Node. The block begins when its pod is Ready."""
    placed = json.dumps({"spec": {"nodeName": node}})
    options = (f"--image={WEB_IMAGE}", "--image-pull-policy=Never", f"--overrides={placed}")
    cluster.kubectl("run", _CLIENT, *options, "--", "call", *SERVICES.values())
    try:
        cluster.kubectl("wait", f"pod/{_CLIENT}", "--for=condition=Ready", "--timeout=120s")
        yield
    finally:
        cluster.kubectl("delete", "pod", _CLIENT, "--grace-period=1")


def requests_of(cluster: Cluster) -> dict[str, Requests]:
    """Return the client's requests that have ended, by the keys of `SERVICES`."""
    found = {service: Requests() for service in SERVICES.values()}
    for line in cluster.kubectl("logs", _CLIENT).splitlines():
        service, *rest = line.split(" ", 3)
        # A client that cannot resolve the Services' names says so, and starts again.
        if service in found:
            sent_ms, outcome, detail = rest
            at = datetime.fromtimestamp(int(sent_ms) / 1000, UTC)
            is_answer = outcome == "answered"
            found[service].sent.append(
                Request(at, detail) if is_answer else Request(at, error=detail)
            )
    return {name: found[service] for name, service in SERVICES.items()}
