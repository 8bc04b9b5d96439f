"""Tests of the start of a drain and of the step that evicts pods.

They check when that step is finished and how it reports blocked pods.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    InstanceState,
    Pod,
)
from functions.reconcile.execute import execute
from functions.reconcile.plan import SOON, Cordon, Evict, Plan
from functions.reconcile.ports import BlockedPod
from functions.reconcile.steps.drain import evict
from functions.reconcile.steps.node import cordon
from functions.reconcile.steps.results import MustWait
from tests.model.builders import NOW, ONE, SETTINGS, facts, instance, node, pod
from tests.model.fakes import outside_of
from tests.model.fakes.kubernetes import FakeKubernetes
from tests.model.world import World

PODS = tuple(pod(f"web-{number}") for number in range(5))
STEP = Evict(ONE, PODS, "its group takes it out")
BUDGET = "The disruption budget web needs 2 healthy pods and has 2 currently"


@dataclass
class Budgeted(FakeKubernetes):
    """A fake Kubernetes client in which disruption budgets protect the pods in `held`."""

    held: frozenset[Pod] = frozenset()
    asked: list[Pod] = field(default_factory=list)
    briefly: bool | None = None

    def evict(
        self, pods: Iterable[Pod], *, grace_s: int | None = None, briefly: bool = False
    ) -> tuple[BlockedPod, ...]:
        self.asked += pods
        self.briefly = briefly
        return tuple(BlockedPod(one, BUDGET) for one in self.asked if one in self.held)


def held(*pods: Pod) -> Budgeted:
    return Budgeted(World(), "kubernetes", frozenset(pods))


def reason(*pods: Pod) -> str:
    waiting = evict(STEP, replace(outside_of(World()), kubernetes=held(*pods)), grace_s=None)
    assert isinstance(waiting, MustWait)
    assert waiting.after == SOON
    return waiting.reason


def test_pods_that_may_all_be_evicted_need_no_wait() -> None:
    kubernetes = held()
    assert evict(STEP, replace(outside_of(World()), kubernetes=kubernetes), grace_s=None) is None
    assert kubernetes.asked == list(PODS)


@pytest.mark.parametrize(
    ("state", "briefly"), [(InstanceState.RUNNING, False), (InstanceState.SHUTTING_DOWN, True)]
)
def test_evictions_are_brief_only_on_a_machine_that_may_end_at_any_moment(
    state: InstanceState, briefly: bool
) -> None:
    kubernetes = held()
    ports = replace(outside_of(World()), kubernetes=kubernetes)
    execute(Plan((STEP,)), facts(instance=instance(ONE, state)), ports, SETTINGS, lambda: NOW)
    assert (kubernetes.asked, kubernetes.briefly) == (list(PODS), briefly)


def test_a_pod_that_may_not_be_evicted_is_named_with_the_api_servers_message() -> None:
    assert (
        reason(PODS[1]) == f"1 of 5 pods on {ONE} may not be evicted yet: default/web-1: {BUDGET}"
    )


def test_pods_that_one_budget_blocks_share_one_message() -> None:
    held = "default/web-0, default/web-1, default/web-2 and 2 more"
    assert reason(*PODS) == f"5 of 5 pods on {ONE} may not be evicted yet: {held}: {BUDGET}"


def test_the_drain_of_a_node_that_the_operator_cordoned_is_recorded_once() -> None:
    there = node(unschedulable=True)
    world = World(nodes={ONE: there})
    step = Cordon(ONE, there.uid, "its group takes it out")
    cordon(step, FakeKubernetes(world, "kubernetes"), at=NOW)
    cordon(step, FakeKubernetes(world, "kubernetes"), at=NOW + timedelta(minutes=1))
    assert world.nodes[ONE].annotations[DRAINING_ANNOTATION] == NOW.isoformat()
    assert CORDONED_ANNOTATION not in world.nodes[ONE].annotations
