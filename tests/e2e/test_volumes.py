"""A storage driver and the external-attacher move a dead machine's volume within seconds.

Regrow keeps the Node until then, because Kubernetes would otherwise wait six minutes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.volume_setup import CONTROLLER, ledger, storage_driver, writer_of
from lab.drills.workers.volume import judge_lines
from lab.paths import WorldError
from tests.e2e.drilling import COMES, DIES, assert_in_order, drill
from tests.e2e.scene import Scene

pytestmark = pytest.mark.storage

ATTACHED_WITHIN_S = 180.0
"""Kubernetes alone waits six minutes. The bench measures the exact time on an idle host."""


def test_the_volume_of_a_dead_worker_moves_in_seconds_and_never_has_two_writers(
    scene: Scene,
) -> None:
    record = drill(scene, "volume")
    assert set(record["milestones"]) >= {*DIES, *COMES, "detached", "attached_elsewhere", "closed"}
    assert_in_order(record, "tainted", "detached", "attached_elsewhere")
    assert record["dead_to_attached_elsewhere_s"] <= ATTACHED_WITHIN_S
    assert record["not_written_s"] > 0
    assert scene.storage.list_volume_attachment().items == []
    assert [driver.metadata.name for driver in scene.storage.list_csi_driver().items] == []
    assert scene.core.list_persistent_volume().items == []


def test_the_node_of_a_dead_worker_is_deleted_only_after_its_volume_is_released(
    scene: Scene,
) -> None:
    passes = scene.journal("remediate")
    with storage_driver(scene.cluster), ledger(scene.cluster) as kept:
        writer, victim = writer_of(scene.cluster)
        (attachment,) = (
            seen.metadata.name for seen in scene.storage.list_volume_attachment().items
        )
        with attacher_away(scene.cluster):
            scene.kill(victim)
            waits = f"these volumes are still attached to {victim}: {attachment}"
            wait_for("passes that wait", lambda: len(passes.lines(machine=victim, then=waits)) >= 2)
            opened_at = (scene.case(victim) or {})["opened_at"]
            assert victim in scene.nodes()
            assert [
                pod for pod in scene.pods_on(victim) if pod.metadata.namespace == "default"
            ] == []
            with pytest.raises(WorldError, match=f"Regrow has an open case for {victim}"):
                scene.ask({"do": "drill"})
            # The case must stay open even when the group is complete again.
            await_two_workers(scene)
            assert (scene.case(victim) or {})["opened_at"] == opened_at
            assert kept.attached_to() == victim
            assert {line.writer for line in kept.lines()} == {writer}
        scene.await_healed(victim)
        wait_for("the next pod's lines", lambda: kept.lines()[-1].writer != writer)
        findings = judge_lines(kept.lines(), first=writer, second=writer_of(scene.cluster)[0])
        assert [finding for finding in findings if not finding.kept] == []
    steps = scene.steps(victim)
    assert steps.count("OpenCase") == 1
    assert steps.index("AwaitDetach") < steps.index("DeleteNode") < steps.index("CloseCase")


@contextmanager
def attacher_away(cluster: Cluster) -> Iterator[None]:
    """Stop all attaching and detaching, as when the driver's controller cannot be scheduled."""
    scale = ("scale", "-n", "kube-system", CONTROLLER)
    cluster.kubectl(*scale, "--replicas=0")
    cluster.kubectl(
        "wait", "-n", "kube-system", "--for=delete", "pod", "-l", "app=regrow-volumes-controller"
    )
    try:
        yield
    finally:
        cluster.kubectl(*scale, "--replicas=1")


def await_two_workers(scene: Scene) -> None:
    """Wait until the replacement has joined, so that two workers with Nodes are in service."""
    wait_for(
        "the replacement in service", lambda: len(set(scene.workers()) & set(scene.nodes())) == 2
    )
