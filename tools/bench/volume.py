"""Measure how long a dead machine's volume takes until it is attached to another machine.

The measurement runs with Regrow and without it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from lab.cloud.delays import AWS
from lab.cluster import Cluster, wait_for, wait_until_ready
from lab.drills.kinds import KINDS
from lab.drills.run import run
from lab.drills.workers.volume import lose_a_volumes_machine
from lab.drills.workers.volume_without_regrow import Unhealed, delete_the_node_first, without_regrow
from lab.paths import WorldError
from lab.progress import Progress
from regrow.checks.witness import Witness
from tools.bench import Figures, Say
from tools.bench.cloud_controller import cloud_controller
from tools.bench.measure import medians

FIGURES = ("dead_to_attached_elsewhere_s", "detached_to_attached_elsewhere_s", "not_written_s")

SHUTTING_DOWN_S = 90.0
ATTACHED_WITHIN_S = 15.0 + AWS.volume_detach_s + AWS.volume_attach_s
"""After a slow shutdown, the limit from `terminated` until another machine has the volume."""

_AFTER_TERMINATED = "terminated_to_attached_elsewhere_s"
_NODE_DELETED_WITHIN_S = 180.0


def volume(cluster: Cluster, count: int, say: Say) -> Figures:
    """Run `count` drills, and return the figures of each drill and their medians."""
    runs = []
    for number in range(count):
        record = run(cluster, KINDS["volume"], lambda _: None)
        healed = "healed" if record["healed"] else "NOT healed"
        figures = {name: record[name] for name in FIGURES}
        runs.append(figures)
        say(f"volume {number + 1} of {count}: {healed} {figures}")
    return {**medians(runs, FIGURES), "runs": runs}


def slow_shutdowns(cluster: Cluster, count: int, progress: Progress) -> Figures:
    """Run `count` drills with a slow shutdown, beside AWS's cloud controller.

    The kubelet is dead from the start. So the Node is not Ready long before EC2 says `terminated`,
    and the cloud controller deletes it at its next round.

    Raise WorldError after the first drill that breaks a promise or misses `ATTACHED_WITHIN_S`.
    """
    play = partial(lose_a_volumes_machine, shutting_down_s=SHUTTING_DOWN_S)
    kind = replace(KINDS["volume"], play=play)
    runs = []
    with cloud_controller(cluster, progress) as controller:
        for number in range(1, count + 1):
            record = run(cluster, kind, progress.say)
            if faults := faults_of_slow_shutdown(record):
                raise WorldError(f"Drill {number} of {count} failed: {'; '.join(faults)}.")
            figures = {
                "shutting_down_s": record["milestones"]["terminated"],
                _AFTER_TERMINATED: record[_AFTER_TERMINATED],
                "deleted_by_cloud_controller": record["machine"] in controller.deleted(),
            }
            runs.append(figures)
            progress.say(f"slow shutdown {number} of {count}: {figures}")
    slowest_s = max(figures[_AFTER_TERMINATED] for figures in runs)
    return {**medians(runs, [_AFTER_TERMINATED]), "slowest_s": slowest_s, "runs": runs}


def faults_of_slow_shutdown(record: Mapping[str, Any]) -> list[str]:
    """Return what went wrong in the drill with this record."""
    faults = [
        f"not kept: {finding['promise']} ({finding['seen']})"
        for finding in record["findings"]
        if not finding["kept"]
    ]
    took_s = record[_AFTER_TERMINATED]
    if took_s is None or took_s > ATTACHED_WITHIN_S:
        seen = "never" if took_s is None else f"{took_s} s"
        faults.append(
            f"the volume was not attached elsewhere within {ATTACHED_WITHIN_S:.0f} s of "
            f"`terminated` ({seen})"
        )
    return faults


def volume_alone(cluster: Cluster, progress: Progress) -> Figures:
    """Kill the machine without Regrow, in two ways.

    First only Kubernetes and AWS's cloud controller react. Then the Node is deleted at once. Each
    takes seven to eight minutes.
    """
    left_to_kubernetes = _leave_it_to_kubernetes(cluster, progress)
    machines = sum(group["DesiredCapacity"] for group in cluster.groups())
    # Regrow is on again and lets the replacement join.
    wait_until_ready(cluster, machines=machines, progress=progress)
    deleted_first = delete_the_node_first(cluster, progress.say)
    return {
        "left_to_kubernetes": _as_data(left_to_kubernetes),
        "node_deleted_first": _as_data(deleted_first),
    }


def _leave_it_to_kubernetes(cluster: Cluster, progress: Progress) -> Unhealed:
    """Let AWS's cloud controller delete the Node.

    Without that controller, the Node and its pod stay, and the volume stays attached.
    """

    def wait_for_deletion(victim: str, witness: Witness) -> None:
        """Wait until the cloud controller has deleted the Node of the killed machine."""
        wait_for(
            f"{victim}, deleted by the cloud controller",
            lambda: victim not in witness.nodes,
            within_s=_NODE_DELETED_WITHIN_S,
        )

    with cloud_controller(cluster, progress):
        return without_regrow(cluster, wait_for_deletion, progress.say)


def _as_data(unhealed: Unhealed) -> dict[str, float]:
    """Return the seconds from the kill until the volume had moved and the Node was deleted."""
    return {
        "dead_to_attached_elsewhere_s": unhealed.attached_elsewhere_s,
        "node_deleted_s": unhealed.node_deleted_s,
    }
