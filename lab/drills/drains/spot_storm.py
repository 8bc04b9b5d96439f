"""A drill in which EC2 interrupts many Spot instances at once. It measures how fast Regrow cordons
their Nodes.

The machines are fake (see many_nodes.py). They have instances in the simulated EC2 and Nodes on the
real API server, but no kubelets. Regrow sees no difference.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import all_rules, rules_disabled
from lab.drills.helpers.aws_notices import interrupt
from lab.drills.helpers.invocations import Invocations, read_invocations
from lab.drills.helpers.many_nodes import NAMESPACE, Crowd, crowd
from regrow.checks.findings import Finding
from regrow.checks.news import WARNING
from regrow.checks.witness import Change, SeenNode

MACHINES = 50
PODS_EACH = 3
CORDONED_WITHIN_S = 10.0
"""The time limit for 99 of 100 machines."""

EMPTY_WITHIN_S = 100.0
"""The time limit until all machines are empty: two minutes of notice, less a margin."""

SPOT = {"InstanceMarketOptions": {"MarketType": "spot"}}
"""The settings of a launch template that make its instances Spot instances."""

_FUNCTIONS = ("intake", "remediate")
"""The short names of the Lambda functions whose invocations the drill counts."""


@dataclass(frozen=True)
class Storm:
    """When EC2 announced each interruption, and when the witness saw each Node cordoned.

    Both mappings have the instance ID as their key. A machine is missing until its time is known.
    """

    warned_at: Mapping[str, datetime]
    cordoned_at: Mapping[str, datetime]

    @property
    def waits_s(self) -> list[float]:
        """The seconds from each event to the cordon, in ascending order.

        A machine is left out until both of its times are known.
        """
        machines = self.warned_at.keys() & self.cordoned_at.keys()
        waits_s = []
        for machine in machines:
            wait = self.cordoned_at[machine] - self.warned_at[machine]
            waits_s.append(wait.total_seconds())
        return sorted(waits_s)


def judge_storm(storm: Storm, machines: int, pods_left: int) -> tuple[Finding, ...]:
    """Return findings that all machines were cordoned in time and are empty.

    `machines` is the number of interrupted instances. `pods_left` counts the pods on all of them.
    """
    waits_s = storm.waits_s
    all_seen = len(waits_s) == machines
    p50_s = percentile(waits_s, 50)
    p99_s = percentile(waits_s, 99)
    in_time = all_seen and p99_s is not None and p99_s <= CORDONED_WITHIN_S
    percentiles = "none yet"
    if waits_s:
        percentiles = f"p50 {p50_s:.1f} s, p99 {p99_s:.1f} s"
    return (
        Finding(
            "every machine was announced and is cordoned", all_seen, f"{len(waits_s)} of {machines}"
        ),
        Finding(
            f"99 of 100 were cordoned within {CORDONED_WITHIN_S:.0f} s of their event",
            in_time,
            percentiles,
        ),
        Finding("none of their pods is left on them", pods_left == 0, f"{pods_left} left"),
    )


def percentile(values: Sequence[float], share: int) -> float | None:
    """Return a percentile with the nearest-rank method, or None if there are no values.

    Example: a `share` of 99 gives the smallest value that 99 % of the values do not exceed.
    """
    if not values:
        return None
    rank = math.ceil(len(values) * share / 100)
    ascending = sorted(values)
    return ascending[max(0, rank - 1)]


def interrupt_many(drill: DrillContext, machines: int = MACHINES) -> DrillResult:
    """Interrupt all machines at once, and wait until each is cordoned and empty.

    The figures have the times from the warning to the cordon. They also describe the invocations of
    `intake` and `remediate` since the event rules were enabled.
    """
    cluster = drill.cluster
    cordoned_at: dict[str, datetime] = {}
    with spot_crowd(cluster, machines) as (workers, enable_rules), workers.beating():
        drill.show(f"{machines} Spot machines with {PODS_EACH} pods each are in service")
        log_sizes = {name: _log_size(cluster, name) for name in _FUNCTIONS}
        drill.news.listeners.append(_record_cordons(cordoned_at))
        enable_rules()
        drill.timeline.begin()
        interrupt(cluster, workers.machines)

        def storm() -> Storm:
            """Return the warnings and the cordons that have been seen so far."""
            warned_at = {}
            for (machine, what), at in drill.news.published_at.items():
                if what == WARNING:
                    warned_at[machine] = at
            return Storm(warned_at, cordoned_at)

        findings = drill.until(
            lambda: judge_storm(storm(), machines, _pods_left(workers)), within_s=EMPTY_WITHIN_S
        )
        figures = _cordon_figures(storm().waits_s)
        for name, size in log_sizes.items():
            runs = _invocations(cluster, name, size)
            drill.show(
                f"{name}: {runs.count} invocations, {runs.cold} cold, {runs.at_once} at once"
            )
            figures |= _invocation_figures(name, runs)
    return DrillResult(f"{machines} Spot machines", findings, figures)


def _cordon_figures(waits_s: Sequence[float]) -> dict[str, float | None]:
    """Return the median, the 99th percentile and the longest time from a warning to its cordon.

    `waits_s` must be in ascending order. If it is empty, all figures are None.
    """
    longest_wait_s = waits_s[-1] if waits_s else None
    return {
        "warned_to_cordoned_p50_s": percentile(waits_s, 50),
        "warned_to_cordoned_p99_s": percentile(waits_s, 99),
        "warned_to_cordoned_most_s": longest_wait_s,
    }


def _invocation_figures(function: str, runs: Invocations) -> dict[str, float | None]:
    """Return the figures of a function's invocations, with names such as `intake_cold`."""
    return {
        f"{function}_invocations": float(runs.count),
        f"{function}_cold": float(runs.cold),
        f"{function}_at_once": float(runs.at_once),
        f"{function}_slowest_ms": float(runs.slowest_ms),
    }


@contextmanager
def spot_crowd(cluster: Cluster, machines: int) -> Iterator[tuple[Crowd, Callable[[], None]]]:
    """Make the fake machines with their Nodes, pods and records.

    Regrow gets no events about their launch and their end. The yielded function enables the event
    rules for the time between.
    """
    events = cluster.client("events")
    rules = all_rules(cluster)

    def enable_rules() -> None:
        """Let events reach Regrow again, until the block ends."""
        for rule in rules:
            events.enable_rule(Name=rule)

    with (
        rules_disabled(cluster, rules),
        crowd(cluster, "storm", machines, template=SPOT) as workers,
    ):
        workers.make_nodes()
        workers.run_pods(PODS_EACH)
        # The sweep makes a record of each new machine.
        cluster.sweep()
        wait_for(
            "a record of each machine",
            lambda: recorded(cluster).issuperset(workers.machines),
            within_s=60,
            every_s=1.0,
        )
        # Replacements would have no Nodes, so do not launch any.
        cluster.client("autoscaling").suspend_processes(
            AutoScalingGroupName=workers.group, ScalingProcesses=["Launch"]
        )
        try:
            yield workers, enable_rules
        finally:
            for rule in rules:
                events.disable_rule(Name=rule)


def _record_cordons(cordoned_at: dict[str, datetime]) -> Callable[[Change], None]:
    """Return a listener that records when the witness first saw each Node cordoned."""

    def on_change(change: Change) -> None:
        """Keep the time of this change if it is the first that shows a Node as cordoned."""
        if isinstance(change.after, SeenNode) and change.after.unschedulable:
            cordoned_at.setdefault(change.after.name, change.at)

    return on_change


def recorded(cluster: Cluster) -> set[str]:
    """Return the machines that have a record in Regrow's table."""
    records = cluster.query("machine")
    return {item["sk"]["S"] for item in records}


def _pods_left(workers: Crowd) -> int:
    """Return how many pods of the fake machines still exist."""
    pods = workers.core.list_namespaced_pod(NAMESPACE, _preload_content=False)
    pod_list = json.loads(pods.data)
    return len(pod_list["items"])


def _log(cluster: Cluster, function: str) -> Path:
    """Return the path of a function's log. `function` is the short name, such as `intake`."""
    directory = cluster.world.place.log / "functions"
    full_name = cluster.function(function)
    return directory / f"{full_name}.log"


def _log_size(cluster: Cluster, function: str) -> int:
    """Return the size of the function's log in bytes, or 0 if there is no log yet.

    Pass this size to `_invocations` later, to leave out the invocations before this moment.
    """
    log = _log(cluster, function)
    if not log.exists():
        return 0
    return log.stat().st_size


def _invocations(cluster: Cluster, function: str, since: int) -> Invocations:
    """Return the invocations in the function's log after the byte offset `since`."""
    path = _log(cluster, function)
    if not path.exists():
        # The function was never invoked.
        return Invocations()
    with path.open("rb") as log:
        log.seek(since)
        text = log.read().decode(errors="replace")
        return read_invocations(text.splitlines())
