"""Block a drain with a pod that its disruption budget protects.

The drill checks that Regrow waits for the pod and reports what blocks the drain.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Protocol

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext
from lab.drills.helpers.actions import invoke_drill
from regrow.checks.findings import Finding
from regrow.checks.news import TERMINATE_ACTION

HELD = Path(__file__).with_name("held.yaml")
"""The manifest of the protected pod and its budget. `held_pod` puts a name in place of MACHINE."""

BUDGET = "one-stays"
"""The name of the disruption budget in this manifest."""

FUNCTION_LASTS_S = 30.0
"""The time limit of one pass, which is the timeout of Regrow's function."""

HOOK_TIMEOUT_S = 40
"""The timeout of the terminate hook in the drill of a long drain.

It is shorter than the drain, so that the hook lasts only if Regrow sends heartbeats.
"""

HOLD_S = 60.0
"""How long the terminate hook must hold the machine in a long drain."""

BLOCKED_S = 20.0
"""How long a blocked drain must go on waiting after the history has named the budget."""

NAMED_WITHIN_S = 180.0
"""The time limit for Regrow to name the pod and its budget in the machine's history."""


@dataclass(frozen=True)
class Budget:
    """A disruption budget that does not allow the eviction of its only pod.

    Its methods do what an operator does to unblock the drain.
    """

    cluster: Cluster
    pod: str

    def delete(self) -> None:
        """Delete the budget, so that nothing protects the pod."""
        self.cluster.kubectl("delete", "poddisruptionbudget", BUDGET, "--ignore-not-found")

    def loosen(self) -> None:
        """Change the budget so that it allows the eviction of its pod."""
        self.allow(1)

    def allow(self, unavailable: int) -> None:
        patch = f'{{"spec": {{"maxUnavailable": {unavailable}}}}}'
        self.cluster.kubectl(
            "patch", "poddisruptionbudget", BUDGET, "--type=merge", f"--patch={patch}"
        )


class Hold(Protocol):
    """A kind of blocked drain, and how the drill unblocks it.

    `hook_timeout_s` is the timeout of the terminate hooks in the drill. None keeps the normal one.
    `released` is the text for the timeline when the pod can be evicted.
    """

    hook_timeout_s: int | None
    released: str

    def judge(self, drill: DrillContext, machine: str, budget: Budget) -> tuple[Finding, ...]:
        """Wait as long as the drain shall be blocked, and return findings about this time."""
        ...

    def release(self, budget: Budget) -> None:
        """Unblock the drain, so that Regrow can evict the pod."""
        ...


class LongHold:
    """A drain that takes longer than one pass, and longer than the hook without heartbeats."""

    hook_timeout_s: int | None = HOOK_TIMEOUT_S
    released = "the budget that held its pod is deleted"

    def judge(self, drill: DrillContext, machine: str, budget: Budget) -> tuple[Finding, ...]:
        """Wait until the hook has held the machine for HOLD_S, and check that it still does."""

        def long_enough() -> bool:
            """Return whether the event about the terminate hook is at least HOLD_S old."""
            held_at = drill.news.published_at.get((machine, TERMINATE_ACTION))
            if held_at is None:
                return False
            held_for = datetime.now(UTC) - held_at
            return held_for >= timedelta(seconds=HOLD_S)

        drill.expect("the drain is long", long_enough, within_s=HOLD_S + 10)
        promise = (
            f"after {HOLD_S:.0f} s, with passes of {FUNCTION_LASTS_S:.0f} s and a hook of "
            f"{HOOK_TIMEOUT_S} s, heartbeats still held it and its pod ran"
        )
        return (_judge_held(promise, drill, machine, budget),)

    def release(self, budget: Budget) -> None:
        """Delete the budget, so that Regrow can evict the pod."""
        budget.delete()


class Blocked:
    """A drain that stays blocked until Regrow has recorded the reason, and for a while longer."""

    hook_timeout_s: int | None = None
    released = "the budget now allows the eviction of its pod"

    def judge(self, drill: DrillContext, machine: str, budget: Budget) -> tuple[Finding, ...]:
        """Wait until the history names the budget. Check BLOCKED_S later that the drain waits."""

        def named() -> tuple[Finding, ...]:
            """Ask Regrow for the machine's history, and check that it names the budget."""
            request = {"do": "report", "machine": machine}
            report = invoke_drill(drill.cluster, request)
            return (judge_named(report["history"], budget.pod),)

        findings = drill.until(named, within_s=NAMED_WITHIN_S)
        drill.wait(BLOCKED_S)
        promise = f"{BLOCKED_S:.0f} s later the drain still waited for it"
        return (*findings, _judge_held(promise, drill, machine, budget))

    def release(self, budget: Budget) -> None:
        """Keep the budget, but let it allow the eviction of the pod."""
        budget.loosen()


def judge_named(history: Iterable[Mapping[str, Any]], pod: str) -> Finding:
    """Return a finding that the history of the machine names the pod together with its budget.

    Both must be in the field `then` of the same entry, first the pod and then the budget.
    """
    escaped_pod = re.escape(pod)
    pod_with_budget = re.compile(rf"default/{escaped_pod}\b.*\b{BUDGET}\b")
    texts = [str(entry.get("then", "")) for entry in history]
    named = next(filter(pod_with_budget.search, texts), None)
    return Finding(
        "its history names the pod with the budget that holds it",
        named is not None,
        named or "not named",
    )


def pods_on(drill: DrillContext, machine: str) -> set[str]:
    """Return the names of the pods on this machine."""
    pods = drill.witness.pods.values()
    return {pod.name for pod in pods if pod.node == machine}


def _judge_held(promise: str, drill: DrillContext, machine: str, budget: Budget) -> Finding:
    """Return a finding that the machine still waits in its hook, with only the protected pod."""
    members, _ = drill.cluster.members()
    state = members.get(machine, "gone")
    pods = pods_on(drill, machine)
    listed = ", ".join(sorted(pods))
    seen = f"{state}, on it: {listed or 'nothing'}"
    is_held = state == "Terminating:Wait" and pods == {budget.pod}
    return Finding(promise, is_held, seen)


@contextmanager
def held_pod(cluster: Cluster, machine: str) -> Iterator[Budget]:
    """Run a pod on this machine that its disruption budget protects from eviction.

    The block begins when the budget counts the pod as healthy. The manifest only prefers the
    machine. If the pod runs elsewhere, the wait ends with a WorldError.
    """
    manifest = cluster.world.place.directory / "held.yaml"
    template = HELD.read_text()
    manifest.write_text(template.replace("MACHINE", machine))

    def pod_and_node() -> list[str]:
        """Return the names of the pod and of its Node, as far as they exist."""
        columns = "--output=jsonpath={.items[0].metadata.name} {.items[0].spec.nodeName}"
        output = cluster.kubectl("get", "pods", "--selector=app=held", columns, check=False)
        return output.split()

    def counted() -> bool:
        """Return whether the pod is on the machine and its budget counts it as healthy."""
        if pod_and_node()[1:] != [machine]:
            return False
        healthy = "--output=jsonpath={.status.currentHealthy}"
        healthy_pods = cluster.kubectl("get", "poddisruptionbudget", BUDGET, healthy, check=False)
        return healthy_pods == "1"

    try:
        cluster.kubectl("apply", "-f", str(manifest))
        wait_for(f"the held pod, counted by its budget, on {machine}", counted)
        pod_name = pod_and_node()[0]
        yield Budget(cluster, pod_name)
    finally:
        cluster.kubectl("delete", "-f", str(manifest), "--ignore-not-found", "--wait=false")
        # Wait for the end of the pod, so that it does not disturb the next step. On a dead machine
        # the pod can stay, so ignore a failure.
        cluster.kubectl(
            "wait", "--for=delete", "pod", "--selector=app=held", "--timeout=30s", check=False
        )


@contextmanager
def hook_timeout(cluster: Cluster, seconds: int) -> Iterator[None]:
    """Change the timeout of the workers' terminate hooks while the block runs."""
    autoscaling = cluster.client("autoscaling")
    described = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=cluster.worker_group)
    hooks = []
    for hook in described["LifecycleHooks"]:
        if hook["LifecycleTransition"] != "autoscaling:EC2_INSTANCE_TERMINATING":
            continue
        settings = dict(hook)
        # The API returns this field, but does not accept it.
        settings.pop("GlobalTimeout", None)
        hooks.append(settings)
    for hook in hooks:
        with_timeout = {**hook, "HeartbeatTimeout": seconds}
        autoscaling.put_lifecycle_hook(**with_timeout)
    try:
        yield
    finally:
        for hook in hooks:
            autoscaling.put_lifecycle_hook(**hook)
