"""A Lease is silent by Regrow's own clock, and only while Regrow could watch it."""

from datetime import timedelta

import pytest

from functions.domain.objects.leases import Lease, LeaseReading, add_reading, late_leases
from tests.model.builders import NOW

SECOND = timedelta(seconds=1)


def watched(times_s, *, duration_s=40, version_of_other=lambda at_s: 100 + at_s):
    """Return the late Leases at the last of these times. Only `other` is renewed."""
    readings: tuple[LeaseReading, ...] = ()
    for at_s in times_s:
        leases = [
            Lease("silent", 50, NOW, duration_s * SECOND),
            Lease("other", version_of_other(at_s), NOW),
        ]
        at = NOW + at_s * SECOND
        readings = add_reading(readings, leases, at)
    return {one.lease.node_name: one.is_silent for one in late_leases(leases, readings[:-1], at)}


@pytest.mark.parametrize(
    ("times_s", "expected"),
    [
        ([0], {}),
        ([0, 10], {}),
        ([0, 10, 20], {"silent": False}),
        ([0, 10, 24], {"silent": False}),
        ([0, 10, 25], {"silent": True}),
        ([0, 35], {"silent": True}),
        ([0, 36], {}),
    ],
)
def test_a_lease_is_silent_after_25_seconds_without_a_gap_in_the_readings(times_s, expected):
    assert watched(times_s) == expected


@pytest.mark.parametrize(
    ("duration_s", "at_s", "is_silent"), [(120, 70, False), (120, 80, True), (4, 20, False)]
)
def test_a_longer_lease_gets_more_time_and_a_shorter_one_no_less(duration_s, at_s, is_silent):
    assert watched(range(0, at_s + 1, 10), duration_s=duration_s) == {"silent": is_silent}


def test_lower_versions_after_a_restore_of_etcd_do_not_count_as_silence():
    late = watched([0, 10, 20, 30], version_of_other=lambda at_s: at_s + (60 if at_s > 20 else 900))
    assert late == {}


def test_the_readings_do_not_grow_without_end():
    readings: tuple[LeaseReading, ...] = ()
    for at_s in range(0, 3600, 10):
        readings = add_reading(readings, [Lease("one", at_s, NOW)], NOW + at_s * SECOND)
    assert len(readings) == 34
