"""Measure the loss of a zone with Regrow, and then in the same cluster with Kubernetes alone."""

from __future__ import annotations

from collections.abc import Sequence

from lab import cluster as local_cluster
from lab.drills.command import summary
from lab.drills.kinds import KINDS
from lab.drills.records import RECORDS
from lab.drills.run import run
from lab.progress import Progress
from tools.bench import Figures

NAMES = ("zone-returns", "zone-dark-alone")
_FIGURES = (
    "pods_ready_s",
    "workers_complete_s",
    "spread_again_s",
    "requests_sent",
    "requests_failed",
)


def take(names: Sequence[str], delays: str, _rounds: int) -> Figures:
    """Each of these drills runs once, because the second one leaves Regrow paused."""
    progress, size = Progress(), KINDS[names[0]]
    cluster = local_cluster.up(
        "bench-zones",
        delays=delays,
        workers=size.workers,
        control_planes=size.control_planes,
        services=size.services,
        zones=size.zones,
        progress=progress,
    )
    figures: Figures = {}
    try:
        for name in names:
            record = run(cluster, KINDS[name], progress.say)
            progress.say("\n".join(summary(record, RECORDS)))
            figures[name] = {key: record[key] for key in (*_FIGURES, "healed") if key in record}
    finally:
        cluster.world.down()
    return figures
