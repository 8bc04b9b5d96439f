"""Measure how long requests to Services fail after a worker has died, with Regrow and without.

The cluster comes from plain kubeadm. "Alone" means that Regrow only observes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from lab import plain
from lab.cluster import WORKERS, Cluster, wait_for
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import service
from lab.drills.helpers.host_faults import host_dies, host_is_mended
from lab.drills.helpers.service_requests import TIMEOUT_S, Requests, sending
from lab.drills.helpers.target_groups import DEFAULT_CHECKS, SHORT_CHECKS
from lab.drills.workers.unhealthy import forget_tries
from lab.progress import Progress
from regrow.checks.timeline import Timeline
from tools.bench import Figures, inside
from tools.bench.measure import medians
from tools.bench.volume_outage import await_normal_service

_WITHIN_S = 900.0
_LEASE_EVERY_S = 10
_CALM = timedelta(seconds=2 * TIMEOUT_S)
_QUIET = timedelta(seconds=30)
"""The outage is over when no request has failed for this long."""

ROWS = {
    "deployment_s": ("inside the cluster, to a Deployment", 10, 15),
    "dns_s": ("inside the cluster, to CoreDNS", 10, 15),
    "statefulset_s": ("inside the cluster, to a StatefulSet that asks for quick marks", 10, 15),
    "failing_s": ("through a load balancer with short health checks", 18, None),
}
"""The requests that fail after a silent crash, with the limits of the median and the worst run."""


def _terminate(cluster: Cluster, machine: str) -> None:
    cluster.client("ec2").terminate_instances(InstanceIds=[machine], SkipOsShutdown=True)


@dataclass(frozen=True)
class _Outage:
    """`command` is that of `regrow` for the workers' group before the fault."""

    fault: Callable[[Cluster, str], None]
    command: tuple[str, ...]
    health_checks: Mapping[str, int]


_HEAL, _OBSERVE = ("heal", plain.GROUP, "--yes"), ("observe", plain.GROUP)
_OUTAGES = {
    "terminated-requests": _Outage(_terminate, _HEAL, DEFAULT_CHECKS),
    "terminated-requests-alone": _Outage(_terminate, _OBSERVE, DEFAULT_CHECKS),
    "dead-host-requests": _Outage(host_dies, _HEAL, SHORT_CHECKS),
    "dead-host-requests-alone": _Outage(host_dies, _OBSERVE, SHORT_CHECKS),
}
NAMES = tuple(_OUTAGES)


def take(names: Sequence[str], delays: str, rounds: int) -> Figures:
    """Measure these `NAMES` in a new world. The process cannot leave its network again."""
    progress = Progress()
    cluster = plain.up(
        "bench-outages", delays=delays, workers=WORKERS, services=True, progress=progress
    )
    try:
        # No registration is timed.
        cluster.world.place.registers_at_once.touch()
        drill = ExistingDrill(cluster, Timeline(progress.say))
        drill.timeline.begin()
        inside.start_backends(cluster)
        drill.regrow("install", "--yes")
        with service.service(cluster):
            return {name: _repeat(drill, name, rounds) for name in names}
    finally:
        cluster.world.down()


def misses(figures: Figures) -> Iterator[str]:
    if crash := figures.get("dead-host-requests"):
        for name, (title, limit_s, worst_limit_s) in ROWS.items():
            worst_s = max(run[name] for run in crash["runs"])
            if crash[name] > limit_s:
                yield f"requests fail {title}: {crash[name]} s; the limit is {limit_s}"
            if worst_limit_s and worst_s > worst_limit_s:
                yield f"requests fail {title}: {worst_s} s in one run; the limit is {worst_limit_s}"


def _repeat(drill: ExistingDrill, name: str, count: int) -> Figures:
    """The faults are spread evenly over the time between two health checks or two renewals."""
    cluster, outage = drill.cluster, _OUTAGES[name]
    period_s = max(outage.health_checks["HealthCheckIntervalSeconds"], _LEASE_EVERY_S)
    drill.regrow(*outage.command)
    runs = []
    with service.load_balancer(cluster, plain.GROUP, outage.health_checks) as (address, targets):
        checked_at_s = time.monotonic()
        # Regrow has long been running when a real host dies. A further sweep would add checks.
        time.sleep(60)
        for number in range(count):
            wait_for("a whole cluster", drill.is_whole, within_s=_WITHIN_S, every_s=2)
            workers = sorted(drill.workers(), key=lambda one: drill.instance(one)["LaunchTime"])
            victim, other = workers[number % 2], workers[1 - number % 2]
            node = drill.node_of(victim)
            await_normal_service(cluster, victim)
            drill.timeline.note(f"spreading the pods before {victim} dies")
            inside.spread_backends(cluster)
            drill.timeline.note("starting the clients")
            service.await_healthy(cluster, plain.GROUP, targets)
            with (
                inside.calling(cluster, drill.node_of(other)),
                sending(address, service.PORT) as sent,
            ):
                _await_calm(cluster, sent, node)
                time.sleep(
                    (checked_at_s + (number + 0.5) / count * period_s - time.monotonic()) % period_s
                )
                runs.append(_measure(cluster, outage, victim, sent))
            drill.timeline.note(f"{name}, run {number + 1} of {count}: {runs[-1]}")
            _recover(drill, victim, node)
    return {**medians(runs, runs[0]), "runs": runs}


def _requests(cluster: Cluster, outside: Requests) -> dict[str, Requests]:
    return {"failing": outside, **inside.requests_of(cluster)}


def _await_calm(cluster: Cluster, outside: Requests, node: str) -> None:
    """An answer of DNS does not name its Node."""
    began_at = datetime.now(UTC)

    def is_calm() -> bool:
        return all(
            datetime.now(UTC) - requests.last_failure(began_at) > _CALM
            and (name == "dns" or node in {request.node for request in requests.sent})
            for name, requests in _requests(cluster, outside).items()
        )

    wait_for(f"answers from {node}, and no failure", is_calm, every_s=2)


def _measure(cluster: Cluster, outage: _Outage, victim: str, outside: Requests) -> Figures:
    died_at = datetime.now(UTC)
    outage.fault(cluster, victim)

    lasted = await_quiet(lambda: _requests(cluster, outside), since=died_at)
    seconds = {f"{name}_s": lasted_s for name, lasted_s in lasted.items()}
    return {**seconds, "failed": sum(one.sent_at >= died_at for one in outside.failed)}


def await_quiet(read: Callable[[], Mapping[str, Requests]], *, since: datetime) -> dict[str, float]:
    """Wait for the end of an outage, and return the seconds for which each client has failed."""

    def last_failures() -> dict[str, datetime]:
        return {name: requests.last_failure(since) for name, requests in read().items()}

    wait_for(
        "the end of the failures",
        lambda: datetime.now(UTC) - max(last_failures().values()) > _QUIET,
        within_s=_WITHIN_S,
        every_s=5,
    )
    return {name: round((at - since).total_seconds(), 1) for name, at in last_failures().items()}


def _recover(drill: ExistingDrill, victim: str, node: str) -> None:
    """A dead host boots again. The Node of an ended one would stay while Regrow only observes."""
    cluster = drill.cluster
    if drill.instance(victim)["State"]["Name"] == "running":
        boot_id = ("get", "node", node, "--output=jsonpath={.status.nodeInfo.bootID}")
        before = cluster.kubectl(*boot_id)
        host_is_mended(cluster, victim)
        wait_for(
            "its kubelet, or its replacement",
            lambda: cluster.kubectl(*boot_id) != before or victim not in drill.workers(),
            every_s=1,
        )
    if drill.instance(victim)["State"]["Name"] != "running":
        cluster.kubectl("delete", "node", node, "--ignore-not-found", "--wait=false")
        wait_for("a replacement", lambda: victim not in drill.workers(), within_s=_WITHIN_S)
    forget_tries(cluster)
