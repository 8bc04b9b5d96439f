"""Check the Leases every ten seconds, and probe the hosts of silent kubelets.

The check changes no machine. If two witnesses agree, it sets a flag in the table and requests a
pass for that machine. `plans/unreachable.py` then moves the pods. If a whole zone is silent, the
check requests a zone pass.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from datetime import datetime, timedelta

from functions.domain import alert_texts
from functions.domain.alerts import FAILING_FOR, Finding
from functions.domain.circuit_breaker import InstanceHealth
from functions.domain.leases import (
    CHECK_EVERY,
    LateLease,
    add_reading,
    late_leases,
    unreachable_key,
)
from functions.domain.policy import Mode, Policy
from functions.domain.requests import ALL_LEASES, ALL_ZONES, QueuedRequest, ReconcileRequest
from functions.domain.resources import InstanceId
from functions.domain.silent_hosts import (
    Probe,
    Testimony,
    common_cause,
    controls_for,
    hear_probes,
    moves_pods,
    with_late_kubelets,
)
from functions.domain.zones import silent_zones
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes, read_cluster
from functions.reconcile.notify import notify, notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings

_MINUTE = timedelta(minutes=1)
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
    first, *later = map(_check_at, range(now_s, now_s + _MINUTE.seconds, CHECK_EVERY.seconds))
    try:
        ports.queues.enqueue_when_due(*later, now=clock())
        if any(one.is_recent for one in _read_late_leases(ports, clock)):
            ports.queues.enqueue_now(QueuedRequest(first, f"leases-{now_s}"))
    except (RetryableError, ConfigurationError) as error:
        _report_failure(error, ports, settings, now=clock())


def run_lease_check(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    """A check that is late or fails is not repeated, because the next one comes soon."""
    due_s = request.due_s or 0
    if not settings.policy.moves_pods or clock().timestamp() - due_s > CHECK_EVERY.seconds:
        return
    try:
        late = _read_late_leases(ports, clock)
        # Each probe needs the whole cluster. So after the first minute, one a minute is enough.
        begins_minute = due_s % _MINUTE.seconds < CHECK_EVERY.seconds
        silent = [one for one in late if one.is_silent and one.is_recent]
        if any(begins_minute or -one.silent_in < _MINUTE for one in silent):
            _probe_hosts(late, ports, settings, clock)
        elif soon := [one.silent_in for one in late if timedelta(0) < one.silent_in < CHECK_EVERY]:
            silent_at = clock() + min(soon)
            ports.queues.enqueue_when_due(_check_at(int(silent_at.timestamp()) + 1), now=clock())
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


def _read_late_leases(ports: Ports, clock: Callable[[], datetime]) -> tuple[LateLease, ...]:
    earlier = ports.store.lease_readings()
    asked_at = clock()
    leases = ports.kubernetes.leases()
    readings = add_reading(earlier, leases, clock())
    ports.store.save_lease_readings(readings)
    return late_leases(leases, readings[:-1], asked_at)


def _probe_hosts(
    late: Collection[LateLease], ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    cluster = read_cluster(ports, settings.cluster, now=clock())
    if cluster.read_error:
        raise RetryableError(cluster.read_error)
    late_of = late_machines(cluster, late)
    if silent_zones(cluster.joined_zones, {one for one in late_of if late_of[one].is_silent}):
        request = ReconcileRequest(ALL_ZONES, "the Leases of a zone are silent")
        ports.queues.enqueue_now(QueuedRequest(request, f"zones-{clock().isoformat()}"))
    machines = with_late_kubelets(cluster.instance_health, late_of.keys())
    watched = watched_workers(cluster, settings.policy)
    silent = [
        machine
        for machine in machines
        if machine.is_unhealthy and machine.instance in watched & late_of.keys()
        if late_of[machine.instance].is_silent and not cluster.is_in_impaired_zone(machine.instance)
    ]
    if not silent:
        return
    heard = _hear(silent, machines, cluster, ports, settings.policy, clock())
    unreachable = [machine for machine, testimony in heard.items() if testimony.is_unreachable]
    ports.log.info(
        "leases",
        silent=list(heard),
        unreachable=unreachable,
        kept={machine: one.reason for machine, one in heard.items() if not one.is_unreachable},
    )
    now = clock()
    request_moves({one: heard[one].reason for one in unreachable}, late_of, ports, now=now)
    for machine, testimony in heard.items():
        # The alert waits until Kubernetes agrees that the kubelet is silent.
        if testimony.lacks_witness and machine in cluster.unhealthy:
            notify(ports, alert_texts.probe_unanswered(machine, cluster.group_of[machine]), now=now)


def late_machines(
    cluster: ClusterSnapshot, late: Collection[LateLease]
) -> dict[InstanceId, LateLease]:
    by_name = {one.lease.node_name: one for one in late}
    return {one: by_name[node.name] for one, node in cluster.nodes.items() if node.name in by_name}


def request_moves(
    reasons: Mapping[InstanceId, str],
    late: Mapping[InstanceId, LateLease],
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Store that both witnesses have found these machines silent, and request their passes."""

    def request(machine: InstanceId) -> QueuedRequest:
        key = unreachable_key(machine, late[machine].lease.renewed_at)
        ports.store.set_flag(key, now=now, within=_FLAG_KEPT)
        wanted = ReconcileRequest(machine, f"its Lease is silent, and {reasons[machine]}")
        return QueuedRequest(wanted, f"probe-{machine}-{now.isoformat()}")

    if reasons:
        with ports.thread_pool(8) as pool:
            ports.queues.enqueue_now(*pool.map(request, reasons))


def watched_workers(cluster: ClusterSnapshot, policy: Policy) -> set[InstanceId]:
    """Return the workers whose pods may move."""
    groups = [group for group in cluster.groups if policy.mode.acts_on(group) and moves_pods(group)]
    members = {member.id for group in groups for member in group.members}
    return members.difference(cluster.rebooting, control_planes(cluster))


def probe_machines(
    machines: Collection[InstanceId], cluster: ClusterSnapshot, ports: Ports
) -> dict[InstanceId, Probe]:
    """The addresses come from EC2, because a machine can write any address into its Node."""
    addresses = {machine: cluster.instances[machine].address for machine in machines}
    answers = ports.kubernetes.probe_kubelets([one for one in addresses.values() if one])
    return {one: answers.get(address or "", Probe.FAILED) for one, address in addresses.items()}


def _hear(
    silent: Collection[InstanceHealth],
    machines: Collection[InstanceHealth],
    cluster: ClusterSnapshot,
    ports: Ports,
    policy: Policy,
    now: datetime,
) -> Mapping[InstanceId, Testimony]:
    heard, controls = {}, {}
    for machine in silent:
        if cause := common_cause(machine, machines, cluster.breakers, policy.limits, now):
            heard[machine.instance] = Testimony(cause)
        else:
            controls[machine.instance] = controls_for(machine, machines)
    probes = probe_machines(sorted(set(controls).union(*controls.values())), cluster, ports)
    return heard | {one: hear_probes(one, others, probes) for one, others in controls.items()}
