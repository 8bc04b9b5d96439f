"""Calculate the monthly bill of a cluster of any size from the stored figures.

The calls were counted with 100 machines. For other sizes, durations and bytes follow the straight
line through what the benchmark of large clusters has measured with 100 and 1,000 Nodes.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, replace

from functions.domain.alerts.urgency import MINIMAL_ALARMS
from lab.drills.helpers.invocations import Invocations
from tools.bench import Figures
from tools.bench.calls import MACHINES
from tools.bench.cost import (
    MINUTES,
    Costs,
    Month,
    agent_metrics_usd,
    agent_requests_usd,
    checks_a_minute,
    of_month,
    prices,
    traffic_usd,
    unit_prices,
)
from tools.bench.counting import CHECKS, IDLE, READS, Called, Tally

HOURS_OF_A_CASE = 2
"""CloudWatch bills a metric for each clock hour in which it is sent. A case touches at most two."""
RELAYED_SHARE = 0.95
"""An assumption: the other reports of workers have a value beyond its threshold."""
CONTROL_PLANES = 3
_LARGER = 1000


@dataclass(frozen=True)
class Shape:
    """A priced cluster. Only a created one has agents.

    `relays` is false if each agent sends all its values itself. `limit_usd` is the most that the
    bill may be.
    """

    machines: int
    is_created: bool
    is_minimal: bool = False
    groups: int = 2
    relays: bool = True
    marks: bool = True
    limit_usd: float | None = None

    def __str__(self) -> str:
        origin = "created" if self.is_created else "installed"
        choices = ", minimal" * self.is_minimal + ", no marks" * (not self.marks)
        return f"{self.machines:,} {origin}{choices}"


def bill(shape: Shape, figures: Figures) -> Costs:
    """Return the USD of each part, rounded to cents. `figures` is all of figures.json."""
    listed, month = prices(), figures["calls"]["month"]
    fixed = {name: price["usd"] for name, price in listed["fixed"].items()}
    # Of the minimal alarms' metrics, a healthy cluster sends only `Sweeps`.
    minimal_usd = len(MINIMAL_ALARMS) * fixed["alarm"] + fixed["metric"]
    watching_usd = minimal_usd if shape.is_minimal else _watching_usd(shape, month["fixed_usd"])
    sent = _bytes(shape.machines, figures["traffic"]["bytes"])
    costs = {
        "functions, queues, table and logs": _functions_usd(shape, figures),
        "the functions' alarms and metrics": watching_usd,
        "[the functions' traffic](#traffic)": traffic_usd(
            sent, machines=shape.machines, marks=shape.marks, listed=listed
        ),
    }
    if shape.marks:
        marks = "[marking pods](../how-it-works/unhealthy-machines.md#marking-pods)"
        costs[marks] = _marks_usd(shape, figures)
    if shape.is_created:
        if not shape.is_minimal:
            costs["the agents' alarms and metrics"] = agent_metrics_usd(shape.groups, listed)
        workers = max(0, shape.machines - CONTROL_PLANES)
        relayed = RELAYED_SHARE * workers if shape.relays else 0
        costs["the agents' requests and traffic"] = agent_requests_usd(
            direct=shape.machines - relayed, relayed=relayed, asking=workers, listed=listed
        )
    return {part: round(usd, 2) for part, usd in costs.items()}


def total_usd(shape: Shape, figures: Figures) -> float:
    return round(sum(bill(shape, figures).values()), 2)


def _events_a_day(shape: Shape) -> int:
    return math.ceil(shape.machines / 10)


def _watching_usd(shape: Shape, fixed_usd: Costs) -> float:
    """`fixed_usd` ends with the metrics that only cases send, priced for all hours of a month."""
    *always_usd, of_cases_usd = fixed_usd.values()
    return sum(always_usd) + of_cases_usd * min(1, HOURS_OF_A_CASE * _events_a_day(shape) / 24)


def _functions_usd(shape: Shape, figures: Figures) -> float:
    """The month has one of the most expensive events a day for every ten machines."""
    cases, event = figures["calls"]["cases"], figures["calls"]["month"]["each_event"]
    sweep, checks = _tally(cases[IDLE]), _tally(cases[CHECKS])
    # Each read costs one unit at least. The further units are those of the machines' records.
    reads = Counter[str]()
    for called, times in sweep.calls.items():
        if called.action.removeprefix("dynamodb:") in READS:
            reads[called.function] += times
    for_records = math.ceil(max(0, sweep.read_units - reads.total()) * shape.machines / MACHINES)
    runs = dict(sweep.runs)
    if not shape.is_created:
        # The sweep calls `approve` only where machines join through Regrow.
        del reads["approve"]
        runs.pop("approve", None)
    sweep = replace(sweep, runs=runs, read_units=reads.total() + for_records)
    counted = {
        IDLE: _longer(sweep, "sweep", _added_ms("sweep", shape.machines, figures)),
        CHECKS: _longer(checks, "remediate", _added_ms("check", shape.machines, figures)),
        event: _tally(cases[event]),
    }
    month = Month({event: 30 * _events_a_day(shape)}, pollers=2)
    return sum(of_month(month, counted, prices()).values())


def _marks_usd(shape: Shape, figures: Figures) -> float:
    """Return the counted cost of marks, and in a larger cluster the longer time of their checks."""
    checks = checks_a_minute(marks=True) - checks_a_minute(marks=False)
    added_s = checks * MINUTES * max(0.0, _added_ms("check", shape.machines, figures)) / 1000
    memory_gib = figures["calls"]["cases"][CHECKS]["runs"]["remediate"]["memory_mib"] / 1024
    added_usd = added_s * memory_gib * unit_prices(prices())["lambda_gb_s_x86"]
    return float(figures["calls"]["month"]["marks_usd"] + added_usd)


def _tally(case: Figures) -> Tally:
    """Return the counts that `month.figures` has stored for a case."""
    calls = {
        Called(one["function"], one["service"], one["action"]): one["times"]
        for one in case["calls"]
    }
    runs = {function: Invocations(**fields) for function, fields in case["runs"].items()}
    return Tally(Counter(calls), runs, **case["dynamodb"])


def _longer(tally: Tally, function: str, added_ms: float) -> Tally:
    """Add time to each invocation of the function. At least half of the counted time stays."""
    runs = tally.runs[function]
    billed_ms = round(max(runs.billed_ms / 2, runs.billed_ms + runs.count * added_ms))
    return replace(tally, runs={**tally.runs, function: replace(runs, billed_ms=billed_ms)})


def _added_ms(scene: str, machines: int, figures: Figures) -> float:
    """Return how much longer a scene takes than with 100 machines. Fewer make it negative."""
    of_size = figures["scale"]["scenes"][scene]
    counted_s, larger_s = (of_size[str(size)]["seconds"] for size in (MACHINES, _LARGER))
    return 1000 * (_on_line(machines, counted_s, max(counted_s, larger_s)) - float(counted_s))


def _bytes(machines: int, by_size: Figures) -> Figures:
    """Return the bytes of a sweep and of a check, by service."""

    def estimate(counted: float, larger: float) -> float:
        # The API server compresses only large answers, so more Leases can need fewer bytes.
        if larger < counted and machines < MACHINES:
            return counted * machines / MACHINES
        return max(0.0, _on_line(machines, counted, larger))

    if str(machines) in by_size:
        return dict(by_size[str(machines)])
    return {
        scene: {to: estimate(sent, by_size[str(_LARGER)][scene][to]) for to, sent in of.items()}
        for scene, of in by_size[str(MACHINES)].items()
    }


def _on_line(machines: int, counted: float, larger: float) -> float:
    return counted + (larger - counted) * (machines - MACHINES) / (_LARGER - MACHINES)
