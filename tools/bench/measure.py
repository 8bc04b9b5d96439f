"""The measurements of a normal benchmark. Each function returns seconds or bytes."""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.actions import invoke_drill, prepare_workload, rules_disabled
from lab.drills.kinds import KINDS
from lab.drills.run import run
from regrow.checks.findings import before_kill, pods_missing
from regrow.checks.witness import Witness
from tools.bench import Figures, Say

EVENT: dict[str, Any] = {
    "version": "0",
    "id": "bench",
    "source": "bench",
    "detail-type": "nothing follows from this",
    "account": "123456789012",
    "time": "2026-01-01T00:00:00Z",
    "region": "us-east-1",
    "resources": [],
    "detail": {},
}
HARMLESS: dict[str, Any] = {
    "intake": {"Records": []},
    "remediate": {
        "Records": [{"receiptHandle": "bench", "body": '{"machine": "i-00000000000000000"}'}]
    },
    "sweep": EVENT,
    "mint": {"machine": "i-00000000000000000"},
    "approve": {},
    "drill": {"do": "report"},
}
"""An event for each function that gives it as little as possible to do."""
BETWEEN = (
    "terminated_to_pods_ready",
    "requested_to_approved_client",
    "requested_to_approved_serving",
)
"""Times between two events of a drill. The drill's record has each name with the ending `_s`."""
REPLACED_WITHIN_S = 25
ALONE_WITHIN_S = 600.0
"""The longest wait for Kubernetes to move the pods of a dead worker without Regrow."""


def drills(cluster: Cluster, count: int, say: Say) -> Figures:
    """Run `count` drills that kill a worker.

    Return the seconds from the kill to each milestone, and between the pairs in `BETWEEN`. The
    result has the figures of each drill under `runs_s`, and their medians under `median_s`. A drill
    that did not heal counts too. `count` must be at least 1.
    """
    runs = []
    for number in range(1, count + 1):
        record = run(cluster, KINDS["worker"], lambda _: None)
        healed = "healed" if record["healed"] else "NOT healed"
        milestones = record["milestones"]
        say(f"drill {number} of {count}: {healed} {milestones}")
        intervals = {name: record[f"{name}_s"] for name in BETWEEN}
        runs.append(milestones | intervals)
    return {"median_s": medians(runs, common_names(runs)), "runs_s": runs}


def misses(figures: Figures) -> Iterator[str]:
    if (ready_s := figures["drills"]["median_s"]["ready"]) > REPLACED_WITHIN_S:
        yield f"a worker's replacement is Ready: {ready_s} s; the limit is {REPLACED_WITHIN_S}"


def common_names(runs: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the figures that every run has.

    A drill has no milestone `evicted` if the instance has ended before Regrow first reads it.
    """
    return [name for name in runs[0] if all(name in figures for figures in runs)]


def medians(runs: Sequence[Mapping[str, Any]], names: Iterable[str]) -> dict[str, float]:
    """Return the median of each of these figures over all runs, rounded to two decimals."""
    by_name = {}
    for name in names:
        values = [figures[name] for figures in runs]
        by_name[name] = round(statistics.median(values), 2)
    return by_name


def alone(cluster: Cluster, say: Say) -> float:
    """Switch Regrow off, kill a worker, and return how long Kubernetes alone needs.

    The time is from the kill until all pods are Ready on other machines.
    """
    witness = Witness(cluster.kubeconfig)
    witness.start()
    try:
        duration_s = _seconds_unhealed(cluster, witness, say)
        return round(duration_s, 1)
    finally:
        witness.stop()


def _seconds_unhealed(cluster: Cluster, witness: Witness, say: Say) -> float:
    """Kill a worker while all EventBridge rules are off, and wait for its pods elsewhere.

    Without the rules, Regrow gets no event and runs no sweep. A dry run chooses the worker first,
    so that its pods can be noted before the kill.
    """
    prepare_workload(cluster, witness)
    preview = invoke_drill(cluster, {"do": "drill", "dry_run": True})
    victim = preview["machine"]
    before = before_kill(witness, victim)
    rules = cluster.client("events").list_rules()["Rules"]
    every_rule = [rule["Name"] for rule in rules]
    with rules_disabled(cluster, every_rule):
        say(f"killing {victim} with Regrow switched off; this takes six minutes")
        started = time.monotonic()
        invoke_drill(cluster, {"do": "drill", "machine": victim})
        wait_for(
            "the pods elsewhere",
            lambda: pods_missing(before, witness.pods) == 0,
            within_s=ALONE_WITHIN_S,
        )
        return time.monotonic() - started


def cold_starts(cluster: Cluster, count: int) -> dict[str, float]:
    """Return the median seconds of a cold invocation with nothing to do, for each function.

    Only the sweep always has work, because it lists the whole cluster. Each function keeps `count`
    MiB more memory afterwards, because a change of its memory makes it cold.
    """
    client = cluster.client("lambda")
    medians_s = {}
    for function, payload in HARMLESS.items():
        name = cluster.function(function)
        durations_s = []
        configuration = client.get_function_configuration(FunctionName=name)
        memory_mib = configuration["MemorySize"]
        for number in range(1, count + 1):
            # Lambda retires all warm environments when a configuration changes.
            client.update_function_configuration(FunctionName=name, MemorySize=memory_mib + number)
            started = time.monotonic()
            answer = client.invoke(FunctionName=name, Payload=json.dumps(payload).encode())
            durations_s.append(time.monotonic() - started)
            if "FunctionError" in answer:
                error = answer["Payload"].read()
                raise RuntimeError(f"{name}: {error!r}")
        median_s = statistics.median(durations_s)
        medians_s[function] = round(median_s, 3)
    return medians_s


def package_bytes(cluster: Cluster) -> int:
    """Return the size of the deployment package that all functions share."""
    name = cluster.function("remediate")
    function = cluster.client("lambda").get_function(FunctionName=name)
    return int(function["Configuration"]["CodeSize"])
