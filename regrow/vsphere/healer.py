"""The loop of `regrow vsphere`: observe, decide, act as far as the mode allows, and report."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from threading import Event

from functions.clients.kubernetes import KubernetesClient
from functions.domain.objects.leases import CHECK_EVERY
from functions.domain.objects.resources import Node
from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from regrow.vsphere.decision import HEALTHY, Change, Decision, decide
from regrow.vsphere.facts import Facts, Mode, Vm
from regrow.vsphere.observer import Observation, Observer
from regrow.vsphere.record import RECORD_ANNOTATION, Outcome, Record, Repair, record_of, record_text
from regrow.vsphere.reports import Reports
from regrow.vsphere.vcenter import VCenter

log = logging.getLogger(__name__)

# While all Nodes are healthy, the rounds in between read only the Leases.
_READ_ALL_EVERY = timedelta(minutes=1)
_CHECK_PRIVILEGES_EVERY = timedelta(hours=1)
# Later than this, an action waits for the facts of the next round.
_FACTS_LAST = timedelta(seconds=20)
_LONGEST_BACKOFF = timedelta(seconds=30)
_TOO_SLOW = "Reading the cluster took more than 20 s. While it is this slow, Regrow heals nothing."


class Healer:
    def __init__(
        self,
        kubernetes: KubernetesClient,
        vcenter: VCenter,
        reports: Reports,
        mode: Mode,
        clock: Callable[[], datetime],
    ) -> None:
        self._kubernetes, self._vcenter, self._reports = kubernetes, vcenter, reports
        self._mode, self._clock = mode, clock
        self._observer = Observer(kubernetes, vcenter, clock)
        self._read_all_at = self._check_privileges_at = clock()
        self._backoff = timedelta(0)
        self._counts: tuple[int, int] | None = None

    def run(self, stop: Event) -> None:
        while not stop.is_set():
            stop.wait((self.round() - self._clock()).total_seconds())

    def round(self) -> datetime:
        """Do one round, and return when the next one is due."""
        began = self._clock()
        try:
            next_at = min([began + CHECK_EVERY, *self._heal(began)])
        except RegrowError as error:
            self._reports.problem("Kubernetes", f"{error}. Regrow changes nothing, and retries.")
            self._backoff = min(self._backoff * 2 or CHECK_EVERY, _LONGEST_BACKOFF)
            next_at = began + self._backoff
        else:
            self._reports.problem("Kubernetes", "")
            self._backoff = timedelta(0)
        self._reports.flush()
        return max(next_at, began + timedelta(seconds=1))

    def _heal(self, began: datetime) -> list[datetime]:
        """Return the ends of the waits."""
        kubelets = self._observer.watch_kubelets()
        if began < self._read_all_at and not any(one.silent_for for one in kubelets.values()):
            return []
        seen = self._observer.observe(kubelets)
        self._reports.problem("vCenter", seen.problem)
        self._reports.problem("slow rounds", _TOO_SLOW if seen.at - began > _FACTS_LAST else "")
        self._reports.keep_only({facts.node.name for facts in seen.nodes})
        decisions = [(facts, decide(facts, seen.at)) for facts in seen.nodes]
        is_calm = not seen.problem and all(one.state == HEALTHY for _, one in decisions)
        self._read_all_at = began + _READ_ALL_EVERY if is_calm else began
        # Changes of Nodes come first, because they are quick and pods wait for them.
        for facts, decision in sorted(decisions, key=lambda pair: pair[1].needs):
            if decision.action and decision.needs <= self._mode:
                self._act(facts, decision, began + _FACTS_LAST)
            # Without vCenter, it is not known whether a problem of the VM has ended.
            elif not (seen.problem and decision.state == HEALTHY):
                self._reports.state(facts.node, decision, seen.at)
        if not seen.problem:
            self._check_setup(seen)
        return [decision.until for _, decision in decisions if decision.until]

    def _check_setup(self, seen: Observation) -> None:
        if (counts := (len(seen.nodes), len(seen.vms))) != self._counts:
            log.info("Regrow watches %d Nodes, and has found the VMs of %d.", *counts)
            self._counts = counts
        if self._mode is not Mode.REPAIR or seen.at < self._check_privileges_at:
            return
        self._check_privileges_at = seen.at + _CHECK_PRIVILEGES_EVERY
        try:
            missing = self._vcenter.missing_privileges(seen.worker_vms, Repair)
        except RegrowError as error:
            missing = [str(error)]
        self._reports.problem("privileges", " ".join(missing))

    def _act(self, facts: Facts, decision: Decision, deadline: datetime) -> None:
        node, action, at = facts.node, decision.action, self._clock()
        if at > deadline:
            return
        try:
            if isinstance(action, Repair):
                self._repair(facts, decision, action, deadline)
                return
            if action is Change.TAINT:
                # Without a cordon of Regrow's, one that a person sets later stays visible.
                self._kubernetes.fence(node, at=at, cordons=False)
            elif action is Change.UNTAINT:
                self._kubernetes.remove_marks(node)
            else:
                self._kubernetes.annotate(node, RECORD_ANNOTATION, None)
            self._reports.action(node, decision, at)
        except ConflictError:
            log.info("%s: The facts are outdated, so the next round decides again.", node.name)
        except RegrowError as error:
            self._reports.failure(node, decision, error, at)

    def _repair(self, facts: Facts, decision: Decision, repair: Repair, deadline: datetime) -> None:
        node, vm, record = facts.node, facts.vm, decision.record
        if not isinstance(vm, Vm) or record is None:
            raise TypeError("A repair needs a VM and a record.")
        # A call that vCenter would refuse must not use up the repair.
        if missing := self._vcenter.missing_privileges([vm], [repair]):
            raise ConfigurationError(missing[0])
        if self._clock() > deadline:
            raise RetryableError("vCenter answers too slowly.")
        self._kubernetes.annotate(node, RECORD_ANNOTATION, record_text(record))
        # The patch also succeeds for a Node that is gone, and the kubelet may have come back.
        is_silent = self._kubernetes.lease_renewed_at(node.name) == facts.kubelet.renewed_at
        current = self._with_record(node, record)
        if current is None or not is_silent or self._clock() > deadline:
            if current:
                earlier = node.annotations.get(RECORD_ANNOTATION)
                self._kubernetes.annotate(current, RECORD_ANNOTATION, earlier)
            raise ConflictError(node.name)
        outcome = self._vcenter.repair(vm, repair)
        if outcome is Outcome.NO_TOOLS:
            self._reports.failure(node, decision, "VMware Tools is not running.", self._clock())
        else:
            self._reports.action(node, decision, self._clock())
        done = record_text({**record, repair: replace(record[repair], outcome=outcome)})
        try:
            if current := self._with_record(node, record):
                self._kubernetes.annotate(current, RECORD_ANNOTATION, done)
        except RegrowError as error:
            log.warning("%s: Only vCenter's events now show that repair: %s", node.name, error)

    def _with_record(self, node: Node, record: Record) -> Node | None:
        """Read the Node again, and return it if it still has this record."""
        current = self._kubernetes.node(node.name)
        return current if isinstance(current, Node) and record_of(current) == record else None
