"""Compare how fast kubectl and Regrow drain a full Node of the same API server.

The Node is only an API object. No kubelet runs its pods, and the pods have no grace period. So the
API server deletes them as soon as they are evicted. Only the work of the drain itself takes time.
"""

from __future__ import annotations

import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from kubernetes import client, config

from functions.clients.kubernetes import KubernetesClient
from functions.clients.parameters import read_credentials
from functions.domain.objects.requests import ReconcileRequest
from functions.reconcile.instance_pass import run_pass
from lab.cluster import Cluster, wait_for
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS, group, instance, member
from tests.model.fakes import outside_of
from tests.model.world import World
from tools.bench import Figures, Say

PODS = 110
"""The kubelet's default limit of pods."""
NAMESPACE = "bench-drain"
KUBECTL = ("kubectl", "drain", ONE, "--ignore-daemonsets", "--delete-emptydir-data", "--force")
METHOD = (
    f"{PODS} pods of no owner, Running and Ready, no grace period, no disruption budgets, on a "
    "Node without a kubelet. kubectl: the whole command. Regrow: its two warm passes in process "
    "(run_pass with the real Kubernetes edge, AWS and the table in memory): the first cordons, "
    "the second evicts. Each ends with no pod left. Pairs in alternating order, after one that "
    "is not counted."
)
"""The description of the measurement, which is stored with its figures."""


def drain(cluster: Cluster, rounds: int, say: Say) -> Figures:
    """Return the seconds of each of the `rounds` pairs of drains, and their medians.

    Each pair is one drain by kubectl and one by Regrow, in alternating order. An extra first pair
    warms both up and is not counted.

    `median_s` and `runs_s` have the keys `kubectl` and `regrow`. `times_faster` is kubectl's median
    divided by Regrow's median.
    """
    api = config.new_client_from_config(str(cluster.kubeconfig))
    core = client.CoreV1Api(api)
    parameter = f"/regrow/{cluster.name}/kubeconfig/remediate"
    kubernetes = KubernetesClient(lambda: read_credentials(cluster.client("ssm"), parameter))
    drains = {"kubectl": lambda: by_kubectl(cluster), "regrow": lambda: by_regrow(kubernetes)}
    runs_s: dict[str, list[float]] = {name: [] for name in drains}
    with _namespace(core):
        for number in range(rounds + 1):
            is_counted = number > 0
            is_regrow_first = number % 2 == 1
            for name in sorted(drains, reverse=is_regrow_first):
                duration_s = _drain_node(core, kubernetes, drains[name])
                note = "" if is_counted else ", not counted"
                say(f"round {number} of {rounds}: {name} {duration_s} s{note}")
                if is_counted:
                    runs_s[name].append(duration_s)
    medians_s = {}
    for name, runs in runs_s.items():
        median_s = statistics.median(runs)
        medians_s[name] = round(median_s, 3)
    ratio = medians_s["kubectl"] / medians_s["regrow"]
    faster = round(ratio, 1)
    return {
        "pods": PODS,
        "median_s": medians_s,
        "times_faster": faster,
        "runs_s": runs_s,
        "method": METHOD,
    }


def by_kubectl(cluster: Cluster) -> None:
    """Drain the Node with `kubectl drain`."""
    subprocess.run(KUBECTL, env=cluster.environment, check=True, capture_output=True)


def by_regrow(kubernetes: KubernetesClient) -> None:
    """Drain the Node with Regrow's passes, which run in this process.

    Only Kubernetes is real. AWS and the table are the fakes of the unit tests, in which the machine
    waits in its termination hook. The passes run until no further pass is queued.
    """
    leaving = group(member(ONE, "Terminating:Wait"))
    world = World(now=NOW, instances={ONE: instance()}, groups={WORKERS: leaving})
    ports = replace(outside_of(world), kubernetes=kubernetes)
    world.passes.append(ReconcileRequest(ONE, "bench"))
    while world.passes:
        request = world.passes.pop()
        run_pass(request, ports, SETTINGS, lambda: datetime.now(UTC))


def _drain_node(core: Any, kubernetes: KubernetesClient, drain: Callable[[], None]) -> float:
    """Make a full Node, drain it, and return the seconds that the drain took.

    Raises RuntimeError if a pod is left, because an incomplete drain would look fast.
    """
    with _full_node(core):
        started = time.monotonic()
        drain()
        duration_s = time.monotonic() - started
        if remaining := kubernetes.pods_on(ONE):
            pods_left = len(remaining)
            raise RuntimeError(f"{pods_left} of {PODS} pods are left: the drain failed")
    return round(duration_s, 3)


@contextmanager
def _namespace(core: Any) -> Iterator[None]:
    """Keep the pods' namespace while the block runs. The block begins when it accepts pods."""
    core.create_namespace({"metadata": {"name": NAMESPACE}})
    try:
        wait_for(
            "the namespace's default account, without which no pod is let in",
            lambda: bool(core.list_namespaced_service_account(NAMESPACE).items),
            within_s=30,
        )
        yield
    finally:
        core.delete_namespace(NAMESPACE)


@contextmanager
def _full_node(core: Any) -> Iterator[None]:
    """Keep a Node with `PODS` running pods while the block runs.

    The Node has the name and the address of the fake instance in `by_regrow`.
    """
    core.create_node({"metadata": {"name": ONE}})
    try:
        address = instance().address
        addresses = [{"type": "InternalIP", "address": address}]
        core.patch_node_status(ONE, {"status": {"addresses": addresses}})
        names = [f"pod-{number}" for number in range(PODS)]
        with ThreadPoolExecutor(max_workers=4) as pool:
            run_pod = partial(_run_pod, core)
            list(pool.map(run_pod, names))
        # Give the controllers time to process the new pods, so that they do not slow the drain.
        time.sleep(1)
        yield
    finally:
        core.delete_node(ONE)


def _run_pod(core: Any, name: str) -> None:
    """Create a pod on the Node, and mark it Running and Ready, because no kubelet does that."""
    spec = {
        "nodeName": ONE,
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "one", "image": "registry.k8s.io/pause:3.10.2"}],
        "automountServiceAccountToken": False,
        "tolerations": [{"operator": "Exists"}],
    }
    pod = {"metadata": {"name": name}, "spec": spec}
    core.create_namespaced_pod(NAMESPACE, pod)
    condition = {"type": "Ready", "status": "True"}
    ready = {"phase": "Running", "conditions": [condition]}
    core.patch_namespaced_pod_status(name, NAMESPACE, {"status": ready})
