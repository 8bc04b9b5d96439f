"""Decide whether a control plane may end. Pure.

There is one question: does etcd keep its quorum and its data if no successor ever comes? A
terminating instance cannot return to service, so it must be asked before the termination.

The answer needs no Kubernetes, because the API may be unreachable while control planes leave.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from functools import cached_property
from urllib.parse import urlsplit

from functions.domain.etcd.members import Etcd, EtcdMember
from functions.domain.etcd.quorum import quorum_size
from functions.domain.machine.facts import Unknown
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import (
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Role,
    Transition,
)
from functions.domain.policy.policy import Policy


class Hold(Enum):
    """How long a group keeps a terminating instance running."""

    NOT_AT_ALL = "not at all"
    UNTIL_HOOK_ENDS = "until its terminate hook ends"
    RETAINED = "until Regrow or the operator terminates it"

    @classmethod
    def of(cls, group: Group, hooks: Iterable[LifecycleHook], policy: Policy) -> Hold:
        """A group retains an instance only after the result ABANDON.

        Regrow does not rely on that in a protected group, because another program owns it.
        """
        own = [hook for hook in hooks if hook.transition is Transition.TERMINATING]
        if not own:
            return cls.NOT_AT_ALL
        if policy.is_protected or group.terminates_abandoned:
            return cls.UNTIL_HOOK_ENDS
        return cls.RETAINED if all(hook.abandons for hook in own) else cls.UNTIL_HOOK_ENDS


@dataclass(frozen=True)
class Needed:
    """Why a control plane must not end. `advice` is set if waiting alone does not help."""

    reason: str
    advice: str = ""

    def __str__(self) -> str:
        return f"{self.reason}. {self.advice}" if self.advice else self.reason


@dataclass(frozen=True)
class Voters:
    """etcd's voters on the machines of a cluster. Workers among them are ignored."""

    etcd: Etcd | Unknown
    groups: Collection[Group]
    instances: Collection[Instance]

    @cached_property
    def by_machine(self) -> Mapping[InstanceId, EtcdMember]:
        """A silent voter may be that of a dead machine whose address was given out again."""
        voters = () if isinstance(self.etcd, Unknown) else self.etcd.voters
        return {
            instance.id: voter
            for voter in sorted(voters, key=lambda voter: voter.responds)
            for instance in self.instances
            if instance.state is InstanceState.RUNNING
            if voter.name == instance.id
            or voter.peer_addresses & {*instance.node_addresses, *instance.private_addresses}
        }

    @cached_property
    def leaving(self) -> frozenset[InstanceId]:
        members = (member for group in self.groups for member in group.members)
        return frozenset(one.id for one in members if one.terminating and one.id in self.by_machine)

    @cached_property
    def staying(self) -> frozenset[InstanceId]:
        """Return the machines whose voter answers, and which no group terminates."""
        answering = frozenset(one for one, voter in self.by_machine.items() if voter.responds)
        return answering - self.leaving

    def ending_blocker(self, machine: InstanceId, hold: Hold = Hold.NOT_AT_ALL) -> Needed | None:
        """Return why the machine must not end, None if it may.

        The voters that stay must be a quorum even if Regrow never removes a member, as during a
        pause. That is impossible with two. So one of two may end if no more are wanted, and a hook
        gives Regrow the time to remove it.
        """
        if hold is Hold.RETAINED:
            return None
        if isinstance(self.etcd, Unknown):
            return Needed(f"the state of etcd is unknown: {self.etcd.reason}")
        if not self.etcd.linearizable:
            return Needed(f"etcd confirms no quorum, so a restore may need the data of {machine}")
        if all(instance.id != machine for instance in self.instances):
            return Needed(f"EC2 does not show {machine}, so Regrow cannot tell whether it votes")
        if machine not in self.by_machine:
            return None
        voters = len(self.etcd.voters)
        if voters == 1:
            reason = f"{machine} is etcd's only voter, and its data would be lost with it"
            return Needed(reason, self._launch_first(machine))
        healthy = {one for one in self.staying if self.by_machine[one].healthy}
        left, needed = len(healthy - {machine}), quorum_size(voters)
        is_one_of_two = voters == len(healthy) == 2 and self._desired <= 2
        if left >= needed or (is_one_of_two and hold is Hold.UNTIL_HOOK_ENDS):
            return None
        return Needed(
            f"without {machine}, {left} of etcd's {voters} voters would stay and be healthy, and "
            f"it needs {needed} until a new one has joined"
        )

    def refresh_blocker(
        self, group: Group, hold: Hold, started_at: datetime | None
    ) -> Needed | None:
        """Return why an instance refresh must not choose its next machine, None if it may.

        A refresh takes a machine in service for a working one, even if that has not joined.
        It replaces only machines from before its start.
        """
        kept = [one.id for one in group.members if one.pending or one.in_service]
        if isinstance(self.etcd, Etcd) and (new := set(kept) - self.staying):
            return Needed(f"{min(new)} has no voter of etcd that answers")
        if not group.is_complete:
            # The refresh must still launch the successor, which its launch hook then holds.
            return None
        # EC2's LaunchTime has whole seconds.
        since = started_at and started_at.replace(microsecond=0)
        newer = {one.id for one in self.instances if since and one.launched_at >= since}
        blockers = (self.ending_blocker(one, hold) for one in kept if one not in newer)
        return next(filter(None, blockers), None)

    @property
    def _desired(self) -> int:
        return sum(one.desired_machines for one in self.groups if one.role is Role.CONTROL_PLANE)

    def _launch_first(self, machine: InstanceId) -> str:
        group = next((one for one in self.groups if one.member(machine)), None)
        if group is None or self._desired > 1:
            return "Another control plane must join first. To see why none has, run: regrow status"
        size = 2 * group.desired
        command = command_line(
            *("aws", "autoscaling", "update-auto-scaling-group"),
            *("--auto-scaling-group-name", group.name),
            *(("--max-size", str(size)) if group.max_size < size else ()),
            *("--desired-capacity", str(size)),
        )
        return (
            "Launch a second control plane, and try again when it has joined. Set the size back "
            f"afterwards. To launch it, run: {command}"
        )


def has_api_address(instance: Instance, urls: Iterable[str]) -> str | None:
    """Return the one of the API's URLs that would be lost with this instance.

    Its primary private address and its private DNS name can move to no other instance. A secondary
    address or an Elastic IP can. Other names are not resolved.
    """
    own = {*instance.node_addresses, instance.private_dns_name} - {None}
    return next((url for url in urls if urlsplit(url).hostname in own), None)


def unready_target(
    group: Group, target_groups: Iterable[Mapping[InstanceId, str]]
) -> Needed | None:
    """Return why the API cannot spare a machine yet, given the state of each target.

    Auto Scaling deregisters a machine before its hook. A target group without any healthy target
    serves something else.
    """
    for states in target_groups:
        for member in group.members:
            is_unready = member.in_service and states.get(member.id) != "healthy"
            if is_unready and "healthy" in states.values():
                return Needed(f"{member.id} is not a healthy target of its load balancer yet")
    return None
