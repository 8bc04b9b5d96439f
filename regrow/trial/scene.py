"""What each scene of a trial has: the observed cluster, its findings, and common steps."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError
from kubernetes import config

from regrow.aws import run_command
from regrow.checks.context import Observation
from regrow.checks.etcd import EtcdState, judge_etcd, read_state, state_script
from regrow.checks.findings import (
    REPLICAS,
    WORKLOAD_APP,
    Before,
    Finding,
    before_kill,
    judge_complete,
)
from regrow.checks.writer import ApiServer
from regrow.trial.cluster import NotTriedError, TrialCluster
from regrow.trial.questions import Answers

HEALS_WITHIN_S = 900.0
CONTROL_PLANES = "control-plane"
_EVERY_S = 2.0
_SHOWN_EVERY_S = 30.0


class BrokenPromiseError(Exception):
    """The rest of the scene depends on a promise that its last findings show as broken."""


@dataclass(frozen=True)
class Script:
    """`minutes` is a guess for AWS. The deadline of the trial follows from it.

    The scene needs at least `control_planes` and `workers`. Up to `extra_machines` further
    On-Demand instances run during it.
    """

    name: str
    fault: str
    minutes: int
    play: Callable[[Scene], None]
    control_planes: int = 1
    workers: int = 3
    extra_machines: int = 0


@dataclass(frozen=True)
class Scene(Observation):
    cluster: TrialCluster
    api: ApiServer
    answers: Answers
    findings: list[Finding] = field(default_factory=list)

    @cached_property
    def kubernetes(self) -> Any:
        return config.new_client_from_config(str(self.cluster.kubeconfig))

    def until(
        self,
        judge_all: Callable[[], tuple[Finding, ...]],
        *,
        within_s: float = HEALS_WITHIN_S,
        every_s: float = _EVERY_S,
    ) -> tuple[Finding, ...]:
        limit_s = min(within_s, self.cluster.seconds_left())
        began_s = shown_s = time.monotonic()

        def judge_and_show() -> tuple[Finding, ...]:
            nonlocal shown_s
            found, now_s = judge_all(), time.monotonic()
            awaited = [one.promise for one in found if not one.kept]
            if awaited and now_s - shown_s >= _SHOWN_EVERY_S:
                shown_s = now_s
                waited = f"waiting, {now_s - began_s:.0f} of at most {limit_s:.0f} s"
                self.show(": ".join(filter(None, (waited, awaited[0]))))
            return found

        found = super().until(judge_and_show, within_s=limit_s, every_s=every_s)
        self.cluster.seconds_left()
        return found

    def happens(self, holds: Callable[[], object], within_s: float) -> bool:
        return self.expect("", lambda: bool(holds()), within_s=within_s).kept

    def require(self, findings: Iterable[Finding]) -> None:
        """Keep the findings, and end the scene if one is broken."""
        found = list(findings)
        self.findings.extend(found)
        if not all(one.kept for one in found):
            raise BrokenPromiseError

    def must(
        self, promise: str, holds: Callable[[], object], within_s: float = HEALS_WITHIN_S
    ) -> None:
        self.require([self.expect(promise, lambda: bool(holds()), within_s=within_s)])

    def run(self, *arguments: str, within_s: float = HEALS_WITHIN_S) -> Finding:
        """Run `regrow`. The timeline gets its lines, and a broken finding has the last of them."""
        lines: list[str] = []

        def show(line: str) -> None:
            lines.append(line)
            self.timeline.note(line, source="regrow")

        code = self.cluster.regrow(*arguments, show=show, within_s=within_s)
        seen = " ".join(lines[-3:]) if code else ""
        return Finding(f"`regrow {arguments[0]}` succeeds", code == 0, seen)

    def shell(self, machine: str, script: str, within_s: float = 60) -> str:
        """Raise NotTriedError unless Run Command runs the script with success."""
        (instance,) = self.cluster.own(machine)
        ssm, values = self.cluster.client("ssm"), {"commands": script}
        done = run_command.run(ssm, run_command.SHELL, instance, values, within_s)
        if done["Status"] != "Success":
            raise NotTriedError(run_command.failure_of(machine, done))
        return str(done["StandardOutputContent"])

    def terminate(self, *machines: str) -> None:
        ec2 = self.cluster.client("ec2")
        ec2.terminate_instances(InstanceIds=self.cluster.own(*machines), SkipOsShutdown=True)

    def resize(self, short_name: str, count: int) -> None:
        self.cluster.client("autoscaling").set_desired_capacity(
            AutoScalingGroupName=self.cluster.group(short_name)["AutoScalingGroupName"],
            DesiredCapacity=count,
        )

    def busiest_worker(self) -> str:
        counts = Counter(pod.node for pod in self.witness.pods.values())
        return max(self.cluster.members()[0], key=lambda machine: counts[machine])

    def begin(self, victim: str, what: str) -> Before:
        """Start the timeline, right before the fault."""
        before = before_kill(self.witness, victim)
        self.news.read()
        self.news.about(before)
        self.timeline.begin()
        self.timeline.note(f"{what} {victim}, which runs {len(before.pods)} pods", source="trial")
        return before

    def etcd(self) -> EtcdState | None:
        """Ask the control planes in turn. Return None if none answers."""
        for machine, state in self.cluster.members(CONTROL_PLANES)[0].items():
            if state != "InService":
                continue
            try:
                return read_state(machine, self.shell(machine, state_script()), datetime.now(UTC))
            except (NotTriedError, ClientError, ValueError, LookupError) as error:
                self.timeline.note(f"{machine} does not report: {error}", source="etcd")
        return None

    def judge_whole(self) -> tuple[Finding, ...]:
        """etcd is asked last, because that takes seconds."""
        pods = self.witness.pods.values()
        ready = sum(pod.ready and pod.app == WORKLOAD_APP for pod in pods)
        planes, wanted = self.cluster.members(CONTROL_PLANES)
        spot = self.cluster.members("spot")[0] if self.cluster.has_spot_group else {}
        states = sorted([*planes.values(), *spot.values()])
        found = (
            Finding(
                "the tunnel is open", not self.cluster.tunnel_problem, self.cluster.tunnel_problem
            ),
            *judge_complete(self.state()),
            Finding(
                "all control planes are in service",
                states == ["InService"] * wanted,
                ", ".join(states),
            ),
            Finding("all pods are Ready", ready == REPLICAS, f"{ready} of {REPLICAS}"),
        )
        if not all(one.kept for one in found):
            return found
        etcd = judge_etcd(self.etcd(), wanted=wanted, machines=planes, nodes=self.witness.nodes)
        return (*found, *etcd)
