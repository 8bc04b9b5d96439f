"""An AWS notice applies as long as it can be true, whatever text is written on a Node."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.objects.notice import (
    REBALANCE_VALID_FOR,
    SPOT_NOTICE,
    SPOT_OVERDUE_AFTER,
    Cause,
    Notice,
    ScheduledEvent,
)
from tests.model.builders import NOW

MOMENTS = st.datetimes(datetime(2000, 1, 1), datetime(2999, 12, 31), timezones=st.just(UTC))  # noqa: DTZ001 - hypothesis
NOTICES = st.builds(
    Notice,
    st.sampled_from(Cause),
    st.text(st.characters(exclude_categories=["C", "Z"]), max_size=64),
    MOMENTS,
    MOMENTS,
)


@given(NOTICES)
def test_a_notice_is_read_back_as_it_was_written(notice: Notice) -> None:
    assert Notice.from_json(notice.to_json()) == notice


@given(
    st.text()
    | st.builds(lambda text: f'{{"cause": "spot-interruption", "until": "{text}"}}', st.text())
)
def test_any_other_text_is_not_a_notice(text: str) -> None:
    assert Notice.from_json(text) is None


@pytest.mark.parametrize(
    "moment", ["2026-11-21T12:00:00", "0001-01-01T00:00:00+00:00", "soon", 7, None]
)
def test_a_notice_with_an_invalid_time_is_not_accepted(
    moment: object,
) -> None:
    whole = Notice(Cause.SPOT, "stop", NOW, NOW).to_json()
    assert Notice.from_json(whole) is not None
    assert (
        Notice.from_json(whole.replace(f'"{NOW.isoformat()}"', repr(moment).replace("'", '"'), 1))
        is None
    )


@given(NOTICES, MOMENTS)
def test_no_moment_however_far_makes_the_question_fail(notice: Notice, at: datetime) -> None:
    assert notice.in_effect(at) in (True, False)


@pytest.mark.parametrize(
    ("cause", "ahead", "heeded"),
    [
        (Cause.SPOT, SPOT_NOTICE, True),
        (Cause.SPOT, SPOT_NOTICE + timedelta(minutes=2), False),
        (Cause.SPOT, timedelta(seconds=1) - SPOT_OVERDUE_AFTER, True),
        (Cause.SPOT, -SPOT_OVERDUE_AFTER, False),
        (Cause.REBALANCE, REBALANCE_VALID_FOR, True),
        (Cause.REBALANCE, REBALANCE_VALID_FOR + timedelta(minutes=2), False),
        (Cause.REBALANCE, timedelta(0), False),
        (Cause.MAINTENANCE, timedelta(days=14), True),
        (Cause.MAINTENANCE, -timedelta(days=14), True),
    ],
)
def test_a_notice_is_in_effect_from_its_announcement_until_it_is_pointless(
    cause: Cause, ahead: timedelta, heeded: bool
) -> None:
    assert Notice(cause, "", NOW, NOW + ahead).in_effect(NOW) is heeded


@pytest.mark.parametrize(
    ("description", "over"),
    [
        ("", False),
        ("The instance will be rebooted", False),
        ("[Completed] x", True),
        ("[Canceled] x", True),
    ],
)
def test_a_scheduled_event_is_over_when_ec2_says_so(description: str, over: bool) -> None:
    assert ScheduledEvent("instance-reboot", NOW, description).is_over is over


def test_control_characters_in_a_notice_on_a_node_are_escaped():
    written = Notice(Cause.SPOT, "stop\x1b[2J", NOW, NOW).to_json()
    assert Notice.from_json(written) == Notice(Cause.SPOT, r"stop\x1b[2J", NOW, NOW)
