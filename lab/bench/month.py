"""Write docs/calls.md, which lists all API calls with their reasons, and the cost of a month.

`figures` turns the counts into JSON data, which is also stored in figures.json. `page` makes the
text from this data and from the descriptions of the `CASES`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, astuple
from pathlib import Path
from typing import Any

from infra.monitoring.limits import read_limits
from lab.bench.calls import CASES, IDLE
from lab.bench.cost import MINUTES, Month, fixed_usd, of_month, of_tally, prices, unit_prices
from lab.bench.counting import Tally
from lab.bench.reasons import reason_of
from lab.paths import CHECKOUT

DOCS = CHECKOUT / "docs" / "calls.md"
EVENTS_A_MONTH = 10 * 30
TO_REACH_USD = 1.0
_NETWORK_PRICES = ("nat_gateway", "interface_endpoint")


def figures(counted: Mapping[str, Tally], delays: str) -> dict[str, Any]:
    """Return all counts, and the cost of a month with ten of the most expensive cases a day.

    - `delays` names the preset with which the calls were counted.
    - `cases` has the calls, invocations and DynamoDB units of each case, and of the idle sweep.
    - `case_usd` is what each of them costs once, on x86.
    - `month` has the assumptions and the costs of the month.
    """
    listed = prices()
    usd = unit_prices(listed)
    case_usd = {}
    for name, tally in counted.items():
        usd_by_service = of_tally(tally, usd, "x86")
        case_usd[name] = sum(usd_by_service.values())
    case_names = [name for name in counted if name != IDLE]
    most_expensive = max(case_names, key=case_usd.__getitem__)
    cases = {name: _as_data(name, tally) for name, tally in counted.items()}
    rounded_usd = {name: round(cost, 7) for name, cost in case_usd.items()}
    network_usd = {name: listed["fixed"][name]["usd"] for name in _NETWORK_PRICES}
    month = {
        "machines": 100,
        "events": EVENTS_A_MONTH,
        "each_event": most_expensive,
        "sweeps": MINUTES,
        "usd": _month_usd(most_expensive, counted, listed),
        "fixed_usd": _fixed_usd(counted, listed),
        "network_usd": network_usd,
        "prices_as_of": listed["as_of"],
    }
    return {"delays": delays, "cases": cases, "case_usd": rounded_usd, "month": month}


def _month_usd(
    case: str, counted: Mapping[str, Tally], listed: Mapping[str, Any]
) -> dict[str, dict[str, float]]:
    """Return the cost of a month for several architectures and numbers of pollers.

    Each variant has a name such as `5 pollers, x86`. Its costs begin with their sum, `in all`.
    """
    variants = {}
    for pollers, architecture in ((5, "x86"), (2, "x86"), (2, "arm")):
        month = Month({case: EVENTS_A_MONTH}, pollers=pollers, architecture=architecture)
        costs = of_month(month, counted, listed)
        total = round(sum(costs.values()), 4)
        name = f"{pollers} pollers, {architecture}"
        variants[name] = {"in all": total, **costs}
    return variants


def _fixed_usd(counted: Mapping[str, Tally], listed: Mapping[str, Any]) -> dict[str, float]:
    """Return the monthly cost of the alarms, and of the metrics that the counted cases sent."""
    sweep_metrics = counted[IDLE].metrics
    all_metrics: set[tuple[str, str]] = set()
    for tally in counted.values():
        all_metrics |= tally.metrics
    case_metrics = all_metrics - sweep_metrics
    # docs/monitoring.md has the cost of the alarms on values that machines report.
    alarms = sum(not limit.of.reported_by_machines for limit in read_limits())
    return fixed_usd(
        alarms=alarms,
        always_metrics=len(sweep_metrics),
        other_metrics=len(case_metrics),
        listed=listed,
    )


def _as_data(name: str, tally: Tally) -> dict[str, Any]:
    """Return a case's counts as JSON data.

    - `calls` has each kind of call, with its `times` and its `reason`.
    - `runs` has the `Invocations` of each function.
    - `dynamodb` has the read units and the write units.

    Raise RuntimeError if lab/bench/reasons.py has no reason for a call.
    """
    calls = []
    unexplained = []
    for called in sorted(tally.calls, key=astuple):
        reason = reason_of(called)
        if reason is None:
            unexplained.append(str(called))
        times = tally.calls[called]
        calls.append({**asdict(called), "times": times, "reason": reason})
    if unexplained:
        listed = "; ".join(unexplained)
        raise RuntimeError(f"{name}: no reason is given in lab/bench/reasons.py for {listed}")
    runs = {function: asdict(invocations) for function, invocations in tally.runs.items()}
    units = {"read_units": tally.read_units, "write_units": tally.write_units}
    return {"calls": calls, "runs": runs, "dynamodb": units}


def write_docs(results: Mapping[str, Any], path: Path = DOCS) -> None:
    """Write the page about the `results` of `figures`, and replace the present file."""
    text = "\n".join(page(results))
    path.write_text(text + "\n")


def page(results: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines of docs/calls.md. Only the reasons are written by hand."""
    cases = results["cases"]
    yield "# Calls"
    yield ""
    yield (
        "`python -m bench --calls` writes this page. It counts the calls to AWS in a world's "
        "`trail.log`."
    )
    yield (
        "The calls to Kubernetes are in the API server's audit log. `lab/bench/reasons.py` has the "
        "reasons."
    )
    yield ""
    yield (
        f"The delays are those of `{results['delays']}`, and functions start cold. The counts "
        "differ from run to run."
    )
    yield "They grow on a slow machine, because passes then repeat more often."
    yield ""
    yield (
        f"- **{IDLE}**: a minute in which nothing is wrong with 100 machines, in a warm environment"
    )
    for case in CASES:
        if case.name in cases:
            yield f"- **{case.name}**: {case.about}"
    yield ""
    calls_header = ["function", "call", *cases, "why"]
    yield from _table(calls_header, _call_rows(cases))
    yield ""
    invocations_header = ["invocations (cold), billed s", *cases]
    yield from _table(invocations_header, _invocation_rows(cases))
    yield ""
    yield from _cost(results)


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table in Markdown."""
    yield f"| {' | '.join(header)} |"
    yield "|" + "---|" * len(header)
    for row in rows:
        yield f"| {' | '.join(row)} |"


def _call_rows(cases: Mapping[str, Any]) -> Iterator[list[str]]:
    """Yield a row for each kind of call: its function, its action, its counts and its reason.

    There is one count for each case. The cell is empty if the case did not make this call. The rows
    are sorted by function, service and action.
    """
    rows: dict[tuple[str, str, str, str], dict[str, int]] = {}
    for name, case in cases.items():
        for call in case["calls"]:
            key = (call["function"], call["service"], call["action"], call["reason"])
            times_by_case = rows.setdefault(key, {})
            times_by_case[name] = call["times"]
    for (function, _, action, reason), times in sorted(rows.items()):
        counts = [str(times.get(name, "")) for name in cases]
        yield [function, f"`{action}`", *counts, reason]


def _invocation_rows(cases: Mapping[str, Any]) -> Iterator[list[str]]:
    """Yield a row of invocations for each function, then a row of DynamoDB's units."""
    functions = {function for case in cases.values() for function in case["runs"]}
    for function in sorted(functions):
        cells = [function]
        for case in cases.values():
            runs = case["runs"].get(function)
            cells.append(_ran(runs))
        yield cells
    units = map(_units, cases.values())
    yield ["DynamoDB units read, written", *units]


def _ran(runs: Mapping[str, Any] | None) -> str:
    """Return a cell such as "3 (1), 0.8": invocations, cold starts among them, billed seconds.

    The cell is empty if the function did not run in this case.
    """
    if runs is None:
        return ""
    billed_s = runs["billed_ms"] / 1000
    return f"{runs['count']} ({runs['cold']}), {billed_s:.1f}"


def _units(case: Mapping[str, Any]) -> str:
    """Return the cell with the read units and the write units of one case."""
    units = case["dynamodb"]
    return f"{units['read_units']}, {units['write_units']}"


def _cost(results: Mapping[str, Any]) -> Iterator[str]:
    """Yield the section about a month: its assumptions, the costs by use, and the fixed costs."""
    month = results["month"]
    yield "## What a month costs"
    yield ""
    yield (
        f"A month has {month['machines']} machines, {month['sweeps']} sweeps and ten events a day, "
        "each of the most"
    )
    yield (
        f"expensive kind (*{month['each_event']}*). These are list prices of us-east-1 of "
        f"{month['prices_as_of']}, without"
    )
    yield (
        "free tiers. Lambda keeps five receivers at an empty queue, or two if few messages come."
    )
    yield "Durations are those of the host on which this was counted."
    yield ""
    variants = month["usd"]
    yield from _table(["USD", *variants], _cost_rows(variants))
    yield ""
    yield f"The aim is {TO_REACH_USD:.2f} USD in all. These costs are the same in each month:"
    yield ""
    yield from _table(["fixed", "USD a month"], _fixed_rows(month))


def _cost_rows(variants: Mapping[str, Mapping[str, float]]) -> Iterator[list[str]]:
    """Yield a row for each item of the costs, with its USD in each variant.

    The items keep their order, so the sum comes first. An item that a variant lacks costs 0 there.
    """
    items = dict.fromkeys(item for costs in variants.values() for item in costs)
    for item in items:
        amounts = [costs.get(item, 0) for costs in variants.values()]
        cells = [f"{usd:.3f}" for usd in amounts]
        yield [item, *cells]


def _fixed_rows(month: Mapping[str, Any]) -> Iterator[list[str]]:
    """Yield a row for each fixed cost, then two ways out of a cluster's network."""
    for item, cost in month["fixed_usd"].items():
        yield [item, f"{cost:.2f}"]
    yield ["what machines measure, and its alarms", "[monitoring.md](monitoring.md)"]
    network_usd = month["network_usd"]
    gateways_usd = 3 * network_usd["nat_gateway"]
    endpoints_usd = 7 * network_usd["interface_endpoint"]
    yield [
        "the way out of a cluster's network: a NAT gateway in each of three zones",
        f"{gateways_usd:.2f}",
    ]
    yield ["or seven interface endpoints in one zone", f"{endpoints_usd:.2f}"]
