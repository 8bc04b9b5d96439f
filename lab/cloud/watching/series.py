"""The values that an alarm evaluates: one for each period."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from moto.cloudwatch.models import Alarm, MetricDatumBase, Statistics

from lab.cloud.events.payloads import utc

# Only labels in quotes are accepted. CloudWatch refuses some 800 reserved words, such as `cluster`,
# without quotes.
_QUERY = re.compile(
    r"SELECT (?P<function>MAX|MIN|SUM|AVG)\((?P<name>\w+)\) FROM "
    r'SCHEMA\("(?P<namespace>[^"]+)"(?P<labels>(, "\w+")+)\)'
    r""" WHERE "(?P<label>\w+)" = '(?P<value>[^']*)'"""
)
_STATISTICS = {"MAX": "Maximum", "MIN": "Minimum", "SUM": "Sum", "AVG": "Average"}


@dataclass(frozen=True)
class Series:
    """All metrics with this name and matching dimensions, combined into one series.

    `fits` says whether the dimensions of a data point match. `statistic`, such as `Sum`, combines
    the data points of one period.
    """

    namespace: str
    name: str
    fits: Callable[[Mapping[str, str]], bool]
    statistic: str
    period_s: int

    def values(
        self, data: Iterable[MetricDatumBase], until: datetime, periods: int, second_s: float
    ) -> list[float | None]:
        """Return one value for each period up to `until`, with the oldest first.

        A period without data has the value None. `second_s` says how long one second of a period
        lasts.
        """
        period = timedelta(seconds=self.period_s * second_s)
        data_by_period: list[list[MetricDatumBase]] = [[] for _ in range(periods)]
        for datum in data:
            age = until - utc(datum.timestamp)
            # Round up, so that the last period, which ends just before `until`, has the number 1.
            number = -(age // -period)
            if not 1 <= number <= periods:
                continue
            dimensions = {dimension.name: dimension.value for dimension in datum.dimensions}
            if self.fits(dimensions):
                data_by_period[-number].append(datum)
        return [self._combined(in_period) if in_period else None for in_period in data_by_period]

    def _combined(self, data: list[MetricDatumBase]) -> float:
        """Return the statistic of the data points of one period. There must be at least one."""
        statistics = Statistics([self.statistic], data[0].timestamp)
        statistics.metric_data = data
        return float(statistics.get_statistics_for_type(self.statistic))


def series_of(alarm: Alarm) -> Series:
    """Return the series that the alarm watches.

    This is one metric with exactly the alarm's dimensions, or a Metrics Insights query.

    Raise NotImplementedError for percentiles, metric math, and queries in any other form than
    `_QUERY`.
    """
    if alarm.extended_statistic:
        raise NotImplementedError(
            f"{alarm.name} watches a percentile, which the local CloudWatch does not know"
        )
    if not alarm.metric_data_queries:
        exact = {dimension.name: dimension.value for dimension in alarm.dimensions}
        return Series(
            alarm.namespace, alarm.metric_name, exact.__eq__, alarm.statistic, int(alarm.period)
        )
    query = alarm.metric_data_queries[0]
    parsed = _QUERY.fullmatch(query.expression or "")
    if parsed is None or len(alarm.metric_data_queries) > 1:
        raise NotImplementedError(
            f"{alarm.name} watches an expression that the local CloudWatch cannot read"
        )
    labels = set(re.findall(r"\w+", parsed["labels"]))

    def fits(dimensions: Mapping[str, str]) -> bool:
        """Return whether the dimensions have exactly the query's labels and satisfy its WHERE."""
        if set(dimensions) != labels:
            return False
        return dimensions[parsed["label"]] == parsed["value"]

    return Series(
        parsed["namespace"],
        parsed["name"],
        fits,
        _STATISTICS[parsed["function"]],
        int(query.period),
    )
