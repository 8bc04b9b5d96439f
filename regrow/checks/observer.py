"""Check how pods leave a machine, and whether events came in time and in the right order."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from regrow.checks.context import Observation
from regrow.checks.findings import AT_LEAST_READY, WORKLOAD_APP, Finding
from regrow.checks.witness import Change, SeenPod


@dataclass
class Watcher:
    """Collects what the witness sees of the pods while their machine leaves.

    - `budget_of` is the label `app` of the pods that the disruption budget covers.
    - `least_ready` is the lowest number of these pods that were Ready in the whole cluster. It is
      None until one of them changes.
    - `first_ended_at` is when the first pod on the machine began to end, or None.
    """

    machine: str
    budget_of: str = WORKLOAD_APP
    lost: dict[str, bool] = field(default_factory=dict)
    """The pods that ended on the machine, by name. The value is True for an eviction."""
    least_ready: int | None = None
    first_ended_at: datetime | None = None
    _ready: set[str] = field(default_factory=set)
    """The uids of the budget's pods that are Ready now."""

    def begin(self, pods: Iterable[SeenPod]) -> None:
        """Remember which pods of the budget are Ready before the first change."""
        covered = [pod for pod in pods if pod.app == self.budget_of]
        self._ready = {pod.uid for pod in covered if pod.ready}

    def on_change(self, change: Change) -> None:
        """Count the Ready pods again, and record a pod that ends on the machine.

        Pods without the label `app` are ignored. A pod counts as evicted if any of its changes said
        so.
        """
        pod = change.of
        if not isinstance(pod, SeenPod):
            return
        is_gone = change.after is None
        if pod.app == self.budget_of:
            is_ready = pod.ready and not is_gone
            self._count_ready(pod.uid, ready=is_ready)
        ends = is_gone or pod.ending or pod.evicted
        if ends and pod.app and pod.node == self.machine:
            self.first_ended_at = self.first_ended_at or change.at
            was_evicted = self.lost.get(pod.name, False)
            self.lost[pod.name] = was_evicted or pod.evicted

    def _count_ready(self, uid: str, *, ready: bool) -> None:
        """Record whether this pod is Ready, and update `least_ready`."""
        if ready:
            self._ready.add(uid)
        else:
            self._ready.discard(uid)
        count = len(self._ready)
        if self.least_ready is None or count < self.least_ready:
            self.least_ready = count


def watch(drill: Observation, machine: str) -> Watcher:
    """Watch the pods of this machine from now on.

    Call this before the fault. The threads of the witness update the returned watcher until the
    drill ends.
    """
    watcher = Watcher(machine)
    watcher.begin(drill.witness.pods.values())
    drill.news.listeners.append(watcher.on_change)
    return watcher


def judge_evictions(
    lost: Mapping[str, bool], expected: int, least_ready: int | None
) -> tuple[Finding, ...]:
    """Return findings that all pods were evicted, and that their disruption budget was kept.

    `lost` and `least_ready` come from a `Watcher`. `expected` is how many pods the machine had.
    More evictions than expected also keep the promise.
    """
    deleted = sorted(name for name, evicted in lost.items() if not evicted)
    evictions = len(lost) - len(deleted)
    seen = f"{evictions} evicted of {expected}"
    if deleted:
        seen += f", deleted: {', '.join(deleted)}"
    all_evicted = not deleted and len(lost) >= expected
    return (
        Finding("every pod of it was evicted, none deleted", all_evicted, seen),
        judge_budget(least_ready),
    )


def judge_budget(least_ready: int | None) -> Finding:
    """Return a finding that enough pods of the workload were always Ready.

    `least_ready` is None if no pod has changed. The promise then counts as not kept.
    """
    had_enough = least_ready is not None and least_ready >= AT_LEAST_READY
    return Finding(
        "their PDB was respected at every moment",
        had_enough,
        f"never fewer than {least_ready} of at least {AT_LEAST_READY} Ready",
    )


WATCHED_LATE_S = 1.0
"""How late the witness may see a change in Kubernetes.

On a busy host, the watches of the API server are delayed. Events of AWS have exact times.
"""


def in_order(
    promise: str, first: datetime | None, second: datetime | None, *, first_seen_late_s: float = 0.0
) -> Finding:
    """Return a finding that both events happened in this order.

    `first_seen_late_s` is how late the first event may have been seen. A time of None means that
    the event has not happened yet, so the promise is not kept.
    """
    return _judge_time(promise, first, second, -first_seen_late_s, float("inf"))


def within(
    promise: str, first: datetime | None, second: datetime | None, at_most_s: float
) -> Finding:
    """Return a finding that the second event came at most `at_most_s` seconds after the first.

    The promise is not kept if a time is None, or if the second event came before the first.
    """
    return _judge_time(promise, first, second, 0.0, at_most_s)


def _judge_time(
    promise: str,
    first: datetime | None,
    second: datetime | None,
    at_least_s: float,
    at_most_s: float,
) -> Finding:
    """Return a finding that the time from `first` to `second` is within both limits."""
    if first is None or second is None:
        return Finding(promise, False, "not yet")
    between_s = (second - first).total_seconds()
    is_in_range = at_least_s <= between_s <= at_most_s
    return Finding(promise, is_in_range, f"{between_s:.2f} s between")
