"""Extend the lifecycle hooks of a machine, and abandon a launch that has failed."""

from __future__ import annotations

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Absent, Facts, ManagedGroups
from functions.domain.objects.resources import LAUNCH_PROCESS, Group, Role, Transition
from functions.reconcile.plan import (
    CompleteHook,
    Heartbeat,
    RecordFailedLaunch,
    ShiftLaunches,
    Step,
    SuspendLaunches,
)

# After this many failures in a row, the next launch would probably fail too.
MAX_FAILED_LAUNCHES = 3


def heartbeats(verdict: Verdict, facts: Facts) -> tuple[Heartbeat, ...]:
    """Return a heartbeat for each lifecycle hook that holds the machine now.

    If the instance is terminated or EC2 no longer knows it, its hooks may time out, so that its
    group goes on. Only the terminate hook of a control plane is still extended, until its etcd
    member is removed. A stopped instance keeps its hooks, because their end would terminate it.
    """
    group = verdict.group
    if group is None:
        return ()
    is_forgotten = (
        isinstance(facts.instance, Absent)
        and isinstance(facts.fleet, ManagedGroups)
        and facts.fleet.ec2_knows_others
    )
    transitions: tuple[Transition, ...] = tuple(Transition)
    if is_forgotten or facts.terminated:
        is_control_plane = verdict.is_control_plane or group.role is Role.CONTROL_PLANE
        transitions = (Transition.TERMINATING,) if is_control_plane else ()
    holding = [transition for transition in transitions if verdict.waits_in_hook(transition)]
    return tuple(
        Heartbeat(facts.instance_id, group.name, transition, verdict.reason)
        for transition in holding
    )


def abandon_launch(verdict: Verdict, facts: Facts, because: str) -> tuple[Step, ...]:
    """Abandon a launch. After several failures in a row, suspend the launches of the group.

    If their zone is to blame, shift the group away from it instead. The failure of an outdated
    machine does not count. If the operator has suspended the launches already, that suspension
    stays as it is. There are no steps if no launch hook holds the machine.
    """
    machine = facts.instance_id
    group = verdict.group
    if group is None or not verdict.waits_in_hook(Transition.LAUNCHING):
        return ()
    abandon = CompleteHook(machine, group.name, Transition.LAUNCHING, because, abandon=True)
    if facts.is_outdated:
        return (abandon,)
    zone_of = {one.instance: one.zone for one in facts.failed_launches if one.group == group.name}
    zone_of[machine] = facts.zone
    failures = len(zone_of)
    suspended_by_operator = (
        LAUNCH_PROCESS in group.suspended_processes and group.launch_suspended_until is None
    )
    steps: list[Step] = [RecordFailedLaunch(machine, group.name, because, facts.zone)]
    if failures >= MAX_FAILED_LAUNCHES and not suspended_by_operator:
        reason = f"{failures} launches in a row failed, most recently {machine}: {because}"
        zones, arn = frozenset(zone_of.values()), group.arn if group.survives_zones else ""
        suspension = SuspendLaunches(machine, group.name, reason, zones, arn)
        blames_zone = zones == {facts.zone} and _may_blame_zone(group, verdict, facts.zone)
        shift = ShiftLaunches(group.arn, facts.zone, reason, suspension)
        steps.append(shift if blames_zone else suspension)
    return (*steps, abandon)


def _may_blame_zone(group: Group, verdict: Verdict, zone: str) -> bool:
    """A group launches in its emptiest zone, so launches that would fail anywhere all fail there.

    For workers, a shift tests the other zones, if this version of the launch template has ever
    worked. For control planes, that test could leave the majority of etcd in one zone for good.
    """
    template = verdict.member.template if verdict.member else None
    has_worked = any(one.in_service and one.template == template for one in group.members)
    return has_worked and group.role is Role.WORKER and group.may_avoid(zone)
