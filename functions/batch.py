"""Run the passes for one batch of the pass queue, all at the same time.

The passes of workers share their reads, and those that cordon go before those that evict. A pass
that fails or takes long keeps only its own messages in the queue.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Executor, Future, wait
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from threading import Lock

from functions.domain.objects.requests import (
    ALL_CONTROL_PLANES,
    ALL_LEASES,
    ALL_RENEWALS,
    ALL_ZONES,
    ReconcileRequest,
    merge_requests,
)
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import RepairAction
from functions.reconcile.decision import Decision, check, propose
from functions.reconcile.execute import PassResult, time_for_step
from functions.reconcile.instance_pass import carry_out, finish_pass, run_pass
from functions.reconcile.lease_check import run_lease_check
from functions.reconcile.message_hold import MessageHold
from functions.reconcile.plan import (
    IMMEDIATELY,
    DeleteRemainingPods,
    Evict,
    LaunchSuccessor,
    Requeue,
)
from functions.reconcile.plans.burst import BURST_FROM, after_other_cordons
from functions.reconcile.ports import Messages, Ports
from functions.reconcile.repair_round import RepairRound
from functions.reconcile.shared_reads import SharedCluster, share_reads
from functions.settings import Settings

Clock = Callable[[], datetime]
Pass = Callable[[ReconcileRequest, Ports, Settings, Clock], object]
# A task does the work of one message group. It may return a rest that waits for the cordons.
Task = Callable[[], "Task | None"]

_CHECK_EVERY_S = 1.0
_LEAST_EVIDENCE_WAIT = timedelta(seconds=0.5)
# Evictions wait for at most so many checks until the other machines are cordoned.
_CHECKS_FOR_CORDONS = 3


def _control_plane_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Clock
) -> None:
    # Most batches do not need these modules, and a cold start is shorter without them.
    from functions.control_planes.control_plane_pass import run_control_plane_pass

    run_control_plane_pass(request, ports, settings, clock)


def _renewal_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Clock
) -> None:
    from functions.renewal.renewal_pass import run_renewal_pass

    run_renewal_pass(request, ports, settings, clock)


def _zone_pass(request: ReconcileRequest, ports: Ports, settings: Settings, clock: Clock) -> None:
    from functions.zones.zone_pass import run_zone_pass

    run_zone_pass(request, ports, settings, clock)


# These requests are about no single machine. They read for themselves and wait for no worker.
_OWN_PASSES: dict[InstanceId, Pass] = {
    ALL_CONTROL_PLANES: _control_plane_pass,
    ALL_LEASES: run_lease_check,
    ALL_RENEWALS: _renewal_pass,
    ALL_ZONES: _zone_pass,
}


def run_batch(
    requests: Iterable[ReconcileRequest],
    messages: Messages,
    ports: Ports,
    settings: Settings,
    clock: Clock,
) -> dict[InstanceId, Exception]:
    """Run the passes. Return the error of each message group whose messages must come again."""
    groups: dict[InstanceId, list[ReconcileRequest]] = {}
    for request in merge_requests(requests):
        groups.setdefault(request.instance, []).append(request)
    machines = [group for group in groups if group not in _OWN_PASSES]
    # A question to etcd or many probes may take longer than a hold. So these keep the
    # queue's timeout.
    slow = (ALL_CONTROL_PLANES, ALL_RENEWALS, ALL_ZONES)
    held = [group for group in groups if group not in slow and len(groups) > 1]
    hold = MessageHold(messages, ports.log, clock)
    hold.renew(held)
    held_clock = partial(time_for_step, hold.now, clock)
    workers = _Workers(machines, ports, settings, held_clock)
    with ports.thread_pool(len(groups) or 1) as pool:
        tasks = _Tasks(pool, hold, held)
        for group, own in groups.items():
            if run := _OWN_PASSES.get(group):
                own_clock = held_clock if group in held else clock
                tasks.start(group, partial(_run_each, run, own, ports, settings, own_clock))
        for machine in machines:
            tasks.start(machine, partial(workers.begin, groups[machine]))
        for _ in range(_CHECKS_FOR_CORDONS):
            tasks.wait_for(machines)
        return tasks.finish()


def _run_each(
    run: Pass, requests: Iterable[ReconcileRequest], ports: Ports, settings: Settings, clock: Clock
) -> None:
    for request in requests:
        run(request, ports, settings, clock)


class _Workers:
    """The passes for the single machines of a batch."""

    def __init__(
        self, machines: Sequence[InstanceId], ports: Ports, settings: Settings, clock: Clock
    ) -> None:
        self._shared = share_reads(ports, machines)
        self._cluster = SharedCluster(self._shared, settings.cluster)
        self._round = RepairRound(machines, ports, settings, clock)
        self._is_alone = len(machines) == 1
        self._is_burst = len(machines) >= BURST_FROM
        self._ports = ports
        self._settings = settings
        self._clock = clock
        self._repairing = Lock()
        self._evidence_until: datetime | None = None

    def begin(self, requests: Sequence[ReconcileRequest]) -> Task | None:
        """Run the passes of one machine, or return what must wait for the others' cordons."""
        if self._is_alone:
            run = partial(run_pass, may_stay=len(requests) == 1)
            _run_each(run, requests, self._ports, self._settings, self._clock)
            return None
        now = self._clock()
        cluster = partial(self._cluster.read, now)
        proposal = propose(requests[0], cluster, self._shared, self._settings, now=now)
        if proposal.plan.repair_action:
            return partial(self._repair, requests)
        decision = check(proposal, cluster, self._shared, self._settings)
        if self._is_burst:
            decision = replace(decision, plan=after_other_cordons(decision.plan, decision.facts))
        steps = decision.plan.steps if decision.may_act else ()
        if any(isinstance(step, Evict | DeleteRemainingPods | LaunchSuccessor) for step in steps):
            return partial(self._act, decision, requests)
        self._act(decision, requests)
        return None

    def _act(
        self,
        decision: Decision,
        requests: Sequence[ReconcileRequest],
        settings: Settings | None = None,
    ) -> None:
        outcome = carry_out(decision, self._ports, settings or self._settings, self._clock)
        finish_pass(requests[0], decision, outcome, self._ports, self._settings, self._clock)
        _run_each(run_pass, requests[1:], self._ports, self._settings, self._clock)

    def _repair(self, requests: Sequence[ReconcileRequest]) -> None:
        """Decide again after the cordons, and act if no other repair has outdated the decision."""
        decision = self._round.decide(requests[0])
        if not decision.may_act or decision.plan.repair_action in (None, RepairAction.RESTART):
            self._act(decision, requests)
        elif ended := self._round.admit(decision):
            try:
                self._act(decision, requests[:1], self._with_shared_wait())
            finally:
                ended.set()
            self._take_turn(requests[1:])
        elif self._round.has_used_its_time and len(requests) == 1:
            # A further request has a notice of its own, which this decision would not pass on.
            waits = PassResult((), IMMEDIATELY, "another repair came first", waits_in=Requeue.NAME)
            finish_pass(requests[0], decision, waits, self._ports, self._settings, self._clock)
        else:
            self._take_turn(requests)

    def _take_turn(self, requests: Sequence[ReconcileRequest]) -> None:
        """Read everything again, one machine after another, because the limits count repairs."""
        if requests:
            self._round.close()
            with self._repairing:
                _run_each(run_pass, requests, self._ports, self._with_shared_wait(), self._clock)

    def _with_shared_wait(self) -> Settings:
        """Let all repairs share one wait for evidence, so that the last is not delayed by all."""
        now = self._clock()
        self._evidence_until = self._evidence_until or now + self._settings.evidence_wait
        left = max(self._evidence_until - now, _LEAST_EVIDENCE_WAIT)
        return replace(self._settings, evidence_wait=left)


class _Tasks:
    """Runs a task for each message group. While one takes long, it releases those that are done."""

    def __init__(self, pool: Executor, hold: MessageHold, held: Collection[InstanceId]) -> None:
        self._pool = pool
        self._hold = hold
        self._held = held
        self._running: dict[InstanceId, Future[Task | None]] = {}
        self._postponed: dict[InstanceId, Task] = {}
        self._done: list[InstanceId] = []
        self._failures: dict[InstanceId, Exception] = {}

    def start(self, group: InstanceId, task: Task) -> None:
        self._running[group] = self._pool.submit(task)

    def wait_for(self, groups: Iterable[InstanceId]) -> None:
        """Wait until the tasks of these groups have ended, or until the next check."""
        awaited = [self._running[group] for group in groups if group in self._running]
        are_slow = wait(awaited, timeout=_CHECK_EVERY_S).not_done
        for group in [group for group, task in self._running.items() if task.done()]:
            self._collect(group)
        if are_slow:
            at_work = [*self._running, *self._postponed]
            self._hold.renew([group for group in at_work if group in self._held], done=self._done)
            self._done = []

    def finish(self) -> dict[InstanceId, Exception]:
        while self._running or self._postponed:
            for group in list(self._postponed):
                self.start(group, self._postponed.pop(group))
            self.wait_for(self._running)
        return self._failures

    def _collect(self, group: InstanceId) -> None:
        try:
            rest = self._running.pop(group).result()
        except Exception as error:
            self._failures[group] = error
            return
        if rest:
            self._postponed[group] = rest
        else:
            self._done.append(group)
