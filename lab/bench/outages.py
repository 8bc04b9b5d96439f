"""Measure how long the pods of a lost worker are down, as a user of `regrow heal` would see it.

The cluster comes from plain kubeadm. Every setting of Regrow and Kubernetes has its default.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from lab import plain
from lab.bench import Figures, Say
from lab.cluster import Cluster, wait_for
from lab.drills.actions import REPLICAS, before_kill
from lab.drills.existing import ExistingDrill, install
from lab.drills.findings import Before, pods_missing
from lab.drills.operating import host_dies
from lab.drills.timeline import Timeline
from lab.drills.witness import Witness

_WITHIN_S = 900.0


def _terminate(cluster: Cluster, machine: str) -> None:
    cluster.client("ec2").terminate_instances(InstanceIds=[machine])


@dataclass(frozen=True)
class Outage:
    """A fault of a worker, and the options of `regrow heal` before it."""

    fault: Callable[[Cluster, str], None]
    heal_options: tuple[str, ...] = ()


OUTAGES = {
    "terminated": Outage(_terminate),
    "dead-host": Outage(host_dies),
    "dead-host-repair": Outage(host_dies, ("--repair",)),
}


def outages(cluster: Cluster, names: Iterable[str], say: Say) -> Figures:
    """Install Regrow, and cause each of these `OUTAGES` once."""
    timeline = Timeline(say)
    timeline.begin()
    drill = ExistingDrill(cluster, timeline)
    install(drill)
    witness = Witness(cluster.kubeconfig)
    witness.start()
    try:
        return {name: _measure(drill, witness, name) for name in names}
    finally:
        witness.stop()


def _measure(drill: ExistingDrill, witness: Witness, name: str) -> Figures:
    cluster = drill.cluster
    outage = OUTAGES[name]
    drill.regrow("heal", plain.GROUP, *outage.heal_options, "--yes")
    wait_for("a whole cluster", lambda: _is_whole(drill), within_s=_WITHIN_S, every_s=2)
    # EC2 checks an instance only some minutes after its launch.
    cluster.client("ec2").get_waiter("instance_status_ok").wait(
        InstanceIds=drill.workers(), WaiterConfig={"Delay": 2, "MaxAttempts": 300}
    )
    victim, before = _with_half_of_the_pods(drill, witness)
    drill.timeline.note(f"{name}: {victim} runs {len(before.pods)} of the pods")
    started = time.monotonic()
    outage.fault(cluster, victim)
    wait_for(
        "the pods elsewhere", lambda: not pods_missing(before, witness.pods), within_s=_WITHIN_S
    )
    down_s = round(time.monotonic() - started, 1)
    state = drill.instance(victim)["State"]["Name"]
    drill.timeline.note(f"{name}: all pods are Ready after {down_s} s; the instance is {state}")
    _terminate(cluster, victim)
    return {"pods_ready_s": down_s, "pods": len(before.pods), "instance": state}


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
