"""The rules that hold after every step. The other files named *_rules.py have more.

The fakes add theirs to `World.violations`, such as that at most one etcd cluster accepts writes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from functions.domain.alerts.messages import Severity
from functions.domain.machine.facts import Phase
from functions.domain.objects.resources import InstanceId, Role
from functions.domain.policy.renewal import Stage
from tests.faults.helpers.simulations import ENDS
from tests.model.builders import machine
from tests.model.worlds import CONTROL_PLANES

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

Work = tuple[str, str, str]
"""Its kind, its subject, and a pattern for the alerts that tell the operator of it."""
STRANGERS = [machine(0x900 + number) for number in range(4)]
ENDS_WITHIN = timedelta(hours=3)
_WAIT_OF_A_RENEWAL = "the wait of a renewal"


class BrokenRule(BaseException):
    """No handler of the functions may catch this. The first argument is the cause."""


def require(holds: object, cause: str, *details: object) -> None:
    if not holds:
        raise BrokenRule(cause, *details)


class Rules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._seen_effects = self._seen_told = self._seen_alerts = 0
        self._ends: set[tuple[str, str]] = set()
        self._reported: set[Work] = set()
        # Since when Regrow could do each piece of work.
        self.unreported: dict[Work, datetime] = {}

    def check(self) -> None:
        self._nothing_is_harmed()
        self._limits_hold()
        self._refusals_are_told()
        self._work_ends_or_is_reported()
        self.cluster.data_rules.check()
        self.cluster.measure_rules.check()
        self.cluster.paging_rules.check()
        self.cluster.impact_rules.check()

    def excuse(self, beginning: str) -> None:
        violations = self.world.violations
        violations[:] = [text for text in violations if not text.startswith(beginning)]

    def _nothing_is_harmed(self) -> None:
        world = self.world
        if world.violations:
            cause = re.sub(r"[\[{].*[\]}]|\S*\d\S*", "…", world.violations[0])
            raise BrokenRule(cause, *world.violations)
        for name, process in self.cluster.suspended:
            is_kept = process in world.groups[name].suspended_processes
            require(is_kept, "a process was resumed that a person had suspended", process)
        for what, whom in world.effects[self._seen_effects :]:
            require(whom not in STRANGERS, f"'{what}' was done to a stranger")
            if what in ENDS:
                require((what, whom) not in self._ends, f"'{what}' was done twice", whom)
                self._ends.add((what, whom))
        self._seen_effects = len(world.effects)

    def _limits_hold(self) -> None:
        world, settings = self.world, self.cluster.drive.settings
        require(world.most_control_planes_in_flight <= 1, "two control planes were in flight")
        if settings.policy.limits_cleanups:
            require(world.most_in_flight <= settings.max_in_flight, "too many were in flight")
        require(sum(one.is_learner for one in world.etcd.values()) <= 1, "etcd has two learners")
        joins = [one for one in world.joins.values() if one.role is Role.CONTROL_PLANE]
        require(sum(one.is_open for one in joins) <= 1, "two control planes have a token")

    def _refusals_are_told(self) -> None:
        world, new = self.world, self.world.told[self._seen_told :]
        self._seen_told = len(world.told)
        said = {key for key in world.said if key.startswith("action-postponed#")}
        single = [key for key in said if not key.startswith("action-postponed#brake")]
        require(len(single) <= len(world.alerts), "an alert is recorded, but not sent", single)
        if self.cluster.calls_fail or any(what.endswith("_failed") for what, _ in new):
            return
        refused = [
            (InstanceId(str(fields["machine"])), fields["then"])
            for what, fields in new
            if what == "pass" and str(fields["then"]).startswith("refused: ")
        ]
        counted = sum(what == "count refused" for what, _ in new)
        # The count includes what Regrow leaves undone because it only observes.
        is_right = (
            counted == len(refused) if self.cluster.mode == "heal" else counted >= len(refused)
        )
        require(is_right, "refusals are miscounted", counted, refused)
        # A refusal that usually ends by itself is told only when it has lasted.
        said |= {key for key in world.said if key.startswith("seen#action-postponed#")}
        for refusal in refused:
            # This breaker closes three minutes after the API is back, and has no alert.
            is_brief = "could not say which kubelets are alive" in str(refusal)
            is_zonal = re.search("is impaired|is shifted away", str(refusal))
            # If only a person can lift a refusal, another alert says so.
            reason = re.escape(str(refusal[1]).removeprefix("refused: "))
            is_told = said or self.was_alerted(f"^repair-exhausted {refusal[0]}.*{reason}")
            require(is_told or is_brief or is_zonal, "nobody was told of a refusal", refusal)
            kept = ((one, entry.get("then")) for one, entry in reversed(world.history))
            require(refusal in kept, "a refusal is not in the history", refusal)

    def _work_ends_or_is_reported(self) -> None:
        world, known = self.world, self.unreported
        self.unreported = {}
        open_work = list(self._open_work())
        self._reported.intersection_update(open_work)
        for work in open_work:
            kind, subject, pattern = work
            since = known.get(work, world.now)
            if work in self._reported or self.was_alerted(pattern, self._seen_alerts):
                self._reported.add(work)
                continue
            advances = kind == _WAIT_OF_A_RENEWAL and self._renewals_advance(subject)
            if self.cluster.calls_fail or self.cluster.is_paused or advances:
                since = world.now
            require(world.now - since < ENDS_WITHIN, f"{kind} has no end and no alert", subject)
            self.unreported[work] = since
        self._seen_alerts = len(world.alerts)

    def _renewals_advance(self, group: str) -> bool:
        """Return whether another group has its turn, or a machine of this one leaves anyway."""
        is_behind = any(renewal.attempt for renewal in self.world.renewals.values())
        return is_behind or any(one.terminating for one in self.world.groups[group].members)

    def _open_work(self) -> Iterator[Work]:
        cluster, world = self.cluster, self.world
        if world.restore and world.restore.is_open:
            yield "a restore", str(world.restore.number), "^restore-"
        for one, disk in world.disks.of.items():
            if disk.is_frozen and cluster.exists(one):
                yield "a freeze", one, f"^restore-(stuck|failed)|{one}"
        first = world.renewals.get(CONTROL_PLANES)
        for name, renewal in world.renewals.items():
            if renewal.attempt or renewal.stage is Stage.RUNNING:
                yield "a renewal", name, "renew|^volume-stranded"
            elif renewal.is_open and (renewal is first or not (first and first.is_open)):
                # It has changed nothing yet, so an alert about its obstacle is enough.
                yield _WAIT_OF_A_RENEWAL, name, "."
        for name, group in world.groups.items():
            for process in sorted(group.suspended_processes):
                # A refresh gets one alert, however often it is suspended.
                is_told = process == "InstanceRefresh" and self.was_alerted("^refresh-suspended")
                is_told |= process == "AZRebalance" and self.was_alerted("^zone-impaired")
                if (name, process) not in cluster.suspended and not is_told:
                    yield f"the suspension of {process}", name, "suspend"
        # The alerts about the whole cluster name no machine.
        outage = "^etcd-quorum-lost|^sweep-stopped|^restore-"
        for one, case in world.cases.items():
            # A case stays open until its group is complete. One alert tells that for all.
            if case.phase is not Phase.REPLACING or not self.was_alerted("^stuck.*not replaced"):
                yield "a case", one, f"{one}|{outage}"
        for one, _ in cluster.auto_scaling.holds:
            yield "a lifecycle hook", one, f"{one}|{outage}"

    def is_reported_as_stranded(self, name: str) -> bool:
        return self.was_alerted(f"^volume-stranded.*default/{name}")

    def keeps_pods_without_place(self, one: str) -> bool:
        return self.was_alerted(f"^no-place {one}")

    def was_alerted(self, pattern: str, first: int = 0) -> bool:
        world = self.world
        return any(
            about.severity is not Severity.INFO and re.search(pattern, " ".join(alert), re.DOTALL)
            for alert, about in zip(world.alerts[first:], world.alerts_about[first:], strict=True)
        )
