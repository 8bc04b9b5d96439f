"""The pass over all control planes while etcd has no quorum, or while a restore holds machines."""

from __future__ import annotations

from concurrent.futures import wait
from dataclasses import replace
from datetime import timedelta
from functools import partial

from functions.control_planes.api_targets import register_for_restore
from functions.control_planes.control_plane_alerts import alert_quorum_lost
from functions.control_planes.observe_etcd import ControlPlaneProbe
from functions.control_planes.restore.observe_restore import LOST_SINCE, evidence_of
from functions.control_planes.restore.restore_opening import next_record
from functions.control_planes.restore.restore_steps import Restorer
from functions.domain.etcd import quorum
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.restore import (
    AUTOMATIC_WAIT,
    REPLACED_WITHIN,
    Evidence,
    NoRemedy,
    Obstacle,
    Restore,
    Stage,
)
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.restrictions import NEEDED_TO_NOTICE
from functions.domain.objects.resources import LAUNCH_PROCESS, Group, InstanceState, Transition
from functions.domain.policy.policy import Policy, RestoreMode
from functions.reconcile.cluster_snapshot import suspension_key
from functions.reconcile.execute import PassResult
from functions.reconcile.observe import read_restrictions
from functions.reconcile.plan import LATER, SOON
from functions.reconcile.steps.cases import report_termination

_API_ANSWERS_WITHIN_S = 1.0
# After this time in one stage, a pass every few seconds is no longer worth its commands.
_QUICK_FOR = timedelta(minutes=3)
_OF_BOOTING_MACHINES = (Obstacle.UNKNOWN, Obstacle.SILENT, Obstacle.NO_HOST)


def continue_restore(restorer: Restorer) -> PassResult:
    """Make the next moves of a restore that holds machines."""
    failure = read_or_unknown(restorer.advance)
    return _announced(restorer, failure.reason if failure else "")


def recover_if_lost(probe: ControlPlaneProbe, restorer: Restorer) -> PassResult | None:
    """Return None if the usual pass may go on, because the quorum is not lost."""
    evidence = _evidence_of_loss(probe, restorer)
    if evidence is None:
        _close_with_quorum(restorer)
        return None
    ports, settings = restorer.ports, restorer.settings
    decision: Restore | NoRemedy
    if isinstance(evidence, Unknown):
        decision = NoRemedy(Obstacle.UNKNOWN, evidence.reason, "Regrow can read this")
    else:
        restorer.remember_loss(evidence.lost_since)
        # The report of the last restore comes before another one takes its place.
        if evidence.last and not evidence.last.is_open:
            read_or_unknown(restorer.announce)
        _resume_launches(evidence, restorer)
        _abandon_dead_launches(evidence, restorer)
        _report_terminations(evidence, restorer)
        request = ports.store.restore_request()
        evidence = replace(evidence, at=restorer.clock())
        decision = next_record(evidence, request, settings.policy, settings.snapshot_every)
        if isinstance(decision, Restore) or decision.obstacle in _OF_BOOTING_MACHINES:
            _register_replacements(evidence, restorer)
    if isinstance(decision, Restore):
        decision = restorer.save(decision)
    alert_quorum_lost(probe.etcd, evidence, decision, ports, settings, now=restorer.clock())
    if isinstance(decision, NoRemedy) or isinstance(evidence, Unknown):
        reason = decision.reason if isinstance(decision, NoRemedy) else ""
        hurries = _may_begin_soon(evidence, decision, settings.policy)
        after = SOON if hurries else LATER
        return PassResult((), after, f"etcd has lost its quorum: {reason}", failed=not hurries)
    if decision.stage is Stage.STARTING_INSTANCES:
        return _announced(restorer, _start_instances(decision, evidence, restorer))
    if decision.holds_machines:
        # After a short wait, the restore may end in the pass that has opened it.
        read_or_unknown(restorer.announce)
    return continue_restore(restorer)


def _may_begin_soon(
    evidence: Evidence | Unknown, decision: Restore | NoRemedy, policy: Policy
) -> bool:
    """No event tells when a replacement has booted, so Regrow must not back off until then."""
    if isinstance(evidence, Unknown) or isinstance(decision, Restore):
        return False
    return (
        policy.restore_wait < AUTOMATIC_WAIT
        and decision.obstacle in _OF_BOOTING_MACHINES
        and evidence.at - evidence.lost_since < REPLACED_WITHIN
    )


def _evidence_of_loss(probe: ControlPlaneProbe, restorer: Restorer) -> Evidence | Unknown | None:
    """Return None if etcd or Kubernetes shows a quorum.

    A member that starts without a quorum serves no client. So silence may mean a loss too. So may
    the quorum of an etcd that a failed restore has left without an API server.
    """
    ports, settings = restorer.ports, restorer.settings
    read = partial(evidence_of, probe, restorer.stored, ports, settings, now=restorer.clock())
    if isinstance(probe.etcd, Etcd):
        if quorum.is_lost(probe.etcd):
            return read_or_unknown(read)
        if restorer.stored is None or restorer.stored.stage not in (Stage.FAILED, Stage.CANCELLED):
            return None
    if not probe.groups and not (settings.policy.is_protected and probe.fleet):
        return None
    pool = ports.thread_pool(1)
    # The API server reads a single object from etcd's quorum, even to say that there is none.
    api = pool.submit(read_or_unknown, partial(ports.kubernetes.node, "regrow"))
    pool.shutdown(wait=False)
    if wait([api], _API_ANSWERS_WITHIN_S).done and not isinstance(api.result(), Unknown):
        return None
    evidence = read_or_unknown(read)
    if isinstance(probe.etcd, Etcd) and (isinstance(evidence, Unknown) or evidence.has_quorum):
        return None
    if not api.done() and isinstance(evidence, Evidence) and _are_all_gone(evidence):
        return evidence
    return evidence if isinstance(api.result(), Unknown) else None


def _are_all_gone(evidence: Evidence) -> bool:
    """No API server is left then, so its timeout need not be awaited."""
    return evidence.is_majority_terminated and all(one.is_replacement for one in evidence.machines)


def _resume_launches(evidence: Evidence, restorer: Restorer) -> None:
    """End Regrow's own suspensions, also during a pause, because a snapshot needs a new machine.

    No launch is given up without a quorum, so the suspension has nothing to prevent. The sweep
    deletes its tags, because only that function has the right.
    """
    ports = restorer.ports

    def resume(group: Group) -> None:
        key = suspension_key(group.name)
        if group.launch_suspended_until or ports.store.flag_set_at(key, now=evidence.at):
            ports.autoscaling.resume_process(group.name, LAUNCH_PROCESS)
            ports.log.info("launch_resumed", group=group.name, reason="etcd has lost its quorum")

    for group in evidence.groups:
        is_suspended = LAUNCH_PROCESS in group.suspended_processes
        is_healed = restorer.settings.policy.heals(group, evidence.groups)
        if is_suspended and is_healed and (failure := read_or_unknown(partial(resume, group))):
            ports.log.info("resume_failed", group=group.name, reason=failure.reason)


def _abandon_dead_launches(evidence: Evidence, restorer: Restorer) -> None:
    """Let the group replace a terminated instance that its launch hook holds.

    Auto Scaling checks no health before an instance is in service, and a snapshot needs a machine.
    A pause does not stop this, because no machine is left to protect.
    """
    if not evidence.is_initialised or restorer.settings.policy.is_protected:
        return
    ports = restorer.ports
    abandon = partial(ports.autoscaling.complete_hooks, abandon=True)
    existing = {machine.id for machine in evidence.machines}
    for group in evidence.groups:
        for member in group.members:
            if member.waits_in_hook(Transition.LAUNCHING) and member.id not in existing:
                result = read_or_unknown(
                    partial(abandon, member.id, group.name, Transition.LAUNCHING)
                )
                error = result.reason if isinstance(result, Unknown) else None
                ports.log.info("dead_launch_abandoned", machine=member.id, error=error)


def _report_terminations(evidence: Evidence, restorer: Restorer) -> None:
    """A snapshot needs a new machine, and the group would notice the loss much later."""
    ports, settings = restorer.ports, restorer.settings
    if not evidence.is_initialised or settings.policy.is_protected or evidence.pause:
        return
    existing = {machine.id for machine in evidence.machines}
    gone = {
        member.id: group
        for group in evidence.groups
        for member in group.members
        if member.in_service and member.id not in existing
    }

    def report() -> None:
        listed = ports.ec2.listed(list(gone))
        restrictions = read_restrictions(evidence.groups, listed, ports, settings, now=evidence.at)
        for instance in listed:
            group = gone[instance.id]
            is_held = restrictions.on(group, instance.id, needs=NEEDED_TO_NOTICE)
            # The call ends a live instance too. So it is not enough that EC2 does not know one.
            if instance.state is InstanceState.TERMINATED and not is_held:
                report_termination(instance.id, group.name, ports)

    if gone and (failure := read_or_unknown(report)):
        ports.log.info("termination_not_reported", reason=failure.reason)


def _register_replacements(evidence: Evidence, restorer: Restorer) -> None:
    """Let the load balancer's 90 s pass while the machines boot, if one of them will restore.

    The start of its API server deregisters the others.
    """
    ports, policy = restorer.ports, restorer.settings.policy
    will_restore = policy.restore is RestoreMode.SNAPSHOT and not evidence.pause
    if not (will_restore and evidence.is_initialised and _are_all_gone(evidence)):
        return
    allowed = [one for one in evidence.machines if not one.refusal]
    running = {one.id for one in allowed if one.is_in(InstanceState.RUNNING)}
    if pending := [one.id for one in allowed if one.is_in(InstanceState.PENDING)]:
        # Booting machines answer late, so the evidence is seconds old.
        listed = read_or_unknown(partial(ports.ec2.listed, pending))
        if not isinstance(listed, Unknown):
            running |= {one.id for one in listed if one.state is InstanceState.RUNNING}
    if running:
        healed = [group for group in evidence.groups if policy.heals(group, evidence.groups)]
        register_for_restore(running, healed, ports, alone=False)


def _close_with_quorum(restorer: Restorer) -> None:
    restore = restorer.stored
    if restore and restore.is_open:
        if restore.stage is Stage.STARTING_INSTANCES:
            stage, text = Stage.DONE, "the quorum is back"
        else:
            stage, text = Stage.CANCELLED, "the quorum has returned by itself"
        restorer.ports.store.clear_flag(LOST_SINCE)
        restorer.save(restore.entering(stage, text, restorer.clock()))
    if failure := read_or_unknown(restorer.announce):
        restorer.ports.log.info("alert_failed", subject="restore", reason=failure.reason)


def _start_instances(restore: Restore, evidence: Evidence, restorer: Restorer) -> str:
    """Return the errors of EC2. A zone without capacity must not hold the other instances up."""
    ec2 = restorer.ports.ec2
    calls = [partial(ec2.stop_without_shutdown, one) for one in restore.remedy.broken_hosts]
    calls += [
        partial(ec2.start, machine.id)
        for machine in evidence.machines
        if machine.id in restore.remedy.machines and machine.is_in(InstanceState.STOPPED)
    ]
    results = [read_or_unknown(call) for call in calls]
    return "; ".join(result.reason for result in results if result)


def _announced(restorer: Restorer, error: str) -> PassResult:
    """Send the restore's alerts, and say when the next pass is due."""
    failure = read_or_unknown(partial(restorer.announce, error))
    restore = restorer.stored
    if error or failure or restore is None:
        reason = failure.reason if failure else error
        restorer.ports.log.info("restore_delayed", reason=reason)
        return PassResult((), LATER, f"the restore of etcd: {reason}", failed=True)
    now = restorer.clock()
    after = SOON if now - max(restore.stage_since, restore.begins_at) < _QUICK_FOR else LATER
    if restore.stage is Stage.WAITING and now < restore.begins_at:
        # Silent machines make a pass slow. The next one should have its evidence when it is due.
        left = restore.begins_at - now - (now - restorer.began_at)
        # A wait of LATER may last one and a half times as long; see `next_tick`.
        after = LATER if left > 2 * LATER else max(SOON, min(left, LATER - SOON))
    return PassResult((), after, f"the restore of etcd: {restore.waits_for or restore.stage.value}")
