"""Apply Regrow's circuit breakers to a cluster on vSphere. Pure.

All workers count as one group. Each host counts as a zone, because its VMs share its network.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from datetime import datetime

from functions.domain.objects.resources import InstanceId
from functions.domain.policy.circuit_breaker import (
    GIVEN_UP_AFTER,
    CircuitBreaker,
    InstanceHealth,
    Limits,
    find_open_breakers,
)
from regrow.vsphere.facts import Facts, Power, Vm

_WORKERS = "the workers"


def open_breakers(cluster: Collection[Facts], at: datetime) -> list[CircuitBreaker]:
    """Return the circuit breakers that must open now."""
    by_zone = [_health(facts, facts.node.zone or facts.node.name, at) for facts in cluster]
    by_host = [_health(facts, _host(facts), at) for facts in cluster]
    of_hosts = [
        replace(one, reason=f"most kubelets on the {one.scope.removeprefix('zone ')} are silent")
        for one in find_open_breakers(by_host, Limits(), at)
        if one.scope.startswith("zone ")
    ]
    return [*find_open_breakers(by_zone, Limits(), at), *of_hosts]


def breakers_for(
    facts: Facts, breakers: Iterable[CircuitBreaker], at: datetime
) -> tuple[CircuitBreaker, ...]:
    """Return those that apply to this worker, the cluster's first."""
    zones = (facts.node.zone or "", _host(facts))
    applying = (one for one in breakers if any(one.applies_to(_WORKERS, z, at) for z in zones))
    return tuple(sorted(applying, key=lambda one: one.scope != "cluster"))


def _host(facts: Facts) -> str:
    return f"host {facts.vm.host}" if isinstance(facts.vm, Vm) else facts.node.name


def _health(facts: Facts, zone: str, at: datetime) -> InstanceHealth:
    node, silent_for = facts.node, facts.kubelet.silent_for
    is_silent = silent_for is not None
    is_on = isinstance(facts.vm, Vm) and facts.vm.power is Power.ON
    return InstanceHealth(
        InstanceId(node.name),
        "the control planes" if facts.is_control_plane else _WORKERS,
        zone,
        # The silence of a tainted Node has a known cause, until its VM is on again.
        is_unhealthy=is_silent and (is_on or not node.out_of_service),
        is_unavailable=is_silent,
        unhealthy_since=None if silent_for is None else at - silent_for,
        is_given_up=silent_for is not None and silent_for >= GIVEN_UP_AFTER,
    )
