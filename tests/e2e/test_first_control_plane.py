"""The first control plane dies while it creates the cluster.

Another machine takes over, and exactly one cluster results.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from lab import cluster as local_cluster
from lab.cluster import Cluster, wait_for
from lab.drills.helpers.stolen_token import run_in
from lab.progress import Progress
from tests.e2e.scene import Scene

API_ADDRESS = "10.77.1.9"
CONTROL_PLANES, WORKERS = 3, 1


@pytest.fixture
def coming(scene: Scene) -> Iterator[Cluster]:
    """Yield a second cluster that is not created yet, in an account that has room for it."""
    cluster = replace(scene.cluster, beside="coming")
    try:
        yield cluster
    finally:
        local_cluster.remove(cluster, Progress())


@pytest.mark.before_release
def test_one_cluster_is_created_although_the_first_machine_dies_during_kubeadm_init(
    scene: Scene, coming: Cluster
) -> None:
    described = local_cluster.describe(
        coming,
        workers=WORKERS,
        worker_groups=1,
        control_planes=CONTROL_PLANES,
        api_address=API_ADDRESS,
    )
    with ThreadPoolExecutor(1) as aside:
        made = aside.submit(local_cluster.create, coming, described, Progress())
        wait_for(
            "a founder with an etcd and no cluster yet", lambda: is_half_made(coming), every_s=0.05
        )
        first = founders(coming)[0]
        scene.kill(first)
        made.result()
    local_cluster.wait_until_ready(
        coming, machines=CONTROL_PLANES + WORKERS, within_s=600, progress=Progress()
    )

    of_control_plane = sorted(coming.members(coming.control_plane_group)[0])
    assert founders(coming) == [first, coming.initialised_by()]
    assert first not in of_control_plane
    assert {machine: voters(coming, machine) for machine in of_control_plane} == dict.fromkeys(
        of_control_plane, of_control_plane
    )


def is_half_made(cluster: Cluster) -> bool:
    named = founders(cluster)
    if not named or cluster.initialised_by():
        return False
    return (
        cluster.world.place.machine(named[0]).written / "etc/kubernetes/manifests/etcd.yaml"
    ).is_file()


def founders(cluster: Cluster) -> list[str]:
    """Return the machines that were allowed to create the cluster, in order."""
    path = f"/regrow/{cluster.name}/founder"
    found = cluster.client("ssm").get_parameters_by_path(Path=path)["Parameters"]
    by_name = {one["Name"].rpartition("/")[2]: one["Value"] for one in found}
    # The path also holds the cluster's CA.
    return [by_name[number] for number in sorted(filter(str.isdigit, by_name), key=int)]


def voters(cluster: Cluster, asked: str) -> list[str]:
    """Return the voting etcd members, as the machine `asked` reports them."""
    said = json.loads(run_in(cluster, asked, "python3", "/opt/regrow/node/etcd.py", "members"))
    return sorted(member["name"] for member in said["members"] if not member["learner"])
