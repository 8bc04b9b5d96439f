"""Count the requests that fail in a dark zone, with Kubernetes alone and then with Regrow."""

from __future__ import annotations

import multiprocessing
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import control_planes
from lab.drills.helpers import service
from lab.drills.helpers.actions import event_rules, rules_disabled
from lab.drills.helpers.service_requests import sending
from lab.drills.helpers.target_groups import SHORT_CHECKS
from lab.drills.kinds import Kind
from lab.drills.run import run
from lab.drills.zones import zone_outage
from lab.paths import WorldError
from lab.progress import Progress
from tools.bench import Figures
from tools.bench.calls import schedules
from tools.bench.measure import medians
from tools.bench.request_outage import await_quiet
from tools.bench.restores import cluster_as_init

NAMES = ("zone-requests",)
LIMIT = 0.5
_WORKERS = 6
"""Two in each zone. Regrow marks the pods of a single silent worker sooner than those of two."""
_PERIOD = timedelta(seconds=5)


def take(_names: Sequence[str], delays: str, rounds: int) -> Figures:
    """Each run gets a new world, because Regrow avoids a zone for minutes after its return."""
    runs = []
    for _ in range(rounds):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            runs.append(process.submit(_in_new_world, delays).result())
    found = medians(runs, runs[0])
    ratio = round(found["failed"] / found["failed_alone"], 2)
    return {"zone-requests": {**found, "ratio": ratio, "runs": runs}}


def misses(figures: Figures) -> Iterator[str]:
    if (ratio := figures.get("zone-requests", {}).get("ratio", 0)) > LIMIT:
        yield f"failed requests in a dark zone: {ratio} x Kubernetes alone; the limit is {LIMIT}"


def _in_new_world(delays: str) -> Figures:
    progress = Progress()
    with cluster_as_init(
        "bench-zones", delays, progress, workers=_WORKERS, services=True
    ) as cluster:
        groups = (cluster.worker_group, cluster.control_plane_group)
        autoscaling = cluster.client("autoscaling")
        for group in groups:
            autoscaling.suspend_processes(
                AutoScalingGroupName=group, ScalingProcesses=["HealthCheck"]
            )
        with rules_disabled(cluster, [*event_rules(cluster), *schedules(cluster)]):
            alone = _play(cluster, progress)
        for group in groups:
            autoscaling.resume_processes(
                AutoScalingGroupName=group, ScalingProcesses=["HealthCheck"]
            )
        figures = _play(cluster, progress) | {f"{name}_alone": one for name, one in alone.items()}
        progress.say(str(figures))
        return figures


def _play(cluster: Cluster, progress: Progress) -> Figures:
    record = run(cluster, Kind("zone-requests", "", "", _darken), progress.say)
    return {name: record[name] for name in ("failed", "failing_s")}


def _give_each_worker_two_pods(cluster: Cluster) -> None:
    """Otherwise, chance would decide whether the dark zone has a quarter of the pods or half."""
    workers, _ = cluster.members()
    cluster.kubectl("scale", "deployment/shop", f"--replicas={2 * len(workers)}")
    listing = ("get", "endpointslices", "--selector=kubernetes.io/service-name=shop")
    nodes = "--output=jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].nodeName}"
    wait_for(
        "two Ready pods on each worker",
        lambda: Counter(cluster.kubectl(*listing, nodes).split()) == dict.fromkeys(workers, 2),
        every_s=1,
    )


def _darken(drill: DrillContext) -> DrillResult:
    """The zone has etcd's leader."""
    cluster, settled_at_s = drill.cluster, time.monotonic() + 70
    with (
        control_planes(drill, check_every_s=10.0) as planes,
        service.service(cluster),
        service.load_balancer(cluster, cluster.worker_group, SHORT_CHECKS) as (address, _),
    ):
        _give_each_worker_two_pods(cluster)
        # By then, the checks of the last sweep have ended, or those of the first have begun.
        drill.wait(settled_at_s - time.monotonic())
        with sending(address, service.PORT) as requests:
            drill.wait(3)
            if requests.failed:
                raise WorldError(f"The Service was not whole: {requests.finding().seen}.")
            with zone_outage.darkness(drill, planes.etcd.states[-1].leader_name) as outage:
                lasted = await_quiet(lambda: {"failing_s": requests}, since=outage.began_at)
                figures = {"failed": len(requests.failed), **lasted}
                periods = Counter(
                    (one.sent_at - outage.began_at) // _PERIOD for one in requests.failed
                )
                counts = [periods[one] for one in range(max(periods, default=0) + 1)]
                drill.timeline.note(f"failed requests in each {_PERIOD.seconds} s: {counts}")
        drill.until(planes.judge_whole, within_s=90, every_s=3)
    return DrillResult(outage.zone, (), {**figures})
