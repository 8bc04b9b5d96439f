"""The two scenes of the demo: a worker is terminated, and a worker is drained.

A scene causes its fault through AWS's API, and then only watches. Each line of its story stands for
something that the witness or AWS has reported.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from lab.drills.helpers.denials import judge_denials
from lab.light.cluster import LightCluster
from regrow.checks.alerts import Subscriber
from regrow.checks.context import Observation
from regrow.checks.findings import AT_LEAST_READY, REPLICAS, Before, Finding, before_kill
from regrow.checks.news import News, steps_of
from regrow.checks.observer import judge_evictions, watch
from regrow.checks.timeline import Tail, Timeline
from regrow.checks.witness import Witness

HEALED_WITHIN_S = {"instant": 90.0, "aws": 240.0}
"""Kubernetes alone moves a dead machine's pods only after 340 s."""

_CHECK_EVERY_S = 0.3
_TERMINATION = {
    "terminated": "EC2 reports that it is terminated",
    "tainted": "Regrow marks its Node as out of service, so that its pods can move at once",
    "pods_ready": f"all {REPLICAS} pods run again, on other workers",
    "node_gone": "Regrow deletes the dead Node",
    "launched": "Auto Scaling launches a replacement",
    "ready": "the replacement's Node is Ready",
}
_DRAIN = {
    "held": "Regrow's lifecycle hook holds the instance",
    "cordoned": "Regrow cordons its Node",
    "evicted": "Regrow begins to evict its pods, a few at a time",
    "drained": "its last pod has left",
    "let_go": "Regrow completes the hook, and EC2 terminates the instance",
    "node_gone": "Regrow deletes its Node",
}


@dataclass(frozen=True)
class Stage:
    """A cluster with its workload and with Regrow. `say` prints a line of the story."""

    cluster: LightCluster
    witness: Witness
    alerts: Subscriber
    delays: str
    say: Callable[[str], None]

    def terminate_a_worker(self) -> dict[str, Any]:
        """Return the record of the scene, with the keys that `drill_page` needs."""
        scene, before = self._prepare()
        self.say(f"{before.victim} is terminated without a warning, with {len(before.pods)} pods.")
        ec2 = self.cluster.client("ec2")
        scene.timeline.begin()
        ec2.terminate_instances(InstanceIds=[before.victim], SkipOsShutdown=True)

        def findings() -> tuple[Finding, ...]:
            return (
                *scene.judge_healed(before),
                scene.reached("ready", "its replacement is Ready"),
                judge_steps(scene.news.histories[before.victim], "Fence", "DeleteNode"),
            )

        return self._follow("worker", scene, before, findings, _TERMINATION)

    def drain_a_worker(self) -> dict[str, Any]:
        scene, before = self._prepare()
        watcher = watch(scene, before.victim)
        self.say(f"The group scales in by {before.victim}, which has {len(before.pods)} pods.")
        scene.timeline.begin()
        self.cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
            InstanceId=before.victim, ShouldDecrementDesiredCapacity=True
        )

        def findings() -> tuple[Finding, ...]:
            return (
                *judge_evictions(dict(watcher.lost), len(before.pods), watcher.least_ready),
                *scene.judge_healed(before),
                judge_steps(scene.news.histories[before.victim], "CompleteHook", "DeleteNode"),
            )

        record = self._follow("scale-in", scene, before, findings, _DRAIN)
        if least := watcher.least_ready:
            self.say(
                f"Never fewer than {least} pods were Ready. The PDB requires {AT_LEAST_READY}."
            )
        return record

    def _prepare(self) -> tuple[Observation, Before]:
        """Begin to watch, and choose the worker with the most pods."""
        timeline = Timeline(lambda _: None)
        events = Tail(self.cluster.world.place.log / "events.log")
        news = News(events, self.cluster.query, self.witness, timeline)
        ((victim, _),) = ready_pods(self.witness).most_common(1)
        before = before_kill(self.witness, victim)
        news.about(before)
        self.witness.tell = news.on_change
        self.alerts.forget()
        return Observation(
            self.cluster, self.witness, timeline, news, self.alerts, self.say
        ), before

    def _follow(
        self,
        name: str,
        scene: Observation,
        before: Before,
        findings: Callable[[], tuple[Finding, ...]],
        story: Mapping[str, str],
    ) -> dict[str, Any]:
        """Tell each milestone of `story` when it is reached, until the findings are kept."""
        untold = dict(story)

        def tell_and_judge() -> tuple[Finding, ...]:
            found = findings()
            reached = scene.timeline.milestone_seconds()
            for milestone in sorted(untold.keys() & reached.keys(), key=reached.__getitem__):
                self.say(f"{reached[milestone]:5.1f} s  {untold.pop(milestone)}")
            return found

        within_s = HEALED_WITHIN_S[self.delays]
        found = scene.until(tell_and_judge, within_s=within_s, every_s=_CHECK_EVERY_S)
        aws_log = (self.cluster.world.place.log / "aws.log").read_text(errors="replace")
        found += (judge_denials(aws_log.splitlines()),)
        return {
            "drill": name,
            "machine": before.victim,
            "healed": all(finding.kept for finding in found),
            "milestones": scene.timeline.milestone_seconds(),
            "findings": [asdict(finding) for finding in found],
            "timeline": scene.timeline.as_data(),
            "alerts": [{"subject": one.subject, "text": one.text} for one in self.alerts.heard()],
        }


def ready_pods(witness: Witness) -> Counter[str]:
    """Return how many pods are Ready on each Node."""
    return Counter(pod.node for pod in witness.pods.values() if pod.ready and pod.node)


def judge_steps(history: Sequence[Mapping[str, Any]], *expected: str) -> Finding:
    taken = dict.fromkeys(steps_of(history))
    missing = [step for step in expected if step not in taken]
    seen = ", ".join(taken) or "none"
    if missing:
        seen = f"missing: {', '.join(missing)}; recorded: {seen}"
    return Finding("Regrow's history has its steps", not missing, seen)
