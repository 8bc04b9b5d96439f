"""Measure how long a lost worker's pods and volume are down, with Regrow and with Kubernetes alone.

Both get the same cluster, which has the settings of `regrow init` and runs AWS's cloud controller.
Each run loses another worker, and all pods move to one worker that stays. Kubernetes alone keeps a
volume for six minutes after the Node is gone, so the next run begins during that wait.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from lab.building.modules import CLOUD_CONTROLLER, build_storage_driver, compiled
from lab.cluster import Cluster, wait_for
from lab.drills.helpers.actions import WORKLOAD, await_whole
from lab.drills.helpers.host_faults import host_dies
from lab.drills.helpers.volume_setup import Ledger, start_ledger, storage_driver
from lab.drills.workers.unhealthy import forget_tries
from lab.drills.workers.volume import judge_lines
from lab.drills.workers.volume_without_regrow import regrow_away
from lab.paths import WorldError
from lab.progress import Progress
from regrow.checks.findings import REPLICAS, WORKLOAD_APP
from regrow.checks.witness import Witness
from tools.bench import Figures, Say
from tools.bench.cloud_controller import cloud_controller
from tools.bench.measure import common_names, medians
from tools.bench.restores import cluster_as_init

_TOLERANT = Path(__file__).with_name("tolerant.yaml")
_WITHIN_S = 1200.0
_ALONE = "-alone"


def terminate(cluster: Cluster, machine: str) -> None:
    cluster.client("ec2").terminate_instances(InstanceIds=[machine])


_FAULTS: dict[str, Callable[[Cluster, str], None]] = {
    "terminated-volume": terminate,
    "dead-host-volume": host_dies,
}
WITH_REGROW = tuple(_FAULTS)
ALONE = tuple(name + _ALONE for name in _FAULTS)


def take(names: Sequence[str], delays: str, rounds: int) -> Figures:
    """Start a world, and measure these names, which are all in `WITH_REGROW` or all in `ALONE`."""
    progress, is_alone = Progress(), names[0] in ALONE
    # A world cannot download the modules of these programs.
    build_storage_driver(progress)
    compiled(CLOUD_CONTROLLER, progress)
    workers = 1 + rounds * len(_FAULTS)
    with (
        cluster_as_init("bench-outages", delays, progress, workers=workers, planes=1) as cluster,
        _watched(cluster) as witness,
        storage_driver(cluster),
        _without_regrow(cluster) if is_alone else nullcontext(),
        cloud_controller(cluster, progress),
        ThreadPoolExecutor(workers) as waiting,
    ):
        survivor, *victims = sorted(cluster.members()[0])
        scene = _Scene(cluster, witness, survivor, waiting, progress.say)
        pending: dict[str, list[Future[Figures]]] = {name: [] for name in names}
        for name in names:
            for _ in range(rounds):
                victim = victims.pop()
                pending[name].append(scene.lose(victim, _FAULTS[name.removesuffix(_ALONE)]))
                if not is_alone:
                    await_whole(cluster, witness, without=victim, within_s=_WITHIN_S)
                    # Otherwise the limit of three replacements an hour would hold the fourth run.
                    forget_tries(cluster)
        runs = {name: [run.result() for run in futures] for name, futures in pending.items()}
    return {name: {**medians(of, common_names(of)), "runs": of} for name, of in runs.items()}


@contextmanager
def _watched(cluster: Cluster) -> Iterator[Witness]:
    witness = Witness(cluster.kubeconfig)
    witness.start()
    try:
        await_whole(cluster, witness, within_s=_WITHIN_S)
        yield witness
    finally:
        witness.stop()


@contextmanager
def _without_regrow(cluster: Cluster) -> Iterator[None]:
    """Leave the machines to Auto Scaling and AWS's cloud controller. The hooks do not come back."""
    autoscaling = cluster.client("autoscaling")
    group = {"AutoScalingGroupName": cluster.worker_group}
    with regrow_away(cluster):
        for hook in autoscaling.describe_lifecycle_hooks(**group)["LifecycleHooks"]:
            autoscaling.delete_lifecycle_hook(**group, LifecycleHookName=hook["LifecycleHookName"])
        yield


@dataclass(frozen=True)
class _Scene:
    """`waiting` has the threads that wait for volumes."""

    cluster: Cluster
    witness: Witness
    survivor: str
    waiting: ThreadPoolExecutor
    say: Say

    def lose(self, victim: str, fault: Callable[[Cluster, str], None]) -> Future[Figures]:
        """Cause the fault. Return once the stateless pods have moved and the Node is gone."""
        volume = self._place_pods(victim)
        await_normal_service(self.cluster, victim)
        lost = sum(pod.node == victim for pod in self.witness.pods.values())
        self.say(f"{victim} is lost, with a volume and {lost} pods")
        reached = {"fault": datetime.now(UTC)}
        fault(self.cluster, victim)
        future = self.waiting.submit(self._measure, victim, volume, reached)
        wait_for(
            "the pods elsewhere",
            lambda: future.done() or reached.keys() >= {"pods_ready", "tolerant", "node_gone"},
            within_s=_WITHIN_S,
            every_s=1,
        )
        self.say(f"{victim}: {_since_fault(reached)}")
        return future

    def _place_pods(self, victim: str) -> Ledger:
        """Give the victim a volume, the tolerant pod, and half of the workload."""
        kubectl, label = self.cluster.kubectl, f"takes-pods-of-{victim}"
        kubectl("delete", "deployments", "--all", "--cascade=foreground")
        kubectl("label", "node", victim, f"{label}=yes")
        volume = start_ledger(self.cluster, f"ledger-{victim}", nodes={label: "yes"})
        self._deploy(_TOLERANT, "tolerant", label, replicas=1)
        kubectl("label", "node", self.survivor, f"{label}=yes")
        self._deploy(WORKLOAD, WORKLOAD_APP, label, replicas=REPLICAS)
        return volume

    def _deploy(self, manifest: Path, app: str, label: str, *, replicas: int) -> None:
        placed = self.cluster.world.place.directory / manifest.name
        selector = f"nodeSelector: {json.dumps({label: 'yes'})}"
        placed.write_text(manifest.read_text().replace("nodeSelector: {}", selector))
        self.cluster.kubectl("apply", "-f", str(placed))
        wait_for(f"the pods of {app}", lambda: len(self._nodes_of(app)) == replicas, every_s=0.5)

    def _nodes_of(self, app: str) -> list[str | None]:
        """Return the Node of each Ready pod."""
        return [pod.node for pod in self.witness.pods.values() if pod.app == app and pod.ready]

    def _measure(self, victim: str, volume: Ledger, reached: dict[str, datetime]) -> Figures:
        """Note each milestone in `reached`. Raise WorldError if two pods have written at once."""
        writer = volume.lines()[-1].writer
        milestones: dict[str, Callable[[], bool]] = {
            "pods_ready": lambda: self._nodes_of(WORKLOAD_APP).count(self.survivor) >= REPLICAS,
            "tolerant": lambda: self.survivor in self._nodes_of("tolerant"),
            "node_gone": lambda: victim not in self.witness.nodes,
            "attached_elsewhere": lambda: volume.attached_to() == self.survivor,
        }

        def has_all_moved() -> bool:
            if "node_gone" not in reached and (at := _impaired_since(self.cluster, victim)):
                reached.setdefault("impaired", at)
            for name, has_happened in milestones.items():
                if name not in reached and has_happened():
                    reached[name] = datetime.now(UTC)
            return reached.keys() >= milestones.keys()

        wait_for("the volume elsewhere", has_all_moved, within_s=_WITHIN_S, every_s=0.5)
        wait_for("new lines", lambda: volume.lines()[-1].writer != writer, every_s=1)
        lines = volume.lines()
        for finding in judge_lines(lines, first=writer, second=lines[-1].writer):
            if not finding.kept:
                raise WorldError(f"Not kept: {finding.promise} ({finding.seen}).")
        figures = _since_fault(reached)
        if "impaired" in reached:
            waited_s = figures["attached_elsewhere_s"] - figures["impaired_s"]
            figures["impaired_to_attached_elsewhere_s"] = round(waited_s, 1)
        self.say(f"{victim}, with its volume: {figures}")
        return figures


def _since_fault(reached: dict[str, datetime]) -> Figures:
    times = dict(reached)
    fault_at = times.pop("fault")
    return {f"{name}_s": round((at - fault_at).total_seconds(), 1) for name, at in times.items()}


def await_normal_service(cluster: Cluster, machine: str) -> None:
    """Wait until EC2 checks the instance, and no circuit breaker is open.

    Both take some minutes after the start of a cluster, whose API server did not answer at first.
    """

    def are_breakers_closed() -> bool:
        ends = (datetime.fromisoformat(item["until"]["S"]) for item in cluster.query("brake"))
        return all(end < datetime.now(UTC) for end in ends)

    wait_for("closed circuit breakers", are_breakers_closed, within_s=_WITHIN_S, every_s=2)
    cluster.client("ec2").get_waiter("instance_status_ok").wait(
        InstanceIds=[machine], WaiterConfig={"Delay": 2, "MaxAttempts": 300}
    )


def _impaired_since(cluster: Cluster, machine: str) -> datetime | None:
    statuses = cluster.client("ec2").describe_instance_status(InstanceIds=[machine])
    for status in statuses["InstanceStatuses"]:
        for detail in status["SystemStatus"]["Details"]:
            if detail["Status"] == "failed":
                since: datetime = detail["ImpairedSince"]
                return since
    return None
