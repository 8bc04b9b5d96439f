"""Ready workers in a fake world that start no pods, or that drift from their image."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from itertools import count

from functions.domain.machine.sandboxes import FAILED, PodEvent
from functions.domain.objects.resources import (
    DRIFT,
    GROUP_TAG,
    NO_SANDBOX,
    Condition,
    InstanceId,
    Pod,
)
from tests.faults.helpers.driving import Drive
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster

MINUTE = timedelta(minutes=1)
RULES = {f"regrow:condition:{one}": "after=0 reboot=300 replace" for one in (NO_SANDBOX, DRIFT)}
NO_RULE = {f"regrow:condition:{NO_SANDBOX}": "none"}
OF_MANUAL = {f"regrow:condition:{DRIFT}": "after=300 reboot=600 replace"}
BROKEN_PLUGIN = 'Failed to create pod sandbox: plugin type="flannel" failed (add): no subnet.env'
FORWARDING = "net.ipv4.ip_forward is 0, but was 1 after the join"


@dataclass
class NodeFaults:
    """A reboot takes a minute. It ends a fault unless the machine is in `lasting`."""

    world: World
    drifted: dict[InstanceId, tuple[str, datetime]] = field(default_factory=dict)
    lasting: set[InstanceId] = field(default_factory=set)
    ever_faulty: set[str] = field(default_factory=set)
    others_start_pods: bool = True
    agents_report: bool = True
    _seen_effects: int = 0
    _back_at: dict[InstanceId, datetime] = field(default_factory=dict)
    _numbers: count[int] = field(default_factory=count)

    def drift(self, one: InstanceId, reason: str = "Sysctl") -> None:
        self.drifted.setdefault(one, (reason, self.world.now))

    def break_plugin(self, one: InstanceId, message: str = BROKEN_PLUGIN, owners: str = "") -> None:
        self.world.without_sandboxes.add(one)
        for owner in owners or (f"a-of-{one}", f"b-of-{one}"):
            self.add_waiting_pod(one, owner, message=message)

    def add_waiting_pod(self, one, owner, reason=FAILED, message=BROKEN_PLUGIN, **more):
        name, now = f"waiting-{next(self._numbers)}", self.world.now
        pod = Pod("default", name, name, False, owner=owner, created_at=now, lacks_sandbox=True)
        self.world.pods[replace(pod, **more)] = one
        self.world.warnings[pod.uid] = (PodEvent(reason, message, now, now),)
        return pod

    def end(self) -> None:
        self.drifted.clear()
        self.world.unproven |= self.world.without_sandboxes
        for one in list(self.world.without_sandboxes):
            self._mend(InstanceId(one))

    def settle(self) -> None:
        world = self.world
        new, self._seen_effects = world.effects[self._seen_effects :], len(world.effects)
        faulty = self.drifted.keys() | world.without_sandboxes
        self.ever_faulty |= faulty
        for what, one in new:
            if what == "reboot" and one in faulty:
                self._back_at[InstanceId(one)] = world.now + MINUTE
        for one in [one for one, at in self._back_at.items() if at <= world.now]:
            del self._back_at[one]
            if one in world.nodes:
                world.nodes[one] = replace(world.nodes[one], boot_id=f"boot-{world.now}")
            if one not in self.lasting:
                self._mend(one)
        self.drifted = {one: how for one, how in self.drifted.items() if one in world.nodes}
        world.without_sandboxes &= world.nodes.keys()
        if self.agents_report:
            self._report_drift()
        if world.without_sandboxes and self.others_start_pods:
            self.start_pods()

    def start_pods(self) -> None:
        """Let each pod on a working Node get a new sandbox, as the pods of a CronJob do."""
        world = self.world
        for pod, where in list(world.pods.items()):
            if where not in world.without_sandboxes and not pod.lacks_sandbox:
                world.pods[replace(pod, networked_at=world.now)] = world.pods.pop(pod)

    def start_pods_on(self, *machines):
        for one in machines:
            pod = Pod("default", f"cron-{one}", f"cron-{one}", False, networked_at=self.world.now)
            self.world.pods.pop(pod, None)
            self.world.pods[pod] = one

    def _mend(self, one: InstanceId) -> None:
        self.drifted.pop(one, None)
        self.world.without_sandboxes.discard(one)
        for pod, where in list(self.world.pods.items()):
            if where == one and pod.lacks_sandbox:
                del self.world.pods[pod]

    def _report_drift(self) -> None:
        world = self.world
        for name, node in world.nodes.items():
            conditions = tuple(one for one in node.conditions if one.type != DRIFT)
            if how := self.drifted.get(InstanceId(name)):
                conditions += (Condition(DRIFT, "True", how[0], FORWARDING, how[1], world.now),)
            if conditions != node.conditions:
                world.nodes[name] = replace(node, conditions=conditions)


class Scene:
    """A cluster whose machines were launched long ago, and whose groups have these tags."""

    def __init__(self, tags=RULES, *, workers=5, control_planes=3, settings=SETTINGS):
        world = self.world = a_cluster(workers, volumes=False, control_planes=control_planes)
        for name in (WORKERS, CONTROL_PLANES):
            world.groups[name] = replace(world.groups[name], tags=tags)
        self.faults = NodeFaults(world)
        self.drive = Drive(world, settings, next_sweep=NOW)
        self.minutes: dict[str, float] = {}

    def run(self, minutes, each=lambda: None):
        """`each` changes the world whenever time has passed."""

        def weather(_):
            self.faults.settle()
            each()

        end, self.drive.weather = self.world.now + minutes * MINUTE, weather
        weather(self.world)
        while self.world.now < end:
            self.drive.step()
            for what, _ in self.world.effects:
                self.minutes.setdefault(what, (self.world.now - NOW) / MINUTE)
        assert self.world.violations == []

    def repairs(self, one=ONE):
        return [what for what, whom in self.world.effects if whom == one and what in _REPAIRS]

    def done(self, what):
        return [whom for kind, whom in self.world.effects if kind == what]

    def tried(self, one=ONE):
        """Unlike `repairs`, this also has the restart of a kubelet that does not answer."""
        record = self.world.repair_records.get(one)
        return [attempt.action.value for attempt in record.attempts] if record else []

    def all_repairs(self):
        return [what for what, _ in self.world.effects if what in (*_REPAIRS, "cordon")]

    def alerts(self, name="node-condition"):
        return [text for key, text in self.world.alerts if key.startswith(name)]

    def newest_worker(self):
        return max(member.id for member in self.world.groups[WORKERS].members)


_REPAIRS = ("restart kubelet", "reboot", "replace")


def detach(world: World, one: InstanceId, tags: dict[str, str]) -> None:
    """Take a worker out of its group, which then wants one less, and give it these tags."""
    group, instance = world.group_of(one), world.instances[one]
    members = tuple(member for member in group.members if member.id != one)
    world.groups[group.name] = replace(group, members=members, desired=len(members))
    kept = {key: value for key, value in instance.tags.items() if key != GROUP_TAG}
    world.instances[one] = replace(instance, tags=kept | tags)
