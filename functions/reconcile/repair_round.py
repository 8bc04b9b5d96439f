"""Let the repairs of one batch decide on one read of the cluster.

That read does not show what these repairs do. So only the first repair may act on it. The
exception are reboots of silent machines: they are unavailable already, so one reboot changes
nothing for the next but the number of machines under repair, which is counted here.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cache
from threading import Event, Lock

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.circuit_breaker import ClusterHealth
from functions.domain.policy.repair_policy import RepairAction, RepairRecord
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.decision import Decision, apply_guards, check, propose
from functions.reconcile.hosts import LARGE
from functions.reconcile.plan import RebootInstance
from functions.reconcile.ports import Ports
from functions.reconcile.shared_reads import SharedCluster, share_reads
from functions.settings import Settings

# A pass on its own reads its machine first, and then the cluster. A pass of the round may come so
# much later than either read.
_MOST_DELAY = timedelta(seconds=1)


class RepairRound:
    """Its reads begin with the first decision, so they show the cordons of the batch."""

    def __init__(
        self,
        machines: Sequence[InstanceId],
        ports: Ports,
        settings: Settings,
        clock: Callable[[], datetime],
    ) -> None:
        self._ports = share_reads(ports, machines)
        self._cluster = SharedCluster(self._ports, settings.cluster)
        self._settings = settings
        self._clock = clock
        self._lock = Lock()
        self._began_at: datetime | None = None
        self._read_at: datetime | None = None
        self._late: set[InstanceId] = set()
        self._admitted: list[tuple[Decision, Event]] = []
        self._is_closed = False
        self._is_large = False

    def decide(self, request: ReconcileRequest) -> Decision:
        now = self._clock()
        began_at = self._began_at = self._began_at or now

        @cache
        def cluster() -> ClusterSnapshot:
            asked_at, snapshot = self._clock(), self._cluster.read(now)
            read_at = self._read_at = self._read_at or self._clock()
            self._is_large = len(snapshot.instances) > LARGE
            if max(now - began_at, asked_at - read_at) > _MOST_DELAY:
                self._late.add(request.instance)
            return snapshot

        proposal = propose(request, cluster, self._ports, self._settings, now=now)
        return check(proposal, cluster, self._ports, self._settings)

    def admit(self, decision: Decision) -> Event | None:
        """Return None if the repair must decide again. Else set the event when it has ended."""
        with self._lock:
            if self._is_closed or decision.facts.instance_id in self._late:
                return None
            if self._admitted and not self._may_join(decision):
                return None
            self._admitted.append((decision, ended := Event()))
            return ended

    @property
    def has_used_its_time(self) -> bool:
        """Return whether a repair has begun, and another read would take too much of the time."""
        return self._is_large and bool(self._admitted)

    def close(self) -> None:
        """Admit no further repair, and wait for the admitted ones, so that a read shows them."""
        with self._lock:
            self._is_closed = True
        for _, ended in self._admitted:
            ended.wait()

    def _may_join(self, decision: Decision) -> bool:
        """Ask the guards again, as if the admitted reboots were stored."""
        facts, health = decision.facts, decision.facts.cluster_health
        earlier = [_after_silent_reboot(one) for one, _ in self._admitted]
        if not (all(earlier) and _after_silent_reboot(decision)):
            return False
        if not isinstance(health, ClusterHealth):
            return False
        records = {one.instance: one for one in (*health.repair_records, *earlier) if one}
        health = replace(health, repair_records=tuple(records.values()))
        facts = replace(facts, cluster_health=health)
        return apply_guards(facts, decision.verdict, decision.plan, self._settings).may_act


def _after_silent_reboot(decision: Decision) -> RepairRecord | None:
    """Return the record that the plan will store, None unless it reboots a silent machine."""
    problem = decision.verdict.problem
    for step in decision.plan.steps if problem and not problem.kubelet_answers else ():
        if isinstance(step, RebootInstance):
            return step.record.with_attempt(RepairAction.REBOOT, decision.facts.observed_at)
    return None
