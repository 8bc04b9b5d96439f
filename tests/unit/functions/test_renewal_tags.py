"""Windows, maximum ages and percentages are read as people type them, or refused with the cause."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.policy.renewal_tags import (
    EXAMPLES,
    MAX_AGE_TAG,
    PERCENT_TAG,
    WINDOW_TAG,
    RenewalTags,
    read_renewal_tags,
)
from functions.domain.policy.renewal_window import parse_window

WEEKEND = "Sat Sun 02:00-06:00 Europe/Berlin"


def utc(text: str) -> datetime:
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def changes(window: str, since: str, count: int) -> list[str]:
    """Return the next times in UTC at which the window opens or closes."""
    found, now = [], utc(since)
    for _ in range(count):
        change = parse_window(window).next_change(now)
        assert change
        found.append(f"{change:%m-%d %H:%M}")
        now = change
    return found


@pytest.mark.parametrize(
    ("typed", "usual"),
    [
        (WEEKEND, WEEKEND),
        ("  sat,sun   2:00 - 6:00  europe/berlin ", WEEKEND),
        ("Saturday and Sunday, 02:00\u201306:00\u00a0Europe/Berlin", WEEKEND),
        ("weekends from 2am to 6 AM (Europe/Berlin)", WEEKEND),
        ("0200-0600 Sat-Sun Europe/Berlin", WEEKEND),
        ("Sat./Sun. 2.00-6.00 Europe/Berlin", WEEKEND),
        ("Sat+Sun 02:00:00-06:00:00 Europe/Berlin", WEEKEND),
        ("Fri - Mon 22-4 utc", "Mon Fri Sat Sun 22:00-04:00 UTC"),
        ("Tues to Thurs 10pm-12am GMT", "Tue Wed Thu 22:00-24:00 UTC"),
        ("weekdays 12am-12pm UTC-5", "Mon Tue Wed Thu Fri 00:00-12:00 UTC-05:00"),
        ("every day 01:00-02:00 UTC+05:30", "daily 01:00-02:00 UTC+05:30"),
        ("01:00-02:00 America/Port-au-Prince", "daily 01:00-02:00 America/Port-au-Prince"),
        ("Sundays Asia/Tokyo", "Sun 00:00-24:00 Asia/Tokyo"),
        ("Always", "always"),
        ("Mon 09:00-05:00 UTC", "Mon 09:00-05:00 UTC"),
        ("Mon 9am-5am UTC", "Mon 09:00-05:00 UTC"),
        ("Mon 11:00-10:00 UTC", "Mon 11:00-10:00 UTC"),
        ("Mon 9-17 UTC", "Mon 09:00-17:00 UTC"),
        ("Sat..Sun 2-6 Europe/Berlin", WEEKEND),
    ],
)
def test_a_window_is_read_as_people_type_it(typed: str, usual: str) -> None:
    assert str(parse_window(typed)) == usual
    assert parse_window(usual) == parse_window(typed)


@pytest.mark.parametrize(
    ("tag", "typed", "cause"),
    [
        (WINDOW_TAG, "Sat 02:00-06:00", "must end with a time zone"),
        (WINDOW_TAG, "Sat 02:00-06:00 EST", "must end with a time zone"),
        (WINDOW_TAG, "Sat 02:00-06:00 Europe/Berln", "unknown time zone 'Europe/Berln'"),
        (WINDOW_TAG, "Sat 02:00-06:00 Europe/", "unknown time zone"),
        (WINDOW_TAG, "Sat 02:00-06:00 ../UTC", "unknown time zone"),
        (WINDOW_TAG, "Sam 02:00-06:00 UTC", "'sam', which is not a day"),
        (WINDOW_TAG, "S 02:00-06:00 UTC", "'s', which is not a day"),
        (WINDOW_TAG, "Mon- 02:00-06:00 UTC", "not a day"),
        (WINDOW_TAG, "Sat 02:00 UTC", "one range of times"),
        (WINDOW_TAG, "Sat 02:00-03:00 Sun 04:00-05:00 UTC", "one range of times"),
        (WINDOW_TAG, "Fri 22:00-02:00 Sat UTC", "days before and after"),
        (WINDOW_TAG, "0 2 * * 6 UTC", "one range of times"),
        (WINDOW_TAG, "Sat 02:00-25:00 UTC", "25:00, which does not exist"),
        (WINDOW_TAG, "Sat 02:60-05:00 UTC", "02:60, which does not exist"),
        (WINDOW_TAG, "Sat 1pm-13pm UTC", "13:00pm, which does not exist"),
        (WINDOW_TAG, "Sat 2-6pm UTC", "am or pm with both"),
        (WINDOW_TAG, "Sat 02:00-02:00 UTC", "ends when it begins"),
        (WINDOW_TAG, "Sat 24:00-02:00 UTC", "begins at 24:00"),
        (WINDOW_TAG, "Mon-Fri 9-5 UTC", "write 09:00-17:00, or 09:00-05:00"),
        (WINDOW_TAG, "Mon-Fri 9:00 to 5:30 UTC", "write 09:00-17:30, or 09:00-05:30"),
        (WINDOW_TAG, "Sat 12-4 UTC", "write 12:00-16:00, or 12:00-04:00"),
        (WINDOW_TAG, "Mon..Sat 02:00-06:00 UTC", "a range of days or a list"),
        (WINDOW_TAG, "UTC", "neither days nor times"),
        (MAX_AGE_TAG, "30", "with the unit"),
        (MAX_AGE_TAG, "3m", "with the unit"),
        (MAX_AGE_TAG, "-3d", "with the unit"),
        (MAX_AGE_TAG, "1.000h", "with the unit"),
        (MAX_AGE_TAG, "0d", "at least 1h"),
        (PERCENT_TAG, "0", "from 1 to 100"),
        (PERCENT_TAG, "101", "from 1 to 100"),
        (PERCENT_TAG, "0.1", "from 1 to 100"),
    ],
)
def test_an_invalid_tag_names_its_cause_and_keeps_the_window_closed(
    tag: str, typed: str, cause: str
) -> None:
    saturday = utc("2026-06-06T02:00")
    assert read_renewal_tags(EXAMPLES).is_open(saturday)
    tags = read_renewal_tags(EXAMPLES | {tag: typed})
    (error,) = tags.errors
    assert error.startswith(f"{tag}: '{typed}' ")
    assert cause in error
    assert not tags.is_open(saturday)
    assert tags.next_opening(saturday) is None


@pytest.mark.parametrize(
    ("typed", "hours"),
    [("30d", 720), (" 30 Days", 720), ("720h", 720), ("2 weeks", 336), ("1d 12h", 36), ("1h", 1)],
)
def test_a_maximum_age_takes_hours_days_and_weeks(typed: str, hours: int) -> None:
    assert read_renewal_tags({MAX_AGE_TAG: typed}) == RenewalTags(max_age=timedelta(hours=hours))


@pytest.mark.parametrize(("typed", "percent"), [("1", 1), ("10%", 10), (" 100 % ", 100)])
def test_a_percentage_may_have_its_sign(typed: str, percent: int) -> None:
    assert read_renewal_tags({PERCENT_TAG: typed}) == RenewalTags(percent=percent)


@pytest.mark.parametrize("typed", ["", " ", "never", "Off"])
def test_a_tag_that_is_switched_off_counts_as_missing(typed: str) -> None:
    tags = read_renewal_tags(dict.fromkeys(EXAMPLES, typed))
    assert tags == RenewalTags()
    assert not tags.is_open(utc("2026-06-06T02:00"))


@given(st.text() | st.from_regex(r"[a-zA-Z ,-]{0,9}[0-9:apm -]{0,12} (UTC|a/\W)", fullmatch=True))
def test_no_text_makes_the_reading_fail_or_reaches_a_terminal_unescaped(typed: str) -> None:
    errors = read_renewal_tags(dict.fromkeys(EXAMPLES, typed)).errors
    assert all(error.isprintable() for error in errors)


def test_a_window_across_midnight_belongs_to_the_day_on_which_it_opens() -> None:
    sunday_noon = "2026-06-07T12:00"
    assert changes("Sun 22:00-02:00 UTC", sunday_noon, 3) == [
        "06-07 22:00", "06-08 02:00", "06-14 22:00",
    ]  # fmt: skip


def test_the_days_are_those_of_the_time_zone() -> None:
    opens, closes = changes("Mon 01:00-02:00 Asia/Kathmandu", "2026-06-06T00:00", 2)
    assert (opens, closes) == ("06-07 19:15", "06-07 20:15")


def test_a_window_keeps_its_local_time_when_summer_time_begins() -> None:
    assert changes("04:00-06:00 Europe/Berlin", "2026-03-28T00:00", 4) == [
        "03-28 03:00", "03-28 05:00", "03-29 02:00", "03-29 04:00",
    ]  # fmt: skip


def test_a_window_that_begins_in_the_skipped_hour_opens_after_it() -> None:
    opens, closes = changes("Sun 02:30-06:00 Europe/Berlin", "2026-03-28T00:00", 2)
    assert (opens, closes) == ("03-29 01:00", "03-29 04:00")


def test_a_window_inside_the_skipped_hour_waits_for_its_next_day() -> None:
    assert changes("Sun 02:00-03:00 Europe/Berlin", "2026-03-22T02:00", 1) == ["04-05 00:00"]


def test_a_window_across_the_repeated_hour_is_an_hour_longer() -> None:
    opens, closes = changes("Sun 02:00-06:00 Europe/Berlin", "2026-10-24T00:00", 2)
    assert (opens, closes) == ("10-25 00:00", "10-25 05:00")


def test_a_window_inside_the_repeated_hour_opens_twice() -> None:
    assert changes("Sun 01:00-01:30 America/New_York", "2026-10-31T00:00", 4) == [
        "11-01 05:00", "11-01 05:30", "11-01 06:00", "11-01 06:30",
    ]  # fmt: skip


def test_the_next_opening_of_an_open_window_is_now() -> None:
    tags = read_renewal_tags({WINDOW_TAG: WEEKEND})
    assert tags.next_opening(utc("2026-06-05T23:59:30")) == utc("2026-06-06T00:00")
    assert tags.next_opening(utc("2026-06-06T03:59:59")) == utc("2026-06-06T03:59:59")
    assert tags.next_opening(utc("2026-06-06T04:00")) == utc("2026-06-07T00:00")
    assert parse_window("always").next_change(utc("2026-06-06T04:00")) is None
