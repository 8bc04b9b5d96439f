"""Real control planes fail, and the deployed functions restore the cluster or leave it alone."""

from __future__ import annotations

import json
import re
from functools import partial
from typing import Any

import pytest

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.restore_setup import ASK, with_lines
from lab.drills.helpers.stolen_token import run_in
from lab.drills.helpers.target_groups import api_targets
from lab.drills.kinds import KINDS
from lab.drills.run import run
from lab.drills.workers.unhealthy import policy
from tests.e2e.killer import BACK_AFTER_S, killing
from tests.e2e.scene import Scene, scene_of

MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
TIMED = re.compile(r"\bwithin \d+ s |longer than \d+ s")
"""Matches the promises about time, which the bench checks.

Here the result would depend on the leftovers of other tests and on the load of the host.
"""


def broken(record: dict[str, Any]) -> list[str]:
    """Return the broken promises, each with what was observed.

    Print Regrow's explanation of the cluster, so that pytest shows it beside a failure.
    """
    print(record["explained"])
    findings = [one for one in record["findings"] if not TIMED.search(one["promise"])]
    assert findings
    return [f"{one['promise']}: {one['seen']}" for one in findings if not one["kept"]]


RARE = pytest.mark.before_release


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("worker", marks=pytest.mark.every_change),
        pytest.param("long-drain", marks=pytest.mark.every_change),
        # tests/unit/functions/join checks the rules behind this drill in every run.
        "hostile-join",
    ],
)
def test_drills_about_workers_succeed_in_a_cluster_with_three_control_planes(
    cluster: Cluster, name: str
) -> None:
    assert broken(run(cluster, KINDS[name], print)) == []


# A test below also runs the first drill, and kills the function meanwhile.
@pytest.mark.parametrize(
    "name",
    [
        pytest.param("control-plane", marks=RARE),
        pytest.param("leader", marks=pytest.mark.every_change),
        # tests/faults checks the rule behind this drill in every run.
        pytest.param("two-leave", marks=RARE),
        pytest.param("join-dies", marks=RARE),
        pytest.param("voter-without-node", marks=RARE),
    ],
)
def test_the_cluster_recovers_from_the_loss_of_a_control_plane(cluster: Cluster, name: str) -> None:
    assert broken(run(cluster, KINDS[name], print)) == []


def test_with_restore_ask_a_machine_with_a_stopped_etcd_is_only_reported(cluster: Cluster) -> None:
    scene = scene_of(cluster)
    ours = sorted(cluster.members(cluster.control_plane_group)[0])
    silent, asked = ours[0], ours[1]
    # Without its etcd, the machine's API server exits, so its kubelet goes silent too. Raise
    # `silent-after`, because Regrow would otherwise repair the machine for that silence.
    with (
        with_lines(*ASK)(cluster, None),
        policy(cluster, {"silent-after": "86400"}, group=cluster.control_plane_group),
    ):
        stop_its_etcd(cluster, scene, silent, ours)
        wait_for("etcd whole again", lambda: answering(cluster, asked) == ours, every_s=1)
        wait_for(
            "all targets",
            lambda: set(api_targets(cluster).states().values()) == {"healthy"},
            every_s=1,
        )
        wait_for("its Node", lambda: is_ready(scene.nodes()[silent]), every_s=1)


def stop_its_etcd(cluster: Cluster, scene: Scene, silent: str, ours: list[str]) -> None:
    """Stop etcd on the machine `silent` until Regrow has alerted the operator."""
    run_in(cluster, silent, "mv", MANIFEST, "/root/etcd.yaml")
    try:
        told = partial(scene.alerts.heard, name="etcd-unhealthy")
        wait_for("the alert", lambda: bool(told()), within_s=600, every_s=2)
        (alert,) = told()
        assert silent in alert.text
        assert "2 of 3 voters answer: none may fail" in alert.text
        assert (sorted(cluster.members(cluster.control_plane_group)[0]), scene.case(silent)) == (
            ours,
            None,
        )
        assert silent in scene.nodes()
    finally:
        run_in(cluster, silent, "mv", "/root/etcd.yaml", MANIFEST)


def is_ready(node: Any) -> bool:
    return any(one.type == "Ready" and one.status == "True" for one in node.status.conditions)


def answering(cluster: Cluster, asked: str) -> list[str]:
    """Return the names of the etcd members that answer."""
    said = json.loads(run_in(cluster, asked, "python3", "/opt/regrow/node/etcd.py", "members"))
    return sorted(member["name"] for member in said["members"] if "error" not in member["status"])


STEPS = ("OpenCase", "Fence", "RemoveEtcdMember", "CompleteHook", "AdmitToEtcd", "IssueJoinToken")


# This runs only before a release, because tests/faults also kills the function at its calls.
@RARE
def test_a_control_plane_is_replaced_although_the_function_is_killed_after_its_steps(
    cluster: Cluster,
) -> None:
    scene = scene_of(cluster)
    passes = scene.journal("remediate")
    with killing(scene, STEPS) as killer:
        delayed_by_s = len(STEPS) * BACK_AFTER_S
        assert broken(run(cluster, KINDS["control-plane"], print, delayed_by_s=delayed_by_s)) == []
    # A step is never logged if the kill hits its call, because the next pass finds it already done.
    # So there may be fewer crashes than steps.
    assert len(killer.crashes) >= 3, killer.crashes
    assert passes.broken() >= 1, "a kill must come while a pass is at work"
    scene.dead_letters()


def test_without_a_quorum_nothing_is_changed_until_the_operator_asks(cluster: Cluster) -> None:
    assert broken(run(cluster, KINDS["quorum-lost"], print)) == []


@RARE
@pytest.mark.parametrize(
    "name",
    [
        "member-dead",
        "quorum-restored",
        "hosts-return",
        pytest.param("all-lost", marks=pytest.mark.storage),
    ],
)
def test_the_control_plane_recovers_by_itself_if_its_file_allows_it(
    cluster: Cluster, name: str
) -> None:
    assert broken(run(cluster, KINDS[name], print)) == []
