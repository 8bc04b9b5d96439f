"""The agent on a machine repairs its kubelet before Regrow has to, and measures every part."""

from __future__ import annotations

import json
import time

import pytest

from infra.node.agent.metrics import limits
from lab.cluster import wait_for
from lab.drills.helpers.process_faults import await_part, signal_part
from lab.drills.helpers.stolen_token import run_in
from tests.e2e.scene import Scene

MENDED_WITHIN_S = 180.0


@pytest.mark.parametrize("signal", ["SIGKILL", "SIGSTOP"])
def test_a_kubelet_that_ends_or_hangs_is_back_and_nothing_else_has_changed(
    scene: Scene, signal: str
) -> None:
    worker = scene.workers()[0]
    pods = {
        pod.metadata.uid for pod in scene.pods_on(worker) if not pod.metadata.deletion_timestamp
    }
    steps = scene.steps(worker)
    signal_part(scene.cluster, worker, "kubelet", signal)
    await_part(scene.cluster, worker, "kubelet", within_s=MENDED_WITHIN_S)

    def says_so() -> bool:
        said = {one.type: one.status for one in scene.nodes()[worker].status.conditions}
        return (said["Ready"], said.get("KubeletUnhealthy")) == ("True", "False")

    wait_for(
        "its Node is Ready, and its agent says that the kubelet is well",
        says_so,
        within_s=MENDED_WITHIN_S,
    )
    assert pods <= {pod.metadata.uid for pod in scene.pods_on(worker)}
    assert scene.steps(worker) == steps


def test_the_agent_measures_every_part_of_a_control_plane(scene: Scene) -> None:
    command = ["python3", "/opt/regrow/node/watch.py", "--once", "--output", "json"]
    seen = {}

    def all_of_it() -> bool:
        """Return whether all parts answer and are measured. One attempt may find a part busy."""
        seen.update(json.loads(run_in(scene.cluster, scene.control_plane(), *command)))
        known = {name for name, figure in seen["figures"].items() if figure["verdict"] != "unknown"}
        return set(seen["parts"].values()) == {"answers"} and known == {
            one.name for one in limits(control_plane=True)
        }

    wait_for(
        "every part of the control plane answers and is measured",
        all_of_it,
        within_s=MENDED_WITHIN_S,
    )
    assert len(seen["parts"]) == 6
    assert seen["unread"] == {}


def test_a_control_plane_exports_the_figures_of_the_last_sweep_to_prometheus(scene: Scene) -> None:
    began_at = time.time()
    command = ["python3", "/opt/regrow/node/watch.py", "--once", "--output", "prometheus"]
    of_cluster = f'{{cluster="{scene.cluster.name}"}}'

    def says_all() -> bool:
        """Return whether the page is complete. The sweep or the agent may find a part busy."""
        scene.sweep()
        page = run_in(scene.cluster, scene.control_plane(), *command)
        values = dict(line.rsplit(" ", 1) for line in page.splitlines() if not line.startswith("#"))
        return (
            values.get(f"regrow_cluster_nodes_not_ready{of_cluster}") == "0.0"
            and float(values.get(f"regrow_cluster_swept_at{of_cluster}", 0)) >= began_at - 1
            and any(name.startswith("regrow_machine_etcd_size_percent{") for name in values)
        )

    wait_for(
        "a page with the last sweep's figures and its own",
        says_all,
        within_s=MENDED_WITHIN_S,
        every_s=2,
    )
