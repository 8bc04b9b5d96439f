"""Measure what an incident does to one workload. Pure. Times are seconds since the epoch.

Regrow reads a workload's pods only once a minute. But each pod says since when it is Ready, and the
history says until when each lost pod was. Together they give the number of Ready pods at each
second since the last reading.

Regrow may not read Deployments, so it does not know their replicas. A workload is short while it
has fewer Ready pods than before its loss, and a pod or an event shows that it wants more.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum
from itertools import pairwise

from functions.domain.incidents.lost_pods import ready_period, workload_in
from functions.domain.machine.sandboxes import PodEvent
from functions.domain.objects.history import LostPod
from functions.domain.objects.printable import excerpt
from functions.domain.objects.resources import Pod
from functions.domain.objects.workload import Workload

EXACT_WITHIN_S = 2
"""Kubernetes stores whole seconds, and a step notes its time just before its calls."""
LONGEST_S = 24 * 3600
_UNREAD_FOR_S = 30 * 60
# After so long, pods may have come and gone without a trace.
_LATE_S = 3 * 60
# A controller creates a pod within moments. Two readings in a row must miss it.
_NO_POD_FOR_S = 90
# A Job waits up to six minutes before its next pod (Kubernetes, "Pod backoff failure policy").
_NO_JOB_POD_FOR_S = 10 * 60
# An operator may have lost its own pod with the same machine.
_NO_OPERATOR_POD_FOR_S = 10 * 60
# A controller retries at least every 1,000 s, and its events may be held back for five minutes.
_REFUSAL_VALID_S = 25 * 60
_SAME_LOSS_S = 60
_MOST_GAPS = 10
_LONGEST_REASON = 300
_JOB_FAILURES = frozenset({
    "BackoffLimitExceeded", "DeadlineExceeded", "FailedIndexes", "MaxFailedIndexesExceeded",
    "PodFailurePolicy",
})  # fmt: skip

Gap = tuple[int, int]
"""The start and the end of a time without a Ready pod."""
_Periods = Mapping[str, Sequence[tuple[int, int | None]]]


class Ending(Enum):
    """Why a measure has ended."""

    RECOVERED = "recovered"
    SCALED_DOWN = "scaled-down"
    NOT_RECOVERED = "not-recovered"
    NOT_MEASURED = "not-measured"
    JOB_RETRIED = "job-retried"
    JOB_FAILED = "job-failed"
    POD_LOST = "pod-lost"


@dataclass(frozen=True)
class Loss:
    uid: str
    ready_at: int
    lost_at: int


@dataclass(frozen=True)
class Measure:
    """What is known about a workload from its first loss until `until`.

    `wanted` is its number of Ready pods before the loss, and 0 until its pods are read. `reason`
    says why a pod is missing. It is empty unless the last reading has found the workload short.
    """

    workload: Workload
    # These find its pods, and the events of their controller.
    selector: str
    owner: str
    losses: tuple[Loss, ...]
    since: int
    until: int
    wanted: int = 0
    ready: int = 0
    fewest: int | None = None
    gaps: tuple[Gap, ...] = ()
    reason: str = ""
    ending: Ending | None = None
    is_exact: bool = True

    @property
    def last_loss(self) -> int:
        return max(loss.lost_at for loss in self.losses)

    @property
    def is_short(self) -> bool:
        return self.ending is None and bool(self.reason)

    @property
    def down_since(self) -> int | None:
        """Return since when it has no Ready pod, None if it has one or is not short."""
        if not self.is_short or self.ready:
            return None
        return next((start for start, end in self.gaps if end == self.until), self.until)


def loss_of(lost: LostPod) -> Loss:
    return Loss(lost["uid"], lost["ready_at"], lost["lost_at"])


def with_losses(
    measures: Iterable[Measure], lost: Iterable[LostPod], earliest: int
) -> tuple[Measure, ...]:
    """Begin or resume a measure for each new loss. No loss counts from before `earliest`."""
    known = {measure.workload: measure for measure in measures}
    for pod in sorted(lost, key=lambda pod: pod["lost_at"]):
        workload = workload_in(pod)
        loss = replace(loss_of(pod), lost_at=max(pod["lost_at"], earliest))
        if workload in known:
            known[workload] = _with_loss(known[workload], loss, pod["owner"])
        else:
            at = loss.lost_at
            known[workload] = Measure(workload, pod["selector"], pod["owner"], (loss,), at, at)
        if not (pod["is_kept"] or workload.is_job):
            known[workload] = _ended(known[workload], Ending.POD_LOST)
    return tuple(known.values())


def _with_loss(measure: Measure, loss: Loss, owner: str) -> Measure:
    others = tuple(one for one in measure.losses if one.uid != loss.uid)
    # After a reboot, the same pod can be lost again.
    is_again = measure.ending is not None and loss.lost_at > measure.until
    if len(others) < len(measure.losses) and not is_again:
        return measure
    measure = replace(measure, losses=(*others, loss), owner=owner)
    if measure.ending in (None, Ending.JOB_FAILED):
        return measure
    return replace(measure, until=max(measure.until, loss.lost_at), wanted=0, ending=None)


def advance(
    measure: Measure,
    pods: Sequence[Pod],
    lost: Iterable[Loss],
    events: Iterable[PodEvent],
    now: datetime,
) -> Measure:
    """Continue the measure until now.

    `pods` are the workload's pods, and `lost` has its losses in all incidents. `events` are the
    warnings of its controller. They matter only if `needs_events` is true without them.
    """
    at = max(int(now.timestamp()), measure.until, measure.last_loss)
    recent = [one for one in events if one.last_at.timestamp() >= measure.since]
    if measure.workload.is_job:
        return _advance_job(measure, pods, recent, at)
    periods = _ready_periods(pods, (*measure.losses, *lost), now)
    age_s = at - max(measure.until, measure.last_loss)
    is_young = age_s < _NO_POD_FOR_S
    if is_young and not measure.wanted and not any(_ends(periods, one) for one in measure.losses):
        # Kubernetes may not have noticed yet that the machine is dead.
        return measure
    counted = _counted(measure, periods, pods, at)
    if counted.ending:
        return counted
    if reason := _why_short(pods, recent, at):
        return replace(counted, reason=excerpt(reason, _LONGEST_REASON))
    if age_s < _new_pod_within_s(measure):
        return replace(measure, reason="")
    # Nothing shows when it stopped wanting pods, so the time since the last reading does not count.
    unknown = replace(counted, until=measure.until, gaps=measure.gaps)
    return _ended(replace(unknown, is_exact=counted.ready > 0), Ending.SCALED_DOWN)


def _new_pod_within_s(measure: Measure) -> int:
    return _NO_POD_FOR_S if measure.workload.is_replicated else _NO_OPERATOR_POD_FOR_S


def needs_events(advanced: Measure) -> bool:
    """Return whether no pod explains what has become of the workload."""
    is_unexplained = advanced.ending in (None, Ending.SCALED_DOWN) and not advanced.reason
    return advanced.workload.is_job or is_unexplained


def is_overdue(measure: Measure, now: datetime) -> bool:
    """Return whether several sweeps have had no time for the workload."""
    is_waiting = measure.ending is None and not measure.workload.is_job
    return is_waiting and now.timestamp() - measure.until > 2 * _new_pod_within_s(measure)


def unmeasured(measure: Measure) -> Measure:
    return _ended(replace(measure, is_exact=False), Ending.NOT_MEASURED)


def scaled_down(measure: Measure) -> Measure:
    """End the measure of a short workload, because the operator has taken its machines away."""
    return _ended(measure, Ending.SCALED_DOWN) if measure.is_short else measure


def expired(measure: Measure, now: datetime) -> Measure:
    """End a measure that has lasted too long, or whose pods were never read in time."""
    age_s = now.timestamp() - measure.last_loss
    if measure.ending or age_s < (LONGEST_S if measure.wanted else _UNREAD_FOR_S):
        return measure
    return _ended(measure, Ending.NOT_RECOVERED) if measure.wanted else unmeasured(measure)


def joined(gaps: Iterable[Gap]) -> list[Gap]:
    """Return the same seconds in order, each of them once."""
    found: list[Gap] = []
    for start, end in sorted(gaps):
        if found and start <= found[-1][1]:
            found[-1] = (found[-1][0], max(found[-1][1], end))
        elif start < end:
            found.append((start, end))
    return found


def seconds_of(gaps: Iterable[Gap]) -> int:
    return sum(end - start for start, end in gaps)


def _ended(measure: Measure, ending: Ending) -> Measure:
    return replace(measure, until=max(measure.until, measure.last_loss), ending=ending, reason="")


def _ready_periods(pods: Iterable[Pod], losses: Iterable[Loss], now: datetime) -> _Periods:
    """Return when each pod was Ready. If Kubernetes still calls a pod Ready, it is not lost."""
    periods = defaultdict[str, list[tuple[int, int | None]]](list)
    for loss in losses:
        periods[loss.uid].append((loss.ready_at, loss.lost_at))
    for pod in pods:
        if period := ready_period(pod, now):
            periods[pod.uid].append(period)
    for uid, own in periods.items():
        since = next((start for start, end in own if end is None), None)
        ends = [end for _, end in own if end is not None and (since is None or end <= since)]
        # Several sources may report one loss, and the earliest is right.
        closed = (
            (start, min(one for one in ends if one >= min(start, end)))
            for start, end in own
            if end is not None and end in ends
        )
        periods[uid] = [*closed, *([] if since is None else [(since, None)])]
    return periods


def _ends(periods: _Periods, loss: Loss) -> bool:
    return any(end is not None for _, end in periods[loss.uid])


def _ready(periods: _Periods, at: float) -> int:
    return sum(
        any(start <= at and (end is None or at < end) for start, end in own)
        for own in periods.values()
    )


def _counted(measure: Measure, periods: _Periods, pods: Sequence[Pod], at: int) -> Measure:
    """Count the Ready pods from the last reading until `at`, or until all are Ready again."""
    start = measure.until
    changes = {time for own in periods.values() for one in own for time in one if time is not None}
    times = sorted({start, at, *(time for time in changes if start < time < at)})
    ready = {time: _ready(periods, time) for time in times}
    wanted = measure.wanted or _ready_before(periods, start)
    # Others have removed these pods at some time since the last reading. They count until now, so
    # that no second is invented.
    vanished = max(0, measure.ready - ready[start]) if measure.wanted else 0
    complete = (time for time in times if time >= measure.last_loss and ready[time] >= wanted)
    recovered_at = next(complete, None)
    times = [time for time in times if recovered_at is None or time <= recovered_at]
    end = times[-1]
    empty = (gap for gap in pairwise(times) if not ready[gap[0]] + vanished)
    gaps = joined((*measure.gaps, *empty))
    counts = [*(ready[time] + vanished for time in times[:-1]), ready[end], wanted]
    is_doubtful = vanished or at - start > _LATE_S or len(gaps) > _MOST_GAPS
    return replace(
        measure,
        until=end,
        wanted=wanted,
        ready=ready[end],
        fewest=min(counts if measure.fewest is None else (*counts, measure.fewest)),
        gaps=tuple(gaps[-_MOST_GAPS:]),
        reason="",
        ending=None if recovered_at is None else Ending.RECOVERED,
        is_exact=measure.is_exact and not (is_doubtful or _has_other_changes(measure, pods)),
    )


def _ready_before(periods: _Periods, start: int) -> int:
    """Return the Ready pods before this loss, or before that on another machine just earlier."""
    ends = {end for own in periods.values() for _, end in own if end is not None}
    losses = {start, *(end for end in ends if start - _SAME_LOSS_S <= end < start)}
    return max(1, *(_ready(periods, time - 0.5) for time in losses))


def _has_other_changes(measure: Measure, pods: Iterable[Pod]) -> bool:
    """Return whether a rollout or a restart may hide a Ready pod from the first reading."""
    lost, start = {loss.uid for loss in measure.losses}, measure.until
    for pod in () if measure.wanted else pods:
        is_old = pod.created_at is not None and pod.created_at.timestamp() < start - _SAME_LOSS_S
        has_restarted = pod.ready_since is not None and pod.ready_since.timestamp() > start
        if pod.owner != measure.owner or (is_old and has_restarted and pod.uid not in lost):
            return True
    return False


def _why_short(pods: Sequence[Pod], events: Iterable[PodEvent], at: int) -> str:
    """Return why the workload lacks a pod that it wants, or "" if nothing shows that it does."""
    waiting = [pod for pod in pods if not (pod.ready or pod.finished or pod.is_terminating)]
    for pod in waiting:
        if pod.unschedulable:
            return f"{pod.name} is Pending: {pod.unschedulable.message}"
    for pod in waiting:
        place = f"on {pod.node_name}" if pod.node_name else "and has no Node yet"
        return f"{pod.name} is not Ready {place}"
    for pod in pods:
        # Unlike a ReplicaSet, a StatefulSet waits until its old pod is gone.
        if pod.is_terminating and not pod.is_replica:
            return f"{pod.name} is still terminating on {pod.node_name}"
    for event in events:
        if event.reason == "FailedCreate" and at - event.last_at.timestamp() < _REFUSAL_VALID_S:
            return f"its controller cannot create a pod: {event.message}"
    return ""


def _advance_job(
    measure: Measure, pods: Iterable[Pod], events: Iterable[PodEvent], at: int
) -> Measure:
    if any(event.reason in _JOB_FAILURES for event in events):
        return _ended(measure, Ending.JOB_FAILED)
    created = (pod.created_at.timestamp() for pod in pods if pod.created_at)
    if any(time >= measure.last_loss for time in created):
        return _ended(measure, Ending.JOB_RETRIED)
    is_over = at - measure.last_loss >= _NO_JOB_POD_FOR_S
    return _ended(measure, Ending.POD_LOST) if is_over else measure
