"""The monthly cost is computed from all counted usage, at list prices."""

from __future__ import annotations

import json
import re
from collections import Counter

import pytest

from lab.drills.helpers.invocations import Invocations
from lab.paths import CHECKOUT
from regrow.deploy.monitoring.limits import read_limits
from tools.bench.bills import Shape, bill, total_usd
from tools.bench.cost import (
    MINUTES,
    Month,
    agent_metrics_usd,
    agent_requests_usd,
    fixed_usd,
    of_month,
    of_tally,
    prices,
    traffic_usd,
)
from tools.bench.counting import Called, Tally, read_units, write_units
from tools.bench.month import DOCS, misses
from tools.bench.stored import load

USD = {
    "lambda_request": 1.0,
    "lambda_gb_s_x86": 10.0,
    "lambda_gb_s_arm": 8.0,
    "sqs_standard": 100.0,
    "sqs_fifo": 1000.0,
    "dynamodb_read": 0.5,
    "dynamodb_write": 0.25,
    "kms_request": 7.0,
    "sns_publish": 3.0,
    "logs_gb": 2.0,
}
LISTED = {"prices": {name: {"usd": usd} for name, usd in USD.items()}}


def tally(*calls: Called, **runs: Invocations) -> Tally:
    return Tally(Counter(calls), runs, read_units=4, write_units=8)


def test_lambda_costs_depend_on_invocations_and_gigabyte_seconds() -> None:
    runs = Invocations(count=2, billed_ms=3000, memory_mib=512)
    assert of_tally(tally(mint=runs), USD, "x86")["Lambda"] == 2 * 1.0 + 1.5 * 10.0
    assert of_tally(tally(mint=runs), USD, "arm")["Lambda"] == 2 * 1.0 + 1.5 * 8.0


def test_a_message_costs_three_requests_at_the_price_of_its_queue() -> None:
    sent = Called("intake", "AWS", "sqs:SendMessage")
    later = Called("remediate", "AWS", "sqs:SendMessage")
    counted = tally(sent, later, remediate=Invocations(count=1), intake=Invocations(count=1))
    assert of_tally(counted, USD, "x86")["SQS"] == (1000 + 2 * 1000) + (100 + 2 * 100)


def test_other_services_are_priced_by_their_own_units() -> None:
    calls = (Called("mint", "AWS", "ssm:GetParameter"), Called("remediate", "AWS", "sns:Publish"))
    costs = of_tally(tally(*calls, mint=Invocations(count=1, log_bytes=500_000_000)), USD, "x86")
    assert (costs["KMS"], costs["SNS"], costs["logs"]) == (7.0, 3.0, 1.0)
    assert costs["DynamoDB"] == 4 * 0.5 + 8 * 0.25


def test_a_month_consists_of_cases_sweeps_and_polling_of_queues() -> None:
    one = tally(mint=Invocations(count=1))
    month = of_month(
        Month({"dead": 300}, sweeps=10, pollers=2), {"dead": one, "idle sweep": one}, LISTED
    )
    assert month["cases: Lambda"] == 300.0
    assert month["the sweep: Lambda"] == 10.0
    assert month["waiting at queues: remediate"] == 2 * 3 * MINUTES * 1000.0


def test_each_sweep_brings_its_checks_of_the_leases() -> None:
    counted = {"idle sweep": Tally(), "Lease checks": tally(remediate=Invocations(count=6))}
    month = of_month(Month({}, sweeps=10), counted, LISTED)
    assert (month["Lease checks: Lambda"], month["the sweep: Lambda"]) == (60.0, 0)


def test_hiding_and_deleting_the_messages_of_a_batch_are_requests_too() -> None:
    actions = ("sqs:ChangeMessageVisibility", "sqs:DeleteMessage")
    counted = tally(*(Called("remediate", "AWS", action) for action in actions))
    assert of_tally(counted, USD, "x86")["SQS"] == 2 * 1000


def test_each_poller_receives_three_times_a_minute() -> None:
    listed = prices()
    nothing = {"idle sweep": Tally()}
    waiting = sum(of_month(Month({}, pollers=5), nothing, listed).values())
    assert waiting == pytest.approx(5 * 3 * 43_200 * (0.4 + 0.5) / 1e6, abs=1e-3)


def test_fixed_costs_are_counted_separately() -> None:
    fixed = fixed_usd(alarms=9, always_metrics=1, other_metrics=10, listed=prices())
    assert sum(fixed.values()) == pytest.approx(0.9 + 0.3 + 3.0)


@pytest.mark.parametrize(("size", "units"), [(0, 1), (4096, 1), (4097, 2), (40_960, 10)])
def test_a_consistent_read_costs_a_unit_for_every_four_kilobytes(size: int, units: int) -> None:
    assert read_units(size) == units


@pytest.mark.parametrize(
    ("operation", "size", "units"),
    [("PutItem", 300, 1), ("PutItem", 1025, 2), ("TransactWriteItems", 700, 4)],
)
def test_a_write_costs_a_unit_for_every_kilobyte_and_twice_as_much_in_a_transaction(
    operation: str, size: int, units: int
) -> None:
    assert write_units(operation, size) == units


def test_agents_cost_metrics_and_alarms_by_group():
    limits = json.loads((CHECKOUT / "infra/node/limits.json").read_text())
    watched = 3 * len(limits["machine"]) + len(limits["control-plane"])
    assert agent_metrics_usd(3, prices()) == pytest.approx((watched + 3) * 0.30 + watched * 0.10)


def test_a_report_costs_a_request_or_bytes_of_the_log_and_a_question_to_the_api():
    usd = agent_requests_usd(direct=1, relayed=10, asking=100, listed=prices())
    each_time = (0.01 / 1000 + 12e-6 * 0.045) + 10 * 150e-9 * 0.50 + 100 * 12e-6 * 0.026
    assert usd == pytest.approx(30 * 24 * 12 * each_time)


@pytest.mark.parametrize(("marks", "checks", "probes_gb"), [(False, 5, 0), (True, 12, 259.2)])
def test_traffic_costs_by_its_way_and_marks_add_checks_and_probes(marks, checks, probes_gb):
    sent = {"sweep": {"AWS": 1e6, "Kubernetes": 0}, "check": {"AWS": 0, "Kubernetes": 1e6}}
    usd = traffic_usd(sent, machines=1000, marks=marks, listed=prices())
    expected = 43.2 * 0.045 + checks * 43.2 * (0.006 + 0.02) + probes_gb * 0.02
    assert usd == pytest.approx(expected, abs=0.005)


def test_the_bill_of_the_counted_cluster_has_the_counted_costs():
    month = load()["calls"]["month"]
    functions, watching, _, marks, *_ = bill(Shape(100, is_created=True), load()).values()
    # Ten cases a day send their six metrics in 20 of 24 hours, which saves 0.30 USD.
    counted = (month["usd"]["2 pollers, x86"]["in all"], sum(month["fixed_usd"].values()) - 0.3)
    assert (functions, watching, marks) == pytest.approx((*counted, month["marks_usd"]), abs=0.01)


def test_a_slower_sweep_in_a_large_cluster_raises_only_the_large_bill():
    stored, shapes = load(), [Shape(size, is_created=True) for size in (100, 1000)]
    before = [total_usd(shape, stored) for shape in shapes]
    stored["scale"]["scenes"]["sweep"]["1000"]["seconds"] += 10
    added = [total_usd(shape, stored) - usd for shape, usd in zip(shapes, before, strict=True)]
    assert added == pytest.approx([0, 10 * MINUTES * 0.0000166667], abs=0.01)


def test_the_stored_counts_keep_the_limits_and_dearer_ones_miss_each():
    counts = load()["calls"]
    assert list(misses(counts)) == []
    counts["cases"]["Lease checks"]["dynamodb"]["write_units"] += 2000
    missed = [line.partition(":")[0] for line in misses(counts)]
    assert missed == ["5 installed, minimal, no marks", "5 created, minimal", "1,000 created"]


def test_the_stored_figures_price_each_of_todays_alarms():
    shown = DOCS.read_text()
    alarms = sum(not limit.of.reported_by_machines for limit in read_limits())
    assert f"the functions have: {alarms} alarms;" in shown


def test_the_readme_has_the_cost_of_an_installation():
    (cost,) = re.findall(r"about \*\*(\d+ USD a month)", DOCS.read_text())
    assert f"about {cost}" in (CHECKOUT / "README.md").read_text()
