"""Decide whether Regrow replaces a running control plane whose etcd member does not answer. Pure.

EC2 finds nothing wrong with such a machine, so its data may be intact. Regrow therefore announces
the replacement, and replaces the machine only while etcd has everything else that it needs.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import datetime, timedelta

from functions.domain.alerts.messages import AlertAttributes, AlertKind, AlertMessage
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import MEMBER_DOWN, RepairAction, RepairRecord

_DAY = timedelta(days=1)


def broken_control_plane(
    state: ControlPlaneState, running: Collection[InstanceId]
) -> InstanceId | None:
    """Return the running machine whose member is the only unhealthy one, None if there is none.

    An alarm such as NOSPACE concerns the whole cluster, so no machine counts as broken then. Nor
    does one of two voters: without it, etcd has no quorum.
    """
    etcd = state.etcd
    if not isinstance(etcd, Etcd) or state.unknown_reason or not etcd.linearizable:
        return None
    if etcd.stray_alarms or any(member.alarms for member in etcd.members):
        return None
    silent = [member for member in etcd.members if not member.responds]
    for machine, member in state.member_by_instance.items():
        if [member] == silent and machine in state.joined and machine in running:
            return machine
    return None


def replaced_within_a_day(
    records: Collection[RepairRecord], besides: InstanceId, now: datetime
) -> InstanceId | None:
    """Return another machine that Regrow has replaced for this reason in the last 24 hours."""
    for record in records:
        if record.condition == MEMBER_DOWN and record.instance != besides:
            for attempt in record.attempts:
                if attempt.action is RepairAction.REPLACE and now - attempt.at < _DAY:
                    return record.instance
    return None


def announcement_key(machine: InstanceId) -> str:
    return f"control-plane-broken#{machine}"


def interruption_key(machine: InstanceId) -> str:
    return f"control-plane-broken-interrupted#{machine}"


def announcement(
    machine: InstanceId, group: str, due_at: datetime, wait: timedelta
) -> AlertMessage:
    pause = command_line("regrow", "pause", machine, "--for", "1d", "--reason", "repair")
    text = (
        f"The etcd member of {machine} does not answer, although its instance runs. All other "
        f"members are healthy. If it still does not answer at {due_at:%T} UTC, Regrow replaces "
        "the machine, unless another problem forbids that, such as a second silent member, or a "
        "failed status check for which the group replaces no machine. When that problem ends, "
        f"Regrow waits {duration_text(wait)} again, without another alert.\n"
        f"To keep the machine, run: {pause}"
    )
    subject = f"Regrow plans to replace the control plane {machine}"
    about = AlertAttributes(AlertKind.WARNING, machine, group)
    return AlertMessage(announcement_key(machine), subject, text, _DAY, about)


def second_failure(machine: InstanceId, group: str, earlier: InstanceId) -> AlertMessage:
    text = (
        f"The etcd member of {machine} does not answer, although its instance runs. Regrow has "
        f"replaced {earlier} for the same reason within 24 hours. It keeps this machine until "
        "these are over, because both failures may have one cause.\n"
        "To find the cause: regrow runbook etcd"
    )
    subject = f"A second control plane is broken: {machine}"
    about = AlertAttributes(AlertKind.REFUSED, machine, group)
    return AlertMessage(f"control-plane-broken-again#{machine}", subject, text, _DAY, about)
