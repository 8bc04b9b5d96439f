"""The fake of Auto Scaling."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.objects.lifecycle_hooks import LAUNCH_HOOK, TERMINATE_HOOK, LifecycleHook
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    INTO_WARM_POOL,
    WAIT_STATES,
    Group,
    InstanceId,
    InstanceState,
    Role,
    Transition,
)
from functions.domain.policy.renewal import Refresh
from functions.errors import (
    RetryableError,
)
from tests.model.fakes.service import RUNS, FakeService
from tests.model.world import InstanceRefresh

HOOK_TIMEOUT = timedelta(minutes=10)


class FakeAutoScaling(FakeService):
    def groups(self, cluster: str) -> tuple[Group, ...]:
        with self.call("groups") as world:
            own = (group for group in world.groups.values() if group.cluster == cluster)
            return tuple(replace(group, zones=world.zones_of(group)) for group in own)

    def named(self, names: Sequence[str], cluster: str) -> tuple[Group, ...]:
        with self.call("named") as world:
            own = (group for group in world.groups.values() if group.name in names)
            return tuple(replace(one, cluster=cluster, zones=world.zones_of(one)) for one in own)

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
            has_ended = world.instances[instance].state is InstanceState.TERMINATED
            if not has_ended and found.role is not Role.WORKER:
                world.violations.append(f"the control plane {instance} was terminated")
            is_lost = has_ended or instance in world.interrupted
            if not is_lost and world.instances[instance].zone == world.zones.record.impaired_zone:
                world.violations.append(f"{instance} was terminated in an impaired zone")
            world.did("report" if is_lost and not shrinks else "replace", instance, machine=None)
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
                if world.instances[one].state in RUNS and world.answers_probes(one):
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

    def other_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        with self.call("other_hooks") as world:
            held = (one for one in world.groups[group].members if one.id in world.held_by_others)
            transitions = {
                Transition.LAUNCHING if one.pending else Transition.TERMINATING for one in held
            }
            return tuple(LifecycleHook("other", one, 300, abandons=False) for one in transitions)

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
