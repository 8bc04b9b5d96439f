"""Test how the real API server answers the eviction requests of a pass."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from kubernetes import client

from functions.clients.kubernetes import KubernetesClient
from functions.domain.objects.resources import CORDONED_ANNOTATION, DRAINING_ANNOTATION, Node, Pod
from functions.errors import ConflictError, RetryableError
from lab.cluster import wait_for
from tests.e2e.pods import (
    NAME,
    NAMESPACE,
    budget,
    edge_of,
    namespaces,
    node_of_no_machine,
    pod_json,
    run,
    with_namespace,
)
from tests.e2e.scene import Scene

AT = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.fixture
def kubernetes(scene: Scene) -> KubernetesClient:
    return edge_of(scene)


@pytest.fixture
def core(scene: Scene) -> Iterator[Any]:
    """Yield the administrator's client, with a Node and a namespace for the test's pods."""
    with node_of_no_machine(scene.core) as core:
        yield core


def test_all_pods_of_a_node_are_evicted_and_missing_pods_are_no_error(
    core: Any, kubernetes: KubernetesClient
) -> None:
    for number in range(20):
        run(core, f"web-{number}")
    pods = kubernetes.pods_on(NAME)
    assert len(pods) == 20
    assert kubernetes.evict(pods) == ()
    assert kubernetes.pods_on(NAME) == ()
    assert kubernetes.evict(pods) == ()


def test_an_evicted_pod_gets_its_grace_period_and_is_listed_as_terminating(
    core: Any, kubernetes: KubernetesClient
) -> None:
    run(core, "graceful", grace_period_s=60)
    (running,) = kubernetes.pods_on(NAME)
    assert (running.is_terminating, running.deletion_deadline) == (False, None)
    asked_at = datetime.now(UTC)
    assert kubernetes.evict([running]) == ()
    (ending,) = kubernetes.pods_on(NAME)
    assert (ending.uid, ending.is_terminating) == (running.uid, True)
    assert ending.deletion_deadline is not None
    assert ending.deletion_deadline - asked_at > timedelta(seconds=58), "its grace is in it"
    assert kubernetes.evict([ending]) == ()


def test_a_new_pod_with_the_name_of_an_old_one_is_not_evicted(
    core: Any, kubernetes: KubernetesClient
) -> None:
    run(core, "web-0")
    (meant,) = kubernetes.pods_on(NAME)
    core.delete_namespaced_pod("web-0", NAMESPACE, grace_period_seconds=0)
    run(core, "web-0")
    assert kubernetes.evict([meant]) == ()
    (there,) = kubernetes.pods_on(NAME)
    assert there.uid != meant.uid
    assert not there.is_terminating


def test_a_new_pending_pod_with_the_name_of_an_old_one_is_not_evicted(
    core: Any, kubernetes: KubernetesClient
) -> None:
    """The API server is slow to refuse this eviction.

    It first compares the UID of a pending pod twenty times, half a second apart.
    """
    run(core, "web-0")
    run(core, "web-1")
    meant = kubernetes.pods_on(NAME)
    core.delete_namespaced_pod("web-0", NAMESPACE, grace_period_seconds=0)
    core.create_namespaced_pod(NAMESPACE, pod_json("web-0"))
    with pytest.raises(RetryableError, match=f"evict Pod {NAMESPACE}/web-0"):
        kubernetes.evict(meant)
    (there,) = kubernetes.pods_on(NAME)
    assert there.name == "web-0"
    assert not there.is_terminating


def test_a_pod_that_a_budget_protects_stays_with_its_reason_and_others_are_evicted(
    core: Any, kubernetes: KubernetesClient
) -> None:
    for name in ("held-0", "held-1"):
        run(core, name, app="held")
    run(core, "free")
    budget(core, "keep-two", "held", min_available=2)
    blocked = kubernetes.evict(kubernetes.pods_on(NAME))
    assert {one.pod.name: one.reason for one in blocked} == dict.fromkeys(
        ("held-0", "held-1"),
        "The disruption budget keep-two needs 2 healthy pods and has 2 currently",
    )
    assert {pod.name for pod in kubernetes.pods_on(NAME)} == {"held-0", "held-1"}
    assert not any(pod.is_terminating for pod in kubernetes.pods_on(NAME))


def test_as_many_pods_are_evicted_as_their_disruption_budget_allows(
    core: Any, kubernetes: KubernetesClient
) -> None:
    for number in range(5):
        run(core, f"held-{number}", app="held")
    budget(core, "keep-two", "held", min_available=2)
    blocked = kubernetes.evict(kubernetes.pods_on(NAME))
    assert len(kubernetes.pods_on(NAME)) == 2
    assert {one.pod.uid for one in blocked} == {pod.uid for pod in kubernetes.pods_on(NAME)}
    assert all("disruption budget keep-two" in one.reason for one in blocked)


def test_two_budgets_that_select_one_pod_are_reported_for_the_operator_to_correct(
    core: Any, kubernetes: KubernetesClient
) -> None:
    run(core, "held", app="held")
    for name in ("one", "two"):
        budget(core, name, "held", min_available=0)
    (blocked,) = kubernetes.evict(kubernetes.pods_on(NAME))
    assert "more than one PodDisruptionBudget" in blocked.reason
    assert "Correct their selectors" in blocked.reason
    assert blocked.reason.endswith(": one, two")
    assert len(kubernetes.pods_on(NAME)) == 1


def test_a_pod_in_a_terminating_namespace_is_not_reported_as_blocked(
    core: Any, kubernetes: KubernetesClient
) -> None:
    ending = f"{NAMESPACE}-ending"
    with_namespace(core, ending)
    core.create_namespaced_pod(
        ending, pod_json("web-0") | {"metadata": {"name": "web-0", "finalizers": ["e2e/held"]}}
    )
    core.delete_namespace(ending)
    try:
        assert kubernetes.evict(kubernetes.pods_on(NAME)) == ()
    finally:
        core.patch_namespaced_pod("web-0", ending, {"metadata": {"finalizers": None}})
        wait_for("the end of the namespace", lambda: ending not in namespaces(core))


def test_static_pods_and_pods_of_a_daemonset_are_recognized(
    scene: Scene, kubernetes: KubernetesClient
) -> None:
    static = {
        pod.name: pod
        for pod in kubernetes.pods_on(scene.control_plane())
        if pod.name.startswith("kube-")
    }
    assert static
    assert all(pod.is_static for pod in static.values())

    apps, worker = client.AppsV1Api(scene.core.api_client), scene.workers()[0]
    daemons: Callable[[], list[Pod]] = lambda: [  # noqa: E731
        pod for pod in kubernetes.pods_on(worker) if pod.name.startswith("e2e-daemon-")
    ]
    apps.create_namespaced_daemon_set("default", daemon_set_json("e2e-daemon"))
    try:
        wait_for("the DaemonSet's pod", lambda: bool(daemons()))
        (daemon,) = daemons()
        assert daemon.is_daemonset
    finally:
        apps.delete_namespaced_daemon_set("e2e-daemon", "default")
        wait_for(
            "the end of its pods, which nobody after this test is to see", lambda: not daemons()
        )


@pytest.mark.usefixtures("core")
def test_a_drain_records_its_start_once_and_keeps_the_operators_cordon(
    scene: Scene, kubernetes: KubernetesClient
) -> None:
    scene.core.patch_node(NAME, {"spec": {"unschedulable": True}})
    changed(kubernetes, lambda node: kubernetes.cordon(node, None, drains=True, at=AT))
    changed(
        kubernetes, lambda node: kubernetes.cordon(node, None, drains=True, at=datetime.now(UTC))
    )
    drained = seen(kubernetes)
    assert drained.annotations[DRAINING_ANNOTATION] == AT.isoformat()
    assert CORDONED_ANNOTATION not in drained.annotations

    changed(kubernetes, kubernetes.remove_marks)
    restored = seen(kubernetes)
    assert DRAINING_ANNOTATION not in restored.annotations
    assert restored.unschedulable, "a person has cordoned it"


def seen(kubernetes: KubernetesClient) -> Node:
    found = kubernetes.node(NAME)
    assert isinstance(found, Node)
    return found


def changed(kubernetes: KubernetesClient, change: Callable[[Node], None]) -> None:
    """Change the current version of the Node, and retry on a conflict.

    Conflicts occur because the node lifecycle controller adds its own taints meanwhile.
    """
    for _ in range(20):
        try:
            return change(seen(kubernetes))
        except ConflictError:
            continue
    pytest.fail("the Node never held still")


def daemon_set_json(name: str) -> dict[str, Any]:
    pod = pod_json(name, app=name)
    del pod["spec"]["nodeName"], pod["spec"]["tolerations"]
    template = {"metadata": {"labels": {"app": name}}, "spec": pod["spec"]}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"metadata": {"name": name}, "spec": spec}
