"""What the decisions about the renewal of one group get, and what they return."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property

from functions.domain.alerts.messages import AlertMessage
from functions.domain.disruption.gate import Gate, Permit
from functions.domain.disruption.outdated import Launches, Outdated, outdated_machines
from functions.domain.machine.facts import Pause, Unknown
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import Group, InstanceId, Node, Pod, Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal import Evicted, Refresh, Renewal
from functions.domain.policy.renewal_tags import RenewalTags, read_renewal_tags
from functions.reconcile.cluster_snapshot import ClusterSnapshot, restrictions_of


@dataclass(frozen=True)
class RenewalFacts:
    """The fields with defaults are read only for a renewal that may go on.

    - `others`: the renewals of all other groups.
    - `refresh`: the group's latest instance refresh. It is read only if there is an attempt.
    - `budgets`: the Nodes of each disruption budget that allows no eviction.
    - `evicted`: what this attempt has evicted and not yet seen Ready again.
    - `pods`: those in the namespaces of `evicted`.
    - `gate`: it knows the workloads of the `candidates`, and is read only when one may go.
    """

    group: Group
    cluster: ClusterSnapshot
    pauses: tuple[Pause, ...]
    others: tuple[Renewal, ...]
    policy: Policy
    now: datetime
    refresh: Refresh | None = None
    launches: Launches = field(default_factory=Launches)
    hooks: tuple[LifecycleHook, ...] = ()
    failed_launches: frozenset[InstanceId] = frozenset()
    launch_error: str | None = None
    budgets: Mapping[str, frozenset[str]] = field(default_factory=dict)
    evicted: tuple[Evicted, ...] = ()
    pods: tuple[Pod, ...] = ()
    gate: Gate | None = None
    candidates: tuple[InstanceId, ...] = ()

    @cached_property
    def tags(self) -> RenewalTags:
        return read_renewal_tags(self.group.tags)

    @cached_property
    def restrictions(self) -> Restrictions:
        return restrictions_of(self.cluster, self.group.cluster, self.policy, self.pauses, self.now)

    @property
    def machines(self) -> tuple[InstanceId, ...]:
        return tuple(member.id for member in self.group.members)

    @property
    def pending(self) -> tuple[InstanceId, ...]:
        return tuple(sorted(member.id for member in self.group.members if member.pending))

    @property
    def draining(self) -> tuple[InstanceId, ...]:
        """Return the machines that leave, and whose terminate hook is not completed yet."""
        leaving = (member for member in self.group.members if member.terminating)
        return tuple(one.id for one in leaving if not one.lifecycle_state.endswith(":Proceed"))

    def is_newer(self, machine: InstanceId, than: datetime) -> bool:
        instance = self.cluster.instances.get(machine)
        # EC2's LaunchTime has whole seconds.
        return instance is not None and instance.launched_at >= than.replace(microsecond=0)

    def outdated(self, renewal: Renewal) -> dict[InstanceId, Outdated | Unknown]:
        """Return the machines that the renewal has yet to replace, or cannot judge.

        Their age counts at its beginning, so that it ends. The operator's protection from
        scale-in keeps a worker. Control planes always have that protection.
        """
        instances = self.cluster.instances.values()
        # If the empty zone has no capacity, each window would replace control planes in vain.
        found = outdated_machines(
            self.group, instances, self.launches, renewal.since, by_zone=renewal.by_command
        )
        if self.group.role is Role.CONTROL_PLANE:
            return found
        kept = {member.id for member in self.group.members if member.scale_in_protected}
        kept -= set(renewal.attempt.protected if renewal.attempt else ())
        return {machine: why for machine, why in found.items() if machine not in kept}


@dataclass(frozen=True)
class Move:
    """The record to store, and the calls that follow it, in the order of the fields.

    `again` is when the next pass is due. None leaves that to the sweep.
    """

    renewal: Renewal
    again: timedelta | None = None
    cancels_refresh: bool = False
    unprotect: tuple[InstanceId, ...] = ()
    taint: tuple[tuple[Node, str], ...] = ()
    protect: tuple[InstanceId, ...] = ()
    forbid_scale_down: tuple[Node, ...] = ()
    starts_refresh: bool = False
    alert: AlertMessage | None = None
    cordon: Node | None = None
    terminate: Permit | None = None
    forget_evicted: tuple[InstanceId, ...] = ()
    # These machines get a pass now, because their launch hooks depend on the record.
    wake: tuple[InstanceId, ...] = ()
    # The record to store after the calls have succeeded.
    then: Renewal | None = None
    # Instead of a move: decide again with the gate, because these new workers could be released.
    asks_gate_for: tuple[InstanceId, ...] = ()
