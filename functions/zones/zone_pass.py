"""Run one pass over the zones: weigh the evidence, store the decision, and make its calls.

The passes of single machines move the pods. This pass only tells them that their host is silent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from functions.domain.alerts.messages import Finding
from functions.domain.disruption.zones import ZonalShift, ZoneRecord
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.silent_hosts import Probe
from functions.domain.objects.history import Entry
from functions.domain.objects.leases import (
    CHECK_EVERY,
    DEFAULT_TOLERATION,
    add_reading,
    late_leases,
)
from functions.domain.objects.requests import ALL_ZONES, ReconcileRequest
from functions.domain.objects.resources import (
    LAUNCH_PROCESS,
    REBALANCE_PROCESS,
    InstanceId,
    Transition,
)
from functions.errors import ConfigurationError, ConflictError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, read_cluster, restrictions_of
from functions.reconcile.hosts import watched_workers
from functions.reconcile.instance_pass import retry
from functions.reconcile.lease_check import (
    probe_machines,
    request_moves,
)
from functions.reconcile.notify import notify_of
from functions.reconcile.plan import LATER, SOON
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.zones import returning, shifting, standby
from functions.zones.evidence import (
    Evidence,
    announced,
    dead_hosts,
    in_dark_zones,
    lone_silences,
    machines_to_probe,
    next_impairment,
    not_ready_seen,
    weigh,
)
from functions.zones.facts import Call, Decided, ZoneFacts, ZoneStep
from functions.zones.findings import call_failed, zone_findings
from functions.zones.workloads import alert_if_zone_is_empty, with_gates

Clock = Callable[[], datetime]
# A pass has 30 s.
_LAST_CALL = timedelta(seconds=20)
_API_LOST_AFTER = timedelta(minutes=1)
_FAILING_FOR = timedelta(minutes=2)
# A pass that crashed after its cordon has left pods behind. So each machine gets a second one.
_MOVED_AGAIN_AFTER = timedelta(seconds=45)
# The passes of more machines would not begin while the probes still count.
_MOVES_A_PASS = 500
# DescribeInstanceStatus accepts this many instances (EC2 API reference).
_STATUS_CHECKS_A_CALL = 100


def run_zone_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Clock
) -> None:
    """Raises RetryableError if not even the next pass can be ordered."""
    again = ReconcileRequest(ALL_ZONES, "the work on a zone goes on")
    try:
        record, after = _run(ports, settings, clock)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("zone_call_failed", reason=str(error))
        retry(request, again, ports, now=clock())
        return
    if record.impairment and not record.impairment.is_confirmed:
        due_s = int((record.impairment.since + CHECK_EVERY).timestamp()) + 1
        ports.queues.enqueue_when_due(replace(again, due_s=due_s), now=clock())
    elif after:
        ports.queues.enqueue_later(again, now=clock(), after=after)


def _run(ports: Ports, settings: Settings, clock: Clock) -> tuple[ZoneRecord, timedelta | None]:
    """Return the stored record, and when to go on. None leaves that to the sweep."""
    now = clock()
    stored = ports.store.zone_record()
    cluster = read_cluster(ports, settings.cluster, now=now)
    shifts = read_shifts(cluster, ports, settings, now=now)
    record = stored if isinstance(shifts, Unknown) else replace(stored, shifts=shifts)
    pauses = ports.store.pauses()
    restrictions = restrictions_of(cluster, settings.cluster, settings.policy, pauses, now)
    facts = ZoneFacts(cluster, restrictions, {}, now)
    if cluster.read_error:
        readings = ports.store.lease_readings() if cluster.kubernetes_error else ()
        is_api_lost = bool(readings) and now - readings[-1].at >= _API_LOST_AFTER
        steps = shifting.steps_without_facts(record, facts, is_api_lost=is_api_lost)
        _carry_out(steps, facts, ports, clock)
        raise RetryableError(cluster.read_error)
    facts, evidence = _hear(facts, record, ports, clock)
    facts = with_gates(facts, record, ports, partial(_report, ports=ports, now=now))
    record, steps = _decide(record, evidence, facts, knows_shifts=not isinstance(shifts, Unknown))
    if record != stored:
        record = replace(record, version=stored.version + 1)
        ports.store.save_zone_record(record)
    ports.log.info("zones", impaired=record.impaired_zone, evidence=evidence.reason)
    is_moving = _move_pods(record, evidence, facts, ports, clock)
    for finding in zone_findings(replace(cluster, zones=record), settings.policy, now):
        notify_of(ports, finding, now=now)
    if _carry_out(steps, facts, ports, clock):
        return record, SOON
    is_new = record.impairment and now - record.impairment.since < DEFAULT_TOLERATION
    is_waiting = is_moving or any(
        standby.waiting_workers(record.impaired_zone or "", group, facts)
        for group in facts.worker_groups
    )
    is_swapping = any(now - swap.at < DEFAULT_TOLERATION for swap in record.swaps)
    return record, LATER if (is_new and is_waiting) or is_swapping else None


def read_shifts(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> tuple[ZonalShift, ...] | Unknown:
    """Most groups allow no shift. Then this makes no call."""
    healed = filter(settings.policy.acts_on, cluster.groups)
    resources = {resource for group in healed for resource in shifting.shiftable(group)}
    shifts = read_or_unknown(lambda: ports.zonal_shifts.of(resources)) if resources else ()
    if isinstance(shifts, Unknown):
        _report(shifts.reason, ports, now)
    return shifts


def _report(error: str, ports: Ports, now: datetime) -> None:
    ports.log.info("zone_call_failed", reason=error)
    notify_of(ports, Finding(call_failed(error), must_last=_FAILING_FOR), now=now)


def _hear(
    facts: ZoneFacts, record: ZoneRecord, ports: Ports, clock: Clock
) -> tuple[ZoneFacts, Evidence]:
    """Only the checks of the Leases store their readings, so that none is overwritten here."""
    cluster, earlier, asked_at = facts.cluster, ports.store.lease_readings(), clock()
    leases = ports.kubernetes.leases()
    readings = add_reading(earlier, leases, asked_at)[:-1]
    by_name = {one.lease.node_name: one for one in late_leases(leases, readings, asked_at)}
    late = {one: by_name[node.name] for one, node in cluster.nodes.items() if node.name in by_name}
    silent = {machine for machine, lease in late.items() if lease.is_silent} - facts.rebooting
    facts = replace(facts, late=late)
    facts = replace(facts, not_ready_seen=not_ready_seen(record, facts))
    facts = replace(facts, fails_checks=_read_status_checks(record, facts, ports))
    facts = replace(facts, dead_hosts=dead_hosts(record, facts))
    planned = announced(silent, facts)
    # In a zone that is known to be impaired, these machines need the same help as the others.
    planned -= {one for one in planned if cluster.zone_of(one) == record.impaired_zone}
    evidence = _probe_and_weigh(silent, planned, facts.dead_hosts.keys(), facts, ports)
    # No repair runs in an impaired zone, so its dead hosts would get no help at all.
    held = {one for one in facts.dead_hosts if cluster.zone_of(one) == record.impaired_zone}
    if held and evidence.zone is None:
        evidence = _probe_and_weigh(silent, planned, facts.dead_hosts.keys() - held, facts, ports)
        evidence = replace(evidence, rests_on_dead_hosts=True)
    return facts, evidence


def _probe_and_weigh(
    silent: Set[InstanceId],
    planned: Set[InstanceId],
    dead: Set[InstanceId],
    facts: ZoneFacts,
    ports: Ports,
) -> Evidence:
    cluster = facts.cluster

    def counted(probes: Mapping[InstanceId, Probe]) -> dict[InstanceId, str]:
        explained = dead | (planned - in_dark_zones(planned, facts, probes))
        return {one: zone for one, zone in cluster.joined_zones.items() if one not in explained}

    probed = machines_to_probe(counted({}), silent, cluster)
    probes = probe_machines({one: cluster.instances[one].address for one in probed}, ports)
    return weigh(counted(probes), silent, probes)


def _read_status_checks(
    record: ZoneRecord, facts: ZoneFacts, ports: Ports
) -> dict[InstanceId, bool]:
    """Ask about the machines that may be dead hosts, and those in standby that may have to end."""
    waiting = () if record.is_dark else sorted(record.standby.keys() & facts.cluster.instances)
    lone = lone_silences(facts)
    asked = [*lone, *(one for one in waiting if one not in lone and not facts.is_ready(one))]
    asked = asked[:_STATUS_CHECKS_A_CALL]
    failing = read_or_unknown(lambda: ports.ec2.failed_status_checks(asked)) if asked else {}
    if isinstance(failing, Unknown):
        _report(failing.reason, ports, facts.now)
        return {}
    return {one: any(check.blames_machine for check in failing.get(one, ())) for one in asked}


def _decide(
    record: ZoneRecord, evidence: Evidence, facts: ZoneFacts, *, knows_shifts: bool
) -> Decided:
    cluster, zone = facts.cluster, record.impaired_zone
    there = {one for one, its in cluster.joined_zones.items() if its == zone}
    ready = [cluster.nodes[one].ready for one in there if one not in facts.dead_hosts]
    impairment = next_impairment(record.impairment, evidence, ready, facts.now)
    record = replace(record, impairment=impairment)
    record = replace(record, dead_hosts=facts.dead_hosts, not_ready_seen=facts.not_ready_seen)
    steps: list[ZoneStep] = []
    if zone and impairment is None:
        record = replace(record, ended_at=facts.now)
        steps += shifting.resume_steps(zone, facts)
    if not knows_shifts:
        return record, steps
    record, returns = returning.come_back(record, facts)
    entries: list[ZoneStep] = []
    if evidence.zone and evidence.zone == record.impaired_zone:
        record, entries = standby.enter(record, evidence.unreachable, facts)
        entering = {step.group for step in entries}
        returns = [step for step in returns if step.group not in entering]
    record, suspensions = standby.suspend_rebalancing(record, facts)
    return record, [
        *suspensions,
        *shifting.own_shift_steps(record, facts),
        *shifting.launch_steps(record, facts),
        *entries,
        *returns,
        *steps,
        *shifting.cordon_steps(record, facts),
    ]


def _move_pods(
    record: ZoneRecord, evidence: Evidence, facts: ZoneFacts, ports: Ports, clock: Clock
) -> bool:
    """Request a pass for each silent worker whose pods may be left. Return whether there is one."""
    cluster, policy = facts.cluster, facts.restrictions.policy
    if not policy.moves_pods or evidence.zone is None or evidence.zone != record.impaired_zone:
        return False
    marked_at = {
        machine: cluster.nodes[machine].unreachable_since
        for machine in sorted(evidence.unreachable & watched_workers(cluster, policy))
        if not facts.restrictions.pause(cluster.group_of[machine], machine)
    }
    due = [machine for machine, at in marked_at.items() if at is None]
    recent = [
        one for one, at in marked_at.items() if at and facts.now - at < 2 * _MOVED_AGAIN_AFTER
    ]
    if recent and ports.store.acquire_once("zone-pods", now=facts.now, within=_MOVED_AGAIN_AFTER):
        due += recent
    reason = f"it answers no probe, and {evidence.zone} is impaired"
    request_moves(dict.fromkeys(due[:_MOVES_A_PASS], reason), facts.late, ports, now=clock())
    return bool(due)


def _carry_out(steps: Sequence[ZoneStep], facts: ZoneFacts, ports: Ports, clock: Clock) -> bool:
    """Return whether a step has changed something that lets others follow."""
    failed: set[str] = set()
    goes_on = False
    for step in steps:
        if clock() - facts.now > _LAST_CALL:
            return True
        if step.group in failed:
            continue
        try:
            _call(step, facts, ports)
        except ConflictError as error:
            ports.log.info("zone_call_failed", reason=str(error))
        except (RetryableError, ConfigurationError) as error:
            failed.add(step.group)
            _report(str(error), ports, facts.now)
        else:
            goes_on |= step.call in (Call.CANCEL_SHIFT, Call.EXIT_STANDBY)
            _write_history(step, ports, clock())
    return goes_on


def _call(step: ZoneStep, facts: ZoneFacts, ports: Ports) -> None:
    autoscaling, group = ports.autoscaling, step.group
    match step.call, step.shift, step.machines:
        case Call.START_SHIFT, ZonalShift() as shift, _:
            ports.zonal_shifts.start(shift, lasting=shifting.SHIFT_LASTS)
        case Call.EXTEND_SHIFT, ZonalShift() as shift, _:
            ports.zonal_shifts.extend(shift, lasting=shifting.SHIFT_LASTS)
        case Call.CANCEL_SHIFT, ZonalShift() as shift, _:
            ports.zonal_shifts.cancel(shift)
        case Call.CORDON, _, (machine,):
            ports.kubernetes.cordon_for_shift(facts.cluster.nodes[machine], at=facts.now)
        case Call.UNCORDON, _, (machine,):
            ports.kubernetes.remove_marks(facts.cluster.nodes[machine])
        case Call.ABANDON_LAUNCH, _, (machine,):
            autoscaling.complete_hooks(machine, group, Transition.LAUNCHING, abandon=True)
        case Call.SUSPEND_REBALANCING, _, _:
            autoscaling.suspend_process(group, REBALANCE_PROCESS)
        case Call.RESUME_REBALANCING, _, _:
            autoscaling.resume_process(group, REBALANCE_PROCESS)
        case Call.RESUME_LAUNCH, _, _:
            autoscaling.resume_process(group, LAUNCH_PROCESS)
        case Call.ENTER_STANDBY, _, machines:
            autoscaling.enter_standby(group, machines)
        case Call.EXIT_STANDBY, _, (machine,):
            autoscaling.exit_standby(group, machine)
        case Call.SET_CAPACITY, _, _:
            autoscaling.set_desired_capacity(group, step.capacity)
        case Call.TERMINATE | Call.TERMINATE_AND_SHRINK, _, (machine,) if (
            step.permit or facts.is_terminated(machine)
        ):
            autoscaling.terminate(machine, group, shrinks=step.call is Call.TERMINATE_AND_SHRINK)
            alert_if_zone_is_empty(machine, facts, ports)
        case _:
            raise ValueError(f"{step} lacks its subject")


def _write_history(step: ZoneStep, ports: Ports, at: datetime) -> None:
    machines: Iterable[InstanceId] = step.machines
    name = step.call.value
    ports.log.info("zone_step", step=name, group=step.group, machines=machines, reason=step.reason)
    entry: Entry = {"zone_step": name, "group": step.group, "reason": step.reason}
    try:
        for machine in machines:
            ports.store.write_history(machine, at, entry)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", step=name, reason=str(error))
