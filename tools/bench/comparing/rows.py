"""The rows of the comparison, and the limits that this checkout must keep in each."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from tools.bench import Figures

COMMIT = "94892b9c"
"""The released commit to which the limits with a factor refer."""
NOISE = 1.1
"""Beyond this factor, a row has become slower. It is the limit beside any other commit."""
LEAST_RUNS = 3


class Contender(StrEnum):
    """Who takes a turn: this checkout, another commit, or aws-node-termination-handler."""

    REGROW = "regrow"
    COMMIT = "commit"
    PEER = "peer"


Runs = Mapping[Contender, Sequence[float]]


@dataclass(frozen=True)
class Limit:
    """The most that this checkout may need. With `times`, it is a factor of another's figure."""

    most: float
    times: Contender | None = None


@dataclass(frozen=True)
class Row:
    """`judged` names the figure of the runs that must keep the limits: `median` or `max`."""

    title: str
    limits: tuple[Limit, ...]
    unit: str = "s"
    judged: str = "median"


ROWS = {
    "silent-host": Row("a host dies silently: its pods are Ready elsewhere", (Limit(50),)),
    "volume": Row(
        "its status check fails, with repair on: its volume is attached elsewhere", (Limit(30),)
    ),
    "zone-tainted": Row("500 machines are terminated: all are tainted", (Limit(60),)),
    "zone-cleaned": Row("500 machines are terminated: all are cleaned up", (Limit(300),)),
    "zone-cordoned": Row("500 Spot interruptions: all Nodes are cordoned", (Limit(20),)),
    "zone-calls": Row("500 Spot interruptions: share of EC2's allowed calls", (Limit(50),), "%"),
    "zone-group-calls": Row(
        "500 Spot interruptions: share of Auto Scaling's assumed limit", (Limit(100),), "%"
    ),
    "zone-sizes": Row(
        "500 Spot interruptions: groups that end at a wrong size",
        (Limit(0),),
        "groups",
        judged="max",
    ),
    "burst": Row(
        "50 Spot interruptions: 99 % of the Nodes are cordoned",
        (Limit(NOISE, Contender.COMMIT), Limit(0.1, Contender.PEER)),
    ),
    "spot": Row(
        "a Spot interruption in a full cluster: a single replica is down",
        (Limit(15), Limit(0.1, Contender.PEER)),
    ),
    "spot-autoscaler": Row(
        "a Spot interruption in a full cluster with an autoscaler: a single replica is down",
        (Limit(0.5, Contender.PEER),),
    ),
    "replace": Row("`regrow replace` in a full cluster: a single replica is down", (Limit(10),)),
    "scale-in-volume": Row(
        "a scale-in with a slow shutdown: a pod with a volume is down",
        (Limit(0.5, Contender.COMMIT),),
    ),
    "scale-in": Row("a scale-in: the Node is cordoned", (Limit(1, Contender.PEER),)),
    "scale-in-quiet": Row(
        "a scale-in after a quiet hour: the Node is cordoned", (Limit(1, Contender.PEER),)
    ),
    "hook": Row("the last pod is gone: the lifecycle hook is completed", (Limit(0.5),)),
    "taint": Row("EC2 says `terminated`: the Node is tainted", (Limit(2),), judged="max"),
    "cold-start": Row("a cold start of `remediate`: CPU time", (Limit(NOISE, Contender.COMMIT),)),
    "first-sweep": Row("the first sweep of 5,000 Nodes: share of its timeout", (Limit(50),), "%"),
    "first-sweep-memory": Row(
        "the first sweep of 5,000 Nodes: memory", (Limit(256),), "MiB", judged="max"
    ),
}


def summary(runs: Runs) -> Figures:
    """Return the minimum, the median, the maximum and all values of each contender."""
    return {
        contender.value: {
            "min": round(min(values), 3),
            "median": round(statistics.median(values), 3),
            "max": round(max(values), 3),
            "runs": [round(value, 3) for value in values],
        }
        for contender, values in runs.items()
    }


def misses(row: Row, figures: Figures) -> list[str]:
    """Return a sentence for each limit that this checkout misses. `figures` is a `summary`."""
    own = figures[Contender.REGROW][row.judged]
    missed = []
    for limit in row.limits:
        most = limit.most
        origin = ""
        if limit.times:
            other = figures[limit.times]
            factor = limit.most if other.get("id", COMMIT) == COMMIT else NOISE
            most = factor * other[row.judged]
            origin = f" ({factor:g} times the {limit.times}'s)"
        if own > most:
            missed.append(
                f"the {row.judged} is {own:g} {row.unit}, more than {most:g} {row.unit}{origin}"
            )
    return missed
