"""The table keeps renewals, and the API server tells which pods and budgets they wait for."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any
from urllib.parse import urlsplit

import pytest

from functions.clients.table.state_store import StateStore
from functions.domain.objects.resources import Taint
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.renewal import Attempt, Evicted, Renewal, RenewalRequest, Stage
from tests.integration.functions.answering import answer_json, answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.integration.functions.kubernetes_objects import node_json
from tests.model.builders import NOW, ONE, THREE, TWO, WORKERS, node

LATER = NOW + timedelta(minutes=1)
PLAIN = Renewal(WORKERS, Stage.WAITING, "a pause", NOW, LATER)
ATTEMPT = Attempt(NOW, 3, ONE, "earlier", "own", True, (ONE,), (TWO,), (THREE,), NOW, LATER, 1)
ATTEMPT = replace(ATTEMPT, drained_first=ONE, drained_first_since=LATER)


@pytest.mark.parametrize(
    "renewal",
    [
        PLAIN,
        replace(PLAIN, attempt=Attempt(NOW)),
        Renewal(
            WORKERS,
            Stage.FAILED,
            "x",
            NOW,
            LATER,
            True,
            "lt:2",
            3,
            2,
            ATTEMPT,
            NOW,
            LATER,
            "y",
            True,
        ),
    ],
)
def test_a_renewal_is_read_as_it_was_stored(table: StateStore, renewal: Renewal) -> None:
    table.save_renewal(renewal)
    assert (table.renewals(), table.renewal(WORKERS)) == ((renewal,), renewal)
    assert table.renewal("another") is None


def test_a_later_request_replaces_the_earlier_one(table: StateStore) -> None:
    for request in (RenewalRequest(WORKERS, NOW), RenewalRequest(WORKERS, LATER, stop=True)):
        table.save_renewal_request(request)
        assert table.renewal_requests() == (request,)


def test_the_first_count_of_evicted_pods_stays(table: StateStore) -> None:
    first = Evicted(WORKERS, ONE, NOW, (("shop/web", 2), ("shop/db", 1)))
    table.save_evicted(first)
    table.save_evicted(Evicted(WORKERS, ONE, LATER, (("shop/db", 1),)))
    assert table.evicted() == (first,)
    table.delete_evicted(ONE)
    assert table.evicted() == ()


def test_the_flag_for_the_sweep_reads_as_a_closed_circuit_breaker(table: StateStore) -> None:
    breaker = CircuitBreaker("zone us-east-1a", "a test", LATER)
    table.save_open_breaker(breaker)
    assert table.breakers_and_work(now=NOW)[:2] == ((breaker,), False)
    for is_renewing in (True, False):
        table.set_renewing(is_renewing)
        assert table.breakers_and_work(now=NOW)[:2] == ((breaker,), is_renewing)


def pod_json(
    node_name: str = ONE,
    *,
    kind: str = "ReplicaSet",
    owner: str = "web-5d4f",
    phase: str = "Running",
    **metadata: Any,
) -> dict[str, Any]:
    controller = {"kind": kind, "name": owner, "uid": "u", "controller": True}
    labels = {"app": "web", "pod-template-hash": "5d4f"}
    usual = {"namespace": "shop", "name": "p", "uid": "p", "labels": labels}
    return {
        "metadata": usual | {"ownerReferences": [controller]} | metadata,
        "spec": {"nodeName": node_name},
        "status": {
            "phase": phase,
            "conditions": [{"type": "Ready", "status": str(phase == "Running")}],
        },
    }


def test_only_pods_that_start_again_elsewhere_have_a_workload() -> None:
    listed = pods(
        pod_json(),
        pod_json(owner="web-77aa", labels={"pod-template-hash": "77aa"}, phase="Pending"),
        pod_json(kind="StatefulSet", owner="db", labels={}),
        pod_json(kind="DaemonSet"),
        pod_json(kind="Job"),
        pod_json(ownerReferences=[]),
    )
    with answering(listed) as server:
        seen = edge(server).pods_in("shop")
    assert [pod.workload for pod in seen] == ["shop/web", "shop/web", "shop/db", None, None, None]
    assert [pod.ready for pod in seen[:2]] == [True, False]


def test_an_exhausted_budget_names_the_nodes_where_it_would_refuse_an_eviction() -> None:
    def budget(namespace: str, name: str, allowed: int) -> dict[str, Any]:
        return {
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}},
            "status": {"disruptionsAllowed": allowed},
        }

    budgets = [budget("shop", "web", 0), budget("shop", "db", 0), budget("other", "web", 1)]
    listed = pods(
        pod_json(ONE),
        pod_json(TWO, labels={"app": "db"}),
        pod_json(THREE, labels={}),
        pod_json(THREE, kind="DaemonSet"),
        pod_json(THREE, phase="Pending"),
        pod_json(THREE, phase="Succeeded"),
        pod_json(THREE, deletionTimestamp="2026-11-21T12:00:00Z"),
    )
    with answering(answer_json({"metadata": {}, "items": budgets}), listed) as server:
        assert edge(server).exhausted_budgets() == {"shop/web": {ONE}, "shop/db": {TWO}}
    paths = [urlsplit(request.path).path for request in server.requests]
    assert paths[1:] == ["/api/v1/namespaces/shop/pods"]


def test_the_taint_is_set_and_removed_beside_those_of_others() -> None:
    others = Taint("example.com/gpu", "NoSchedule")
    own = Taint("regrow.dev/outdated", "PreferNoSchedule", "age")
    with answering(answer_json(node_json())) as server:
        edge(server).set_outdated_taint(node(taints=(others,)), "age")
        edge(server).set_outdated_taint(node(taints=(own, others)), None)
    added, removed = (request.body for request in server.requests)
    kept = {"key": "example.com/gpu", "effect": "NoSchedule"}
    assert added["spec"]["taints"] == [kept, {"key": own.key, "effect": own.effect, "value": "age"}]
    assert removed["spec"]["taints"] == [kept]
    assert added["metadata"]["resourceVersion"] == node().resource_version


def test_the_autoscalers_annotation_is_set_and_removed_together_with_regrows_mark() -> None:
    with answering(answer_json(node_json())) as server:
        for forbidden in (True, False):
            edge(server).forbid_scale_down(node(), forbidden=forbidden)
    added, removed = (request.body["metadata"]["annotations"] for request in server.requests)
    assert added == {
        "cluster-autoscaler.kubernetes.io/scale-down-disabled": "true",
        "regrow.dev/held-for-renewal": "true",
    }
    assert removed == dict.fromkeys(added)
