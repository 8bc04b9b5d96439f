"""The fakes of the queues."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from functions.admin.dead_letters import DeadLetter
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest, next_tick
from functions.domain.objects.resources import (
    InstanceId,
)
from tests.model.fakes.service import FakeService


class FakeQueues(FakeService):
    def enqueue_now(self, *orders: QueuedRequest) -> None:
        with self.call("enqueue_now", len(orders)) as world:
            for order in orders:
                heard = world.deduplication.get(order.deduplication_id)
                if heard is None or world.now - heard >= timedelta(minutes=5):
                    world.deduplication[order.deduplication_id] = world.now
                    world.passes.append(order.request)

    def enqueue_later(self, request: ReconcileRequest, *, now: datetime, after: timedelta) -> None:
        with self.call("enqueue_later") as world:
            world.later.append(replace(request, due_s=int(next_tick(now, after).timestamp())))

    def enqueue_when_due(self, *requests: ReconcileRequest, now: datetime) -> None:
        with self.call("enqueue_when_due") as world:
            world.later += requests


@dataclass
class FakeMessages(FakeService):
    """The messages of one batch. `visible_at` has each message group that is not deleted."""

    visible_at: dict[InstanceId, datetime] = field(default_factory=dict)

    def hide(self, groups: Collection[InstanceId], *, lasting: timedelta) -> None:
        with self.call("hide") as world:
            for group in self.visible_at.keys() & groups:
                self.visible_at[group] = world.now + lasting

    def delete(self, groups: Collection[InstanceId]) -> None:
        with self.call("delete_messages"):
            for group in groups:
                self.visible_at.pop(group, None)


class FakeDeadLetters(FakeService):
    def receive(self) -> tuple[DeadLetter, ...]:
        with self.call("receive_dead") as world:
            return tuple(world.dead_letters)

    def release(self, letters: Sequence[DeadLetter]) -> None:
        with self.call("release"):
            pass

    def delete(self, letter: DeadLetter) -> None:
        with self.call("delete_dead") as world:
            world.dead_letters.remove(letter)

    def send_to_inbox(self, body: str) -> None:
        with self.call("send_to_inbox") as world:
            world.inbox.append(body)
