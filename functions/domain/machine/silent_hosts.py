"""Decide whether the host of a silent kubelet is unreachable, and which pods then move. Pure.

A silent Lease is the first witness. The second is a TCP connection to the kubelet's port. A live
kernel accepts or refuses it, even if the kubelet hangs. So only silence counts, and only if healthy
machines answer the same probe at the same time.

Two witnesses are no proof. So only pods move whose second copy can do no harm to a volume.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum

from functions.domain.objects.leases import DEFAULT_TOLERATION
from functions.domain.objects.resources import Group, InstanceId, Pod, Taint
from functions.domain.policy.circuit_breaker import (
    OPEN_FOR,
    CircuitBreaker,
    InstanceHealth,
    Limits,
    find_open_breakers,
)
from functions.domain.policy.drain_policy import DrainPolicy, PodRule

KUBELET_PORT = 10250
MOVE_PODS_TAG = "regrow:move-pods"
_UNREACHABLE = Taint("node.kubernetes.io/unreachable", "NoExecute")
_CONTROLS = 3
# Linux repeats a lost SYN after one second, so a single lost packet is no silence.
PROBE_TIMEOUT_S = 2.5


class Probe(Enum):
    """The result of one TCP connection."""

    # The machine has accepted or refused the connection.
    ANSWERED = "answered"
    SILENT = "silent"
    # The attempt has failed in a way that says nothing about the machine.
    FAILED = "failed"
    # The machine is silent, but it was so too while its kubelet still reported.
    BLOCKED = "blocked"


@dataclass(frozen=True)
class Host:
    """A machine that runs with a Node, or that should be in service. Only the latter has `health`.

    The address comes from EC2, because a machine can write any address into its Node. `is_watched`
    means that its pods may move.
    """

    instance: InstanceId
    zone: str
    health: InstanceHealth | None
    node_name: str = ""
    address: str = ""
    is_watched: bool = False

    @property
    def group(self) -> str:
        return self.health.group if self.health else ""


@dataclass(frozen=True)
class Testimony:
    """What the probes say about one machine.

    `lacks_witness` means that its probe was silent, but that no healthy machine has answered.
    """

    reason: str
    is_unreachable: bool = False
    lacks_witness: bool = False


def moves_pods(group: Group) -> bool:
    """An unknown value of the tag means no."""
    return group.tags.get(MOVE_PODS_TAG, "yes").strip().lower() == "yes"


def with_late_kubelets(
    machines: Collection[InstanceHealth], late: Set[InstanceId]
) -> tuple[InstanceHealth, ...]:
    """Count machines in service as unhealthy before Kubernetes has noticed their silence."""
    return tuple(
        replace(machine, is_unhealthy=True, is_unavailable=True)
        if machine.instance in late and not machine.is_unavailable
        else machine
        for machine in machines
    )


def common_cause(
    silent: InstanceHealth,
    machines: Collection[InstanceHealth],
    stored: Collection[CircuitBreaker],
    limits: Limits,
    at: datetime,
) -> str | None:
    """Return why the cause is probably not this one host, None if it may be."""
    for breaker in (*find_open_breakers(machines, limits, at), *stored):
        if breaker.applies_to(silent.group, silent.zone, at):
            return breaker.reason
    # Many small groups could each lose one machine without opening a circuit breaker.
    count = sum(machine.is_unhealthy for machine in machines)
    if count > max(1, limits.max_unavailable(len(machines))):
        return f"{count} of {len(machines)} machines are unhealthy at once"
    return None


def blocked_zone_breakers(
    machines: Collection[InstanceHealth], blocked: Set[InstanceId], at: datetime
) -> tuple[CircuitBreaker, ...]:
    """Return a circuit breaker for each small zone whose outage blocked probes may hide.

    Both of its machines are unhealthy. With three or more, the zone's usual circuit breaker opens.
    """
    breakers = []
    for zone in sorted({one.zone for one in machines if one.instance in blocked}):
        there = [one for one in machines if one.zone == zone]
        unhealthy = {one.instance for one in there if one.is_unhealthy}
        if len(unhealthy) == 2 and unhealthy & blocked and all(one.is_unavailable for one in there):
            reason = (
                f"both machines in {zone} are unhealthy, and blocked probes cannot show whether "
                "the zone has an outage"
            )
            breakers.append(CircuitBreaker(f"zone {zone}", reason, at + OPEN_FOR))
    return tuple(breakers)


def controls_for(
    silent: InstanceHealth, machines: Collection[InstanceHealth]
) -> tuple[InstanceId, ...]:
    """Return the healthy machines whose answers show that the probe works.

    They have the same group, and so the same security groups, and the same zone. A small group has
    only one machine in each zone. Its other zones count then, unless this zone has more trouble.
    """
    others = [machine for machine in machines if machine.instance != silent.instance]
    healthy = [one for one in others if one.group == silent.group and not one.is_unavailable]
    same_zone = [machine for machine in healthy if machine.zone == silent.zone]
    zone_is_calm = not any(one.is_unhealthy and one.zone == silent.zone for one in others)
    controls = same_zone or (healthy if zone_is_calm else [])
    return tuple(machine.instance for machine in controls[:_CONTROLS])


def hear_probes(
    machine: InstanceId, controls: Collection[InstanceId], probes: Mapping[InstanceId, Probe]
) -> Testimony:
    if probes[machine] is Probe.ANSWERED:
        return Testimony("its kernel answers, so its pods may still run")
    if probes[machine] is Probe.FAILED:
        return Testimony("the probe has failed, and says nothing about the machine")
    if not controls:
        return Testimony("its group has no healthy machine to compare with")
    if all(probes[control] is not Probe.ANSWERED for control in controls):
        return Testimony("no healthy machine of its group answers either", lacks_witness=True)
    if probes[machine] is Probe.BLOCKED:
        return Testimony("it answered no probe while its kubelet still reported either")
    return Testimony("it does not answer, but others of its group do", is_unreachable=True)


def may_move(pod: Pod, policy: DrainPolicy) -> bool:
    """Return whether the pod may start elsewhere early, if its claims are shared."""
    if not pod.is_replica or pod.finished or pod.is_terminating or pod.has_exclusive_volume:
        return False
    if pod.opt_out_annotation or (pod.local_data and policy.local_data is PodRule.KEEP):
        return False
    return policy.selects(pod) and not wants_to_stay(pod)


def wants_to_stay(pod: Pod) -> bool:
    return any(
        toleration.may_match(_UNREACHABLE)
        and (toleration.seconds is None or toleration.seconds > DEFAULT_TOLERATION.total_seconds())
        for toleration in pod.tolerations
    )
