"""Measure how long the pods of a lost worker are down, as a user of `regrow heal` would see it.

The cluster comes from plain kubeadm. Every setting of Regrow and Kubernetes has its default.
"""

from __future__ import annotations

import multiprocessing
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

from lab import plain
from lab.cluster import WORKERS, Cluster, wait_for
from lab.drills.existing_clusters.install import ExistingDrill, install
from lab.drills.helpers.host_faults import host_dies, host_is_mended
from lab.drills.workers.unhealthy import forget_tries
from lab.progress import Progress
from regrow.checks.findings import REPLICAS, Before, before_kill, pods_missing
from regrow.checks.timeline import Timeline
from regrow.checks.witness import Witness
from tools.bench import Figures, Say, request_outage, volume_outage, zone_outage, zone_requests
from tools.bench.comparing.rows import LEAST_RUNS
from tools.bench.measure import medians
from tools.bench.stored import about_run

_WITHIN_S = 900.0


@dataclass(frozen=True)
class Outage:
    """A fault of a worker, and the command of `regrow` for its group before it.

    `can_return` says that nothing ends the machine in time, so that it serves the next round too.
    """

    fault: Callable[[Cluster, str], None]
    command: tuple[str, ...]
    can_return: bool = False


_HEAL = ("heal", plain.GROUP, "--yes")
OUTAGES = {
    "terminated": Outage(volume_outage.terminate, _HEAL),
    "dead-host": Outage(host_dies, _HEAL, can_return=True),
    "dead-host-repair": Outage(host_dies, (*_HEAL, "--repair")),
    "dead-host-alone": Outage(host_dies, ("observe", plain.GROUP)),
}
NAMES = (
    *OUTAGES,
    *volume_outage.WITH_REGROW,
    *volume_outage.ALONE,
    *request_outage.NAMES,
    *zone_outage.NAMES,
    *zone_requests.NAMES,
)


def take(names: Sequence[str], *, delays: str = "aws", rounds: int = LEAST_RUNS) -> Figures:
    """Measure these `NAMES`. Each world gets a process, which cannot leave its network again."""
    figures: Figures = {}
    for in_new_world, known in (
        (_in_new_world, OUTAGES),
        (volume_outage.take, volume_outage.WITH_REGROW),
        (volume_outage.take, volume_outage.ALONE),
        (request_outage.take, request_outage.NAMES),
        (zone_outage.take, zone_outage.NAMES),
        (zone_requests.take, zone_requests.NAMES),
    ):
        if wanted := [name for name in known if name in names]:
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                about = about_run()
                taken = process.submit(in_new_world, wanted, delays, rounds).result()
            figures |= {name: about | one for name, one in taken.items()}
    return figures


def misses(figures: Figures) -> Iterator[str]:
    yield from request_outage.misses(figures)
    yield from zone_requests.misses(figures)


def _in_new_world(names: Sequence[str], delays: str, rounds: int) -> Figures:
    progress = Progress()
    cluster = plain.up("bench-outages", delays=delays, workers=WORKERS, progress=progress)
    try:
        return outages(cluster, names, progress.say, rounds=rounds)
    finally:
        cluster.world.down()


def outages(cluster: Cluster, names: Iterable[str], say: Say, *, rounds: int = 1) -> Figures:
    """Install Regrow, and cause each of these `OUTAGES`. Return its runs and their median."""
    timeline = Timeline(say)
    timeline.begin()
    drill = ExistingDrill(cluster, timeline)
    install(drill)
    witness = Witness(cluster.kubeconfig)
    witness.start()
    figures = {}
    try:
        for name in names:
            drill.regrow(*OUTAGES[name].command)
            # Regrow has long been running when a real host dies.
            cluster.sweep()
            runs = [measure(drill, witness, name) for _ in range(rounds)]
            figures[name] = {**medians(runs, ["pods_ready_s"]), "runs": runs}
    finally:
        witness.stop()
    return figures


def measure(drill: ExistingDrill, witness: Witness, name: str) -> Figures:
    """Cause one of the `OUTAGES` once. Afterwards the cluster begins to recover."""
    cluster = drill.cluster
    outage = OUTAGES[name]
    wait_for("a whole cluster", lambda: _is_whole(drill), within_s=_WITHIN_S, every_s=2)
    victim, before = _with_half_of_the_pods(drill, witness)
    volume_outage.await_normal_service(cluster, victim)
    drill.timeline.note(f"{name}: {victim} runs {len(before.pods)} of the pods")
    started = time.monotonic()
    outage.fault(cluster, victim)
    wait_for(
        "the pods elsewhere", lambda: not pods_missing(before, witness.pods), within_s=_WITHIN_S
    )
    down_s = round(time.monotonic() - started, 1)
    state = drill.instance(victim)["State"]["Name"]
    drill.timeline.note(f"{name}: all pods are Ready after {down_s} s; the instance is {state}")
    if outage.can_return and state == "running":
        host_is_mended(cluster, victim)
        wait_for("the end of the old pods", lambda: before.pods.isdisjoint(witness.pods))
    else:
        _clear_away(drill, victim, before)
    return {"pods_ready_s": down_s, "pods": len(before.pods), "instance": state}


def _clear_away(drill: ExistingDrill, victim: str, before: Before) -> None:
    """End the machine, and delete its Node, which would stay while Regrow only observes."""
    volume_outage.terminate(drill.cluster, victim)
    drill.cluster.kubectl("delete", "node", before.victim, "--ignore-not-found", "--wait=false")
    forget_tries(drill.cluster)


def _is_whole(drill: ExistingDrill) -> bool:
    """Auto Scaling notices the end of an instance late, so this asks EC2 too."""
    states = {drill.instance(machine)["State"]["Name"] for machine in drill.workers()}
    return states == {"running"} and drill.is_whole()


def _with_half_of_the_pods(drill: ExistingDrill, witness: Witness) -> tuple[str, Before]:
    """Spread the pods anew. Return the worker with the most pods, and its state."""
    drill.cluster.kubectl("rollout", "restart", "deployment/web")
    drill.cluster.kubectl("rollout", "status", "deployment/web", "--timeout=300s")
    wait_for("the end of the old pods", lambda: len(witness.pods) == REPLICAS)
    states = {machine: before_kill(witness, drill.node_of(machine)) for machine in drill.workers()}
    return max(states.items(), key=lambda candidate: len(candidate[1].pods))
