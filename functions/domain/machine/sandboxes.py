"""Decide whether a Ready Node can start no pods, because it cannot create their sandboxes. Pure.

Its network plugin or its container runtime is broken then, and the kubelet reports no condition.
The scheduler keeps choosing the Node, because it looks empty.

A pod's status looks the same while it waits for a Secret or a volume. So a pod counts only if its
latest warning is the kubelet's `FailedCreatePodSandBox`. The kubelet writes the times of events and
sandboxes, so everything about one Node is measured by that Node's clock.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import product

from functions.domain.objects.printable import listed
from functions.domain.objects.resources import NO_SANDBOX, Condition, InstanceId, Pod

FAILED = "FailedCreatePodSandBox"
"""The reason of the kubelet's event, and of the condition if the Node is at fault."""
NO_ADDRESSES = "NoFreeAddresses"
SAME_WORKLOADS = "SameWorkloads"
NO_START_ELSEWHERE = "NoStartElsewhere"
DOUBTS = {
    NO_ADDRESSES: "its network plugin has no free addresses, and the whole subnet may lack them",
    SAME_WORKLOADS: "the same workloads also fail where other pods start, so they may be wrong",
    NO_START_ELSEWHERE: "no pod was seen to start on another Node, so all Nodes may be affected",
}
"""The other reasons of the condition, each with why a repair may not help."""

PAST_SANDBOX = frozenset({"Pulling", "Pulled", "Created", "Started"})
"""These events prove a sandbox. Up to 1.35, a pod's status shows one only after the image pull."""

FAILS_FOR = timedelta(minutes=10)
MIN_OWNERS = 2
# The record keeps no more failures. With so many, the cause is hardly the single Node.
MOST_FAILURES = 10
# A plugin may break on one Node after another, so only a recent start shows that others work.
STARTED_WITHIN = timedelta(minutes=5)
_NO_ADDRESSES = re.compile(
    "no IP addresses available"  # host-local, as with flannel
    "|failed to assign an IP address|InsufficientFreeAddresses"  # Amazon's VPC CNI
    "|range is full|no more IPs available|no IPs currently available|ranges are exhausted"  # Cilium
    r"|failed to request (\d+ )?IPv[46] addresses",  # Calico
    re.IGNORECASE,
)


@dataclass(frozen=True)
class PodEvent:
    """A warning or an event in PAST_SANDBOX, with its first and its last time."""

    reason: str
    message: str
    first_at: datetime
    last_at: datetime


@dataclass(frozen=True)
class FailingPod:
    """A pod whose sandbox has failed since then, with the kubelet's last message."""

    pod: Pod
    since: datetime
    message: str


@dataclass(frozen=True)
class SandboxFailure:
    """A Node that starts no pods. `since` and `seen_at` are by the Node's clock.

    - `pods`, `owners`: the pods that have shown the failure, and the uids of their controllers.
    - `message`: the kubelet's message about the first of them.
    - `found_at`: when the sweep first found it.
    - `started_elsewhere_at`: the latest known start of a pod on another Node.
    - `is_over`: it is kept only because pods of these owners are still pending.
    """

    machine: InstanceId
    boot_id: str
    reason: str
    message: str
    pods: tuple[str, ...]
    owners: tuple[str, ...]
    since: datetime
    seen_at: datetime
    found_at: datetime
    started_elsewhere_at: datetime | None = None
    is_over: bool = False

    @property
    def condition(self) -> Condition:
        message = f"{self.message} (pods: {listed(self.pods)})"
        return Condition(NO_SANDBOX, "True", self.reason, message, self.since, self.seen_at)

    def events_of(self, pod: Pod) -> tuple[PodEvent, ...]:
        """Return what is known of the pod's events, because these expire after an hour."""
        is_known = str(pod) in self.pods and not self.precedes(pod)
        return (PodEvent(FAILED, self.message, self.since, self.since),) if is_known else ()

    def precedes(self, pod: Pod) -> bool:
        """Return whether one of its owners has created the pod since, as after an eviction."""
        return pod.owner in self.owners and (pod.created_at or self.found_at) > self.found_at


def long_waiting(pending: Iterable[Pod], now: datetime) -> list[Pod]:
    """Return the pods that may have had no sandbox for FAILS_FOR, the oldest first.

    A pod with a RuntimeClass may only lack its handler, so it never counts.
    """
    waiting = (
        pod
        for pod in pending
        if pod.lacks_sandbox and pod.owner and not (pod.has_runtime_class or pod.is_terminating)
        if now - (pod.created_at or now) >= FAILS_FOR
    )
    return sorted(waiting, key=lambda pod: pod.created_at or now)


def suspects(waiting: Iterable[Pod]) -> Mapping[str, Sequence[Pod]]:
    """Return the names of the Nodes where pods of several owners wait, with one pod of each.

    The newest comes first, because a pod that has always been stuck says least.
    """
    by_node: dict[str, dict[str | None, Pod]] = {}
    for pod in waiting:
        by_node.setdefault(pod.node_name, {}).setdefault(pod.owner, pod)
    return {
        name: list(reversed(pods.values()))
        for name, pods in by_node.items()
        if len(pods) >= MIN_OWNERS
    }


def last_start(pods: Iterable[Pod]) -> datetime | None:
    """Return when the last of these pods got a sandbox with a network of its own."""
    return max((pod.networked_at for pod in pods if pod.networked_at), default=None)


def working_at(pods: Sequence[Pod]) -> datetime | None:
    """Return the last start on a Node, unless a pod that came later has no sandbox yet."""
    started_at = last_start(pods)
    if started_at is None:
        return None
    later = (pod for pod in pods if (pod.created_at or started_at) > started_at)
    return None if any(pod.lacks_sandbox for pod in later) else started_at


def failing(
    pod: Pod, events: Sequence[PodEvent], not_before: datetime, now: datetime
) -> FailingPod | None:
    """Return the pod if its sandbox has failed for FAILS_FOR since `not_before`.

    The warning may be old. If the plugin cannot tear the failed sandbox down either, the kubelet
    tries only that from then on, and writes no further warning.
    """
    latest = max(events, key=lambda one: (one.last_at, one.reason == FAILED), default=None)
    if latest is None or latest.reason != FAILED:
        return None
    since = max(not_before, min(one.first_at for one in events if one.reason == FAILED))
    return FailingPod(pod, since, latest.message) if now - since >= FAILS_FOR else None


def blamed_owners(
    machine: InstanceId,
    pods: Sequence[FailingPod],
    started_at: datetime | None,
    earlier: Iterable[SandboxFailure],
    waiting_elsewhere: Iterable[Pod],
) -> set[str | None]:
    """Return the owners whose pods seem to fail on any Node.

    Their pods also wait on a Node that has no failure, have taken a failure along from another
    Node, or fail here again although another pod has `started_at` a time after the last failure.
    """
    owners = {pod.owner for pod in waiting_elsewhere}
    for failure, one in product(earlier, pods):
        if failure.machine != machine:
            is_blamed = failure.precedes(one.pod)
        else:
            has_worked = failure.is_over and started_at is not None and started_at > failure.seen_at
            is_blamed = has_worked and one.pod.owner in failure.owners
        owners |= {one.pod.owner} if is_blamed else set()
    return owners


def reason_of(
    pods: Sequence[FailingPod],
    blamed: Set[str | None],
    started_elsewhere_at: datetime | None,
    now: datetime,
) -> str:
    """Return FAILED if the Node is at fault, or else one of the DOUBTS."""
    if any(_NO_ADDRESSES.search(one.message) for one in pods):
        return NO_ADDRESSES
    if not is_recent_start(started_elsewhere_at, now):
        return NO_START_ELSEWHERE
    return SAME_WORKLOADS if any(one.pod.owner in blamed for one in pods) else FAILED


def is_recent_start(at: datetime | None, now: datetime) -> bool:
    return at is not None and now - at <= STARTED_WITHIN
