"""A drill in which Regrow only observes a cluster that loses workers in three ways."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator

from lab import plain
from lab.drills.existing_clusters.install import ExistingDrill, install, uninstall
from lab.drills.helpers.aws_notices import interrupt
from lab.drills.helpers.denials import AwsLog, judge_denials
from regrow.checks.findings import judge_none
from regrow.checks.witness import Change, SeenNode, SeenPod, Witness

_STEPS_OF_INSTALL = (
    "] creating ServiceAccount",
    "] creating tokens",
    "] package: ",
    "] subscribing",
    "] updating invocation settings",
    "] updating tags",
)
"""Lines of progress of `regrow install`. The drill kills the command after each of them.

A run shows only the steps that are left. So each step must be far enough from the one before.
"""

_STEPS_OF_UNINSTALL = ("] deleting stack", "] deleting function regrow-", "] deleting Role")
"""Lines of progress of `regrow uninstall`, which the drill uses in the same way."""


def observe_only(drill: ExistingDrill) -> None:
    """Install Regrow, lose workers, and see that Regrow changes nothing.

    The drill also kills `regrow install` and `regrow uninstall` after several of their steps. The
    last run of each command must still finish the work.
    """
    for step in _STEPS_OF_INSTALL:
        drill.kill_after(step, "install", "--yes")
    install(drill)
    changes: list[Change] = []
    witness = Witness(drill.cluster.kubeconfig, tell=changes.append)
    witness.start()
    log_directory = drill.cluster.world.place.log
    aws_log = AwsLog(log_directory / "aws.log")
    try:
        _lose_workers(drill)
    finally:
        witness.stop()
    touched = sorted(set(_touched(changes)))
    drill.findings.append(judge_none("no Node was marked or deleted, no pod evicted", touched))
    drill.findings.append(judge_denials(aws_log.lines()))
    for step in _STEPS_OF_UNINSTALL:
        drill.kill_after(step, "uninstall", "--yes")
    uninstall(drill)


def _lose_workers(drill: ExistingDrill) -> None:
    """Kill one worker, scale the other one in, and interrupt the successor of the first.

    The launch template first gets a version for Spot, because only a Spot instance can be
    interrupted.
    """
    drill.cluster.client("ec2").create_launch_template_version(
        LaunchTemplateName=plain.GROUP,
        SourceVersion="1",
        LaunchTemplateData={"InstanceMarketOptions": {"MarketType": "spot"}},
    )
    killed, scaled_in = drill.workers()
    drill.terminate()
    drill.check(
        "the group starts another worker, which joins by its own script",
        lambda: killed not in drill.workers() and drill.is_whole(),
    )
    _expect_step(drill, killed, "Fence", "clean up after the killed worker")
    (successor,) = set(drill.workers()) - {scaled_in}

    drill.cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
        InstanceId=scaled_in, ShouldDecrementDesiredCapacity=True
    )
    _expect_step(drill, scaled_in, "Fence", "clean up after the scale-in")

    interrupt(drill.cluster, [successor])
    _expect_step(drill, successor, "Cordon", "drain the interrupted Spot worker")
    drill.check("a sweep has found the dead worker, too", lambda: drill.swept_about(killed))
    history = drill.regrow("history")
    drill.timeline.note(history.strip())


def _expect_step(drill: ExistingDrill, machine: str, step: str, words: str) -> None:
    """Wait until the machine's history has a step that Regrow would have taken.

    `step` is the name in the history, such as `Fence`. `words` describes the step in the finding.
    """

    def is_recorded() -> bool:
        """Read the machine's history again, and return whether any observation has the step."""
        history_json = drill.regrow("history", machine, "-o", "json")
        report = json.loads(history_json)
        return any(step in observation["steps"] for observation in report["observed"])

    drill.check(f"the history says that Regrow would {words}", is_recorded)


def _touched(changes: Iterable[Change]) -> Iterator[str]:
    """Yield the Nodes that were marked or deleted, and the pods that were evicted."""
    for change in changes:
        match change.before, change.after:
            case SeenNode(), None:
                yield change.of.name
            case SeenNode(untouched=True), SeenNode(untouched=False):
                yield change.of.name
            case _, SeenPod(evicted=True):
                yield change.of.name
