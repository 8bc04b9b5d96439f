"""Make the events that `kubectl describe node` shows. Pure.

They help an operator who checks the Node first. Each step that changes something has one event, and
so has each refusal that causes an alert. That is about four events for each case.
"""

from __future__ import annotations

from collections.abc import Iterable

from functions.domain.alert_texts import sentence
from functions.domain.alerts import NodeEvent
from functions.domain.assess import VerdictKind
from functions.domain.resources import Transition
from functions.reconcile.guards import Refusal
from functions.reconcile.plan import (
    AlertDrainTimedOut,
    AlertUnrepairable,
    CompleteLifecycleAction,
    Cordon,
    RebootInstance,
    RemoveMarks,
    ReplaceInstance,
    RestartService,
    Step,
    TaintOutOfService,
)


def events_of(steps: Iterable[Step], kind: VerdictKind) -> tuple[NodeEvent, ...]:
    """Return the events for the steps that a pass has completed, in the same order.

    `kind` is the verdict about the machine. Some steps have no event.
    """
    steps = tuple(steps)
    timed_out = any(isinstance(step, AlertDrainTimedOut) for step in steps)
    drained = kind is VerdictKind.LEAVING and not timed_out
    events = (_event_of(step, drained=drained) for step in steps)
    return tuple(event for event in events if event)


def refused(refusal: Refusal) -> NodeEvent:
    """Return the warning that says why a plan waits, and when it continues."""
    condition = refusal.continues_when or "you act"
    continues = sentence(f"It continues when {condition}").rstrip()
    return NodeEvent("Refused", f"{refusal.reason}. {continues}", is_warning=True)


def _event_of(step: Step, *, drained: bool) -> NodeEvent | None:
    """Return the event for one step, or None if the step has none.

    `drained` means that the machine leaves and its drain has not timed out.
    """
    match step:
        case Cordon():
            return NodeEvent("Draining" if step.starts_drain else "Cordoned", step.reason)
        case TaintOutOfService():
            return NodeEvent("Fenced", step.reason, is_warning=True)
        case RemoveMarks():
            return NodeEvent("Restored", step.reason)
        case CompleteLifecycleAction(transition=Transition.TERMINATING) if drained:
            return NodeEvent("Drained", step.reason)
        case AlertDrainTimedOut():
            return NodeEvent("NotDrained", step.reason, is_warning=True)
        case RestartService():
            return NodeEvent("RestartTried", f"{step.service}: {step.reason}", is_warning=True)
        case RebootInstance():
            return NodeEvent("Rebooted", step.reason, is_warning=True)
        case ReplaceInstance():
            return NodeEvent("Replaced", step.reason, is_warning=True)
        case AlertUnrepairable():
            return NodeEvent("NotRepaired", step.reason, is_warning=True)
    return None
