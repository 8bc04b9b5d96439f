"""Drills in which a machine looks dead, but is not. Regrow must move no pod and end no machine.

Each fault lasts until Regrow's log or table shows that it has looked, and no longer. Where one
safeguard would hide the failure of another, the drill takes the first away.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import wraps
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import first_in_service, suspended
from lab.drills.helpers.host_faults import host_is_mended, network_fails
from lab.drills.helpers.lease_checks import LeaseChecks, close_breakers
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.process_faults import signal_part, without_agent
from lab.drills.helpers.terminal import REGROW, follow
from lab.drills.workers.unhealthy import LEASES, Leases, forget_tries
from lab.linux.cgroups import Cgroup
from lab.network import firewall
from lab.network.plan import API_BALANCER, KUBELET_PORT, VPC
from regrow.checks.findings import Finding, judge_complete, judge_none
from regrow.checks.witness import Change, SeenNode, SeenPod

API_AWAY_S = 120.0
OFFLINE_S = 30.0
CLOCK_BEHIND = timedelta(hours=1)
_RENEWS_EVERY_S = 10.0
_API_PORT = 6443
_LOOKS_WITHIN_S = 150.0
"""Two sweeps, which request the checks of the Leases."""

Findings = tuple[Finding, ...]


@dataclass
class Harm:
    """Collects the pods that began to end, and the Nodes that something was done to."""

    pods: set[str] = field(default_factory=set)
    nodes: set[str] = field(default_factory=set)

    def on_change(self, change: Change) -> None:
        seen, before, is_gone = change.of, change.before, change.after is None
        if isinstance(seen, SeenPod) and (is_gone or seen.ending):
            self.pods.add(seen.name)
        if isinstance(seen, SeenNode):
            has_rebooted = isinstance(before, SeenNode) and before.boot_id != seen.boot_id
            if is_gone or has_rebooted or seen.unschedulable or seen.out_of_service:
                self.nodes.add(seen.name)

    def judge(self, before: Mapping[str, str], after: Mapping[str, str]) -> Findings:
        """`before` and `after` have the lifecycle state of each machine."""
        ended = [machine for machine in before if after.get(machine) != "InService"]
        return (
            judge_none("no pod was moved", sorted(self.pods)),
            judge_none("no Node was cordoned, tainted, rebooted or deleted", sorted(self.nodes)),
            judge_none("no machine was ended", ended),
        )


def false_alarm(
    cause: Callable[[DrillContext, str], Findings],
) -> Callable[[DrillContext], DrillResult]:
    """Make a drill of a function that causes a fault of one worker, and undoes it."""

    @wraps(cause)
    def play(drill: DrillContext) -> DrillResult:
        cluster = drill.cluster
        machine = first_in_service(cluster.members()[0])
        before = _machines(cluster)
        close_breakers(cluster)
        harm = Harm()
        drill.news.listeners.append(harm.on_change)
        drill.timeline.begin()
        findings = (_checks_run(drill, 1), *cause(drill, machine))
        drill.timeline.note("the fault is over")
        findings += (_checks_run(drill, 1),)
        findings += drill.until(
            lambda: judge_complete(drill.state()), within_s=drill.healed_within_s
        )
        findings += (
            drill.expect(
                "all pods are Ready",
                lambda: all(pod.ready for pod in drill.witness.pods.values()),
                within_s=_LOOKS_WITHIN_S,
            ),
        )
        close_breakers(cluster)
        forget_tries(cluster)
        return DrillResult(machine, (*findings, *harm.judge(before, _machines(cluster))))

    return play


@false_alarm
def take_the_api_away(drill: DrillContext, machine: str) -> Findings:
    """Freeze all control planes. No Lease changes then, and one worker answers no probe either."""
    cluster = drill.cluster
    control_planes, _ = cluster.members(cluster.control_plane_group)
    with _behind_a_closed_group(cluster, machine):
        with ExitStack() as frozen:
            for control_plane in control_planes:
                processes = Cgroup.of(cluster.world.place.group, control_plane)
                processes.freeze()
                frozen.callback(processes.thaw)
            drill.timeline.note("the API server is away")
            checks = LeaseChecks(cluster)
            drill.wait(API_AWAY_S)
            was_blind = _judge_blind(checks)
        drill.timeline.note("the API server is back")
        return (was_blind, _checks_run(drill, 3))


@false_alarm
def hang_a_kubelet(drill: DrillContext, machine: str) -> Findings:
    with _kubelet_stopped(drill, machine):
        return (_kept(drill, machine, "its kernel answers"),)


@false_alarm
def cut_the_way_to_the_api(drill: DrillContext, machine: str) -> Findings:
    (instance,) = instances(drill.cluster, [machine])
    address = IPv4Address(instance["PrivateIpAddress"])
    to_api = firewall.Packets(address, IPv4Network(API_BALANCER), _API_PORT)
    with firewall.dropping("way to the API", to_api):
        drill.timeline.note(f"{machine} cannot reach the API")
        return (_kept(drill, machine, "its kernel answers"),)


@false_alarm
def set_a_clock_back(drill: DrillContext, machine: str) -> Findings:
    """Renew the Lease in the kubelet's place, because a machine shares the clock of the host.

    The machine answers no probe, so that only its Lease protects its pods.
    """
    leases = Leases.of(drill.cluster).api
    checks = LeaseChecks(drill.cluster)
    next_renewal_s = 0.0

    def renew_and_count() -> bool:
        nonlocal next_renewal_s
        if time.monotonic() >= next_renewal_s:
            next_renewal_s = time.monotonic() + _RENEWS_EVERY_S
            wrong_time = (datetime.now(UTC) - CLOCK_BEHIND).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            leases.patch_namespaced_lease(machine, LEASES, {"spec": {"renewTime": wrong_time}})
        return checks.count() >= 5

    with _kubelet_stopped(drill, machine), _behind_a_closed_group(drill.cluster, machine):
        drill.timeline.note(f"the Lease of {machine} is renewed by a clock that is an hour behind")
        promise = "Regrow has read the Lease with the wrong time 5 times"
        return (drill.expect(promise, renew_and_count, within_s=_LOOKS_WITHIN_S),)


@false_alarm
def block_the_probe(drill: DrillContext, machine: str) -> Findings:
    cluster = drill.cluster
    with _without_the_rule(cluster, machine), _kubelet_stopped(drill, machine):
        kept = _kept(drill, machine, "no healthy machine of its group answers")
        named = drill.expect(
            "`regrow status` names the missing rule",
            lambda: f"TCP port {KUBELET_PORT}" in _status(cluster),
            within_s=_LOOKS_WITHIN_S,
        )
        return (kept, named)


@false_alarm
def cut_off_half(drill: DrillContext, _machine: str) -> Findings:
    """Cut off two of three workers. The third answers the probe, and is a witness against both."""
    cluster = drill.cluster
    workers = list(instances(cluster, list(cluster.members()[0])))
    zones = [worker["Placement"]["AvailabilityZone"] for worker in workers]
    del workers[zones.index(max(zones, key=zones.count))]
    cut = [worker["InstanceId"] for worker in workers]
    # Auto Scaling itself would replace them, if the host is so busy that this takes minutes.
    with suspended(cluster, "HealthCheck"), ExitStack() as faults:
        for machine in cut:
            network_fails(cluster, machine)
            faults.callback(host_is_mended, cluster, machine)
        drill.timeline.note(f"{' and '.join(cut)} are cut off")
        return (_kept(drill, cut[0], "machines"),)


@false_alarm
def cut_off_the_functions(drill: DrillContext, machine: str) -> Findings:
    """First the functions reach no machine, and then nothing at all. A kubelet hangs meanwhile."""
    cluster = drill.cluster
    workers = list(instances(cluster, list(cluster.members()[0])))
    with _kubelet_stopped(drill, machine):
        with _without_a_way_to(workers):
            drill.timeline.note("the functions reach no worker")
            blind_probe = _kept(drill, machine, "no healthy machine of its group answers")
        with firewall.dropping("the functions' network", firewall.Packets(None, VPC)):
            drill.timeline.note("the functions have no network")
            checks = LeaseChecks(cluster)
            drill.wait(OFFLINE_S)
            was_blind = _judge_blind(checks)
        drill.timeline.note("the functions have their network again")
        cluster.sweep()
        return (blind_probe, was_blind, _checks_run(drill, 2))


def _checks_run(drill: DrillContext, times: int) -> Finding:
    checks = LeaseChecks(drill.cluster)
    promise = "Regrow reads the Leases" + (f" {times} more times" if times > 1 else "")
    return drill.expect(promise, lambda: checks.count() >= times, within_s=_LOOKS_WITHIN_S)


def _judge_blind(checks: LeaseChecks) -> Finding:
    count = checks.count()
    return Finding("Regrow could not read the Leases meanwhile", count == 0, f"{count} readings")


def _kept(drill: DrillContext, machine: str, reason: str) -> Finding:
    """Wait until two checks have found the Lease silent, and have kept the pods for this reason."""
    checks = LeaseChecks(drill.cluster)

    def judge() -> Findings:
        given = checks.reasons_to_keep(machine)
        is_kept = sum(reason in text for text in given) >= 2
        seen = given[-1] if given else "it has not found the Lease silent"
        return (Finding("Regrow has found the Lease silent twice, and waited", is_kept, seen),)

    return drill.until(judge, within_s=_LOOKS_WITHIN_S)[0]


@contextmanager
def _kubelet_stopped(drill: DrillContext, machine: str) -> Iterator[None]:
    """Stop the agent too, because it would restart the kubelet."""
    with without_agent(drill.cluster, machine):
        signal_part(drill.cluster, machine, "kubelet", "SIGSTOP")
        drill.timeline.note(f"the kubelet of {machine} is stopped")
        try:
            yield
        finally:
            signal_part(drill.cluster, machine, "kubelet", "SIGCONT")


@contextmanager
def _without_a_way_to(workers: Sequence[Mapping[str, Any]]) -> Iterator[None]:
    with ExitStack() as faults:
        for worker in workers:
            packets = firewall.Packets(None, IPv4Network(worker["PrivateIpAddress"]))
            faults.enter_context(firewall.dropping(f"way to {worker['InstanceId']}", packets))
        yield


@contextmanager
def _behind_a_closed_group(cluster: Cluster, machine: str) -> Iterator[None]:
    """Give one machine a security group without rules, so that it alone answers no probe."""
    ec2 = cluster.client("ec2")
    (instance,) = instances(cluster, [machine])
    own = [group["GroupId"] for group in instance["SecurityGroups"]]
    closed = ec2.create_security_group(
        GroupName=f"closed-{machine}", Description="A drill", VpcId=instance["VpcId"]
    )["GroupId"]
    ec2.modify_instance_attribute(InstanceId=machine, Groups=[closed])
    try:
        yield
    finally:
        ec2.modify_instance_attribute(InstanceId=machine, Groups=own)
        ec2.delete_security_group(GroupId=closed)


@contextmanager
def _without_the_rule(cluster: Cluster, machine: str) -> Iterator[None]:
    """Revoke the rule for the kubelet's port in the security group that the machines share."""
    ec2 = cluster.client("ec2")
    (instance,) = instances(cluster, [machine])
    (group,) = instance["SecurityGroups"]
    (described,) = ec2.describe_security_groups(GroupIds=[group["GroupId"]])["SecurityGroups"]
    (rule,) = [rule for rule in described["IpPermissions"] if rule.get("ToPort") == KUBELET_PORT]
    ec2.revoke_security_group_ingress(GroupId=group["GroupId"], IpPermissions=[rule])
    try:
        yield
    finally:
        ec2.authorize_security_group_ingress(GroupId=group["GroupId"], IpPermissions=[rule])


def _machines(cluster: Cluster) -> dict[str, str]:
    return cluster.members()[0] | cluster.members(cluster.control_plane_group)[0]


def _status(cluster: Cluster) -> str:
    """Return the output of `regrow status` in one line. It exits with 1 for a problem."""
    _, output = follow([*REGROW, "status", "--cluster", cluster.name], cluster.environment)
    return " ".join(output.split())
