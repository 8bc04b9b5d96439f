"""Decide whether the operator lets Regrow act: the mode, pauses and suspended processes. Pure.

Every feature asks here. `Restrictions.on` checks all three, and whatever ends a machine uses it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import datetime

from functions.domain.machine.facts import UNTIL_CORRECTED, Facts, ManagedGroups, Pause
from functions.domain.machine.pause_settings import pauses_from_tags, pauses_of
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import Group, Instance, InstanceId
from functions.domain.policy.policy import Policy

NEEDED_TO_REPLACE = ("Launch", "Terminate", "ReplaceUnhealthy")
"""Regrow replaces no machine while one of these processes of Auto Scaling is suspended."""
NEEDED_TO_NOTICE = (*NEEDED_TO_REPLACE, "HealthCheck")
"""Without one of these, the operator does not want the group to replace a terminated instance."""


@dataclass(frozen=True)
class Restriction:
    reason: str
    continues_when: str
    is_observed: bool = False


@dataclass(frozen=True)
class Restrictions:
    """`groups` and `pauses` are all that the caller has read, whatever they are about."""

    cluster: str
    policy: Policy
    groups: Collection[Group]
    pauses: tuple[Pause, ...]
    at: datetime

    @classmethod
    def of(
        cls,
        cluster: str,
        policy: Policy,
        groups: Collection[Group],
        instances: Iterable[Instance],
        pauses: Iterable[Pause],
        at: datetime,
    ) -> Restrictions:
        """Add the pauses in the tags of these groups and instances."""
        return cls(cluster, policy, groups, (*pauses, *pauses_from_tags(groups, instances, at)), at)

    @classmethod
    def of_machine(cls, facts: Facts, policy: Policy) -> Restrictions:
        groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else ()
        return cls(facts.cluster, policy, groups, pauses_of(facts), facts.observed_at)

    def on(
        self, group: Group, *machines: InstanceId, needs: Iterable[str] = NEEDED_TO_REPLACE
    ) -> Restriction | None:
        return self.observed(group) or self.paused(group.name, *machines) or suspended(group, needs)

    def observed(self, group: Group) -> Restriction | None:
        if self.policy.heals(group, (group, *self.groups)):
            return None
        of_role = (one for one in (group, *self.groups) if one.role is group.role)
        name = next(one.name for one in of_role if not self.policy.acts_on(one))
        advice = f"you run: {command_line('regrow', 'heal', name)}"
        return Restriction(f"Regrow only observes {printable(name)}", advice, is_observed=True)

    def pause(self, *subjects: str) -> Pause | None:
        """Return a pause of the cluster, or of one of these groups and machines."""
        named = {self.cluster, *subjects}
        return next((one for one in self.pauses if one.applies_to(named, self.at)), None)

    def paused(self, *subjects: str) -> Restriction | None:
        pause = self.pause(*subjects)
        if pause is None:
            return None
        if pause.until == UNTIL_CORRECTED:
            return Restriction(str(pause), "you correct or remove the tag")
        return Restriction(str(pause), "the pause ends")


def suspended(group: Group, needs: Iterable[str] = NEEDED_TO_REPLACE) -> Restriction | None:
    found = [process for process in needs if process in group.suspended_processes]
    if not found:
        return None
    reason = f"{', '.join(found)} of {group.name} is suspended"
    return Restriction(reason, f"you run: {resume_command(group, *found)}")


def resume_command(group: Group, *processes: str) -> str:
    """Without their names, all processes would resume. AZRebalance could then end a voter."""
    return command_line(
        *("aws", "autoscaling", "resume-processes", "--auto-scaling-group-name", group.name),
        *("--scaling-processes", *processes),
    )
