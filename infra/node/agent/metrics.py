"""Compares the values of a machine with their limits. The only I/O is to read limits.json.

`metric_values` turns a series of readings into current values. `broken_since` then tracks for how
long each value has been beyond its limit.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

LIMITS_FILE = Path(__file__).resolve().parents[1] / "limits.json"
AN_HOUR_S = 3600.0
MACHINE = "machine"
"""The section of limits.json that applies to every machine."""
CONTROL_PLANE = "control-plane"
"""The section of limits.json that applies only to control planes."""

Buckets = Mapping[float, float]
"""A histogram of Prometheus: the upper bound of each bucket, and the count up to it."""


@dataclass(frozen=True)
class Gauge:
    """A value at one moment. `detail` names the worst item, or the source."""

    value: float
    detail: str = ""


@dataclass(frozen=True)
class Reading:
    """Everything that was read at one moment.

    `at_s` is monotonic time. Counters and histograms grow until their program restarts. `unread`
    has the reason for each source that could not be read.
    """

    at_s: float
    gauges: Mapping[str, Gauge] = field(default_factory=dict)
    counters: Mapping[str, float] = field(default_factory=dict)
    histograms: Mapping[str, Buckets] = field(default_factory=dict)
    unread: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Limit:
    """A limit of limits.json.

    - `name` is the metric, such as `DiskUsedPercent`.
    - `scope` is `MACHINE` for all machines, or `CONTROL_PLANE`.
    - `for_s` is how long the limit must be broken before that counts as a problem.
    - A value greater than `above`, or less than `below`, breaks the limit.
    """

    name: str
    scope: str
    for_s: float
    above: float | None = None
    below: float | None = None

    def broken_by(self, value: float) -> bool:
        """Return whether the value is beyond the limit. A value exactly at the limit is allowed."""
        if self.above is not None and value > self.above:
            return True
        return self.below is not None and value < self.below

    def __str__(self) -> str:
        """Return the values that break the limit, such as "> 85"."""
        if self.above is not None:
            return f"> {self.above:g}"
        return f"< {self.below:g}"


def limits(control_plane: bool, file: Path = LIMITS_FILE) -> tuple[Limit, ...]:
    """Return the limits for this machine.

    A control plane has its own limits in addition to those of all machines.

    Of each entry in the file, only the bound and `for_minutes` are read. The sections for the
    cluster and for the remediator are skipped.
    """
    scopes = (MACHINE, CONTROL_PLANE) if control_plane else (MACHINE,)
    sections = json.loads(file.read_text())
    applicable = []
    for scope, section in sections.items():
        if scope not in scopes:
            continue
        for name, limit in section.items():
            for_s = limit["for_minutes"] * 60
            above = limit.get("above")
            below = limit.get("below")
            applicable.append(Limit(name, scope, for_s, above, below))
    return tuple(applicable)


def metric_values(readings: Sequence[Reading], over_s: float) -> dict[str, Gauge]:
    """Return all values that the readings give, by metric name.

    `readings` has the oldest reading first. Counters are compared over the last `over_s` seconds,
    or since the first reading if that is younger. Only etcd's leader changes are compared over an
    hour. A value is missing if it could not be read, or if it needs a second reading.
    """
    if not readings:
        return {}
    now = readings[-1]
    values = dict(now.gauges)
    before = _earlier_reading(readings, over_s)
    if before is now:
        return values
    of_last_hour = (reading for reading in readings if now.at_s - reading.at_s <= AN_HOUR_S)
    hour_ago = next(of_last_hour)
    rates = {
        "CpuUsedPercent": _percent(before, now, "cpu_busy", "cpu"),
        "NetworkErrorsPerMinute": _network_errors_per_minute(before, now),
        "ApiServerErrorsPercent": _percent(before, now, "api_errors", "api_calls"),
        "ApiServerP99Ms": _p99_ms(before, now, "api_seconds"),
        "EtcdFsyncP99Ms": _p99_ms(before, now, "etcd_fsync_seconds"),
        "EtcdLeaderChangesPerHour": _growth(hour_ago, now, "etcd_leader_changes"),
    }
    for name, rate in rates.items():
        if rate is not None:
            values[name] = Gauge(rate)
    return values


def _earlier_reading(readings: Sequence[Reading], over_s: float) -> Reading:
    """Return the newest reading that was taken at least `over_s` seconds before the last reading.

    If no reading is that old, return the first. With a single reading, that is also the last.
    """
    now = readings[-1]
    for reading in reversed(readings[:-1]):
        age_s = now.at_s - reading.at_s
        if age_s >= over_s:
            return reading
    return readings[0]


def _network_errors_per_minute(before: Reading, now: Reading) -> float | None:
    """Return the faulty packets per minute between two readings.

    Return None if one of the readings lacks the counter.
    """
    errors = _growth(before, now, "network_errors", sums=True)
    if errors is None:
        return None
    minutes = (now.at_s - before.at_s) / 60
    return errors / minutes


def _growth(before: Reading, now: Reading, name: str, *, sums: bool = False) -> float | None:
    """Return how much a counter has grown, or None if one of the readings lacks it.

    A smaller counter has started again at 0. With `sums`, the counter adds up several links. If it
    is smaller, a link is gone, and the growth counts as 0.
    """
    if name not in before.counters or name not in now.counters:
        return None
    old = before.counters[name]
    new = now.counters[name]
    if new >= old:
        return new - old
    if sums:
        return 0.0
    return new


def _percent(before: Reading, now: Reading, part: str, total: str) -> float | None:
    """Return the growth of the counter `part` in percent of the growth of `total`.

    Return None if a counter is missing, or if `total` has not grown.
    """
    part_growth = _growth(before, now, part)
    total_growth = _growth(before, now, total)
    if part_growth is None or not total_growth:
        return None
    return 100 * part_growth / total_growth


def _p99_ms(before: Reading, now: Reading, name: str) -> float | None:
    """Return the 99th percentile of the durations between two readings, in milliseconds.

    `name` is a histogram in seconds. If its program has restarted meanwhile, the newer histogram
    counts as a whole. Return None if a reading lacks the histogram, or if nothing was counted.
    """
    if name not in before.histograms or name not in now.histograms:
        return None
    old = before.histograms[name]
    new = now.histograms[name]
    growth = {}
    for bound, count in new.items():
        earlier_count = old.get(bound, 0.0)
        growth[bound] = count - earlier_count
    has_restarted = any(count < 0 for count in growth.values())
    recent_buckets = new if has_restarted else growth
    seconds = quantile(0.99, recent_buckets)
    if seconds is None:
        return None
    return 1000 * seconds


def quantile(share: float, buckets: Buckets) -> float | None:
    """Return the same quantile as Prometheus' histogram_quantile, or None for an empty histogram.

    It is linear within a bucket. Beyond the last finite bound, the result is that bound. For
    example, the buckets `{1.0: 10, 2.0: 20}` give 1.5 for the share 0.75.
    """
    bounds = sorted(buckets)
    if not bounds:
        return None
    total_count = buckets[bounds[-1]]
    if not total_count:
        return None
    rank = share * total_count
    lower_bound = 0.0
    lower_count = 0.0
    for bound in bounds:
        count = buckets[bound]
        if count >= rank:
            if bound == float("inf"):
                return lower_bound
            width = bound - lower_bound
            in_bucket = (count - lower_count) or 1.0
            rank_in_bucket = rank - lower_count
            return lower_bound + width * rank_in_bucket / in_bucket
        lower_bound = bound
        lower_count = count
    return lower_bound


def broken_since(
    before: Mapping[str, float], known: Mapping[str, Gauge], limits: Iterable[Limit], now_s: float
) -> dict[str, float]:
    """Return the names of the limits that are broken, each with the time since when.

    `before` is the result of the previous call, and `known` has the current values. If a value
    cannot be read now, its limit stays as it was.
    """
    broken = {}
    for limit in limits:
        gauge = known.get(limit.name)
        was_broken = limit.name in before
        is_broken = limit.broken_by(gauge.value) if gauge else was_broken
        if is_broken:
            broken[limit.name] = before.get(limit.name, now_s)
    return broken
