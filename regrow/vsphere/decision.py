"""Decide what a Node on vSphere needs, from its facts and the time. Pure.

A decision does not depend on the mode. It names the mode that its action needs.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.machine.pause_settings import annotation_setting
from functions.domain.machine.planned_reboots import PLANNED_WORK_ENDS_WITHIN, is_in_maintenance
from functions.domain.objects.leases import CHECK_EVERY
from functions.domain.objects.resources import FENCED_ANNOTATION, Node
from functions.domain.policy.repair_policy import FORGET_ATTEMPTS_AFTER, RepairAction, RepairPolicy
from regrow.vsphere.facts import (
    VCENTER_UNREADABLE,
    EventKind,
    Facts,
    Mode,
    NoVm,
    Power,
    Vm,
    VmEvent,
)
from regrow.vsphere.record import RECORD_ANNOTATION, Attempt, Outcome, Record, Repair, record_of

OFF_FOR = timedelta(minutes=1)
SILENT_FOR = RepairPolicy().silent_after
BOOTS_WITHIN = next(
    step.timeout for step in RepairPolicy().silent if step.action is RepairAction.REBOOT
)
# By then, the copy that wrote an attempt has made its call, and vCenter has stored the event.
EVENT_SHOWS_WITHIN = timedelta(minutes=2)
MAX_TRIES = 3
_CLOCKS_AGREE_WITHIN = timedelta(minutes=5)
# A stopped process forgets no record. One that is so much older than the failure is not about it.
_OTHER_FAILURE_AFTER = timedelta(hours=1)
_WAIT_AFTER = {
    Outcome.ACCEPTED: BOOTS_WITHIN,
    Outcome.UNKNOWN: EVENT_SHOWS_WITHIN,
    # A guest that reboots by itself causes no event, and runs no VMware Tools meanwhile.
    Outcome.NO_TOOLS: BOOTS_WITHIN - SILENT_FOR,
}
_EVENT_OF = {
    Repair.POWER_ON: EventKind.POWERED_ON,
    Repair.REBOOT_GUEST: EventKind.REBOOT_REQUESTED,
    Repair.RESET: EventKind.RESET,
}
HEALTHY, WAITING = "Healthy", "Waiting"


class Change(Enum):
    """A change of the Node alone."""

    TAINT = "taint"
    UNTAINT = "untaint"
    FORGET = "forget"


@dataclass(frozen=True)
class Decision:
    """The state of a Node in one word, the reason in sentences, and the action that is due.

    `until` is the end of a wait. A Repair comes with the `record` to write before it.
    """

    state: str
    reason: str
    action: Change | Repair | None = None
    until: datetime | None = None
    record: Record | None = None

    @property
    def needs(self) -> Mode:
        if isinstance(self.action, Repair):
            return Mode.REPAIR
        return Mode.HEAL if self.action else Mode.REPORT


def decide(facts: Facts, at: datetime) -> Decision:
    """Return what the Node needs now. A pause of the Node stops every action."""
    if facts.kubelet.silent_for is None:
        decision = _for_answering(facts, at)
    else:
        decision = _for_silent(facts, facts.kubelet.silent_for, at)
    if decision.action and (pause := _pause(facts.node, at)):
        return Decision("Paused", f"{decision.reason} {pause}.")
    return decision


def _pause(node: Node, at: datetime) -> str:
    """Return why the Node is paused. An invalid value pauses too, as there is no other pause."""
    setting = annotation_setting(node.name, node, at)
    if setting and setting.error:
        return f"{node.name} is paused by its invalid {setting.source}: {setting.error}"
    return str(setting.pause) if setting and setting.pause and at < setting.pause.until else ""


def _for_answering(facts: Facts, at: datetime) -> Decision:
    node, vm, alive_for = facts.node, facts.vm, facts.kubelet.alive_for
    if facts.kubelet.renewed_at is None:
        return Decision("NoLease", "It has no Lease, so Regrow cannot tell whether it is alive.")
    if alive_for is None:
        return Decision(WAITING, "Regrow has not seen its Lease change yet.")
    if isinstance(vm, Vm) and not vm.unreachable and vm.power is not Power.ON:
        lasts = at - (facts.unchanged_since or at) >= OFF_FOR
        reason = f"Its kubelet answers, but the VM with its UUID, {vm.name}, is not on."
        return Decision("VmAmbiguous" if lasts else WAITING, reason)
    # This does not wait for Ready, because the taint may keep the network plugin's pod away.
    if FENCED_ANNOTATION in node.annotations:
        return Decision("Back", "Its kubelet answers again.", Change.UNTAINT)
    if RECORD_ANNOTATION in node.annotations and alive_for >= FORGET_ATTEMPTS_AFTER:
        return Decision(HEALTHY, "Its kubelet answers.", Change.FORGET)
    if isinstance(vm, NoVm) and vm.state != VCENTER_UNREADABLE:
        return Decision(vm.state, vm.reason)
    if isinstance(vm, Vm) and vm.unreachable:
        return Decision("VmUnreachable", f"Its kubelet answers, but {vm.unreachable}.")
    if not node.ready:
        state = "NodeNotReady" if at - _failed_at(node, at) >= SILENT_FOR else WAITING
        return Decision(state, "Its kubelet answers, but the Node is not Ready.")
    return Decision(HEALTHY, "Its kubelet answers.")


def _for_silent(facts: Facts, silent_for: timedelta, at: datetime) -> Decision:
    vm = facts.vm
    if isinstance(vm, NoVm):
        return Decision(vm.state, f"Its kubelet is silent. {vm.reason}")
    if vm.unreachable:
        return Decision(
            "VmUnreachable",
            f"Its kubelet is silent, and {vm.unreachable}. The VM may still run, or vSphere HA may "
            "restart it, so Regrow changes nothing.",
        )
    if vm.power is Power.SUSPENDED:
        return Decision("VmSuspended", f"Its VM {vm.name} is suspended. Resume it or power it off.")
    is_off = vm.power is Power.OFF
    seen = f"Its VM {vm.name} is {'off' if is_off else 'on, but its kubelet is silent'}."
    if facts.is_control_plane:
        decision = Decision("ControlPlaneDown", "Regrow only reports control planes.")
    elif breaker := _breaker(facts, is_off=is_off):
        decision = Decision("CircuitBreakerOpen", f"Regrow changes nothing: {breaker}.")
    elif vm.busy:
        decision = Decision("VmBusy", f"Regrow waits, because {vm.busy}.")
    elif is_off:
        decision = _for_off(facts, vm, silent_for, at)
    else:
        decision = _for_hung(facts, silent_for, at)
    return replace(decision, reason=f"{seen} {decision.reason}".rstrip())


def _breaker(facts: Facts, *, is_off: bool) -> str:
    """Return the reason of an open breaker. For a VM that is off, only the cluster's counts."""
    return next((one.reason for one in facts.breakers if one.scope == "cluster" or not is_off), "")


def _for_off(facts: Facts, vm: Vm, silent_for: timedelta, at: datetime) -> Decision:
    node, stop = facts.node, _since_last_boot(facts.events or ())
    event_at = next((one.at for one in reversed(stop) if one.kind is EventKind.POWERED_OFF), at)
    seen_at = facts.unchanged_since or at
    if (facts.kubelet.renewed_at or at) > min(event_at, seen_at) + _CLOCKS_AGREE_WITHIN:
        return Decision(
            "VmAmbiguous",
            "Its Lease was renewed after that, so the Node may run on another VM, or have a wrong "
            "clock.",
        )
    # The event's time may come from the host's clock. The VM was on while its kubelet answered.
    due = min(seen_at, max(event_at, at - silent_for - CHECK_EVERY)) + OFF_FOR
    if at < due:
        return _wait("It may be in a restart", due)
    if not node.out_of_service and (facts.saw_change or event_at < at):
        return Decision("VmOff", "", Change.TAINT)
    if facts.events is None:
        return _without_events(facts)
    if not node.out_of_service:
        return Decision("VmAmbiguous", "No event says since when, so it may be an old copy.")
    if FENCED_ANNOTATION not in node.annotations or node.unschedulable or node.deleted_at:
        by_others = "Someone has cordoned, tainted or deleted the Node, so it stays off."
        return Decision("VmLeftOff", by_others)
    if why := _why_it_stays_off(vm, stop):
        return Decision("VmLeftOff", f"{why}, so it stays off.")
    if node.has_volumes_attached:
        return Decision("VolumesAttached", "It stays off until its volumes are detached.")
    return _next_repair(facts, (Repair.POWER_ON,), at, due)


def _since_last_boot(events: Sequence[VmEvent]) -> Sequence[VmEvent]:
    boots = [index for index, one in enumerate(events) if one.kind is EventKind.POWERED_ON]
    return events[max(boots, default=-1) + 1 :]


def _why_it_stays_off(vm: Vm, events: Sequence[VmEvent]) -> str:
    kinds = (EventKind.POWERED_OFF, EventKind.SHUTDOWN_REQUESTED)
    stops = [one for one in events if one.kind in kinds]
    for one in reversed(stops):
        if one.user or one.kind is EventKind.SHUTDOWN_REQUESTED:
            return f"{one.user or 'Someone'} has turned it off"
    if vm.was_shut_down:
        return "Someone has shut it down"
    has_crashed = stops and vm.was_shut_down is False
    return "" if has_crashed else "vCenter does not say why"


def _for_hung(facts: Facts, silent_for: timedelta, at: datetime) -> Decision:
    node, due = facts.node, at - silent_for + SILENT_FOR
    if facts.unchanged_since:
        due = max(due, facts.unchanged_since + (BOOTS_WITHIN if facts.saw_change else SILENT_FOR))
    if at < due:
        return _wait("It may recover", due)
    if node.ready:
        return Decision("KubeletSilent", "Kubernetes still calls the Node Ready, so Regrow waits.")
    planned_until = _failed_at(node, at) + PLANNED_WORK_ENDS_WITHIN
    if (node.unschedulable or is_in_maintenance(node)) and at < planned_until:
        planned = _wait("The Node is cordoned or in maintenance", planned_until)
        return replace(planned, state="NodeInMaintenance")
    if facts.events is None:
        return _without_events(facts)
    # Any of these events may begin a boot, whether a person, vSphere HA or Regrow caused it.
    due = max([due, *(one.at + BOOTS_WITHIN for one in facts.events)])
    return _next_repair(facts, (Repair.REBOOT_GUEST, Repair.RESET), at, due)


def _next_repair(facts: Facts, steps: Sequence[Repair], at: datetime, due: datetime) -> Decision:
    """Return the first step that is not done, once the boot after the earlier ones has had time."""
    record, events = record_of(facts.node), facts.events or ()
    if record is None:
        return Decision("RecordInvalid", f"Delete its invalid annotation {RECORD_ANNOTATION}.")
    if all(one.at + _OTHER_FAILURE_AFTER < _failed_at(facts.node, at) for one in record.values()):
        record = {}
    left = [step for step in steps if not _is_over(step, record.get(step), events)]
    if steps[0] is not Repair.POWER_ON:
        due = max([due, *(one.at + _WAIT_AFTER[one.outcome] for one in record.values())])
    elif (last := record.get(Repair.POWER_ON)) and last.outcome is Outcome.UNKNOWN:
        due = max(due, last.at + EVENT_SHOWS_WITHIN)
    if at < due:
        return _wait("It may be booting", due)
    if not left:
        tried = ", ".join(step.value for step in record)
        return Decision("RepairExhausted", f"Regrow has tried {tried}. Repair it by hand.")
    step, earlier = left[0], record.get(left[0])
    newest = max((one.key for one in events), default=0)
    attempt = Attempt(at, newest, earlier.tries + 1 if earlier else 1)
    state = "VmOff" if step is Repair.POWER_ON else "KubeletSilent"
    return Decision(state, "", step, record={**record, step: attempt})


def _is_over(step: Repair, attempt: Attempt | None, events: Sequence[VmEvent]) -> bool:
    if attempt is None:
        return False
    has_event = any(one.kind is _EVENT_OF[step] and one.key > attempt.after_event for one in events)
    return attempt.outcome is not Outcome.UNKNOWN or has_event or attempt.tries >= MAX_TRIES


def _wait(because: str, until: datetime) -> Decision:
    return Decision(WAITING, f"{because}, so Regrow waits until {until:%T} UTC.", until=until)


def _without_events(facts: Facts) -> Decision:
    if facts.events_error:
        return Decision("EventsUnreadable", f"Regrow does not restart it. {facts.events_error}")
    return Decision(WAITING, "Regrow reads the VM's events in one of the next rounds.")


def _failed_at(node: Node, at: datetime) -> datetime:
    """Return when the condition Ready last changed."""
    return (node.readiness and node.readiness.since) or node.created_at or at
