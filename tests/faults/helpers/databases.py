"""Pods with volumes, which move as a StatefulSet and the scheduler let them."""

from __future__ import annotations

from dataclasses import dataclass, replace

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import HOSTNAME_LABEL, NodeSelector
from functions.domain.objects.resources import Pod
from tests.model.world import NO_NODE, World
from tests.model.worlds import taint_control_planes

NODE_LABEL = "topology.topolvm.io/node"
ZONE_LABEL = "topology.ebs.csi.aws.com/zone"


def label_nodes(world):
    for name, node in world.nodes.items():
        zone = world.machine_of(name).zone
        labels = {NODE_LABEL: name, HOSTNAME_LABEL: name, ZONE_LABEL: zone}
        world.nodes[name] = replace(node, labels=node.labels | labels)


def add_volume(world, claim, label, value):
    label_nodes(world)
    world.volumes.append(Volume(f"db/{claim}", NodeSelector.of_labels({label: value})))


def add_pod(world, name, where, *claims, **fields):
    fields = {"owner": "db", "ready": True, "workload": "db/db", "created_at": world.now} | fields
    uid = f"{name}-{len(world.calls)}"
    pod = Pod("db", name, uid, False, claims=tuple(f"db/{one}" for one in claims), **fields)
    world.pods[pod] = where
    world.ephemeral_claims.update(pod.ephemeral_claims)
    return pod


def add_local_pod(world, name, where, **fields):
    add_volume(world, f"data-{name}", NODE_LABEL, where)
    return add_pod(world, name, where, f"data-{name}", **fields)


@dataclass
class StatefulSets:
    """Creates each pod of the namespace `db` again, and runs it where its volume and selectors fit.

    A claim without a volume gets a local one on the newest Node.
    """

    world: World
    start: bool = True

    def __post_init__(self):
        self.pods = [pod for pod in self.world.pods if pod.namespace == "db"]

    def settle(self):
        world = self.world
        label_nodes(world)
        for pod in self.pods:
            found = next((one for one in world.pods if str(one) == str(pod)), None)
            if found is None and not pod.is_daemonset:
                uid = f"{pod.name}-{len(world.calls)}"
                found = replace(pod, uid=uid, ready=False, created_at=world.now)
                world.pods[found] = NO_NODE
            if found and world.pods[found] == NO_NODE:
                self._schedule(found)
            elif found and not found.ready and self.start:
                world.pods[replace(found, ready=True)] = world.pods.pop(found)

    def delete_claim(self, claim):
        self.world.volumes = [one for one in self.world.volumes if one.claim != f"db/{claim}"]

    def _schedule(self, pod):
        world = self.world
        volumes = [one for one in world.volumes if one.claim in pod.claims]
        selectors = [*pod.selectors, *(one.affinity for one in volumes)]
        fitting = [
            name
            for name, node in world.nodes.items()
            if node.ready and not (node.unschedulable or node.control_plane)
            if (member := world.member(world.kubelet_of(name))) and member.in_service
            if all(selector.admits(name, node.labels) for selector in selectors)
        ]
        if fitting:
            world.pods[pod] = max(fitting)
            for claim in () if volumes else pod.claims:
                add_volume(world, claim.removeprefix("db/"), NODE_LABEL, max(fitting))


def with_stateful_sets(scene):
    """Let the pods of the namespace `db` move in this scene, and return their controller."""
    sets, drive = StatefulSets(scene.world), scene.drive
    settles = drive.settles
    taint_control_planes(scene.world)

    def settle(world):
        sets.settle()
        settles(world)
        label_nodes(world)

    drive.settles = drive.weather = settle
    return sets


def alert(world, name):
    """Return the text of the only alert of this name."""
    (text,) = (text for sent, text in world.alerts if sent.split()[0] == name)
    return text
