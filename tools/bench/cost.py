"""Calculate what Regrow costs in a month, from the counted calls and AWS's list prices.

`fixed_usd` has the costs that do not depend on calls. These functions have no side effects.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from functions.domain.machine.pod_marks import QUICK_CHECK_EVERY
from functions.domain.objects.leases import CHECK_EVERY
from infra.node.agent.agent import SEND_EVERY_S
from regrow.deploy.monitoring.limits import LimitScope, read_limits
from tools.bench import Figures
from tools.bench.counting import CHECKS, IDLE, Called, Tallies, Tally

PRICES = Path(__file__).with_name("prices.json")
MINUTES = 30 * 24 * 60
"""The minutes of the priced month, which has 30 days."""
LONG_POLL_S = 20
"""The calculation assumes that a poller sends one request to an empty queue in this time."""
GB = 1e9
"""The bytes in one GB of logs or traffic. Lambda's GB-seconds use 1024 MiB instead."""
FIFO_SENDERS = frozenset({"intake"})
"""These functions send to the FIFO queue of passes.

Passes and an idle sweep send to the inbox, a standard queue.
"""
_CAUSES = {IDLE: "the sweep", CHECKS: "Lease checks"}
CONSUMERS = {"remediate": "sqs_fifo", "intake": "sqs_standard"}
"""The functions that receive from a queue, each with the name of that queue's price."""
_DECRYPTED = frozenset({"ssm:GetParameter", "ssm:PutParameter"})
"""Each of these calls is also priced as one request to KMS."""

PROBE_BYTES = 500
"""A probe opens and closes a TCP connection: seven packets without data."""
AGENT_REQUEST_BYTES = 12_000
"""An assumption: 6 kB of TLS handshake, and a signed request with a session token."""
RELAYED_BYTES = 150
"""An assumption: a worker's eight values in the sweep's log, and its share of the line's names."""

PriceList = Mapping[str, Any]
"""The content of prices.json, as `prices` returns it."""
UnitPrices = Mapping[str, float]
"""The USD of one unit, by its name in prices.json, such as `lambda_request`."""
Costs = dict[str, float]
"""Amounts in USD, by the name of the item that is paid for."""


@dataclass(frozen=True)
class Month:
    """The events of one month.

    - `cases` says how often each kind of case happens.
    - `sweeps` is the number of sweeps. The default is one in each minute of 30 days.
    - `architecture` is x86 or arm, and chooses Lambda's price.

    `pollers` is how many receivers Lambda keeps at each empty queue. Lambda begins with five and
    goes down to two if few messages come. Source: Lambda developer guide, scaling of SQS event
    source mappings.
    """

    cases: Mapping[str, int]
    sweeps: int = MINUTES
    pollers: int = 5
    architecture: str = "x86"


def prices() -> dict[str, Any]:
    """Return the list prices in prices.json, which other functions here take as `listed`.

    Its `prices` are paid by use, and its `fixed` prices do not depend on calls. Each entry has the
    price in `usd`, the unit in `per`, and a `source`.
    """
    content: dict[str, Any] = json.loads(PRICES.read_text())
    return content


def of_month(month: Month, counted: Tallies, listed: PriceList) -> Costs:
    """Return the monthly USD of each service that is paid by use.

    `counted` has the calls of each kind of case, of a sweep and of its checks of the Leases.

    Each key of the result names a cause, and a service or a function. Examples are `cases: SQS`,
    `the sweep: Lambda` and `waiting at queues: intake`.
    """
    usd = unit_prices(listed)
    costs: defaultdict[str, float] = defaultdict(float)
    occurrences = {**month.cases, **{name: month.sweeps for name in _CAUSES if name in counted}}
    for name, times in occurrences.items():
        cause = _CAUSES.get(name, "cases")
        usd_by_service = of_tally(counted[name], usd, month.architecture)
        if name in _CAUSES:
            # `key_usd` has the requests of quiet minutes.
            del usd_by_service["KMS"]
        for service, cost in usd_by_service.items():
            item = f"{cause}: {service}"
            costs[item] += times * cost
    poller_s = month.pollers * MINUTES * 60
    polls = poller_s / LONG_POLL_S
    for consumer, price in CONSUMERS.items():
        item = f"waiting at queues: {consumer}"
        costs[item] = polls * usd[price]
    return {item: round(cost, 4) for item, cost in sorted(costs.items())}


def unit_prices(listed: PriceList) -> dict[str, float]:
    """Return the USD of each unit that is paid by use, such as one Lambda request."""
    return {name: price["usd"] for name, price in listed["prices"].items()}


def of_tally(tally: Tally, usd: UnitPrices, architecture: str) -> Costs:
    """Return the USD that one case costs, by service.

    `usd` comes from `unit_prices`. Each read or write of an SSM parameter counts as one request to
    KMS.
    """
    runs = tally.runs.values()
    decryptions = 0
    for action in _DECRYPTED:
        decryptions += _count(tally.calls, action).total()
    published = _count(tally.calls, "sns:Publish").total()
    log_bytes = sum(run.log_bytes for run in runs)
    log_gb = log_bytes / GB
    reads_usd = tally.read_units * usd["dynamodb_read"]
    writes_usd = tally.write_units * usd["dynamodb_write"]
    return {
        "Lambda": _lambda_usd(tally, usd, architecture),
        "SQS": _sqs_usd(tally, usd),
        "DynamoDB": reads_usd + writes_usd,
        "KMS": decryptions * usd["kms_request"],
        "SNS": published * usd["sns_publish"],
        "logs": log_gb * usd["logs_gb"],
    }


def _lambda_usd(tally: Tally, usd: UnitPrices, architecture: str) -> float:
    """Return the USD for the invocations of one case, and for their duration.

    The duration is priced in GB-seconds: the billed seconds times the function's memory.
    """
    runs = tally.runs.values()
    invocations = sum(run.count for run in runs)
    gb_s = sum(run.billed_ms / 1000 * run.memory_mib / 1024 for run in runs)
    invocations_usd = invocations * usd["lambda_request"]
    duration_usd = gb_s * usd[f"lambda_gb_s_{architecture}"]
    return invocations_usd + duration_usd


def _sqs_usd(tally: Tally, usd: UnitPrices) -> float:
    """Return the USD for sending, receiving and deleting the messages of one case.

    Polls of empty queues belong to no case, so `of_month` adds them.
    """
    total = 0.0
    messages_by_sender = _count(tally.calls, "sqs:SendMessage")
    for sender, messages in messages_by_sender.items():
        price = "sqs_standard"
        if sender in FIFO_SENDERS:
            price = "sqs_fifo"
        total += messages * usd[price]
    for action in ("sqs:ChangeMessageVisibility", "sqs:DeleteMessage"):
        for consumer, requests in _count(tally.calls, action).items():
            total += requests * usd[CONSUMERS[consumer]]
    # Lambda sends two more requests for each batch: one receives it and one deletes it.
    for consumer, price in CONSUMERS.items():
        if consumer in tally.runs:
            batches = tally.runs[consumer].count
            total += 2 * batches * usd[price]
    return total


def fixed_usd(*, alarms: int, always_metrics: int, other_metrics: int, listed: PriceList) -> Costs:
    """Return the costs of a month without any event.

    `always_metrics` counts the metrics that every sweep sends. `other_metrics` counts those that
    only cases send. AWS charges for a metric only in the hours in which it is sent. The other
    metrics therefore cost at most this much.

    The keys of the result name the parts in the manual. The amounts are rounded to cents.
    """
    fixed_prices = listed["fixed"]
    alarm_usd = fixed_prices["alarm"]["usd"]
    metric_usd = fixed_prices["metric"]["usd"]
    costs = {
        f"{alarms} alarms": alarms * alarm_usd,
        f"{always_metrics} metrics that every sweep sends": always_metrics * metric_usd,
        f"{other_metrics} metrics that cases send, at most": other_metrics * metric_usd,
    }
    return {item: round(cost, 2) for item, cost in costs.items()}


def key_usd(listed: PriceList) -> Costs:
    """Return the monthly cost of the KMS key for the secrets, and of the checks that it works.

    Each sweep decrypts its credentials, and a warm `remediate` does so twice a minute.
    """
    requests_usd = 3 * MINUTES * listed["prices"]["kms_request"]["usd"]
    return {
        "[the KMS key](security.md#the-kms-key)": listed["fixed"]["kms_key"]["usd"],
        "checks of that key": round(requests_usd, 2),
    }


def agent_metrics_usd(groups: int, listed: PriceList) -> float:
    """Return the monthly cost of the agents' metrics and alarms. One group has the control planes.

    An alarm on a Metrics Insights query is paid for each metric that it reads, so for each group.
    Each group also has the metric AgentRestarts, which has no alarm.
    """
    usd = {name: price["usd"] for name, price in listed["fixed"].items()}
    limits = Counter(limit.of for limit in read_limits())
    watched = groups * limits[LimitScope.MACHINE] + limits[LimitScope.CONTROL_PLANE]
    return float((watched + groups) * usd["metric"] + watched * usd["alarm"])


def agent_requests_usd(*, direct: float, relayed: float, asking: float, listed: PriceList) -> float:
    """Return the monthly cost of the agents' reports.

    The arguments count machines: those that call CloudWatch, those whose values the sweep relays,
    and those that ask the Kubernetes API whether it would.
    """
    usd = {name: price["usd"] for name, price in listed["fixed"].items()}
    api_gb_usd = usd["load_balancer_gb"] + usd["between_zones_gb"]
    direct_usd = usd["metric_request"] + AGENT_REQUEST_BYTES / GB * usd["nat_gateway_gb"]
    relayed_usd = RELAYED_BYTES / GB * unit_prices(listed)["logs_gb"]
    asking_usd = AGENT_REQUEST_BYTES / GB * api_gb_usd
    each_time = direct * direct_usd + relayed * relayed_usd + asking * asking_usd
    return float(each_time * MINUTES * 60 / SEND_EVERY_S)


def checks_a_minute(*, marks: bool) -> int:
    """Without marks, the sweep itself does the first check of a minute."""
    return 60 // QUICK_CHECK_EVERY.seconds if marks else 60 // CHECK_EVERY.seconds - 1


def traffic_usd(sent: Figures, *, machines: int, marks: bool, listed: PriceList) -> float:
    """Return the monthly cost of the bytes that quiet sweeps and checks have `sent`, by service.

    Calls to AWS pass a NAT gateway. Calls to Kubernetes pass the load balancer and one border
    between zones. A probe passes only that border.
    """
    usd = {name: price["usd"] for name, price in listed["fixed"].items()}
    checks = checks_a_minute(marks=marks)
    gb_usd = {
        "AWS": usd["nat_gateway_gb"],
        "Kubernetes": usd["load_balancer_gb"] + usd["between_zones_gb"],
    }
    minute = sum((sent["sweep"][to] + checks * sent["check"][to]) * gb_usd[to] for to in gb_usd)
    if marks:
        minute += checks * machines * PROBE_BYTES * usd["between_zones_gb"]
    return round(float(minute) * MINUTES / GB, 2)


def _count(calls: Counter[Called], action: str) -> Counter[str]:
    """Return how often each function made this call.

    `action` is written as in `Called`, such as `sqs:SendMessage`. The keys are function names.
    """
    by_function: Counter[str] = Counter()
    for called, times in calls.items():
        if called.action == action:
            by_function[called.function] += times
    return by_function
