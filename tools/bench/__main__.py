"""`python -m bench`: measure Regrow and write the figures to tools/bench/figures.json."""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from lab import cluster as local_cluster
from lab.building.modules import CLOUD_CONTROLLER, build_storage_driver, compiled
from lab.cluster import Cluster
from lab.drills.kinds import KINDS
from lab.drills.run import run
from lab.paths import WorldError
from lab.progress import Progress
from lab.worlds.world import World
from tools.bench import Figures, commands, measure, memory, month, outages, restores, risks, vsphere
from tools.bench.agent import look_after
from tools.bench.calls import CASES, count_cases
from tools.bench.comparing.command import compare
from tools.bench.comparing.rows import COMMIT, LEAST_RUNS, ROWS
from tools.bench.control_plane import lose_some
from tools.bench.drain import drain
from tools.bench.publish import publish
from tools.bench.scale import measure as scale
from tools.bench.simulations import search_for_trouble, simulate
from tools.bench.stored import about_run, load, store
from tools.bench.unhealthy import repairs
from tools.bench.volume import slow_shutdowns, volume, volume_alone

PRESETS = ("instant", "aws")
"""The delays of the local AWS. `instant` has none, and `aws` has those common in the real AWS."""
STORMS = 1
"""How often `--storm` runs its drill."""


def main() -> int:
    """Measure what the options ask for, and write the figures.

    The flag of a part wins over `--preset`. If several parts are named, only the first in `PARTS`
    runs. Without a part or a preset, everything is measured.
    """
    parser = _parser()
    arguments = parser.parse_args()
    if arguments.row and not arguments.peer:
        parser.error("--row needs --peer")
    least_runs = 1 if arguments.restore else LEAST_RUNS
    if arguments.runs < least_runs:
        parser.error(f"--runs must be at least {least_runs}")
    arguments.outages |= bool(arguments.outage)
    if arguments.peer:
        return compare(arguments.peer, arguments.row or list(ROWS), arguments.runs)
    if arguments.publish:
        publish(load())
        return 0
    for part, take_part in PARTS.items():
        if getattr(arguments, part):
            try:
                figures = take_part(arguments)
            except WorldError as error:
                print(f"error: {error}", file=sys.stderr)
                return 1
            write(part, figures)
            return _exit_code(part, figures)
    if arguments.preset is None:
        take_all(arguments)
        return 0
    figures = take(arguments.preset, arguments.drills, alone=arguments.alone)
    write(arguments.preset, figures)
    return _exit_code(arguments.preset, figures)


def _exit_code(part: str, figures: Figures) -> int:
    missed = list(LIMITS[part](figures)) if part in LIMITS else []
    sys.stderr.writelines(f"missed: {row}\n" for row in missed)
    return 1 if missed else 0


def _parser() -> argparse.ArgumentParser:
    """Return the parser. Each name in `PARTS` needs a flag here."""
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("--preset", choices=PRESETS, help="take one preset's figures only")
    parser.add_argument(
        "--drills", type=int, default=5, help="the number of drills for a median (default: 5)"
    )
    parser.add_argument(
        "--alone",
        action="store_true",
        help="also measure Kubernetes alone, which takes half an hour",
    )
    parser.add_argument(
        "--peer",
        nargs="?",
        const=COMMIT,
        metavar="COMMIT",
        help=f"take turns with a commit (default: {COMMIT}) and aws-node-termination-handler; "
        "fail if a row misses its limit",
    )
    parser.add_argument("--row", action="append", choices=ROWS, help="with --peer: only this row")
    parser.add_argument(
        "--runs", type=int, default=LEAST_RUNS, help="runs of --peer, --outages or --restore"
    )
    parser.add_argument(
        "--publish", action="store_true", help="only write the stored figures into the manual"
    )
    parser.add_argument(
        "--restore", action="store_true", help="lose control planes; fail if a row misses its limit"
    )
    parser.add_argument(
        "--megabytes", action="append", type=int, help="with --restore: only this size of etcd"
    )
    parser.add_argument(
        "--scale",
        action="store_true",
        help="time each handler with up to 5,000 Nodes; it has limits",
    )
    parser.add_argument(
        "--traffic", action="store_true", help="count the functions' bytes for the cost of a month"
    )
    parser.add_argument(
        "--vsphere", action="store_true", help="time a round over 1,000 VMs; it has limits"
    )
    parser.add_argument(
        "--risks", action="store_true", help="time `regrow risks` up to 5,000 Nodes; it has limits"
    )
    parser.add_argument("--drain", action="store_true", help="take the drain's figures only")
    parser.add_argument("--volume", action="store_true", help="take the volume's figures only")
    parser.add_argument(
        "--slow-shutdown",
        action="store_true",
        help="move a volume after 90 s in shutting-down, beside AWS's cloud controller",
    )
    parser.add_argument(
        "--outages", action="store_true", help="measure how long pods are down, with all defaults"
    )
    parser.add_argument(
        "--outage", action="append", choices=outages.NAMES, help="measure only this outage"
    )
    parser.add_argument(
        "--calls", action="store_true", help="count calls, price a month, and write their page"
    )
    parser.add_argument("--memory", action="store_true", help="take the memory's figures only")
    parser.add_argument("--storm", action="store_true", help="take the storm's figures only")
    parser.add_argument(
        "--control-plane", action="store_true", help="take the figures of lost control planes only"
    )
    parser.add_argument(
        "--unhealthy", action="store_true", help="time each repair step, with shortened waits"
    )
    parser.add_argument(
        "--agent", action="store_true", help="take the figures of machines' own agents only"
    )
    parser.add_argument(
        "--commands", action="store_true", help="take the figures of the command `regrow` only"
    )
    parser.add_argument(
        "--simulations", action="store_true", help="take the simulations' figures only"
    )
    parser.add_argument(
        "--state-machine", action="store_true", help="look for trouble that no test has yet"
    )
    parser.add_argument(
        "--seeds", type=int, default=5, help="with --simulations or --state-machine: how many seeds"
    )
    parser.add_argument(
        "--nodes", type=int, default=memory.NODES, help="with --memory: of how many Nodes"
    )
    parser.add_argument(
        "--rounds", type=int, default=5, help="the number of drains or losses for a median"
    )
    parser.add_argument(
        "--world", help="with a single part: use this running world, and keep it afterwards"
    )
    return parser


def take_all(arguments: argparse.Namespace) -> None:
    """Take each part in its own process, because a process cannot leave the network of a world.

    The presets come first, then all `PARTS` and `--peer`. The first failure ends the run.
    """
    counts = ("drills", "rounds", "seeds", "nodes")
    options = []
    for name in counts:
        count = getattr(arguments, name)
        options.append(f"--{name}={count}")
    if arguments.alone:
        options.append("--alone")
    presets = [f"--preset={preset}" for preset in PRESETS]
    parts = []
    for part in PARTS:
        flag = part.replace("_", "-")
        parts.append(f"--{flag}")
    for selection in [*presets, *parts, "--peer"]:
        command = [sys.executable, "-m", "tools.bench", selection, *options]
        subprocess.run(command, check=True)


def take_drain(arguments: argparse.Namespace) -> Figures:
    """Measure drains. No worker is needed, because the drained Node is only an API object."""
    world = _world("bench-drain", "instant", arguments.world, workers=0)
    with world as (cluster, progress):
        return about_run() | drain(cluster, arguments.rounds, progress.say)


def take_volume(arguments: argparse.Namespace) -> Figures:
    """Measure how fast a volume moves with Regrow, and with `--alone` also without it.

    Both measurements use the same world, so that they can be compared.
    """
    if not arguments.world:
        build_storage_driver(Progress())
    with _world("bench-volume", "instant", arguments.world) as (cluster, progress):
        figures = about_run()
        figures["with_regrow"] = volume(cluster, arguments.drills, progress.say)
        if arguments.alone:
            figures["alone"] = volume_alone(cluster, progress)
        return figures


def take_slow_shutdown(arguments: argparse.Namespace) -> Figures:
    """Measure how fast a volume moves if AWS's cloud controller deletes the Node at once."""
    # A world cannot download the modules of these programs.
    build_storage_driver(Progress())
    compiled(CLOUD_CONTROLLER, Progress())
    with _world("bench-shutdown", "aws", arguments.world) as (cluster, progress):
        return about_run() | slow_shutdowns(cluster, arguments.drills, progress)


def take_outages(arguments: argparse.Namespace) -> Figures:
    """Measure outages in new worlds. `--world` has no effect here."""
    return about_run() | outages.take(arguments.outage or outages.NAMES, rounds=arguments.runs)


def take_restore(arguments: argparse.Namespace) -> Figures:
    return about_run() | restores.take(arguments.megabytes or restores.SIZES_MB, arguments.runs)


def take_calls(arguments: argparse.Namespace) -> Figures:
    """Count API calls with the delays of AWS, because they decide how often a pass repeats."""
    with _world("bench-calls", "aws", arguments.world) as (cluster, progress):
        counted = count_cases(cluster, CASES, progress.say)
        delays = cluster.delays
    return about_run() | month.figures(counted, delays)


def take_memory(arguments: argparse.Namespace) -> Figures:
    """Measure the functions' memory in a cluster with `--nodes` Nodes and no real worker."""
    world = _world("bench-memory", "instant", arguments.world, workers=0)
    with world as (cluster, progress):
        return about_run() | memory.measure(cluster, arguments.nodes, progress.say)


def take_storm(arguments: argparse.Namespace) -> Figures:
    """Run the drill `storm`, in which many Spot instances are interrupted at once.

    The milestones and the timeline of each run are left out of the figures.
    """
    with _world("bench-storm", "aws", arguments.world) as (cluster, progress):
        storm = KINDS["storm"]
        records = [run(cluster, storm, progress.say) for _ in range(STORMS)]
    for record in records:
        del record["milestones"]
        del record["timeline"]
    return about_run() | {"runs": records}


def take_control_plane(arguments: argparse.Namespace) -> Figures:
    """Measure how fast a lost control plane is replaced, in a cluster with three of them."""
    world = _world("bench-quorum", "instant", arguments.world, workers=1, control_planes=3)
    with world as (cluster, progress):
        return about_run() | lose_some(cluster, arguments.rounds, progress.say)


def take_unhealthy(arguments: argparse.Namespace) -> Figures:
    """Measure how fast Regrow repairs unhealthy workers. Two of the drills use a volume."""
    if not arguments.world:
        build_storage_driver(Progress())
    with _world("bench-unhealthy", "instant", arguments.world) as (cluster, progress):
        return about_run() | repairs(cluster, progress.say)


def take_agent(arguments: argparse.Namespace) -> Figures:
    """Measure how fast the agent on a machine repairs or reports faults."""
    with _world("bench-agent", "instant", arguments.world) as (cluster, progress):
        return about_run() | look_after(cluster, progress.say)


def take_state_machine(arguments: argparse.Namespace) -> Figures:
    """Test Regrow on simulated clusters with random faults. This needs no world."""
    return about_run() | search_for_trouble(arguments.seeds, Progress().say)


def take_simulations(arguments: argparse.Namespace) -> Figures:
    """Run the simulated outages. This needs no world."""
    return about_run() | simulate(arguments.seeds, Progress().say)


PARTS: dict[str, Callable[[argparse.Namespace], Figures]] = {
    "drain": take_drain,
    "volume": take_volume,
    "slow_shutdown": take_slow_shutdown,
    "outages": take_outages,
    "calls": take_calls,
    "memory": take_memory,
    "storm": take_storm,
    "control_plane": take_control_plane,
    "unhealthy": take_unhealthy,
    "agent": take_agent,
    "commands": lambda _: about_run() | commands.measure(Progress()),
    "simulations": take_simulations,
    "state_machine": take_state_machine,
    "restore": take_restore,
    "scale": lambda _: about_run() | scale.measure(Progress().say),
    "risks": lambda _: about_run() | risks.measure(Progress().say),
    "traffic": lambda _: about_run() | scale.traffic(Progress().say),
    "vsphere": lambda arguments: about_run() | vsphere.measure(arguments.rounds, Progress()),
}
"""The parts that have a command-line flag of the same name.

Each part uses its own world, or none if it needs no cluster.
"""
LIMITS = {
    "aws": measure.misses,
    "calls": month.misses,
    "outages": outages.misses,
    "restore": restores.misses,
    "risks": risks.misses,
    "scale": scale.misses,
    "vsphere": vsphere.misses,
}


@contextmanager
def _world(
    name: str, delays: str, running: str | None, *, workers: int = 2, control_planes: int = 1
) -> Iterator[tuple[Cluster, Progress]]:
    """Start a world for one part and remove it afterwards.

    `delays` is one of the `PRESETS`. If `running` names a running world, use that world and keep
    it. The other parameters then have no effect.
    """
    progress = Progress()
    if running:
        world = World.find(running)
        yield local_cluster.enter(world), progress
        return
    cluster = local_cluster.up(
        name, delays=delays, workers=workers, control_planes=control_planes, progress=progress
    )
    try:
        yield cluster, progress
    finally:
        cluster.world.down()


def take(preset: str, count: int, *, alone: bool) -> Figures:
    """Start a world with this preset's delays, and run `count` drills that kill a worker.

    Cold starts and the package's size are measured only with the preset `instant`. With `alone`,
    the figures also say how long Kubernetes needs without Regrow. The world is removed afterwards.
    """
    progress = Progress()
    started = time.monotonic()
    cluster = local_cluster.up(f"bench-{preset}", delays=preset, progress=progress)
    try:
        figures = about_run()
        up_s = time.monotonic() - started
        figures["up_s"] = round(up_s, 1)
        figures["drills"] = measure.drills(cluster, count, progress.say)
        if preset == "instant":
            figures["cold_start_s"] = measure.cold_starts(cluster, count)
            figures["package_bytes"] = measure.package_bytes(cluster)
        if alone:
            figures["kubernetes_alone_s"] = measure.alone(cluster, progress.say)
    finally:
        cluster.world.down()
    return figures


def write(part: str, figures: Figures) -> None:
    """Store a part's figures, print them, and update the manual."""
    stored = store(part, figures)
    print(json.dumps(figures, indent=2))
    publish(stored)


if __name__ == "__main__":
    sys.exit(main())
