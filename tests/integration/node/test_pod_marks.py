"""A real API server lets the functions mark pods and take their marks back, and nothing else."""

import time
from datetime import UTC, datetime
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from kubernetes import client
from kubernetes.dynamic import DynamicClient

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from functions.domain.machine.pod_marks import Sibling
from regrow.existing.cluster_objects import object_changes, objects_to_mark, objects_to_observe

NOW = datetime.now(UTC)
MARK = {"type": "Ready", "status": "False", "reason": "RegrowHostSilent"}
READY = {"type": "Ready", "status": "True", "reason": None}
NUMBERS = count()


@pytest.fixture(scope="module")
def cluster(new_plane):
    objects = [*objects_to_observe(on_eks=False), *objects_to_mark(on_eks=False)]
    connected: Any = SimpleNamespace(objects=DynamicClient(new_plane.admin))
    for change in object_changes(connected, objects):
        change.make(print)
    admin = client.CoreV1Api(new_plane.admin)
    admin.create_namespaced_service_account("regrow", {"metadata": {"name": "pods"}})
    token = admin.create_namespaced_service_account_token("remediate", "regrow", {"spec": {}})
    authority = (new_plane.authority.folder / "ca.crt").read_bytes()
    identity = Credentials(new_plane.server, authority, b"", b"", token=token.status.token)
    found = SimpleNamespace(
        admin=admin,
        function=client.CoreV1Api(new_plane.with_token(token.status.token)),
        kubernetes=KubernetesClient(lambda: identity),
    )
    # The API server needs a moment to load a new policy.
    deadline = time.monotonic() + 30
    while "ValidatingAdmissionPolicy" not in refusal(found, add_pod(found), {"podIP": "10.0.0.9"}):
        assert time.monotonic() < deadline
        time.sleep(0.2)
    return found


def add_pod(cluster, *, node=None, owner="web", gate="True", ready=READY, **labels):
    name = f"pod-{next(NUMBERS)}"
    reference = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner}
    pod = {
        "metadata": {
            "name": name,
            "labels": {"pod-template-hash": "abc", **labels},
            "ownerReferences": [reference | {"controller": True}],
        },
        "spec": {
            "nodeName": node or name,
            "serviceAccountName": "pods",
            "containers": [{"name": "web", "image": "web"}],
            "readinessGates": [{"conditionType": "example.com/gate"}],
        },
    }
    conditions = [
        {"type": "example.com/gate", "status": gate},
        ready,
        {"type": "ContainersReady", "status": "True"},
    ]
    status = {"phase": "Running", "podIP": "10.0.0.1", "conditions": conditions}
    cluster.admin.create_namespaced_pod("regrow", pod)
    cluster.admin.patch_namespaced_pod_status(name, "regrow", {"status": status})
    return name


def refusal(cluster, name, status, **more):
    try:
        cluster.function.patch_namespaced_pod_status(name, "regrow", {"status": status, **more})
    except client.ApiException as error:
        return error.body
    return ""


def test_a_mark_is_set_and_taken_back_but_not_on_a_pod_that_has_changed(cluster):
    name, kubernetes = add_pod(cluster), cluster.kubernetes
    kubernetes.set_pods_ready(kubernetes.pods_on(name), ready=False, at=NOW)
    (marked,) = kubernetes.pods_on(name)
    assert (marked.ready, marked.is_marked, marked.containers_ready) == (False, True, True)
    cluster.admin.patch_namespaced_pod_status(name, "regrow", {"status": {"message": "news"}})
    kubernetes.set_pods_ready([marked], ready=True, at=NOW)
    assert kubernetes.pods_on(name)[0].is_marked
    kubernetes.set_pods_ready(kubernetes.pods_on(name), ready=True, at=NOW)
    (pod,) = kubernetes.pods_on(name)
    assert (pod.ready, pod.is_marked) == (True, False)


@pytest.mark.parametrize(
    ("status", "metadata"),
    [
        ({"podIP": "10.0.0.9", "podIPs": None}, {}),
        ({"phase": "Failed"}, {}),
        ({"phase": None}, {}),
        ({"message": "new"}, {}),
        ({"conditions": [MARK | {"reason": "Other"}]}, {}),
        ({"conditions": [MARK, {"type": "ContainersReady", "status": "False"}]}, {}),
        ({"conditions": [MARK, {"type": "DisruptionTarget", "status": "True"}]}, {}),
        ({"conditions": [{"type": "Ready", "$patch": "delete"}]}, {}),
        ({}, {"labels": {"app": "other"}}),
        ({}, {"labels": None}),
        ({}, {"annotations": {"new": "text"}}),
        ({}, {"finalizers": ["example.com/stay"]}),
    ],
)
def test_any_other_change_is_refused(cluster, status, metadata):
    name, mark = add_pod(cluster), {"conditions": [MARK]}
    assert "regrow-mark-pods" in refusal(cluster, name, mark | status, metadata=metadata)
    assert not refusal(cluster, name, mark)


@pytest.mark.parametrize(
    ("reason", "gate", "is_allowed"),
    [
        ("RegrowHostSilent", "True", True),
        ("RegrowHostSilent", "False", False),
        ("x", "True", False),
    ],
)
def test_only_an_own_mark_is_taken_back_and_only_if_the_pod_is_ready_otherwise(
    cluster, reason, gate, is_allowed
):
    name = add_pod(cluster, gate=gate, ready=MARK | {"reason": reason})
    (pod,) = cluster.kubernetes.pods_on(name)
    assert (pod.is_marked and pod.containers_ready) is is_allowed
    assert bool(refusal(cluster, name, {"conditions": [READY]})) is not is_allowed


def test_only_a_ready_pod_of_the_same_owner_on_an_answering_host_counts(cluster):
    for owner in ("spread", "silent", "unready", "alone"):
        add_pod(cluster, node="dead", owner=owner)
    add_pod(cluster, node="dead-too", owner="silent")
    add_pod(cluster, node="alive", owner="unready", ready=MARK)
    add_pod(cluster, node="alive", owner="spread")
    assert owners_with_sibling(cluster, "dead", "dead-too") == {"spread"}


def test_a_sibling_needs_the_labels_of_the_pod_and_may_have_more(cluster):
    add_pod(cluster, node="gone", owner="leader", role="leader")
    add_pod(cluster, node="alive", owner="leader", role="follower")
    add_pod(cluster, node="gone", owner="follower", role="follower", empty="")
    add_pod(cluster, node="alive", owner="follower", role="follower", empty="", more="yes")
    assert owners_with_sibling(cluster, "gone") == {"follower"}


def test_a_drain_sees_siblings_that_are_not_ready_yet_but_none_on_its_own_node(cluster):
    add_pod(cluster, node="drained", owner="moving")
    add_pod(cluster, node="alive", owner="moving", ready=MARK)
    add_pod(cluster, node="drained", owner="only-here")
    pods = cluster.kubernetes.pods_on("drained")
    siblings = {Sibling.of(pod, has_two_witnesses=True) for pod in pods}
    found = cluster.kubernetes.siblings_elsewhere(siblings, "drained")
    assert {owner: [pod.ready for pod in pods] for owner, pods in found.items()} == {
        "moving": [False],
        "only-here": [],
    }


def owners_with_sibling(cluster, node, *also_silent):
    pods = cluster.kubernetes.pods_on(node)
    siblings = {Sibling.of(pod, has_two_witnesses=False) for pod in pods}
    return {one.owner for one in cluster.kubernetes.ready_elsewhere(siblings, {node, *also_silent})}
