"""Find the lifecycle hooks of other tools that hold a machine.

Auto Scaling only says that an instance waits, not for which hook. It goes on when all hooks of
the transition have ended (Auto Scaling user guide, "How lifecycle hooks work"). So if Regrow has
completed its own hook and the instance still waits, another tool's hook holds it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import takewhile

from functions.admin.answers.machine import HookReport, OtherHooksReport
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.history import Entry
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import InstanceId, Transition
from functions.reconcile.decision import Decision
from functions.reconcile.plan import (
    CompleteHook,
    Heartbeat,
    WaitForTargets,
    WaitForVolumes,
)
from functions.reconcile.ports import Ports

# Each machine costs a call for its history.
_MAX_HISTORIES_READ = 100
_FOR_OWN_HOOK = (Heartbeat, WaitForTargets, WaitForVolumes, CompleteHook)


@dataclass(frozen=True)
class OtherHooks:
    """The hooks of other tools for which a machine may wait.

    `alone` means that no hook of Regrow holds the machine.
    """

    hooks: tuple[LifecycleHook, ...]
    alone: bool


def read_other_hooks(
    decisions: Iterable[Decision], ports: Ports
) -> Mapping[InstanceId, OtherHooks]:
    """Return an entry for each machine that waits for a hook, if its group has one of another tool.

    If no machine waits, this makes no call. A machine whose hooks cannot be read has no entry.
    """
    own_hooks = cache(lambda group: ports.autoscaling.own_hooks(group))
    other_hooks = cache(lambda group: read_or_unknown(lambda: ports.autoscaling.other_hooks(group)))
    found: dict[InstanceId, OtherHooks] = {}

    def read(decision: Decision, group: str) -> OtherHooks | None:
        waits = decision.verdict.waits_in_hook
        listed = other_hooks(group)
        if isinstance(listed, Unknown):
            return None
        if not (hooks := tuple(one for one in listed if waits(one.transition))):
            return None
        if not any(waits(one.transition) for one in own_hooks(group)):
            return OtherHooks(hooks, alone=True)
        is_read = len(found) < _MAX_HISTORIES_READ
        history = ports.store.history(decision.facts.instance_id) if is_read else ()
        return OtherHooks(hooks, alone=_has_completed_own_hook(decision, history))

    for decision in decisions:
        group, member = decision.verdict.group, decision.verdict.member
        if group and member and member.waits_in_any_hook:
            others = read_or_unknown(partial(read, decision, group.name))
            if isinstance(others, OtherHooks):
                found[member.id] = others
    return found


def without_own_hook(decision: Decision, others: OtherHooks | None) -> Decision:
    """Leave out the steps for a hook that Regrow has completed. A pass repeats them in vain."""
    if others is None or not others.alone:
        return decision
    steps = tuple(step for step in decision.plan.steps if not isinstance(step, _FOR_OWN_HOOK))
    return replace(decision, plan=replace(decision.plan, steps=steps))


def other_hooks_report(others: OtherHooks | None) -> OtherHooksReport | None:
    if others is None:
        return None
    hooks: list[HookReport] = [
        {"name": one.name, "timeout_s": one.heartbeat_timeout_s} for one in others.hooks
    ]
    return {"hooks": hooks, "alone": others.alone}


def _has_completed_own_hook(decision: Decision, history: Sequence[Entry]) -> bool:
    """Return whether a pass has completed the hook in this wait, and not in an earlier one."""
    kinds = {decision.verdict.kind, VerdictKind.UNDECIDED}
    if decision.verdict.waits_in_hook(Transition.TERMINATING):
        kinds |= {VerdictKind.LEAVING, VerdictKind.DEAD}
    verdicts = {kind.value for kind in kinds}
    passes = takewhile(lambda entry: entry.get("verdict") in verdicts, reversed(history))
    steps = (step["step"] for entry in passes for step in entry.get("steps", ()))
    return CompleteHook.NAME in steps
