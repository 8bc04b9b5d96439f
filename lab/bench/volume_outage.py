"""Measure how long a dead host keeps its volume, in a new cluster of `regrow create`."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

from lab import cluster as local_cluster
from lab.bench import Figures, Say
from lab.bench.cloud_controller import cloud_controller
from lab.bench.measure import medians
from lab.building.modules import CLOUD_CONTROLLER, build_storage_driver, compiled
from lab.cluster import Cluster, wait_for
from lab.drills.helpers.actions import await_whole, configured, prepare_workload
from lab.drills.helpers.host_faults import host_dies
from lab.drills.helpers.volume_setup import Ledger, ledger, storage_driver, writer_of
from lab.drills.workers.unhealthy import forget_tries
from lab.drills.workers.volume import judge_lines
from lab.drills.workers.volume_without_regrow import regrow_away
from lab.paths import CHECKOUT, WorldError
from lab.progress import Progress
from regrow.checks.findings import before_kill, pods_missing
from regrow.checks.witness import Witness

WITH_REGROW, ALONE = NAMES = ("dead-host-volume", "dead-host-volume-alone")

_EXAMPLE = CHECKOUT / "infra" / "cluster" / "example.toml"
_FIGURES = ("impaired_to_attached_elsewhere_s", "attached_elsewhere_s", "pods_ready_s")
_WITHIN_S = 1200.0


def take(names: Sequence[str], delays: str, rounds: int) -> Figures:
    """Start a world, and measure these `NAMES`. Kubernetes alone is measured once, and last."""
    progress = Progress()
    # A world cannot download the modules of these programs.
    build_storage_driver(progress)
    if ALONE in names:
        compiled(CLOUD_CONTROLLER, progress)
    cluster = local_cluster.up("bench-outages", delays=delays, progress=progress)
    figures = {}
    try:
        if WITH_REGROW in names:
            figures[WITH_REGROW] = volume_outage(cluster, progress.say, rounds=rounds)
        if ALONE in names:
            with _with_a_volume(cluster) as (witness, volume), _alone(cluster, progress):
                figures[ALONE] = _measure(cluster, witness, volume, progress.say)
    finally:
        cluster.world.down()
    return figures


def volume_outage(
    cluster: Cluster, say: Say, *, rounds: int = 1, as_example: bool = True
) -> Figures:
    """Let hosts die, and return the runs and their medians.

    `as_example` gives the functions the settings of the example file, which an older version of
    Regrow would refuse.
    """
    runs = []
    with ExitStack() as changes:
        if as_example:
            settings = tomllib.loads(_EXAMPLE.read_text())["settings"]
            variables = {name: str(value) for name, value in settings.items()}
            changes.enter_context(configured(cluster, ("remediate", "sweep"), variables))
        witness, volume = changes.enter_context(_with_a_volume(cluster))
        for _ in range(rounds):
            await_whole(cluster, witness, within_s=_WITHIN_S)
            prepare_workload(cluster, witness)
            runs.append(_measure(cluster, witness, volume, say))
    return {**medians(runs, _FIGURES), "runs": runs}


@contextmanager
def _with_a_volume(cluster: Cluster) -> Iterator[tuple[Witness, Ledger]]:
    witness = Witness(cluster.kubeconfig)
    witness.start()
    try:
        await_whole(cluster, witness, within_s=_WITHIN_S)
        prepare_workload(cluster, witness)
        with storage_driver(cluster), ledger(cluster) as volume:
            yield witness, volume
    finally:
        witness.stop()


@contextmanager
def _alone(cluster: Cluster, progress: Progress) -> Iterator[None]:
    """Leave the machine to Auto Scaling and AWS's cloud controller. The hooks do not come back."""
    autoscaling = cluster.client("autoscaling")
    group = {"AutoScalingGroupName": cluster.worker_group}
    with regrow_away(cluster), cloud_controller(cluster, progress):
        for hook in autoscaling.describe_lifecycle_hooks(**group)["LifecycleHooks"]:
            autoscaling.delete_lifecycle_hook(**group, LifecycleHookName=hook["LifecycleHookName"])
        yield


def _measure(cluster: Cluster, witness: Witness, volume: Ledger, say: Say) -> Figures:
    """Let the volume's host die. Raise WorldError if two pods have written at the same time."""
    writer, victim = writer_of(cluster)
    await_normal_service(cluster, victim)
    before = before_kill(witness, victim)
    say(f"the host of {victim} dies, which has the volume and {len(before.pods)} other pods")
    died_at = datetime.now(UTC)
    host_dies(cluster, victim)
    reached: dict[str, datetime] = {}

    def has_all_moved() -> bool:
        if "impaired" not in reached and (impaired_at := _impaired_since(cluster, victim)):
            reached["impaired"] = impaired_at
        if not pods_missing(before, witness.pods):
            reached.setdefault("pods_ready", datetime.now(UTC))
        if any(one.attached and one.node != victim for one in witness.attachments.values()):
            reached.setdefault("attached_elsewhere", datetime.now(UTC))
        return len(reached) == 3

    wait_for("the pods and the volume elsewhere", has_all_moved, within_s=_WITHIN_S, every_s=0.5)
    wait_for("the next pod's lines", lambda: volume.lines()[-1].writer != writer)
    for finding in judge_lines(volume.lines(), first=writer, second=writer_of(cluster)[0]):
        if not finding.kept:
            raise WorldError(f"Not kept: {finding.promise} ({finding.seen}).")
    # Otherwise the limit of three replacements an hour would hold the fourth round.
    forget_tries(cluster)
    figures = {f"{name}_s": _seconds(died_at, at) for name, at in reached.items()}
    figures[_FIGURES[0]] = _seconds(reached["impaired"], reached["attached_elsewhere"])
    say(f"{victim}: {figures}")
    return figures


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


def _seconds(first: datetime, second: datetime) -> float:
    return round((second - first).total_seconds(), 1)
