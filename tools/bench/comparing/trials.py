"""How each row is measured. The rows of one trial share a world, or their runs.

The other commit and the peer only run for rows whose limit or whose table in the manual needs them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab import cluster as local_cluster
from lab import plain
from lab.building.modules import TERMINATION_HANDLER, build_storage_driver, compiled
from lab.cluster import Cluster
from lab.drills.kinds import KINDS
from lab.drills.run import run
from lab.paths import CHECKOUT, WorldError
from lab.progress import Progress
from tools.bench import cold_start, memory, outages, simulations
from tools.bench.comparing import announced, downtime
from tools.bench.comparing.contenders import Turns, in_turns
from tools.bench.comparing.rows import Contender, Runs

WORLD = "bench-peer"
_LEAST_KILLS = 5
_LEAST_COLD_STARTS = 31
"""On a shared host, two cold starts of the same code can differ by half."""


@dataclass(frozen=True)
class Request:
    """The names of the wanted rows, and the folder with the files of the other commit."""

    rows: frozenset[str]
    commit: Path
    runs: int


Results = Iterator[tuple[str, Runs]]
"""The name of each row with its runs, as soon as the row is complete."""


@contextmanager
def _removed_afterwards(cluster: Cluster) -> Iterator[Cluster]:
    try:
        yield cluster
    finally:
        cluster.world.down()


def _announced(request: Request, progress: Progress) -> Results:
    # A world cannot download the modules.
    compiled(TERMINATION_HANDLER, progress)
    # With these delays, a burst is over before its successors are launched on the same CPUs.
    cluster = local_cluster.up(WORLD, delays="aws-boot", workers=0, progress=progress)
    with _removed_afterwards(cluster):
        turns = Turns(cluster, request.commit)
        if request.rows - {"burst"}:
            yield from _scale_ins(turns, request.runs, progress)
        if "burst" in request.rows:
            yield "burst", _bursts(turns, request.runs, progress)


def _scale_ins(turns: Turns, runs: int, progress: Progress) -> Results:
    own: list[list[announced.ScaleIn]] = []
    of_peer: list[announced.ScaleIn] = []
    for number, contender in in_turns((Contender.REGROW, Contender.PEER), runs):
        title = f"scale-ins, run {number} of {runs}, {contender}"
        with progress.watching(title.__str__):
            times = announced.scale_ins(turns, contender)
        cordons = ", ".join(f"{one.cordoned_s:.2f}" for one in times)
        hooks = ", ".join(f"{one.hook_s:.2f}" for one in times)
        progress.say(f"{title}: cordoned after {cordons} s; hook completed after {hooks} s")
        if contender is Contender.PEER:
            of_peer += times
        else:
            own.append(times)
    quiet = [times[0] for times in own]
    warm = [one for times in own for one in times[1:]]
    for row, of_regrow in (("scale-in", warm), ("scale-in-quiet", quiet)):
        both = {Contender.REGROW: of_regrow, Contender.PEER: of_peer}
        yield row, {who: [one.cordoned_s for one in times] for who, times in both.items()}
    both = {Contender.REGROW: quiet + warm, Contender.PEER: of_peer}
    yield "hook", {who: [one.hook_s for one in times] for who, times in both.items()}


def _bursts(turns: Turns, runs: int, progress: Progress) -> Runs:
    p99_s = defaultdict(list)
    for number, contender in in_turns(list(Contender), runs):
        title = f"burst, run {number} of {runs}, {contender}"
        with progress.watching(title.__str__):
            p99_s[contender].append(announced.burst(turns, contender))
        progress.say(f"{title}: {p99_s[contender][-1]:.1f} s")
    return p99_s


def _downtime(request: Request, progress: Progress) -> Results:
    rows = request.rows
    # A world cannot download the modules.
    compiled(TERMINATION_HANDLER, progress)
    build_storage_driver(progress)
    cluster = plain.up(WORLD, delays="aws-boot", workers=1, progress=progress)
    with_peer = not rows.isdisjoint(("spot", "spot-autoscaler"))
    with (
        _removed_afterwards(cluster),
        downtime.staged(cluster, request.runs, progress.say, with_peer=with_peer) as stage,
    ):
        if "scale-in-volume" in rows:
            runs = {}
            for contender, tree in (Contender.COMMIT, request.commit), (Contender.REGROW, CHECKOUT):
                stage.install(tree)
                runs[contender] = stage.scale_in_with_volumes()
            yield "scale-in-volume", runs
        else:
            stage.install(CHECKOUT)
        if "spot" in rows:
            yield "spot", stage.interrupt(with_autoscaler=False)
        if "replace" in rows:
            yield "replace", {Contender.REGROW: stage.replace()}
        # This is last, because the autoscaler leaves larger pools.
        if "spot-autoscaler" in rows:
            yield "spot-autoscaler", stage.interrupt(with_autoscaler=True)


def _taint(request: Request, progress: Progress) -> Results:
    kills = max(request.runs, _LEAST_KILLS)
    waits_s = []
    cluster = local_cluster.up(WORLD, delays="instant", progress=progress)
    with _removed_afterwards(cluster):
        for number in range(1, kills + 1):
            reached_s = run(cluster, KINDS["worker"], lambda _: None)["milestones"]
            if not {"terminated", "tainted"} <= reached_s.keys():
                raise WorldError(f"The drill saw no taint after `terminated`, only {reached_s}.")
            waits_s.append(reached_s["tainted"] - reached_s["terminated"])
            progress.say(f"taint, run {number} of {kills}: {waits_s[-1]:.2f} s")
    yield "taint", {Contender.REGROW: waits_s}


def _silent_host(request: Request, _progress: Progress) -> Results:
    runs = outages.take(["dead-host"], rounds=request.runs)["dead-host"]["runs"]
    yield "silent-host", {Contender.REGROW: [one["pods_ready_s"] for one in runs]}


def _volume(request: Request, _progress: Progress) -> Results:
    runs = outages.take(["dead-host-volume"], rounds=request.runs)["dead-host-volume"]["runs"]
    yield "volume", {Contender.REGROW: [one["impaired_to_attached_elsewhere_s"] for one in runs]}


def _lost_zone(request: Request, progress: Progress) -> Results:
    with progress.watching(lambda: "500 machines are terminated in the model"):
        runs = [simulations.zone_row(seed) for seed in range(request.runs)]
    yield "zone-tainted", {Contender.REGROW: [one["all_tainted_s"] for one in runs]}
    yield "zone-cleaned", {Contender.REGROW: [one["all_cleaned_s"] for one in runs]}


def _interrupted_zone(request: Request, progress: Progress) -> Results:
    with progress.watching(lambda: "500 machines are interrupted in the model"):
        runs = [simulations.spot_row(seed) for seed in range(request.runs)]
    yield "zone-cordoned", {Contender.REGROW: [one["all_cordoned_s"] for one in runs]}
    shares = [100 * one["calls"] / one["allowed_calls"] for one in runs]
    yield "zone-calls", {Contender.REGROW: shares}
    yield "zone-group-calls", {Contender.REGROW: [one["auto_scaling_percent"] for one in runs]}
    yield "zone-sizes", {Contender.REGROW: [one["wrong_sizes"] for one in runs]}


def _cold_start(request: Request, progress: Progress) -> Results:
    trees = {Contender.REGROW: CHECKOUT, Contender.COMMIT: request.commit}
    cpu_s = defaultdict(list)
    for number, contender in in_turns(list(trees), max(request.runs, _LEAST_COLD_STARTS)):
        cpu_s[contender].append(cold_start.measure(trees[contender])["cpu_s"])
        progress.say(f"cold start, run {number}, {contender}: {cpu_s[contender][-1]:.2f} s")
    yield "cold-start", cpu_s


def _first_sweep(request: Request, progress: Progress) -> Results:
    # A world cannot reach PyPI.
    cold_start.package_of(CHECKOUT)
    cluster = local_cluster.up(WORLD, delays="instant", workers=0, progress=progress)
    sweeps = []
    with (
        _removed_afterwards(cluster),
        memory.large_cluster(cluster, nodes=memory.NODES, say=progress.say) as large,
    ):
        for number in range(1, request.runs + 1):
            sweeps.append(large.first_sweep(CHECKOUT))
            progress.say(f"first sweep, run {number} of {request.runs}: {sweeps[-1]}")
        shares = [100 * sweep["s"] / sweep["timeout_s"] for sweep in sweeps]
        yield "first-sweep", {Contender.REGROW: shares}
        yield "first-sweep-memory", {Contender.REGROW: [sweep["mib"] for sweep in sweeps]}


Trial = Callable[[Request, Progress], Results]

TRIALS: dict[Trial, tuple[str, ...]] = {
    _lost_zone: ("zone-tainted", "zone-cleaned"),
    _interrupted_zone: ("zone-cordoned", "zone-calls", "zone-group-calls", "zone-sizes"),
    _cold_start: ("cold-start",),
    _silent_host: ("silent-host",),
    _announced: ("scale-in", "scale-in-quiet", "hook", "burst"),
    _downtime: ("scale-in-volume", "spot", "replace", "spot-autoscaler"),
    _taint: ("taint",),
    _volume: ("volume",),
    _first_sweep: ("first-sweep", "first-sweep-memory"),
}
"""Each trial with the rows that it measures."""
