"""Keep the records of incidents, and alert about workloads without a Ready pod.

This is the last part of a sweep, and no pass reads its records. So it never changes a repair.
In a quiet cluster, it makes one query of the table.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.incidents.measures import scaled_down
from functions.domain.incidents.records import IncidentRecord, with_impacts
from functions.domain.incidents.shortages import down_finding, shortages
from functions.domain.objects.resources import InstanceId, Role
from functions.domain.policy.policy import Policy
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports
from functions.sweep.observe_incidents import Budget, Survey, survey, troubled_machines

_BUDGET = Budget(machines=60, lists=300, pods=4000, seconds=5)
_WRITES_WITHIN_S = 3
# A call that hangs takes 13 s, and the reads, the alert and the writes may each meet one.
_BEGINS_WITHIN = timedelta(seconds=20)
_WRITES_BEGIN_WITHIN = timedelta(seconds=30)


def check_incidents(
    cluster: ClusterSnapshot,
    ports: Ports,
    policy: Policy,
    clock: Callable[[], datetime],
    *,
    now: datetime,
) -> None:
    """`now` is the start of the sweep. A slow sweep leaves this to the next one."""
    if clock() - now > _BEGINS_WITHIN:
        ports.log.info("incidents_unread", reason="the sweep has no time left")
        return
    try:
        _check(cluster, ports, policy, clock, now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("incidents_unread", reason=str(error))
    except Exception:
        # The function renews its credentials after the sweep, and healing depends on them.
        ports.log.info("incident_check_crashed", reason=traceback.format_exc())


def _check(
    cluster: ClusterSnapshot,
    ports: Ports,
    policy: Policy,
    clock: Callable[[], datetime],
    now: datetime,
) -> None:
    found = unless_scaled_to_zero(
        survey(troubled_machines(cluster, policy), ports, _BUDGET, clock), cluster
    )
    if found.failure or found.machines_not_read:
        reason = found.failure.reason if found.failure else "too many machines are in trouble"
        ports.log.info("incidents_unread", reason=reason, machines=found.machines_not_read)
    # After a failed read, the last reading counts. So the pager's incident stays open.
    finding = down_finding(shortages(found.records), clock())
    if finding and clock() - now <= _WRITES_BEGIN_WITHIN:
        notify_of(ports, finding, now=now)
    if clock() - now <= _WRITES_BEGIN_WITHIN:
        _store(found, ports, now)


def unless_scaled_to_zero(found: Survey, cluster: ClusterSnapshot) -> Survey:
    """End what workers have left short, if the operator has scaled all of them to zero.

    A measure that went on would page as soon as the operator scales up again.
    """
    groups = {one.name: one.desired for one in cluster.groups if one.role is Role.WORKER}
    if any(groups.values()) or any(not node.control_plane for node in cluster.workers.staying):
        return found
    records = (
        replace(one, measures=tuple(map(scaled_down, one.measures))) if one.group in groups else one
        for one in found.records
    )
    return replace(found, records=tuple(records))


def was_workload_down(ports: Ports, now: datetime) -> bool:
    """Return whether the stored records call for the alert, however old their last reading is."""
    return down_finding(shortages(ports.store.open_incidents().records), now) is not None


def _store(found: Survey, ports: Ports, now: datetime) -> None:
    """Store what has changed. The first failure ends this, and the next sweep repeats the rest."""
    store, ends_at = ports.store, ports.timer() + _WRITES_WITHIN_S
    if found.stored.since is None:
        store.begin_incident_records(now)
    before = {record.key: record for record in found.stored.records}
    changed: dict[InstanceId, list[IncidentRecord]] = {machine: [] for machine in found.read}
    for record in found.records:
        if record.instance in changed and (record != before.get(record.key) or record.is_finished):
            changed[record.instance].append(record)

    keys = {record.key for record in found.records}
    replaced = [record for key, record in before.items() if key not in keys]

    def write(machine: InstanceId) -> None:
        if ports.timer() >= ends_at:
            return
        for record in changed[machine]:
            if record.is_finished:
                store.save_finished_incident(with_impacts(record))
                store.delete_open_incident(record)
            else:
                store.save_open_incident(record)
        for record in (one for one in replaced if one.instance == machine):
            store.delete_open_incident(record)
        if news := found.stored.news.get(machine):
            store.delete_incident_news(news)

    if changed:
        with ports.thread_pool(4) as pool:
            list(pool.map(write, sorted(found.read)))
