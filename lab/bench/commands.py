"""Measure how long the command `regrow` takes, compared with kubectl on the same cluster."""

from __future__ import annotations

import statistics
import subprocess
import time

from lab.bench import Say
from lab.cluster import Cluster, wait_for
from lab.drills.helpers.many_nodes import Crowd, crowd
from lab.drills.helpers.terminal import REGROW

MACHINES = 100
"""The fake machines that are added to the cluster's own machines."""
_ROUNDS = 5
"""The timed runs of each command. One more run before them warms the command up."""
_MESSAGE_COUNTS = ("ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible")
"""The queue of passes counts as empty if both of these attributes are 0."""
_COMMANDS = {
    "regrow_help_s": (*REGROW, "--help"),
    "regrow_status_s": (*REGROW, "status"),
    "regrow_machines_s": (*REGROW, "machines"),
    "kubectl_get_nodes_s": ("kubectl", "get", "nodes"),
}
"""The timed commands, by the name of their figure in figures.json."""


def measure(cluster: Cluster, say: Say) -> dict[str, float]:
    """Return the median seconds of each command, in a cluster with 100 more machines.

    These machines have Nodes but no kubelets. The measurement begins when Regrow has recorded all
    of them, so that their passes do not slow the commands.
    """
    with crowd(cluster, "status", MACHINES) as machines:
        machines.make_nodes()
        with machines.beating():
            wait_for(
                "records of all machines", lambda: _is_settled(cluster, machines), within_s=300
            )
            medians_s = {}
            for name, command in _COMMANDS.items():
                medians_s[name] = _median_s(cluster, command, say)
            return medians_s


def _is_settled(cluster: Cluster, machines: Crowd) -> bool:
    """Return whether Regrow has recorded the new machines and has nothing else to do."""
    records = cluster.query("machine")
    recorded = {item["sk"]["S"] for item in records}
    is_queue_empty = _is_pass_queue_empty(cluster)
    are_all_recorded = recorded.issuperset(machines.machines)
    return are_all_recorded and is_queue_empty


def _is_pass_queue_empty(cluster: Cluster) -> bool:
    """Return whether the queue of passes has neither a visible nor an invisible message."""
    sqs = cluster.client("sqs")
    queue = f"regrow-{cluster.name}-pass.fifo"
    queue_url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
    answer = sqs.get_queue_attributes(QueueUrl=queue_url, AttributeNames=["All"])
    messages = [answer["Attributes"][count] for count in _MESSAGE_COUNTS]
    return messages == ["0", "0"]


def _median_s(cluster: Cluster, command: tuple[str, ...], say: Say) -> float:
    """Run the command once to warm it up, and return the median seconds of the next runs.

    Raises RuntimeError if the command ends with an exit code above 1.
    """
    durations_s = []
    for _ in range(_ROUNDS + 1):
        began = time.monotonic()
        done = subprocess.run(command, env=cluster.environment, capture_output=True, check=False)
        durations_s.append(time.monotonic() - began)
        # `regrow status` exits with 1 if a machine is in trouble.
        if done.returncode > 1:
            command_line = " ".join(command)
            error = done.stderr.decode()
            raise RuntimeError(f"{command_line}: {error}")
    warm_durations_s = durations_s[1:]
    median_s = round(statistics.median(warm_durations_s), 2)
    short_name = " ".join(command[-2:])
    say(f"{short_name}: {median_s} s")
    return median_s
