"""The labels and taints with which Nodes register: their zone, disk, role and pool."""

from __future__ import annotations

from dataclasses import replace

from functions.domain.objects.resources import CONTROL_PLANE_LABEL, Taint
from tests.model.world import World

ZONE_LABEL = "topology.kubernetes.io/zone"
DISK_LABEL = "topology.topolvm.io/node"
POOL_LABELS = {"pool": "db"}
POOL_TAINT = Taint("dedicated", "NoSchedule", "db")
CONTROL_PLANE_TAINT = Taint(CONTROL_PLANE_LABEL, "NoSchedule")
LASTING_TAINTS = frozenset({POOL_TAINT, CONTROL_PLANE_TAINT})


def label_nodes(world: World, pool: str | None) -> None:
    """`pool` is the group that only databases may use."""
    for name, node in world.nodes.items():
        if ZONE_LABEL not in node.labels:
            instance = world.instances[world.kubelet_of(name)]
            labels, taints = {ZONE_LABEL: instance.zone, DISK_LABEL: name}, node.taints
            if node.control_plane:
                taints = (*taints, CONTROL_PLANE_TAINT)
            elif pool and instance.group == pool:
                labels, taints = labels | POOL_LABELS, (*taints, POOL_TAINT)
            world.nodes[name] = replace(node, labels={**node.labels, **labels}, taints=taints)
