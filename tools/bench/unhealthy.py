"""Measure how fast Regrow repairs an unhealthy worker that EC2 still reports as running."""

from __future__ import annotations

from lab.cluster import Cluster
from lab.drills.kinds import KINDS
from lab.drills.run import run
from tools.bench import Figures, Say

DRILLS = ("frozen", "host-dies", "cut-off")


def repairs(cluster: Cluster, say: Say) -> Figures:
    """Run each drill once. Return whether it healed, and the seconds to each milestone."""
    figures = {}
    for name in DRILLS:
        record = run(cluster, KINDS[name], lambda _: None)
        figures[name] = {"healed": record["healed"], "milestones_s": record["milestones"]}
        say(f"{name}: {figures[name]}")
    return figures
