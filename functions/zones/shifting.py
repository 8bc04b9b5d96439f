"""Decide Regrow's own zonal shifts, and what it does about those of others. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from functions.domain.disruption.zones import ShiftKind, ZonalShift, ZoneRecord
from functions.domain.objects.resources import (
    API_LOAD_BALANCER_TAG,
    LAUNCH_PROCESS,
    SHIFTED_ANNOTATION,
    Group,
    Transition,
)
from functions.zones.facts import Call, ZoneFacts, ZoneStep

# If Regrow fails, its shifts expire by themselves.
SHIFT_LASTS = timedelta(minutes=30)
_EXTENDED_BELOW = timedelta(minutes=20)


def shiftable(group: Group) -> tuple[str, ...]:
    """Return the ARNs of the group, and of the API's load balancer if that may be shifted too."""
    if not group.allows_zonal_shift:
        return ()
    balancer = group.tags.get(API_LOAD_BALANCER_TAG)
    return (group.arn, balancer) if balancer else (group.arn,)


def own_shift_steps(record: ZoneRecord, facts: ZoneFacts) -> Iterator[ZoneStep]:
    for group in facts.cluster.groups:
        if not facts.restrictions.observed(group):
            for resource in shiftable(group):
                yield from _of_resource(resource, group, record, facts)


def steps_without_facts(
    record: ZoneRecord, facts: ZoneFacts, *, is_api_lost: bool
) -> list[ZoneStep]:
    """Keep the shifts while the cluster cannot be read, or its groups would replace the workers.

    But a shifted load balancer may hide the only API server, as after a restore on a survivor. So
    that shift ends with the API, even during a pause.
    """
    steps = []
    for group in facts.cluster.groups:
        own = (one for one in record.shifts if one.is_own and one.resource in shiftable(group))
        for shift in () if facts.restrictions.observed(group) else own:
            if is_api_lost and shift.resource != group.arn:
                reason = "the API does not answer"
                steps.append(ZoneStep(Call.CANCEL_SHIFT, group.name, reason, shift=shift))
            elif shift.zone == record.impaired_zone:
                steps += _extension(shift, group, facts)
    return steps


def _extension(shift: ZonalShift, group: Group, facts: ZoneFacts) -> Iterator[ZoneStep]:
    if shift.until and shift.until - facts.now < _EXTENDED_BELOW:
        yield ZoneStep(
            Call.EXTEND_SHIFT, group.name, f"{shift.zone} is still impaired", shift=shift
        )


def _of_resource(
    resource: str, group: Group, record: ZoneRecord, facts: ZoneFacts
) -> Iterator[ZoneStep]:
    """A pause does not stop an extension, because the end of a shift would change the cluster."""
    zone = record.impaired_zone
    shifts = [shift for shift in record.shifts if shift.resource == resource]
    own = next((shift for shift in shifts if shift.is_own), None)
    if own and own.zone == zone:
        if resource == group.arn or _serves_elsewhere(group, zone, facts):
            yield from _extension(own, group, facts)
        else:
            reason = f"no control plane serves outside {zone}"
            yield ZoneStep(Call.CANCEL_SHIFT, group.name, reason, shift=own)
        return
    if not facts.may_change(group):
        return
    # A shift of Regrow would override an autoshift.
    is_taken = any(shift.reports_trouble for shift in shifts)
    wanted_zone = zone if zone and not is_taken and _may_shift(resource, group, zone, facts) else ""
    if own and (wanted_zone or own.kind is ShiftKind.IMPAIRMENT):
        yield ZoneStep(Call.CANCEL_SHIFT, group.name, f"{own.zone} is not impaired", shift=own)
    if wanted_zone:
        shift = ZonalShift(resource, wanted_zone, ShiftKind.IMPAIRMENT)
        yield ZoneStep(Call.START_SHIFT, group.name, f"{zone} is impaired", shift=shift)


def _may_shift(resource: str, group: Group, zone: str, facts: ZoneFacts) -> bool:
    """A shifted load balancer ignores the zone's targets, so it needs one elsewhere."""
    return group.may_avoid(zone) and (
        resource == group.arn or _serves_elsewhere(group, zone, facts)
    )


def _serves_elsewhere(group: Group, zone: str, facts: ZoneFacts) -> bool:
    zone_of = facts.cluster.joined_zones
    serving = (one.id for one in group.members if one.in_service and facts.is_ready(one.id))
    return any(zone_of.get(one, zone) != zone for one in serving)


def cordon_steps(record: ZoneRecord, facts: ZoneFacts) -> Iterator[ZoneStep]:
    """Keep new pods out of a zone that the operator or AWS avoids, if others can take them."""
    cluster = facts.cluster
    open_zones = {
        cluster.zone_of(member.id)
        for group in facts.worker_groups
        for member in group.members
        if member.in_service and cluster.schedulable_nodes.get(member.id)
    }
    open_zones |= {node.zone for node in cluster.open_unmanaged.values() if node.zone}
    avoided = {one.zone for one in record.shifts if one.is_applied and one.reports_trouble}
    for group in facts.worker_groups:
        shift = record.applied_shift(group.arn)
        zone = shift.zone if shift and shift.reports_trouble else None
        for member in group.members:
            node = cluster.nodes.get(member.id)
            if node is None or not facts.may_change(group, member.id):
                continue
            if cluster.zone_of(member.id) != zone:
                if node.is_only_shifted:
                    yield ZoneStep(Call.UNCORDON, group.name, "its shift has ended", (member.id,))
                continue
            # The annotation stays if the operator uncordons the Node.
            is_new = not node.unschedulable and SHIFTED_ANNOTATION not in node.annotations
            if is_new and member.in_service and open_zones - avoided:
                reason = f"its group is shifted away from {zone}"
                yield ZoneStep(Call.CORDON, group.name, reason, (member.id,))


def launch_steps(record: ZoneRecord, facts: ZoneFacts) -> Iterator[ZoneStep]:
    """Let a shifted group launch elsewhere what cannot join or has ended in the avoided zone.

    With `IgnoreUnhealthy`, the group itself would not even replace a terminated instance there.
    """
    for group in facts.cluster.groups:
        shift = record.applied_shift(group.arn)
        for member in facts.members_in(shift.zone, group) if shift else ():
            machine = member.id
            if member.in_service and facts.is_terminated(machine):
                if facts.restrictions.on(group, machine) is None:
                    yield ZoneStep(Call.TERMINATE, group.name, "EC2: terminated", (machine,))
            # A control plane without a Node may be a member of etcd already.
            elif group in facts.worker_groups and member.waits_in_hook(Transition.LAUNCHING):
                is_lost = facts.cluster.zone_of(machine) == record.impaired_zone
                has_joined = machine in facts.cluster.nodes or machine in facts.cluster.records
                if is_lost and not has_joined and facts.may_change(group, machine):
                    reason = "it cannot join in an impaired zone"
                    yield ZoneStep(Call.ABANDON_LAUNCH, group.name, reason, (machine,))


def resume_steps(zone: str, facts: ZoneFacts) -> Iterator[ZoneStep]:
    """End Regrow's suspensions of launches early. The sweep then deletes their tags."""
    for group in facts.cluster.groups:
        is_suspended = group.launch_suspended_until and LAUNCH_PROCESS in group.suspended_processes
        if is_suspended and facts.may_change(group):
            yield ZoneStep(Call.RESUME_LAUNCH, group.name, f"{zone} is no longer impaired")
