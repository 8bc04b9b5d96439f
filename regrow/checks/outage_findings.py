"""Judge what a lost etcd quorum has cost: which writes, how much time, and which pods. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from regrow.checks.findings import Finding, judge_none
from regrow.checks.witness import SeenPod
from regrow.checks.writer import Attempt


def judge_kept(promise: str, writes: Sequence[Attempt], found: Collection[int]) -> Finding:
    """`found` has the numbers of the writes that exist. Without any write, nothing is proven."""
    missing = [write.number for write in writes if write.number not in found]
    seen = f"{len(writes) - len(missing)} of {len(writes)}"
    if missing:
        seen += f"; the first missing one is number {missing[0]}"
    return Finding(promise, bool(writes) and not missing, seen)


def judge_reported_loss(
    writes: Sequence[Attempt], found: Collection[int], revision: int
) -> Finding:
    """Require that exactly the writes up to this revision exist, and that there were later ones."""
    expected = {write.number for write in writes if write.revision <= revision}
    existing = {write.number for write in writes if write.number in found}
    lost = len(writes) - len(existing)
    return Finding(
        "exactly the writes after the reported revision are lost",
        existing == expected and bool(expected) and lost > 0,
        f"{len(expected)} up to revision {revision}; {len(existing)} exist, {lost} are lost",
    )


def judge_same_pods(before: Mapping[str, SeenPod], now: Mapping[str, SeenPod]) -> Finding:
    changed = [pod.name for uid, pod in before.items() if uid not in now or not now[uid].ready]
    changed += [pod.name for uid, pod in now.items() if uid not in before]
    return judge_none("the workload has the same pods, all Ready", changed, f"{len(before)} pods")


def judge_same_processes(before: Collection[str], now: Collection[str]) -> Finding:
    """The API knows nothing of the time without it, so the processes themselves must show this."""
    ended = sorted(set(before) - set(now))
    return Finding(
        "the pods on the workers kept running all the time",
        bool(before) and not ended,
        f"{len(before) - len(ended)} of {len(before)} processes",
    )
