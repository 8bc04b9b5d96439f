"""Regrow puts back the parts of a dead letter that it understands, and loses no dead letter."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.admin.commands import handle
from functions.admin.dead_letters import DeadLetter, Source, inspect, list_letters, redrive
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.errors import RetryableError
from tests.faults.helpers.driving import one_pass
from tests.model.builders import NOW, ONE, SETTINGS, TWO
from tests.model.fakes import desk_of, outside_of
from tests.model.fakes.queues import FakeDeadLetters
from tests.model.samples import bodies, sample
from tests.model.world import Call, Crash, World
from tests.model.worlds import a_cluster, kill

LOOK = ReconcileRequest(ONE, "EC2 says terminated", attempts=4)
EVENT = json.dumps(sample("ec2-terminated"))


def letter(body: str, source: Source = Source.PASSES, id_: str = "059f36b4") -> DeadLetter:
    return DeadLetter(source, id_, body, NOW - timedelta(minutes=3), 5, f"receipt-of-{id_}")


@pytest.mark.parametrize(
    ("body", "source", "machines"),
    [
        (LOOK.to_json(), Source.PASSES, (ONE,)),
        (
            ReconcileRequest(ALL_CONTROL_PLANES, "the sweep").to_json(),
            Source.PASSES,
            (ALL_CONTROL_PLANES,),
        ),
        (ReconcileRequest(ONE, "later", due_s=1).to_json(), Source.INBOX, (ONE,)),
        (EVENT, Source.INBOX, ("i-0123456789abcdef0",)),
        (
            bodies("inbox-event-by-topic")[0],
            Source.INBOX,
            ("i-0123456789abcdef0", "i-0fedcba9876543210"),
        ),
    ],
)
def test_a_valid_dead_letter_names_its_machines(
    body: str, source: Source, machines: tuple[str, ...]
) -> None:
    found = inspect(letter(body, source))
    assert found.rejection is None
    assert len(found.machines) == len(machines)


@pytest.mark.parametrize(
    ("body", "source", "why"),
    [
        ("not a look", Source.PASSES, "the message is not JSON"),
        ('{"machine": "worker-1"}', Source.PASSES, "names no instance"),
        (EVENT, Source.PASSES, "names no instance"),
        ("not a look", Source.INBOX, "not JSON"),
        ('{"order": 4711}', Source.INBOX, "Regrow ignores a message of this kind"),
    ],
)
def test_an_invalid_dead_letter_says_why_and_stays(body: str, source: Source, why: str) -> None:
    world = World(dead_letters=[letter(body, source)])
    assert why in (inspect(world.dead_letters[0]).rejection or "")
    said = handle({"do": "put-back"}, desk_of(world), SETTINGS, now=NOW)
    assert (len(said["put_back"]), len(said["left"]), len(world.dead_letters)) == (0, 1, 1)
    assert (world.passes, world.inbox) == ([], [])


@given(st.text(), st.sampled_from(Source))
def test_any_dead_letter_can_be_shown(body: str, source: Source) -> None:
    found = inspect(letter(body, source))
    assert bool(found.machines) is (found.rejection is None)


def test_showing_dead_letters_leaves_them_in_their_queue() -> None:
    world = World(dead_letters=[letter(LOOK.to_json()), letter("not a look", id_="2")])
    said = handle({"do": "dead-letters"}, desk_of(world), SETTINGS, now=NOW)
    assert said["dead_letters"][0] == {
        "queue": "pass",
        "id": "059f36b4",
        "machines": [ONE],
        "sent_at": "2026-11-21T11:57:00+00:00",
        "received": 5,
        "body": LOOK.to_json(),
        "stays": None,
    }
    assert len(world.dead_letters) == 2
    assert [call.method for call in world.calls] == ["receive_dead", "release"]
    assert world.effects == []
    assert json.loads(json.dumps(said)) == said
    assert len(list_letters(FakeDeadLetters(world, "dead_letters"))) == 2


def test_a_returned_reconcile_request_gets_a_new_id_and_its_machine_is_healed() -> None:
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    # The request was sent a moment ago, so SQS would drop a second message with the same ID.
    world.deduplication["event-1"] = NOW
    world.dead_letters = [letter(LOOK.to_json())]
    handle({"do": "put-back"}, desk_of(world), SETTINGS, now=NOW)
    (request,) = world.passes
    assert (request, world.dead_letters) == (ReconcileRequest(ONE, "EC2 says terminated"), [])
    one_pass(world, request)
    assert ("fence", f"uid-of-{ONE}") in world.effects


def test_a_dead_letter_of_the_inbox_returns_to_the_inbox() -> None:
    world = World(dead_letters=[letter(EVENT, Source.INBOX)])
    handle({"do": "put-back"}, desk_of(world), SETTINGS, now=NOW)
    assert (world.inbox, world.dead_letters, world.passes) == ([EVENT], [], [])


def test_a_dead_letter_that_cannot_be_returned_does_not_stop_the_others() -> None:
    world = World(
        dead_letters=[
            letter("not a look", id_="1"),
            letter(EVENT, Source.INBOX, id_="2"),
            letter(ReconcileRequest(TWO, "x").to_json(), id_="3"),
        ]
    )

    def fails(call: Call) -> None:
        if call.method == "send_to_inbox":
            raise RetryableError("SQS: throttled")

    world.before = fails
    done, left = redrive(FakeDeadLetters(world, "dead_letters"), outside_of(world).queues, now=NOW)
    assert [one.letter.id for one in done] == ["3"]
    assert [(one.letter.id, (one.rejection or "")[:24]) for one in left] == [
        ("1", "the message is not JSON "),
        ("2", "it could not be put back"),
    ]
    assert [one.id for one in world.dead_letters] == ["1", "2"]


@pytest.mark.parametrize("method", ["enqueue_now", "delete_dead"])
@pytest.mark.parametrize("late", [False, True])
def test_a_crash_while_dead_letters_are_returned_loses_none(method: str, late: bool) -> None:
    world = World(dead_letters=[letter(LOOK.to_json())])

    def crash(call: Call) -> None:
        if call.method == method:
            raise Crash

    world.before, world.after = (lambda _: None, crash) if late else (crash, lambda _: None)
    with pytest.raises(Crash):
        handle({"do": "put-back"}, desk_of(world), SETTINGS, now=NOW)
    assert world.passes or world.dead_letters
