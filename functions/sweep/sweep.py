"""Check the whole cluster once a minute: all machines of the managed groups, and all Nodes.

The sweep decides nothing about a single machine. It requests a pass for each machine that needs
one, because events may get lost. It also records healthy machines, so that Regrow still knows them
when EC2 has forgotten them.

The sweep reads paged lists, so its cost grows with their pages and not with each machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.api_outage import explain_outage
from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import Finding
from functions.domain.alerts.urgency import GROUP_PAGES_AFTER, Incident
from functions.domain.machine.facts import InstanceRecord, Unknown, read_or_unknown
from functions.domain.objects.history import Entry
from functions.domain.objects.requests import QueuedRequest
from functions.domain.objects.resources import LAUNCH_PROCESS, Group, InstanceId, Role
from functions.domain.policy.circuit_breaker import CircuitBreaker, leases_unreadable
from functions.domain.policy.policy import Mode
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import (
    ClusterSnapshot,
    read_cluster,
    suspension_key,
    with_memory,
)
from functions.reconcile.hosts import save_hosts
from functions.reconcile.instance_pass import ALERT_EVERY
from functions.reconcile.notify import (
    PASS_TIMEOUT,
    notify_if_lasting,
    notify_of,
    notify_or_raise,
    send_pending_alerts,
    within_rate_limit,
)
from functions.reconcile.observe import read_restrictions
from functions.reconcile.observing import end_observations
from functions.reconcile.paging import page, update_incidents
from functions.reconcile.ports import Ports
from functions.reconcile.steps.joining import remember_suspension
from functions.reconcile.steps.node import remove_overdue_finalizers
from functions.settings import Settings
from functions.sweep.condition_check import check_conditions
from functions.sweep.disk_snapshot_check import check_disk_snapshots
from functions.sweep.findings import (
    breaker_finding,
    cluster_findings,
    stuck_findings,
    suspension_findings,
    upgrade_findings,
    worker_findings,
)
from functions.sweep.group_checks import check_group, known_groups
from functions.sweep.group_setup import groups_to_check
from functions.sweep.image_check import check_images
from functions.sweep.incident_check import check_incidents, was_workload_down
from functions.sweep.metrics import publish_metrics
from functions.sweep.restore_check import check_restore
from functions.sweep.snapshot_check import check_frequent_snapshots, check_snapshot
from functions.sweep.sweep_rules import SweepResult, find_work
from functions.sweep.upkeep_check import check_upkeep
from functions.sweep.volume_check import check_volumes, read_pending_pods
from functions.sweep.zone_check import check_zones
from functions.zones.findings import zone_findings

# The next sweep starts after 60 s, so this one must end before.
TIMEOUT = timedelta(seconds=55)
_SLOW_AGAIN = timedelta(seconds=150)
# If the sweep stops again within this time, the operator gets an alert. A circuit breaker that
# opens because of the same failure is closed again by then.
_SOON_AGAIN = timedelta(minutes=4)
# Regrow first tags a group, then suspends its launches within this time.
_SUSPENDED_WITHIN = timedelta(minutes=1)
# One sweep may fail without restarting the time of a problem.
_FIRST_SEEN_KEPT = timedelta(seconds=150)
_UPGRADE_CHECKED_EVERY_MIN = 30
# Root on a machine can invent conditions.
_MAX_CONDITION_KINDS = 20
# All records share a partition, which takes 1,000 writes a second (DynamoDB, "Best practices for
# designing and using partition keys"). With this limit, 5,000 machines have theirs after five
# sweeps, long before EC2 could forget one of them.
RECORDS_A_SWEEP = 1000
# The store keeps the time of the last sweep under this name.
LAST_SWEEP = "last-sweep"
_LAST_SWEEP_KEPT = timedelta(days=30)
# The history of the whole cluster is stored under this name.
CLUSTER_HISTORY = InstanceId("cluster")


def run_sweep(ports: Ports, settings: Settings, *, now: datetime) -> SweepResult:
    """Request a pass for every machine that needs one, and send the alerts that are due.

    Raises RetryableError if Auto Scaling does not answer, or if the alert about a stopped sweep
    cannot be sent. The next sweep comes in a minute.

    The requests go out first, so that a later failure does not delay a machine. The sweep also
    resumes suspended launches, lets `approve` decide pending certificate requests, and publishes
    the metrics. At last it measures workloads.
    """
    clock = ports.clock_from(now)
    cluster = with_memory(read_cluster(ports, settings.cluster, now=now), ports, now=now)
    found = find_work(
        cluster, settings.cluster, settings.policy, max_in_flight=settings.max_in_flight, now=now
    )
    if found.requests:
        minute = f"{now:%Y%m%dT%H%M}"
        queued = [
            QueuedRequest(request, f"sweep-{request.instance}-{minute}")
            for request in found.requests
        ]
        ports.queues.enqueue_now(*queued)
    if failure := read_or_unknown(partial(save_hosts, cluster, ports, settings.policy, now=now)):
        ports.log.info("record_failed", machine=CLUSTER_HISTORY, reason=failure.reason)

    def check(event: str, run: Callable[..., None], *arguments: object) -> None:
        """Run one check. If a call fails, log the event, so that the other checks still run."""
        if failure := read_or_unknown(partial(run, cluster, *arguments, now=now)):
            ports.log.info(event, reason=failure.reason)

    check("snapshot_unchecked", check_snapshot, ports, settings)
    check("snapshot_unchecked", check_frequent_snapshots, ports, settings)
    check("upkeep_unchecked", check_upkeep, ports, settings)
    _open_breakers(found, ports, settings, now=now)
    saved_count = _save_records(found.records, ports)
    if isinstance(cluster.lease_renewals, Unknown):
        # If the table does not answer, no machine is repaired anyway. So ignore the failure.
        read_or_unknown(lambda: ports.store.save_open_breaker(leases_unreadable(now)))
        if not cluster.read_error:
            ports.log.count("leases_unread")
    _remember_sightings(cluster, ports, now=now)
    known = known_groups(cluster, ports, settings, now=now, saves=True)
    findings = cluster_findings(cluster, failed_volume_checks(ports), known, settings, now=now)
    _alert(findings, ports, now=now)
    if now.minute % _UPGRADE_CHECKED_EVERY_MIN == 0:
        _alert(upgrade_findings(read_or_unknown(ports.store.pauses), now), ports, now=now)
    # The history is read only for an alert that is due.
    due = [entry for entry in found.stuck if not _was_sent(entry.key, ports, now=now)]
    _alert(stuck_findings(due, partial(last_wait, ports=ports)), ports, now=now)
    mode = settings.policy.mode
    healed = tuple(group for group in cluster.groups if settings.policy.acts_on(group))
    # A group may have been suspended before its tag said `observe`. In the other modes, Regrow has
    # no right to resume launches there.
    resumable = cluster.groups if mode is Mode.HEAL else healed
    if mode is not Mode.OBSERVE:
        remove_overdue_finalizers(cluster.nodes.values(), ports, now=now)
    _resume_launches(resumable, settings, ports, now=now)
    admits_machines = any(not group.joins_by_itself for group in healed)
    heals_without_groups = not cluster.groups and mode is Mode.HEAL
    if admits_machines or heals_without_groups:
        _approve_pending(ports)
    has_observed_group = len(healed) < len(cluster.groups)
    observes = mode is not Mode.HEAL or has_observed_group
    if observes and not found.stopped_reason:
        end_observations(found.workers_needing_pass, ports.store, now=now)
    check("zones_unchecked", check_zones, ports, settings)
    check("restore_unchecked", check_restore, ports, settings)
    check("disk_snapshots_unchecked", check_disk_snapshots, ports, settings)
    check("images_unchecked", check_images, ports, settings)
    pending = read_pending_pods(cluster, ports)
    check("volumes_unread", check_volumes, pending, ports)
    check("conditions_unchecked", check_conditions, pending, ports, settings)
    _check_groups(healed, ports, settings, now=now)
    send_pending_alerts(ports, now=now)
    _update_pager(cluster, found, ports, settings, now=now)
    ports.log.info(
        "sweep",
        looked_at=found.checked_count,
        looks={request.instance: request.reason for request in found.requests},
        records=saved_count,
        records_left=len(found.records) - saved_count,
        held=found.stopped_reason,
        brakes={breaker.scope: breaker.reason for breaker in found.open_breakers},
    )
    if found.stopped_reason:
        ports.log.count("sweep_held")
    publish_metrics(cluster, pending, ports, settings, now=now)
    if found.stopped_reason:
        reason = explain_outage(cluster, ports, settings) or found.stopped_reason
        _alert_stopped(reason, found, ports, settings, now=now)
    read_or_unknown(lambda: ports.store.set_flag(LAST_SWEEP, now=now, within=_LAST_SWEEP_KEPT))
    # Count the sweep last. If the alert above fails, the alarm for missing sweeps notifies the
    # operator.
    ports.log.count("Sweeps")
    if not found.stopped_reason:
        check_incidents(cluster, ports, settings.policy, clock, now=now)
    return found


def alert_if_slow(ports: Ports, settings: Settings, *, began: datetime, now: datetime) -> None:
    """A single slow sweep may have waited for a service, so the alert waits for more."""
    if now - began >= TIMEOUT / 2:
        message = alert_texts.sweep_slow(settings.cluster, now - began, TIMEOUT)
        notify_if_lasting(ports, message, now=now, lasting=_SOON_AGAIN, recurs_within=_SLOW_AGAIN)


def _save_records(records: tuple[InstanceRecord, ...], ports: Ports) -> int:
    """Store the most urgent records, and return their number. The next sweeps find the others.

    Control planes come first, then the machines without any record. Each record is written alone,
    because BatchWriteItem has no conditions and could replace a record with another Node name.
    """
    newest_first = sorted(records, key=lambda record: record.first_seen, reverse=True)
    by_urgency = sorted(newest_first, key=lambda record: record.role is not Role.CONTROL_PLANE)
    with ports.thread_pool(4) as pool:
        return len(list(pool.map(ports.store.save_instance, by_urgency[:RECORDS_A_SWEEP])))


def _alert_stopped(
    reason: str, found: SweepResult, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Send an alert that the sweep has stopped.

    After a failed read, wait for the next sweep first, because most failures are over by then.
    Until then, the pass over the control planes may report why the API server does not answer.
    """
    if found.unread:
        is_first_stop = ports.store.acquire_once(
            "sweep-begins-to-hold", now=now, within=_SOON_AGAIN
        )
        if is_first_stop:
            return
    message = alert_texts.sweep_stopped(settings.cluster, reason, found.unread)
    notify_or_raise(ports, message, now=now)


def _update_pager(
    cluster: ClusterSnapshot, found: SweepResult, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Page for the causes whose alerts do not pass `notify` each minute, and close what is over."""
    of_zones = zone_findings(cluster, settings.policy, now)
    for finding in (*suspension_findings(cluster, settings), *of_zones):
        page(ports, finding.message, now=now)
    if breakers := found.unexplained_breakers:
        of_groups = all(breaker.scope.startswith("group ") for breaker in breakers)
        message = breaker_finding(breakers, settings.cluster).message
        page(ports, message, now=now, lasting=GROUP_PAGES_AFTER if of_groups else None)

    def may_last(incident: Incident) -> bool:
        if "no-ready-worker" in incident.alerts:
            return any(worker_findings(cluster, settings))
        if "workload-down" in incident.alerts:
            # A slow sweep measures no workload.
            return was_workload_down(ports, now)
        if "volumes-attached" in incident.alerts:
            # A paused pass, or one whose reads fail, does not see the volumes.
            cleaning = (case for one, case in cluster.cases.items() if one in cluster.nodes)
            return any(now - case.opened_at > settings.detach_deadline for case in cleaning)
        # Between two suspensions, launches need some time to fail again.
        if "launches-suspended" not in incident.alerts:
            return False
        short = {group.name for group in cluster.groups if not group.is_complete}
        return any(one.group in short for one in ports.store.failed_launches(now=now))

    is_read = not (found.stopped_reason or isinstance(cluster.lease_renewals, Unknown))
    update_incidents(ports, is_cluster_read=is_read, may_last=may_last, now=now)


def _open_breakers(found: SweepResult, ports: Ports, settings: Settings, *, now: datetime) -> None:
    """Store the open circuit breakers, and send one alert for all machines that wait.

    The alert about each circuit breaker is repeated after ALERT_EVERY. If this fails, the next
    sweep repeats it.
    """
    breakers = found.open_breakers
    try:
        for breaker in breakers:
            ports.log.count("brake")
            ports.store.save_open_breaker(breaker)
        new = [
            breaker
            for breaker in found.unexplained_breakers
            if ports.store.acquire_once(_key_of(breaker), now=now, within=PASS_TIMEOUT)
        ]
        if new:
            message = breaker_finding(new, settings.cluster).message
            ports.alerts.send(message.alert, message.subject, message.text, message.attributes)
            _record_breakers(new, ports, now=now)
        for breaker in new:
            ports.store.set_flag(_key_of(breaker), now=now, within=ALERT_EVERY)
    except (RetryableError, ConfigurationError) as error:
        scopes = [breaker.scope for breaker in breakers]
        ports.log.info("brake_untold", scopes=scopes, reason=str(error))
        ports.log.count("alert_failed")


def _record_breakers(breakers: list[CircuitBreaker], ports: Ports, *, now: datetime) -> None:
    """Add the circuit breakers to the history of the cluster. A failure is only logged."""
    reasons = {breaker.scope: breaker.reason for breaker in breakers}
    entry: Entry = {"brakes": reasons, "then": "they close by themselves"}
    try:
        ports.store.write_history(CLUSTER_HISTORY, now, entry)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=CLUSTER_HISTORY, reason=str(error))


def _key_of(breaker: CircuitBreaker) -> str:
    """Return the key of the alert about a circuit breaker.

    A machine that it blocks causes an alert with the same key. So the operator gets only one.
    """
    return f"action-postponed#brake {breaker.scope}"


def _remember_sightings(cluster: ClusterSnapshot, ports: Ports, *, now: datetime) -> None:
    if not cluster.first_seen:
        return
    try:
        ports.store.save_first_seen(cluster.first_seen, now=now, within=_FIRST_SEEN_KEPT)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=CLUSTER_HISTORY, reason=str(error))


def _alert(findings: Iterable[Finding], ports: Ports, *, now: datetime) -> None:
    may_name_condition = True
    for finding in findings:
        if finding.message.alert == "node-condition":
            if not may_name_condition or _was_sent(finding.message.key, ports, now=now):
                continue
            take_turn = partial(
                within_rate_limit,
                "a kind of condition",
                _MAX_CONDITION_KINDS,
                ports,
                now=now,
                within=timedelta(days=1),
            )
            may_name_condition = read_or_unknown(take_turn) is True
            if not may_name_condition:
                continue
        notify_of(ports, finding, now=now)


def _check_groups(
    healed: tuple[Group, ...], ports: Ports, settings: Settings, *, now: datetime
) -> None:
    for group in groups_to_check(healed, now):
        for found in check_group(group, ports, settings):
            if isinstance(found, Unknown):
                ports.log.info("group_setup_unread", group=group.name, reason=found.reason)
            else:
                notify_of(ports, found, now=now)


def failed_volume_checks(ports: Ports) -> Mapping[InstanceId, datetime | None]:
    """Return since when machines cannot reach a volume, or nothing if EC2 does not answer."""
    failed_checks = read_or_unknown(ports.ec2.failed_ebs_checks)
    if isinstance(failed_checks, Unknown):
        ports.log.info("volumes_unread", reason=failed_checks.reason)
        return {}
    return failed_checks


def _was_sent(alert_key: str, ports: Ports, *, now: datetime) -> bool:
    """Return whether the alert was sent lately. If the table does not answer, it counts as new."""
    sent_at = read_or_unknown(partial(ports.store.flag_set_at, alert_key, now=now))
    return isinstance(sent_at, datetime)


def last_wait(machine: InstanceId, ports: Ports) -> str:
    """Return the last thing that a pass for this machine waited for, according to its history.

    If the history cannot be read, return why.
    """
    history = read_or_unknown(partial(ports.store.history, machine))
    if isinstance(history, Unknown):
        return history.reason
    newest_first = reversed(history)
    waits = (str(entry["then"]) for entry in newest_first if entry.get("then"))
    return next(waits, "no pass has said why")


def _resume_launches(
    groups: tuple[Group, ...], settings: Settings, ports: Ports, *, now: datetime
) -> None:
    """Resume launches whose suspension is over.

    If this fails or a pause applies, the next sweep tries again. If the operator has already
    resumed the launches, only the tags are left to delete.

    The failed launches of the group are deleted too, so that their count begins again.
    """
    for group in groups:
        until = group.launch_suspended_until
        if until is None:
            continue
        is_suspended = LAUNCH_PROCESS in group.suspended_processes
        was_just_tagged = until > now + settings.launch_suspension - _SUSPENDED_WITHIN
        if now < until and (is_suspended or was_just_tagged):
            continue
        try:
            restrictions = read_restrictions((group,), (), ports, settings, now=now)
            if is_suspended and restrictions.pause(group.name):
                remember_suspension(group.name, until, ports, now=now)
                continue
            ports.store.reset_failed_launches(group.name)
            ports.autoscaling.resume_launch(group.name)
            ports.store.clear_flag(suspension_key(group.name))
        except (RetryableError, ConfigurationError) as error:
            ports.log.info("resume_failed", group=group.name, reason=str(error))
            ports.log.count("resume_failed")
        else:
            ports.log.info("launch_resumed", group=group.name)


def _approve_pending(ports: Ports) -> None:
    """Let the function `approve` decide all pending certificate requests.

    Kubelets renew their serving certificates each year, while no case is open. If this fails, the
    next sweep tries again.
    """
    try:
        answer = ports.joining.approve(None)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("approve_failed", reason=str(error))
        ports.log.count("approve_failed")
        return
    if answer.did != "nothing":
        ports.log.info("approve", did=answer.did, reason=answer.reason)
