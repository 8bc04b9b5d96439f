"""Time the answer to a scale-in and to a burst of Spot interruptions.

All times come from the API server's watches and from the logs of the local AWS. So Regrow and the
peer are measured in the same way.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime

from lab.cluster import Cluster, wait_for
from lab.drills.drains.spot_storm import MACHINES, Storm, percentile
from lab.drills.helpers.aws_notices import NOTICE, interrupt
from lab.drills.helpers.many_nodes import NAMESPACE, Crowd
from lab.paths import WorldError
from regrow.checks.news import TERMINATE_ACTION, WARNING, machines_of
from regrow.checks.timeline import Tail
from regrow.checks.witness import Change, SeenNode, SeenPod, Witness
from tools.bench.comparing.contenders import Turns
from tools.bench.comparing.rows import Contender

SCALE_INS = 3
"""The scale-ins of one turn. Each is short, and the peer's time depends on its timer's phase."""

_WITHIN_S = 60.0
_LEASE_CHECK_S = 10.0


class Seen:
    """The times at which things happen to the machines, from the creation of this object on."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.ready_at: dict[str, datetime] = {}
        """When each pod became Ready, by its uid."""
        self.unready_at: dict[str, datetime] = {}
        """When each pod stopped being Ready, or began to terminate."""
        self.cordoned_at: dict[str, datetime] = {}
        self.last_pod_gone_at: dict[str, datetime] = {}
        self.witness = Witness(cluster.kubeconfig, namespace, self._on_change)
        self._events = Tail(cluster.world.place.log / "events.log")
        self._trail = Tail(cluster.world.place.log / "trail.log")
        self._events.new()
        self._trail.new()
        self._published_at: dict[str, dict[str, datetime]] = {}

    def published_at(self, what: str) -> dict[str, datetime]:
        """Return when AWS first published this type of event or state, by machine."""
        for line in self._events.new():
            if event := line.get("published"):
                for machine in machines_of(event):
                    kind = event["detail"].get("state") or event["detail-type"]
                    times = self._published_at.setdefault(kind, {})
                    times.setdefault(machine, datetime.fromisoformat(line["at"]))
        return self._published_at.get(what, {})

    def hook_completed_at(self) -> datetime:
        """Return when AWS got the first CompleteLifecycleAction since the last call."""
        for call in self._trail.new():
            if call["operation"] == "CompleteLifecycleAction":
                return datetime.fromisoformat(call["at"])
        raise WorldError("The machine has left its group, but nobody has completed its hook.")

    def pods_on(self, machine: str) -> list[SeenPod]:
        return [pod for pod in self.witness.pods.values() if pod.node == machine]

    def _on_change(self, change: Change) -> None:
        if isinstance(change.after, SeenNode) and change.after.unschedulable:
            self.cordoned_at.setdefault(change.after.name, change.at)
        if isinstance(change.after, SeenPod) and change.after.ready:
            self.ready_at.setdefault(change.after.uid, change.at)
        elif isinstance(change.before, SeenPod) and change.before.ready:
            self.unready_at.setdefault(change.before.uid, change.at)
        if isinstance(change.of, SeenPod) and change.of.node and change.after is None:
            self.last_pod_gone_at[change.of.node] = change.at


@contextmanager
def watching(cluster: Cluster, namespace: str = NAMESPACE) -> Iterator[Seen]:
    seen = Seen(cluster, namespace)
    seen.witness.start()
    try:
        _until("the first lists of the cluster's objects", seen.witness.has_listed)
        yield seen
    finally:
        seen.witness.stop()


def burst(turns: Turns, contender: Contender) -> float:
    """Interrupt 50 Spot machines. Return the 99th percentile of the seconds until the cordon.

    One more machine is interrupted before, so that each contender has handled an event already.
    """
    cluster = turns.cluster
    with turns.turn(contender, MACHINES + 1) as workers, watching(cluster) as seen:
        first, *others = workers.machines
        interrupt(cluster, [first])
        _until(f"the drain of {first}", lambda: not seen.pods_on(first))
        _pause(2, 3)
        interrupt(cluster, others)
        deadline = time.monotonic() + NOTICE.total_seconds()
        while not seen.cordoned_at.keys() >= set(others) and time.monotonic() < deadline:
            time.sleep(0.2)
        warned_at = seen.published_at(WARNING)
        storm = Storm({machine: warned_at[machine] for machine in others}, dict(seen.cordoned_at))
    return p99_s(storm)


def p99_s(storm: Storm) -> float:
    """A machine that was not cordoned before EC2 took it counts with the whole notice."""
    missed = len(storm.warned_at) - len(storm.waits_s)
    slowest_s = percentile(storm.waits_s + missed * [NOTICE.total_seconds()], 99)
    if slowest_s is None:
        raise WorldError("EC2 has announced no interruption.")
    return slowest_s


@dataclass(frozen=True)
class ScaleIn:
    """Seconds from the event to the cordon, and from the last pod's end to the completed hook."""

    cordoned_s: float
    hook_s: float


def scale_ins(turns: Turns, contender: Contender) -> list[ScaleIn]:
    """Take machines out of their group, one after the other. The first follows a quiet hour.

    The hour is not waited for. Lambda retires all environments instead, and only the work that
    Regrow does by the clock starts new ones. The peer never sleeps, so an hour changes nothing.
    """
    cluster = turns.cluster
    # One machine stays, as in a real group.
    with turns.turn(contender, SCALE_INS + 1, grace_s=30) as workers, watching(cluster) as seen:
        if contender is not Contender.PEER:
            turns.retire_environments()
            cluster.sweep()
            _pause(_LEASE_CHECK_S, 2 * _LEASE_CHECK_S)
        return [_scale_in(workers, seen, machine) for machine in workers.machines[1:]]


def _scale_in(workers: Crowd, seen: Seen, machine: str) -> ScaleIn:
    cluster = workers.cluster
    # After each message, the peer does not read its queue for up to 2 s.
    _pause(4, 5)
    cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
        InstanceId=machine, ShouldDecrementDesiredCapacity=True
    )
    _until("the evictions", lambda: all(pod.ending for pod in seen.pods_on(machine)))
    # In place of a kubelet, whose containers take this long to end. Regrow holds a hook for 3 s
    # after the cordon, in case the scheduler has just bound a pod.
    _pause(4, 6)
    for pod in seen.pods_on(machine):
        workers.core.delete_namespaced_pod(
            pod.name, NAMESPACE, grace_period_seconds=0, _preload_content=False
        )
    _until(f"the end of {machine}", lambda: machine in seen.published_at("shutting-down"))
    cordoned = seen.cordoned_at[machine] - seen.published_at(TERMINATE_ACTION)[machine]
    hook = seen.hook_completed_at() - seen.last_pod_gone_at[machine]
    return ScaleIn(cordoned.total_seconds(), hook.total_seconds())


def _until(event: str, has_happened: Callable[[], bool]) -> None:
    wait_for(event, has_happened, within_s=_WITHIN_S)


def _pause(least_s: float, most_s: float) -> None:
    """Wait for a random time, so that the next event meets each timer in any phase."""
    time.sleep(random.uniform(least_s, most_s))  # noqa: S311
