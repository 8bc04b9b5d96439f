"""Certificates come near their end, and etcd's files grow."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.etcd.upkeep import YEAR
from tests.faults.state_machine.cluster import Cluster


def certificates_age(cluster: Cluster) -> None:
    left = timedelta(days=cluster.pick([120, 50, 30], "days left"))
    for one in cluster.control_planes():
        cluster.world.upkeep.issued_at[one] = cluster.world.now + left - YEAR
        # Months have passed since the last renewal.
        cluster.world.upkeep.ended.pop(one, None)
    _come_due(cluster)


def files_of_etcd_grow(cluster: Cluster) -> None:
    cluster.world.upkeep.fill(cluster.world, size=cluster.pick([0.8, 1], "of the quota"), data=0.2)
    _come_due(cluster)


def a_task_fails(cluster: Cluster) -> None:
    cluster.world.upkeep.failing[cluster.pick(cluster.control_planes())] += 1


def _come_due(cluster: Cluster) -> None:
    upkeep = cluster.world.upkeep
    upkeep.takes = timedelta(seconds=cluster.pick([3, 8, 25], "a task takes"))
    if upkeep.stored:
        upkeep.stored = replace(upkeep.stored, due_at=cluster.world.now)


STEPS = (certificates_age, certificates_age, files_of_etcd_grow, a_task_fails)
