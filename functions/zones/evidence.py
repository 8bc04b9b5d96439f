"""Decide when a zone is impaired, and when that ends. Pure.

Leases and probes must agree, and all other zones must answer both. Otherwise the fault may be a
partition of Regrow or of the API. The Leases come from a consistent read, so etcd has a quorum.

Silence that has another explanation says nothing about the zone, and gets its usual repair.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.disruption.zones import Impairment, ZoneRecord, silent_zones
from functions.domain.machine.silent_hosts import Probe
from functions.domain.objects.leases import CHECK_EVERY
from functions.domain.objects.resources import InstanceId
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.zones.facts import ZoneFacts
from functions.zones.standby import STANDBY_AFTER

RECOVERED_FOR = timedelta(minutes=10)
# Without a machine, only a launch can show whether the zone works again.
EMPTY_FOR = timedelta(minutes=30)
_WITNESSES = 5
# A pass probes at most so many silent machines of a zone, first those that still need its help.
SAMPLE = 600
# More machines than these may be silent because of their data centre, and still run.
_FEW_HOSTS = 3
DEAD_AFTER = timedelta(hours=1)
# Status checks may also fail in a partly dark zone, so this wait lets its workers enter standby.
_DEAD_WITH_FAILED_CHECK_AFTER = 2 * STANDBY_AFTER


@dataclass(frozen=True)
class Evidence:
    """`zone` is None if no single zone is to blame. `unreachable` has its silent machines.

    Evidence that `rests_on_dead_hosts` lets them leave an impaired zone, but does not prolong that.
    """

    reason: str
    zone: str | None = None
    unreachable: frozenset[InstanceId] = frozenset()
    rests_on_dead_hosts: bool = False


def lone_silences(facts: ZoneFacts) -> list[InstanceId]:
    """Return the machines that are not Ready, if their zone has few such, and another that is."""
    zone_of = facts.cluster.joined_zones
    silent: dict[str, list[InstanceId]] = {zone_of[m]: [] for m in zone_of if facts.is_ready(m)}
    for machine, zone in zone_of.items():
        if zone in silent and not facts.is_ready(machine):
            silent[zone].append(machine)
    return [one for there in silent.values() if len(there) <= _FEW_HOSTS for one in there]


def not_ready_seen(record: ZoneRecord, facts: ZoneFacts) -> dict[str, datetime]:
    """Return when Regrow first saw each report Ready=False that one of its waits depends on."""
    reports = map(facts.not_ready_report, (*lone_silences(facts), *record.standby))
    return {one: record.not_ready_seen.get(one, facts.now) for one in reports if one}


def dead_hosts(record: ZoneRecord, facts: ZoneFacts) -> dict[InstanceId, datetime]:
    """Return the lone silences that have lasted for an hour, or minutes if EC2 blames the host.

    Each has the time since which it counts as dead. If its status checks cannot be read, a machine
    stays what it was, as long as the same silence lasts.
    """
    dead = {}
    for one in lone_silences(facts):
        silent_for, since = _silent_for(one, facts), record.dead_hosts.get(one)
        if since and facts.now - since > silent_for:
            since = None
        fails = facts.fails_checks.get(one, since is not None)
        if silent_for >= (_DEAD_WITH_FAILED_CHECK_AFTER if fails else DEAD_AFTER):
            dead[one] = since or facts.now
    return dead


def _silent_for(machine: InstanceId, facts: ZoneFacts) -> timedelta:
    since, late = facts.not_ready_since(machine), facts.late.get(machine)
    return max(facts.now - (since or facts.now), late.unchanged_for if late else timedelta(0))


def announced(silent: Set[InstanceId], facts: ZoneFacts) -> set[InstanceId]:
    """Return the machines that a person had cordoned before their silence, or has paused."""
    now, pauses = facts.now, facts.restrictions.pauses
    return {
        one
        for one in silent
        if facts.cluster.nodes[one].was_cordoned_by_others_before(now - _silent_for(one, facts))
        or any(pause.applies_to({one}, now) for pause in pauses)
    }


def in_dark_zones(
    planned: Set[InstanceId], facts: ZoneFacts, probes: Mapping[InstanceId, Probe]
) -> set[InstanceId]:
    """Return the `planned` silences that count for their zone after all.

    They do if no machine of the zone answers, and one is silent that nobody has announced. A
    machine without a probe is judged by its Lease alone.
    """
    zone_of = facts.cluster.joined_zones
    answering, unexplained = set(), set()
    for one, zone in zone_of.items():
        late, probe = facts.late.get(one), probes.get(one, Probe.SILENT)
        if not (late and late.is_silent) or probe is Probe.ANSWERED:
            answering.add(zone)
        elif probe is Probe.SILENT and one not in planned and one not in facts.rebooting:
            unexplained.add(zone)
    return {one for one in planned if zone_of.get(one) in unexplained - answering}


def machines_to_probe(
    zone_of: Mapping[InstanceId, str], silent: Set[InstanceId], cluster: ClusterSnapshot
) -> list[InstanceId]:
    """Return the silent machines of suspicious zones, and some witnesses in each other zone."""
    suspicious = silent_zones(zone_of, silent)
    if not suspicious:
        return []
    in_service = {one.id for group in cluster.groups for one in group.members if one.in_service}

    def urgency(one: InstanceId) -> tuple[bool, bool]:
        return one not in in_service, cluster.nodes[one].unreachable_since is not None

    probed: list[InstanceId] = []
    for zone in suspicious:
        there = [one for one in zone_of if zone_of[one] == zone and one in silent]
        probed += sorted(there, key=urgency)[:SAMPLE]
    groups = {cluster.group_of.get(one) for one in probed if not cluster.nodes[one].control_plane}
    for zone in sorted(set(zone_of.values()).difference(suspicious)):
        there = [one for one in zone_of if zone_of[one] == zone]
        # Machines of the same groups have the same security groups.
        alike = [one for one in there if cluster.group_of.get(one) in groups]
        probed += sorted(alike or there, key=lambda one: (one in silent, one))[:_WITNESSES]
    return probed


def weigh(
    zone_of: Mapping[InstanceId, str], silent: Set[InstanceId], probes: Mapping[InstanceId, Probe]
) -> Evidence:
    """A kubelet may hang for 45 s on a lost API server. So one changed Lease a zone is enough."""
    unreachable = {one for one in silent if probes.get(one) is Probe.SILENT}
    zones = silent_zones(zone_of, unreachable | _like_the_sample(zone_of, silent, probes))
    if len(zones) != 1:
        return Evidence(f"{' and '.join(zones)} are silent" if zones else "no zone is silent")
    (zone,) = zones
    others = sorted(set(zone_of.values()) - {zone})
    if not others:
        return Evidence("the cluster has no other zone to compare with")
    for other in others:
        there = [one for one in zone_of if zone_of[one] == other]
        answers = [probes[one] is Probe.ANSWERED for one in there if one in probes]
        if 2 * sum(answers) <= len(answers):
            return Evidence(f"most machines in {other} answer no probe either")
        if silent >= set(there):
            return Evidence(f"no Lease in {other} changes either")
    machines = [one for one in zone_of if zone_of[one] == zone]
    lost = frozenset(unreachable.intersection(machines))
    count = f"at least {len(lost)}" if len(lost) >= SAMPLE else len(lost)
    reason = (
        f"{count} of its {len(machines)} machines have a silent Lease and answer no probe, "
        f"while machines in {' and '.join(others)} renew theirs and answer"
    )
    return Evidence(reason, zone, lost)


def _like_the_sample(
    zone_of: Mapping[InstanceId, str], silent: Set[InstanceId], probes: Mapping[InstanceId, Probe]
) -> set[InstanceId]:
    """Return as large a share of each zone's unprobed machines as is silent in its sample.

    They count for the zone, but nothing is done to them without their own probe.
    """
    found: set[InstanceId] = set()
    for zone in set(zone_of.values()):
        there = [one for one in zone_of if zone_of[one] == zone and one in silent]
        sample = [probes[one] is Probe.SILENT for one in there if one in probes]
        if len(sample) >= SAMPLE:
            others = [one for one in there if one not in probes]
            found.update(others[: len(others) * sum(sample) // len(sample)])
    return found


def next_impairment(
    before: Impairment | None, evidence: Evidence, ready: Collection[bool], now: datetime
) -> Impairment | None:
    """`ready` has the readiness of the machines in the zone of `before`, without dead hosts."""
    if before and before.zone == evidence.zone and not evidence.rests_on_dead_hosts:
        is_confirmed = before.is_confirmed or now - before.since >= CHECK_EVERY
        return Impairment(before.zone, before.since, evidence.reason, is_confirmed)
    if before is None or not before.is_confirmed:
        return Impairment(evidence.zone, now, evidence.reason) if evidence.zone else None
    if 2 * sum(ready) < len(ready):
        return replace(before, recovers_since=None)
    since = before.recovers_since or now
    is_over = now - since >= (RECOVERED_FOR if ready else EMPTY_FOR)
    return None if is_over else replace(before, recovers_since=since)
