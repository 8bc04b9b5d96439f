"""Evict the pods of a leaving machine, and report which pods must wait and why.

With a higher alert level, the operator also gets alerts when a drain begins or is cancelled. The
alert about the closed case reports the end of the machine.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import FAILING_FOR, MUST_LAST
from functions.domain.machine.facts import Facts, read_or_unknown
from functions.domain.objects.notice import Cause
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Transition
from functions.domain.policy.drain_policy import DrainRemedy, Obstacle, summarize_reasons
from functions.domain.policy.renewal import Evicted
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify, notify_if_lasting
from functions.reconcile.plan import (
    AlertDrainTimedOut,
    AlertNoPlace,
    AlertNoSuccessor,
    Cordon,
    DeleteRemainingPods,
    Evict,
    RemoveMarks,
    StopDrain,
)
from functions.reconcile.ports import BlockedPod, Ports
from functions.reconcile.steps.results import Failed, MustWait, Unchanged
from functions.settings import AlertLevel, Settings

# Overlapping passes may both start the same drain. Only one alert is sent within this time.
_SAME_DRAIN = timedelta(minutes=5)
_RECORDED_EVERY = timedelta(seconds=30)
# After the last pod has ended, the reboot follows within this time unless something holds it.
_REBOOTS_IN = timedelta(seconds=30)


@dataclass
class EvictionAnswers:
    """What the API server has refused in this pass, or why the last attempt has failed."""

    blocked: tuple[BlockedPod, ...] = ()
    error: str = ""

    @property
    def obstacles(self) -> dict[BlockedPod, Obstacle]:
        """Return the refusals that waiting does not end. A Job's pod may finish despite budgets."""
        return {
            one: one.obstacle
            for one in self.blocked
            if one.obstacle and (one.obstacle is Obstacle.ADMISSION or not one.pod.may_finish)
        }


def alert_drain_started(
    step: Cordon, facts: Facts, ports: Ports, settings: Settings, *, at: datetime
) -> None:
    """Send an alert, unless the drain has begun before and only continues for another reason."""
    if settings.alert_level is not AlertLevel.ALL or not step.starts_drain or facts.draining_since:
        return
    message = alert_texts.drain_started(
        facts.instance_id, _group(facts), step.reason, within=_SAME_DRAIN
    )
    notify(ports, message, now=at)


def alert_drain_cancelled(
    step: RemoveMarks, facts: Facts, ports: Ports, settings: Settings, *, at: datetime
) -> None:
    """Send an alert that the drain is cancelled, unless the machine has a case.

    The alert about the closed case then reports it.
    """
    since = facts.draining_since
    if settings.alert_level is AlertLevel.TROUBLE or since is None or facts.case:
        return
    message = alert_texts.drain_cancelled(
        facts.instance_id, _group(facts), step.reason, since=since, until=at
    )
    notify(ports, message, now=at)


def _group(facts: Facts) -> str:
    """Return the name of the machine's group, or an empty text if no group lists it."""
    return facts.membership[0].name if facts.membership else ""


def record_evicted(facts: Facts, ports: Ports, settings: Settings, *, at: datetime) -> None:
    """Tell a renewal which pods it must see Ready again. A notice of AWS does not wait for this."""
    if not (facts.is_drained_for_renewal or facts.is_drained_first) or facts.notice:
        return
    pods = (pod for pod in facts.known_pods if pod.ready and not pod.is_terminating)
    counts = Counter(pod.workload for pod in pods if pod.workload and settings.drain.selects(pod))
    if counts:
        ports.store.save_evicted(
            Evicted(_group(facts), facts.instance_id, at, tuple(counts.items()))
        )


def record_owners(step: Evict, facts: Facts, ports: Ports, *, at: datetime) -> None:
    """Store whose successors the next passes must watch. The eviction does not wait for that."""
    record = facts.drain_record
    pods = [pod for pod in step.pods if pod.serves]
    if record is None or not pods:
        return
    lacks = facts.places.lacks
    # A pod without a place that goes for another reason than a reboot is expected to be Pending.
    watched = (
        pod.owner
        for pod in pods
        if step.before_reboot or pod.uid not in lacks or pod.owner in facts.places.alone
    )
    changed = replace(record, owners=tuple(sorted({*record.owners, *filter(None, watched)})))
    # A refused eviction is repeated, and must not keep the watch on the scheduler off.
    if step.before_reboot and (record.reboots_by is None or changed.owners != record.owners):
        changed = replace(
            changed, reboots_by=at + max(pod.grace_period for pod in pods) + _REBOOTS_IN
        )
    if changed == record and record.evicted_at and at - record.evicted_at < _RECORDED_EVERY:
        return
    changed = replace(changed, evicted_at=at)
    if failure := read_or_unknown(lambda: ports.store.save_drain(changed, now=at)):
        ports.log.info("record_failed", machine=facts.instance_id, reason=failure.reason)


def stop(step: StopDrain, facts: Facts, ports: Ports, *, at: datetime) -> None:
    ports.store.save_drain(step.record, now=at)
    until = step.record.end_of_stop(is_repair=True) or at
    message = alert_texts.drain_stopped(facts.instance_id, _group(facts), step.reason, until)
    notify(ports, message, now=at)


def alert_no_place(
    step: AlertNoPlace, facts: Facts, ports: Ports, *, at: datetime
) -> Unchanged | None:
    message = alert_texts.no_place(facts.instance_id, _group(facts), step.reason)
    return None if notify(ports, message, now=at) else Unchanged()


def alert_no_successor(
    step: AlertNoSuccessor, facts: Facts, ports: Ports, *, at: datetime
) -> Unchanged | None:
    message = alert_texts.no_successor(facts.instance_id, _group(facts), step.reason, step.ends_at)
    return None if notify(ports, message, now=at) else Unchanged()


def evict(
    step: Evict,
    ports: Ports,
    *,
    grace_s: int | None,
    briefly: bool = False,
    answers: EvictionAnswers | None = None,
) -> MustWait | None:
    """Ask for the eviction of the pods. Return MustWait if some of them have to stay for now.

    None does not mean that the pods are gone, because they take their time to end. If the step has
    no `retry_after`, this is the last attempt. A failure then delays nothing. Refusals and
    that failure are noted in `answers`, for the alerts of this pass.
    """
    answers = answers or EvictionAnswers()
    try:
        blocked = ports.kubernetes.evict(step.pods, grace_s=grace_s, briefly=briefly)
    except RetryableError as error:
        if step.retry_after is not None:
            raise
        ports.log.info("last_eviction_failed", node=step.node_name, reason=str(error))
        answers.error = str(error)
        return None
    answers.blocked = blocked
    if not blocked or step.retry_after is None:
        return None
    return MustWait(_reason(blocked, step), step.retry_after)


def alert_drain_blocked(
    answers: EvictionAnswers, facts: Facts, ports: Ports, *, ends_at: datetime | None, at: datetime
) -> None:
    """Send an alert about refusals that waiting does not end, once they have lasted.

    An operator in the cluster may relax its budget or its webhook after it has moved a database's
    primary. So these get more time than overlapping budgets.
    """
    obstacles = answers.obstacles
    if not obstacles or facts.is_stopping:
        return
    kinds = set(obstacles.values())
    member = facts.membership[1] if facts.membership else None
    is_held = member is not None and member.waits_in_hook(Transition.TERMINATING)
    is_spot = facts.notice is not None and facts.notice.cause is Cause.SPOT
    message = alert_texts.drain_blocked(
        facts.instance_id,
        _group(facts),
        _summary(obstacles),
        kinds,
        ends_at=ends_at,
        in_lifecycle_hook=is_held and not is_spot,
    )
    lasting = MUST_LAST if Obstacle.SEVERAL_BUDGETS in kinds else FAILING_FOR
    notify_if_lasting(ports, message, now=at, lasting=lasting)
    if Obstacle.ADMISSION in kinds:
        # Subscribers that filter on the name of this alert rely on it for denied calls.
        machine, step = facts.instance_id, Evict
        failing = alert_texts.keeps_failing(
            machine, _group(facts), step.NAME, printable(_summary(obstacles)), in_words=step.WORDS
        )
        notify_if_lasting(ports, failing, now=at, lasting=FAILING_FOR, machine=machine)


def with_answers(step: AlertDrainTimedOut, answers: EvictionAnswers) -> AlertDrainTimedOut:
    """Add why the last evictions failed. Advise a longer deadline only if waiting could help."""
    kinds = set(answers.obstacles.values())
    if answers.error:
        details = f"The last eviction failed: {answers.error}"
    elif answers.blocked:
        details = f"Not evicted: {_summary(answers.blocked)}"
    else:
        return step
    reason = alert_texts.sentence(step.reason) + alert_texts.sentence(printable(details))
    is_futile = step.would_help is DrainRemedy.LONGER_DEADLINE and (kinds or answers.error)
    return replace(
        step,
        reason=(reason + alert_texts.obstacle_advice(kinds)).rstrip(),
        would_help=None if is_futile else step.would_help,
    )


def delete_remaining_pods(
    step: DeleteRemainingPods, ports: Ports, *, grace_s: int | None
) -> Unchanged | None:
    """Delete the pods that are left at the end of a drain.

    The machine ends even if this fails. The alert about the drain then names the remaining pods.
    """
    try:
        ports.kubernetes.delete_pods(step.pods, grace_s=grace_s)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("delete_overdue_failed", node=step.node_name, reason=str(error))
        return Failed.of(error)
    return None


def delete_refused_pods(
    step: DeleteRemainingPods,
    answers: EvictionAnswers,
    facts: Facts,
    ports: Ports,
    settings: Settings,
    *,
    at: datetime,
) -> Unchanged | None:
    """Delete the pods whose last eviction was refused or has failed, and send an alert."""
    pods = step.pods if answers.error else tuple(one.pod for one in answers.blocked)
    if not pods:
        return Unchanged()
    failure = delete_remaining_pods(replace(step, pods=pods), ports, grace_s=settings.drain.grace_s)
    if failure is None:
        why = summarize_reasons((pod, answers.error) for pod in pods)
        why = why if answers.error else _summary(answers.blocked)
        message = alert_texts.pods_deleted(facts.instance_id, _group(facts), printable(why))
        notify(ports, message, now=at)
    return failure


def _reason(blocked: Sequence[BlockedPod], step: Evict) -> str:
    """Describe how many of the step's pods have to stay, and why."""
    return (
        f"{len(blocked)} of {len(step.pods)} pods on {step.node_name} may not be evicted yet: "
        f"{_summary(blocked)}"
    )


def _summary(blocked: Iterable[BlockedPod]) -> str:
    return summarize_reasons((one.pod, one.reason) for one in blocked)
