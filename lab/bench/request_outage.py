"""Measure how long requests to a Service fail after a worker has died, with Regrow and without.

The cluster comes from plain kubeadm. Every setting of Regrow, Kubernetes and the load balancer has
its default. "Without" means that Regrow only observes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from time import sleep

from lab import plain
from lab.bench import Figures
from lab.bench.measure import medians
from lab.bench.volume_outage import await_normal_service
from lab.cluster import WORKERS, Cluster, wait_for
from lab.drills import served
from lab.drills.existing import ExistingDrill
from lab.drills.operating import host_dies
from lab.drills.requests import Requests, sending
from lab.drills.targets import DEFAULT_CHECKS
from lab.drills.unhealthy import forget_tries
from lab.paths import WorldError
from lab.progress import Progress
from regrow.checks.timeline import Timeline

_WITHIN_S = 900.0
_QUIET = timedelta(seconds=30)
"""The outage is over when no request has failed for this long."""


def _terminate(cluster: Cluster, machine: str) -> None:
    cluster.client("ec2").terminate_instances(InstanceIds=[machine], SkipOsShutdown=True)


_Fault = Callable[[Cluster, str], None]
_OUTAGES: dict[str, tuple[_Fault, tuple[str, ...]]] = {
    f"{name}-requests{suffix}": (fault, command)
    for name, fault in (("terminated", _terminate), ("dead-host", host_dies))
    for suffix, command in (
        ("", ("heal", plain.GROUP, "--yes")),
        ("-alone", ("observe", plain.GROUP)),
    )
}
"""Each fault, with the command of `regrow` for the workers' group before it."""
NAMES = tuple(_OUTAGES)


def take(names: Sequence[str], delays: str, rounds: int) -> Figures:
    """Measure these `NAMES` in a new world. The process cannot leave its network again."""
    progress = Progress()
    cluster = plain.up(
        "bench-outages", delays=delays, workers=WORKERS, services=True, progress=progress
    )
    try:
        drill = ExistingDrill(cluster, Timeline(progress.say))
        drill.timeline.begin()
        drill.regrow("install", "--yes")
        figures = {}
        for name in names:
            runs = [_measure(drill, name) for _ in range(rounds)]
            figures[name] = {**medians(runs, ["failing_s", "failed"]), "runs": runs}
        return figures
    finally:
        cluster.world.down()


def _measure(drill: ExistingDrill, name: str) -> Figures:
    """Cause one outage, with a new Service and a new load balancer."""
    cluster = drill.cluster
    fault, command = _OUTAGES[name]
    drill.regrow(*command)
    # Regrow has long been running when a real host dies.
    cluster.sweep()
    wait_for("a whole cluster", drill.is_whole, within_s=_WITHIN_S, every_s=2)
    victim = min(drill.workers(), key=lambda machine: drill.instance(machine)["LaunchTime"])
    node = drill.node_of(victim)
    await_normal_service(cluster, victim)
    with (
        served.service(cluster),
        served.load_balancer(cluster, plain.GROUP) as (address, _),
        sending(address, served.PORT) as requests,
    ):
        # A health check has just passed. On average, a worker dies halfway to the next one.
        sleep(DEFAULT_CHECKS["HealthCheckIntervalSeconds"] / 2)
        if requests.failed or node not in {request.node for request in requests.sent}:
            raise WorldError(f"The Service was not whole before {name}: {requests.finding().seen}.")
        died_at = datetime.now(UTC)
        fault(cluster, victim)
        wait_for(
            "the end of the failures",
            lambda: datetime.now(UTC) - _last_failure(requests, died_at) > _QUIET,
            within_s=_WITHIN_S,
            every_s=1,
        )
    failing_s = round((_last_failure(requests, died_at) - died_at).total_seconds(), 1)
    drill.timeline.note(f"{name}: requests fail for {failing_s} s; {requests.finding().seen}")
    _terminate(cluster, victim)
    cluster.kubectl("delete", "node", node, "--ignore-not-found", "--wait=false")
    forget_tries(cluster, victim)
    wait_for("a replacement", lambda: victim not in drill.workers(), within_s=_WITHIN_S, every_s=2)
    return {"failing_s": failing_s, "failed": len(requests.failed)}


def _last_failure(requests: Requests, died_at: datetime) -> datetime:
    return max([died_at, *(request.sent_at for request in requests.failed)])
