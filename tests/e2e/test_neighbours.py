"""Two clusters share an account and a network.

Each cluster has its own Regrow deployment, which never touches the other cluster.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from lab import cluster as local_cluster
from lab.cluster import Cluster, wait_for
from lab.progress import Progress
from tests.e2e.scene import Scene

API_ADDRESS = "10.77.1.9"


@pytest.fixture
def neighbour(scene: Scene) -> Iterator[Cluster]:
    """Yield a small second cluster with one control plane and one worker."""
    cluster = replace(scene.cluster, beside="neighbour")
    described = local_cluster.describe(
        cluster, workers=1, worker_groups=1, control_planes=1, api_address=API_ADDRESS
    )
    local_cluster.create(cluster, described, Progress())
    try:
        local_cluster.wait_until_ready(cluster, machines=2, progress=Progress())
        yield cluster
    finally:
        local_cluster.remove(cluster, Progress())


@pytest.mark.before_release
def test_two_clusters_in_one_account_are_healed_and_removed_independently(
    scene: Scene, neighbour: Cluster
) -> None:
    ours, theirs = scene.workers()[0], next(iter(neighbour.members()[0]))
    scene.client("ec2").terminate_instances(InstanceIds=[ours, theirs], SkipOsShutdown=True)
    scene.await_healed(ours)
    wait_for("a whole neighbour", lambda: is_whole_without(neighbour, theirs))

    assert theirs in all_that_is_remembered(neighbour)
    assert ours in all_that_is_remembered(scene.cluster)
    assert [
        one
        for one in (theirs, *machines(neighbour))
        if one in all_that_is_remembered(scene.cluster)
    ] == []
    assert [
        one for one in (ours, *machines(scene.cluster)) if one in all_that_is_remembered(neighbour)
    ] == []

    local_cluster.remove(neighbour, Progress())
    wait_for("the end of the neighbour's groups", lambda: neighbour.groups() == [])
    assert scene.client("dynamodb").list_tables()["TableNames"] == [f"regrow-{scene.cluster.name}"]
    scene.await_whole()


def machines(cluster: Cluster) -> list[str]:
    return [member["InstanceId"] for group in cluster.groups() for member in group["Instances"]]


def is_whole_without(cluster: Cluster, victim: str) -> bool:
    states = cluster.members()[0]
    nodes = cluster.kubectl("get", "nodes", "-o", "name").split()
    whole = set(states.values()) == {"InService"} and set(nodes) == {
        f"node/{one}" for one in machines(cluster)
    }
    return whole and victim not in states and not cluster.query("case")


def all_that_is_remembered(cluster: Cluster) -> str:
    pages = (
        cluster.client("dynamodb")
        .get_paginator("scan")
        .paginate(TableName=f"regrow-{cluster.name}")
    )
    return json.dumps([page["Items"] for page in pages])
