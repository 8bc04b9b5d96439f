"""Begin a rehearsal, follow it, and take its machine's access back. Each step can be repeated."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.rehearsal import rules, texts
from functions.control_planes.restore.observe_readiness import has_restores, read_readiness
from functions.control_planes.restore.obstacles import obstacles
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.rehearsal import Rehearsal, RehearsalReport, Rehearsals, Result
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Role
from functions.errors import PermanentError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, restrictions_of
from functions.reconcile.execute import PassResult
from functions.reconcile.notify import notify
from functions.reconcile.plan import LATER
from functions.reconcile.ports import Ports
from functions.settings import Settings

REQUEST_VALID_FOR = timedelta(minutes=3)
# The sweep orders a pass every five minutes while a rehearsal is due.
_CHECKED_EVERY = timedelta(minutes=4)
# A pass has 30 s. The checks may take 8, and the command 6.
_BEGINS_WITHIN = timedelta(seconds=12)
_GOES_ON = PassResult((), LATER, "the rehearsal goes on")


@dataclass
class Rehearser:
    """Its methods raise ConflictError if another pass has stored the record meanwhile."""

    ports: Ports
    settings: Settings
    clock: Callable[[], datetime]
    stored: Rehearsals = field(default_factory=Rehearsals)

    def run(
        self, cluster: ClusterSnapshot, state: ControlPlaneState, *, repairs: bool
    ) -> PassResult:
        """`repairs` says that this pass has changed a control plane."""
        if not has_restores(cluster.groups, self.settings):
            return PassResult(())
        return self._logged(partial(self._run, cluster, state, repairs=repairs))

    def give_way(self, reason: str) -> None:
        """End an open rehearsal in a pass that does not come to `run`."""

        def end() -> PassResult:
            self.stored = self.ports.store.rehearsals()
            return self._follow(self.stored.open, reason) if self.stored.open else PassResult(())

        self._logged(end)

    def _logged(self, step: Callable[[], PassResult]) -> PassResult:
        """After a failure, the sweep orders the next pass."""
        result = read_or_unknown(step)
        if not isinstance(result, Unknown):
            return result
        self.ports.log.info("rehearsal_delayed", reason=result.reason)
        return PassResult(())

    def _run(
        self, cluster: ClusterSnapshot, state: ControlPlaneState, *, repairs: bool
    ) -> PassResult:
        store, settings, now = self.ports.store, self.settings, state.at
        self.stored = stored = store.rehearsals()
        is_requested = self._is_requested(now)
        is_checked = stored.checked_at and now - stored.checked_at < _CHECKED_EVERY
        may_be_due = settings.policy.rehearses_daily(cluster.groups) and not (
            is_checked or rules.is_too_soon(stored, now)
        )
        if not (stored.open or is_requested or may_be_due):
            return PassResult(())
        if self.clock() - now > _BEGINS_WITHIN:
            return _GOES_ON if stored.open or is_requested else PassResult(())
        pauses = store.pauses()
        restrictions = restrictions_of(cluster, settings.cluster, settings.policy, pauses, now)
        blocker = rules.gives_way_to(state, restrictions, store.upkeep())
        if repairs or any(case.role is Role.CONTROL_PLANE for case in cluster.cases.values()):
            blocker = blocker or "Regrow repairs a control plane"
        if stored.open:
            result = self._follow(stored.open, blocker)
            return _GOES_ON if is_requested else result
        move = blocker or self._decide(cluster, state, is_requested=is_requested)
        if not isinstance(move, Rehearsal):
            self._save(replace(stored, checked_at=now, waits_for=move))
            return PassResult(())
        # The record comes first, so that a later pass takes the access back after a crash.
        self._save(replace(stored, checked_at=now, waits_for="", open=move))
        self.ports.log.info("rehearsal", machine=move.machine, snapshot=move.snapshot.key)
        return self._follow(move, None)

    def _is_requested(self, now: datetime) -> bool:
        """A request that is newer than this pass has a pass of its own."""
        at, checked_at = self.ports.store.rehearsal_requested_at(), self.stored.checked_at
        if at is None or at > now or (checked_at and at <= checked_at):
            return False
        last = self.stored.last
        return bool(self.stored.open) or now - max(at, last.at if last else at) < REQUEST_VALID_FOR

    def _decide(
        self, cluster: ClusterSnapshot, state: ControlPlaneState, *, is_requested: bool
    ) -> Rehearsal | str:
        settings, now = self.settings, state.at
        ready = read_readiness(cluster.groups, self.ports, settings, now=now)
        if not is_requested and not rules.why_due(ready, settings, now):
            return ""
        for obstacle in obstacles(ready, settings) if is_requested else ():
            if obstacle.alert:
                notify(self.ports, texts.obstacle(settings.cluster, obstacle), now=now)
        return rules.next_rehearsal(ready, state, cluster.instances, settings)

    def _follow(self, rehearsal: Rehearsal, blocker: str | None) -> PassResult:
        ports = self.ports
        if rehearsal.report.result is Result.RUNNING:
            if blocker:
                rehearsal = rules.postponed(rehearsal, blocker, self.clock())
            else:
                answer = read_or_unknown(partial(self._ask, rehearsal))
                rehearsal = rules.with_answer(rehearsal, answer, self.clock())
            self._save(replace(self.stored, open=rehearsal))
        report = rehearsal.report
        if report.result is Result.RUNNING:
            return _GOES_ON
        if report.result is Result.POSTPONED:
            # A machine that misses this stops by itself, at its deadline.
            if failure := read_or_unknown(partial(ports.commands.stop_rehearsal, rehearsal)):
                ports.log.info("rehearsal_not_stopped", reason=failure.reason)
        elif report.result is Result.FAILED:
            notify(ports, texts.failed(self.settings.cluster, rehearsal), now=self.clock())
        else:
            for alert in (texts.FAILED, texts.OF_SNAPSHOT, texts.OVERDUE):
                ports.store.clear_flag(alert)
        snapshot, authorities = rehearsal.snapshot, rehearsal.opens_authorities
        self._change_access(partial(ports.backups.revoke, snapshot, authorities=authorities))
        self._save(rules.closed(self.stored, rehearsal))
        ports.log.info("rehearsed", result=report.result.value, error=report.error)
        return PassResult(())

    def _ask(self, rehearsal: Rehearsal) -> RehearsalReport:
        ports = self.ports
        grant = partial(ports.backups.grant, rehearsal.snapshot, rehearsal.machine)
        if rehearsal.at == rehearsal.began_at:
            try:
                self._change_access(partial(grant, authorities=rehearsal.opens_authorities))
            except PermanentError as error:
                return RehearsalReport(Result.FAILED, str(error))
        return ports.commands.rehearse(rehearsal, bucket=self.settings.snapshot_bucket)

    def _change_access(self, change: Callable[[], None]) -> None:
        """A backup has one reader, and that of a real restore must keep it.

        Another pass may begin the restore during the change. Its machine then gets the access back.
        """
        ports = self.ports
        if (restore := ports.store.restore()) and restore.holds_machines:
            raise RetryableError("a restore may read the backup")
        change()
        restore = ports.store.restore()
        if restore and restore.reads_backup and (source := restore.source) and source.snapshot:
            ports.backups.grant(source.snapshot, source.machine, authorities=source.is_new_machine)

    def _save(self, rehearsals: Rehearsals) -> None:
        if rehearsals != self.stored:
            rehearsals = replace(rehearsals, version=self.stored.version + 1)
            self.ports.store.save_rehearsals(rehearsals)
            self.stored = rehearsals
