"""Read the evidence about a lost etcd quorum, from AWS, the table and the machines.

This changes nothing, and does not ask Kubernetes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial

from functions.control_planes.membership import locate
from functions.control_planes.observe_etcd import ControlPlaneProbe, probe_without_kubernetes
from functions.control_planes.outsiders import read_outsiders
from functions.control_planes.restore.restore_members import (
    identified,
    is_majority_terminated,
    listed_by_survivors,
)
from functions.control_planes.stored_snapshots import offered_snapshots
from functions.domain.etcd import quorum
from functions.domain.etcd.ending import Hold
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.membership import Member, Membership
from functions.domain.etcd.restore import ControlPlane, Evidence, Restore
from functions.domain.etcd.snapshots import Offer, PassedOver
from functions.domain.machine.assess import MIN_RECORD_AGE
from functions.domain.machine.facts import Pause, Unknown, is_right_region, read_or_unknown
from functions.domain.objects.resources import (
    STANDALONE,
    Group,
    GroupInstance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.errors import RetryableError
from functions.reconcile.observe import read_restrictions
from functions.reconcile.ports import Ports
from functions.settings import Settings

# The time of this flag is when a pass first saw the present loss.
LOST_SINCE = "quorum-lost-since"
_NOT_ASKED = Unknown("it does not run")
_FOUND_IN_BUCKET = 3


def read_evidence(ports: Ports, settings: Settings, *, now: datetime) -> Evidence | Unknown:
    """This works with a quorum too, to see whether a restore would be possible."""

    def read() -> Evidence:
        groups = ports.autoscaling.groups(settings.cluster)
        probe = probe_without_kubernetes(groups, ports, settings)
        return evidence_of(probe, ports.store.restore(), ports, settings, now=now)

    return read_or_unknown(read)


def evidence_of(
    probe: ControlPlaneProbe,
    last: Restore | None,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> Evidence:
    """Raises RetryableError or ConfigurationError if AWS or the table cannot be read."""
    is_protected = settings.policy.is_protected
    first = first_control_plane(ports, settings)
    stored = ports.store.membership()
    read = partial(read_control_planes, probe.groups, last, stored, ports, settings, now=now)
    known = [first] if first else []
    machines = read(known=known)
    live = tuple(map(Member.of, probe.etcd.members)) if isinstance(probe.etcd, Etcd) else ()
    on_disks = listed_by_survivors(machines)
    found, elsewhere = locate((*live, *on_disks), stored, probe.fleet, ports)
    if untagged := found - {machine.id for machine in machines}:
        machines = read(known=[*known, *untagged])
    members = on_disks or live
    has_quorum = isinstance(probe.etcd, Etcd) and not quorum.is_lost(probe.etcd)
    without_api = {machine.id for machine in machines if machine.unstarted_restore}
    passed_over = (*(last.passed_over if last else ()), *ports.store.rehearsals().passed_over)
    offer = offered_snapshots(ports.store, passed_over, now)
    if (first or is_protected) and not has_quorum and offer == Offer():
        offer = _from_bucket(passed_over, ports, now)
    return Evidence(
        at=now,
        groups=probe.groups,
        machines=_with_failed_hosts(machines, ports, now),
        is_initialised=is_protected or first is not None,
        has_quorum=has_quorum and probe.queried_instance not in without_api,
        lost_since=ports.store.flag_set_at(LOST_SINCE, now=now) or now,
        snapshot=next(iter(offer.snapshots), None),
        older=offer.snapshots[1:],
        caveat=offer.caveat,
        newer=offer.newer,
        is_majority_terminated=is_majority_terminated(stored, probe.fleet),
        pause=pause_of(probe.groups, machines, ports, settings, now=now),
        last=last,
        membership=stored,
        members=members,
        elsewhere=tuple(one for one in elsewhere if not any(m.runs(one) for m in machines)),
        outside_groups=_outside_groups(members, probe.groups, ports) if is_protected else 0,
    )


def _from_bucket(passed_over: Sequence[PassedOver], ports: Ports, now: datetime) -> Offer:
    """The bucket outlasts the table, but also the cluster. So the operator decides."""
    count = _FOUND_IN_BUCKET + len(passed_over)
    found = read_or_unknown(partial(ports.backups.snapshots_until, now, count=count))
    if isinstance(found, Unknown):
        return Offer(caveat=f"the bucket cannot be searched ({found.reason})")
    offered = tuple(one for one in found if not any(span.covers(one) for span in passed_over))
    return Offer(offered, "only the bucket knows this snapshot" if offered else "")


def first_control_plane(ports: Ports, settings: Settings) -> InstanceId | None:
    """Return the machine that has initialised a cluster which Regrow has created."""
    return None if settings.policy.is_protected else ports.backups.first_control_plane()


def _outside_groups(members: Sequence[Member], groups: Sequence[Group], ports: Ports) -> int:
    if members:
        in_groups = sum(group.desired_machines for group in groups)
        return max(0, sum(member.voter for member in members) - in_groups)
    records = (record for record in ports.store.records() if record.role is Role.CONTROL_PLANE)
    return sum(record.group == STANDALONE for record in records)


def read_control_planes(
    groups: Sequence[Group],
    last: Restore | None,
    stored: Membership | None,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
    known: Collection[InstanceId],
) -> tuple[ControlPlane, ...]:
    """Return every control plane that is not proven to be terminated, each with its own answer.

    The `known` machines may have etcd's data. An instance that lacks its tags is found by its id.
    Raises RetryableError if EC2 knows nothing of the cluster, because the region may be wrong.
    """
    tagged, policy = ports.ec2.instances(settings.cluster, Role.CONTROL_PLANE), settings.policy
    # If EC2 has forgotten all control planes, the workers show that the region is right.
    if not is_right_region(groups, tagged or ports.ec2.instances(settings.cluster)):
        raise RetryableError("EC2 finds none of this cluster's instances: wrong region or account?")
    members = {member.id: member for group in groups for member in group.members}
    known_since: dict[InstanceId, datetime] = {}
    admitted = {*known, *(last.retired if last else ())}
    admitted |= {one.instance for one in (stored.members if stored else ()) if one.instance}
    for machine, at, was_admitted in _recorded(last, ports):
        known_since[machine] = min(at, known_since.get(machine, at))
        if was_admitted:
            admitted.add(machine)
    instances = {instance.id: instance for instance in tagged}
    ids = {*instances, *members, *known_since, *admitted}
    if untagged := sorted(ids - instances.keys()):
        instances |= {instance.id: instance for instance in ports.ec2.listed(untagged)}
    ending = {
        member.id
        for group in groups
        for member in group.members
        if member.terminating
        if Hold.of(group, ports.autoscaling.own_hooks(group.name), policy) is not Hold.RETAINED
    }
    # An open restore goes on with its machines, even if the allowed profiles change meanwhile.
    begun = last.remedy.machines if last and last.is_open else ()
    unchecked = (instances[one] for one in ids & instances.keys() if one not in begun)
    outsiders = read_outsiders(unchecked, policy.profiles, ports)
    machines = []
    for machine in sorted(ids):
        instance, member = instances.get(machine), members.get(machine)
        if instance:
            is_gone = instance.state is InstanceState.TERMINATED
        else:
            is_gone = _is_forgotten(member, known_since.get(machine), now)
        if not is_gone:
            found = ControlPlane(machine, instance, member, machine in admitted, _NOT_ASKED)
            if reason := outsiders.get(machine):
                # Without a stored membership, a machine in service may be a voter after all.
                is_new = stored is not None or (member is not None and member.pending)
                found = replace(found, refusal=reason, is_outsider=is_new and machine not in known)
            machines.append(
                replace(
                    found, joins_by_itself=policy.is_protected, ends_with_hook=machine in ending
                )
            )
    with ports.thread_pool(len(machines) or 1) as pool:
        return identified(list(pool.map(partial(_inspected, ports=ports), machines)), stored, last)


def pause_of(
    groups: Sequence[Group],
    machines: Iterable[ControlPlane],
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> Pause | None:
    instances = [machine.instance for machine in machines if machine.instance]
    restrictions = read_restrictions(groups, instances, ports, settings, now=now)
    return restrictions.pause(*(group.name for group in groups), *(one.id for one in instances))


def _recorded(last: Restore | None, ports: Ports) -> Iterator[tuple[InstanceId, datetime, bool]]:
    """Yield the table's control planes: the id, a time when EC2 knew it, and if it was admitted."""
    for record in ports.store.records():
        if record.role is Role.CONTROL_PLANE:
            yield record.instance, record.first_seen, True
    for join in ports.store.joins():
        if join.role is Role.CONTROL_PLANE and join.keep_until is None:
            yield join.instance, join.issued_at, True
    for case in ports.store.cases():
        if case.role is Role.CONTROL_PLANE:
            yield case.instance, case.opened_at, True
    if last and last.is_open:
        yield from ((machine, last.opened_at, False) for machine in last.remedy.machines)


def _is_forgotten(
    member: GroupInstance | None, known_since: datetime | None, now: datetime
) -> bool:
    """Return whether an instance that EC2 does not know is proven to be terminated.

    EC2 may not know a new instance yet, but its group then lists it as pending or in service.
    """
    if member and not (member.waits_in_any_hook or member.terminating):
        return False
    if known_since is None:
        return member is None or member.terminating
    return now - known_since >= MIN_RECORD_AGE


def _inspected(machine: ControlPlane, ports: Ports) -> ControlPlane:
    if machine.refusal:
        return replace(machine, state=Unknown(machine.refusal))
    if not machine.is_in(InstanceState.RUNNING):
        return machine
    return replace(machine, state=read_or_unknown(partial(ports.commands.inspect, machine.id)))


def _with_failed_hosts(
    machines: Sequence[ControlPlane], ports: Ports, now: datetime
) -> tuple[ControlPlane, ...]:
    """If EC2 does not say since when a check fails, the time begins with the loss."""
    silent = [
        machine.id
        for machine in machines
        if machine.is_in(InstanceState.RUNNING) and isinstance(machine.state, Unknown)
        if not machine.refusal
    ]
    checks = ports.ec2.failed_status_checks(silent) if silent else {}
    failed_since: Mapping[InstanceId, datetime] = {
        machine: check.since or ports.store.flag_set_at(LOST_SINCE, now=now) or now
        for machine, failed in checks.items()
        for check in failed
        if check.check == "system"
    }
    return tuple(replace(one, host_failed_since=failed_since.get(one.id)) for one in machines)
