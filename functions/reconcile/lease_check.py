"""Check the Leases every ten seconds, and probe the hosts of silent kubelets.

The check changes no machine. If two witnesses agree, it sets a flag in the table and requests a
pass for that machine. `plans/unreachable.py` then moves the pods. If a whole zone is silent, the
check requests a zone pass.

Once a minute, a check also probes all workers, to learn which of them block the probes. If Regrow
marks pods, the checks come every five seconds, and each probes all workers.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import FAILING_FOR, Finding
from functions.domain.disruption.zones import silent_zones
from functions.domain.machine.pod_marks import QUICK_CHECK_EVERY
from functions.domain.machine.silent_hosts import (
    Probe,
    Testimony,
    common_cause,
    controls_for,
    hear_probes,
    with_late_kubelets,
)
from functions.domain.objects.leases import (
    CHECK_EVERY,
    LateLease,
    Lease,
    LeaseReading,
    add_reading,
    late_leases,
    unreachable_key,
)
from functions.domain.objects.requests import ALL_LEASES, ALL_ZONES, QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.circuit_breaker import InstanceHealth
from functions.domain.policy.policy import Mode, Policy
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.host_check import check_hosts
from functions.reconcile.hosts import Hosts, read_hosts
from functions.reconcile.notify import notify, notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings

_MINUTE = timedelta(minutes=1)
_LOGGED = 50
# More flags are written in transactions, which are quicker but fail if another pass writes one too.
MOST_SINGLE_FLAGS = 50
# SendMessageBatch accepts this many messages (SQS API reference).
_SENT_AT_ONCE = 10
# The flag outlasts the time until the next probe, and until Kubernetes calls the Node unreachable.
_FLAG_KEPT = timedelta(minutes=2)


def request_lease_checks(ports: Ports, settings: Settings, clock: Callable[[], datetime]) -> None:
    """Request the checks of the next minute. If that fails, the next sweep requests its own.

    The sweep does the first reading itself, which saves a sixth of the messages. It leaves the
    probes to a check, because it has little time.
    """
    if not settings.policy.moves_pods or settings.policy.mode is Mode.OBSERVE:
        return
    now_s = int(clock().timestamp())
    every = QUICK_CHECK_EVERY if settings.policy.marks_pods else CHECK_EVERY
    first, *later = map(_check_at, range(now_s, now_s + _MINUTE.seconds, every.seconds))
    try:
        ports.queues.enqueue_when_due(*later, now=clock())
        if settings.policy.marks_pods or any(
            one.is_recent for one in _read_leases(ports.store.lease_readings(), ports, clock)[1]
        ):
            ports.queues.enqueue_now(QueuedRequest(first, f"leases-{now_s}"))
    except (RetryableError, ConfigurationError) as error:
        _report_failure(error, ports, settings, now=clock())


def run_lease_check(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    """A check that fails is not repeated, because the next one comes soon."""
    if not settings.policy.moves_pods:
        return
    due_s = request.due_s or 0
    try:
        earlier = ports.store.lease_readings()
        # A busy queue delivers checks late and in a row. Then one of them is enough.
        is_late = clock().timestamp() - due_s > CHECK_EVERY.seconds
        if is_late and earlier and clock() - earlier[-1].at < CHECK_EVERY / 2:
            return
        leases, late = _read_leases(earlier, ports, clock)
        # Each probe may need the whole cluster. So after the first minute, one a minute is enough.
        begins_minute = due_s % _MINUTE.seconds < CHECK_EVERY.seconds
        silent = [one for one in late if one.is_silent and one.is_recent]
        if any(begins_minute or -one.silent_in < _MINUTE for one in silent):
            hosts = read_hosts(len(leases), ports, settings, now=clock())
            _probe_hosts(late, hosts, ports, settings.policy, clock)
        elif soon := [one.silent_in for one in late if timedelta(0) < one.silent_in < CHECK_EVERY]:
            silent_at = clock() + min(soon)
            ports.queues.enqueue_when_due(_check_at(int(silent_at.timestamp()) + 1), now=clock())
        check_hosts(leases, late, ports, clock, marks_pods=settings.policy.marks_pods)
    except (RetryableError, ConfigurationError) as error:
        _report_failure(error, ports, settings, now=clock())


def _report_failure(error: Exception, ports: Ports, settings: Settings, *, now: datetime) -> None:
    """Alert only about a missing right. The sweep reports a service that does not answer."""
    ports.log.info("leases_unchecked", reason=str(error))
    if isinstance(error, ConfigurationError):
        message = alert_texts.leases_unchecked(settings.cluster, str(error))
        notify_of(ports, Finding(message, must_last=FAILING_FOR), now=now)


def _check_at(due_s: int) -> ReconcileRequest:
    return ReconcileRequest(ALL_LEASES, "the Leases are checked regularly", due_s=due_s)


def _read_leases(
    earlier: Sequence[LeaseReading], ports: Ports, clock: Callable[[], datetime]
) -> tuple[tuple[Lease, ...], tuple[LateLease, ...]]:
    asked_at = clock()
    leases = ports.kubernetes.leases()
    readings = add_reading(earlier, leases, clock())
    ports.store.save_lease_readings(readings)
    return leases, late_leases(leases, readings[:-1], asked_at)


def _probe_hosts(
    late: Collection[LateLease],
    known: Hosts,
    ports: Ports,
    policy: Policy,
    clock: Callable[[], datetime],
) -> None:
    joined = {host.instance: host for host in known.hosts if host.node_name}
    by_name = {one.lease.node_name: one for one in late}
    late_of = {
        one: by_name[its.node_name] for one, its in joined.items() if its.node_name in by_name
    }
    silent_leases = {one for one, lease in late_of.items() if lease.is_silent}
    if silent_zones({one: host.zone for one, host in joined.items()}, silent_leases):
        request = ReconcileRequest(ALL_ZONES, "the Leases of a zone are silent")
        ports.queues.enqueue_now(QueuedRequest(request, f"zones-{clock().isoformat()}"))
    machines = with_late_kubelets([one.health for one in known.hosts if one.health], late_of.keys())
    impaired = known.zones.impairment.zone if known.zones.impairment else None
    silent = [
        one
        for one in machines
        if one.is_unhealthy and one.instance in silent_leases
        if joined[one.instance].is_watched and one.zone != impaired
    ]
    if not silent:
        return
    heard = _hear(silent, machines, known, ports, policy, clock())
    unreachable = [machine for machine, testimony in heard.items() if testimony.is_unreachable]
    kept = [machine for machine, testimony in heard.items() if not testimony.is_unreachable]
    ports.log.info(
        "leases",
        silent=list(heard)[:_LOGGED],
        unreachable=unreachable[:_LOGGED],
        kept={machine: heard[machine].reason for machine in kept[:_LOGGED]},
    )
    now = clock()
    request_moves({one: heard[one].reason for one in unreachable}, late_of, ports, now=now)
    for machine in kept:
        health = joined[machine].health
        # The alert waits until Kubernetes agrees that the kubelet is silent.
        if heard[machine].lacks_witness and health and health.is_unhealthy:
            notify(ports, alert_texts.probe_unanswered(machine, health.group), now=now)


def request_moves(
    reasons: Mapping[InstanceId, str],
    late: Mapping[InstanceId, LateLease],
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Store that both witnesses have found these machines silent, and request their passes."""
    if not reasons:
        return
    keys = [unreachable_key(machine, late[machine].lease.renewed_at) for machine in reasons]
    queued = [
        QueuedRequest(
            ReconcileRequest(machine, f"its Lease is silent, and {reason}"),
            f"probe-{machine}-{now.isoformat()}",
        )
        for machine, reason in reasons.items()
    ]
    with ports.thread_pool(8) as pool:
        if len(keys) <= MOST_SINGLE_FLAGS or not _set_in_transactions(keys, ports, now):
            list(pool.map(partial(ports.store.set_flag, now=now, within=_FLAG_KEPT), keys))
        sending = [
            pool.submit(ports.queues.enqueue_now, *queued[first : first + _SENT_AT_ONCE])
            for first in range(0, len(queued), _SENT_AT_ONCE)
        ]
    for sent in sending:
        sent.result()


def _set_in_transactions(keys: Sequence[str], ports: Ports, now: datetime) -> bool:
    """Return False after a failure. One conflict or throttled write cancels a transaction."""
    try:
        ports.store.set_flags(keys, now=now, within=_FLAG_KEPT)
    except RetryableError as error:
        ports.log.info("transaction_failed", reason=str(error))
        return False
    return True


def probe_machines(
    addresses: Mapping[InstanceId, str | None], ports: Ports
) -> dict[InstanceId, Probe]:
    """Probe these machines. The silence of a host that is known to block probes is BLOCKED.

    Raises RetryableError if the table cannot say which hosts do.
    """
    answers = ports.kubernetes.probe_kubelets([one for one in addresses.values() if one])
    probes = {one: answers.get(address or "", Probe.FAILED) for one, address in addresses.items()}
    silent = {one for one, probe in probes.items() if probe is Probe.SILENT}
    # A Lease counts as silent only after a recent reading, so the last one gives the time.
    readings = ports.store.lease_readings() if silent else ()
    found = ports.store.silent_hosts(now=readings[-1].at) if readings else None
    blocked = silent.intersection(found.blocked.values()) if found else ()
    return probes | dict.fromkeys(blocked, Probe.BLOCKED)


def _hear(
    silent: Collection[InstanceHealth],
    machines: Collection[InstanceHealth],
    known: Hosts,
    ports: Ports,
    policy: Policy,
    now: datetime,
) -> Mapping[InstanceId, Testimony]:
    heard, controls = {}, {}
    # Both answers need all machines, and are the same for the silent ones of a group in a zone.
    answers = {
        place: common_cause(one, machines, known.breakers, policy.limits, now)
        or controls_for(one, machines)
        for place, one in {(one.group, one.zone): one for one in silent}.items()
    }
    for machine in silent:
        answer = answers[machine.group, machine.zone]
        if isinstance(answer, str):
            heard[machine.instance] = Testimony(answer)
        else:
            controls[machine.instance] = answer
    probed = set(controls).union(*controls.values())
    addresses = {host.instance: host.address for host in known.hosts if host.instance in probed}
    probes = probe_machines(addresses, ports)
    return heard | {one: hear_probes(one, others, probes) for one, others in controls.items()}
