"""Write docs/reference/calls.md: all API calls with their reasons, and the cost of a month.

`figures` turns the counts into JSON data, which is also stored in figures.json. `page` makes the
text from the stored figures and from the descriptions of the `CASES`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, astuple, replace
from typing import Any

from lab.paths import CHECKOUT
from regrow.aws.template_files import NETWORK
from regrow.deploy.monitoring.limits import read_limits
from tools.bench import Figures
from tools.bench.bills import (
    CONTROL_PLANES,
    HOURS_OF_A_CASE,
    RELAYED_SHARE,
    Shape,
    bill,
    total_usd,
)
from tools.bench.calls import CASES
from tools.bench.cost import (
    AGENT_REQUEST_BYTES,
    MINUTES,
    PROBE_BYTES,
    Costs,
    Month,
    PriceList,
    agent_metrics_usd,
    fixed_usd,
    key_usd,
    of_month,
    of_tally,
    prices,
    traffic_usd,
    unit_prices,
)
from tools.bench.counting import CHECKS, IDLE, MARKING, Called, Metric, Tallies, Tally
from tools.bench.reasons import reason_of
from tools.bench.stored import load

DOCS = CHECKOUT / "docs/reference/calls.md"
EVENTS_A_MONTH = 10 * 30
"""The priced month has 30 days with ten cases each."""
SHAPES = (
    Shape(5, is_created=False),
    Shape(5, is_created=False, is_minimal=True, marks=False, limit_usd=4),
    Shape(100, is_created=False),
    Shape(5, is_created=True),
    Shape(5, is_created=True, is_minimal=True, limit_usd=8),
    Shape(100, is_created=True),
    Shape(1000, is_created=True, limit_usd=90),
)
"""The clusters whose bills the page shows. The limits leave out the KMS key and the snapshots."""
MARKS_LIMIT_USD = 10
_SNAPSHOTS_KEPT = 30 * 24
_USUAL_VARIANT = "2 pollers, x86"
_NETWORK_PRICES = ("nat_gateway", "interface_endpoint")
"""The fixed prices of the two ways from a cluster's network to AWS, as prices.json names them."""
_VARIANTS = ((5, "x86"), (2, "x86"), (2, "arm"))
"""The month is priced for each of these pairs: the pollers at a queue, and the architecture."""

_Cases = Mapping[str, Any]
"""The counts of each case by its name, in the form that `_as_data` returns."""
_Row = list[str]
"""The cells of one row of a table, from left to right."""
_CallKind = tuple[str, str, str, str]
"""The function, the service, the action and the reason of a call. Rows are sorted in this order."""


def figures(counted: Tallies, delays: str) -> Figures:
    """Return all counts, and the cost of a month with ten of the most expensive cases a day.

    - `delays` names the preset with which the calls were counted.
    - `cases` has the calls, invocations and DynamoDB units of each case, and of the idle sweep.
    - `case_usd` is what each of them costs once, on x86.
    - `month` has the assumptions and the costs of the month. `marks_usd` is what marking pods adds.
    """
    listed = prices()
    case_usd = _case_usd(counted, listed)
    with_marks_usd = sum(case_usd.pop(name) for name in MARKING)
    marks_usd = MINUTES * (with_marks_usd - case_usd[IDLE] - case_usd[CHECKS])
    counted = {name: counted[name] for name in case_usd}
    case_names = [name for name in counted if name not in (IDLE, CHECKS)]
    most_expensive = max(case_names, key=case_usd.__getitem__)
    cases = {name: _as_data(tally) for name, tally in counted.items()}
    rounded_usd = {name: round(cost, 7) for name, cost in case_usd.items()}
    network_usd = {name: listed["fixed"][name]["usd"] for name in _NETWORK_PRICES}
    month = {
        "machines": 100,
        "events": EVENTS_A_MONTH,
        "each_event": most_expensive,
        "sweeps": MINUTES,
        "usd": _month_usd(most_expensive, counted, listed),
        "fixed_usd": _fixed_usd(counted, listed),
        "marks_usd": round(marks_usd, 2),
        "network_usd": network_usd,
        "prices_as_of": listed["as_of"],
    }
    return {"delays": delays, "cases": cases, "case_usd": rounded_usd, "month": month}


def misses(results: Figures) -> Iterator[str]:
    """Yield each missed limit of these counts. The bills also use the other stored figures."""
    stored = load() | {"calls": results}
    for shape in SHAPES:
        if shape.limit_usd and (usd := total_usd(shape, stored)) > shape.limit_usd:
            yield f"{shape}: a month costs {usd:.2f} USD; the limit is {shape.limit_usd}"
    if (usd := results["month"]["marks_usd"]) > MARKS_LIMIT_USD:
        yield f"marking pods adds {usd} USD a month; the limit is {MARKS_LIMIT_USD}"
    for function, _, action, reason in _times_by_kind(results["cases"]):
        if not reason:
            yield f"tools/bench/reasons.py has no reason for `{action}` by {function}"


def _case_usd(counted: Tallies, listed: PriceList) -> Costs:
    """Return what each counted case costs once on x86, summed over all services."""
    usd = unit_prices(listed)
    case_usd = {}
    for name, tally in counted.items():
        usd_by_service = of_tally(tally, usd, "x86")
        case_usd[name] = sum(usd_by_service.values())
    return case_usd


def _month_usd(case: str, counted: Tallies, listed: PriceList) -> dict[str, Costs]:
    """Return the cost of a month for several architectures and numbers of pollers.

    `case` names the kind of case that happens `EVENTS_A_MONTH` times. No other case happens.
    Each variant has a name such as `5 pollers, x86`. Its costs begin with their sum, `in all`.
    """
    variants = {}
    for pollers, architecture in _VARIANTS:
        month = Month({case: EVENTS_A_MONTH}, pollers=pollers, architecture=architecture)
        costs = of_month(month, counted, listed)
        total = round(sum(costs.values()), 4)
        name = f"{pollers} pollers, {architecture}"
        variants[name] = {"in all": total, **costs}
    return variants


def _fixed_usd(counted: Tallies, listed: PriceList) -> Costs:
    """Return the monthly cost of the alarms, and of the metrics that the counted cases sent.

    A metric that the idle sweep sends counts as always sent, even if a case sends it too.
    """
    sweep_metrics = counted[IDLE].metrics | counted[CHECKS].metrics
    all_metrics: set[Metric] = set()
    for tally in counted.values():
        all_metrics |= tally.metrics
    case_metrics = all_metrics - sweep_metrics
    # `agent_metrics_usd` has the alarms on values that machines report.
    limits = read_limits()
    alarms = sum(not limit.of.reported_by_machines for limit in limits)
    return fixed_usd(
        alarms=alarms,
        always_metrics=len(sweep_metrics),
        other_metrics=len(case_metrics),
        listed=listed,
    )


def _as_data(tally: Tally) -> Figures:
    """Return a case's counts as JSON data.

    - `calls` has each kind of call, with its `times`.
    - `runs` has the `Invocations` of each function.
    - `dynamodb` has the read units and the write units.
    """
    calls = [
        {**asdict(called), "times": tally.calls[called]}
        for called in sorted(tally.calls, key=astuple)
    ]
    runs = {function: asdict(invocations) for function, invocations in tally.runs.items()}
    units = {"read_units": tally.read_units, "write_units": tally.write_units}
    return {"calls": calls, "runs": runs, "dynamodb": units}


def page(stored: Figures) -> Iterator[str]:
    """Yield the lines of docs/reference/calls.md. `stored` is all of figures.json."""
    results = stored["calls"]
    cases = results["cases"]
    yield from _introduction(results["delays"], cases)
    yield ""
    calls_header = ["function", "call", *cases, "why"]
    yield from _table(calls_header, _call_rows(cases))
    yield ""
    invocations_header = ["invocations (cold), billed s", *cases]
    yield from _table(invocations_header, _invocation_rows(cases))
    yield ""
    yield from _cost(stored)


def _introduction(delays: str, cases: _Cases) -> Iterator[str]:
    """Yield the page's title, the method of counting, and a list that explains the cases.

    `delays` names the preset of the count. The list leaves out a case that was not counted.
    """
    yield "# Calls"
    yield ""
    yield (
        "`python -m bench --calls` measures these figures. It counts the calls to AWS in a "
        "world's `trail.log`."
    )
    yield (
        "The calls to Kubernetes are in the API server's audit log. `tools/bench/reasons.py` has "
        "the reasons."
    )
    yield ""
    yield (
        f"The delays are those of `{delays}`, and functions start cold. The counts "
        "differ from run to run."
    )
    yield "They grow on a slow machine, because passes then repeat more often."
    yield ""
    yield (
        f"- **{IDLE}**: a minute in which nothing is wrong with 100 machines, in a warm environment"
    )
    yield f"- **{CHECKS}**: the further checks that this sweep requests, one every ten seconds"
    for case in CASES:
        if case.name in cases:
            yield f"- **{case.name}**: {case.about}"


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table in Markdown."""
    yield _table_line(header)
    yield "|" + "---|" * len(header)
    for row in rows:
        yield _table_line(row)


def _table_line(cells: Sequence[str]) -> str:
    """Return one row in Markdown, such as `| USD | 0.100 |`."""
    joined = " | ".join(cells)
    return f"| {joined} |"


def _call_rows(cases: _Cases) -> Iterator[_Row]:
    """Yield a row for each kind of call: its function, its action, its counts and its reason.

    There is one count for each case. The cell is empty if the case did not make this call. The rows
    are sorted by function, service and action.
    """
    times_by_kind = _times_by_kind(cases)
    for kind, times in sorted(times_by_kind.items()):
        function, _, action, reason = kind
        counts = [str(times.get(name, "")) for name in cases]
        yield [function, f"`{action}`", *counts, reason]


def _times_by_kind(cases: _Cases) -> dict[_CallKind, dict[str, int]]:
    """Return how often each case made each kind of call.

    The inner keys are the names of the cases. A case that did not make the call is absent.
    """
    times_by_kind: dict[_CallKind, dict[str, int]] = {}
    for name, case in cases.items():
        for call in case["calls"]:
            called = Called(call["function"], call["service"], call["action"])
            kind = (called.function, called.service, called.action, reason_of(called) or "")
            times_by_case = times_by_kind.setdefault(kind, {})
            times_by_case[name] = call["times"]
    return times_by_kind


def _invocation_rows(cases: _Cases) -> Iterator[_Row]:
    """Yield a row of invocations for each function, then a row of DynamoDB's units.

    A function gets a row if it ran in at least one case. Each case has one column.
    """
    functions: set[str] = set()
    for case in cases.values():
        functions.update(case["runs"])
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
    invocations = runs["count"]
    cold_starts = runs["cold"]
    return f"{invocations} ({cold_starts}), {billed_s:.1f}"


def _units(case: Mapping[str, Any]) -> str:
    """Return the cell with the read units and the write units of one case."""
    units = case["dynamodb"]
    read = units["read_units"]
    written = units["write_units"]
    return f"{read}, {written}"


def _bills(stored: Figures) -> Iterator[str]:
    """Yield the table with a column for each of the `SHAPES`."""
    bills = [bill(shape, stored) for shape in SHAPES]
    totals = [total_usd(shape, stored) for shape in SHAPES]
    key = sum(key_usd(prices()).values())

    def row(title: str, amounts: Iterable[float | None], mark: str = "") -> _Row:
        return [title, *(f"{mark}{usd:.2f}{mark}" if usd else "" for usd in amounts)]

    rows = [row(part, (one.get(part) for one in bills)) for part in max(bills, key=len)]
    rows += [
        row("**sum**", totals, "**"),
        row("the benchmark fails above", (shape.limit_usd for shape in SHAPES)),
        row("[the KMS key](../security.md#the-kms-key) and its checks", [key] * len(SHAPES)),
        row("**sum with the key**", (usd + key for usd in totals), "**"),
    ]
    yield from _table(["USD a month, by machines", *map(str, SHAPES)], rows)


def _cost(stored: Figures) -> Iterator[str]:
    """Yield the section about a month: the bills, what they leave out, then the costs by use."""
    month, sent = stored["calls"]["month"], stored["traffic"]["bytes"]
    listed = prices()
    variants = month["usd"]
    key = sum(key_usd(listed).values())
    installed, minimal, *_, largest = SHAPES

    def traffic(machines: int) -> float:
        return traffic_usd(sent[str(machines)], machines=machines, marks=True, listed=listed)

    group_usd = agent_metrics_usd(3, listed) - agent_metrics_usd(2, listed)
    unrelayed_usd = total_usd(replace(largest, relays=False), stored)
    network_usd = month["network_usd"]
    dashboard_usd = listed["fixed"]["dashboard"]["usd"]
    endpoints = NETWORK.read_text().count("VpcEndpointType: Interface")
    restores = {size: of for size, of in stored["restore"].items() if size.isdigit()}
    kept_usd = _SNAPSHOTS_KEPT * listed["fixed"]["s3_gb"]["usd"] / 1000
    snapshots = [
        [f"{size} MB", f"{of['compressed_mb'] * kept_usd:.2f}", f"{of['monthly_usd']:.2f}"]
        for size, of in restores.items()
    ]
    yield f"""## What a month costs

After `regrow install` and `regrow heal`, Regrow costs about \
**{total_usd(installed, stored) + key:.0f} USD a month** \
for {installed.machines} machines, including its KMS key.
With [minimal monitoring](../monitoring.md#minimal-monitoring) and `REGROW_MARK_PODS=no`, that is \
{total_usd(minimal, stored) + key:.0f} USD.
A cluster from `regrow create` costs more, because its machines run [agents](../monitoring.md).
These are list prices of us-east-1 of {month["prices_as_of"]}, without free tiers.
"""
    yield from _bills(stored)
    yield f"""
- Regrow heals all groups. Each day has one event for every ten machines, of the most expensive \
kind (*{month["each_event"]}*).
- The calls were counted with {month["machines"]} machines. For other sizes, durations and bytes \
follow the line through the figures of
  [large clusters](../../tools/bench/README.md#large-clusters) with 100 and 1,000 Nodes, which \
come from a stand-in for AWS and Kubernetes.
- With full monitoring, the functions have: {"; ".join(month["fixed_usd"])}.
  CloudWatch bills a metric by the hour, so those of cases are priced for {HOURS_OF_A_CASE} hours \
of each event.
- A created cluster has {CONTROL_PLANES} control planes and one worker group. With full \
monitoring, each further group adds {group_usd:.2f} USD.
- The table assumes that the sweep \
[relays](../contributing/design/monitoring.md#the-values-of-machines) \
{100 * RELAYED_SHARE:.0f} % of the workers' reports. If it relays none, as with an old image or
  a changed limit of machines, the sum for {largest.machines:,} machines is \
{unrelayed_usd:.0f} USD. With minimal monitoring, denied requests are priced like accepted ones.
- The cost of marks is the difference between idle minutes with them and without them. The \
benchmark fails if it exceeds {MARKS_LIMIT_USD} USD.

### Further costs

The sums leave out the cluster itself, and these:

- Created and protected clusters have a second key for their CAs, which the table leaves out.
- KMS rotates a key each year. The first two rotations each add the key's price again.
- The dashboard of full monitoring costs {dashboard_usd:.2f} USD if your account has more than \
three.
- A network that `regrow create` makes needs outbound access. NAT gateways in three zones cost \
{3 * network_usd["nat_gateway"]:.2f} USD.
  All {endpoints} interface endpoints in three zones cost \
{3 * endpoints * network_usd["interface_endpoint"]:.2f} USD.
- Created and [protected](../protecting.md) clusters store snapshots of etcd. Created ones also \
take frequent ones, and [Figures](../../tools/bench/README.md#the-quorum-is-lost) has their method.
"""
    header = ["etcd's database", "hourly snapshots for 30 days, in USD", "frequent snapshots"]
    yield from _table(header, snapshots)
    yield """
### Traffic
"""
    by_size = [[f"{int(size):,}", f"{traffic(int(size)):.2f}"] for size in sent]
    yield from _table(["machines", "the functions' traffic with marks, in USD"], by_size)
    yield f"""
`python -m bench --traffic` counts the bytes of a quiet sweep and a quiet check of the Leases, with
[objects of real size](../../tools/bench/README.md#large-clusters). It leaves out what TCP and \
TLS add.

- Calls to AWS are priced as if all passed a NAT gateway. VPC endpoints cost less for each GB.
- Calls to Kubernetes pass the load balancer and one border between zones. Large answers are \
compressed.
  Real objects are less alike than these, so they shrink less.
- The sizes of a probe ({PROBE_BYTES} bytes) and of an agent's request \
({AGENT_REQUEST_BYTES // 1000} kB) are assumed.

### Functions, queues, table and logs

Lambda keeps five pollers at an empty queue, or two if few messages come. The bills use the \
column *{_USUAL_VARIANT}*.
This month has {month["machines"]} machines and {month["sweeps"]} sweeps.
Durations are those of the host on which this was counted.
"""
    yield from _table(["USD", *variants], _cost_rows(variants))


def _cost_rows(variants: Mapping[str, Costs]) -> Iterator[_Row]:
    """Yield a row for each item of the costs, with its USD in each variant.

    The items keep their order, so the sum comes first. An item that a variant lacks costs 0 there.
    """
    items: Costs = {}
    for costs in variants.values():
        items.update(costs)
    for item in items:
        amounts = [costs.get(item, 0) for costs in variants.values()]
        cells = [f"{usd:.3f}" for usd in amounts]
        yield [item, *cells]
