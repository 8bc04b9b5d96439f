"""The passes of a batch share their reads, and none of them repeats or delays another."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import timedelta
from itertools import count
from threading import Barrier, Event
from typing import Any

import pytest

from functions.batch import run_batch
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceId, Node
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.message_hold import HELD_FOR, STEPS_BEGIN_WITHIN
from functions.reconcile.plans.burst import CORDONS_TAKE
from functions.reconcile.ports import Ports
from functions.reconcile.shared_reads import share_reads
from functions.settings import Settings
from tests.model.builders import ONE, SETTINGS, THREE, TWO, WORKERS, machine
from tests.model.fakes import outside_of
from tests.model.fakes.kubernetes import FakeKubernetes
from tests.model.fakes.queues import FakeQueues
from tests.model.world import Call, Crash, World
from tests.model.worlds import a_cluster, interrupt, kill, recommend

TEN = [machine(number) for number in range(1, 11)]
PATIENCE_S = 60


@dataclass
class Received:
    """The messages of a batch. `hidden` has the latest timeout that each group was given."""

    hidden: dict[InstanceId, timedelta] = field(default_factory=dict)
    deleted: list[InstanceId] = field(default_factory=list)
    error: Exception | None = None
    deletion: Event = field(default_factory=Event)

    def hide(self, groups: Collection[InstanceId], *, lasting: timedelta) -> None:
        if self.error:
            raise self.error
        self.hidden |= dict.fromkeys(groups, lasting)

    def delete(self, groups: Collection[InstanceId]) -> None:
        self.deleted += groups
        self.deletion.set()


def run(
    world: World,
    requests: Iterable[ReconcileRequest],
    messages: Received | None = None,
    ports: Ports | None = None,
    settings: Settings = SETTINGS,
) -> dict[InstanceId, Exception]:
    ports = ports or outside_of(world)
    return run_batch(requests, messages or Received(), ports, settings, lambda: world.now)


def interruptions(world: World, *machines: InstanceId) -> list[ReconcileRequest]:
    return [ReconcileRequest(one, "Spot", notice=interrupt(world, one)) for one in machines]


def checks(*machines: InstanceId) -> list[ReconcileRequest]:
    return [ReconcileRequest(one, "a check") for one in machines]


def cordoned(world: World) -> set[str]:
    return {name for name, node in world.nodes.items() if node.unschedulable}


def calls_to(world: World, service: str) -> Counter[str]:
    return Counter(call.method for call in world.calls if call.service == service)


def test_ten_interruptions_are_cordoned_with_one_read_of_ec2_and_one_of_the_groups() -> None:
    world = a_cluster(12)
    assert run(world, interruptions(world, *TEN)) == {}
    assert cordoned(world) == set(TEN)
    assert calls_to(world, "ec2") == {"listed": 1}
    assert calls_to(world, "autoscaling") == {"groups": 1}
    assert calls_to(world, "table")["cases"] == 1


def test_a_role_without_the_right_to_read_ahead_still_cordons() -> None:
    def deny(call: Call) -> None:
        if call.method == "reading_ahead":
            raise ConfigurationError("denied")

    world = a_cluster(4)
    world.before = deny
    run(world, interruptions(world, ONE, TWO))
    assert [entry["then"] for _, entry in world.history] == 2 * [
        "its Node is cordoned, so the drain begins"
    ]
    assert calls_to(world, "table")["load_instance_state"] == 2


def test_the_next_batch_reads_again() -> None:
    world = a_cluster(4)
    ports = outside_of(world)
    run(world, checks(ONE, TWO), ports=ports)
    kill(world, TWO)
    run(world, checks(ONE, TWO), ports=ports)
    assert world.nodes[TWO].out_of_service
    assert not world.nodes[ONE].has_regrow_marks


def test_an_id_that_ec2_does_not_know_is_asked_for_alone() -> None:
    world = a_cluster(4)
    assert run(world, checks(machine(99)) + interruptions(world, ONE, TWO)) == {}
    assert cordoned(world) == {ONE, TWO}
    assert calls_to(world, "ec2")["instance"] == 1


def test_a_throttled_read_is_not_repeated_and_each_machine_gets_a_retry() -> None:
    world = a_cluster(12)

    def throttle(call: Call) -> None:
        if call.service == "ec2":
            raise RetryableError("RequestLimitExceeded")

    world.before = throttle
    assert run(world, interruptions(world, *TEN)) == {}
    assert calls_to(world, "ec2") == {"listed": 1}
    assert cordoned(world) == set()
    assert [(later.instance, later.attempts) for later in world.later] == [(one, 1) for one in TEN]


@pytest.mark.parametrize("is_reused", [False, True])
def test_addresses_are_looked_up_together_and_each_machine_gets_its_own_answer(
    is_reused: bool,
) -> None:
    world = a_cluster(4)
    addresses = {one: str(world.instances[one].address) for one in (ONE, TWO, THREE)}
    kill(world, *((ONE, TWO) if is_reused else addresses))
    have_asked = Barrier(3, timeout=PATIENCE_S)
    shared = share_reads(outside_of(world), list(addresses)).ec2

    def ask(one: InstanceId) -> list[InstanceId]:
        have_asked.wait()
        return [found.id for found in shared.at_addresses([addresses[one]])]

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(ask, addresses)) == [[], [], [THREE] if is_reused else []]
    calls = len(world.calls)
    assert shared.at_addresses([addresses[ONE]]) == ()
    assert is_reused or len(world.calls) == calls


def test_several_messages_about_one_machine_cause_one_pass() -> None:
    world = a_cluster(4)
    run(world, checks(ONE, TWO, ONE) + interruptions(world, ONE))
    assert [fields["machine"] for what, fields in world.told if what == "pass"] == [ONE, TWO]
    assert cordoned(world) == {ONE}


def test_all_machines_are_cordoned_before_the_first_pod_is_evicted() -> None:
    world = a_cluster(4)
    run(world, interruptions(world, ONE))
    world.now += CORDONS_TAKE
    world.effects.clear()
    run(world, checks(ONE) + interruptions(world, TWO, THREE))
    order = [what for what, _ in world.effects if what in ("cordon", "evict pod")]
    assert order == ["cordon", "cordon", "evict pod", "evict pod"]


@pytest.mark.parametrize(
    ("machines", "warned_ago_s", "waits"), [(3, 0, True), (2, 0, False), (3, 31, False)]
)
def test_evictions_leave_time_for_the_cordons_of_a_burst_if_they_can(machines, warned_ago_s, waits):
    world = a_cluster(5)
    requests = interruptions(world, *TEN[:machines])
    world.now += timedelta(seconds=warned_ago_s)
    run(world, requests)
    assert (len(world.later), len(world.passes)) == ((machines, 0) if waits else (0, machines))
    run(world, requests)
    assert any(what == "evict pod" for what, _ in world.effects) != waits
    world.now += CORDONS_TAKE
    run(world, requests)
    assert not cordoned(world) & set(world.pods.values())


@pytest.mark.parametrize(("advised", "expected"), [(5, 5), (6, 0), (10, 0)])
def test_recommendations_in_one_batch_never_cordon_more_than_half(
    advised: int, expected: int
) -> None:
    world = a_cluster(10)
    machines = TEN[:advised]
    run(world, [ReconcileRequest(one, "advice", notice=recommend(world, one)) for one in machines])
    world.now += timedelta(seconds=6)
    run(world, checks(*machines))
    assert len(cordoned(world)) == expected


@pytest.mark.parametrize("limit", [1, 2])
def test_machines_that_decide_together_keep_the_limit_of_replacements(limit: int) -> None:
    world = a_cluster(30)
    limits = replace(SETTINGS.policy.limits, replaced_an_hour=limit)
    settings = replace(SETTINGS, policy=replace(SETTINGS.policy, limits=limits))
    for one in (ONE, TWO):
        world.silent[one] = world.impaired[one] = world.now
    world.now += timedelta(minutes=1)
    run(world, checks(ONE, TWO), settings=settings)
    world.now += timedelta(minutes=1)
    both, reads = Barrier(2, timeout=PATIENCE_S), count()

    def read_together(call: Call) -> None:
        if call.method == "lease_renewed_at" and next(reads) < 4:
            both.wait()

    world.after = read_together
    ports = replace(outside_of(world), thread_pool=ThreadPoolExecutor)
    assert run(world, checks(ONE, TWO), ports=ports, settings=settings) == {}
    assert sum(not one.in_service for one in world.groups[WORKERS].members) == limit


@pytest.mark.parametrize("error", [RetryableError("SQS refuses"), KeyError("a bug")])
def test_only_the_machine_whose_pass_fails_is_returned(error: Exception) -> None:
    class RefusingOne(FakeQueues):
        def enqueue_later(self, request: ReconcileRequest, **when: Any) -> None:
            if request.instance == TWO:
                raise error
            super().enqueue_later(request, **when)

    world = a_cluster(4)
    ports = replace(outside_of(world), queues=RefusingOne(world, "queues"))
    assert run(world, interruptions(world, ONE, TWO, THREE), ports=ports) == {TWO: error}
    assert [request.instance for request in world.later] == [ONE, THREE]


def with_slow_node(world: World, slow: InstanceId, until: Callable[[], bool]) -> Ports:
    class Slow(FakeKubernetes):
        def node(self, name: str) -> Node:
            assert name != slow or until()
            return world.nodes[name]

    kubernetes = Slow(world, "kubernetes")
    return replace(outside_of(world), kubernetes=kubernetes, thread_pool=ThreadPoolExecutor)


@pytest.mark.slow
def test_the_messages_of_the_others_are_deleted_while_one_pass_hangs() -> None:
    world, messages = a_cluster(4), Received()
    ports = with_slow_node(world, ONE, lambda: messages.deletion.wait(PATIENCE_S))
    assert run(world, interruptions(world, ONE, TWO), messages, ports) == {}
    assert messages.deleted == [TWO]
    assert cordoned(world) == {ONE, TWO}


def test_control_planes_get_their_pass_while_a_worker_before_them_hangs() -> None:
    world, asked = a_cluster(4), Event()
    world.after = lambda call: asked.set() if call.service == "commands" else None
    ports = with_slow_node(world, ONE, lambda: asked.wait(PATIENCE_S))
    assert run(world, checks(ONE, TWO, ALL_CONTROL_PLANES), ports=ports) == {}
    assert world.control_plane_seen_at == world.now


def test_a_crash_at_the_first_call_holds_no_worker_for_the_timeout_of_the_queue() -> None:
    def crash(_: Call) -> None:
        raise Crash

    world, messages = a_cluster(12), Received()
    world.before = crash
    with pytest.raises(Crash):
        run(world, checks(*TEN[:9], ALL_CONTROL_PLANES), messages)
    assert messages.hidden == dict.fromkeys(TEN[:9], HELD_FOR)
    assert messages.deleted == []


def test_a_single_machine_makes_no_call_about_its_message() -> None:
    world, messages = a_cluster(4), Received()
    run(world, interruptions(world, ONE), messages)
    assert (messages.hidden, messages.deleted, cordoned(world)) == ({}, [], {ONE})


@pytest.mark.parametrize(
    ("error", "late_by_s", "acts"),
    [
        (RetryableError("no answer"), 1, False),
        (RetryableError("no answer"), 0, True),
        (ConfigurationError("AccessDenied"), 1, True),
        (None, 1, True),
    ],
)
def test_no_step_begins_if_sqs_may_soon_give_the_machine_to_another_pass(
    error: Exception | None, late_by_s: int, acts: bool
) -> None:
    world = a_cluster(4)
    late = world.now + STEPS_BEGIN_WITHIN + timedelta(seconds=late_by_s)
    world.before = lambda _: setattr(world, "now", late)
    failures = run(world, interruptions(world, ONE, TWO), Received(error=error))
    assert cordoned(world) == ({ONE, TWO} if acts else set())
    assert set(failures) == (set() if acts else {ONE, TWO})
