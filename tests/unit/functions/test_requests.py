"""A reconcile request survives serialization, and delayed requests are due on common ticks.

An invalid message raises an error that says what is wrong with it.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.objects.requests import COARSE_TICK_FROM, TICK, ReconcileRequest, next_tick
from functions.domain.objects.resources import InstanceId
from functions.errors import PermanentError
from tests.model.builders import NOW, ONE, TWO, machine

TIMES = st.datetimes(datetime(2024, 1, 1), datetime(2100, 1, 1), timezones=st.just(UTC))  # noqa: DTZ001
LOOKS = st.builds(
    ReconcileRequest,
    st.integers(0, 16**17 - 1).map(machine),
    st.text(),
    st.integers(0, 100),
    st.none() | st.integers(0, 2**40),
)


@given(LOOKS)
def test_a_reconcile_request_is_read_as_it_was_written(request: ReconcileRequest) -> None:
    assert ReconcileRequest.from_json(request.to_json()) == request


@given(TIMES, st.timedeltas(timedelta(0), COARSE_TICK_FROM - timedelta(microseconds=1)))
def test_a_later_reconcile_request_is_due_on_a_tick_and_at_most_one_tick_late(
    now: datetime, after: timedelta
) -> None:
    tick = next_tick(now, after)
    assert timedelta(0) <= tick - (now + after) < TICK
    assert tick.timestamp() % TICK.total_seconds() == 0


@given(TIMES, st.integers(10, 600))
def test_repeated_requests_that_began_at_different_times_meet_after_a_long_wait(
    now: datetime, wait_s: int
) -> None:
    after = timedelta(seconds=wait_s)
    tick = next_tick(now, after)
    assert after / 2 <= tick - now < after * 1.5
    assert tick.timestamp() % wait_s == 0
    assert next_tick(tick, after) == tick + after


@given(st.timedeltas(timedelta(0), TICK - timedelta(microseconds=1)))
def test_reconcile_requests_from_one_tick_are_due_together(apart: timedelta) -> None:
    on_grid = next_tick(NOW, timedelta(0)) + timedelta(microseconds=1)
    first = next_tick(on_grid, timedelta(seconds=2))
    assert next_tick(on_grid + apart, timedelta(seconds=2)) in (first, first + TICK)
    assert next_tick(on_grid + TICK - timedelta(microseconds=1), timedelta(seconds=2)) == first


def test_each_machine_has_its_own_message_group() -> None:
    assert (
        ReconcileRequest(ONE, "a").message_group
        == ReconcileRequest(ONE, "b").message_group
        != ReconcileRequest(TWO, "a").message_group
    )


@pytest.mark.parametrize(
    ("body", "says"),
    [
        ("", "not JSON"),
        ("not a look", "not JSON"),
        ("[" * 100_000, "not JSON"),
        ("[]", "not an object"),
        ("null", "not an object"),
        ("{}", "names no instance"),
        ('{"machine": "i-1"}', "names no instance"),
        ('{"machine": ["i-00000001"]}', "names no instance"),
        ('{"machine": "i-00000001; rm -rf /"}', "names no instance"),
        ('{"machine": "i-00000001", "tries": -1}', "not a whole number"),
        ('{"machine": "i-00000001", "tries": "1"}', "not a whole number"),
        ('{"machine": "i-00000001", "due_s": 1.5}', "not a whole number"),
    ],
)
def test_an_invalid_message_says_why_it_can_never_be_parsed(body: str, says: str) -> None:
    with pytest.raises(PermanentError, match=says):
        ReconcileRequest.from_json(body)


@given(st.text())
def test_any_text_is_a_reconcile_request_or_a_permanent_error(body: str) -> None:
    with pytest.raises(PermanentError):
        ReconcileRequest.from_json(body)


def test_a_short_message_written_by_hand_is_a_valid_reconcile_request() -> None:
    assert ReconcileRequest.from_json('{"machine": "i-00000001"}') == ReconcileRequest(
        InstanceId("i-00000001"), ""
    )
