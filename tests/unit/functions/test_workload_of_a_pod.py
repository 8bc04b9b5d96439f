"""A pod's workload is its top controller, as people name it."""

import pytest

from functions.domain.objects.resources import Pod
from functions.domain.objects.workload import Workload, workload_of

HASH = {"pod-template-hash": "5d9c"}


@pytest.mark.parametrize(
    ("kind", "name", "labels", "expected", "is_replicated"),
    [
        ("ReplicaSet", "web-5d9c", HASH, ("web", "Deployment"), True),
        ("ReplicaSet", "web-7f", {"rollouts-pod-template-hash": "7f"}, ("web", "Rollout"), True),
        ("ReplicaSet", "web", HASH, ("web", "ReplicaSet"), True),
        ("StatefulSet", "db-5d9c", HASH, ("db-5d9c", "StatefulSet"), True),
        ("Job", "backup-29012345", {}, ("backup-29012345", "Job"), False),
        ("DaemonSet", "logs", {}, ("logs", "DaemonSet"), False),
        ("", "", {}, ("one", "Pod"), False),
    ],
)
def test_a_pod_belongs_to_its_top_controller(kind, name, labels, expected, is_replicated):
    pod = Pod("shop", "one", "u", False, labels=labels, controller_kind=kind, controller_name=name)

    assert workload_of(pod) == Workload("shop", *expected)
    assert workload_of(pod).is_replicated is is_replicated


def test_a_static_pod_does_not_belong_to_its_node():
    pod = Pod("kube-system", "etcd", "u", False, is_static=True, controller_kind="Node")

    assert str(workload_of(pod)) == "kube-system/etcd"
