"""`python -m bench --restore`: what the loss of the control planes costs, by etcd's size."""

from __future__ import annotations

import json
import multiprocessing
import statistics
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager

from lab import cluster as local_cluster
from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.restore_setup import (
    AS_INIT,
    NO_REHEARSAL,
    await_frequent_snapshot,
    forget_outages,
)
from lab.drills.kinds import Kind
from lab.drills.run import run
from lab.paths import WorldError
from lab.progress import Progress
from tools.bench import Figures, Say, restore_scenes
from tools.bench.database import fill

SIZES_MB = (50, 500)
ROWS: dict[str, tuple[str, str, dict[str, float]]] = {
    "worst_loss_s": (
        "all three are lost: writes lost at the worst moment",
        "s",
        {"50": 75, "500": 150},
    ),
    "busy_loss_s": ("the same, while the CPUs are fully busy", "s", {"500": 300}),
    "two_lost_s": (
        "two of three are lost: until the API accepts writes",
        "s",
        {"50": 60, "500": 90},
    ),
    "all_lost_s": ("all three are lost: until the API accepts writes", "s", {"50": 115}),
    "boot_to_writes_s": (
        "of these, from a replacement's boot until its own API server does",
        "s",
        {"50": 30, "500": 60},
    ),
    "restore_s": ("of these, the restore itself", "s", {}),
    "by_hand_s": ("a restore by hand, on a machine that is prepared", "s", {}),
    "restore_ratio": ("Regrow's restore against that", "x", {}),
    "p99_ratio": (
        "p99 of the API's writes with snapshots, against without",
        "x",
        {"50": 1.3, "500": 1.3},
    ),
    "saving_s": ("one snapshot takes", "s", {}),
    "compressed_mb": ("its size", "MB", {}),
    "timer_mib": ("most memory of the process that takes it", "MiB", {}),
    "monthly_usd": ("frequent snapshots cost in a month", "USD", {"50": 3}),
    "rehearsal_s": ("a rehearsal takes", "s", {}),
    "rehearsal_p99_ratio": (
        "p99 of the API's writes during it, against without",
        "x",
        {"500": 1.5},
    ),
    "rehearsal_usd": (
        "rehearsals and the checks of obstacles cost in a month",
        "USD",
        {"500": 0.5},
    ),
}
"""Each figure's title, its unit, and its limits by the database's megabytes."""

_MONTH_S = 730 * 3600
# S3 rounds each rule up to midnight. An object that is replaced after a day needs only one rule.
_REPLACED_DAYS, _EXPIRED_DAYS = 2.5, 3.5
# An assumption: etcd needs as long to send a snapshot as etcdctl to receive it.
_WITH_ETCD = 1.3
# List prices in us-east-1, from AWS's pages for S3, DynamoDB and T3 instances.
_GB_MONTH_USD, _PUT_USD, _WRITE_USD, _READ_USD, _CPU_HOUR_USD = 0.023, 5e-6, 6.25e-7, 1.25e-7, 0.05
# Those of KMS, and of Lambda with 1 GB. An assumption: a pass takes 6 s and has 40 reads.
_KMS_USD, _FUNCTION_SECOND_USD = 3e-6, 1.67e-5
_PASS_USD = 6 * _FUNCTION_SECOND_USD + 40 * _READ_USD + 10 * _WRITE_USD


def take(sizes_mb: Sequence[int], runs: int) -> Figures:
    """Each size gets a process, which cannot leave the network of its world again."""
    figures = {}
    for size in sizes_mb:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            figures[str(size)] = process.submit(_in_new_world, size, runs).result()
    return figures


def misses(figures: Figures) -> Iterator[str]:
    for name, (title, unit, limits) in ROWS.items():
        for size, limit in limits.items():
            if figures.get(size, {}).get(name, 0) > limit:
                yield f"{size} MB: {title}: {figures[size][name]} {unit}; the limit is {limit}"


def monthly_usd(of: Figures) -> float:
    """A snapshot has two uploads, and about six writes and twelve reads of the table.

    It uses no KMS and no further invocation. All its processor time is paid as CPU credits.
    """
    cpu_hours = of["cpu_s"] * _WITH_ETCD / 3600
    each = 2 * _PUT_USD + 6 * _WRITE_USD + 12 * _READ_USD + cpu_hours * _CPU_HOUR_USD
    days = _REPLACED_DAYS if of["every_s"] == 60 else _EXPIRED_DAYS
    storage = of["compressed_mb"] / 1000 * days * 86_400 * _GB_MONTH_USD
    return float((each * _MONTH_S + storage) / of["every_s"])


def rehearsal_usd(took_s: float) -> float:
    """A rehearsal has a pass each 10 s, and may keep two processors busy all the time.

    The checks of obstacles list the bucket, ask KMS and read the table, and take half a second.
    """
    each = (2 + took_s / 10) * _PASS_USD + 2 * took_s / 3600 * _CPU_HOUR_USD
    check = _PUT_USD + _KMS_USD + 8 * _READ_USD + 0.5 * _FUNCTION_SECOND_USD
    return each * _MONTH_S / 86_400 + check * _MONTH_S / 300


@contextmanager
def cluster_as_init(
    name: str,
    delays: str,
    progress: Progress,
    *,
    workers: int,
    planes: int = 3,
    services: bool = False,
) -> Iterator[Cluster]:
    """Create a cluster as `regrow init` does. Load balancers use a new target at once."""
    world = local_cluster.empty_world(name, delays=delays, services=services, progress=progress)
    try:
        world.place.registers_at_once.touch()
        cluster = local_cluster.enter(world)
        file = local_cluster.describe(
            cluster,
            workers=workers,
            worker_groups=1,
            control_planes=planes,
            zones=3 if planes > 1 else 2,
        )
        # A rehearsal runs only in its own scene.
        lines = [*AS_INIT, NO_REHEARSAL]
        local_cluster.create(cluster, "\n".join([*lines, file]), progress)
        local_cluster.wait_until_ready(cluster, machines=planes + workers, progress=progress)
        yield cluster
    finally:
        world.down()


def _in_new_world(size_mb: int, count: int) -> Figures:
    progress = Progress()
    with cluster_as_init("bench-restore", "aws", progress, workers=1) as cluster:
        fill(cluster, size_mb, progress.say)
        return measure(cluster, count, progress.say)


def measure(cluster: Cluster, count: int, say: Say) -> Figures:
    def play(scene: Callable[[DrillContext], DrillResult]) -> Figures:
        forget_outages(cluster)
        record = run(cluster, Kind(scene.__name__, "", "", scene), say)
        if broken := [one for one in record["findings"] if not one["kept"]]:
            raise WorldError(f"{scene.__name__} has failed: {broken}")
        figures = {
            name: record[name] for name in (*ROWS, "every_s", "cpu_s", "p99_ms") if name in record
        }
        say(json.dumps(figures))
        return figures

    await_frequent_snapshot(cluster)
    runs = [play(restore_scenes.watch_an_interval) for _ in range(count)]
    for one in runs:
        one.update(play(restore_scenes.watch_a_rehearsal))
        one.update(play(restore_scenes.watch_busy_machines))
    for one in runs:
        one.update(play(restore_scenes.lose_two))
        one.update(play(restore_scenes.lose_all))
    for one, by_hand_s in zip(runs, restore_scenes.restore_by_hand(cluster, count), strict=True):
        one.update(
            by_hand_s=by_hand_s,
            restore_ratio=one["restore_s"] / by_hand_s,
            monthly_usd=monthly_usd(one),
            rehearsal_usd=rehearsal_usd(one["rehearsal_s"]),
        )
    runs = [{name: round(value, 2) for name, value in one.items()} for one in runs]
    return {**{name: statistics.median(one[name] for one in runs) for name in ROWS}, "runs": runs}
