"""Fakes of every service that the functions call.

They answer from one fake world and have the preconditions and conflicts of the real services.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from functions.admin.dead_letters import DeadLetter
from functions.admin.ports import AdminPorts
from functions.clients.command_answers import read_rehearsal, read_state
from functions.clients.table_items import snapshot_attributes, stored_snapshot_of, without_none
from functions.domain.alerts import (
    WARNING,
    AlertAttributes,
    AlertMessage,
    NodeEvent,
    PendingAlert,
    Recurrence,
)
from functions.domain.circuit_breaker import CircuitBreaker
from functions.domain.ended_joins import revoked_before_expiry
from functions.domain.etcd import (
    COMPONENTS,
    ETCD,
    Etcd,
    EtcdMember,
    RunningSnapshot,
    Snapshot,
    StaticPod,
    StoredSnapshot,
    Versions,
)
from functions.domain.facts import (
    Absent,
    Case,
    FailedLaunch,
    InstanceRecord,
    Pause,
    Phase,
    StoredState,
    used_slots,
)
from functions.domain.health import LEASE_TIMEOUT
from functions.domain.join_records import Admission, Approval, Invitation, JoinRecord, JoinState
from functions.domain.leases import SILENT_AFTER, Lease, LeaseReading
from functions.domain.lifecycle_hooks import LAUNCH_HOOK, TERMINATE_HOOK, LifecycleHook
from functions.domain.membership import Membership
from functions.domain.notice import Notice, ScheduledEvent
from functions.domain.observation import Observation
from functions.domain.outdated import Launches
from functions.domain.renewal import Evicted, Refresh, Renewal, RenewalRequest
from functions.domain.repair_policy import (
    FAST_REPLACE_TAG,
    FailedStatusCheck,
    RepairAction,
    RepairRecord,
)
from functions.domain.requests import QueuedRequest, ReconcileRequest, next_tick
from functions.domain.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    EXCLUDED_ANNOTATION,
    EXCLUDED_LABEL,
    FENCED_ANNOTATION,
    INTO_WARM_POOL,
    NOTICE_ANNOTATION,
    OUTDATED_TAINT,
    REBALANCE_PROCESS,
    REBOOT_DRAIN_ANNOTATION,
    REGROW_ANNOTATIONS,
    SCALE_DOWN_ANNOTATIONS,
    SHIFTED_ANNOTATION,
    STANDALONE,
    UNREACHABLE_ANNOTATION,
    VERSION_TAG,
    WAIT_STATES,
    Condition,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Role,
    Taint,
    Target,
    Transition,
)
from functions.domain.restore import Action, MachineState, OldImage, Restore, RestoreRequest
from functions.domain.silent_hosts import Probe
from functions.domain.zones import ZonalShift, ZoneRecord
from functions.errors import (
    KUBERNETES_SILENT,
    ConflictError,
    PermanentError,
    RefusedError,
    RetryableError,
)
from functions.reconcile.ports import BlockedPod, JoinResult, Ports
from infra.node.restore_record import FREEZING, RESTORING, STARTING, THAWING, Request
from tests.unit.functions.builders import CLUSTER, NOW, OUT_OF_SERVICE, SETTINGS, join
from tests.unit.functions.etcds import address
from tests.unit.functions.fake_disks import AUTHORITIES, BOOTS_IN, STOPS_IN
from tests.unit.functions.fake_world import Call, InstanceRefresh, World
from tests.unit.functions.in_turn import InTurn

CONTROL_PLANES_PLACE = -1
_RUNS = (InstanceState.PENDING, InstanceState.RUNNING)
HOOK_TIMEOUT = timedelta(minutes=10)
STARTS_IN = timedelta(seconds=5)
COMMAND_ENDS = timedelta(minutes=2)
# A token is renewed this long before it expires.
TOKEN_RENEWED = timedelta(minutes=1)
WAITS_FOR_SNAPSHOT = timedelta(seconds=15)
_WORK_OF = {
    Action.FREEZE: FREEZING,
    Action.RESTORE: RESTORING,
    Action.RESTORE_SNAPSHOT: RESTORING,
    Action.START: STARTING,
    Action.THAW: THAWING,
}


def outside_of(world: World) -> Ports:
    def sleep(seconds: float) -> None:
        world.now += timedelta(seconds=seconds)

    return Ports(
        FakeEc2(world, "ec2"),
        FakeAutoScaling(world, "autoscaling"),
        FakeLoadBalancing(world, "load_balancing"),
        FakeKubernetes(world, "kubernetes"),
        FakeJoining(world, "joining"),
        FakeTable(world, "table"),
        FakeCommands(world, "commands"),
        FakeQueues(world, "queues"),
        FakeAlerts(world, "alerts"),
        FakeJournal(world),
        thread_pool=InTurn,
        sleep=sleep,
        backups=FakeBackups(world, "backups"),
        launch_templates=FakeLaunchTemplates(world, "ec2"),
        zonal_shifts=FakeZonalShifts(world, "zonal_shifts"),
    )


def desk_of(world: World) -> AdminPorts:
    return AdminPorts(
        outside_of(world),
        FakeEc2(world, "ec2"),
        FakeTable(world, "table"),
        FakeDeadLetters(world, "dead_letters"),
    )


@dataclass
class _Edge:
    world: World
    service: str

    @contextmanager
    def call(self, method: str, items: int = 0) -> Iterator[World]:
        with self.world.lock:
            call = Call(len(self.world.calls) + 1, self.service, method, items)
            self.world.calls.append(call)
            self.world.mend()
        self.world.before(call)
        with self.world.lock:
            if self.service in ("kubernetes", "joining") and not self.world.disks.api_answers:
                raise RetryableError(f"{KUBERNETES_SILENT}: connection refused")
            yield self.world
        self.world.after(call)

    def judge_rung(self, what: str, one: InstanceId) -> None:
        """Record a violation if a repair step takes down a healthy machine.

        Also record a violation if too many other machines are already down.
        """
        world, repair, limits = self.world, SETTINGS.policy.repair, SETTINGS.policy.limits
        silent_for = world.now - world.silent.get(one, world.now)
        impaired_for = world.now - world.impaired.get(one, world.now)
        impaired = min(silent_for, impaired_for) >= repair.impaired_after
        group = world.group_of(one)
        node = world.node_of(one)
        if group.tags.get(FAST_REPLACE_TAG) == "yes" and node and node.unreachable_since:
            impaired = min(silent_for, impaired_for) > timedelta(0)
        signs = world.reports_a_fault(one)
        if silent_for < repair.silent_after and not impaired and not signs:
            world.violations.append(f"{one} was {what}, and nothing was wrong with it")
        # If the group is complete, its terminating machines do not count as missing.
        whole = group.in_service >= group.desired
        ours = [there for there in group.members if not (whole and there.terminating)]
        down = [there.id for there in ours if there.id != one and self._is_down(there)]
        if len(down) + 1 > max(limits.group_floor, limits.group_percent * len(ours) // 100):
            world.violations.append(f"{one} was {what} while {down} were down")
        voters = [there for there in world.etcd.values() if there.voter]
        live = [
            there.name
            for there in voters
            if there.responds and self._runs(there.name) and there.name != one
        ]
        if world.is_control_plane(one) and len(live) <= len(voters) // 2:
            world.violations.append(f"{one} was {what}, and etcd cannot do without it")

    def _runs(self, name: str) -> bool:
        there = self.world.instances.get(InstanceId(name))
        return there is not None and there.state is InstanceState.RUNNING

    def _is_down(self, there: GroupInstance) -> bool:
        silent_for = self.world.now - self.world.heard_at(there.id)
        return not self._runs(there.id) or not there.in_service or silent_for >= LEASE_TIMEOUT


class FakeEc2(_Edge):
    def instance(self, instance: InstanceId) -> Instance | Absent:
        with self.call("instance") as world:
            return world.instances.get(instance, Absent())

    def instances(self, cluster: str) -> tuple[Instance, ...]:
        with self.call("instances") as world:
            return tuple(one for one in world.instances.values() if one.cluster == cluster)

    def listed(self, instances: Sequence[InstanceId]) -> tuple[Instance, ...]:
        with self.call("listed", len(instances)) as world:
            return tuple(world.instances[one] for one in instances if one in world.instances)

    def at_addresses(self, addresses: Iterable[str]) -> tuple[Instance, ...]:
        """Return the instances that have one of these addresses.

        A terminated instance has lost its address, and EC2 may have given it to another instance.
        """
        with self.call("at_addresses") as world:
            there, wanted = world.instances.values(), set(addresses)
            return tuple(instance for instance in there if instance.node_addresses & wanted)

    def scheduled_events(self, instance: InstanceId) -> tuple[ScheduledEvent, ...]:
        with self.call("scheduled_events") as world:
            return world.scheduled.get(instance, ())

    def all_scheduled_events(self) -> dict[InstanceId, tuple[ScheduledEvent, ...]]:
        with self.call("all_scheduled_events") as world:
            return dict(world.scheduled)

    def spot_interruptions(self, *, now: datetime) -> dict[InstanceId, Notice]:
        with self.call("spot_interruptions") as world:
            return dict(world.interrupted)

    def failed_status_checks(
        self, instances: Iterable[InstanceId]
    ) -> dict[InstanceId, tuple[FailedStatusCheck, ...]]:
        with self.call("failed_status_checks") as world:
            failing = {
                one: world.impaired[one]
                for one in instances
                if world.impaired.get(one, world.now) < world.now
            }
            return {
                one: (FailedStatusCheck("system", since), FailedStatusCheck("instance", since))
                for one, since in failing.items()
            }

    def failed_ebs_checks(self) -> dict[InstanceId, datetime | None]:
        with self.call("failed_ebs_checks") as world:
            return dict(world.without_volumes)

    def reboot(self, instance: InstanceId) -> None:
        with self.call("reboot") as world:
            self.judge_rung("rebooted", instance)
            world.did("reboot", instance, machine=None)
            if world.mended_by.get(instance) in (RepairAction.RESTART, RepairAction.REBOOT):
                world.mends_at.setdefault(instance, world.now + BOOTS_IN)

    def console_output(self, instance: InstanceId) -> str:
        with self.call("console_output") as world:
            return world.consoles.get(instance, "")

    def image_tags(self, image: str) -> dict[str, str] | Absent:
        with self.call("image_tags") as world:
            return world.image_tags.get(image, {VERSION_TAG: world.version})

    def terminate_without_shutdown(self, instance: InstanceId) -> None:
        with self.call("terminate") as world:
            world.did("terminate", instance, machine=None)
            world.instances[instance] = replace(
                world.instances[instance], state=InstanceState.TERMINATED, address=None
            )

    def stop_without_shutdown(self, instance: InstanceId) -> None:
        with self.call("stop") as world:
            there = world.instances[instance]
            if there.state in (InstanceState.STOPPING, InstanceState.STOPPED):
                return
            if there.state is not InstanceState.RUNNING:
                raise RetryableError("IncorrectInstanceState")
            if instance not in world.impaired and not world.disks.is_frozen(instance):
                world.violations.append(f"{instance} was stopped, and its host was well")
            world.did("stop", instance, machine=None)
            world.instances[instance] = replace(there, state=InstanceState.STOPPING)
            world.disks.stops_at[instance] = world.now + STOPS_IN
            world.disks.advance(world)

    def start(self, instance: InstanceId) -> None:
        """The instance keeps its address, and gets another host and a new launch time."""
        with self.call("start") as world:
            there = world.instances[instance]
            if there.state in _RUNS:
                return
            if there.state is not InstanceState.STOPPED:
                raise RetryableError("IncorrectInstanceState")
            if world.sold_out:
                raise RetryableError("InsufficientInstanceCapacity")
            world.did("start", instance, machine=None)
            world.instances[instance] = replace(
                there,
                state=InstanceState.RUNNING,
                launched_at=world.now,
                address=address(int(instance[2:], 16)),
            )
            world.disks.broken_hosts.discard(instance)
            world.impaired.pop(instance, None)
            world.mends_at[instance] = world.now + BOOTS_IN
            world.disks.reboot(world, instance)
            world.disks.advance(world)


class FakeLaunchTemplates(_Edge):
    def launches(self, group: Group) -> Launches:
        with self.call("launches") as world:
            return world.launches.get(group.name, Launches())


class FakeAutoScaling(_Edge):
    def groups(self, cluster: str) -> tuple[Group, ...]:
        with self.call("groups") as world:
            own = (group for group in world.groups.values() if group.cluster == cluster)
            return tuple(replace(group, zones=world.zones_of(group)) for group in own)

    def complete_hooks(
        self, instance: InstanceId, group: str, transition: Transition, *, abandon: bool = False
    ) -> bool:
        with self.call("complete_hooks") as world:
            found = world.groups[group]
            there = found.member(instance)
            if (
                not (there and there.lifecycle_state in WAIT_STATES[transition])
                or instance in world.held_by_others
            ):
                return False
            ended = transition is Transition.TERMINATING or abandon
            world.did("abandon launch" if abandon else "complete hook", instance, machine=None)
            self._judge(instance, transition, abandon=abandon)
            others = tuple(one for one in found.members if one.id != instance)
            if there.in_warm_pool:
                parked = replace(there, lifecycle_state="Warmed:Pending:Proceed")
                world.groups[group] = replace(found, members=(*others, parked))
                world.reused.discard(instance)
                return True
            in_service = () if ended else (replace(there, lifecycle_state="InService"),)
            world.groups[group] = replace(found, members=(*others, *in_service))
            if ended and (machine := world.instances.get(instance)):
                world.instances[instance] = replace(
                    machine, state=InstanceState.TERMINATED, address=None
                )
            return True

    def _judge(self, instance: InstanceId, transition: Transition, *, abandon: bool) -> None:
        """Record a violation if a lifecycle hook is completed too early.

        A machine must not be released with pods that could run elsewhere, or enter service too
        soon.
        """
        world, node = self.world, self.world.node_of(instance)
        # EC2 forgets terminated instances.
        known = world.instances.get(instance)
        running = known is not None and known.state is InstanceState.RUNNING
        left = [
            pod.name for pod, where in world.pods.items() if where == instance and pod.blocks_drain
        ]
        told = f"drain-timed-out {instance}" in [alert for alert, _ in world.alerts]
        told |= any(later.key == f"drain-timed-out#{instance}" for later in world.aside)
        if transition is Transition.TERMINATING and running and left and not told:
            world.violations.append(f"{instance} was let go with {left} on it")
        members = [one for one in world.etcd.values() if one.name == instance]
        if transition is Transition.LAUNCHING and not abandon and instance in world.host_names:
            unready = [one.id for one in world.etcd.values() if one.is_learner or not one.responds]
            # A learner has no name until it has started. And a member that Regrow has not seen
            # before the launch could be the machine's own.
            launched_at = world.instances[instance].launched_at
            added = [
                one
                for one in world.etcd.values()
                if not one.name
                or world.said_at.get(f"etcd-member#{one.id}", world.now) >= launched_at
            ]
            address = world.instances[instance].address
            has_begun = members or any(address in one.peer_addresses for one in added)
            if unready and not has_begun:
                world.violations.append(f"{instance} was told to join beside {unready}")
            return
        if transition is Transition.LAUNCHING and not abandon and not (node and node.ready):
            world.violations.append(f"{instance} was put into service without a Ready Node")
        if (transition is Transition.TERMINATING or abandon) and members:
            world.violations.append(f"{instance} was let go, and etcd still has its member")
        into_service = transition is Transition.LAUNCHING and not abandon
        if (
            into_service
            and world.is_control_plane(instance)
            and not any(one.voter and one.healthy for one in members)
        ):
            world.violations.append(f"{instance} was put into service as no healthy voter")
        if into_service and (
            crashing := [component for one, component in world.never_ready if one == instance]
        ):
            world.violations.append(f"{instance} was put into service without its {crashing}")

    def holds(self, instance: InstanceId, group: str, transition: Transition) -> bool:
        with self.call("holds") as world:
            # Auto Scaling returns nothing about a group that does not exist.
            there = world.groups[group].member(instance) if group in world.groups else None
            waits = there is not None and there.lifecycle_state in WAIT_STATES[transition]
            return waits and instance not in world.held_by_others

    def heartbeat(self, instance: InstanceId, group: str, transition: Transition) -> None:
        with self.call("heartbeat") as world:
            world.heartbeats.append((instance, transition))
            state = world.groups[group].member(instance)
            # Either hook may hold an instance that is on its way into a warm pool.
            for each in Transition:
                if each is transition or (state and state.lifecycle_state == INTO_WARM_POOL):
                    world.hooks_end[instance, each] = world.now + HOOK_TIMEOUT

    def terminate_for_replacement(self, instance: InstanceId, group: str) -> bool:
        with self.call("terminate_for_replacement") as world:
            found = world.groups[group]
            there = found.member(instance)
            if there is None or not there.in_service:
                return False
            node = world.node_of(instance)
            if node and node.outdated_taint:
                self._judge_renewal(instance)
            elif not world.disks.is_spare(world, instance):
                self.judge_rung("replaced", instance)
            if "Launch" in found.suspended_processes:
                world.violations.append(
                    f"{instance} was replaced by nothing: {group} launches nothing"
                )
            world.did("replace", instance, machine=None)
            held = replace(there, lifecycle_state="Terminating:Wait")
            world.hooks_end[instance, Transition.TERMINATING] = world.now + HOOK_TIMEOUT
            world.groups[group] = replace(
                found, members=tuple(held if one.id == instance else one for one in found.members)
            )
            return True

    def terminate(self, instance: InstanceId, group: str, *, shrinks: bool) -> None:
        with self.call("terminate") as world:
            found = world.groups[group]
            there = found.member(instance)
            if there is None or not (there.in_service or there.lifecycle_state == "Standby"):
                return
            if shrinks and found.desired <= found.min_size:
                raise RetryableError("TerminateInstanceInAutoScalingGroup: ValidationError")
            if world.instances[instance].state is not InstanceState.TERMINATED:
                if found.role is not Role.WORKER:
                    world.violations.append(f"the control plane {instance} was terminated")
                if world.instances[instance].zone == world.zones.record.impaired_zone:
                    world.violations.append(f"{instance} was terminated in an impaired zone")
            world.did("replace", instance, machine=None)
            world.hooks_end[instance, Transition.TERMINATING] = world.now + HOOK_TIMEOUT
            self._move(group, [instance], "Terminating:Wait", desired=found.desired - shrinks)
            world.passes.append(ReconcileRequest(instance, "its group terminates it"))

    def enter_standby(self, group: str, instances: Sequence[InstanceId]) -> None:
        with self.call("enter_standby") as world:
            found = world.groups[group]
            members = [found.member(one) for one in instances]
            if len(members) > 20 or not all(one and one.in_service for one in members):
                raise RetryableError("EnterStandby: ValidationError")
            for one in instances:
                if world.instances[one].state in _RUNS and world.answers_probes(one):
                    world.violations.append(f"{one} was put into standby, but it answers")
                world.did("enter standby", one, machine=None)
                world.targets -= {(one, of) for of in found.target_groups}
            self._move(group, instances, "Standby", desired=found.desired)

    def exit_standby(self, group: str, instance: InstanceId) -> None:
        with self.call("exit_standby") as world:
            found = world.groups[group]
            there = found.member(instance)
            if not (there and there.in_standby) or found.desired >= found.max_size:
                raise RetryableError("ExitStandby: ValidationError")
            world.did("exit standby", instance, machine=None)
            world.hooks_end[instance, Transition.LAUNCHING] = world.now + HOOK_TIMEOUT
            world.targets |= {(instance, of) for of in found.target_groups}
            self._move(group, [instance], "Pending:Wait", desired=found.desired + 1)
            world.passes.append(ReconcileRequest(instance, f"{group} launches it"))

    def set_desired_capacity(self, group: str, capacity: int) -> None:
        with self.call("set_desired_capacity") as world:
            found = world.groups[group]
            if not found.min_size <= capacity <= found.max_size:
                raise RetryableError("SetDesiredCapacity: ValidationError")
            if capacity < found.in_service:
                world.violations.append(f"{group} was scaled in, and chooses its own machine")
            world.effects.append(("set capacity", group))
            world.groups[group] = replace(found, desired=capacity)

    def _move(self, group: str, machines: Sequence[str], state: str, *, desired: int) -> None:
        found = self.world.groups[group]
        members = (
            replace(one, lifecycle_state=state) if one.id in machines else one
            for one in found.members
        )
        self.world.groups[group] = replace(found, members=tuple(members), desired=desired)

    def _judge_renewal(self, instance: InstanceId) -> None:
        world = self.world
        serving = [
            one for one in world.serving if (there := world.member(one)) and there.in_service
        ]
        wanted = sum(one.desired for one in world.groups.values() if one.role is Role.CONTROL_PLANE)
        voters = [one for one in world.etcd.values() if one.voter and one.healthy]
        if min(len(serving), len(voters)) < wanted:
            world.violations.append(f"{instance} was renewed while a control plane was missing")

    def own_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        with self.call("own_hooks") as world:
            is_control_plane = world.groups[group].role is Role.CONTROL_PLANE
            usual = (
                LifecycleHook(LAUNCH_HOOK, Transition.LAUNCHING, 600, abandons=True),
                LifecycleHook(TERMINATE_HOOK, Transition.TERMINATING, 600, is_control_plane),
            )
            return world.hooks.get(group, usual)

    def has_other_terminate_hooks(self, group: str) -> bool:
        with self.call("has_other_terminate_hooks") as world:
            return any(one.id in world.held_by_others for one in world.groups[group].members)

    def is_refreshing(self, group: str) -> bool:
        with self.call("is_refreshing"):
            latest = self._latest(group)
            return latest is not None and latest.is_active

    def latest_refresh(self, group: str) -> Refresh | None:
        with self.call("latest_refresh"):
            return self._latest(group)

    def _latest(self, group: str) -> Refresh | None:
        if group in self.world.refreshing:
            return Refresh("of-the-operator", "InProgress", "", self.world.refreshing_since)
        own = self.world.refreshes.get(group)
        return Refresh(own.id, own.status) if own else None

    def start_refresh(self, group: str, *, extra_percent: int, skips_matching: bool) -> str:
        with self.call("start_refresh") as world:
            if (latest := self._latest(group)) and latest.is_active:
                raise RetryableError("StartInstanceRefresh: InstanceRefreshInProgress")
            wanted = world.launches[group].options[0].template
            members = world.groups[group].members
            old = {one.id for one in members if not (skips_matching and one.template == wanted)}
            refresh = InstanceRefresh(f"refresh-{len(world.calls)}", old, extra_percent)
            world.refreshes[group] = refresh
            world.effects.append(("start refresh", group))
            return refresh.id

    def cancel_refresh(self, group: str) -> None:
        with self.call("cancel_refresh") as world:
            if group in world.refreshing:
                world.violations.append(f"the operator's refresh of {group} was cancelled")
            elif (own := world.refreshes.get(group)) and own.status == "InProgress":
                own.status = "Cancelling"
                world.effects.append(("cancel refresh", group))

    def protect(self, group: str, instances: Sequence[InstanceId], *, protected: bool) -> None:
        with self.call("protect") as world:
            found = world.groups[group]
            members = [found.member(one) for one in instances]
            if not all(one and (one.in_service or one.out_of_rotation) for one in members):
                raise RetryableError("SetInstanceProtection: ValidationError")
            changed = (
                replace(one, scale_in_protected=protected) if one.id in instances else one
                for one in found.members
            )
            world.groups[group] = replace(found, members=tuple(changed))

    def launch_error(self, group: str, *, since: datetime) -> str | None:
        with self.call("launch_error") as world:
            if world.cancelled_launch and world.cancelled_launch >= since:
                return "The launch was given up."
            return "InsufficientInstanceCapacity" if world.sold_out else None

    def suspend_process(self, group: str, process: str) -> None:
        with self.call("suspend_process") as world:
            suspended = world.groups[group].suspended_processes | {process}
            world.groups[group] = replace(world.groups[group], suspended_processes=suspended)
            world.effects.append((f"suspend {process}", group))

    def resume_process(self, group: str, process: str) -> None:
        with self.call("resume_process") as world:
            suspended = world.groups[group].suspended_processes - {process}
            world.groups[group] = replace(world.groups[group], suspended_processes=suspended)
            world.effects.append((f"resume {process}", group))

    def suspend_launch(self, group: str, reason: str, *, until: datetime) -> None:
        with self.call("suspend_launch") as world:
            found = world.groups[group]
            world.groups[group] = replace(
                found,
                suspended_processes=found.suspended_processes | {"Launch"},
                launch_suspended_until=until,
            )
            world.effects.append(("suspend launch", group))

    def resume_launch(self, group: str) -> None:
        with self.call("resume_launch") as world:
            found = world.groups[group]
            world.groups[group] = replace(
                found,
                suspended_processes=found.suspended_processes - {"Launch"},
                launch_suspended_until=None,
            )
            world.effects.append(("resume launch", group))


class FakeZonalShifts(_Edge):
    def of(self, resources: Collection[str]) -> tuple[ZonalShift, ...]:
        with self.call("of") as world:
            return tuple(one for one in world.zones.active(world.now) if one.resource in resources)

    def start(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        with self.call("start") as world:
            new = replace(shift, id=f"shift-{len(world.calls)}", until=world.now + lasting)
            world.zones.start(new, world.now)
            world.effects.append(("start shift", shift.resource))

    def extend(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        with self.call("extend") as world:
            self._remove(shift)
            world.zones.shifts.append(replace(shift, until=world.now + lasting))

    def cancel(self, shift: ZonalShift) -> None:
        with self.call("cancel") as world:
            self._remove(shift)
            world.effects.append(("cancel shift", shift.resource))
            for group in (one for one in world.groups.values() if one.arn == shift.resource):
                rebalances = REBALANCE_PROCESS not in group.suspended_processes
                if rebalances and any(one.in_standby for one in group.members):
                    world.violations.append(f"AZRebalance terminates workers of {group.name}")

    def _remove(self, shift: ZonalShift) -> None:
        zones = self.world.zones
        if not shift.is_own:
            self.world.violations.append(f"Regrow has changed the shift of another: {shift.kind}")
        zones.shifts = [one for one in zones.shifts if one.id != shift.id]


class FakeJoining(_Edge):
    """A fake that mints tokens for machines that Auto Scaling launches and that have no Node.

    For any other machine, it revokes the token that the machine had.
    """

    def mint(self, instance: InstanceId) -> JoinResult:
        with self.call("mint") as world:
            record = world.joins.get(instance)
            if reason := world.refused.get(instance):
                return JoinResult("refused", reason)
            if self._may_join(instance):
                if (
                    record
                    and record.is_open
                    and world.now + TOKEN_RENEWED < record.token_expires_at
                ):
                    return JoinResult("is_minted", "it has its token")
                if wait := self._not_its_turn(instance):
                    return JoinResult("held", wait)
                launched_at = world.instances[instance].launched_at
                group = world.group_of(instance).name if world.member(instance) else STANDALONE
                role = world.role_of(instance) or Role.WORKER
                world.joins[instance] = join(
                    instance, issued_at=world.now, launched_at=launched_at, group=group, role=role
                )
                world.disks.tokens.add(instance)
                # If a record exists, this call only renews the token of the same launch.
                if record is None:
                    world.did("mint", instance, machine=None)
                return JoinResult("minted", "it may join")
            if record and record.is_open:
                world.joins[instance] = replace(
                    record, state=JoinState.ENDED, end_reason="it is over"
                )
                world.disks.tokens.discard(instance)
                world.did("revoke", instance, machine=None)
                return JoinResult("revoked", "it may not join, or has")
            return JoinResult("nothing", "it has nothing to join with")

    def revoke_again(self) -> JoinResult:
        with self.call("revoke_again") as world:
            ended = revoked_before_expiry(world.joins.values(), world.now)
            world.disks.tokens -= {record.instance for record in ended}
            return JoinResult("revoked", "no ended join has a valid token")

    def check_cluster(self, role: Role) -> JoinResult:
        with self.call("check_cluster") as world:
            reason = world.refused_roles.get(role)
            return JoinResult("refused", reason) if reason else JoinResult("nothing", "it may")

    def approve(self, instance: InstanceId | None) -> JoinResult:
        may_have_asked = instance is not None and instance not in self.world.mute
        with self.call("approve", int(may_have_asked)) as world:
            pending = [
                one
                for one, seen in world.approvals.items()
                if seen.client_approved_at and not seen.serving_approved_at
            ]
            asking = [one for one in pending if one in world.nodes] if instance is None else []
            for one in asking:
                world.approvals[one] = replace(world.approvals[one], serving_approved_at=world.now)
                world.did("approve", one, machine=None)
            record = world.joins.get(instance) if instance else None
            if record is None or instance is None:
                return JoinResult("approved" if asking else "nothing", "what is pending")
            there = world.approvals.get(instance) or Approval(instance, record.launched_at)
            if world.is_control_plane(instance) and not any(
                one.name == instance for one in world.etcd.values()
            ):
                return JoinResult("nothing", "kubeadm has it join etcd first")
            if instance in world.mute or (
                instance in world.stuck and not world.is_control_plane(instance)
            ):
                return JoinResult("nothing", "it never asks")
            if (
                record.is_open
                and there.client_approved_at is None
                and world.now >= record.token_expires_at
            ):
                return JoinResult("denied", "its token is over")
            if record.is_open and there.client_approved_at is None:
                world.approvals[instance] = replace(there, client_approved_at=world.now)
            elif (
                instance in world.nodes
                and there.client_approved_at
                and there.serving_approved_at is None
            ):
                world.approvals[instance] = replace(there, serving_approved_at=world.now)
            else:
                return JoinResult("nothing", "no request is pending")
            world.did("approve", instance, machine=None)
            return JoinResult("approved", "it asked as it must")

    def _may_join(self, instance: InstanceId) -> bool:
        machine = self.world.instances.get(instance)
        listed = any(
            there and (there.pending or there.in_service) for there in self._members(instance)
        )
        runs = machine is not None and machine.state in (
            InstanceState.PENDING,
            InstanceState.RUNNING,
        )
        began_at = machine.launched_at if machine else self.world.now
        if self.world.is_control_plane(instance):
            record = self.world.joins.get(instance)
            began_at = record.issued_at if record else self.world.now
        until = began_at + SETTINGS.join_deadline
        own = self.world.admissions.get(instance) or self.world.admission
        if own and own.matches(instance, machine.launched_at if machine else self.world.now):
            until = own.extended(self.world.now).deadline
        in_time = self.world.now < until
        if (
            machine
            and machine.group is None
            and (invitation := self.world.invitations.get(instance))
        ):
            listed = in_time = invitation.is_valid_for(machine.launched_at, self.world.now)
        found = self.world.approvals.get(instance)
        convicted = found is not None and found.denial_reason is not None
        return listed and runs and in_time and not convicted and instance not in self.world.nodes

    def _not_its_turn(self, instance: InstanceId) -> str | None:
        world = self.world
        if not world.is_control_plane(instance):
            return None
        if (
            world.admission is None
            or world.admission.instance != instance
            or world.admission.deadline <= world.now
        ):
            return "it is not admitted"
        joining = [
            one for one in world.joins.values() if one.is_open and one.role is Role.CONTROL_PLANE
        ]
        others = [one for one in joining if one.instance != instance]
        return f"{others[0].instance} is joining" if others else None

    def _members(self, instance: InstanceId) -> list[GroupInstance | None]:
        return [group.member(instance) for group in self.world.groups.values()]


class FakeLoadBalancing(_Edge):
    def targets(self, instance: InstanceId, load_balancers: Iterable[str]) -> tuple[Target, ...]:
        with self.call("targets") as world:
            draining = {
                of: ends > world.now
                for (id_, of), ends in world.requests_end.items()
                if id_ == instance
            }
            return tuple(
                Target(of, draining=(instance, of) not in world.targets)
                for of in load_balancers
                if (instance, of) in world.targets or draining.get(of)
            )

    def targets_in_vpc(self, instance, vpc, *, besides):
        with self.call("targets_in_vpc") as world:
            known = {of for _, of in (*world.targets, *world.requests_end)}
        yield from self.targets(instance, sorted(known - set(besides)))

    def tags(self, load_balancer):
        with self.call("tags") as world:
            return world.load_balancer_tags.get(load_balancer, {"regrow:cluster": CLUSTER})

    def register(self, instance: InstanceId, load_balancer: str) -> None:
        with self.call("register") as world:
            if (instance, load_balancer) not in world.targets:
                world.did("register", instance, machine=None)
                world.targets.add((instance, load_balancer))

    def deregister(self, instance: InstanceId, load_balancer: str) -> None:
        with self.call("deregister") as world:
            if (instance, load_balancer) in world.targets:
                world.did("deregister", instance, machine=None)
                world.targets.discard((instance, load_balancer))
                world.requests_end[instance, load_balancer] = world.now + world.requests_take

    def health(self, target_group: str) -> dict[InstanceId, str]:
        with self.call("health") as world:
            there = [one for one, target in world.targets if target == target_group]
            runs = {
                one.id for one in world.instances.values() if one.state is InstanceState.RUNNING
            }
            return {one: "healthy" if one in world.serving & runs else "unhealthy" for one in there}


class FakeKubernetes(_Edge):
    def node(self, name: str) -> Node | Absent:
        with self.call("node") as world:
            return _as_seen(world.nodes[name], world) if name in world.nodes else Absent()

    def nodes(self) -> tuple[Node, ...]:
        with self.call("nodes") as world:
            return tuple(_as_seen(node, world) for node in world.nodes.values())

    def pods_on(self, node_name: str) -> tuple[Pod, ...]:
        with self.call("pods_on") as world:
            return tuple(pod for pod, where in world.pods.items() if where == node_name)

    def pods_in(self, namespace: str) -> tuple[Pod, ...]:
        with self.call("pods_in") as world:
            return tuple(pod for pod in world.pods if pod.namespace == namespace)

    def exhausted_budgets(self) -> dict[str, frozenset[str]]:
        with self.call("exhausted_budgets") as world:
            return {
                f"{pod.namespace}/budget-of-{pod.name}": frozenset({where})
                for pod, where in world.pods.items()
                if pod.name in world.budgeted
            }

    def version(self) -> str:
        with self.call("version") as world:
            return world.version

    def set_outdated_taint(self, node: Node, value: str | None) -> None:
        with self.call("set_outdated_taint"):
            others = (taint for taint in node.taints if taint.key != OUTDATED_TAINT)
            own = [Taint(OUTDATED_TAINT, "PreferNoSchedule", value)] if value else []
            self._write(node, taints=(*others, *own))

    def forbid_scale_down(self, node: Node, *, forbidden: bool) -> None:
        with self.call("forbid_scale_down"):
            own = dict.fromkeys(SCALE_DOWN_ANNOTATIONS, "true")
            others = {key: text for key, text in node.annotations.items() if key not in own}
            self._write(node, annotations=others | own if forbidden else others)

    def pods_pending(self, *, since: datetime) -> int:
        with self.call("pods_pending") as world:
            return sum(waits_since <= since for waits_since in world.pending_since)

    def credentials_lifetime_left(self, *, now: datetime) -> float | None:
        return self.world.identity_left

    def publish_metrics(self, figures: Mapping[str, float], *, at: datetime) -> None:
        with self.call("publish_metrics") as world:
            world.shown = {**figures, "SweptAt": at.timestamp()}

    def attachments_of(self, node_name: str) -> tuple[str, ...]:
        with self.call("attachments_of") as world:
            return tuple(name for name, where in world.attachments.items() if where == node_name)

    def lease_renewed_at(self, node_name: str) -> datetime | Absent:
        with self.call("lease_renewed_at") as world:
            return self._renewals(world).get(node_name, Absent())

    def lease_renewals(self) -> dict[str, datetime]:
        with self.call("lease_renewals") as world:
            return self._renewals(world)

    def leases(self) -> tuple[Lease, ...]:
        with self.call("leases") as world:
            leases = []
            for name, renewed_at in self._renewals(world).items():
                written_at = renewed_at - world.clocks_off.get(world.kubelet_of(name), timedelta(0))
                leases.append(Lease(name, int(written_at.timestamp()), renewed_at))
            return tuple(leases)

    def probe_kubelets(self, addresses: Collection[str]) -> dict[str, Probe]:
        world = self.world
        answering = {
            one.address
            for one in world.instances.values()
            if one.state is InstanceState.RUNNING and world.answers_probes(one.id)
        }
        return {one: Probe.ANSWERED if one in answering else Probe.SILENT for one in addresses}

    def shared_claims(self, claims: Collection[str]) -> frozenset[str]:
        with self.call("shared_claims") as world:
            return frozenset(world.shared_claims.intersection(claims))

    def _renewals(self, world: World) -> dict[str, datetime]:
        """Return the time at which each Node's lease was last renewed.

        Only the kubelet of a running machine renews a lease (Kubernetes, "Leases").
        """
        for name in world.nodes:
            machine = world.machine_of(name)
            if machine and machine.state is InstanceState.RUNNING:
                clock_off = world.clocks_off.get(machine.id, timedelta(0))
                renewed_at = world.disks.lease_of(world, world.heard_at(machine.id))
                world.leases[name] = renewed_at + clock_off
        return {name: world.leases.get(name, NOW - LEASE_TIMEOUT) for name in world.nodes}

    def static_pods(self) -> tuple[StaticPod, ...]:
        """Return the static pods of the control planes.

        A kubelet runs the manifests in its own /etc/kubernetes/manifests, whatever labels its Node
        has (Kubernetes, "Create static Pods"). kubeadm writes these manifests only on control
        planes.
        """
        with self.call("static_pods") as world:
            return tuple(
                StaticPod(
                    component,
                    node.name,
                    f"{component}-of-{node.uid}",
                    ready=self._runs_well(component, node),
                    client_url=f"https://{node.addresses[0]}:2379" if component == ETCD else "",
                    minor=world.running_minors.get(component, ""),
                )
                for node in world.nodes.values()
                if node.control_plane and world.role_of(InstanceId(node.name)) is not Role.WORKER
                for component in COMPONENTS
            )

    def _runs_well(self, component: str, node: Node) -> bool:
        world = self.world
        if component != ETCD:
            return node.ready and (node.name, component) not in world.never_ready
        machine = world.kubelet_of(node.name)
        answers = any(one.name == machine and one.responds for one in world.etcd.values())
        return world.etcd_pods_look_ready or (answers and node.ready)

    def cordon(self, node: Node, notice: Notice | None, *, drains: bool, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations, labels = _cordoned(node, at), dict(node.labels)
            if notice:
                annotations[NOTICE_ANNOTATION] = notice.to_json()
            if drains:
                annotations = {DRAINING_ANNOTATION: at.isoformat()} | annotations
            if drains and EXCLUDED_LABEL not in labels:
                labels[EXCLUDED_LABEL] = "true"
                annotations[EXCLUDED_ANNOTATION] = at.isoformat()
            if self._write(node, unschedulable=True, annotations=annotations, labels=labels):
                world.did("cordon", node.uid, machine=None)
                self._judge("cordoned", node.name, only_advised_may=not drains)

    def cordon_for_reboot(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = {REBOOT_DRAIN_ANNOTATION: at.isoformat()} | _cordoned(node, at)
            if EXCLUDED_LABEL not in node.labels:
                annotations[EXCLUDED_ANNOTATION] = at.isoformat()
            labels = {EXCLUDED_LABEL: "true"} | node.labels
            if self._write(node, unschedulable=True, annotations=annotations, labels=labels):
                world.did("cordon", node.uid, machine=None)
                self._judge("cordoned", node.name)

    def cordon_unreachable(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = _cordoned(node, at) | {UNREACHABLE_ANNOTATION: at.isoformat()}
            if self._write(node, unschedulable=True, annotations=annotations):
                world.did("cordon", node.uid, machine=None)
                one = world.kubelet_of(node.name)
                if world.now - world.heard_at(one) < SILENT_AFTER or world.answers_probes(one):
                    world.violations.append(f"{node.name} was cordoned, but it is not unreachable")

    def cordon_for_shift(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = _cordoned(node, at) | {SHIFTED_ANNOTATION: at.isoformat()}
            if self._write(node, unschedulable=True, annotations=annotations):
                world.did("cordon", node.uid, machine=None)

    def annotate_notice(self, node: Node, notice: Notice) -> None:
        with self.call("annotate_notice"):
            self._write(node, annotations=node.annotations | {NOTICE_ANNOTATION: notice.to_json()})

    def fence(self, node: Node, *, at: datetime) -> None:
        with self.call("fence") as world:
            annotations, taints = _cordoned(node, at), node.taints
            if not node.out_of_service:
                annotations[FENCED_ANNOTATION], taints = at.isoformat(), (*taints, OUT_OF_SERVICE)
            if self._write(node, unschedulable=True, taints=taints, annotations=annotations):
                world.did("fence", node.uid, machine=world.machine_of(node.name))

    def remove_marks(self, node: Node) -> None:
        with self.call("remove_marks") as world:
            ours = node.cordoned_by_regrow
            if ours and node.uid in world.cordoned_by_people:
                world.violations.append(f"Node {node.name} was opened, but a person had closed it")
            if self._write(
                node,
                taints=tuple(
                    taint
                    for taint in node.taints
                    if taint != OUT_OF_SERVICE or FENCED_ANNOTATION not in node.annotations
                ),
                unschedulable=node.unschedulable and not ours,
                has_volumes_finalizer=False,
                annotations={
                    key: text
                    for key, text in node.annotations.items()
                    if key not in REGROW_ANNOTATIONS
                },
                labels={
                    key: text
                    for key, text in node.labels.items()
                    if key != EXCLUDED_LABEL or EXCLUDED_ANNOTATION not in node.annotations
                },
            ):
                world.did("restore", node.uid, machine=None)

    def delete_pods(self, pods: Iterable[Pod], *, grace_s: int | None) -> None:
        # The API needs one request for each pod, so a crash can happen between two deletions.
        for pod in pods:
            with self.call("delete_pod") as world:
                # A new pod with the same name has another UID, so it does not match.
                if pod in world.pods:
                    where = world.pods.pop(pod)
                    machine = world.machine_of(where) if grace_s == 0 else None
                    if grace_s != 0 and world.kubelet_of(where) in world.silent:
                        world.pods[replace(pod, is_terminating=True)] = where
                    world.did("delete pod", pod.uid, machine=machine)

    def evict(
        self, pods: Iterable[Pod], *, grace_s: int | None = None, briefly: bool = False
    ) -> tuple[BlockedPod, ...]:
        blocked = []
        for pod in pods:
            with self.call("evict_pod") as world:
                if pod.name in world.budgeted and pod in world.pods:
                    blocked.append(BlockedPod(pod, "the budget allows none"))
                elif pod in world.pods:
                    where = world.pods.pop(pod)
                    # A pod ends only when its kubelet stops it or its machine ends.
                    if world.kubelet_of(where) in world.silent | world.unserved:
                        world.pods[replace(pod, is_terminating=True)] = where
                    if not pod.is_terminating:
                        world.did("evict pod", pod.uid, machine=None)
                        self._judge("emptied", where)
        return tuple(blocked)

    def create_event(self, node: Node, event: NodeEvent, *, at: datetime) -> None:
        with self.call("create_event") as world:
            world.events.append((node.name, event.reason))

    def delete_node(self, name: str, uid: str) -> None:
        with self.call("delete_node") as world:
            there = world.nodes.get(name)
            if there is None:
                return
            if there.uid != uid:
                raise ConflictError(f"the uid of {name} is {there.uid}, not {uid}")
            machine = world.machine_of(name)
            world.did("delete node", uid, machine=machine)
            if machine and machine.state is InstanceState.STOPPED:
                world.violations.append(f"Node {name} was deleted, but its machine may start again")
            if name in world.attachments.values():
                world.violations.append(
                    f"Node {name} was deleted while a volume was attached to it"
                )
            if any(one.name == name for one in world.etcd.values()):
                world.violations.append(f"Node {name} was deleted while etcd has its member")
            world.delete_node(name)

    def add_finalizer(self, node: Node) -> None:
        with self.call("add_finalizer") as world:
            assert not node.deleted_at, "the API server refuses new finalizers during a deletion"
            if self._write(node, has_volumes_finalizer=True):
                world.did("add finalizer", node.uid, machine=None)

    def remove_finalizer(self, node: Node) -> None:
        with self.call("remove_finalizer"):
            self._write(node, has_volumes_finalizer=False)

    def _judge(self, what: str, node_name: str, *, only_advised_may: bool = False) -> None:
        """Record a violation if a machine is cordoned or drained although it is not leaving."""
        if node_name in self.world.nodes and self.world.machine_of(node_name):
            because = self.world.why_it_leaves(self.world.kubelet_of(node_name))
            if because is None or (
                because == "advice" and not (only_advised_may or self.world.drains_on_advice)
            ):
                self.world.violations.append(f"{node_name} was {what}, because: {because}")

    def _write(self, seen: Node, **changes: Any) -> bool:
        there = self.world.nodes.get(seen.name)
        if there is None:
            return False
        if (there.uid, there.resource_version) != (seen.uid, seen.resource_version):
            raise ConflictError(f"Node {seen.name} has changed")
        version = str(int(there.resource_version) + 1)
        self.world.nodes[seen.name] = replace(there, resource_version=version, **changes)
        if there.deleted_at:
            self.world.delete_node(seen.name)
        return True


def _as_seen(node: Node, world: World) -> Node:
    """Return the Node as the controller manager shows it.

    The controller manager sets the Ready status to Unknown 40 s after the kubelet's last report.
    """
    unreachable_since = world.heard_at(world.kubelet_of(node.name)) + LEASE_TIMEOUT
    if unreachable_since > world.now:
        return node
    ready = Condition(
        "Ready",
        "Unknown",
        "NodeStatusUnknown",
        "Kubelet stopped posting node status.",
        unreachable_since,
    )
    return replace(node, ready=False, conditions=(ready,))


def _cordoned(node: Node, at: datetime) -> dict[str, str]:
    return node.annotations | ({} if node.unschedulable else {CORDONED_ANNOTATION: at.isoformat()})


class FakeTable(_Edge):
    def reading_ahead(self, instances: Sequence[InstanceId]) -> FakeTable:
        with self.call("reading_ahead"):
            return self

    def load_instance_state(
        self,
        instance: InstanceId,
        *,
        now: datetime,
        cases: Sequence[Case] | None = None,
        pauses: Sequence[Pause] | None = None,
    ) -> StoredState:
        cases_read = len(self.world.cases) if cases is None else 0
        with self.call("load_instance_state", cases_read) as world:
            opened = world.cases if cases is None else {case.instance: case for case in cases}
            flying = used_slots(opened.values())
            known = world.pauses.values() if pauses is None else pauses
            pauses = tuple(pause for pause in known if pause.until > now)
            joins = (world.joins[instance],) if instance in world.joins else ()
            approvals = (world.approvals[instance],) if instance in world.approvals else ()
            case, record = (
                opened.get(instance),
                world.records.get(instance) or world.ended.get(instance),
            )
            doubt = world.repair_records.get(instance)
            abandoned, admission = tuple(world.abandoned), world.admissions.get(instance)
            stored = StoredState(
                case, record, pauses, flying, joins, approvals, abandoned, doubt, admission
            )
            return replace(stored, case_count=len(opened))

    def cases(self) -> tuple[Case, ...]:
        with self.call("cases") as world:
            return tuple(world.cases.values())

    def pauses(self) -> tuple[Pause, ...]:
        with self.call("pauses") as world:
            return tuple(world.pauses.values())

    def joins(self) -> tuple[JoinRecord, ...]:
        with self.call("joins") as world:
            return tuple(world.joins.values())

    def failed_launches(self, *, now: datetime) -> tuple[FailedLaunch, ...]:
        with self.call("failed_launches") as world:
            return tuple(world.abandoned)

    def record_failed_launch(self, abandoned: FailedLaunch, *, at: datetime) -> None:
        with self.call("record_failed_launch") as world:
            world.abandoned.add(abandoned)

    def reset_failed_launches(self, group: str) -> None:
        with self.call("reset_failed_launches") as world:
            world.abandoned = {one for one in world.abandoned if one.group != group}

    def archive_instance(self, instance: InstanceId, *, at: datetime) -> None:
        with self.call("archive_instance") as world:
            if record := world.records.pop(instance, None):
                world.ended[instance] = replace(record, is_terminated=True)

    def ended_instances(self, *, since: datetime) -> tuple[tuple[InstanceRecord, datetime], ...]:
        with self.call("ended_instances") as world:
            return tuple((record, world.now) for record in world.ended.values())

    def records(self) -> tuple[InstanceRecord, ...]:
        with self.call("records") as world:
            return tuple(world.records.values())

    def open_case(self, case: Case, *, max_in_flight: int | None) -> None:
        with self.call("open_case") as world:
            if case.instance in world.cases:
                return
            if case.role is Role.CONTROL_PLANE:
                self._take_slot(case.instance, [CONTROL_PLANES_PLACE])
            elif max_in_flight is not None:
                self._take_slot(case.instance, range(max_in_flight))
            world.slot_waiters = [one for one in world.slot_waiters if one != case.instance]
            world.cases[case.instance] = case
            world.taken_down.pop(case.instance, None)
            cleaning = [one for one in world.cases.values() if one.phase is Phase.CLEANING]
            world.most_control_planes_in_flight = max(
                world.most_control_planes_in_flight,
                sum(one.role is Role.CONTROL_PLANE for one in cleaning),
            )
            world.most_in_flight = max(world.most_in_flight, len(used_slots(world.cases.values())))

    def _take_slot(self, instance: InstanceId, slots: Sequence[int]) -> None:
        free = [slot for slot in slots if slot not in self.world.places]
        if not free:
            raise RefusedError(f"all {len(slots)} places are taken")
        self.world.places[free[0]] = instance

    def save_slot_waiter(self, instance: InstanceId, *, at: datetime) -> None:
        with self.call("save_slot_waiter") as world:
            if instance not in world.slot_waiters:
                world.slot_waiters.append(instance)

    def take_slot_waiter(self) -> InstanceId | None:
        with self.call("take_slot_waiter") as world:
            return world.slot_waiters.pop() if world.slot_waiters else None

    def reserve_repair_slot(
        self, instance: InstanceId, *, max_in_flight: int, now: datetime, until: datetime
    ) -> None:
        with self.call("reserve_repair_slot") as world:
            if (
                sum(end > now for one, end in world.taken_down.items() if one != instance)
                >= max_in_flight
            ):
                raise RefusedError(f"all {max_in_flight} places are taken")
            world.taken_down[instance] = until

    def free_cleanup_slot(self, instance: InstanceId) -> None:
        with self.call("free_cleanup_slot") as world:
            if case := world.cases.get(instance):
                world.cases[instance] = replace(case, phase=Phase.REPLACING)
                self._delete_slot_request(instance)

    def close_case(self, instance: InstanceId) -> None:
        with self.call("close_case") as world:
            world.cases.pop(instance, None)
            self._delete_slot_request(instance)

    def _delete_slot_request(self, instance: InstanceId) -> None:
        self.world.places = {
            place: holder for place, holder in self.world.places.items() if holder != instance
        }

    def save_instance(self, record: InstanceRecord) -> None:
        with self.call("save_instance") as world:
            if world.records.setdefault(record.instance, record).node_name == record.node_name:
                world.records[record.instance] = record

    def acquire_once(self, key: str, *, now: datetime, within: timedelta) -> bool:
        with self.call("acquire_once") as world:
            if key in world.said and world.said[key] > now:
                return False
            world.said[key], world.said_at[key] = now + within, now
            return True

    def set_flag(self, key: str, *, now: datetime, within: timedelta) -> None:
        with self.call("set_flag") as world:
            world.said[key], world.said_at[key] = now + within, now

    def flag_set_at(self, key: str, *, now: datetime) -> datetime | None:
        with self.call("flag_set_at") as world:
            return world.said_at[key] if key in world.said and world.said[key] > now else None

    def clear_flag(self, key: str) -> None:
        with self.call("clear_flag") as world:
            world.said.pop(key, None)

    def repair_records(self, *, now: datetime) -> tuple[RepairRecord, ...]:
        with self.call("repair_records") as world:
            return tuple(world.repair_records.values())

    def save_repair_record(self, doubt: RepairRecord, *, at: datetime) -> None:
        with self.call("save_repair_record") as world:
            world.repair_records[doubt.instance] = doubt

    def delete_repair_record(self, instance: InstanceId) -> None:
        with self.call("delete_repair_record") as world:
            world.repair_records.pop(instance, None)

    def breakers_and_work(
        self, *, now: datetime
    ) -> tuple[tuple[CircuitBreaker, ...], bool, ZoneRecord]:
        with self.call("breakers") as world:
            still_open = (breaker for breaker in world.breakers.values() if breaker.until > now)
            return tuple(still_open), world.is_renewing, world.zones.record

    def zone_record(self) -> ZoneRecord:
        with self.call("zone_record") as world:
            return world.zones.record

    def save_zone_record(self, record: ZoneRecord) -> None:
        with self.call("save_zone_record") as world:
            if record.version != world.zones.record.version + 1:
                raise ConflictError("another pass has changed the record of the zones")
            world.zones.record = record

    def set_renewing(self, is_renewing: bool) -> None:
        with self.call("set_renewing") as world:
            world.is_renewing = is_renewing

    def renewals(self) -> tuple[Renewal, ...]:
        with self.call("renewals") as world:
            return tuple(world.renewals.values())

    def renewal(self, group: str) -> Renewal | None:
        with self.call("renewal") as world:
            return world.renewals.get(group)

    def save_renewal(self, renewal: Renewal) -> None:
        with self.call("save_renewal") as world:
            world.renewals[renewal.group] = renewal

    def renewal_requests(self) -> tuple[RenewalRequest, ...]:
        with self.call("renewal_requests") as world:
            return tuple(world.renewal_requests.values())

    def save_renewal_request(self, request: RenewalRequest) -> None:
        with self.call("save_renewal_request") as world:
            world.renewal_requests[request.group] = request

    def evicted(self) -> tuple[Evicted, ...]:
        with self.call("evicted") as world:
            return tuple(world.evicted.values())

    def save_evicted(self, evicted: Evicted) -> None:
        with self.call("save_evicted") as world:
            world.evicted.setdefault(evicted.instance, evicted)

    def delete_evicted(self, instance: InstanceId) -> None:
        with self.call("delete_evicted") as world:
            world.evicted.pop(instance, None)

    def save_open_breaker(self, breaker: CircuitBreaker) -> None:
        with self.call("save_open_breaker") as world:
            world.breakers[breaker.scope] = breaker

    def observations(self) -> tuple[Observation, ...]:
        with self.call("observations") as world:
            return tuple(world.observations.values())

    def save_observation(self, observation: Observation) -> None:
        with self.call("save_observation") as world:
            world.observations[observation.instance, observation.since] = observation

    def write_history(self, instance: InstanceId, at: datetime, entry: dict[str, object]) -> None:
        with self.call("write_history") as world:
            world.history.append((instance, {"at": at.isoformat(), **entry}))

    def pause(self, pause: Pause) -> None:
        with self.call("pause") as world:
            world.pauses[pause.subject] = pause

    def resume(self, subject: str) -> None:
        with self.call("resume") as world:
            world.pauses.pop(subject, None)

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        with self.call("invitation") as world:
            return world.invitations.get(instance, Absent())

    def invitations(self) -> tuple[Invitation, ...]:
        with self.call("invitations") as world:
            return tuple(world.invitations.values())

    def save_invitation(self, invitation: Invitation) -> None:
        with self.call("save_invitation") as world:
            world.invitations[invitation.instance] = invitation

    def save_pending_alert(self, aside: PendingAlert, *, at: datetime) -> None:
        with self.call("save_pending_alert") as world:
            world.aside = [*(one for one in world.aside if one.key != aside.key), aside]

    def save_active_alert(
        self, message: AlertMessage, recurrence: Recurrence, *, at: datetime
    ) -> None:
        with self.call("save_active_alert") as world:
            world.active_alerts[message.key, recurrence.subject] = (message, at + recurrence.within)

    def active_alerts(self, *, now: datetime) -> tuple[AlertMessage, ...]:
        with self.call("active_alerts") as world:
            return tuple(message for message, until in world.active_alerts.values() if until > now)

    def save_first_seen(
        self, times: Mapping[str, datetime], *, now: datetime, within: timedelta
    ) -> None:
        with self.call("save_first_seen") as world:
            world.first_seen, world.first_seen_until = dict(times), now + within

    def first_seen(self, *, now: datetime) -> Mapping[str, datetime]:
        with self.call("first_seen") as world:
            return dict(world.first_seen) if world.first_seen_until > now else {}

    def lease_readings(self) -> tuple[LeaseReading, ...]:
        with self.call("lease_readings") as world:
            return world.lease_readings

    def save_lease_readings(self, readings: Sequence[LeaseReading]) -> None:
        with self.call("save_lease_readings") as world:
            world.lease_readings = tuple(readings)

    def pending_alerts(self) -> tuple[PendingAlert, ...]:
        with self.call("pending_alerts") as world:
            return tuple(world.aside)

    def delete_pending_alerts(self, asides: Iterable[PendingAlert]) -> None:
        with self.call("delete_pending_alerts") as world:
            world.aside = [one for one in world.aside if one not in asides]

    def history(self, instance: InstanceId) -> tuple[dict[str, Any], ...]:
        with self.call("history") as world:
            return tuple(entry for machine, entry in world.history if machine == instance)

    def save_worker_admission(self, admission: Admission) -> None:
        with self.call("save_worker_admission") as world:
            world.admissions[admission.instance] = admission

    def admission(self) -> Admission | Absent:
        with self.call("admission") as world:
            return world.admission or Absent()

    def admit_control_plane(self, admission: Admission, *, now: datetime) -> bool:
        with self.call("admit_control_plane") as world:
            there = world.admission
            if there and there.instance != admission.instance and there.deadline > now:
                return False
            world.admission = admission
            return True

    def end_admission(self, instance: InstanceId) -> None:
        with self.call("end_admission") as world:
            if world.admission and world.admission.instance == instance:
                world.admission = None

    def acquire_lease(self, holder: str, *, now: datetime, until: datetime) -> bool:
        with self.call("acquire_lease") as world:
            if world.lease and world.lease[0] != holder and world.lease[1] > now:
                return False
            world.lease = (holder, until)
            return True

    def release_lease(self, holder: str) -> None:
        with self.call("release_lease") as world:
            if world.lease and world.lease[0] == holder:
                world.lease = None

    def last_control_plane_pass(self) -> datetime | None:
        with self.call("last_control_plane_pass") as world:
            return world.control_plane_seen_at

    def set_last_control_plane_pass(self, at: datetime) -> None:
        with self.call("set_last_control_plane_pass") as world:
            world.control_plane_seen_at = at

    def stored_snapshot(self) -> StoredSnapshot | None:
        with self.call("stored_snapshot") as world:
            if not world.snapshots:
                return None
            return self._stored(*max(reversed(world.snapshots), key=lambda one: one[0]))

    def _stored(self, at: datetime, key: str) -> StoredSnapshot:
        known = self.world.snapshot_details.get(key)
        if known is None:
            return StoredSnapshot(key, at)
        return stored_snapshot_of(without_none(snapshot_attributes(known, at)))

    def regular_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        with self.call("regular_snapshots") as world:
            found = sorted({one for one in world.snapshots if one[0] <= until}, reverse=True)
            return tuple(self._stored(*one) for one in found[:count])

    def frequent_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        with self.call("frequent_snapshots") as world:
            return tuple(one for one in reversed(world.disks.frequent) if one.at <= until)[:count]

    def schedule_snapshots(self, every: timedelta, bucket: str, *, until: datetime) -> None:
        with self.call("schedule_snapshots") as world:
            world.disks.schedule = (every, until)

    def frequent_snapshot_error(self) -> str:
        with self.call("frequent_snapshot_error") as world:
            return world.disks.timer_error

    def save_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        with self.call("save_snapshot") as world:
            world.snapshots.append((at, snapshot.key))
            world.snapshot_details[snapshot.key] = snapshot

    def lasting_snapshot(self) -> StoredSnapshot | None:
        with self.call("lasting_snapshot") as world:
            return world.lasting_snapshot

    def save_lasting_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        with self.call("save_lasting_snapshot") as world:
            world.lasting_snapshot = stored_snapshot_of(
                without_none(snapshot_attributes(snapshot, at))
            )

    def restore(self) -> Restore | None:
        with self.call("restore") as world:
            return world.restore

    def save_restore(self, restore: Restore) -> None:
        with self.call("save_restore") as world:
            if restore.version != 1 + (world.restore.version if world.restore else 0):
                raise ConflictError("another pass has changed the restore since it was read")
            world.restore = restore

    def rehearsals(self):
        with self.call("rehearsals") as world:
            return world.disks.rehearsals

    def save_rehearsals(self, rehearsals):
        with self.call("save_rehearsals") as world:
            if rehearsals.version != 1 + world.disks.rehearsals.version:
                raise ConflictError("another pass has changed the rehearsal since it was read")
            world.disks.rehearsals = rehearsals

    def rehearsal_requested_at(self):
        with self.call("rehearsal_requested_at") as world:
            return world.disks.rehearsal_requested_at

    def save_rehearsal_request(self, at):
        with self.call("save_rehearsal_request") as world:
            world.disks.rehearsal_requested_at = at

    def upkeep(self):
        with self.call("upkeep") as world:
            return world.upkeep.stored

    def save_upkeep(self, upkeep):
        with self.call("save_upkeep") as world:
            world.upkeep.stored = upkeep

    def membership(self) -> Membership | None:
        with self.call("membership") as world:
            return world.disks.stored_membership

    def save_membership(self, membership: Membership) -> None:
        with self.call("save_membership") as world:
            world.disks.stored_membership = membership

    def restore_to_stop(self) -> int | None:
        with self.call("restore_to_stop") as world:
            return world.disks.restore_to_stop

    def save_restore_to_stop(self, number: int) -> None:
        with self.call("save_restore_to_stop") as world:
            world.disks.restore_to_stop = number

    def restore_request(self) -> RestoreRequest | None:
        with self.call("restore_request") as world:
            return world.restore_request

    def save_restore_request(self, request: RestoreRequest) -> None:
        with self.call("save_restore_request") as world:
            world.restore_request = request

    def snapshot_begun(self) -> RunningSnapshot | Absent:
        with self.call("snapshot_begun") as world:
            return world.snapshot_begun or Absent()

    def begin_snapshot(self, begun: RunningSnapshot, *, now: datetime, until: datetime) -> bool:
        with self.call("write_snapshot_begun") as world:
            there = world.snapshot_begun
            over = (
                there and there.key == begun.key
                if begun.command
                else world.snapshot_begun_until <= now
            )
            if there and not over:
                return False
            world.snapshot_begun, world.snapshot_begun_until = begun, until
            return True

    def end_snapshot(self, begun: RunningSnapshot) -> None:
        with self.call("end_snapshot") as world:
            if world.snapshot_begun and world.snapshot_begun.key == begun.key:
                world.snapshot_begun = None


def _ends_quorum(member: str, members: Iterable[EtcdMember]) -> bool:
    """Return whether the healthy voters lack a majority, now or without this voter."""
    voters = {one.id: one.healthy for one in members if one.voter}
    left = [healthy for voter, healthy in voters.items() if voter != member]
    return member in voters and (
        sum(voters.values()) <= len(voters) // 2 or sum(left) <= len(left) // 2
    )


class FakeCommands(_Edge):
    """A fake of the commands that run on machines.

    A running machine answers for etcd if enough voters answer. A silent machine restarts nothing.
    """

    def restart(self, on: InstanceId, service: str) -> None:
        with self.call("restart") as world:
            if world.mended_by.get(on) is not RepairAction.RESTART:
                raise RetryableError(f"restart-{service} on {on}: DeliveryTimedOut")
            world.did(f"restart {service}", on, machine=None)
            world.mends_at.setdefault(on, world.now + STARTS_IN)

    def restart_kubelets(self, on: Sequence[InstanceId]) -> tuple[InstanceId, ...]:
        with self.call("restart_kubelets", len(on)) as world:
            reached = [one for one in on if world.disks.is_up(world, one)]
            for one in reached:
                world.did("restart kubelet", one, machine=None)
                if node := world.disks.unregistered.pop(one, None):
                    world.nodes[one] = node
            return tuple(one for one in on if one not in reached)

    def deliver_programs(self, on: InstanceId) -> None:
        with self.call("deliver_programs") as world:
            assert world.programs is not None, "this cluster has no such document"
            if not world.disks.is_up(world, on):
                raise RetryableError(f"programs to {on}: InvalidInstanceId")
            world.programs.add(on)

    def upkeep(self, on):
        with self._reach("upkeep", on) as world:
            return world.upkeep.report(world, on)

    def start_upkeep(self, on, task, *, not_after):
        with self._reach("start_upkeep", on) as world:
            world.upkeep.start(world, on, task)

    def inspect(self, on: InstanceId) -> MachineState | OldImage:
        with self._reach("inspect", on) as world:
            if world.disks.disk(world, on).is_old:
                return OldImage()
            return read_state(world.disks.state(world, on))

    def run_restore_action(
        self, on: InstanceId, action: Action, number: int, *, bucket: str = "", key: str = ""
    ) -> MachineState:
        snapshot = f"{bucket}/{key}" if action is Action.RESTORE_SNAPSHOT else ""
        request = Request(_WORK_OF[action], number, snapshot)
        self.world.disks.sent.append((on, request))
        with self._reach(action.value, on) as world:
            if world.disks.disk(world, on).is_old:
                raise RetryableError(f"{action.value} on {on}: Failed: no such action")
            return read_state(world.disks.request(world, on, request))

    def rehearse(self, rehearsal, *, bucket):
        with self._reach("rehearse", rehearsal.machine) as world:
            return read_rehearsal(world.disks.rehearse(world, rehearsal))

    def stop_rehearsal(self, rehearsal):
        with self._reach("stop_rehearsal", rehearsal.machine) as world:
            stopped = {"state": "postponed", "error": "it was stopped"}
            world.disks.rehearsing[rehearsal.machine] = (rehearsal.number, world.now, stopped)

    def back_up_authorities(self, on: InstanceId, *, kms_key: str) -> tuple[str, ...]:
        with self._reach("back_up_authorities", on) as world:
            if world.disks.disk(world, on).is_old:
                raise RetryableError(f"back-up-authorities on {on}: Failed: no such action")
            if world.disks.key_state != "Enabled" and not world.disks.are_authorities_saved:
                raise RetryableError(f"back-up-authorities on {on}: Failed: InvalidKeyId")
            world.disks.are_authorities_saved = True
            return AUTHORITIES

    def etcd(self, on: InstanceId) -> Etcd:
        with self._run("etcd", on) as world:
            members = self._members(world)
            answering = sum(member.voter and member.responds for member in members)
            whole = (
                answering > sum(member.voter for member in members) // 2
                and world.now >= world.elected_at
            )
            world.etcd_seen = members
            members = tuple(
                replace(one, name=world.host_names.get(one.name, one.name)) for one in members
            )
            return Etcd(on, members, cluster_id=world.disks.cluster, linearizable=whole)

    def remove_member(self, on: InstanceId, member: EtcdMember) -> str | None:
        with self._run("remove_member", on) as world:
            there = world.etcd.get(member.id)
            if there is None:
                return None
            seen = {one.id: one for one in self._members(world)}
            voters = [one for one in seen.values() if one.voter]
            if _ends_quorum(member.id, world.etcd_seen):
                world.violations.append(
                    f"{member.id} was to be removed, which was seen to end the quorum"
                )
            if (
                sum(one.responds for one in voters) <= len(voters) // 2
                or world.now < world.elected_at
            ):
                raise RetryableError("etcdserver: request timed out")
            if there.name == on:
                return "it is its own member"
            if there.peer_urls != member.peer_urls:
                return f"its peer url is {there.peer_urls}"
            if there.voter and any(one.is_learner for one in seen.values()):
                return "a learner is present"
            if _ends_quorum(member.id, seen.values()):
                return f"it would end the quorum of {len(voters)}"
            self._judge(seen[member.id])
            world.did("remove member", there.name or there.id, machine=None)
            del world.etcd[member.id]
            return None

    def _judge(self, member: EtcdMember) -> None:
        """Record a violation if a member is removed without the lease or its machine stays."""
        world = self.world
        if world.lease is None or world.lease[1] <= world.now or member.id not in world.lease[0]:
            world.violations.append(f"{member.id} was removed without the lease")
        machine = world.instances.get(InstanceId(member.name))
        there = world.member(machine.id) if machine else None
        if (
            machine
            and machine.state in _RUNS
            and there
            and there.in_service
            and not (member.is_learner and machine.id in world.host_names)
            and not world.why_it_leaves(machine.id)
        ):
            world.violations.append(f"{member.name} was removed from etcd while it is in service")
        if (
            machine
            and there
            and there.terminating
            and member.voter
            and member.healthy
            and machine.id not in world.interrupted
        ):
            voters = sum(one.voter for one in world.etcd.values())
            wanted = next(
                group.desired for group in world.groups.values() if group.member(machine.id)
            )
            if voters < wanted:
                world.violations.append(
                    f"{member.name} was let go while {voters} of {wanted} voted"
                )

    def move_leader(self, on: InstanceId, to: EtcdMember) -> None:
        with self._run("move_leader", on) as world:
            world.did("move leader", to.name, machine=None)
            for id_, one in world.etcd.items():
                world.etcd[id_] = replace(one, is_leader=id_ == to.id)

    def start_snapshot(self, on: InstanceId, *, bucket: str, key: str) -> str:
        with self._run("start_snapshot", on) as world:
            lasts = min(world.snapshot_takes, COMMAND_ENDS)
            if any(ends > world.now for ends, _ in world.snapshot_commands.values()):
                world.violations.append("two snapshots are under way at once")
            if world.lasting_snapshot and world.lasting_snapshot.key == key:
                world.violations.append("the lasting snapshot is overwritten")
            command = f"command-{len(world.snapshot_commands)}"
            world.snapshot_commands[command] = (world.now + lasts, key)
            if on not in world.full_disks:
                world.disks.save_snapshot(world, on, key)
            return command

    def snapshot(self, begun: RunningSnapshot, *, wait: bool) -> Snapshot | None:
        with self.call("snapshot") as world:
            ends, key = world.snapshot_commands[begun.command]
            if world.now + (WAITS_FOR_SNAPSHOT if wait else timedelta(0)) < ends:
                return None
            if world.snapshot_takes > COMMAND_ENDS:
                raise PermanentError(f"snapshot on {begun.instance}: Execution Timed Out")
            if begun.instance in world.disks.cut_off:
                raise PermanentError(f"snapshot on {begun.instance}: DeliveryTimedOut")
            if begun.instance in world.full_disks:
                raise PermanentError(f"snapshot on {begun.instance}: no space left on device")
            saved = world.disks.bucket[key]
            versions = Versions(**saved.versions) if saved.versions else None
            authorities = AUTHORITIES if versions else ()
            return Snapshot(key, 1, "1", saved.data.revision, versions, authorities)

    def upload_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> datetime:
        with self._run("upload_certificates", on) as world:
            world.certificates_for = world.disks.uploaded_for = for_instance
            return world.now + timedelta(hours=2)

    def delete_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> None:
        with self._run("delete_certificates", on) as world:
            world.certificates_for = world.disks.uploaded_for = None

    @contextmanager
    def _reach(self, method: str, on: InstanceId) -> Iterator[World]:
        with self.call(method) as world:
            if not world.disks.is_up(world, on):
                raise RetryableError(f"{method} on {on}: DeliveryTimedOut")
            if world.programs is not None and on not in world.programs:
                raise RetryableError(f"{method} on {on}: Failed: programs missing")
            yield world

    @contextmanager
    def _run(self, method: str, on: InstanceId) -> Iterator[World]:
        with self._reach(method, on) as world:
            responds = any(one.name == on and one.responds for one in world.etcd.values())
            if not responds or not world.disks.serves_clients(on):
                raise RetryableError(f"{method} on {on}: Failed: connection refused")
            yield world

    def _members(self, world: World) -> tuple[EtcdMember, ...]:
        """Return the current etcd members.

        A member answers when its machine runs. The leader is one of the members that answer.
        """
        runs = {
            str(one.id) for one in world.instances.values() if one.state is InstanceState.RUNNING
        }
        runs |= world.runs_elsewhere
        seen = [
            replace(one, responds=one.responds and one.name in runs) for one in world.etcd.values()
        ]
        if world.now < world.elected_at:
            return tuple(seen)
        leading = next((one.id for one in seen if one.is_leader and one.responds), None)
        heir = leading or next((one.id for one in seen if one.voter and one.responds), None)
        return tuple(replace(one, is_leader=one.id == heir) for one in seen)


class FakeBackups(_Edge):
    def first_control_plane(self) -> InstanceId | None:
        with self.call("first_control_plane") as world:
            return world.disks.initialised_by

    def has(self, snapshot):
        with self.call("has_snapshot") as world:
            # A test's own first snapshot is only in the table.
            is_uploaded = snapshot.every_s or snapshot.key in world.snapshot_details
            return snapshot.key in world.disks.bucket or not is_uploaded

    def saved_authorities(self):
        with self.call("saved_authorities") as world:
            return frozenset(AUTHORITIES if world.disks.are_authorities_saved else ())

    def key_state(self, key):
        with self.call("key_state") as world:
            return world.disks.key_state

    def snapshots_until(self, until, *, count):
        with self.call("snapshots_until") as world:
            is_saved = world.disks.are_authorities_saved
            found = [
                StoredSnapshot(
                    key, one.at, one.data.revision, Versions(**one.versions), AUTHORITIES, is_saved
                )
                for key, one in world.disks.bucket.items()
                if one.versions and one.at <= until
            ]
            return sorted(found, key=lambda one: one.at, reverse=True)[:count]

    def grant(self, snapshot: StoredSnapshot, machine: InstanceId, *, authorities: bool) -> None:
        with self.call("grant") as world:
            if snapshot.key not in world.disks.bucket:
                raise PermanentError(f"{snapshot.key} is gone (NoSuchKey)")
            world.disks.bucket[snapshot.key].reader = machine
            if authorities and not world.disks.are_authorities_saved:
                raise PermanentError("an authority is gone (InvalidResourceId)")
            if authorities:
                world.disks.authorities_reader = machine

    def revoke(self, snapshot: StoredSnapshot, *, authorities: bool) -> None:
        with self.call("revoke") as world:
            if snapshot.key in world.disks.bucket:
                world.disks.bucket[snapshot.key].reader = None
            if authorities:
                world.disks.authorities_reader = None


class FakeQueues(_Edge):
    def enqueue_now(self, *orders: QueuedRequest) -> None:
        with self.call("enqueue_now", len(orders)) as world:
            for order in orders:
                heard = world.deduplication.get(order.deduplication_id)
                if heard is None or world.now - heard >= timedelta(minutes=5):
                    world.deduplication[order.deduplication_id] = world.now
                    world.passes.append(order.request)

    def enqueue_later(self, request: ReconcileRequest, *, now: datetime, after: timedelta) -> None:
        with self.call("enqueue_later") as world:
            world.later.append(replace(request, due_s=int(next_tick(now, after).timestamp())))

    def enqueue_when_due(self, *requests: ReconcileRequest, now: datetime) -> None:
        with self.call("enqueue_when_due") as world:
            world.later += requests


@dataclass
class FakeMessages(_Edge):
    """The messages of one batch. `visible_at` has each message group that is not deleted."""

    visible_at: dict[InstanceId, datetime] = field(default_factory=dict)

    def hide(self, groups: Collection[InstanceId], *, lasting: timedelta) -> None:
        with self.call("hide") as world:
            for group in self.visible_at.keys() & groups:
                self.visible_at[group] = world.now + lasting

    def delete(self, groups: Collection[InstanceId]) -> None:
        with self.call("delete_messages"):
            for group in groups:
                self.visible_at.pop(group, None)


class FakeDeadLetters(_Edge):
    def receive(self) -> tuple[DeadLetter, ...]:
        with self.call("receive_dead") as world:
            return tuple(world.dead_letters)

    def release(self, letters: Sequence[DeadLetter]) -> None:
        with self.call("release"):
            pass

    def delete(self, letter: DeadLetter) -> None:
        with self.call("delete_dead") as world:
            world.dead_letters.remove(letter)

    def send_to_inbox(self, body: str) -> None:
        with self.call("send_to_inbox") as world:
            world.inbox.append(body)


ALERTS_PAGE = Path(__file__).parents[3] / "docs" / "alerts.md"
ALERT_NAMES = {
    name
    for row in re.findall(
        r"^\| (`.*?`) \|", ALERTS_PAGE.read_text().partition("## All alerts")[2], re.MULTILINE
    )
    for name in re.findall(r"`(.*?)`", row)
}


class FakeAlerts(_Edge):
    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        with self.call("send") as world:
            assert name in ALERT_NAMES, (
                f"people filter by {name}, and {ALERTS_PAGE.name} does not have it"
            )
            world.alerts.append((f"{name} {about.machine}".strip(), text))
            world.alerts_in_words.append((subject, text))
            world.alerts_about.append(about)


@dataclass
class FakeJournal:
    world: World

    def info(self, what: str, **fields: object) -> None:
        self.world.told.append((what, fields))

    def count(self, what: str) -> None:
        self.world.told.append((f"count {what}", {"cluster": CLUSTER}))

    def gauge(self, what: str, value: float) -> None:
        self.world.told.append((f"measure {what}", {"cluster": CLUSTER, "value": value}))
