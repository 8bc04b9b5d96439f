"""Counters are measured between two readings. A limit's timer starts when the limit is exceeded."""

from __future__ import annotations

import math
from typing import Any

import pytest

from infra.node.agent.collectors import samples
from infra.node.agent.metrics import (
    Gauge,
    Limit,
    Reading,
    broken_since,
    limits,
    metric_values,
    quantile,
)

BUCKETS = {0.1: 50.0, 0.5: 90.0, 1.0: 100.0, math.inf: 100.0}


def grown(name: str, *counters: dict[str, float], every_s: float = 60.0) -> float | None:
    readings = [Reading(every_s * number, counters=one) for number, one in enumerate(counters)]
    found = metric_values(readings, over_s=60.0)
    return found[name].value if name in found else None


@pytest.mark.parametrize(
    ("name", "counters", "value"),
    [
        ("CpuUsedPercent", [{"cpu_busy": 10, "cpu": 100}, {"cpu_busy": 40, "cpu": 200}], 30),
        ("CpuUsedPercent", [{"cpu_busy": 10, "cpu": 100}], None),
        ("NetworkErrorsPerMinute", [{"network_errors": 5}, {"network_errors": 12}], 7),
        # The counter fell because a network interface disappeared.
        ("NetworkErrorsPerMinute", [{"network_errors": 3001}, {"network_errors": 3000}], 0),
        (
            "ApiServerErrorsPercent",
            [{"api_errors": 1, "api_calls": 100}, {"api_errors": 6, "api_calls": 200}],
            5,
        ),
        (
            "ApiServerErrorsPercent",
            [{"api_errors": 1, "api_calls": 100}, {"api_errors": 1, "api_calls": 100}],
            None,
        ),
        (
            "ApiServerErrorsPercent",
            [{"api_errors": 9, "api_calls": 900}, {"api_errors": 1, "api_calls": 10}],
            10,
        ),
        ("EtcdLeaderChangesPerHour", [{"etcd_leader_changes": n} for n in (2, 3, 3, 5)], 3),
        ("EtcdLeaderChangesPerHour", [{}, {"etcd_leader_changes": 2}], None),
    ],
)
def test_a_rate_is_computed_from_growing_counters(
    name: str, counters: list[dict[str, float]], value: float | None
) -> None:
    assert grown(name, *counters) == (None if value is None else pytest.approx(value))


def test_only_leader_changes_of_the_last_hour_count() -> None:
    changes = [{"etcd_leader_changes": float(number)} for number in (0, 5, 6, 6)]
    assert grown("EtcdLeaderChangesPerHour", *changes, every_s=1500.0) == 1


@pytest.mark.parametrize(("share", "seconds"), [(0.5, 0.1), (0.9, 0.5), (0.95, 0.75), (0.99, 0.95)])
def test_quantiles_are_computed_like_in_prometheus(share: float, seconds: float) -> None:
    assert quantile(share, BUCKETS) == pytest.approx(seconds)


def test_a_quantile_beyond_the_last_bucket_is_the_bound_of_that_bucket() -> None:
    assert quantile(0.99, {1.0: 5.0, math.inf: 10.0}) == 1.0
    assert quantile(0.99, {1.0: 0.0, math.inf: 0.0}) is None


def test_call_durations_count_only_calls_since_the_last_reading() -> None:
    slow = {0.1: 50.0, 0.5: 90.0, 1.0: 200.0, math.inf: 200.0}
    readings = [
        Reading(60.0 * number, histograms={"api_seconds": one})
        for number, one in enumerate((BUCKETS, slow))
    ]
    assert metric_values(readings, 60.0)["ApiServerP99Ms"].value == pytest.approx(995)
    # The counters were reset.
    assert metric_values(list(reversed(readings)), 60.0)["ApiServerP99Ms"].value == pytest.approx(
        950
    )


def test_a_limit_counts_as_exceeded_since_the_first_value_beyond_it() -> None:
    disk = Limit("DiskUsedPercent", "machine", 300.0, above=85)
    since = broken_since({}, {disk.name: Gauge(86)}, [disk], 10.0)
    assert since == {disk.name: 10.0}
    assert broken_since(since, {disk.name: Gauge(99)}, [disk], 70.0) == since
    # A metric that could not be read changes nothing.
    assert broken_since(since, {}, [disk], 70.0) == since
    assert broken_since(since, {disk.name: Gauge(85)}, [disk], 70.0) == {}


def test_every_limit_belongs_to_a_metric_that_is_measured() -> None:
    """The test reads the real file, because a limit on an unmeasured metric would never fire."""
    buckets: Any = {"api_seconds": BUCKETS, "etcd_fsync_seconds": BUCKETS}
    grow = ("cpu_busy", "cpu", "network_errors", "api_errors", "api_calls", "etcd_leader_changes")
    gauges = (
        "MemoryUsedPercent",
        "DiskUsedPercent",
        "InodesUsedPercent",
        "ClockOffsetMs",
        "CertificateLeftPercent",
    )
    readings = [
        Reading(
            60.0 * number,
            dict.fromkeys((*gauges, "EtcdSizePercent"), Gauge(1.0)),
            dict.fromkeys(grow, float(number)),
            {
                name: {bound: many * number for bound, many in one.items()}
                for name, one in buckets.items()
            },
        )
        for number in (1, 2)
    ]
    of_control_plane = {limit.name for limit in limits(control_plane=True)}
    assert of_control_plane == set(metric_values(readings, 60.0))
    assert {limit.name for limit in limits(control_plane=False)} < of_control_plane


def test_samples_are_read_as_prometheus_writes_them() -> None:
    page = [
        "# TYPE a_total counter\n",
        'a_total{code="200",path="/x{y}",said="\\"hm\\""} 12\n',
        "b_bytes 1.5e+06\n",
        "b_bytes_more 1\n",
        'a_total{code="500"} 3 1700000000\n',
    ]
    found = list(samples(page, ("a_total", "b_bytes")))
    assert [(name, labels.get("code"), value) for name, labels, value in found] == [
        ("a_total", "200", 12.0),
        ("b_bytes", None, 1.5e6),
        ("a_total", "500", 3.0),
    ]
