"""Measure how fast a lost control plane is replaced.

The figures say when its etcd member is removed and when the replacement votes. They also have the
longest time in which clients could not write.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any

from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import lose_one, lose_the_leader
from lab.drills.helpers.api_writer import api_server_of, writing_steadily
from lab.drills.helpers.setup import default_balancing
from lab.drills.kinds import KINDS, Kind
from lab.drills.run import run
from tools.bench import Figures, Say
from tools.bench.measure import medians

FIGURES = (
    "event_to_member_removed_s",
    "killed_to_voting_s",
    "killed_to_ready_s",
    "killed_to_closed_s",
    "longest_write_gap_s",
)
"""The figures that are taken from a drill's record. `_summary` needs the write gap to be last."""
_DEFAULT_HEALTH_CHECKS = replace(KINDS["leader"], groundwork=default_balancing)
PLAYED: dict[str, Kind] = {
    "follower": KINDS["control-plane"],
    "leader": KINDS["leader"],
    "follower, default health checks": replace(
        _DEFAULT_HEALTH_CHECKS, play=partial(lose_one, longest_gap_s=None)
    ),
    "leader, default health checks": replace(
        _DEFAULT_HEALTH_CHECKS, play=partial(lose_the_leader, longest_gap_s=None)
    ),
}
"""The last two kinds use the default health checks of a target group."""


def lose_some(cluster: Cluster, rounds: int, say: Say) -> Figures:
    """Run each kind of drill `rounds` times.

    The write gap is the longest of all rounds, not the median.
    """
    figures: dict[str, Any] = {}
    for name, kind in PLAYED.items():
        measured = replace(kind, play=partial(_with_steady_writes, kind.play))
        runs = [run(cluster, measured, lambda _: None) for _ in range(rounds)]
        for number, record in enumerate(runs, start=1):
            outcome = _described(record)
            say(f"{name}, {number} of {rounds}: {outcome}")
        figures[name] = _summary(runs)
    return figures


def _with_steady_writes(
    play: Callable[[DrillContext], DrillResult], drill: DrillContext
) -> DrillResult:
    """Play the drill, and replace its write gap by that of a client that keeps its pace.

    The drill's own writer waits for each write. So its gap grows by a whole timeout whenever the
    load balancer happens to choose the dead machine.
    """
    with writing_steadily(api_server_of(drill.cluster)) as times_s:
        result = play(drill)
    gap_s = max(later - earlier for earlier, later in pairwise(sorted(times_s)))
    return replace(result, figures=result.figures | {"longest_write_gap_s": round(gap_s, 2)})


def _described(record: dict[str, Any]) -> str:
    """Return one drill's figures as text, followed by any promises that Regrow has not kept."""
    measured = {figure: record[figure] for figure in FIGURES}
    findings = record["findings"]
    broken = [finding["promise"] for finding in findings if not finding["kept"]]
    if broken:
        return f"{measured}, NOT kept: {broken}"
    return str(measured)


def _summary(runs: Sequence[dict[str, Any]]) -> Figures:
    """Return the medians of one kind of drill, with each write gap and the longest of them."""
    *timed, write_gap = FIGURES
    gaps = [record[write_gap] for record in runs]
    return {
        "rounds": len(runs),
        "median": medians(runs, timed),
        "longest_write_gap_s": round(max(gaps), 2),
        "write_gaps_s": gaps,
    }
