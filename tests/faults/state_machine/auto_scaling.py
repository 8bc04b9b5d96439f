"""What Auto Scaling does by itself: health checks, lifecycle hooks and instance refreshes.

Sources in the Auto Scaling user guide: "Considerations and limitations for lifecycle hooks",
"Instance lifecycle", "Instance lifecycle policies" and "Suspend and resume processes".
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Group, InstanceId, InstanceState, Transition
from tests.faults.helpers.protected import Script
from tests.faults.helpers.restores import MINUTE
from tests.model.builders import machine
from tests.model.fakes.autoscaling import HOOK_TIMEOUT
from tests.model.world import World
from tests.model.worlds import (
    CONTROL_PLANES,
    control_planes_to_launch,
    launch,
    leave_group,
    listed_as,
)

_WAITS = {"Pending:Wait": Transition.LAUNCHING, "Terminating:Wait": Transition.TERMINATING}
_WARM_UP = 5 * MINUTE


@dataclass
class Hold:
    """An instance in a lifecycle hook. Without a hook, the timeout is zero."""

    timeout: timedelta
    since: datetime
    heartbeat_at: datetime
    # The time since then in which skipped passes would have sent heartbeats.
    skipped: timedelta = timedelta(0)

    @property
    def limit(self) -> datetime:
        return self.since + 100 * self.timeout

    @property
    def ends_at(self) -> datetime:
        return min(self.heartbeat_at + self.skipped + self.timeout, self.limit)


@dataclass
class Refresh:
    """An instance refresh of control planes that a person has started."""

    old: list[InstanceId]
    launches_first: bool
    next_at: datetime
    has_begun: bool = False


@dataclass
class AutoScaling:
    """Only protected control planes have a `script`."""

    world: World
    script: Script | None
    on_timeout: Callable[[InstanceId], None]
    on_refresh: Callable[[InstanceId, bool], None]
    refresh_workers: Callable[[], None]
    fails_health_check: Callable[[InstanceId], bool]
    holds: dict[tuple[InstanceId, Transition], Hold] = field(default_factory=dict)
    refresh: Refresh | None = None
    _dead_since: dict[InstanceId, datetime] = field(default_factory=dict)

    def settle(self) -> None:
        world = self.world
        if self.refresh:
            self._continue(self.refresh)
        self.refresh_workers()
        missing = control_planes_to_launch(world.groups[CONTROL_PLANES])
        for _ in range(0 if world.sold_out else missing):
            self._launch_control_plane()
        for name in world.groups:
            self._check_health(world.groups[name])
            self._deregister(world.groups[name])
            self._set_templates(world.groups[name])
        self._time_hooks()

    def let_go(self, one: InstanceId) -> None:
        listed_as(self.world, one, "Terminating:Wait")
        self.world.passes.append(ReconcileRequest(one, "its group terminates it"))

    def terminate(self, one: InstanceId) -> None:
        instances = self.world.instances
        instances[one] = replace(instances[one], state=InstanceState.TERMINATED, address=None)
        leave_group(self.world, one)

    def start_refresh(self, *, launches_first: bool) -> None:
        old = [one.id for one in self.world.groups[CONTROL_PLANES].members]
        self.refresh = Refresh(old, launches_first, self.world.now)
        self.world.refreshing.add(CONTROL_PLANES)
        self.world.refreshing_since = self.world.now

    def end_refresh(self) -> None:
        self.refresh = None
        self.world.refreshing.discard(CONTROL_PLANES)

    def _continue(self, refresh: Refresh) -> None:
        """A new instance counts once it is in service and warmed up, even if it has not joined."""
        group, now = self.world.groups[CONTROL_PLANES], self.world.now
        if group.in_service < group.desired or any(one.pending for one in group.members):
            refresh.next_at = now + _WARM_UP
        is_paused = group.suspended_processes & {"InstanceRefresh", "Launch", "Terminate"}
        if is_paused or now < refresh.next_at:
            return
        old = [one.id for one in group.members if one.in_service and one.id in refresh.old]
        if not old:
            self.end_refresh()
        elif refresh.launches_first and group.in_service == group.desired:
            self._launch_control_plane()
        else:
            self.on_refresh(old[0], refresh.has_begun)
            self.let_go(old[0])
        refresh.has_begun, refresh.next_at = True, now + _WARM_UP

    def _launch_control_plane(self) -> None:
        # The number is also the last byte of the address.
        new = next(
            one for n in range(0x10, 0x100) if (one := machine(n)) not in self.world.instances
        )
        if self.script:
            self.script.launch(self.world, new)
        else:
            launch(self.world, new, group_name=CONTROL_PLANES)

    def _check_health(self, group: Group) -> None:
        world = self.world
        if group.suspended_processes & {"HealthCheck", "ReplaceUnhealthy", "Terminate"}:
            return
        for one in group.members:
            # That is the setting IgnoreUnhealthy.
            if world.instances[one.id].zone == world.zones.avoided(group.arn, world.now):
                continue
            is_dead = one.in_service and world.instances[one.id].state is InstanceState.TERMINATED
            if is_dead and world.now - self._dead_since.setdefault(one.id, world.now) >= MINUTE:
                listed_as(world, one.id, "Terminating:Wait")
            elif one.in_service and self.fails_health_check(one.id):
                self.let_go(one.id)

    def _deregister(self, group: Group) -> None:
        """An instance leaves the attached target groups before its terminate hook begins."""
        for one, of in list(self.world.targets):
            if of in group.target_groups:
                member = self.world.member(one)
                if member is None or (
                    member.terminating and (one, Transition.TERMINATING) not in self.holds
                ):
                    self.world.targets.remove((one, of))

    def _set_templates(self, group: Group) -> None:
        if not all(one.template for one in group.members):
            current = self.world.launches[group.name].options[0].template
            members = (replace(one, template=one.template or current) for one in group.members)
            self.world.groups[group.name] = replace(group, members=tuple(members))

    def _time_hooks(self) -> None:
        world, known, self.holds = self.world, self.holds, {}
        for group, one in [(of, one) for of in world.groups.values() for one in of.members]:
            if transition := _WAITS.get(one.lifecycle_state):
                key = (one.id, transition)
                hold = known.get(key) or Hold(self._timeout(group), world.now, world.now)
                if extended := world.hooks_end.pop(key, None):
                    hold.heartbeat_at, hold.skipped = extended - HOOK_TIMEOUT, timedelta(0)
                if world.now < hold.ends_at:
                    self.holds[key] = hold
                else:
                    self._time_out(group, one.id, transition)

    def _timeout(self, group: Group) -> timedelta:
        if (hooks := self.world.hooks.get(group.name)) is None:
            return HOOK_TIMEOUT
        return timedelta(seconds=hooks[0].heartbeat_timeout_s if hooks else 0)

    def _time_out(self, group: Group, one: InstanceId, transition: Transition) -> None:
        world = self.world
        world.mend()
        world.effects.append(("hook ran out", one))
        exists = world.instances[one].state is not InstanceState.TERMINATED
        if transition is Transition.LAUNCHING:
            listed_as(world, one, "InService" if group.joins_by_itself else "Terminating:Wait")
        elif exists and group.name == CONTROL_PLANES and not self.script:
            listed_as(world, one, "Terminating:Retained")
        else:
            self.on_timeout(one)
            self.terminate(one)
