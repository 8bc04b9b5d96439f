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
from lab.bench.comparing import announced
from lab.bench.comparing.contenders import Turns, in_turns
from lab.bench.comparing.rows import Contender, Runs
from lab.building.modules import TERMINATION_HANDLER, compiled
from lab.cluster import Cluster
from lab.drills.kinds import KINDS
from lab.drills.run import run
from lab.paths import WorldError
from lab.progress import Progress

WORLD = "bench-peer"
_LEAST_KILLS = 5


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
    cluster = local_cluster.up(WORLD, delays="aws", workers=0, progress=progress)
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


Trial = Callable[[Request, Progress], Results]

TRIALS: dict[Trial, tuple[str, ...]] = {
    _announced: ("scale-in", "scale-in-quiet", "hook", "burst"),
    _taint: ("taint",),
}
"""Each trial with the rows that it measures."""
