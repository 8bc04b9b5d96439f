"""Store which Nodes start no pods, and on which machines a condition's rule may apply."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from functions.domain.machine.confirmed_conditions import (
    ConditionRecord,
    find_stops,
    postponements,
    review,
)
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import NO_SANDBOX, InstanceId, Pod
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sandbox_check import find_sandbox_failures


def check_conditions(
    cluster: ClusterSnapshot,
    pending: tuple[Pod, ...] | Unknown,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> None:
    """Write the record, unless it stays empty. The next sweep requests the passes.

    If a read fails, the old record stays until it expires.
    """
    if cluster.read_error or isinstance(cluster.lease_renewals, Unknown):
        return
    stored = cluster.conditions
    failures = (
        pending
        if isinstance(pending, Unknown)
        else read_or_unknown(lambda: find_sandbox_failures(cluster, pending, ports, now=now))
    )
    if isinstance(failures, Unknown):
        ports.log.info("sandboxes_unchecked", reason=failures.reason)
        if stored.sandboxes and stored.is_valid(now):
            return
        failures = ()
    found = replace(stored, at=now, sandboxes=failures)
    nodes = {}
    for machine in {one.machine for one in (*stored.sandboxes, *failures)} & cluster.nodes.keys():
        node = cluster.nodes[machine]
        others = tuple(one for one in node.conditions if one.type != NO_SANDBOX)
        nodes[machine] = found.applied_to(machine, replace(node, conditions=others), now)
    reports = replace(cluster, nodes={**cluster.nodes, **nodes}).condition_reports(now)
    repairs = cluster.repair_records
    found = replace(
        found,
        stops=find_stops(reports, repairs.values(), stored.stops, now),
        postponed=postponements(reports, repairs, stored.postponed, now),
    )
    objections = review(reports, cluster.instance_health, found, settings.policy)
    confirmed: dict[InstanceId, tuple[str, ...]] = {}
    for (machine, condition), objection in objections.items():
        if objection is None:
            confirmed[machine] = (*confirmed.get(machine, ()), condition)
    found = replace(found, confirmed=confirmed)
    if found != ConditionRecord(now) or stored != ConditionRecord(stored.at):
        ports.store.save_condition_record(found)
