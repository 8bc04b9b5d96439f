"""Find the steps that fail, for `regrow status` and `regrow explain`.

Only a call shows that a step fails, so this reads what the passes have written to the history.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import partial

from functions.admin.answers.machine import FailingStep
from functions.admin.explain import Overview
from functions.control_planes.plans.control_plane import plan_snapshot
from functions.domain.incidents.incidents import step_names, time_of
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.history import Entry, FailedCall
from functions.domain.objects.printable import command_line
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import FailureKind
from functions.reconcile.decision import Decision, decide
from functions.reconcile.execute import READING
from functions.reconcile.pass_record import FAILURE_HINTS
from functions.reconcile.plan import RecordRebalanceNotice
from functions.reconcile.ports import Ports
from functions.settings import Settings

# Each takes one query, and at most one full reading of the machine. Most failures have one cause.
MAX_MACHINES_READ = 10
# While a failure lasts, a pass writes it again every hour.
_OVER_AFTER = timedelta(minutes=70)
# If Regrow does not try a step again, nothing shows that its cause is gone.
_SHOWN_FOR = timedelta(minutes=10)


def failing_steps(
    overview: Overview, ports: Ports, settings: Settings, *, now: datetime
) -> list[FailingStep]:
    """Return the failures of the first machines that have work, dead ones first."""
    hinted = {
        entry["machine"]
        for entry in _history(FAILURE_HINTS, ports)
        if _age(entry, now) <= _SHOWN_FOR
    }
    busy = [one for one in overview.decisions if _has_work(one) or one.facts.instance_id in hinted]
    busy.sort(key=lambda one: (bool(one.refusal), one.verdict.kind is not VerdictKind.DEAD))
    failures = []
    for decision in busy[:MAX_MACHINES_READ]:
        machine = decision.facts.instance_id
        found = _failures(machine, _history(machine, ports), settings, now)
        current = [one for one in found if _is_current(one, decision)]
        failures += current if current == found else _with_hidden(found, decision, ports, settings)
    state = overview.control_plane
    if state and (state.orphan_members or plan_snapshot(state, settings.snapshot_every).steps):
        failures += _failures(None, _history(ALL_CONTROL_PLANES, ports), settings, now)
    return failures


def failing_steps_of(
    decision: Decision, history: Sequence[Entry], settings: Settings
) -> list[FailingStep]:
    """Return the failures of a machine that was read in full."""
    facts = decision.facts
    found = _failures(facts.instance_id, history, settings, facts.observed_at)
    return [one for one in found if _is_current(one, decision)]


def remedy(kind: FailureKind, settings: Settings) -> str | None:
    """Return the command that helps if AWS or Kubernetes denies a call, and None otherwise."""
    if kind in (FailureKind.KEY_UNUSABLE, FailureKind.CREDENTIALS_REFUSED):
        return command_line("regrow", "runbook", "credentials")
    if kind not in (FailureKind.AWS_DENIES, FailureKind.KUBERNETES_DENIES):
        return None
    verb = "install" if settings.api_server else "deploy"
    return command_line("regrow", verb, "--cluster", settings.cluster)


def _has_work(decision: Decision) -> bool:
    is_unhealthy = decision.verdict.kind is VerdictKind.UNHEALTHY
    return bool(decision.plan.steps or decision.facts.case or is_unhealthy)


def _with_hidden(
    found: list[FailingStep], decision: Decision, ports: Ports, settings: Settings
) -> list[FailingStep]:
    """Return the current failures, also of steps that an overview lacks, as it reads no pods."""
    facts = decision.facts
    if decision.verdict.is_control_plane:
        # To read it in full would need etcd again, so the history decides.
        return [
            one
            for one in found
            if _is_current(one, decision) or not (decision.refusal or one["went_on"])
        ]
    request = ReconcileRequest(facts.instance_id, "you asked", notice=facts.announced)
    in_full = decide(request, ports, settings, now=facts.observed_at)
    return [one for one in found if _is_current(one, decision) or _is_current(one, in_full)]


def _history(machine: InstanceId, ports: Ports) -> Sequence[Entry]:
    history = read_or_unknown(partial(ports.store.history, machine))
    return () if isinstance(history, Unknown) else history


def _failures(
    machine: InstanceId | None,
    history: Sequence[Entry],
    settings: Settings,
    now: datetime,
) -> list[FailingStep]:
    """Return the last failure of each step, unless the step has succeeded since.

    A failure that ends its pass counts only in the last entry. `machine` is None for etcd.
    """

    def failure(entry: Entry, one: FailedCall, *, went_on: bool) -> FailingStep:
        return {
            "machine": machine,
            "step": one["step"],
            "cause": one["cause"],
            "at": entry["at"],
            "command": remedy(FailureKind(one["kind"]), settings),
            "went_on": went_on,
        }

    by_step: dict[str, FailingStep] = {}
    for entry in history:
        for name in step_names(entry):
            by_step.pop(name, None)
        for one in entry.get("failed_steps", ()):
            by_step[one["step"]] = failure(entry, one, went_on=True)
    if history and (fatal := history[-1].get("failure")):
        # Only the queue has a recommendation, and Regrow drops it after a few attempts.
        last = failure(history[-1], fatal, went_on=fatal["step"] == RecordRebalanceNotice.NAME)
        # The passes have other permissions than the function that answers here.
        if fatal["step"] != READING or last["command"]:
            by_step[fatal["step"]] = last
    return [one for one in by_step.values() if _age(one, now) <= _OVER_AFTER]


def _age(entry: Entry | FailingStep, now: datetime) -> timedelta:
    return now - time_of(entry)


def _is_current(failure: FailingStep, decision: Decision) -> bool:
    """Return whether the step is still due, or Regrow has lately gone on without it."""
    if failure["went_on"] and _age(failure, decision.facts.observed_at) <= _SHOWN_FOR:
        return True
    planned = {step.NAME for step in decision.plan.steps}
    return bool(planned) and not decision.refusal and failure["step"] in {READING, *planned}
