"""Evict the pods of a leaving machine, and report which pods must wait and why.

With a higher alert level, the operator also gets alerts when a drain begins or is cancelled. The
alert about the closed case reports the end of the machine.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta

from functions.domain import alert_texts
from functions.domain.drain_policy import summarize_reasons
from functions.domain.facts import Facts
from functions.domain.renewal import Evicted
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import Cordon, DeleteRemainingPods, EvictPods, RemoveMarks
from functions.reconcile.ports import BlockedPod, Ports
from functions.reconcile.steps.results import MustWait, Unchanged
from functions.settings import AlertLevel, Settings

# Overlapping passes may both start the same drain. Only one alert is sent within this time.
_SAME_DRAIN = timedelta(minutes=5)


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


def evict(
    step: EvictPods, ports: Ports, *, grace_s: int | None, briefly: bool = False
) -> MustWait | None:
    """Ask for the eviction of the pods. Return MustWait if some of them have to stay for now.

    None does not mean that the pods are gone, because they take their time to end. If the step has
    no `retry_after`, this is the last attempt. A failure then delays nothing.
    """
    try:
        blocked = ports.kubernetes.evict(step.pods, grace_s=grace_s, briefly=briefly)
    except RetryableError as error:
        if step.retry_after is not None:
            raise
        ports.log.info("last_eviction_failed", node=step.node_name, reason=str(error))
        return None
    if not blocked or step.retry_after is None:
        return None
    return MustWait(_reason(blocked, step), step.retry_after)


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
        return Unchanged()
    return None


def _reason(blocked: Sequence[BlockedPod], step: EvictPods) -> str:
    """Describe how many of the step's pods have to stay, and why."""
    reasons = summarize_reasons((blocked_pod.pod, blocked_pod.reason) for blocked_pod in blocked)
    return (
        f"{len(blocked)} of {len(step.pods)} pods on {step.node_name} may not be evicted yet: "
        f"{reasons}"
    )
