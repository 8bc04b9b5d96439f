"""A cluster with everything that observes it, and the checks that most faults need."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from regrow.checks.alerts import Subscriber
from regrow.checks.findings import Before, ClusterState, Finding, judge
from regrow.checks.news import News
from regrow.checks.timeline import Timeline
from regrow.checks.witness import Witness

_CHECK_EVERY_S = 0.2
_LONGEST_BACKOFF_S = 1.0
_JOIN_PROMISES = {
    "hook": "the new machine was held by its launch hook",
    "minted": "it got a token of its own",
    "approved_client": "its client certificate was approved",
    "ready": "its Node became Ready",
    "approved_serving": "its serving certificate was approved",
    "in_service": "its launch hook was completed",
}
"""The promises about the join of a new machine, by the milestone that proves each."""


class ObservedCluster(Protocol):
    def members(self, group_name: str | None = None) -> tuple[dict[str, str], int]:
        """Return each member's lifecycle state and the desired capacity, by default of workers."""

    def query(self, partition: str) -> list[dict[str, Any]]:
        """Return the items of Regrow's table with this partition key, in DynamoDB's format."""


@dataclass(frozen=True)
class Observation:
    """A running cluster with its workload and everything that observes it.

    - `witness` watches the objects in Kubernetes.
    - `timeline` has the entries and the milestones of the drill so far.
    - `news` adds AWS's events, Regrow's history and the witness's changes to the timeline.
    - `alerts` receives Regrow's alerts.
    - `show` prints a line.
    """

    cluster: ObservedCluster
    witness: Witness
    timeline: Timeline
    news: News
    alerts: Subscriber
    show: Callable[[str], None]

    def until(
        self,
        judge_all: Callable[[], tuple[Finding, ...]],
        *,
        within_s: float,
        every_s: float = _CHECK_EVERY_S,
    ) -> tuple[Finding, ...]:
        """Repeat the checks until every promise is kept or the time is over.

        Return the last findings. A timeout raises no error, but leaves a finding that is not kept.

        `judge_all` must read the state of the cluster in each call. It is called at least once. New
        events go to the timeline before each call.
        """
        deadline = time.monotonic() + within_s
        while True:
            began_s = time.monotonic()
            self.news.read()
            findings = judge_all()
            all_kept = all(finding.kept for finding in findings)
            if all_kept or time.monotonic() > deadline:
                return findings
            # Slow checks back off. They would otherwise take the CPU from a local cluster.
            backoff_s = min(_LONGEST_BACKOFF_S, 10 * (time.monotonic() - began_s))
            time.sleep(max(every_s, backoff_s))

    def expect(self, promise: str, holds: Callable[[], bool], *, within_s: float) -> Finding:
        """Wait until `holds` returns True, and return a finding that says how long it took.

        After `within_s` seconds, return a finding that is not kept. The finding counts only if the
        drill adds it to its result.
        """
        started = time.monotonic()
        (found,) = self.until(lambda: (Finding(promise, holds(), ""),), within_s=within_s)
        if not found.kept:
            return Finding(promise, False, f"not within {within_s:.0f} s")
        waited_s = time.monotonic() - started
        return Finding(promise, True, f"after {waited_s:.1f} s")

    def wait(self, seconds: float) -> None:
        """Wait for this many seconds. Events still go to the timeline."""
        deadline = time.monotonic() + seconds
        self.news.read()
        while time.monotonic() < deadline:
            time.sleep(_CHECK_EVERY_S)
            self.news.read()

    def state(self, group: str | None = None) -> ClusterState:
        """Return the current state of the cluster, with the members of one Auto Scaling group.

        The default is the workers' group.
        """
        members, desired = self.cluster.members(group)
        open_cases = tuple(self.open_cases())
        return ClusterState(
            nodes=self.witness.nodes,
            pods=self.witness.pods,
            members=members,
            desired=desired,
            open_cases=open_cases,
            events_delivered=self.news.events_delivered,
        )

    def open_cases(self) -> list[str]:
        """Return the machines for which Regrow has an open case."""
        cases = self.cluster.query("case")
        return [item["sk"]["S"] for item in cases]

    def reached(self, milestone: str, promise: str) -> Finding:
        """Return a finding that says whether and when the timeline reached this milestone.

        This does not wait. `milestone` must be in `timeline.MILESTONES`, or it never counts as
        reached.
        """
        at_s = self.timeline.milestone_seconds().get(milestone)
        if at_s is None:
            return Finding(promise, False, "not yet")
        return Finding(promise, True, f"after {at_s:.1f} s")

    def judge_join(self) -> tuple[Finding, ...]:
        """Return a finding for each step of a new machine's join.

        The timeline has the steps from the witness and from AWS.
        """
        return tuple(
            self.reached(milestone, promise) for milestone, promise in _JOIN_PROMISES.items()
        )

    def judge_healed(self, before: Before) -> tuple[Finding, ...]:
        """Return findings that the machine is gone and the cluster is complete without it."""
        return judge(before, self.state(), events_allowed=True)

    def approval_figures(self) -> dict[str, float | None]:
        """Return how long the certificate requests of new machines waited for their approval.

        The witness has seen both moments.
        """
        between = self.timeline.between
        return {
            "requested_to_approved_client_s": between("requested", "approved_client"),
            "requested_to_approved_serving_s": between("requested_serving", "approved_serving"),
        }
