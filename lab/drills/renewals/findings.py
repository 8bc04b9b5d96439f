"""Judge a renewal by what the witnesses have seen. This module calls no API."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from regrow.checks.etcd import EtcdState
from regrow.checks.findings import WORKLOAD_APP, Finding, judge_none
from regrow.checks.witness import Change, SeenNode, SeenPod

MOVED_TWICE_AT_MOST = 0.1
"""A share of the pods. If successors ignored which Nodes are outdated, it would be a quarter."""


@dataclass
class Course:
    """Follows the workload's pods and the workers' Nodes, as a listener of `News`.

    `first_pods` has the uids of the pods at the start, and `serving` the workers that take pods.
    `other_nodes` are not in the workers' group.
    """

    first_pods: frozenset[str]
    other_nodes: frozenset[str]
    serving: set[str]
    fewest_serving: int
    ended: dict[str, bool] = field(default_factory=dict)
    """The pods that have ended, by uid. The value is True for an eviction."""

    def on_change(self, change: Change) -> None:
        seen = change.of
        is_gone = change.after is None
        if isinstance(seen, SeenNode) and seen.name not in self.other_nodes:
            if seen.ready and not seen.unschedulable and not is_gone:
                self.serving.add(seen.name)
            else:
                self.serving.discard(seen.name)
            self.fewest_serving = min(self.fewest_serving, len(self.serving))
        elif isinstance(seen, SeenPod) and seen.app == WORKLOAD_APP and (is_gone or seen.ending):
            self.ended[seen.uid] = self.ended.get(seen.uid, False) or seen.evicted

    @property
    def moved_again(self) -> int:
        """Return how many successors of the first pods had to move too."""
        return len(set(self.ended) - self.first_pods)

    def judge_moves(self) -> tuple[Finding, ...]:
        count = len(self.first_pods)
        evicted = {uid for uid, by_eviction in dict(self.ended).items() if by_eviction}
        return (
            Finding(
                "every pod was evicted, none deleted",
                self.first_pods <= evicted and len(evicted) == len(self.ended),
                f"{len(evicted)} evicted, {len(self.ended) - len(evicted)} deleted",
            ),
            Finding(
                "most pods moved once",
                self.moved_again <= count * MOVED_TWICE_AT_MOST,
                f"{self.moved_again} of {count} moved again",
            ),
        )

    def judge_launched_first(self, workers: int) -> Finding:
        return Finding(
            f"at every moment {workers} or more workers took pods",
            self.fewest_serving >= workers,
            f"{self.fewest_serving} at least",
        )

    def judge_unmoved(self) -> Finding:
        moved = self.first_pods & set(self.ended)
        return Finding(
            "no pod was lost or moved", not moved, f"{len(moved)} of {len(self.first_pods)}"
        )


def judge_nothing_left(
    nodes: Sequence[Mapping[str, Any]], protected: Collection[str], refresh: str
) -> Finding:
    """`nodes` are Kubernetes' objects, and `refresh` is the status of the latest refresh."""
    left = [
        f"{taint['key']} on {node['metadata']['name']}"
        for node in nodes
        for taint in node["spec"].get("taints", ())
        if taint["key"].startswith("regrow.dev/")
    ]
    left += [f"the protection of {machine}" for machine in protected]
    if refresh in ("Pending", "InProgress", "Cancelling"):
        left.append(f"a refresh that is {refresh}")
    return judge_none("no taint, protection or instance refresh of Regrow is left", left)


def judge_leader_last(states: Sequence[EtcdState], old: Collection[str]) -> Finding:
    """The leader at the start counts, because each leader hands over before it leaves."""
    removed = [
        name
        for earlier, later in pairwise(states)
        for name in sorted((earlier.names - later.names).intersection(old))
    ]
    leader = states[0].leader_name if states else None
    return Finding(
        "the leader of etcd left last",
        len(removed) == len(old) and removed[-1] == leader,
        f"{leader} led; they left in the order {', '.join(removed)}",
    )
