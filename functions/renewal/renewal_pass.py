"""Run one pass over the renewals of all groups.

The record is stored before the calls that follow from it, and each call can be repeated. So after
a crash, the next pass finishes or undoes what this one began.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from functions.control_planes.observe_etcd import control_plane_state, probe_for_explanation
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.printable import listed
from functions.domain.objects.requests import ALL_RENEWALS, QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import RUNNING_STATES, Group, Role
from functions.domain.policy.renewal import REQUEST_VALID_FOR, Attempt, Renewal, Stage
from functions.errors import ConfigurationError, ConflictError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, read_cluster
from functions.reconcile.instance_pass import retry
from functions.reconcile.notify import FAILING_FOR, notify, notify_if_lasting, notify_or_raise
from functions.reconcile.plan import LATER, SOON
from functions.reconcile.ports import Ports
from functions.renewal import control_planes, reading, rules, workers
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.renewal_texts import renewal_ended, renewal_keeps_failing, renewal_stalled
from functions.renewal.requests import with_requests
from functions.renewal.successors import wait_for_pods
from functions.settings import Settings

_ALERT_TRIED_FOR = timedelta(minutes=5)


def run_renewal_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    """Raises RetryableError if not even the next pass can be ordered."""
    now = clock()
    again = ReconcileRequest(ALL_RENEWALS, "a renewal goes on")
    try:
        run = _Pass(read_cluster(ports, settings.cluster, now=now), ports, settings, now)
        run.answer_requests()
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("renewal_call_failed", reason=str(error))
        # The sweep cannot take over, because it does not read the operator's requests.
        if request.attempts < REQUEST_VALID_FOR / LATER:
            again = replace(again, attempts=request.attempts + 1)
            ports.queues.enqueue_later(again, now=clock(), after=LATER)
        return
    failure = read_or_unknown(run.all_groups)
    if isinstance(failure, Unknown):
        ports.log.info("renewal_call_failed", reason=failure.reason)
    after = min(run.delays, default=None)
    if run.has_failed or failure:
        retry(request, again, ports, now=clock())
    elif after:
        ports.queues.enqueue_later(again, now=clock(), after=after)


@dataclass
class _Pass:
    cluster: ClusterSnapshot
    ports: Ports
    settings: Settings
    now: datetime
    renewals: dict[str, Renewal] = field(default_factory=dict)
    delays: list[timedelta] = field(default_factory=list)
    has_failed: bool = False
    is_renewing: bool = False

    def answer_requests(self) -> None:
        store = self.ports.store
        self.is_renewing = self.cluster.is_renewing
        self.renewals = {renewal.group: renewal for renewal in store.renewals()}
        for renewal in with_requests(self.renewals.values(), store.renewal_requests(), self.now):
            self._save(renewal)

    def all_groups(self) -> None:
        cluster, policy = self.cluster, self.settings.policy
        pauses = self.ports.store.pauses()
        for group in sorted(cluster.groups, key=lambda one: (one.role is Role.WORKER, one.name)):
            others = tuple(one for one in self.renewals.values() if one.group != group.name)
            try:
                self._one_group(RenewalFacts(group, cluster, pauses, others, policy, self.now))
            except (RetryableError, ConfigurationError) as error:
                self._report(group, error)
        cluster.require_facts()
        self._end_without_group()
        tainted = rules.needless_taints(cluster, self.renewals.values(), policy.mode)
        for node in tainted[: workers.TAINTS_A_PASS]:
            self.ports.kubernetes.set_outdated_taint(node, None)
        for node in rules.no_longer_held(cluster, self.renewals.values(), policy.mode):
            self.ports.kubernetes.forbid_scale_down(node, forbidden=False)
        if len(tainted) > workers.TAINTS_A_PASS:
            self.delays.append(SOON)
        self._set_renewing(any(renewal.needs_pass for renewal in self.renewals.values()))

    def _one_group(self, facts: RenewalFacts) -> None:
        """Go on at once while the stage changes. A call outdates the facts, so it ends this."""
        name = facts.group.name
        renewal = self.renewals.get(name)
        is_due = facts.tags.is_open(self.now) and not facts.restrictions.observed(facts.group)
        is_free = renewal is None or not (renewal.is_open or renewal.is_unreported)
        if is_due and is_free and not self.cluster.read_error:
            renewal = rules.open_in_window(renewal, reading.with_launches(facts, self.ports))
            if renewal:
                self._save(renewal)
        try:
            if renewal and renewal.is_open:
                renewal = self._check_deadline(renewal, facts)
            while renewal and renewal.needs_pass:
                move = self._decide(renewal, facts)
                self._carry_out(move, facts)
                before, renewal = renewal, self.renewals[name]
                if move.again:
                    self.delays.append(move.again)
                    break
                if (renewal.stage, not renewal.attempt) == (before.stage, not before.attempt):
                    break
                # A group that this pass has checked already may have waited for this one.
                self.delays.append(SOON)
        finally:
            self._alert(name)

    def _check_deadline(self, renewal: Renewal, facts: RenewalFacts) -> Renewal:
        """This comes before all other reads, because one that keeps failing may be the cause."""
        renewal = rules.timed(renewal, facts)
        renewal = rules.overdue(renewal, facts) or renewal
        self._save(renewal)
        if renewal.is_open and rules.is_stalled(renewal, facts):
            notify(
                self.ports,
                renewal_stalled(renewal, may_drain_first=rules.may_drain_first(facts)),
                now=self.now,
            )
        return renewal

    def _decide(self, renewal: Renewal, facts: RenewalFacts) -> Move:
        attempt = renewal.attempt
        if renewal.is_open:
            ended = rules.unhealthy_successor(renewal, facts) or rules.interrupted(renewal, facts)
            if ended and ended.stage is not renewal.stage:
                return Move(ended)
            if ended and attempt is None:
                return Move(ended, rules.pace(ended, self.now))
            renewal = ended or renewal
        if attempt is None:
            return self._start(renewal, facts) if renewal.is_open else Move(renewal)
        if facts.group.role is Role.WORKER:
            facts = replace(facts, refresh=self.ports.autoscaling.latest_refresh(facts.group.name))
        if renewal.stage is Stage.RUNNING:
            return self._go_on(renewal, attempt, facts)
        return self._wind_down(renewal, attempt, facts)

    def _start(self, renewal: Renewal, facts: RenewalFacts) -> Move:
        facts = reading.with_launches(facts, self.ports)
        renewal = replace(rules.counted(renewal, facts), target=facts.launches.fingerprint)
        if not renewal.remaining:
            return Move(renewal.at_stage(Stage.FINISHED, rules.result(renewal, facts), self.now))
        started = rules.start_blocker(renewal, facts) or self._check_and_start(renewal, facts)
        if isinstance(started, Move):
            return started
        waiting = renewal.waiting_for(started, self.now)
        return Move(waiting, rules.pace(waiting, self.now, eager=bool(self.cluster.cases)))

    def _check_and_start(self, renewal: Renewal, facts: RenewalFacts) -> Move | str:
        ports, group = self.ports, facts.group
        if group.role is Role.CONTROL_PLANE and (wait := control_planes.settling(renewal, facts)):
            return wait
        facts = reading.with_hooks_and_budgets(facts, self.ports)
        if failed := rules.setup_failure(renewal, facts):
            return Move(failed)
        if refusal := reading.join_refusal(facts, ports):
            return Move(renewal.failed(f"a new machine could not join: {refusal}", self.now))
        if budgets := rules.blocking_budgets(renewal, facts):
            return budgets
        latest = {
            one.name: ports.autoscaling.latest_refresh(one.name) for one in self.cluster.groups
        }
        refreshing = [name for name, one in latest.items() if one and one.is_active]
        if refreshing:
            return f"an instance refresh of {listed(refreshing)} is running"
        facts = reading.with_gate(facts, renewal, ports)
        if group.role is Role.WORKER:
            return workers.start(renewal, facts, latest[group.name])
        probe = probe_for_explanation(self.cluster, ports, self.settings.policy)
        state = control_plane_state(self.cluster, probe, ports, facts.policy, now=self.now)
        return control_planes.start(renewal, facts, state)

    def _go_on(self, renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
        facts = reading.with_failed_launches(facts, attempt, self.ports)
        if failed := rules.launch_failure(renewal, attempt, facts):
            return Move(failed)
        facts = reading.with_hooks_and_budgets(reading.with_launches(facts, self.ports), self.ports)
        if facts.launches.fingerprint != renewal.target:
            return Move(
                renewal.at_stage(Stage.WAITING, "its launch template has changed", self.now)
            )
        if failed := (
            rules.setup_failure(renewal, facts)
            or rules.overdue_drain(renewal, facts)
            or rules.endless_renewal(renewal, attempt, facts)
        ):
            return Move(failed)
        attempt = replace(attempt, draining_count=len(facts.draining))
        renewal = replace(rules.counted(renewal, facts), attempt=attempt)
        decide = control_planes.go_on if attempt.control_plane else workers.go_on
        facts = reading.with_successors(facts, attempt, self.ports)
        move = decide(renewal, attempt, facts)
        if held := move.asks_gate_for:
            return decide(renewal, attempt, reading.with_gate(facts, renewal, self.ports, held))
        return move

    def _wind_down(self, renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
        if attempt.control_plane:
            move = control_planes.wind_down(renewal, facts)
        else:
            move = workers.wind_down(renewal, attempt, facts)
        if move.renewal.attempt is None:
            return self._end_attempt(renewal, attempt, move, facts)
        is_watched = renewal.stage is not Stage.FAILED and not move.cancels_refresh
        if not (is_watched and facts.draining):
            return move
        facts = reading.with_hooks_and_budgets(facts, self.ports)
        if failed := rules.overdue_drain(renewal, facts):
            return Move(failed)
        drains = rules.running_drains(facts)
        if drains and renewal.is_open and not rules.interrupted(renewal, facts) and not move.then:
            return replace(move, renewal=renewal.waiting_for(drains, self.now))
        return move

    def _end_attempt(
        self, renewal: Renewal, attempt: Attempt, ending: Move, facts: RenewalFacts
    ) -> Move:
        """An interruption must not hide that the last evicted pods never start again."""
        facts = reading.with_successors(facts, attempt, self.ports)
        continues = renewal.stage in (Stage.WAITING, Stage.POSTPONED)
        if continues and facts.evicted and (wait := wait_for_pods(renewal, attempt, facts)):
            if renewal.is_open or wait.renewal.stage is Stage.FAILED:
                return wait
            return replace(wait, renewal=replace(renewal, attempt=wait.renewal.attempt))
        return replace(ending, forget_evicted=tuple(one.instance for one in facts.evicted))

    def _carry_out(self, move: Move, facts: RenewalFacts) -> None:
        ports, name = self.ports, facts.group.name
        self._save(move.renewal)
        if move.cancels_refresh:
            ports.autoscaling.cancel_refresh(name)
        if move.unprotect:
            ports.autoscaling.protect(name, move.unprotect, protected=False)
        for node, value in move.taint:
            ports.kubernetes.set_outdated_taint(node, value)
        if move.protect:
            ports.autoscaling.protect(name, move.protect, protected=True)
        for node in move.forbid_scale_down:
            ports.kubernetes.forbid_scale_down(node, forbidden=True)
        if move.starts_refresh and move.renewal.attempt:
            self._start_refresh(move.renewal, move.renewal.attempt, facts)
        if move.alert:
            notify(ports, move.alert, now=self.now)
        if move.cordon:
            ports.kubernetes.cordon(move.cordon, None, drains=True, at=self.now)
        if move.terminate:
            ports.autoscaling.terminate_for_replacement(move.terminate.machine, name)
        for machine in move.forget_evicted:
            ports.store.delete_evicted(machine)
        for machine in move.wake:
            request = ReconcileRequest(machine, move.renewal.reason)
            key = f"renewal-{machine}-{move.renewal.stage.value}"
            ports.queues.enqueue_now(QueuedRequest(request, key))
        if move.then:
            self._save(move.then)

    def _start_refresh(self, renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> None:
        try:
            self.ports.autoscaling.start_refresh(
                facts.group.name,
                extra_percent=facts.tags.percent or 0,
                skips_matching=attempt.skips_matching,
            )
        except ConfigurationError as error:
            attempt = replace(attempt, start_error=str(error).rstrip("."))
            self._save(replace(renewal, attempt=attempt))
            raise ConfigurationError(workers.refused_start(attempt, facts)) from error

    def _save(self, renewal: Renewal) -> None:
        before = self.renewals.get(renewal.group)
        if renewal == before:
            return
        if renewal.needs_pass:
            self._set_renewing(True)
        self.ports.store.save_renewal(renewal)
        self.renewals[renewal.group] = renewal
        if before is None or (before.stage, before.reason) != (renewal.stage, renewal.reason):
            self.ports.log.info(
                "renewal", group=renewal.group, stage=renewal.stage.value, reason=renewal.reason
            )

    def _set_renewing(self, is_renewing: bool) -> None:
        if is_renewing != self.is_renewing:
            self.ports.store.set_renewing(is_renewing)
            self.is_renewing = is_renewing

    def _alert(self, group: str) -> None:
        """If a crashed pass has claimed the alert, it becomes new again a moment later."""
        renewal = self.renewals.get(group)
        if renewal is None or not renewal.is_unreported:
            return
        is_new = notify_or_raise(self.ports, renewal_ended(renewal), now=self.now)
        if is_new or self.now - renewal.changed_at >= _ALERT_TRIED_FOR:
            self._save(replace(renewal, is_unreported=False))

    def _report(self, group: Group, error: Exception) -> None:
        renewal = self.renewals.get(group.name)
        self.has_failed |= renewal is not None and renewal.needs_pass
        self.ports.log.info("renewal_call_failed", group=group.name, reason=str(error))
        if isinstance(error, ConflictError):
            return
        if renewal and renewal.is_open:
            blocked = renewal.waiting_for(str(error), self.now, is_blocked=True)
            read_or_unknown(lambda: self._save(blocked))
        if not self.cluster.read_error:
            message = renewal_keeps_failing(group.name, str(error))
            notify_if_lasting(self.ports, message, now=self.now, lasting=FAILING_FOR)

    def _end_without_group(self) -> None:
        """A group whose machines run has only lost its tag, and the sweep reports that."""
        running = (one for one in self.cluster.instances.values() if one.state in RUNNING_STATES)
        known = {*(one.group for one in running), *(group.name for group in self.cluster.groups)}
        for renewal in list(self.renewals.values()):
            if renewal.group not in known:
                ended = renewal.at_stage(Stage.STOPPED, "its group no longer exists", self.now)
                self._save(replace(ended, attempt=None, is_unreported=False))
