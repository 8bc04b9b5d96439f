"""Play a scene in the model, with Regrow or without it, and note what its workloads suffer."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from heapq import heappop, heappush
from itertools import count

from functions.admin.commands import handle
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.objects.lifecycle_hooks import HOOKS_OF_HEAL, TERMINATE_HOOK
from functions.domain.objects.notice import ScheduledEvent
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    JOINS_TAG,
    Condition,
    InstanceState,
    Taint,
)
from functions.domain.policy.stage_tags import tags_to_heal
from functions.errors import RefusedError
from functions.renewal.requests import request_renewal
from functions.settings import Settings
from tests.faults.comparison.kubernetes import SECOND, Kubernetes, Machine
from tests.faults.comparison.scenes import Kind, Scene
from tests.faults.helpers import node_faults
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.renewals import IMAGE, NEW, OLD, refresh_workers
from tests.model import worlds
from tests.model.builders import ENVIRONMENT, WORKERS, machine
from tests.model.fakes import desk_of, outside_of
from tests.model.world import NO_NODE

MINUTE = timedelta(minutes=1)
LAUNCHES_IN, REBOOTS_IN = 25 * SECOND, 75 * SECOND
# A cloud controller deletes the Node of a terminated instance, and Auto Scaling notices the loss.
NODE_GONE_IN, NOTICED_IN = 30 * SECOND, MINUTE
ANNOUNCED = 15 * MINUTE
CONDITION = "AcceleratedHardwareReady"
_SWITCHES = ("FAST_REPLACE", "REPAIR_FLAPPING", "RENEW_DRAIN_FIRST", "MARK_PODS", "SAVE_JOURNALS")


def variables_of(scene: Scene) -> dict[str, str]:
    chosen = {f"REGROW_{name}": "no" for name in _SWITCHES if scene.settings == "off"}
    follows_advice = any(one.kind is Kind.REBALANCE for one in scene.events)
    return chosen | ({"REGROW_REBALANCE": "drain"} if follows_advice else {})


def tags_of(scene: Scene) -> dict[str, str]:
    tags = {JOINS_TAG: "by-itself", f"regrow:condition:{CONDITION}": "after=0 reboot=600 replace"}
    tags |= tags_to_heal(repair=True, hold_launches=True) if scene.settings == "repair" else {}
    tags |= {"regrow:condition:NoPodSandbox": "none"} if scene.settings == "off" else {}
    return tags | ({LOCAL_VOLUMES_TAG: "disposable"} if scene.is_disposable else {})


@dataclass
class Outcome:
    """Seconds by workload: without a serving pod, and with fewer than its PDB wants."""

    down_s: Counter = field(default_factory=Counter)
    short_s: Counter = field(default_factory=Counter)
    lost_volumes: set = field(default_factory=set)
    # The numbers of the workers that Regrow has rebooted or replaced, or that were empty in time.
    rebooted: set = field(default_factory=set)
    replaced: set = field(default_factory=set)
    emptied: set = field(default_factory=set)
    is_renewed: bool = False
    # The groups whose desired capacity is not what scale-ins and the autoscaler have left.
    wrong_sizes: set = field(default_factory=set)
    story: list = field(default_factory=list)


class _Drive(Drive):
    def _wait(self):
        now = self.world.now
        super()._wait()
        self.world.now = max(now, min(self.world.now, self.next_change()))


class Play:
    """Without Regrow, the groups have no lifecycle hooks, and nothing renews them."""

    def __init__(self, scene: Scene, *, with_regrow: bool, unlucky: str = ""):
        self.scene, self.with_regrow, self.outcome = scene, with_regrow, Outcome()
        world = self.world = worlds.a_cluster(0, pods_each=0, volumes=False)
        self.kubernetes, self.began = Kubernetes(world, unlucky), world.now
        self.names = [machine(number + 1) for number in range(len(scene.workers))]
        self._timers, self._numbers, self._known, self._ended = [], count(), set(self.names), set()
        self._faults, self._seen, self._counted_at, self._serving = {}, 0, world.now, Counter()
        self._is_changed, self._added, self._launches_at = True, 0, {}
        self._sizes = Counter(one.pool.name for one in scene.workers)
        self._build()
        self.settings = Settings.from_env(ENVIRONMENT | variables_of(scene))
        self.drive = _Drive(world, self.settings, next_sweep=world.now)
        self.drive.settles = self.drive.weather = lambda _: self._tick()
        self.drive.next_change = self._next_change
        world.before = self._before

    def _build(self):
        world, scene = self.world, self.scene
        del world.groups[WORKERS]
        world.sold_out = scene.is_sold_out
        plane = world.nodes[worlds.CONTROL_PLANE]
        world.nodes[plane.name] = replace(plane, taints=(Taint(CONTROL_PLANE_LABEL, "NoSchedule"),))
        for pool in scene.pools:
            worlds.add_group(world, pool.name, sum(one.pool == pool for one in scene.workers))
            self._change(pool.name, tags=tags_of(scene), zones=pool.zones, target_groups=())
            hooks = HOOKS_OF_HEAL if scene.holds_launches else [TERMINATE_HOOK]
            world.hooks[pool.name] = tuple(HOOKS_OF_HEAL[name] for name in hooks)
        for name in world.groups:
            world.launches[name] = Launches((Launch(OLD, IMAGE),))
        for pool in scene.pools:
            world.launches[pool.name] = Launches((Launch(OLD, IMAGE, f"size-{pool.cpu}"),))
        for name, worker in zip(self.names, scene.workers, strict=True):
            worlds.add_worker(world, name, group_name=worker.pool.name, zone=worker.zone)
            self._size(name, worker.cpu)
            self.kubernetes.join(Machine(name, worker.pool, worker.zone, worker.cpu))
        for workload in scene.workloads:
            self.kubernetes.deploy(workload, [self.names[home] for home in workload.homes])
        self._tick()

    def run(self) -> Outcome:
        world = self.world
        # Nobody can know of a broken plugin before a sweep has seen its failures.
        for is_early in (True, False):
            for event in self.scene.events:
                if (event.kind is Kind.NO_SANDBOX) == is_early:
                    getattr(self, f"_{event.kind.name.lower()}")(
                        self.names[event.worker], event.ends
                    )
            self._is_changed = True
            self._run_until(world.now + MINUTE * is_early)
        self._run_until(world.now + self.scene.minutes * MINUTE)
        renewals = world.renewals.values()
        self.outcome.is_renewed = bool(renewals) and all(
            one.stage.value == "finished" for one in renewals
        )
        self.outcome.wrong_sizes = {
            pool.name
            for pool in self.scene.pools
            if world.groups[pool.name].desired != self._sizes[pool.name]
        }
        self.outcome.lost_volumes = {
            f"{one.name}-{number}"
            for one in self.scene.workloads
            for number, home in enumerate(one.homes)
            if one.volume == "local" and self.names[home] in self._ended
        }
        return self.outcome

    def _run_until(self, end):
        self._after(end - self.world.now, lambda: None)
        while self.world.now < end:
            self._tick()
            if self.with_regrow:
                self.drive.step()
            else:
                self.world.now = self._next_change()
        self._tick()

    # --- Time

    def _after(self, wait, act):
        heappush(self._timers, (self.world.now + wait, next(self._numbers), act))

    def _next_change(self):
        return min(filter(None, (self._timers[0][0] if self._timers else None, self._due)))

    def _before(self, call):
        if "evict" in call.method or "budget" in call.method:
            self.kubernetes.judge_evictions()

    def _tick(self):
        world, outcome = self.world, self.outcome
        passed, self._counted_at = (world.now - self._counted_at).total_seconds(), world.now
        for one in self.scene.workloads if passed else ():
            serving = self._serving[one.name]
            outcome.down_s[one.name] += passed * (serving == 0)
            outcome.short_s[one.name] += passed * (serving < len(one.homes) - one.most_unavailable)
        while self._timers and self._timers[0][0] <= world.now:
            self._is_changed = True
            heappop(self._timers)[2]()
        self._follow_regrow()
        self._auto_scaling()
        self._report_conditions()
        if self._is_changed or (self._due and self._due <= world.now):
            self._is_changed = False
            self.kubernetes.settle()
            self._autoscaler()
            self._due, serving = self.kubernetes.next_change(), self.kubernetes.serving()
            for name in (
                name for name in {*serving, *self._serving} if serving[name] != self._serving[name]
            ):
                self._tell(f"{name} has {serving[name]} serving pods")
            self._serving = serving

    _due = None

    def _tell(self, text):
        self.outcome.story.append(f"{self.world.now - self.began} {text}".replace("0" * 13, ""))

    def _follow_regrow(self):
        world, outcome = self.world, self.outcome
        for what, whom in world.effects[self._seen :]:
            self._is_changed = True
            self._tell(f"Regrow: {what} {whom}")
            if what == "reboot":
                self._reboot(whom)
            if what in ("reboot", "replace") and whom in self.names:
                done = outcome.rebooted if what == "reboot" else outcome.replaced
                done.add(self.names.index(whom))
        self._seen = len(world.effects)
        for name, text in world.alerts:
            self._tell(f"alert {name}: {text!r}")
        world.alerts.clear()

    # --- AWS

    def _change(self, group, **changes):
        self.world.groups[group] = replace(self.world.groups[group], **changes)

    def _size(self, one, cpu):
        self.world.instances[one] = replace(self.world.instances[one], instance_type=f"size-{cpu}")

    def _announce(self, one, notice=None):
        self.world.passes.append(ReconcileRequest(one, "an event", notice=notice))

    def _auto_scaling(self):
        world = self.world
        refresh_workers(world)
        for pool in self.scene.pools:
            if not self._missing(pool):
                self._launches_at.pop(pool.name, None)
            elif pool.name not in self._launches_at:
                self._launches_at[pool.name] = world.now + LAUNCHES_IN
                self._after(LAUNCHES_IN, lambda pool=pool: self._launch(pool))
            for one in world.groups[pool.name].members:
                if one.id not in self._known:
                    self._known.add(one.id)
                    self._size(one.id, pool.cpu)
                    joins_in = self.scene.joins_s * SECOND
                    self._after(joins_in, lambda one=one.id, pool=pool: self._join(one, pool))
                if one.pending and not (self.with_regrow and self.scene.holds_launches):
                    worlds.listed_as(world, one.id, "InService")
                if not self.with_regrow and one.terminating:
                    self._end(one.id, InstanceState.TERMINATED)
                    worlds.leave_group(world, one.id)
        for name, group in world.groups.items():
            if not all(one.template for one in group.members):
                template = world.launches[name].options[0].template
                members = (replace(one, template=one.template or template) for one in group.members)
                self._change(name, members=tuple(members))
        for one in self._known - self._ended:
            if world.instances[one].state is InstanceState.TERMINATED:
                self._end(one, InstanceState.TERMINATED)

    def _missing(self, pool):
        group = self.world.groups[pool.name]
        present = sum(not (one.terminating or one.in_standby) for one in group.members)
        may_launch = not self.world.sold_out and "Launch" not in group.suspended_processes
        return max(0, group.desired - present) * may_launch

    def _launch(self, pool):
        self._launches_at.pop(pool.name, None)
        for _ in range(self._missing(pool)):
            worlds.launch(self.world, machine(0x100 + next(self._numbers)), group_name=pool.name)

    def _join(self, one, pool):
        zone = self.world.instances[one].zone
        if zone == self._dark_zone:
            self._after(MINUTE, lambda: self._join(one, pool))
        elif one not in self._ended:
            self._tell(f"{one} joins in {zone}")
            self.kubernetes.join(Machine(one, pool, zone, pool.cpu))

    _dark_zone = None

    def _end(self, one, state):
        world = self.world
        if one in self._ended:
            return
        self._tell(f"{one} is {state.value}")
        self._ended.add(one)
        self._is_changed = True
        world.instances[one] = replace(world.instances[one], state=state, address=None)
        world.silent.setdefault(one, world.now)
        world.scheduled.pop(one, None)
        world.interrupted.pop(one, None)
        self._announce(one)

        def notice():
            if (member := world.member(one)) and not member.terminating:
                worlds.listed_as(world, one, "Terminating:Wait")
                self._announce(one)
            self._after(NODE_GONE_IN, delete_node)

        def delete_node():
            if one in world.nodes and world.instances[one].state is InstanceState.TERMINATED:
                world.delete_node(one)

        self._after(NOTICED_IN, notice)
        self._after(NODE_GONE_IN, delete_node)

    def _reboot(self, one):
        world, there = self.world, self.kubernetes.machines[one]
        there.is_up = False
        world.silent.setdefault(one, world.now)
        self.kubernetes.restart(one)

        def come_back():
            if one in self._ended or there.zone == self._dark_zone:
                return
            there.is_up = True
            world.silent.pop(one, None)
            world.scheduled.pop(one, None)
            world.nodes[one] = replace(world.nodes[one], boot_id=f"boot-{world.now}")
            if one in self._faults and self._faults[one][1]:
                del self._faults[one]
                world.without_sandboxes.discard(one)
                world.nodes[one] = replace(world.nodes[one], conditions=())
                world.pods = {
                    pod: on
                    for pod, on in world.pods.items()
                    if (pod.namespace, on) != ("default", one)
                }

        self._after(REBOOTS_IN, come_back)

    def _autoscaler(self):
        """It adds one worker at a time, for a pod that a new machine could run."""
        world, kubernetes = self.world, self.kubernetes
        is_waiting = self._launches_at or self._known - self._ended - kubernetes.machines.keys()
        if not self.scene.has_autoscaler or is_waiting or self._added >= 4:
            return
        for replica in (one for one in kubernetes.replicas if one.on == NO_NODE):
            for pool in self.scene.pools:
                if any(
                    kubernetes.admits(Machine("new", pool, zone, pool.cpu), replica)
                    for zone in pool.zones
                ):
                    self._added += 1
                    self._sizes[pool.name] += 1
                    self._change(pool.name, desired=world.groups[pool.name].desired + 1)
                    self._after(10 * SECOND, lambda: None)
                    return

    # --- The events

    def _maintenance(self, one, is_cancelled, code, act):
        world = self.world
        notice = worlds.schedule(world, one, world.now + ANNOUNCED)
        world.scheduled[one] = (ScheduledEvent(code, world.now + ANNOUNCED, "scheduled"),)
        self._announce(one, notice)

        def begin():
            pods = (other for other in self.kubernetes.replicas if other.on == one)
            if all(other.workload.kind == "Pod" for other in pods):
                self.outcome.emptied.add(self.names.index(one))
            if is_cancelled:
                world.scheduled.pop(one, None)
            elif one not in self._ended:
                act()

        self._after(ANNOUNCED - 5 * MINUTE * is_cancelled, begin)

    def _aws_reboot(self, one, ends):
        self._maintenance(one, ends, "system-reboot", lambda: self._reboot(one))

    def _retirement(self, one, ends):
        self._maintenance(one, ends, "instance-stop", lambda: self._end(one, InstanceState.STOPPED))

    def _spot(self, one, _):
        self._announce(one, worlds.interrupt(self.world, one))
        self._after(2 * MINUTE, lambda: self._end(one, InstanceState.TERMINATED))

    def _rebalance(self, one, _):
        self._announce(one, worlds.recommend(self.world, one))

    def _scale_in(self, one, _):
        self._sizes[self.world.group_of(one).name] -= 1
        worlds.let_go(self.world, one)
        self._announce(one)

    def _replace(self, one, _):
        world = self.world
        with suppress(RefusedError):
            if self.with_regrow:
                handle(
                    {"do": "replace", "machine": one}, desk_of(world), self.settings, now=world.now
                )
        worlds.listed_as(world, one, "Terminating:Wait")
        self._announce(one)

    def _renewal(self, one, _):
        world, group = self.world, self.world.group_of(one).name
        if self.with_regrow:
            world.launches[group] = Launches((Launch(NEW, IMAGE),))
            request_renewal([group], outside_of(world), stop=False, now=world.now)

    def _flapping(self, one, ends):
        """Its kubelet is silent for 110 s in each five minutes. Its host and its pods go on."""
        world, there = self.world, self.kubernetes.machines[one]
        self._faults[one] = Kind.FLAPPING, ends

        def flap():
            if one in self._faults and one not in self._ended:
                world.silent.setdefault(one, world.now)
                self._after(110 * SECOND, report)
                self._after(5 * MINUTE, flap)

        def report():
            if there.is_up and one not in self._ended:
                world.silent.pop(one, None)

        flap()

    def _condition(self, one, ends):
        self._faults[one] = Kind.CONDITION, ends

    def _no_sandbox(self, one, ends):
        """The scene begins when two pods have failed for ten minutes, so that anyone could know."""
        world, faults = self.world, node_faults.NodeFaults(self.world, _numbers=self._numbers)
        self._faults[one] = Kind.NO_SANDBOX, ends
        world.now -= 10 * MINUTE
        faults.break_plugin(one)
        world.now += 10 * MINUTE

    def _report_conditions(self):
        world = self.world
        for one, (kind, _) in self._faults.items():
            if kind is Kind.CONDITION and one in world.nodes:
                fault = Condition(CONDITION, "False", "Xid79", "", self.began + MINUTE, world.now)
                world.nodes[one] = replace(world.nodes[one], conditions=(fault,))
        if world.without_sandboxes:
            # The pods of a CronJob start on the other workers, and keep failing on these.
            working = self.kubernetes.machines.keys() & world.nodes.keys() - world.without_sandboxes
            faults = node_faults.NodeFaults(world, _numbers=self._numbers)
            for one in world.without_sandboxes & world.nodes.keys():
                has_job = any(
                    on == one and pod.name.startswith("waiting") for pod, on in world.pods.items()
                )
                if not (has_job or world.nodes[one].unschedulable):
                    faults.break_plugin(one)
            open_ = (one for one in working if not world.nodes[one].unschedulable)
            faults.start_pods_on(*sorted(open_))

    def _zone_outage(self, one, _):
        world, machines = self.world, self.kubernetes.machines
        self._dark_zone, self.drive.checks_leases = machines[one].zone, True
        dark = [other for other in machines.values() if other.zone == self._dark_zone]
        for other in dark:
            other.is_up, world.silent[other.name] = False, world.now
            world.unreachable.add(other.name)

        def end():
            self._dark_zone = None
            world.unreachable.clear()
            for other in (other for other in dark if other.name not in self._ended):
                other.is_up = True
                del world.silent[other.name]
            self._after(2 * MINUTE, lambda: setattr(self.drive, "checks_leases", False))

        self._after(8 * MINUTE, end)
