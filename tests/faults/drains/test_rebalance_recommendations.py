"""AWS sends rebalance recommendations for many workers at once.

Pods can be scheduled at all times, and no Node flips between cordoned and schedulable.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from functions.admin.explain import explain_machine
from functions.domain.objects.notice import REBALANCE_VALID_FOR
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.policy import Rebalance
from functions.reconcile.decision import Decision, decide
from functions.reconcile.instance_pass import carry_out
from functions.settings import Settings
from tests.faults.helpers.driving import one_pass, run_for
from tests.model.builders import NOW, ONE, SETTINGS, THREE, TWO, WORKERS, machine
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, interrupt, recommend, schedule

FOUR = machine(4)
DRAINING = replace(SETTINGS, policy=replace(SETTINGS.policy, rebalance=Rebalance.DRAIN))
A_MINUTE = timedelta(minutes=1)


def closed(world: World) -> set[InstanceId]:
    workers = (there.id for there in world.groups[WORKERS].members)
    return {one for one in workers if one in world.nodes and world.nodes[one].unschedulable}


def advise(world: World, *machines: InstanceId) -> None:
    world.passes += [
        ReconcileRequest(one, "advice", notice=recommend(world, one)) for one in machines
    ]


def watched(workers: int) -> World:
    """Return a cluster that checks after each call that at most half the workers are cordoned."""
    world = a_cluster(workers, volumes=False)

    def request(_: Call) -> None:
        if 2 * len(closed(world)) > workers:
            world.violations.append(f"closed at once: {sorted(closed(world))}")

    world.after = request
    return world


def changes(world: World) -> Counter[tuple[str, str]]:
    return Counter(effect for effect in world.effects if effect[0] in ("cordon", "restore"))


@pytest.mark.slow
@pytest.mark.parametrize("chosen", [SETTINGS, DRAINING], ids=["cordon", "drain"])
@pytest.mark.parametrize("workers", [1, 2, 3, 4, 7])
def test_half_of_the_workers_stay_schedulable_if_aws_recommends_to_replace_all(
    workers: int, chosen: Settings
) -> None:
    world = watched(workers)
    world.drains_on_advice = chosen is DRAINING
    advise(world, *(machine(number) for number in range(1, workers + 1)))
    run_for(world, timedelta(minutes=59), settings=chosen)
    assert max(changes(world).values(), default=0) <= 1
    world.now = NOW + REBALANCE_VALID_FOR
    run_for(world, 3 * A_MINUTE, settings=chosen)
    assert (closed(world), world.violations, world.alerts) == (set(), [], [])
    assert not any(node.has_regrow_marks for node in world.nodes.values())
    assert max(changes(world).values(), default=0) <= 1


@pytest.mark.parametrize("chosen", [SETTINGS, DRAINING], ids=["cordon", "drain"])
def test_recommendations_one_by_one_cordon_no_more_than_half_of_the_workers(
    chosen: Settings,
) -> None:
    world = watched(4)
    world.drains_on_advice = chosen is DRAINING
    for one in (FOUR, TWO, ONE, THREE):
        advise(world, one)
        run_for(world, 2 * A_MINUTE, settings=chosen)
    run_for(world, 20 * A_MINUTE, settings=chosen)
    assert closed(world) == {FOUR, TWO}
    assert (world.violations, set(changes(world).values())) == ([], {1})
    said = explain_machine(ONE, outside_of(world), chosen, now=world.now).decision
    assert "Its Node stays schedulable: 0 of 4 workers accept pods" in said.verdict.reason
    assert (said.plan.steps, said.refusal) == ((), None)


def test_all_advised_spot_workers_are_cordoned_if_as_many_others_accept_pods() -> None:
    world = watched(4)
    advise(world, ONE, TWO)
    run_for(world, 2 * A_MINUTE)
    assert closed(world) == {ONE, TWO}


@pytest.mark.slow
@given(st.integers(2, 5).flatmap(lambda workers: st.permutations([*range(1, workers + 1)] * 3)))
@settings(max_examples=150, deadline=None)
def test_passes_in_any_order_never_cordon_more_than_half_of_the_workers(order: list[int]) -> None:
    """A decision may be carried out long after it was made.

    Each machine has three turns: record the recommendation, decide, and carry out the decision.
    """
    world = watched(max(order))
    judged: dict[InstanceId, Decision | None] = {}
    for one in (machine(number) for number in order):
        if one not in judged:
            judged[one] = None
            one_pass(world, ReconcileRequest(one, "advice", notice=recommend(world, one)))
        elif (decision := judged[one]) is None:
            judged[one] = decide(
                ReconcileRequest(one, "a moment later"), outside_of(world), SETTINGS, now=world.now
            )
        else:
            carry_out(decision, outside_of(world), SETTINGS, lambda: world.now)
    assert world.violations == []


def test_an_advised_worker_is_uncordoned_once_when_aws_interrupts_all_others() -> None:
    world = a_cluster(3, volumes=False)
    advise(world, ONE)
    run_for(world, A_MINUTE)
    assert closed(world) == {ONE}
    # Without the terminate hook, no successor comes before the interruption.
    world.hooks[WORKERS] = ()
    world.passes += [
        ReconcileRequest(one, "Spot", notice=interrupt(world, one)) for one in (TWO, THREE)
    ]
    run_for(world, A_MINUTE)
    while world.passes:
        one_pass(world, world.passes.pop(0))
    assert closed(world) == {TWO, THREE}
    run_for(world, 20 * A_MINUTE)
    assert world.lost == []
    assert (closed(world), world.violations) == (set(), [])
    of_the_one = {effect: many for effect, many in changes(world).items() if ONE in effect[1]}
    assert of_the_one == {("cordon", f"uid-of-{ONE}"): 1, ("restore", f"uid-of-{ONE}"): 1}


def test_an_advised_worker_is_uncordoned_when_another_is_drained_for_maintenance() -> None:
    world = a_cluster(2, volumes=False)
    advise(world, ONE)
    run_for(world, A_MINUTE)
    assert closed(world) == {ONE}
    world.passes.append(
        ReconcileRequest(TWO, "Health", notice=schedule(world, TWO, world.now + 30 * A_MINUTE))
    )
    run_for(world, 4 * A_MINUTE)
    assert closed(world) == {TWO}
    assert {where for pod, where in world.pods.items() if pod.blocks_drain} == {ONE}


def test_an_interrupted_worker_is_drained_when_only_its_recommendation_has_arrived() -> None:
    world = a_cluster(1, volumes=False)
    advise(world, ONE)
    interrupt(world, ONE)
    one_pass(world, world.passes.pop())
    assert closed(world) == {ONE}
    assert world.nodes[ONE].draining_since(world.now)


def test_passes_for_many_interruptions_at_once_do_not_list_all_nodes() -> None:
    world = a_cluster(20, volumes=False)
    storm = [machine(number) for number in range(1, 21)]
    advise(world, *storm)
    world.passes += [ReconcileRequest(one, "Spot", notice=interrupt(world, one)) for one in storm]
    run_for(world, timedelta(seconds=50))
    assert {("cordon", f"uid-of-{one}") for one in storm} <= set(world.effects)
    calls = Counter(call.method for call in world.calls)
    assert calls["nodes"] < len(storm) / 2, "a batch shares its list"


def test_an_advised_worker_is_cordoned_once_new_workers_have_joined() -> None:
    world = a_cluster(1, volumes=False)
    advise(world, ONE)
    run_for(world, 2 * A_MINUTE)
    assert closed(world) == set()
    ours = world.groups[WORKERS]
    world.groups[WORKERS] = replace(ours, desired=2)
    run_for(world, 4 * A_MINUTE)
    assert closed(world) == {ONE}
