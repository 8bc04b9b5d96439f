"""Measure in each sweep what the alarms and the dashboard show.

infra/node/limits.json has the limits.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import partial

from functions.domain.disruption.stranded_volumes import PENDING_FOR
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import InstanceState, Pod
from functions.domain.policy.policy import Mode
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.worker_values import OFFER, relay_worker_values

_RENEWAL_OVERDUE_PERCENT = 60
"""The functions' credentials are renewed when two thirds of their lifetime are left."""


def publish_metrics(
    cluster: ClusterSnapshot,
    pending: tuple[Pod, ...] | Unknown,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> None:
    """Send the figures to CloudWatch, and to the cluster for Prometheus.

    A figure that could not be read is not sent. Its alarm then has the state INSUFFICIENT_DATA.
    """
    figures = dict(cluster_metrics(cluster, now))
    if not isinstance(pending, Unknown):
        waits = (now - (pod.created_at or now) for pod in pending)
        figures["PodsPending"] = sum(wait >= PENDING_FOR for wait in waits)
    lifetime_left = read_or_unknown(lambda: ports.kubernetes.credentials_lifetime_left(now=now))
    if lifetime_left is not None and not isinstance(lifetime_left, Unknown):
        figures["IdentityLeftPercent"] = round(100 * lifetime_left)
    for name, value in figures.items():
        # CloudWatch bills a metric only for the hours in which it gets a value.
        is_routine = name == "IdentityLeftPercent" and value >= _RENEWAL_OVERDUE_PERCENT
        if not (settings.monitors_minimally and is_routine):
            ports.log.gauge(name, value)
    if _relay(cluster, ports, settings, now=now):
        figures[OFFER] = 1
    if settings.policy.mode is not Mode.OBSERVE and not cluster.kubernetes_unreadable:
        published = read_or_unknown(lambda: ports.kubernetes.publish_metrics(figures, at=now))
        if isinstance(published, Unknown):
            ports.log.info("figures_unshown", reason=published.reason)


def _relay(cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime) -> bool:
    """Relay the workers' values in a created cluster, and return whether to offer that again."""
    if settings.api_server or cluster.read_error:
        return False
    if settings.monitors_minimally:
        # The values are not wanted. The offer saves the requests that CloudWatch would deny.
        return True
    if failure := read_or_unknown(partial(relay_worker_values, cluster, ports, now=now)):
        ports.log.info("values_unrelayed", reason=failure.reason)
    # Agents know only the default thresholds. With others, they cannot tell which values can wait.
    return not failure and not settings.custom_limits


def cluster_metrics(cluster: ClusterSnapshot, now: datetime) -> Mapping[str, float]:
    """Return the figures of one snapshot, by their names in limits.json. Pure.

    - MachinesMissing: the desired capacity of all groups that is not in service.
    - NodesNotReady: how many machines have a Node that is not Ready.
    - OldestCaseMinutes: the age of the oldest open case, or 0 without a case.

    If a required part of the snapshot is unread, only MachinesMissing is returned.
    """
    shortfalls = (group.machines_not_in_service for group in cluster.groups)
    missing = sum(shortfalls)
    if cluster.read_error:
        return {"MachinesMissing": missing}
    # Instances are stopped on purpose, so they do not count as a problem.
    stopped = {
        instance.id
        for instance in cluster.instances.values()
        if instance.state is InstanceState.STOPPED
    }
    not_ready = {machine for machine, node in cluster.nodes.items() if not node.ready}
    open_cases = (case for case in cluster.cases.values() if case.instance not in stopped)
    ages = (now - case.opened_at for case in open_cases)
    oldest_case = max(ages, default=timedelta(0))
    return {
        "MachinesMissing": missing,
        "NodesNotReady": len(not_ready - stopped),
        "OldestCaseMinutes": oldest_case // timedelta(minutes=1),
    }
