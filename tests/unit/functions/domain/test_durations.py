"""Reasons give a duration with its units."""

from datetime import timedelta

import pytest

from functions.domain.objects.durations import duration_text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-3, "0 s"),
        (59.9, "59 s"),
        (60, "1 min"),
        (490, "8 min 10 s"),
        (3604.284361, "1 h"),
        (26 * 3600 + 90, "26 h 1 min"),
    ],
)
def test_a_duration_has_its_two_largest_units_and_no_fraction(seconds, text):
    assert duration_text(timedelta(seconds=seconds)) == text
