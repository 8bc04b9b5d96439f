"""Record a pass: in the log, in the machine's history, as alerts and as events on the Node."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.incidents.causes import cause_of
from functions.domain.incidents.lost_pods import MOST_PODS, removed_pods, stopped_pods
from functions.domain.incidents.records import News
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.machine_evidence import Occasion, has_failed
from functions.domain.machine.pause_settings import (
    ANNOTATION_PAUSE_KEPT,
    annotation_pause_key,
    is_paused_by_annotation,
)
from functions.domain.objects.history import DoneStep, Entry, LostPod
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, Node
from functions.errors import (
    ConfigurationError,
    FailureKind,
    RetryableError,
)
from functions.reconcile.decision import Decision
from functions.reconcile.execute import READING, Failure, PassResult
from functions.reconcile.guards import NO_FREE_SLOT, Refusal
from functions.reconcile.notify import (
    FAILING_FOR,
    RECURS_WITHIN,
    notify_if_lasting,
    notify_or_raise,
)
from functions.reconcile.observe_workloads import note_refusal
from functions.reconcile.observing import is_trouble, record_observation, shows_drain
from functions.reconcile.plan import (
    STEP_WORDS,
    AwaitReplacement,
    CloseCase,
    CompleteHook,
    Cordon,
    DeletePods,
    DeleteRepairRecord,
    OpenCase,
    RecordFailedLaunch,
    RecordRebalanceNotice,
    RemoveMarks,
    Step,
    UnmarkPods,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.evidence import EvidenceSaver
from functions.settings import Settings

_WAIT_WRITTEN_EVERY = timedelta(hours=1)
_DRAIN_REMEMBERED = timedelta(days=1)
_SEEN_BY_SWEEP_S = 120
# A case has two of these, so that one lost write does not hide it from the sweep.
_LAST_STEPS = (
    AwaitReplacement, CloseCase, RemoveMarks, UnmarkPods, DeleteRepairRecord, RecordFailedLaunch,
)  # fmt: skip
# This history names the machines that look healthy although a step for them has failed.
FAILURE_HINTS = InstanceId("failure-hints")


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
                record_observation(facts, verdict, plan, ports.store, now=now)
            return
        refusal_reported = _record(request, decision, outcome, ports, now=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=request.instance, reason=str(error))
    else:
        _tell_sweep(decision, outcome, ports, now=now)
    _create_node_events(decision, outcome, ports, refused=refusal_reported, now=now)


def _tell_sweep(decision: Decision, outcome: PassResult, ports: Ports, *, now: datetime) -> None:
    """Tell the sweep of an incident that has ended, because it may have begun after the last one.

    The sweep finds lasting incidents by itself. So no step of a repair waits for this call.
    """
    if any(isinstance(done.step, _LAST_STEPS) for done in outcome.completed):
        facts, group = decision.facts, decision.verdict.group
        news = News(facts.instance_id, group.name if group else facts.recorded_group or "", now)
        if failure := read_or_unknown(lambda: ports.store.save_incident_news(news)):
            ports.log.info("record_failed", machine=news.instance, reason=failure.reason)


def record_steps(
    request: ReconcileRequest,
    decision: Decision,
    outcome: PassResult,
    ports: Ports,
    *,
    now: datetime,
) -> None:
    """Write only the history of a pass that is cut short, if it has changed something.

    This makes one call at most, and only logs its failure.
    """
    if not outcome.completed:
        return
    try:
        _write_history(request, decision, outcome, ports, now=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", machine=request.instance, reason=str(error))


def record_death(
    decision: Decision, outcome: PassResult, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Save the evidence once the pods are deleted, so that none of them waits for it."""
    facts, verdict = decision.facts, decision.verdict
    done = {type(one.step) for one in outcome.completed}
    has_pods_left = DeletePods in set(map(type, decision.plan.steps)) - done
    is_due = verdict.kind is VerdictKind.DEAD and not done.isdisjoint({OpenCase, DeletePods})
    if is_due and not has_pods_left and has_failed(facts, verdict.member):
        EvidenceSaver(Occasion.DEATH, facts, ports, settings, at=now).finish()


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


def _is_drained(decision: Decision) -> bool:
    facts, pods = decision.facts, decision.facts.pods
    is_leaving = decision.verdict.kind is VerdictKind.LEAVING and not facts.is_stopping
    if not is_leaving or facts.draining_since is None or isinstance(pods, Unknown):
        return False
    return not any(pod.blocks_drain for pod in pods)


def _ends_drain_without_step(decision: Decision, ports: Ports, now: datetime) -> bool:
    """Return whether this is the first pass that finds the Node empty after a notice of AWS.

    No step may follow for minutes. The history would then end with pods that are not gone yet.
    """
    facts, node = decision.facts, decision.facts.node
    if not (_is_drained(decision) and isinstance(node, Node) and node.notice):
        return False
    key = f"drained#{facts.instance_id}#{facts.draining_since}"
    return not ports.store.flag_set_at(key, now=now) and ports.store.acquire_once(
        key, now=now, within=_DRAIN_REMEMBERED
    )


def _waits_or_fails(outcome: PassResult) -> bool:
    return outcome.is_waiting or outcome.failed or bool(outcome.failed_steps)


def _fails_unseen(decision: Decision, outcome: PassResult) -> bool:
    """Return whether a step has failed for a machine that looks healthy to `regrow status`."""
    if outcome.failure and outcome.failure.step == RecordRebalanceNotice.NAME:
        return True
    return bool(outcome.failed_steps) and decision.verdict.kind is VerdictKind.HEALTHY


def _key_of_wait(request: ReconcileRequest, decision: Decision, outcome: PassResult) -> str | None:
    """Return the key of the flag which says that the history has this wait of this machine.

    Examples are a disruption budget, a call that fails, or a pause. The key contains a hash of the
    reason. So a wait with another reason is a new one.
    """
    wait = outcome.reason if outcome.is_waiting or outcome.failed else ""
    if decision.refusal and not decision.refusal.is_transient:
        wait = decision.verdict.reason + outcome.reason
    elif not _waits_or_fails(outcome):
        return None
    failures = "".join(
        str(one.to_entry()) for one in (outcome.failure, *outcome.failed_steps) if one
    )
    digest = hashlib.sha256((wait + failures).encode()).hexdigest()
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

    A wait, a failure or a lasting refusal with the same reason is stored only once in
    _WAIT_WRITTEN_EVERY, because each sweep reads the history of a machine in trouble. This also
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
    if refusal and refusal.denial:
        note_refusal(request.instance, refusal.denial, ports, now=now)
    if verdict.has_conflicting_data:
        message = alert_texts.conflicting_data(request.instance, group, verdict.reason)
        notify_or_raise(ports, message, now=now)
    _alert_repeated_failure(request, decision, outcome, ports, now=now)
    if not outcome.failed and outcome.failure and outcome.failure.kind.is_refusal_of_kubernetes:
        # `regrow status` reads with other permissions, so only the history tells it about this.
        outcome = replace(outcome, waits_in=outcome.waits_in or READING)
    has_acted = outcome.completed or removed_pods(outcome.removed)
    wait_key = _key_of_wait(request, decision, outcome)
    if (
        has_acted
        or (refusal and refusal.is_transient)
        or (wait_key and ports.store.flag_set_at(wait_key, now=now) is None)
        or _ends_drain_without_step(decision, ports, now)
    ):
        _write_history(request, decision, outcome, ports, now=now)
        if _fails_unseen(decision, outcome):
            ports.store.write_history(FAILURE_HINTS, now, {"machine": request.instance})
        if wait_key:
            ports.store.set_flag(wait_key, now=now, within=_WAIT_WRITTEN_EVERY)
    if refusal is None or not refusal.needs_alert:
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
    """Add the pass to the machine's history."""
    steps = [_done_step(done.step, done.at) for done in outcome.completed]
    entry: Entry = {
        "because": request.reason,
        "verdict": decision.verdict.kind.value,
        "reason": decision.verdict.reason,
        "steps": steps,
        "then": outcome.reason,
    }
    if cause := cause_of(decision.verdict, decision.facts):
        entry["cause_code"] = cause.value
    if lost := _lost_pods(decision, outcome):
        entry["lost_pods"] = lost
    if decision.refusal and decision.refusal.continues_when:
        entry["lifted_by"] = decision.refusal.continues_when
    if shows_drain(decision.verdict, decision.facts):
        entry["found_drain"] = True
    if _is_drained(decision):
        entry["is_drained"] = True
    if outcome.waits_in:
        entry["waits_in"] = outcome.waits_in
    if outcome.failure:
        entry["failure"] = outcome.failure.to_entry()
    if outcome.failed_steps:
        entry["failed_steps"] = [one.to_entry() for one in outcome.failed_steps]
        if not (steps or decision.refusal or outcome.is_waiting or outcome.failed):
            del entry["verdict"], entry["reason"]
    ports.store.write_history(request.instance, now, entry)


def _lost_pods(decision: Decision, outcome: PassResult) -> list[LostPod]:
    """Return the pods that the pass has removed, or finds lost when a case begins or is refused."""
    facts, lost = decision.facts, removed_pods(outcome.removed)
    if any(isinstance(done.step, OpenCase | Cordon) for done in outcome.completed):
        known = {pod["uid"] for pod in lost}
        others = (pod for pod in facts.known_pods if pod.uid not in known)
        lost += stopped_pods(others, facts.observed_at)
    elif decision.refusal and decision.verdict.kind is VerdictKind.DEAD:
        # A cloud controller may delete the Node and its pods before the next sweep.
        at = facts.observed_at
        died = removed_pods((pod, at) for pod in facts.known_pods)
        lost = [pod for pod in died if at.timestamp() - pod["lost_at"] < _SEEN_BY_SWEEP_S]
    return lost[:MOST_PODS]


def _done_step(step: Step, at: datetime) -> DoneStep:
    done: DoneStep = {"step": step.NAME, "at": at.isoformat(), "reason": step.reason}
    if isinstance(step, CompleteHook) and step.begins_join:
        done["begins_join"] = True
    return done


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
    failure = outcome.failure or Failure.of_reading(verdict.unread)
    call = failure.step if failure and outcome.failed else "reading"
    reason = verdict.reason if unread else outcome.reason
    is_silent = failure is not None and failure.kind is FailureKind.KUBERNETES_SILENT
    if is_silent and ports.store.flag_set_at("etcd-quorum-lost", now=now):
        # That alert has named the cause.
        return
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
