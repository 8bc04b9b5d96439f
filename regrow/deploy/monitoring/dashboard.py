"""The dashboard for an operator at night.

It shows the alarms first, then the cluster, then each value with its limit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

from regrow.deploy.monitoring.limits import MACHINES_REPORT_EACH_MIN, Limit, LimitScope
from regrow.deploy.monitoring.metrics import metric_of, restarts_of_machines, worst_of_machines

_Widget = dict[str, Any]
"""A widget's `type` and `properties`. `_placed` adds its position and its size."""
_Row = tuple[int, int, list[_Widget]]
"""A row's height, the width of each widget in columns, and the widgets from left to right."""

# A dashboard has this many columns.
_FULL_WIDTH = 24
_GRAPHS_A_ROW = 4
_TITLES = {
    LimitScope.CLUSTER: "The cluster",
    LimitScope.CONTROL_PLANE: "API server and etcd, the worst of the control planes",
    LimitScope.MACHINE: "Machines, the worst of each group",
    LimitScope.REMEDIATOR: "Regrow: its queues and functions",
}
_HEAD = """# {cluster}
What Regrow would do now about each machine, and what keeps it from that:
```
regrow machines --cluster {cluster}
```
If a graph has no line, no values were reported."""


def dashboard(
    limits: Sequence[Limit], *, cluster: str, region: str, alarms: Sequence[str]
) -> dict[str, Any]:
    """Return the body of a CloudWatch dashboard. `alarms` are the ARNs of the alarms.

    From top to bottom, it has:

    1. a heading, with the command that shows the machines
    2. the state of each alarm
    3. the current value for each limit of the cluster
    4. a section for each scope, with a graph for each of its limits
    """
    heading = _text(_HEAD.format(cluster=cluster))
    states = {"type": "alarm", "properties": {"title": "Alarms", "alarms": list(alarms)}}
    rows: list[_Row] = [
        (3, _FULL_WIDTH, [heading]),
        (6, _FULL_WIDTH, [states]),
    ]
    cluster_limits = _limits_of(LimitScope.CLUSTER, limits)
    if cluster_limits:
        series = [_series(limit, cluster) for limit in cluster_limits]
        now = _metrics("Now", region, series, view="singleValue", period=60)
        rows.append((3, _FULL_WIDTH, [now]))
    for scope, title in _TITLES.items():
        graphs = [_graph(limit, cluster, region) for limit in _limits_of(scope, limits)]
        if scope is LimitScope.MACHINE:
            restarts = restarts_of_machines(cluster)
            restarts_graph = _group_graph("AgentRestarts", restarts, region)
            graphs.append(restarts_graph)
        rows += _section(title, graphs)
    widgets = list(_placed(rows))
    return {"widgets": widgets}


def _limits_of(scope: LimitScope, limits: Sequence[Limit]) -> list[Limit]:
    """Return the limits of this scope, in their given order."""
    return [limit for limit in limits if limit.of is scope]


def _section(title: str, graphs: list[_Widget]) -> list[_Row]:
    """Return the rows of a section: its heading, and then its graphs, _GRAPHS_A_ROW in each row.

    A section without graphs has no rows, so that the dashboard shows no empty heading.
    """
    if not graphs:
        return []
    heading = _text(f"## {title}")
    rows = [(1, _FULL_WIDTH, [heading])]
    graph_width = _FULL_WIDTH // _GRAPHS_A_ROW
    for first in range(0, len(graphs), _GRAPHS_A_ROW):
        in_row = graphs[first : first + _GRAPHS_A_ROW]
        rows.append((5, graph_width, in_row))
    return rows


def _placed(rows: Iterable[_Row]) -> Iterator[_Widget]:
    """Yield each widget with its position and its size. Each row begins below the previous row."""
    top = 0
    for height, width, widgets in rows:
        for column, widget in enumerate(widgets):
            left = column * width
            yield {"x": left, "y": top, "width": width, "height": height, **widget}
        top += height


def _graph(limit: Limit, cluster: str, region: str) -> _Widget:
    """Return the graph of a limit's value, with the bound as a horizontal line.

    Values of machines get a line for each group. A summed limit shows the sum over its minutes, as
    its alarm does. Any other limit shows the maximum of each minute.
    """
    bound_line = {"label": limit.text, "value": limit.bound}
    bound = {"horizontal": [bound_line]}
    if limit.of.reported_by_machines:
        worst = worst_of_machines(limit, cluster)
        return _group_graph(limit.name, worst, region, annotations=bound)
    period_min = limit.minutes if limit.summed else 1
    period_s = 60 * period_min
    series = [_series(limit, cluster)]
    return _metrics(
        limit.name, region, series, view="timeSeries", period=period_s, annotations=bound
    )


def _group_graph(title: str, query: str, region: str, **more: Any) -> _Widget:
    """Return a graph of the values of machines, with a line for each group.

    `query` is a Metrics Insights query without GROUP BY. `more` are further widget properties.
    """
    query_by_group = f'{query} GROUP BY "group"'
    series = [[{"expression": query_by_group, "id": "groups", "label": ""}]]
    period_s = MACHINES_REPORT_EACH_MIN * 60
    return _metrics(title, region, series, view="timeSeries", period=period_s, **more)


def _series(limit: Limit, cluster: str) -> list[Any]:
    """Return a limit's metric as one entry of a widget's `metrics`.

    The form is `[namespace, name, dimension, value, …, options]`. This works only for limits of the
    cluster or the remediator, because the values of machines need a query.
    """
    metric = metric_of(limit, cluster)
    dimensions = chain.from_iterable(metric.dimensions.items())
    statistic = "Sum" if limit.summed else "Maximum"
    display = {"stat": statistic, "label": limit.name}
    return [metric.namespace, metric.name, *dimensions, display]


def _metrics(title: str, region: str, series: list[Any], **more: Any) -> _Widget:
    """Return a widget that shows these series. `more` are further properties, such as `view`."""
    return {
        "type": "metric",
        "properties": {"title": title, "region": region, "metrics": series, **more},
    }


def _text(markdown: str) -> _Widget:
    """Return a widget that shows this text."""
    return {"type": "text", "properties": {"markdown": markdown}}
