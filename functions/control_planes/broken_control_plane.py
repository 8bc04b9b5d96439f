"""Announce the replacement of a broken control plane, and plan it when its time has come.

The wait begins with the table's record of the alert. A problem that forbids the replacement deletes
that record. A second record then says that the operator knows, so the next wait needs no alert.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes import broken_rules as broken
from functions.domain.alerts.alert_texts import DAY
from functions.domain.alerts.messages import MUST_LAST, Finding
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.planned_reboots import PLANNED_WORK_ENDS_WITHIN
from functions.domain.objects.resources import Group, InstanceId, InstanceState
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import (
    MEMBER_DOWN,
    RepairPolicy,
    RepairRecord,
    Symptom,
    repair_policy_of,
)
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.execute import PassResult
from functions.reconcile.notify import notify_of
from functions.reconcile.plan import (
    LATER,
    SOON,
    BlockedByEtcd,
    Plan,
    ReplaceInstance,
    Requeue,
    TakeSnapshot,
)
from functions.reconcile.ports import Ports

_CHECK_EVERY = timedelta(minutes=2)
_SNAPSHOT_AT_MOST = timedelta(minutes=5)


@dataclass(frozen=True)
class BrokenMachine:
    """A control plane that the settings let Regrow replace.

    `due_at` moves on until the alert is sent, and while status checks that matter are unknown.
    `earlier` is a machine whose replacement within the last 24 hours forbids this one.
    """

    instance: InstanceId
    group: Group
    is_announced: bool
    due_at: datetime
    wait: timedelta
    earlier: InstanceId | None

    def is_due(self, now: datetime) -> bool:
        return self.is_announced and self.earlier is None and self.due_at <= now

    @property
    def finding(self) -> Finding:
        if self.earlier:
            message = broken.second_failure(self.instance, self.group.name, self.earlier)
        else:
            message = broken.announcement(self.instance, self.group.name, self.due_at, self.wait)
        return Finding(message, (self.instance,), MUST_LAST)


def read_broken(
    cluster: ClusterSnapshot, state: ControlPlaneState, ports: Ports, policy: Policy
) -> BrokenMachine | None:
    """This changes nothing. It asks the table and EC2 only if a machine is broken."""
    wait = policy.replaces_broken_after
    running = [one.id for one in cluster.instances.values() if one.state is InstanceState.RUNNING]
    machine = broken.broken_control_plane(state, running)
    if wait is None or machine is None or cluster.is_in_impaired_zone(machine):
        return None
    group = next(group for group in cluster.groups if group.member(machine))
    may_replace = _may_replace(machine, repair_policy_of(group, policy.repair), ports)
    if may_replace is False:
        return None
    key = broken.announcement_key(machine)
    sent_at = read_or_unknown(lambda: ports.store.flag_set_at(key, now=state.at))
    since = sent_at if isinstance(sent_at, datetime) else state.at
    due_at, node = since + wait, cluster.nodes.get(machine)
    if node and node.was_cordoned_by_others_before(state.at):
        due_at = max(due_at, since + PLANNED_WORK_ENDS_WITHIN)
    if isinstance(may_replace, Unknown):
        if not isinstance(sent_at, datetime):
            return None
        due_at = max(due_at, state.at + _CHECK_EVERY)
    earlier = broken.replaced_within_a_day(cluster.repair_records.values(), machine, state.at)
    return BrokenMachine(machine, group, isinstance(sent_at, datetime), due_at, wait, earlier)


def _may_replace(machine: InstanceId, repair: RepairPolicy, ports: Ports) -> bool | Unknown:
    if not repair.replaces(Symptom.SILENT):
        return False
    if repair.replaces(Symptom.IMPAIRED):
        return True
    failed = read_or_unknown(lambda: ports.ec2.failed_status_checks((machine,)))
    if isinstance(failed, Unknown):
        return failed
    return not any(one.blames_machine for one in failed.get(machine, ()))


def announce(
    machine: BrokenMachine | None, state: ControlPlaneState, ports: Ports, policy: Policy
) -> PassResult:
    """Send the alert once the failure has lasted, and say when to check again.

    If a member has answered again, its next failure gets a new alert and a new wait.
    """
    if policy.replaces_broken_after is None:
        return PassResult(())
    now = state.at
    for instance, member in state.member_by_instance.items():
        # If the table fails, the next pass tries again.
        if member.responds:
            read_or_unknown(partial(_withdraw, instance, ports, now))
        elif machine is None:
            read_or_unknown(partial(_interrupt, instance, ports, now))
    if machine is None:
        return PassResult(())
    if machine.earlier or read_or_unknown(partial(_resume, machine.instance, ports, now)) is False:
        notify_of(ports, machine.finding, now=now)
    after = _CHECK_EVERY if machine.is_announced or machine.earlier else MUST_LAST
    if now < machine.due_at:
        after = min(after, max(SOON, machine.due_at - now))
    return PassResult((), after, f"Regrow checks again whether {machine.instance} is broken")


def _withdraw(machine: InstanceId, ports: Ports, now: datetime) -> None:
    for key in (broken.announcement_key(machine), broken.interruption_key(machine)):
        if ports.store.flag_set_at(key, now=now):
            ports.store.clear_flag(key)


def _interrupt(machine: InstanceId, ports: Ports, now: datetime) -> None:
    """End the wait, and remember its alert until that may be repeated."""
    store, key = ports.store, broken.announcement_key(machine)
    if sent_at := store.flag_set_at(key, now=now):
        store.clear_flag(key)
        store.acquire_once(broken.interruption_key(machine), now=sent_at, within=DAY)


def _resume(machine: InstanceId, ports: Ports, now: datetime) -> bool:
    """Begin an interrupted wait again, when a new alert would. Return whether there is one."""
    store = ports.store
    if not store.flag_set_at(broken.interruption_key(machine), now=now):
        return False
    store.acquire_once(broken.announcement_key(machine), now=now + MUST_LAST, within=DAY)
    return True


def plan_replacement(
    machine: BrokenMachine, state: ControlPlaneState, blocker: str | None, policy: Policy
) -> Plan:
    """Take a snapshot on another machine, and replace this one in a later pass. Pure.

    `blocker` says why etcd or the API cannot do without the machine now. With frequent snapshots,
    the replacement waits for none.
    """
    instance = machine.instance
    if blocker:
        text = f"{instance} is broken, but cannot be replaced now: {blocker}"
        return Plan((BlockedByEtcd(instance, text),))
    snapshot_at = state.snapshot_at
    is_saved = isinstance(snapshot_at, datetime) and state.at - snapshot_at <= _SNAPSHOT_AT_MOST
    if not is_saved and not policy.frequent_snapshot_every:
        executor = min(state.member_by_instance.keys() - {instance})
        reason = f"{instance} will be replaced"
        snapshot = TakeSnapshot(executor, reason, overdue=True, wait_for_result=True)
        return Plan((snapshot, Requeue(LATER, f"{instance} is replaced after a snapshot")))
    record = RepairRecord(instance, machine.group.name, state.at, condition=MEMBER_DOWN)
    replacement = ReplaceInstance(record, "its etcd member does not answer")
    return Plan((replacement, Requeue(LATER, "the repair step replace has no result yet")))
