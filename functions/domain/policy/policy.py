"""The settings that decide how Regrow treats machines. `functions/settings.py` reads them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum

from functions import setting_defaults as rows
from functions.domain.objects.resources import MODE_TAG, Group, Role
from functions.domain.policy.circuit_breaker import Limits
from functions.domain.policy.drain_policy import DrainPolicy
from functions.domain.policy.instance_profiles import AllowedProfiles
from functions.domain.policy.repair_policy import RepairPolicy

# A drain should end this long before the maintenance begins.
MAINTENANCE_MARGIN = timedelta(minutes=1)


class Rebalance(Enum):
    """Regrow's response to a rebalance recommendation for a Spot instance.

    AWS rarely interrupts such instances.
    """

    IGNORE = "ignore"
    CORDON = "cordon"
    DRAIN = "drain"


class RestoreMode(Enum):
    """What Regrow does by itself after etcd has lost its quorum."""

    ASK = "ask"
    # Start stopped instances, and restore from a control plane that is left.
    SURVIVOR = "survivor"
    # Also restore from a snapshot.
    SNAPSHOT = "snapshot"


class Protection(Enum):
    """What Regrow does for control planes that join by the operator's own script."""

    # Regrow manages no control planes here, or it lets them join itself.
    OFF = "off"
    # Take snapshots, send alerts about etcd, and restore it when the operator asks.
    SAVE = "save"
    # Also clean up after dead control planes, drain leaving ones, and hold launches.
    HEAL = "heal"


class Mode(Enum):
    """In which groups Regrow acts. Elsewhere it reports what it would do."""

    # In all groups, except those whose tag has another value.
    HEAL = "heal"
    # Only in groups whose tag says `heal`.
    BY_GROUP = "by-group"
    # In no group, whatever its tag says.
    OBSERVE = "observe"

    def acts_on(self, group: Group | None) -> bool:
        """Return whether Regrow may act in this group. An unknown value of its tag means no."""
        tag = group.tags.get(MODE_TAG) if group else None
        if self is Mode.HEAL:
            return tag in (None, Mode.HEAL.value)
        return self is Mode.BY_GROUP and tag == Mode.HEAL.value


@dataclass(frozen=True)
class Policy:
    """All settings for the treatment of machines.

    `join_deadline` is how long a machine may take until its Node is Ready; see `Admission`. Tags of
    a group replace `repair`.
    """

    join_deadline: timedelta = rows.JOIN_DEADLINE.default
    drain: DrainPolicy = field(default_factory=DrainPolicy)
    rebalance: Rebalance = field(default=Rebalance(rows.REBALANCE.default))
    repair: RepairPolicy = field(default_factory=RepairPolicy)
    limits: Limits = field(default_factory=Limits)
    mode: Mode = field(default=Mode(rows.MODE.default))
    moves_pods: bool = rows.MOVE_PODS.default
    marks_pods: bool = rows.MARK_PODS.default
    # The operator has set REGROW_MAX_IN_FLIGHT, so even a proven death waits for a slot.
    limits_cleanups: bool = False
    # The time from the alert about a broken control plane until its replacement. None is never.
    replaces_broken_after: timedelta | None = rows.REPLACE_BROKEN_AFTER.default
    restore: RestoreMode = field(default=RestoreMode(rows.RESTORE.default))
    # The wait before an automatic restore. `restore_opening.py` says when a short one applies.
    restore_wait: timedelta = rows.RESTORE_WAIT.default
    frequent_snapshot_every: timedelta | None = rows.FREQUENT_SNAPSHOT.default
    # A new control plane serves this long before the next one is renewed.
    renew_settle: timedelta = rows.RENEW_SETTLE.default
    # A renewal drains a worker in service if a PDB on it allows no eviction.
    renew_drains_first: bool = rows.RENEW_DRAIN_FIRST.default
    protection: Protection = field(default=Protection(rows.CONTROL_PLANES.default))
    renews_certificates: bool = True
    # The control planes are the operator's, who has not asked for renewals; see `renewal_due_at`.
    renews_cautiously: bool = False
    defragments: bool = True
    # Without the setting, this needs saved CAs.
    rehearses: bool = False
    # The operator has asked for rehearsals, so they do not depend on healing.
    rehearses_unhealed: bool = False
    profiles: AllowedProfiles = field(default_factory=AllowedProfiles)
    # The URLs by which the functions and the kubelets reach an existing cluster's API.
    api_urls: tuple[str, ...] = ()

    @property
    def is_protected(self) -> bool:
        """Whether Regrow looks after control planes that join by the operator's own script."""
        return self.protection is not Protection.OFF

    def acts_on(self, group: Group | None, role: Role | None = None) -> bool:
        """Return whether Regrow may change a machine. `role` is needed only without a group."""
        if not self.is_protected or (group.role if group else role) is not Role.CONTROL_PLANE:
            return self.mode.acts_on(group)
        is_allowed = self.mode.acts_on(group) if group else self.mode is not Mode.OBSERVE
        return is_allowed and self.protection is Protection.HEAL

    def heals(self, group: Group, groups: Iterable[Group]) -> bool:
        """Unlike `acts_on`, this lets one observed group stop all control planes."""
        if group.role is Role.CONTROL_PLANE:
            return self.heals_control_planes(groups)
        return self.acts_on(group)

    def heals_control_planes(self, groups: Iterable[Group]) -> bool:
        """Regrow heals all control planes or none, because they share one etcd."""
        of_control_planes = [group for group in groups if group.role is Role.CONTROL_PLANE]
        if not of_control_planes:
            return self.acts_on(None, Role.CONTROL_PLANE)
        return all(self.acts_on(group) for group in of_control_planes)

    def rehearses_daily(self, groups: Iterable[Group]) -> bool:
        return self.rehearses and (self.rehearses_unhealed or self.heals_control_planes(groups))

    def asks_control_planes(self, groups: Iterable[Group]) -> bool:
        """Return whether Regrow has control planes here on which it may run a command."""
        has_group = any(group.role is Role.CONTROL_PLANE for group in groups)
        return self.is_protected or (has_group and self.mode is not Mode.OBSERVE)

    @property
    def maintenance_lead_time(self) -> timedelta:
        """How long before scheduled maintenance a machine is drained."""
        return self.drain.deadline + MAINTENANCE_MARGIN
