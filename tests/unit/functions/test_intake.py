"""Each incoming message leads to its passes once, and no message can block another."""

from __future__ import annotations

import json
from dataclasses import dataclass, field, replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import RegrowError, RetryableError
from functions.events.intake import enqueue_passes
from tests.model.builders import NOW
from tests.model.fakes.journal import FakeJournal
from tests.model.samples import DROPPED, INBOX, LOOKED_AT, ONE, TWO, bodies, sample
from tests.model.world import World


@dataclass
class FifoQueue:
    """A fake FIFO queue that accepts each deduplication ID once.

    It refuses reconcile requests for the machines in `refuses`.
    """

    taken: dict[str, ReconcileRequest] = field(default_factory=dict)
    refuses: set[str] = field(default_factory=set)

    def enqueue_now(self, *orders: QueuedRequest) -> None:
        for order in orders:
            if order.request.instance not in self.refuses:
                self.taken.setdefault(order.deduplication_id, order.request)
        if refused := self.refuses.intersection(order.request.instance for order in orders):
            raise RetryableError(f"no answer for {refused.pop()}")

    def enqueue_later(self, request: ReconcileRequest, **_: object) -> None:
        raise AssertionError(f"{request} is to be looked at later")

    def enqueue_when_due(self, *requests: ReconcileRequest, **_: object) -> None:
        raise AssertionError(f"{requests} are to be looked at later")

    @property
    def machines(self) -> list[str]:
        return [request.instance for request in self.taken.values()]


def told(world: World, what: str) -> list[dict[str, object]]:
    return [fields for said, fields in world.told if said == what]


def event(name: str) -> str:
    """Return a sample event in the form in which EventBridge puts it into the inbox."""
    return json.dumps(sample(name))


@pytest.mark.parametrize("name", LOOKED_AT)
def test_a_repeated_event_creates_one_pass_for_each_machine(name: str) -> None:
    queue, world = FifoQueue(), World()
    for _ in range(3):
        enqueue_passes([event(name)], queue, FakeJournal(world))
    assert [(request.instance, request.reason) for request in queue.taken.values()] == [
        row[:2] for row in LOOKED_AT[name]
    ]
    assert len(told(world, "count event")) == 3 * len(LOOKED_AT[name])


@pytest.mark.parametrize("name", DROPPED)
def test_an_irrelevant_event_is_logged_with_its_reason_and_counted(name: str) -> None:
    queue, world = FifoQueue(), World()
    enqueue_passes([event(name)], queue, FakeJournal(world))
    assert queue.machines == []
    assert told(world, "event_dropped") == [{"reason": DROPPED[name]}]
    counted = (
        "launch_unsuccessful" if name == "autoscaling-launch-unsuccessful" else "event_dropped"
    )
    assert len(told(world, f"count {counted}")) == 1


@pytest.mark.parametrize("name", INBOX)
def test_each_message_of_the_inbox_creates_its_own_passes(name: str) -> None:
    queue, world = FifoQueue(), World()
    enqueue_passes(bodies(name), queue, FakeJournal(world))
    assert queue.machines == [
        machine for read in INBOX[name] if not isinstance(read, str) for machine, *_ in read
    ]
    reasons = [fields["reason"] for fields in told(world, "event_dropped")]
    assert reasons == [read for read in INBOX[name] if isinstance(read, str)]


def test_a_batch_of_only_invalid_messages_succeeds_so_that_it_is_not_repeated() -> None:
    queue, world = FifoQueue(), World()
    enqueue_passes(
        ["", "null", "{}", "[[[[", '{"Type": "Notification", "Message": ""}'],
        queue,
        FakeJournal(world),
    )
    assert (queue.machines, len(told(world, "event_dropped"))) == ([], 5)


def test_an_event_that_arrives_by_bus_and_inbox_creates_one_pass() -> None:
    queue, world = FifoQueue(), World()
    (body,) = bodies("inbox-event")
    enqueue_passes([event("spot-interruption-terminate")], queue, FakeJournal(world))
    enqueue_passes([body, body], queue, FakeJournal(world))
    assert queue.machines == [ONE]


def test_a_message_that_the_queue_refuses_delays_no_other_and_is_sent_later() -> None:
    queue, world = FifoQueue(refuses={ONE}), World()
    with pytest.raises(RetryableError, match=f"no answer for {ONE}"):
        enqueue_passes(bodies("inbox-batch"), queue, FakeJournal(world))
    assert queue.machines == [TWO]
    queue.refuses.clear()
    enqueue_passes(bodies("inbox-batch"), queue, FakeJournal(world))
    assert queue.machines == [TWO, ONE]


def test_every_machine_of_a_health_event_is_enqueued_before_a_refusal_is_raised() -> None:
    queue, world = FifoQueue(refuses={ONE}), World()
    with pytest.raises(RegrowError):
        enqueue_passes([event("health-scheduled")], queue, FakeJournal(world))
    assert queue.machines == [TWO]
    queue.refuses.clear()
    enqueue_passes([event("health-scheduled")], queue, FakeJournal(world))
    assert queue.machines == [TWO, ONE]


def test_due_reconcile_requests_are_merged_for_each_machine_and_tick() -> None:
    queue, world = FifoQueue(), World()
    chains = [
        ReconcileRequest(InstanceId(one), f"chain {n}", due_s=1000).to_json()
        for n in range(3)
        for one in (ONE, TWO)
    ]
    enqueue_passes([*chains, event("ec2-terminated"), "poison"], queue, FakeJournal(world))
    assert list(queue.taken.values()) == [
        # The event needs its own reconcile request.
        ReconcileRequest(InstanceId(ONE), "chain 0"),
        ReconcileRequest(InstanceId(TWO), "chain 0", due_s=1000),
    ]
    assert len(told(world, "event_dropped")) == 1


def test_a_merged_request_is_due_with_the_last_one_or_at_once_if_it_contains_an_event() -> None:
    chains = [
        ReconcileRequest(InstanceId(ONE), f"chain {due_s}", due_s=due_s).to_json()
        for due_s in (1000, 1004, 1002)
    ]
    queue, world = FifoQueue(), World()
    enqueue_passes(chains, queue, FakeJournal(world))
    enqueue_passes([*chains, event("ec2-terminated")], queue, FakeJournal(world))
    assert [request.due_s for request in queue.taken.values()] == [1004, None]


NEWS = {cause: Notice(cause, "it", NOW, NOW + timedelta(minutes=2)) for cause in Cause}


@pytest.mark.parametrize(
    ("told", "passed_on"),
    [
        ([None, None], [None]),
        ([None, Cause.SPOT], [Cause.SPOT]),
        ([Cause.REBALANCE, Cause.SPOT], [Cause.SPOT]),
        ([Cause.REBALANCE, None], [Cause.REBALANCE]),
        ([Cause.REBALANCE, Cause.MAINTENANCE, Cause.SPOT], [Cause.SPOT, Cause.MAINTENANCE]),
        ([Cause.MAINTENANCE, Cause.REBALANCE], [Cause.MAINTENANCE, Cause.REBALANCE]),
    ],
)
def test_a_batch_creates_one_pass_for_a_machine_and_loses_no_notice(
    told: list[Cause | None], passed_on: list[Cause]
) -> None:
    queue, world = FifoQueue(), World()
    looks = [
        ReconcileRequest(InstanceId(ONE), "a chain", due_s=n, notice=NEWS[one] if one else None)
        for n, one in enumerate(told)
    ]
    enqueue_passes([request.to_json() for request in looks], queue, FakeJournal(world))
    assert [
        request.notice.cause if request.notice else None for request in queue.taken.values()
    ] == passed_on


def test_the_later_of_two_notices_about_the_same_interruption_is_kept() -> None:
    queue, world = FifoQueue(), World()
    later = replace(NEWS[Cause.SPOT], action="stop", received_at=NOW + timedelta(seconds=1))
    looks = [
        ReconcileRequest(InstanceId(ONE), "a chain", due_s=1, notice=one)
        for one in (NEWS[Cause.SPOT], later)
    ]
    enqueue_passes([request.to_json() for request in looks], queue, FakeJournal(world))
    assert [request.notice for request in queue.taken.values()] == [later]


def test_an_event_that_two_rules_deliver_with_different_ids_in_one_batch_is_one_pass() -> None:
    queue, world = FifoQueue(), World()
    told = [json.dumps({**sample("spot-interruption-stop"), "id": id_}) for id_ in ("one", "other")]
    enqueue_passes(told, queue, FakeJournal(world))
    assert queue.machines == [ONE]


@given(
    st.lists(
        st.tuples(st.sampled_from([ONE, TWO]), st.sampled_from([None, *Cause]), st.integers(0, 3))
    )
)
def test_every_machine_in_a_batch_gets_a_reconcile_request(
    batch: list[tuple[str, Cause | None, int]],
) -> None:
    queue, world = FifoQueue(), World()
    looks = [
        ReconcileRequest(
            InstanceId(one), "a chain", due_s=due_s, notice=NEWS[cause] if cause else None
        )
        for one, cause, due_s in batch
    ]
    enqueue_passes([request.to_json() for request in looks], queue, FakeJournal(world))
    assert set(queue.machines) == {one for one, _, _ in batch}
    passed_on = {
        (request.instance, request.notice.cause)
        for request in queue.taken.values()
        if request.notice
    }
    told = {(one, cause) for one, cause, _ in batch if cause}
    assert told - passed_on <= {
        (one, Cause.REBALANCE) for one, cause in told if cause is Cause.SPOT
    }


@pytest.mark.parametrize(
    "change", [{"machine": "not one"}, {"due_s": "soon"}, {"due_s": None}, {"tries": -1}]
)
def test_an_invalid_reconcile_request_is_dropped_with_a_reason(
    change: dict[str, object],
) -> None:
    queue, world = FifoQueue(), World()
    body = json.loads(ReconcileRequest(InstanceId(ONE), "x", due_s=1000).to_json()) | change
    enqueue_passes([json.dumps(body)], queue, FakeJournal(world))
    assert (queue.machines, len(told(world, "event_dropped"))) == ([], 1)


def test_a_repeated_request_does_not_discard_new_information_in_the_same_batch() -> None:
    queue, world = FifoQueue(), World()
    due = ReconcileRequest(
        InstanceId(ONE), "Regrow waits for the result of it", due_s=1_795_000_000
    ).to_json()
    enqueue_passes([due], queue, FakeJournal(world))
    # The batch itself may be delivered twice.
    for _ in range(2):
        enqueue_passes([due, event("ec2-terminated")], queue, FakeJournal(world))
    assert queue.machines == [ONE, ONE]
