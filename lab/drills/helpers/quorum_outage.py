"""Watch one loss of etcd's quorum, from the failure until the cluster is complete again."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import ControlPlanes, control_planes
from lab.drills.helpers.stolen_token import run_in
from lab.drills.helpers.terminal import REGROW, follow
from regrow.checks.findings import Finding, judge_none
from regrow.checks.observer import within
from regrow.checks.outage_findings import judge_kept, judge_same_pods, judge_same_processes
from regrow.checks.witness import SeenPod
from regrow.checks.writer import Attempt

WRITES_BEFORE = 10
"""How many writes must be confirmed before a failure, so that there is something to lose."""
_CHECK_ETCD_EVERY_S = 3.0
_LONGEST_DEFAULT_WAIT_S = 300.0
_CLOSED_BADLY = ("cancelled", "failed")
_POD_PROCESSES = "grep -hs '^[0-9]* (pause) ' /proc/[0-9]*/stat | cut -d ' ' -f 1,22"
"""Prints the id and the start time of each process of the workload (proc_pid_stat(5))."""


def stored_restore(cluster: Cluster) -> dict[str, Any]:
    """Return Regrow's record of its latest restore. It is empty before the first one."""
    items = cluster.query("restore")
    return dict(json.loads(items[0]["record"]["S"])) if items else {}


def regrow(drill: DrillContext, *arguments: str, within_s: float = 3600) -> Finding:
    """Run the operator's command, without a kubeconfig, and show what it prints."""
    typed = " ".join(["regrow", *arguments])
    drill.timeline.note(typed)
    code, _ = follow(
        [*REGROW, *arguments, "--cluster", drill.cluster.name],
        {**drill.cluster.environment, "KUBECONFIG": "/dev/null"},
        lambda line, _: drill.show(f"    {line}"),
        within_s=within_s,
    )
    return Finding(f"`{typed}` succeeded", code == 0, f"exit code {code}")


def pod_processes(cluster: Cluster) -> list[str]:
    workers, _ = cluster.members()
    return [
        f"{worker} {process}"
        for worker in workers
        for process in run_in(cluster, worker, "sh", "-c", _POD_PROCESSES).splitlines()
    ]


@dataclass
class Outage:
    """Collects the findings of one outage. A drill calls the methods in their order.

    `restore` is Regrow's record of the restore for this outage, as it was last read. `found` has
    the numbers of the writes that exist at the end.
    """

    planes: ControlPlanes
    pods_before: Mapping[str, SeenPod]
    processes_before: Sequence[str]
    number_before: int
    cluster_id_before: str
    findings: list[Finding] = field(default_factory=list)
    victims: Sequence[str] = ()
    failed_at: datetime | None = None
    is_back: bool = False
    restore: dict[str, Any] = field(default_factory=dict)
    found: frozenset[int] = frozenset()
    _lost_s: float = 0.0
    _shown_steps: int = 0

    @property
    def drill(self) -> DrillContext:
        return self.planes.drill

    @property
    def written_before(self) -> list[Attempt]:
        """The confirmed writes from before the outage."""
        return [one for one in self.planes.writer.confirmed() if one.began_s < self._lost_s]

    @property
    def written_after(self) -> list[Attempt]:
        return [one for one in self.planes.writer.confirmed() if one.began_s >= self._lost_s]

    def await_writes(self) -> None:
        """Wait until the writer has made some more writes."""
        confirmed = self.planes.writer.confirmed
        wanted = len(confirmed()) + WRITES_BEFORE
        wait_for("some confirmed writes", lambda: len(confirmed()) >= wanted)

    def fail(
        self,
        victims: Sequence[str],
        how: Callable[[Sequence[str]], object],
        *,
        after_writes: bool = True,
    ) -> None:
        """Let these machines fail, and wait until no etcd answers."""
        if after_writes:
            self.await_writes()
        self.victims = victims
        self.failed_at = datetime.now(UTC)
        if self.drill.timeline.began_at is None:
            self.drill.timeline.begin(self.failed_at)
        how(victims)
        self.expect("etcd lost its quorum", lambda: self.planes.etcd.last is None)
        self._lost_s = time.monotonic()

    def expect(self, promise: str, holds: Callable[[], bool]) -> None:
        within_s = self.drill.healed_within_s
        self.findings.append(self.drill.expect(promise, holds, within_s=within_s))

    def await_recovery(self) -> bool:
        """Wait for the API, and then for a complete cluster. Return whether the API is back."""
        drill = self.drill
        deadline_s = time.monotonic() + _LONGEST_DEFAULT_WAIT_S + drill.healed_within_s
        while not self.written_after and time.monotonic() < deadline_s:
            if self._read_stage() in _CLOSED_BADLY:
                break
            drill.wait(1.0)
        stage = self._read_stage()
        self.is_back = bool(self.written_after)
        self.findings.append(
            Finding("the API accepts writes again", self.is_back, f"the restore is {stage}")
        )
        if not self.is_back:
            return False
        drill.timeline.add(self._back_at(), "writer", "the API accepts writes", milestone="writes")
        within_s = drill.healed_within_s * len(self.victims)
        self.findings += drill.until(self._judge_complete, within_s=within_s, every_s=2.0)
        self.planes.writer.end()
        self.found = self.planes.writer.found()
        self.findings += (
            judge_kept("every write after the outage exists", self.written_after, self.found),
            judge_same_processes(self.processes_before, pod_processes(drill.cluster)),
        )
        return True

    def may_begin_at(self) -> datetime:
        """Return when the operator asked for the restore, or else when Regrow's wait ended."""
        return datetime.fromisoformat(self.restore["requested_at"] or self.restore["begins_at"])

    def judge_cluster_id(self, *, changes: bool) -> Finding:
        before, now = self.cluster_id_before, self.planes.etcd.states[-1].cluster_id
        promise = "etcd has a new cluster id" if changes else "etcd has the same cluster id"
        return Finding(promise, (before != now) == changes, f"{before}, then {now}")

    def result(self, may_begin_at: datetime | None = None, limit_s: float = 0.0) -> DrillResult:
        """`limit_s` counts from `may_begin_at`, and holds only without AWS's delays."""
        figures: dict[str, float | None] = {}
        if self.is_back and self.failed_at and may_begin_at:
            back_at = self._back_at()
            lost = [one for one in self.written_before if one.number not in self.found]
            figures = {
                "may_begin_to_writes_s": round((back_at - may_begin_at).total_seconds(), 2),
                "failure_to_writes_s": round((back_at - self.failed_at).total_seconds(), 2),
                "confirmed_writes": float(len(self.planes.writer.confirmed())),
                "lost_writes": float(len(lost)),
            }
            if self.drill.cluster.delays == "instant":
                promise = f"it accepted them within {limit_s:.0f} s of when Regrow might begin"
                self.findings.append(within(promise, may_begin_at, back_at, limit_s))
        return DrillResult(self.victims[0], tuple(self.findings), figures, has_api=self.is_back)

    def _back_at(self) -> datetime:
        ago = timedelta(seconds=time.monotonic() - self.written_after[0].ended_s)
        return datetime.now(UTC) - ago

    def _judge_complete(self) -> tuple[Finding, ...]:
        stage = self._read_stage()
        nodes = self.drill.witness.nodes
        machines = {*self.planes.workers, *self.planes.etcd.states[-1].names}
        return (
            judge_none("no Node of a lost machine is left", nodes.keys() - machines),
            Finding("Regrow has closed the restore", stage == "done", stage),
            *self.planes.judge_whole(),
            judge_same_pods(self.pods_before, self.drill.witness.pods),
        )

    def _read_stage(self) -> str:
        """Add the new steps of the restore to the timeline, and return its stage."""
        stored = stored_restore(self.drill.cluster)
        if stored.get("number", 0) <= self.number_before:
            return "not begun"
        if stored["number"] != self.restore.get("number"):
            self._shown_steps = 0
        self.restore = stored
        for step in stored["steps"][self._shown_steps :]:
            at = datetime.fromisoformat(step["at"])
            self.drill.timeline.add(at, "step", f"{step['stage']}: {step['text']}")
        self._shown_steps = len(stored["steps"])
        return str(stored["steps"][-1]["stage"])


@contextmanager
def outage(drill: DrillContext) -> Iterator[Outage]:
    with control_planes(drill, check_every_s=_CHECK_ETCD_EVERY_S, keeps_writes=True) as planes:
        yield Outage(
            planes,
            drill.witness.pods,
            pod_processes(drill.cluster),
            stored_restore(drill.cluster).get("number", 0),
            planes.etcd.states[-1].cluster_id,
        )
