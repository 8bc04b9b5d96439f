"""Read the facts about all Nodes, and remember since when they hold.

This memory only delays actions. So a new process waits again, and never acts sooner.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import NamedTuple

from functions.clients.kubernetes import KubernetesClient
from functions.domain.objects.leases import Lease, LeaseReading, add_reading, late_leases
from functions.domain.objects.resources import Node
from functions.domain.policy.circuit_breaker import CircuitBreaker, leases_unreadable
from functions.errors import RegrowError
from regrow.vsphere.breakers import breakers_for, open_breakers
from regrow.vsphere.facts import VCENTER_UNREADABLE, Facts, Kubelet, NoVm, Vm
from regrow.vsphere.matching import match
from regrow.vsphere.vcenter import VCenter

# Events cost a call for each VM. If that takes too many calls or too long, the VMs take turns.
_EVENTS_A_ROUND = 20
_EVENTS_WITHIN = timedelta(seconds=5)


@dataclass(frozen=True)
class Observation:
    """The facts of one round. `problem` says why vCenter was not read."""

    nodes: tuple[Facts, ...]
    at: datetime
    problem: str = ""

    @property
    def vms(self) -> list[Vm]:
        return [facts.vm for facts in self.nodes if isinstance(facts.vm, Vm)]

    @property
    def worker_vms(self) -> list[Vm]:
        return [one.vm for one in self.nodes if isinstance(one.vm, Vm) and not one.is_control_plane]


class _State(NamedTuple):
    value: object
    since: datetime
    was_other: bool


class Observer:
    """An error of Kubernetes is raised. An error of vCenter becomes a fact."""

    def __init__(
        self, kubernetes: KubernetesClient, vcenter: VCenter, clock: Callable[[], datetime]
    ) -> None:
        self._kubernetes, self._vcenter, self._clock = kubernetes, vcenter, clock
        self._readings: tuple[LeaseReading, ...] = ()
        self._alive_since: dict[str, datetime] = {}
        self._states: dict[str, _State] = {}
        self._events_read_at: dict[str, datetime] = {}
        self._breakers: dict[str, CircuitBreaker] = {}

    def watch_kubelets(self) -> dict[str, Kubelet]:
        """Read the Leases, and compare them with the earlier readings by Regrow's own clock."""
        at = self._clock()
        try:
            leases = self._kubernetes.leases()
        except RegrowError:
            # The kubelets may have been cut off too. So their silence counts from the next reading.
            self._readings = ()
            breaker = leases_unreadable(at)
            self._breakers[breaker.scope] = breaker
            raise
        self._readings = add_reading(self._readings, leases, at)
        late = late_leases(leases, self._readings, at)
        silent = {one.lease.node_name: one.unchanged_for for one in late if one.is_silent}
        renewed = (one.node_name for one in leases if one.version > self._readings[0].version)
        self._alive_since = {
            name: self._alive_since.get(name, at) for name in renewed if name not in silent
        }
        alive = {name: at - since for name, since in self._alive_since.items()}
        return {
            one.node_name: Kubelet(
                one.renewed_at, silent.get(one.node_name), alive.get(one.node_name)
            )
            for one in leases
        }

    def observe(self, kubelets: Mapping[str, Kubelet]) -> Observation:
        """Add the Nodes and their VMs to a reading of `watch_kubelets`."""
        return self._observe(kubelets, watches=True)

    def look_once(self) -> Observation:
        """Read everything without a memory. Silence then counts by the machines' own clocks."""
        at = self._clock()
        kubelets = {one.node_name: _by_its_clock(one, at) for one in self._kubernetes.leases()}
        return self._observe(kubelets, watches=False)

    def _observe(self, kubelets: Mapping[str, Kubelet], *, watches: bool) -> Observation:
        # Regrow's functions take care of EC2 instances, with the same annotations.
        nodes = [node for node in self._kubernetes.nodes() if not node.instance]
        problem = ""
        try:
            cluster = self._with_vms(nodes, kubelets, watches=watches)
        except RegrowError as error:
            problem, self._states = str(error), {}
            unknown = NoVm(VCENTER_UNREADABLE, f"{problem} Regrow changes nothing.")
            cluster = [Facts(one, kubelets.get(one.name, Kubelet()), unknown) for one in nodes]
        at = self._clock()
        still_open = {scope: one for scope, one in self._breakers.items() if at < one.until}
        self._breakers = still_open | {one.scope: one for one in open_breakers(cluster, at)}
        breakers = self._breakers.values()
        cluster = [replace(one, breakers=breakers_for(one, breakers, at)) for one in cluster]
        return Observation(tuple(cluster), at, problem)

    def _with_vms(
        self, nodes: list[Node], kubelets: Mapping[str, Kubelet], *, watches: bool
    ) -> list[Facts]:
        vms, at = match(nodes, self._vcenter.vms()), self._clock()
        cluster, states = {}, {}
        for node in nodes:
            name, vm = node.name, vms[node.name]
            facts = Facts(node, kubelets.get(name, Kubelet()), vm)
            if watches and isinstance(vm, Vm):
                value, state = (vm.id, vm.power, vm.unreachable), self._states.get(name)
                if state is None or state.value != value:
                    state = _State(value, at, was_other=state is not None)
                states[name] = state
                facts = replace(facts, unchanged_since=state.since, saw_change=state.was_other)
            cluster[name] = facts
        self._states = states
        self._add_events(cluster, at, takes_turns=watches)
        return list(cluster.values())

    def _add_events(self, cluster: dict[str, Facts], at: datetime, *, takes_turns: bool) -> None:
        """Read the events of the silent Nodes' VMs, first of those that have waited longest."""
        silent = {
            name: one.vm
            for name, one in cluster.items()
            if one.kubelet.silent_for and isinstance(one.vm, Vm) and not one.vm.unreachable
        }
        never = at - timedelta(days=1)
        read_at = {name: self._events_read_at.get(name, never) for name in silent}
        self._events_read_at = read_at
        for count, name in enumerate(sorted(silent, key=read_at.__getitem__)):
            if takes_turns and (count == _EVENTS_A_ROUND or self._clock() > at + _EVENTS_WITHIN):
                return
            read_at[name] = at
            try:
                cluster[name] = replace(cluster[name], events=self._vcenter.events(silent[name]))
            except RegrowError as error:
                cluster[name] = replace(cluster[name], events_error=str(error))


def _by_its_clock(lease: Lease, at: datetime) -> Kubelet:
    age = at - lease.renewed_at
    if age >= lease.silent_after:
        return Kubelet(lease.renewed_at, silent_for=age)
    return Kubelet(lease.renewed_at, alive_for=timedelta(0))
