"""Cordon a leaving machine straight from its event, before its pass has come through the queue.

The queue cannot keep a pass away from the machine meanwhile. So this is no pass. It changes one
thing, and only if the Node is still exactly as it was read. Its pass follows and does the rest, or
everything.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from functions.domain.machine.assess import VerdictKind
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Node
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.decision import Decision, decide
from functions.reconcile.execute import CompletedStep, PassResult
from functions.reconcile.pass_record import record_pass
from functions.reconcile.plan import Cordon, Heartbeat
from functions.reconcile.ports import Ports
from functions.reconcile.steps.drain import alert_drain_started
from functions.settings import Settings


def cordon_early(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    decision = decide(request, ports, settings, now=clock())
    node, step = decision.facts.node, _first_cordon(decision)
    # A pass may be at work on a Node that has Regrow's marks.
    if step is None or not isinstance(node, Node) or node.has_regrow_marks:
        return
    try:
        ports.kubernetes.cordon(node, step.notice, drains=True, at=clock())
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("early_cordon_failed", machine=request.instance, reason=str(error))
        return
    now = clock()
    ports.log.info("step", step=step.NAME, reason=step.reason)
    alert_drain_started(step, decision.facts, ports, settings, at=now)
    outcome = PassResult(
        (CompletedStep(step, now),), reason="its Node is cordoned, so the drain begins"
    )
    record_pass(request, decision, outcome, ports, now=now)


def _first_cordon(decision: Decision) -> Cordon | None:
    """Return the cordon with which a pass would now begin the drain of a leaving worker."""
    verdict = decision.verdict
    if not decision.may_act or verdict.kind is not VerdictKind.LEAVING or verdict.is_control_plane:
        return None
    changes = (step for step in decision.plan.steps if not isinstance(step, Heartbeat))
    first = next(changes, None)
    return first if isinstance(first, Cordon) and first.starts_drain else None
