"""The workloads that are short of Ready pods, for `regrow status` and `regrow explain`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from functions.admin.answers.machine import ShortWorkload, WorkloadFields
from functions.domain.alerts.messages import Finding
from functions.domain.incidents.measures import is_overdue
from functions.domain.incidents.shortages import Shortage, down_finding, shortages
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.hosts import LARGE
from functions.reconcile.ports import Ports
from functions.sweep.incident_check import unless_scaled_to_zero
from functions.sweep.observe_incidents import (
    OF_COMMAND,
    ONLY_STORED,
    Budget,
    survey,
    troubled_machines,
)

_MOST_WORKLOADS = 500
_MOST_MACHINES = 10
_NEW_IN_A_MINUTE = 20
_OF_ONE_MACHINE = Budget(machines=1, lists=30, pods=600, seconds=1)


@dataclass(frozen=True)
class ShortWorkloads:
    """`short` is None if the table was not read. `unread` says why the list may be wrong."""

    short: tuple[Shortage, ...] | None = None
    findings: tuple[Finding, ...] = ()
    unread: str | None = None


def read_short_workloads(
    cluster: ClusterSnapshot,
    ports: Ports,
    policy: Policy,
    now: datetime,
    machine: InstanceId | None = None,
) -> ShortWorkloads:
    """Return the workloads that any incident has left short, or those of this machine.

    The overview of a large cluster has no time to read pods, so it shows what the last sweep found.
    """
    budget = OF_COMMAND
    if cluster.read_error or len(cluster.nodes) > LARGE:
        budget = _OF_ONE_MACHINE if machine and not cluster.read_error else ONLY_STORED
    troubled = troubled_machines(cluster, policy)
    found = read_or_unknown(lambda: survey(troubled, ports, budget, lambda: now, first=machine))
    if isinstance(found, Unknown):
        return ShortWorkloads()
    found = unless_scaled_to_zero(found, cluster)
    short = shortages(found.records)
    finding = down_finding(short, now)
    unread = found.failure.reason if found.failure else None
    if not unread and not machine:
        known = {record.instance for record in found.records} | found.read
        measures = (one for record in found.records for one in record.measures)
        is_late = any(is_overdue(one, now) for one in measures)
        # In a large cluster, a few incidents have always begun since the last sweep.
        if is_late or len(troubled.keys() - known) > (0 if budget.machines else _NEW_IN_A_MINUTE):
            unread = "too many machines are in trouble to measure all their workloads at once"
    own = tuple(one for one in short if machine is None or machine in one.machines)
    return ShortWorkloads(own, (finding,) if finding else (), unread)


def workload_fields(found: ShortWorkloads) -> WorkloadFields:
    short, unread = found.short, found.unread
    if short and len(short) > _MOST_WORKLOADS:
        unread = f"{len(short) - _MOST_WORKLOADS} more workloads are short"
    return {
        "short_workloads": None if short is None else list(map(_report, short[:_MOST_WORKLOADS])),
        "workloads_unread": unread,
    }


def _report(shortage: Shortage) -> ShortWorkload:
    return {
        "workload": str(shortage.workload),
        "kind": shortage.workload.kind,
        "ready": shortage.ready,
        "ready_before": shortage.wanted,
        "since": shortage.since.isoformat(),
        "down_since": shortage.down_since.isoformat() if shortage.down_since else None,
        "reason": shortage.reason,
        "machines": list(shortage.machines[:_MOST_MACHINES]),
    }
