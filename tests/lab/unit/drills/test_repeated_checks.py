"""A drill repeats its checks, and leaves the CPU to the cluster that it measures."""

import time
from types import SimpleNamespace
from typing import Any

from regrow.checks.context import Observation
from regrow.checks.findings import Finding


def repeat_a_slow_check(*, passes_at, within_s):
    """Return how often a check of 20 ms was made, and whether it passed in the end."""
    calls: list[Finding] = []

    def check():
        time.sleep(0.02)
        calls.append(Finding("it heals", len(calls) + 1 == passes_at, ""))
        return (calls[-1],)

    idle: Any = SimpleNamespace(read=lambda: None)
    drill = Observation(idle, idle, idle, idle, idle, print)
    (last,) = drill.until(check, within_s=within_s, every_s=0.001)
    return len(calls), last.kept


def test_a_slow_check_is_repeated_only_after_a_pause_of_ten_times_its_length():
    calls, has_passed = repeat_a_slow_check(passes_at=None, within_s=0.4)

    assert calls <= 3
    assert not has_passed


def test_a_slow_check_is_repeated_until_it_passes():
    assert repeat_a_slow_check(passes_at=2, within_s=60) == (2, True)
