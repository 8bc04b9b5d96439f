"""The sweep publishes metrics only for the data that it could read."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import InstanceState
from functions.errors import RetryableError
from functions.settings import Settings
from functions.sweep.sweep import run_sweep
from tests.model.builders import NOW, ONE, SETTINGS, TWO, case, not_ready
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill

# In the fake cluster, the identity has this percentage of its lifetime left.
IDENTITY = {"IdentityLeftPercent": 80}


def measured(world: World, settings: Settings = SETTINGS) -> dict[str, object]:
    run_sweep(outside_of(world), settings, now=NOW)
    told = {what: fields.get("value") for what, fields in world.told}
    return {
        what.removeprefix("measure "): value
        for what, value in told.items()
        if what.startswith("measure ")
    }


def test_in_a_healthy_cluster_all_metrics_are_zero() -> None:
    names = ("MachinesMissing", "NodesNotReady", "OldestCaseMinutes", "PodsPending")
    assert measured(a_cluster()) == {**dict.fromkeys(names, 0), **IDENTITY}


def test_each_metric_counts_what_its_name_says() -> None:
    world = a_cluster(workers=3)
    kill(world, TWO)
    world.nodes[ONE] = not_ready()
    world.cases[TWO] = case(TWO, opened_at=NOW - timedelta(minutes=7, seconds=50))
    world.pending_since += [NOW - timedelta(minutes=10), NOW - timedelta(minutes=9)]
    counted = {"MachinesMissing": 1, "NodesNotReady": 2, "OldestCaseMinutes": 7, "PodsPending": 1}
    assert measured(world) == {**counted, **IDENTITY}


def test_a_machine_that_was_stopped_need_not_be_ready() -> None:
    world = a_cluster()
    kill(world, TWO, state=InstanceState.STOPPED)
    assert measured(world)["NodesNotReady"] == 0


def test_the_cluster_publishes_the_same_metrics_with_their_time() -> None:
    world = a_cluster()
    values = measured(world)
    assert world.shown == {**values, "RelaysWorkerValues": 1, "SweptAt": NOW.timestamp()}


def test_metrics_from_kubernetes_are_left_out_while_the_api_server_is_silent() -> None:
    def silent(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError("Kubernetes does not answer")

    world = a_cluster()
    world.before = silent
    assert measured(world) == {"MachinesMissing": 0, **IDENTITY}
    assert world.shown == {}


def test_pods_that_cannot_be_listed_do_not_stop_the_other_metrics() -> None:
    def fails(call: Call) -> None:
        if call.method == "pending_pods":
            raise RetryableError("Kubernetes list pending Pods: 504")

    world = a_cluster()
    world.before = fails
    assert set(measured(world)) == {
        "MachinesMissing",
        "NodesNotReady",
        "OldestCaseMinutes",
        *IDENTITY,
    }


def test_a_failed_publication_in_the_cluster_does_not_stop_the_metrics() -> None:
    def fails(call: Call) -> None:
        if call.method == "publish_metrics":
            raise RetryableError("Kubernetes patch ConfigMap: 403")

    world = a_cluster()
    world.before = fails
    assert len(measured(world)) == 5
    assert ("figures_unshown", {"reason": "Kubernetes patch ConfigMap: 403"}) in world.told


def test_an_identity_with_an_unknown_expiry_is_not_measured() -> None:
    world = a_cluster()
    world.identity_left = None
    assert IDENTITY.keys().isdisjoint(measured(world))


@pytest.mark.parametrize(("left", "is_sent"), [(0.62, False), (0.59, True)])
def test_minimal_monitoring_sends_the_lifetime_only_if_the_renewal_is_overdue(
    left: float, is_sent: bool
) -> None:
    world = a_cluster()
    world.identity_left = left
    sent = measured(world, replace(SETTINGS, monitors_minimally=True))
    assert ("IdentityLeftPercent" in sent) is is_sent
    assert world.shown["IdentityLeftPercent"] == round(100 * left)
