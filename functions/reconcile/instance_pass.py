"""Run a pass for one machine: observe, assess, plan, guard, act and record.

A dry run uses only `decide`, so it neither acts nor records.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain import alert_texts
from functions.domain.assess import Verdict, VerdictKind, assess
from functions.domain.facts import Facts, Phase, Unknown, read_or_unknown
from functions.domain.interruptions import effective_notice
from functions.domain.notice import Notice
from functions.domain.pause_settings import (
    ANNOTATION_PAUSE_KEPT,
    annotation_pause_key,
    is_paused_by_annotation,
)
from functions.domain.requests import ALL_CONTROL_PLANES, TICK, QueuedRequest, ReconcileRequest
from functions.domain.resources import Node, Role
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import read_cluster_health
from functions.reconcile.execute import PassResult, execute
from functions.reconcile.guards import NO_FREE_SLOT, Refusal, guard
from functions.reconcile.notify import (
    FAILING_FOR,
    RECURS_WITHIN,
    notify_if_lasting,
    notify_or_raise,
)
from functions.reconcile.observe import read_facts
from functions.reconcile.observing import is_trouble, record_observation
from functions.reconcile.plan import IMMEDIATELY, STEP_WORDS, CloseCase, Plan
from functions.reconcile.planner import make_plan, plan_heartbeats
from functions.reconcile.ports import Ports
from functions.settings import Settings

# After this many passes in a row without a result, the sweep takes over. It runs every minute.
MAX_ATTEMPTS = 6
_LONGEST_WAIT = timedelta(seconds=10)
ALERT_EVERY = timedelta(hours=1)
_WAIT_WRITTEN_EVERY = timedelta(hours=1)
# The clean-up of a dead machine normally goes on within this time.
_NORMAL_CLEANUP_WAIT = timedelta(seconds=10)
_SLOT_FREED = "place-freed"


@dataclass(frozen=True)
class Decision:
    """The decision of a pass about a machine, with the facts behind it.

    `plan` is what the verdict requires. It is carried out only if `refusal` is None.
    """

    facts: Facts
    verdict: Verdict
    plan: Plan
    refusal: Refusal | None

    @property
    def may_act(self) -> bool:
        """Return whether the machine has a verdict, and no guard refuses its plan."""
        return self.refusal is None and self.verdict.kind is not VerdictKind.UNDECIDED


def decide(
    request: ReconcileRequest, ports: Ports, settings: Settings, *, now: datetime
) -> Decision:
    """Decide what to do about a machine, without doing it.

    The state of the whole cluster is read only if the plan has a repair, because that is expensive.
    """
    read = read_facts(request.instance, settings.cluster, ports, now=now, notice=request.notice)
    facts = replace(read, notice=effective_notice(read, settings.policy))
    verdict = assess(facts, mode=settings.policy.mode)
    plan = make_plan(verdict, facts, settings.policy)
    if plan.repair_action:
        limits = settings.policy.limits
        health = read_or_unknown(
            lambda: read_cluster_health(ports, settings.cluster, verdict.group, limits, now=now)
        )
        facts = replace(facts, cluster_health=health)
    return apply_guards(facts, verdict, plan, settings)


def apply_guards(facts: Facts, verdict: Verdict, plan: Plan, settings: Settings) -> Decision:
    """Let the guards check the plan, and return the decision."""
    refusal = guard(
        plan, verdict, facts, max_in_flight=settings.max_in_flight, policy=settings.policy
    )
    return Decision(facts, verdict, plan, refusal)


def run_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> Decision:
    """Run one pass: read the machine and take its next steps.

    For a control plane, request a pass over all control planes instead of another pass for it
    alone.

    Raises RetryableError if not even the next pass can be ordered. The message then stays in the
    queue.
    """
    decision = decide(request, ports, settings, now=clock())
    outcome = carry_out(decision, ports, settings, clock)
    _free_slot_while_blocked(decision, outcome, ports, settings)
    if decision.verdict.is_control_plane:
        _request_control_plane_pass(request, ports, now=clock())
    else:
        _requeue(request, decision, outcome, ports, now=clock())
    record_pass(request, decision, outcome, ports, now=clock())
    return decision


def _request_control_plane_pass(request: ReconcileRequest, ports: Ports, *, now: datetime) -> None:
    """Order a pass over all control planes, with the machine's own request as its reason."""
    # AWS may send an event a moment before its API shows the change. So only a pass that begins
    # one tick later answers this request.
    due_at = now + TICK
    due_s = math.ceil(due_at.timestamp())
    reason = f"{request.instance}: {request.reason}"
    for_all = ReconcileRequest(ALL_CONTROL_PLANES, reason, due_s=due_s)
    deduplication_id = f"of-{request.instance}-{now.isoformat()}"
    ports.queues.enqueue_now(QueuedRequest(for_all, deduplication_id))


def carry_out(
    decision: Decision, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> PassResult:
    """Carry out the plan.

    If the plan is refused, only extend the lifecycle hooks, so that the wait does no harm. In a
    group that Regrow only observes, do nothing. A case from an earlier time is closed there.
    """
    facts = decision.facts
    refusal = decision.refusal
    if refusal is None:
        return execute(decision.plan, facts, ports, settings, clock)
    if refusal.observed:
        closing = (CloseCase(facts.instance_id, refusal.reason),) if facts.case else ()
        closed = execute(Plan(closing), facts, ports, settings, clock)
        return replace(closed, reason=refusal.reason)
    heartbeat_plan = plan_heartbeats(decision.verdict, facts)
    heartbeats = execute(heartbeat_plan, facts, ports, settings, clock)
    return PassResult(heartbeats.completed, refusal.requeue_after, f"refused: {refusal.reason}")


def _free_slot_while_blocked(
    decision: Decision, outcome: PassResult, ports: Ports, settings: Settings
) -> None:
    """Free the machine's slot if its clean-up cannot go on by itself.

    This happens after the detach deadline. For the next hour, other blocked machines free their
    slots much earlier, because they mostly wait for the same thing. Control planes are left out,
    because they have a slot of their own.
    """
    case = decision.facts.case
    now = decision.facts.observed_at
    if case is None or case.role is not Role.WORKER or case.phase is not Phase.CLEANING:
        return
    is_blocked = outcome.failed or outcome.is_waiting or not decision.may_act
    age = now - case.opened_at
    if not is_blocked or age <= _NORMAL_CLEANUP_WAIT:
        return
    freed_at = read_or_unknown(lambda: ports.store.flag_set_at(_SLOT_FREED, now=now))
    is_overdue = age > settings.detach_deadline
    if not is_overdue and not isinstance(freed_at, datetime):
        return
    try:
        ports.store.free_cleanup_slot(case.instance)
        if is_overdue:
            ports.store.set_flag(_SLOT_FREED, now=now, within=ALERT_EVERY)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("place_kept", machine=case.instance, reason=str(error))


def record_pass(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Log the pass, and keep what matters in the machine's history.

    This also sends the alerts about refusals, and creates the events on the Node. If the table does
    not answer, that is only logged. In a group that Regrow only observes, this records an
    observation instead.
    """
    # Two passes may both see a free slot, but only one of them gets it.
    if outcome.refused:
        refusal = Refusal(
            outcome.reason,
            outcome.requeue_after,
            "a slot is free",
            shared_cause=NO_FREE_SLOT,
            is_transient=True,
        )
        decision = replace(decision, refusal=refusal)
    _log_pass(request, decision, outcome, ports)
    refusal_reported = False
    try:
        if decision.refusal and decision.refusal.observed:
            facts, verdict, plan = decision.facts, decision.verdict, decision.plan
            if is_trouble(verdict, plan, facts):
                record_observation(facts.instance_id, verdict, plan, ports.store, now=now)
            return
        refusal_reported = _record(request, decision, outcome, ports, now=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=request.instance, reason=str(error))
    _create_node_events(decision, outcome, ports, refused=refusal_reported, now=now)


def _create_node_events(
    decision: Decision, outcome: PassResult, ports: Ports, *, refused: bool, now: datetime
) -> None:
    """Create events on the Node. After the first failure, the others are not tried.

    `refused` means that this pass has sent the alert about a refusal. Only then does the refusal
    get an event.
    """
    node = decision.facts.node
    if not isinstance(node, Node):
        return
    events = [event for done in outcome.completed if (event := done.step.node_event())]
    if refused and decision.refusal:
        events.append(decision.refusal.node_event())
    try:
        for event in events:
            ports.kubernetes.create_event(node, event, at=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("event_failed", machine=decision.facts.instance_id, reason=str(error))


def _requeue(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Order the next pass for the machine, if the result asks for one.

    After a pass that failed, was refused or had no verdict, `retry` sets the time instead.
    """
    if outcome.requeue_after is None:
        return
    learned_nothing = outcome.failed or outcome.refused or not decision.may_act
    notice = _unrecorded_notice(decision.facts, now)
    again = ReconcileRequest(request.instance, outcome.reason, notice=notice)
    if learned_nothing:
        retry(request, again, ports, now=now)
    elif outcome.requeue_after == IMMEDIATELY:
        deduplication_id = f"then-{request.instance}-{now.isoformat()}"
        ports.queues.enqueue_now(QueuedRequest(again, deduplication_id))
    else:
        ports.queues.enqueue_later(again, now=now, after=outcome.requeue_after)


def retry(
    request: ReconcileRequest, again: ReconcileRequest, ports: Ports, *, now: datetime
) -> None:
    """Order the next pass after one that learned nothing.

    `request` has caused this pass, and `again` is the request for the next pass. The wait doubles
    with each attempt, from 2 s up to _LONGEST_WAIT. After MAX_ATTEMPTS, the sweep takes over.
    """
    if request.attempts >= MAX_ATTEMPTS:
        return
    attempts = request.attempts + 1
    backoff = timedelta(seconds=2**attempts)
    after = min(_LONGEST_WAIT, backoff)
    ports.queues.enqueue_later(replace(again, attempts=attempts), now=now, after=after)


def _unrecorded_notice(facts: Facts, now: datetime) -> Notice | None:
    """Return the announcement if the Node does not have it yet.

    The request for the next pass then carries it.
    """
    if isinstance(facts.node, Node) and facts.notice and facts.node.notice == facts.notice:
        return None
    if facts.announced and facts.announced.in_effect(now):
        return facts.announced
    return None


def _log_pass(
    request: ReconcileRequest, decision: Decision, outcome: PassResult, ports: Ports
) -> None:
    """Write the log entry `pass`, and count the pass in the metrics."""
    verdict = decision.verdict
    ports.log.info(
        "pass",
        machine=request.instance,
        because=request.reason,
        verdict=verdict.kind.value,
        reason=verdict.reason,
        steps=[done.step.NAME for done in outcome.completed],
        then=outcome.reason,
        look_again_s=outcome.requeue_after.total_seconds() if outcome.requeue_after else None,
    )
    ports.log.count(f"pass_{verdict.kind.value}")
    if decision.refusal:
        ports.log.count("refused")
    if verdict.has_conflicting_data:
        ports.log.count("quarantined")


def _is_new_wait(
    request: ReconcileRequest, outcome: PassResult, ports: Ports, now: datetime
) -> bool:
    """Return whether the history does not have the current wait or failure yet.

    Examples are a disruption budget, a volume or a call that fails. An old entry does not count.
    """
    if not (outcome.is_waiting or outcome.failed):
        return False
    key = _key_of_wait(request, outcome)
    return ports.store.flag_set_at(key, now=now) is None


def _key_of_wait(request: ReconcileRequest, outcome: PassResult) -> str:
    """Return the key of the flag which says that the history has this wait of this machine.

    The key contains a hash of the reason. So a wait with another reason is a new one.
    """
    digest = hashlib.sha256(outcome.reason.encode()).hexdigest()
    return f"waits#{request.instance}#{digest[:12]}"


def _record(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> bool:
    """Store the pass if it changed something, failed or was refused.

    Send an alert about a refusal, and return whether it was sent now.

    A wait or a failure with the same reason is stored only once in _WAIT_WRITTEN_EVERY. This also
    sends the alerts about conflicting data and about calls that keep failing. If the table fails,
    the error is raised.
    """
    verdict = decision.verdict
    refusal = decision.refusal
    group = verdict.group.name if verdict.group else ""
    if refusal and is_paused_by_annotation(decision.facts):
        ports.store.acquire_once(
            annotation_pause_key(request.instance),
            now=decision.facts.observed_at,
            within=ANNOTATION_PAUSE_KEPT,
        )
    if verdict.has_conflicting_data:
        message = alert_texts.conflicting_data(request.instance, group, verdict.reason)
        notify_or_raise(ports, message, now=now)
    _alert_repeated_failure(request, decision, outcome, ports, now=now)
    is_worth_storing = outcome.completed or refusal or _is_new_wait(request, outcome, ports, now)
    if not is_worth_storing:
        return False
    _write_history(request, decision, outcome, ports, now=now)
    if outcome.is_waiting or outcome.failed:
        wait_key = _key_of_wait(request, outcome)
        ports.store.set_flag(wait_key, now=now, within=_WAIT_WRITTEN_EVERY)
    if refusal is None:
        return False
    message = refusal.alert(request.instance, verdict)
    if refusal.is_transient:
        notify_if_lasting(ports, message, now=now)
        return False
    return notify_or_raise(ports, message, now=now)


def _write_history(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Add the pass to the machine's history. The entry has these fields:

    - `because`: why the pass was requested.
    - `verdict`, `reason`: the verdict about the machine, and its reason.
    - `steps`: the steps that have changed something, each with its time and its reason.
    - `then`: what the pass waited for at its end.
    - `lifted_by`: what ends the refusal. It is there only if the refusal names that.
    """
    steps = [
        {"step": done.step.NAME, "at": done.at.isoformat(), "reason": done.step.reason}
        for done in outcome.completed
    ]
    entry: dict[str, object] = {
        "because": request.reason,
        "verdict": decision.verdict.kind.value,
        "reason": decision.verdict.reason,
        "steps": steps,
        "then": outcome.reason,
    }
    if decision.refusal and decision.refusal.continues_when:
        entry["lifted_by"] = decision.refusal.continues_when
    ports.store.write_history(request.instance, now, entry)


def _alert_repeated_failure(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Send an alert about a call that keeps failing, for example because of a missing permission.

    The cause is mostly the same for all machines, so there is one alert for all.

    The alert waits until the failures have lasted for FAILING_FOR. Facts that cannot be read count
    as a failure too.
    """
    verdict = decision.verdict
    # Conflicting data has an alert of its own.
    unread = (
        verdict.kind is VerdictKind.UNDECIDED
        and verdict.retry_may_help
        and not verdict.has_conflicting_data
    )
    pods_unread = verdict.kind is VerdictKind.LEAVING and isinstance(decision.facts.pods, Unknown)
    if not (outcome.failed or unread or pods_unread):
        return
    group = verdict.group.name if verdict.group else ""
    call = outcome.reason.partition(" ")[0] if outcome.failed else "reading"
    reason = verdict.reason if unread else outcome.reason
    in_words = STEP_WORDS.get(call, "update its records") if outcome.failed else None
    message = alert_texts.keeps_failing(request.instance, group, call, reason, in_words=in_words)
    # If very many machines are dead, the passes for a single one are too rare. So the failures of
    # all dead machines count together.
    machine = "" if verdict.kind is VerdictKind.DEAD else request.instance
    # Repair steps are minutes apart, so their failures are, too.
    recurs_within = 3 * FAILING_FOR if verdict.kind is VerdictKind.UNHEALTHY else RECURS_WITHIN
    notify_if_lasting(
        ports, message, now=now, lasting=FAILING_FOR, machine=machine, recurs_within=recurs_within
    )
