"""What the clients read and store for the question whether a pod has a place."""

from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest

from functions.domain.machine.unplaced_pods import REMEMBERED_FOR, DrainRecord
from functions.domain.objects.pod_needs import HostPort
from tests.integration.functions.answering import answer_json, answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.model.builders import NOW, ONE, TWO

SIDECAR = {"restartPolicy": "Always"}
ALWAYS = {"unhealthyPodEvictionPolicy": "AlwaysAllow"}


def container(cpu, **more):
    return {"name": cpu, "resources": {"requests": {"cpu": cpu}}, **more}


def raw(status=(), **spec):
    metadata = {"namespace": "shop", "name": "web", "uid": "web", "labels": {"app": "web"}}
    status = {"phase": "Running", **dict(status)}
    return {"metadata": metadata, "spec": {"nodeName": ONE, **spec}, "status": status}


def read(pod):
    with answering(pods(pod)) as server:
        return edge(server).pods_in("shop")[0]


@pytest.mark.parametrize(
    ("spec", "millicores"),
    [
        ({}, 1500),
        ({"initContainers": [container("2")]}, 2000),
        ({"initContainers": [container("200m", **SIDECAR)]}, 1700),
        ({"initContainers": [container("200m", **SIDECAR), container("2")]}, 2200),
        ({"initContainers": [container("2"), container("200m", **SIDECAR)]}, 2000),
        ({"overhead": {"cpu": "250m"}}, 1750),
        ({"resources": {"requests": {"cpu": "3"}}, "overhead": {"cpu": "0.25"}}, 3250),
    ],
)
def test_requests_are_counted_as_the_scheduler_does(spec, millicores):
    pod = read(raw(containers=[container("1"), container("500m")], **spec))
    assert pod.requests == {"cpu": millicores}


def test_only_ports_of_the_host_count():
    ports = [{"containerPort": 80}, {"containerPort": 53, "hostPort": 53, "protocol": "UDP"}]
    assert read(raw(containers=[{"ports": ports}])).host_ports == (HostPort(53, "UDP"),)


def test_the_pods_of_an_anti_affinity_are_listed_by_its_selector():
    selector = {
        "matchLabels": {"app": "db"},
        "matchExpressions": [{"key": "a", "operator": "Exists"}],
    }
    required = [{"topologyKey": "zone", "labelSelector": selector}]
    rules = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    (term,) = read(raw(affinity=rules)).anti_affinity
    with answering(pods(raw())) as server:
        assert len(edge(server).pods_selected_by(term)) == 1
    query = parse_qs(urlsplit(server.requests[0].path).query)
    assert query["labelSelector"] == ["app in (db),a"]
    assert query["fieldSelector"] == ["metadata.namespace=shop"]


def budgets(*allowed, healthy=0, **spec):
    items = [
        {
            "metadata": {"namespace": "shop", "name": f"pdb-{number}"},
            "spec": {"selector": {}, **spec},
            "status": {"disruptionsAllowed": one, "currentHealthy": healthy, "desiredHealthy": 1},
        }
        for number, one in enumerate(allowed)
    ]
    return answer_json({"metadata": {}, "items": items})


@pytest.mark.parametrize(
    ("listed", "ready", "is_refused"),
    [
        (budgets(1), "True", False),
        (budgets(1, 1), "True", True),
        (budgets(0, **ALWAYS), "True", True),
        (budgets(0, **ALWAYS), "False", False),
        (budgets(0, healthy=1), "False", False),
        (budgets(0), "False", True),
    ],
)
def test_budgets_are_read_as_the_eviction_api_does(listed, ready, is_refused):
    pod = raw({"conditions": [{"type": "Ready", "status": ready}]})
    with answering(listed, pods(pod)) as server:
        assert bool(edge(server).exhausted_budgets()) is is_refused


@pytest.mark.parametrize(("allowed", "is_refused"), [(1, True), (2, False)])
def test_a_budget_must_let_all_pods_go_and_not_only_the_first(allowed, is_refused):
    pod = replace(read(raw()), ready=True)
    with answering(budgets(allowed)) as server:
        assert bool(edge(server).budget_obstacle([pod, replace(pod, uid="2")])) is is_refused


def test_the_record_of_a_drain_is_read_as_it_was_stored_until_it_expires(table):
    record = DrainRecord(ONE, ("web",), NOW, NOW, (("db", "no Node"),), NOW, NOW, NOW, "why")
    table.save_drain(record, now=NOW)
    assert (table.drain(ONE, now=NOW), table.drain(TWO, now=NOW)) == (record, None)
    assert table.drain(ONE, now=NOW + 2 * REMEMBERED_FOR) is None
