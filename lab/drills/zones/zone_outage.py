"""Drills in which the zone of etcd's leader loses its network, while clients call and write."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import control_planes
from lab.drills.helpers.host_faults import host_dies, host_is_mended, network_fails, order
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.helpers.service_requests import counting
from regrow.checks.findings import REPLICAS, WORKLOAD_APP, Finding, judge_complete, judge_none
from regrow.checks.outage_findings import judge_kept

LIMITS_S = {"pods_ready_s": 90.0, "workers_complete_s": 180.0, "spread_again_s": 900.0}
_WHOLE_WITHIN_S = 1800.0
_ALONE_WITHIN_S = 600.0
_WRITES_STOP_S = 60.0


@dataclass
class _Outage:
    """`workers` has the zone of each worker from before, and `dark` the machines that are cut."""

    drill: DrillContext
    zone: str
    workers: Mapping[str, str]
    dark: list[str]
    figures: dict[str, float | None] = field(default_factory=dict)
    dead: list[str] = field(default_factory=list)
    """The dark machines that do not return with their zone."""
    began_at: datetime = field(default_factory=lambda: datetime.now(UTC))

    def have_pods_moved(self) -> bool:
        pods = (pod for pod in self.drill.witness.pods.values() if pod.app == WORKLOAD_APP)
        return sum(pod.ready and pod.node not in self.dark for pod in pods) >= REPLICAS

    def serving(self) -> set[str]:
        members, _ = self.drill.cluster.members()
        ready = {name for name, node in self.drill.witness.nodes.items() if node.ready}
        return {one for one in ready if members.get(one) == "InService"}

    def is_complete(self) -> bool:
        return len(self.serving().difference(self.dark)) >= len(self.workers)

    def is_spread_again(self) -> bool:
        group = self.drill.cluster.workers()
        is_calm = len(group["Instances"]) == len(self.workers) and not group["SuspendedProcesses"]
        return is_calm and self.serving() == self.workers.keys()

    def measure(
        self, figure: str, promise: str, has_happened: Callable[[], bool], limit_s: float
    ) -> Finding:
        (found,) = self.drill.until(
            lambda: (Finding(promise, has_happened(), ""),), within_s=limit_s + 180, every_s=1
        )
        took_s = round((datetime.now(UTC) - self.began_at).total_seconds(), 1)
        self.figures[figure] = took_s if found.kept else None
        self.drill.timeline.note(f"{promise}: {found.kept}")
        seen = f"{'after' if found.kept else 'not after'} {took_s} s"
        return Finding(f"{promise} within {limit_s:.0f} s", found.kept and took_s <= limit_s, seen)


def _zones(drill: DrillContext, group: str) -> dict[str, str]:
    members = drill.cluster.group(group)["Instances"]
    return {member["InstanceId"]: member["AvailabilityZone"] for member in members}


@contextmanager
def darkness(drill: DrillContext, leader: str | None, *, spared: int = 0) -> Iterator[_Outage]:
    cluster = drill.cluster
    planes = _zones(drill, cluster.control_plane_group)
    workers = _zones(drill, cluster.worker_group)
    zone = planes[leader or min(planes)]
    there = [one for one, its in (workers | planes).items() if its == zone]
    drill.timeline.begin()
    outage = _Outage(drill, zone, workers, there[spared:])
    order(cluster, "/hosts", {"do": "darken", "zone": zone})
    for machine in outage.dark:
        network_fails(cluster, machine)
    drill.timeline.note(f"{zone} goes dark, with {', '.join(outage.dark)}")
    try:
        yield outage
    finally:
        order(cluster, "/hosts", {"do": "lighten", "zone": zone})
        for instance in instances(cluster, outage.dark):
            if instance["State"]["Name"] == "running" and instance["InstanceId"] not in outage.dead:
                host_is_mended(cluster, instance["InstanceId"])
        outage.began_at = datetime.now(UTC)
        drill.timeline.note(f"{zone} is back")


def lose_a_zone(drill: DrillContext, *, spared: int = 0, returns: bool = False) -> DrillResult:
    """`spared` workers of the zone stay well."""
    with control_planes(drill, check_every_s=10.0, keeps_writes=True) as planes:
        leader = planes.etcd.states[-1].leader_name
        with counting(drill) as requests, darkness(drill, leader, spared=spared) as outage:
            findings = [
                outage.measure(name, promise, has_happened, LIMITS_S[name])
                for name, promise, has_happened in (
                    ("pods_ready_s", "its pods are Ready elsewhere", outage.have_pods_moved),
                    ("workers_complete_s", "other zones have all workers", outage.is_complete),
                )
            ]
            # Only for the reader. Its exit code is 1 while a zone is impaired.
            regrow(drill, "status")
            outage.figures |= requests.figures()
        if returns:
            name, promise = "spread_again_s", "its old workers are back, and no others"
            findings.append(outage.measure(name, promise, outage.is_spread_again, LIMITS_S[name]))
            findings += drill.until(
                lambda: (*judge_complete(drill.state()), *planes.judge_whole()),
                within_s=drill.healed_within_s,
                every_s=3,
            )
        planes.end_writing(_WRITES_STOP_S)
        confirmed = planes.writer.confirmed()
        findings.append(judge_kept("no confirmed write is lost", confirmed, planes.writer.found()))
    states = {
        one["InstanceId"]: one["State"]["Name"] for one in instances(drill.cluster, outage.dark)
    }
    ended = [machine for machine, state in states.items() if state != "running"]
    subjects = [alert.subject for alert in drill.alerts.heard()]
    is_told = len(subjects) == 1 and f"{outage.zone} is impaired" in subjects[0]
    findings += [
        judge_none("all machines of the zone still run", ended, ", ".join(states)),
        Finding("one alert tells of the zone", is_told, "; ".join(subjects)),
    ]
    return DrillResult(outage.zone, tuple(findings), outage.figures)


def lose_two_hosts_with_a_zone(drill: DrillContext) -> DrillResult:
    """The zone returns with only one of its two workers, and without its control plane."""
    cluster = drill.cluster
    with control_planes(drill, check_every_s=10.0, keeps_writes=True) as planes:
        with darkness(drill, planes.etcd.states[-1].leader_name) as outage:
            name, promise = "workers_complete_s", "other zones have all workers"
            findings = [outage.measure(name, promise, outage.is_complete, LIMITS_S[name])]
            living, *outage.dead = outage.dark
            for machine in outage.dead:
                host_dies(cluster, machine)

        def is_whole() -> bool:
            group = cluster.workers()
            workers = frozenset(cluster.members()[0])
            members = workers.union(cluster.members(cluster.control_plane_group)[0])
            managed = cluster.client("arc-zonal-shift").list_managed_resources()["items"]
            shifts = any(resource["zonalShifts"] for resource in managed)
            is_left = shifts or group["SuspendedProcesses"] or members.intersection(outage.dead)
            whole = replace(planes, workers=workers).judge_whole()
            return not is_left and all(finding.kept for finding in whole)

        promise = "etcd has three voters, and neither a dead host nor a shift is left"
        findings.append(outage.measure("whole_again_s", promise, is_whole, _WHOLE_WITHIN_S))
        findings.append(Finding("the living worker serves", living in outage.serving(), living))
        findings += drill.until(
            lambda: judge_complete(drill.state()), within_s=drill.healed_within_s
        )
        planes.end_writing(_WRITES_STOP_S)
        confirmed = planes.writer.confirmed()
        findings.append(judge_kept("no confirmed write is lost", confirmed, planes.writer.found()))
    return DrillResult(outage.zone, tuple(findings), outage.figures)


def lose_a_zone_alone(drill: DrillContext) -> DrillResult:
    """The same scene for Kubernetes alone: Regrow is paused, and the groups replace nothing."""
    cluster = drill.cluster
    findings = [regrow(drill, "pause", "--reason", "a measurement of Kubernetes alone", "--yes")]
    for group in (cluster.worker_group, cluster.control_plane_group):
        cluster.client("autoscaling").suspend_processes(
            AutoScalingGroupName=group, ScalingProcesses=["HealthCheck", "ReplaceUnhealthy"]
        )
    with control_planes(drill, check_every_s=10.0, keeps_writes=True) as planes:
        leader = planes.etcd.states[-1].leader_name
        with counting(drill) as requests, darkness(drill, leader) as outage:
            promise, moved = "its pods are Ready elsewhere", outage.have_pods_moved
            findings.append(outage.measure("pods_ready_s", promise, moved, _ALONE_WITHIN_S))
            outage.figures |= requests.figures()
    return DrillResult(outage.zone, tuple(findings), outage.figures)
