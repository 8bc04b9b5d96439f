"""The one rule for a serving pod that has no place on another Node. Pure.

The rule depends on what will happen to the machine, not on which feature drains it. `placement.py`
finds the places, and `plans/eviction_order.py` applies the rule.
docs/contributing/design/places.md explains it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import Enum, auto

from functions.domain.objects.resources import InstanceId, Node, Pod

# After a stop, the evicted pods need this long to start on their Node again.
STOPPED_FOR = timedelta(minutes=5)
# For so long, Regrow believes the scheduler that a workload has no place.
REMEMBERED_FOR = timedelta(hours=6)
_STARTS_WITHIN, _RESTARTS_WITHIN = timedelta(minutes=15), timedelta(minutes=5)
_NAMED = 3


class Fate(Enum):
    """What will happen to a machine that is drained."""

    # AWS only recommends to leave it.
    STAYS = auto()
    # Regrow has chosen to terminate it, and can still take that back.
    REPLACED = auto()
    STARTS_NO_PODS = auto()
    REBOOTED = auto()
    REBOOTED_BY_AWS = auto()
    # It is lost in any case, but a place may still come.
    LOST = auto()
    # It is down, or it is lost and no successor is on its way.
    LOST_NOW = auto()


class Turn(Enum):
    """When a pod is evicted."""

    NOW = auto()
    # The drain waits for it. Only the end of the machine forces it out.
    WAITS = auto()
    # It goes when nothing else stands before the reboot or the termination.
    LAST = auto()
    # It stays, and the drain does not wait for it.
    NEVER = auto()
    # It goes in the drain that the terminate hook holds, so this one does not wait for it.
    AFTER_SUCCESSOR = auto()


_WITHOUT_PLACE = {
    Fate.REBOOTED: Turn.LAST,
    Fate.REBOOTED_BY_AWS: Turn.NEVER,
    Fate.LOST_NOW: Turn.NOW,
}


@dataclass(frozen=True)
class Lack:
    """Why a pod has no place. `reason` follows its name, as in "needs 3 CPUs; …".

    A pod `is_bound` if it could outlive its machine nowhere: it has no controller, asks for its
    Node by name, or has a disposable local volume.
    """

    pod: Pod
    reason: str
    is_bound: bool = False
    # Its successor might never start: on a Node that starts no pods, or behind other Pending pods.
    has_trap: bool = False
    # The machine's own successor is sure to fit it, together with all other such pods.
    fits_successor: bool = False

    def __str__(self) -> str:
        return f"the pod {self.pod} {self.reason}"


@dataclass(frozen=True)
class Places:
    """Where the pods of one machine can go. All keys are uids. By default, each has a place.

    - `later`: pods that wait for others, because the scheduler could give their room to those. They
      are in the order in which they go.
    - `is_sure`: the pods with a place get one in whatever order the scheduler takes them, and none
      has a rule that only the scheduler judges.
    - `nodes`: how many Nodes these pods fill.
    - `budget_obstacle`: why the PDBs would not let all pods without a place go together.
    - `expects_successor`: the machine's group is bringing another worker.
    - `alone`: the owners that have no Ready pod on another Node. The value says whether one of
      their pods has left, and its successor is not Ready yet.
    - `unread`: why nothing is known.
    """

    lacks: Mapping[str, Lack] = field(default_factory=dict)
    later: tuple[str, ...] = ()
    is_sure: bool = True
    nodes: int = 0
    budget_obstacle: str = ""
    expects_successor: bool = False
    alone: Mapping[str, bool] = field(default_factory=dict)
    unread: str = ""

    @classmethod
    def of_none(cls, pods: Iterable[Pod]) -> Places:
        """Return the worst answer. A plan that it does not change needs no real one."""
        return cls({pod.uid: Lack(pod, "may have no place") for pod in pods if pod.serves})

    def with_successor(self, *, fits: bool) -> Places:
        """Return the answer if the machine's successor `fits` each pod that could outlive it."""
        lacks = {
            uid: replace(lack, fits_successor=fits and not lack.is_bound)
            for uid, lack in self.lacks.items()
        }
        return replace(self, lacks=lacks)

    def turn_of(self, pod: Pod, fate: Fate) -> tuple[Turn, str]:
        """Return when the pod goes, and why not now."""
        is_blind = self.unread and not self.expects_successor
        if fate is Fate.LOST_NOW or (is_blind and fate is Fate.LOST):
            return Turn.NOW, ""
        if self.unread and pod.serves:
            turn = Turn.NEVER if fate is Fate.REBOOTED_BY_AWS else Turn.WAITS
            return turn, f"Regrow cannot tell whether it has a place ({self.unread})"
        lack = self.lacks.get(pod.uid)
        if lack is None:
            is_later = pod.uid in self.later
            return (Turn.WAITS, "others get their place first") if is_later else (Turn.NOW, "")
        if lack.fits_successor and fate is Fate.REPLACED:
            return Turn.AFTER_SUCCESSOR, f"it {lack.reason}, and waits for the next worker"
        if lack.has_trap and fate is Fate.REBOOTED and not self.budget_obstacle:
            return Turn.NEVER, f"it {lack.reason}"
        is_given_up = lack.is_bound and fate in (Fate.REPLACED, Fate.LOST)
        if is_given_up or (pod.owner is None and fate is Fate.STARTS_NO_PODS):
            return Turn.LAST, f"it {lack.reason}"
        return _WITHOUT_PLACE.get(fate, Turn.WAITS), f"it {lack.reason}"

    def staying(self, fate: Fate) -> list[Lack]:
        """Return the pods that stay for lack of a place."""
        turns = (Turn.WAITS, Turn.NEVER)
        return [one for one in self.lacks.values() if self.turn_of(one.pod, fate)[0] in turns]


def as_drained(pod: Pod, now: datetime) -> Pod:
    """Note that an unready pod only starts or restarts, so that it has something to lose."""
    if pod.serves or pod.created_at is None:
        return pod
    since = pod.unready_since or pod.created_at
    starts = now - pod.created_at < _STARTS_WITHIN and not pod.lacks_sandbox
    restarts = now - since < _RESTARTS_WITHIN < since - pod.created_at
    return replace(pod, is_restarting=True) if starts or restarts else pod


def owners_alone(
    here: Collection[Pod], elsewhere: Mapping[str, Collection[Pod]], since: datetime
) -> dict[str, bool]:
    """Return `Places.alone` for a Node that was cordoned at `since`.

    `elsewhere` has the pods on other Nodes of each owner in question.
    """
    ending, began = {pod.owner for pod in here if pod.is_terminating}, since.replace(microsecond=0)
    return {
        owner: owner in ending or any((pod.created_at or began) >= began for pod in pods)
        for owner, pods in elsewhere.items()
        if not any(pod.ready for pod in pods)
    }


def described(lacks: list[Lack]) -> str:
    """Return what the first pods lack, and how many others have no place."""
    others = f". {len(lacks) - _NAMED} more pods have no place" if len(lacks) > _NAMED else ""
    return ". Also, ".join(map(str, lacks[:_NAMED])) + others


@dataclass(frozen=True)
class DrainRecord:
    """What the drains of one machine have evicted, and what the scheduler has made of it.

    - `owners`: the uids of the controllers of the evicted pods. The last went at `evicted_at`.
    - `reboots_by`: pods without a place have gone last, so they are Pending until then.
    - `refusals`: the scheduler's message for each owner whose next pod found no Node.
    - `doubted_after`: a Node that joins after this time may have room for them. That gets one try.
    - `stopped_until`: no drain begins before, because of `stop_reason`.
    - `repair_stopped_until`: the same for repairs alone, after their drain has stalled.
    """

    instance: InstanceId
    owners: tuple[str, ...] = ()
    evicted_at: datetime | None = None
    reboots_by: datetime | None = None
    refusals: tuple[tuple[str, str], ...] = ()
    doubted_after: datetime | None = None
    stopped_until: datetime | None = None
    repair_stopped_until: datetime | None = None
    stop_reason: str = ""

    def refusals_among(self, nodes: Iterable[Node]) -> dict[str, str]:
        """Return the refusals, unless one of these Nodes is news to the scheduler."""
        after = self.doubted_after
        is_doubted = after and any(one.created_at and one.created_at > after for one in nodes)
        return {} if is_doubted else dict(self.refusals)

    def end_of_stop(self, *, is_repair: bool) -> datetime | None:
        return (is_repair and self.repair_stopped_until) or self.stopped_until

    def why_stopped(self, now: datetime, *, is_repair: bool) -> str | None:
        if now >= (self.end_of_stop(is_repair=is_repair) or now):
            return None
        return f"Regrow has stopped its drain, because {self.stop_reason}"
