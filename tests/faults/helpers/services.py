"""A cluster whose Deployments are kept by simulated controllers, with a witness of their pods."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import timedelta
from itertools import count

from functions.admin.commands import handle
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Condition, InstanceId, Pod
from tests.faults.helpers.driving import Drive
from tests.model.builders import SETTINGS
from tests.model.fakes import desk_of
from tests.model.world import NO_NODE, World
from tests.model.worlds import a_cluster, settle

SECOND = timedelta(seconds=1)
NO_ROOM = "0/3 nodes are available: 3 Insufficient cpu."


def replica(name: str, number: int, world: World, kind: str = "ReplicaSet") -> Pod:
    return Pod(
        *("shop", f"{name}-{number}", f"uid-of-{name}-{number}", False),
        owner=f"owner-of-{name}",
        controller_kind=kind,
        controller_name=f"{name}-5d9c" if kind == "ReplicaSet" else name,
        labels={"app": name, "pod-template-hash": "5d9c"},
        is_replica=kind == "ReplicaSet",
        may_finish=kind == "Job",
        created_at=world.now,
    )


@dataclass
class Services:
    """`full` has the Deployments whose new pods find no Node. A pod needs `start_s` to be Ready.

    `down_s` counts the seconds in which each Deployment had no Ready pod.
    """

    world: World = field(default_factory=lambda: a_cluster(3, pods_each=0, volumes=False))
    replicas: dict[str, int] = field(default_factory=dict)
    full: set[str] = field(default_factory=set)
    start_s: int = 20
    down_s: Counter[str] = field(default_factory=Counter)
    _numbers: count[int] = field(default_factory=count)

    def __post_init__(self) -> None:
        self.drive = Drive(self.world, SETTINGS, next_sweep=self.world.now, settles=self.settle)

    def deploy(self, name: str, *machines: InstanceId, kind: str = "ReplicaSet", **state) -> None:
        long_ago = self.world.now - timedelta(hours=1)
        state = {"ready": True, "containers_ready": True, "ready_since": long_ago} | state
        for one in machines:
            pod = replica(name, next(self._numbers), self.world, kind)
            self.world.pods[replace(pod, created_at=long_ago, **state)] = one
        if kind == "ReplicaSet":
            self.replicas[name] = len(machines)

    def pods_of(self, name: str) -> list[Pod]:
        return [pod for pod in self.world.pods if pod.labels.get("app") == name]

    def tell(self, *machines: InstanceId, notice=None) -> None:
        self.world.passes += (ReconcileRequest(one, "an event", notice=notice) for one in machines)

    def run(self, seconds: int) -> None:
        world, drive = self.world, self.drive
        end = world.now + seconds * SECOND
        while world.now < end:
            drive._deliver_due()
            while world.passes:
                began = world.now
                drive.step()
                self._witness(round((world.now - began) / SECOND))
            if world.now >= drive.next_sweep:
                drive.sweep()
            if not world.passes:
                self._witness(1)
                world.now += SECOND
                self._keep_replicas()

    def ask(self, do: str, **request):
        return handle({"do": do, **request}, desk_of(self.world), SETTINGS, now=self.world.now)

    def totals(self, days: int = 30):
        since = (self.world.now - timedelta(days=days)).isoformat()
        return self.ask("report", incidents=True, since=since)["totals"]

    def settle(self, world: World) -> None:
        # Without the effects, the world leaves removed pods to this class.
        effects, world.effects = world.effects, []
        settle(world)
        world.effects = effects + world.effects
        self._keep_replicas()

    def _witness(self, seconds: int) -> None:
        for name in (name for name, wanted in self.replicas.items() if wanted):
            if not any(pod.ready and not pod.is_terminating for pod in self.pods_of(name)):
                self.down_s[name] += seconds

    def _keep_replicas(self) -> None:
        world = self.world
        for name, wanted in self.replicas.items():
            live = [pod for pod in self.pods_of(name) if not pod.is_terminating]
            for pod in sorted(live, key=lambda pod: not pod.ready)[wanted:]:
                del world.pods[pod]
            for _ in range(wanted - len(live)):
                world.pods[replica(name, next(self._numbers), world)] = NO_NODE
            for pod in self.pods_of(name):
                self._start(name, pod)

    def _start(self, name: str, pod: Pod) -> None:
        world, where = self.world, self.world.pods[pod]
        nodes = (one for one in world.nodes.values() if one.ready and not one.unschedulable)
        place = max((one.name for one in nodes if not one.control_plane), default=None)
        if where == NO_NODE and (name in self.full or not place):
            pod = replace(pod, unschedulable=Condition("PodScheduled", "False", "", NO_ROOM))
        elif where == NO_NODE:
            pod, where = replace(pod, unschedulable=None, unready_since=world.now), place
        elif not pod.containers_ready and pod.unready_since:
            ready_at = pod.unready_since + self.start_s * SECOND
            state = {"ready_since": ready_at, "unready_since": None, "containers_ready": True}
            pod = replace(pod, ready=True, **state) if world.now >= ready_at else pod
        del world.pods[pod]
        world.pods[pod] = where
