"""Check the whole cluster once a minute: all machines of the managed groups, and all Nodes.

The sweep decides nothing about a single machine. It requests a pass for each machine that needs
one, because events may get lost. It also records healthy machines, so that Regrow still knows them
when EC2 has forgotten them.

The sweep reads paged lists, so its cost grows with their pages and not with each machine.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from functools import partial

from functions.domain import alert_texts, pause_settings
from functions.domain.circuit_breaker import CircuitBreaker, leases_unreadable
from functions.domain.facts import Unknown, read_or_unknown
from functions.domain.health import agent_silent_since, problem_conditions
from functions.domain.policy import Mode
from functions.domain.repair_policy import CONDITIONS_TAG
from functions.domain.requests import QueuedRequest
from functions.domain.resources import (
    LAUNCH_PROCESS,
    STANDALONE,
    Group,
    InstanceId,
    InstanceState,
)
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes, read_cluster
from functions.reconcile.instance_pass import ALERT_EVERY
from functions.reconcile.metrics import publish_metrics
from functions.reconcile.notify import (
    PASS_TIMEOUT,
    notify,
    notify_if_lasting,
    notify_or_raise,
    send_pending_alerts,
    within_rate_limit,
)
from functions.reconcile.observing import end_observations
from functions.reconcile.ports import Ports
from functions.reconcile.steps.node import remove_overdue_finalizers
from functions.reconcile.stuck import Stuck
from functions.reconcile.sweep_rules import SweepResult, find_work
from functions.settings import Settings

# If the sweep stops again within this time, the operator gets an alert. A circuit breaker that
# opens because of the same failure is closed again by then.
_SOON_AGAIN = timedelta(minutes=4)
# Regrow first tags a group, then suspends its launches within this time.
_SUSPENDED_WITHIN = timedelta(minutes=1)
# A problem must last this long before an alert, because pressure on a Node comes and goes.
_REPORTED_FOR = timedelta(minutes=5)
_MAX_CONDITION_KINDS = 20
# The store keeps the time of the last sweep under this name.
LAST_SWEEP = "last-sweep"
_LAST_SWEEP_KEPT = timedelta(days=30)
# The history of the whole cluster is stored under this name.
CLUSTER_HISTORY = InstanceId("cluster")
_MAX_INVALID_PAUSES = 10


def run_sweep(ports: Ports, settings: Settings, *, now: datetime) -> SweepResult:
    """Request a pass for every machine that needs one, and send the alerts that are due.

    Raises RetryableError if Auto Scaling does not answer, or if the alert about a stopped sweep
    cannot be sent. The next sweep comes in a minute.

    The requests go out first, so that a later failure does not delay a machine. The sweep also
    resumes suspended launches, lets `approve` decide pending certificate requests, and publishes
    the metrics.
    """
    cluster = read_cluster(ports, settings.cluster, now=now)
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
    for record in found.records:
        ports.store.save_instance(record)
    _open_breakers(found.open_breakers, ports, settings, now=now)
    if isinstance(cluster.lease_renewals, Unknown):
        # If the table does not answer, no machine is repaired anyway. So ignore the failure.
        read_or_unknown(lambda: ports.store.save_open_breaker(leases_unreadable(now)))
    _alert_unreadable(cluster, ports, settings, now=now)
    _alert_conditions(cluster, ports, settings, now=now)
    _alert_volumes(cluster, ports, now=now)
    _alert_silent_agents(cluster, ports, now=now)
    _alert_stuck(found.stuck, ports, now=now)
    _alert_lost_tags(cluster, settings, ports, now=now)
    mode = settings.policy.mode
    healed = tuple(group for group in cluster.groups if mode.acts_on(group))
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
    _alert_invalid_pauses(cluster, ports, now=now)
    send_pending_alerts(ports, now=now)
    ports.log.info(
        "sweep",
        looked_at=found.checked_count,
        looks={request.instance: request.reason for request in found.requests},
        records=len(found.records),
        held=found.stopped_reason,
        brakes={breaker.scope: breaker.reason for breaker in found.open_breakers},
    )
    if found.stopped_reason:
        ports.log.count("sweep_held")
    publish_metrics(cluster, ports, now=now, in_cluster=mode is not Mode.OBSERVE)
    if found.stopped_reason:
        _alert_stopped(found.stopped_reason, found, ports, settings, now=now)
    read_or_unknown(lambda: ports.store.set_flag(LAST_SWEEP, now=now, within=_LAST_SWEEP_KEPT))
    # Count the sweep last. If the alert above fails, the alarm for missing sweeps notifies the
    # operator.
    ports.log.count("Sweeps")
    return found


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
    message = alert_texts.sweep_stopped(settings.cluster, reason, unread=found.unread)
    notify_or_raise(ports, message, now=now)


def _open_breakers(
    breakers: tuple[CircuitBreaker, ...], ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Store the open circuit breakers, and send one alert for all machines that wait.

    The alert about each circuit breaker is repeated after ALERT_EVERY. If this fails, the next
    sweep repeats it.
    """
    new: list[CircuitBreaker] = []
    try:
        for breaker in breakers:
            ports.log.count("brake")
            ports.store.save_open_breaker(breaker)
            if ports.store.acquire_once(_key_of(breaker), now=now, within=PASS_TIMEOUT):
                new.append(breaker)
        if new:
            scopes = [breaker.scope for breaker in new]
            reasons = [
                f"{breaker.scope}: {breaker.reason}; repairs continue when {breaker.closes_when}"
                for breaker in new
            ]
            text = ". ".join(reasons)
            message = alert_texts.repair_paused(settings.cluster, scopes, text)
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
    entry: dict[str, object] = {"brakes": reasons, "then": "they close by themselves"}
    try:
        ports.store.write_history(CLUSTER_HISTORY, now, entry)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=CLUSTER_HISTORY, reason=str(error))


def _key_of(breaker: CircuitBreaker) -> str:
    """Return the key of the alert about a circuit breaker.

    A machine that it blocks causes an alert with the same key. So the operator gets only one.
    """
    return f"action-postponed#brake {breaker.scope}"


def _alert_unreadable(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Send an alert if scheduled events or Node leases cannot be read.

    Without leases, Regrow finds no unhealthy machine. The rest of the sweep does not need them.
    """
    if isinstance(cluster.scheduled, Unknown) and not cluster.read_error:
        reason = cluster.scheduled.reason
        message = alert_texts.maintenance_events_unreadable(settings.cluster, reason)
        notify_if_lasting(ports, message, now=now)
    if isinstance(cluster.lease_renewals, Unknown) and not cluster.read_error:
        reason = cluster.lease_renewals.reason
        message = alert_texts.node_leases_unreadable(settings.cluster, reason)
        notify_if_lasting(ports, message, now=now)
        ports.log.count("leases_unread")


def _alert_conditions(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Send one alert a day for each kind of problem condition that Nodes report.

    The number of kinds is limited, because root on a machine can invent them.

    A condition counts after it has lasted for _REPORTED_FOR. Conditions whose reason is in
    `settings.custom_limits` are left out.
    """
    lasting: defaultdict[str, list[str]] = defaultdict(list)
    for machine, node in sorted(cluster.nodes.items()):
        for condition in problem_conditions(node):
            if condition.reason in settings.custom_limits:
                continue
            if condition.since and now - condition.since >= _REPORTED_FOR:
                report = f"{machine} since {condition.since:%FT%TZ}: {condition.message}"
                lasting[condition.type].append(report)
    for kind, reports in sorted(lasting.items()):
        if _was_sent(f"node-condition#{kind}", ports, now=now):
            continue
        may_send = partial(
            within_rate_limit,
            "a kind of condition",
            _MAX_CONDITION_KINDS,
            ports,
            now=now,
            within=timedelta(days=1),
        )
        if read_or_unknown(may_send) is not True:
            return
        message = alert_texts.node_condition(kind, reports, CONDITIONS_TAG)
        notify(ports, message, now=now)


def _was_sent(alert_key: str, ports: Ports, *, now: datetime) -> bool:
    """Return whether the alert was sent lately. If the table does not answer, it counts as new."""
    sent_at = read_or_unknown(partial(ports.store.flag_set_at, alert_key, now=now))
    return isinstance(sent_at, datetime)


def _alert_volumes(cluster: ClusterSnapshot, ports: Ports, *, now: datetime) -> None:
    """Send an alert about each machine that cannot reach an EBS volume.

    The kubelet may go on although a disk hangs. Auto Scaling only uses the other two status checks
    of EC2. If the checks cannot be read, the next sweep tries again.
    """
    failed_checks = read_or_unknown(ports.ec2.failed_ebs_checks)
    if isinstance(failed_checks, Unknown):
        ports.log.info("volumes_unread", reason=failed_checks.reason)
        return
    control_plane_ids = frozenset(control_planes(cluster))
    for machine, since in sorted(failed_checks.items()):
        has_lasted = since is None or now - since >= _REPORTED_FOR
        if machine in cluster.instances and has_lasted:
            group = cluster.group_of.get(machine, STANDALONE)
            message = alert_texts.volume_unreachable(
                machine, group, since, is_control_plane=machine in control_plane_ids
            )
            notify(ports, message, now=now)


def _alert_silent_agents(cluster: ClusterSnapshot, ports: Ports, *, now: datetime) -> None:
    """Send an alert about machines whose agent is silent, although their kubelet reports.

    The last report of a dead agent stays on its Node. So its age is compared with the kubelet's
    last report. The alert waits a while, because kubelets may report first after an outage of the
    API.
    """
    silent: defaultdict[str, list[str]] = defaultdict(list)
    for machine, node in sorted(cluster.nodes.items()):
        if since := agent_silent_since(node):
            group = cluster.group_of.get(machine, STANDALONE)
            report = f"{machine} since {since:%FT%TZ}"
            silent[group].append(report)
    for group, machines in sorted(silent.items()):
        message = alert_texts.agents_silent(group, machines)
        notify_if_lasting(ports, message, now=now)


def _alert_lost_tags(
    cluster: ClusterSnapshot, settings: Settings, ports: Ports, *, now: datetime
) -> None:
    """Send an alert about groups that have lost the cluster's tag.

    Terraform and other tools remove tags that they do not know, but only from the group. The
    instances still have the tag.
    """
    managed = {group.name for group in cluster.groups}
    lost: defaultdict[str, list[InstanceId]] = defaultdict(list)
    for machine, instance in sorted(cluster.instances.items()):
        is_running = instance.state is InstanceState.RUNNING
        if is_running and instance.group and instance.group not in managed:
            lost[instance.group].append(machine)
    for group, machines in sorted(lost.items()):
        first_instance = cluster.instances[machines[0]]
        message = alert_texts.tags_lost(
            settings.cluster,
            group,
            machines,
            first_instance.tags,
            set_by_install=bool(settings.api_server),
        )
        notify_if_lasting(ports, message, now=now)


def _alert_stuck(stuck: tuple[Stuck, ...], ports: Ports, *, now: datetime) -> None:
    """Send an alert about stuck machines, with the reason.

    The reason may be in their history, which is read only if an alert is due.
    """
    for entry in stuck:
        alert_key = f"stuck#{entry.group}#{entry.description}"
        if _was_sent(alert_key, ports, now=now):
            continue
        reason = entry.reason or _last_wait(entry.machines[0], ports)
        message = alert_texts.stuck(entry.group, entry.description, entry.machines, reason)
        notify(ports, message, now=now)


def _last_wait(machine: InstanceId, ports: Ports) -> str:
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
        subjects = (settings.cluster, group.name)
        try:
            stored_pauses = ports.store.pauses()
            tag_pauses = pause_settings.pauses_from_tags((group,), (), now)
            pauses = (*stored_pauses, *tag_pauses)
            if is_suspended and any(pause.applies_to(subjects, now) for pause in pauses):
                continue
            ports.store.reset_failed_launches(group.name)
            ports.autoscaling.resume_launch(group.name)
        except (RetryableError, ConfigurationError) as error:
            ports.log.info("resume_failed", group=group.name, reason=str(error))
            ports.log.count("resume_failed")
        else:
            ports.log.info("launch_resumed", group=group.name)


def _alert_invalid_pauses(cluster: ClusterSnapshot, ports: Ports, *, now: datetime) -> None:
    """Send alerts about pause tags and annotations that are not valid.

    Their number is limited, because a machine can write anything on its own Node.
    """
    invalid = pause_settings.invalid_pauses(
        cluster.groups, cluster.instances.values(), cluster.nodes, now
    )
    for setting in invalid[:_MAX_INVALID_PAUSES]:
        message = alert_texts.invalid_pause(
            setting.subject, setting.source, str(setting.error), holds=bool(setting.pause)
        )
        notify(ports, message, now=now)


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
