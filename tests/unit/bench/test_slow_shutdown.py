"""The benchmark of a slow shutdown fails if one volume moves late."""

import pytest

from tools.bench.volume import faults_of_slow_shutdown


def record(took_s, *, kept=True):
    finding = {"promise": "one machine at a time had it", "kept": kept, "seen": "i-1"}
    return {"terminated_to_attached_elsewhere_s": took_s, "findings": [finding]}


def test_a_volume_that_moves_at_the_limit_passes():
    assert faults_of_slow_shutdown(record(30.0)) == []


@pytest.mark.parametrize(("took_s", "seen"), [(30.01, "(30.01 s)"), (None, "(never)")])
def test_a_volume_that_moves_late_or_never_fails(took_s, seen):
    (fault,) = faults_of_slow_shutdown(record(took_s))
    assert fault.endswith(f"within 30 s of `terminated` {seen}")


def test_a_quick_move_does_not_excuse_a_broken_promise():
    faults = faults_of_slow_shutdown(record(2.0, kept=False))
    assert faults == ["not kept: one machine at a time had it (i-1)"]
