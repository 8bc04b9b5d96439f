"""The drill `evidence`: two workers are replaced, and the operator asks why on the next morning."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from kubernetes import client, config

from lab.cloud.access import trail
from lab.cluster import Cluster
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import first_in_service
from lab.drills.helpers.host_faults import host_dies
from lab.drills.helpers.terminal import REGROW, follow
from lab.drills.workers.node_condition import CONDITION, REASON, report_condition
from lab.drills.workers.unhealthy import SOON, forget_tries, policy
from lab.paths import CHECKOUT
from regrow.checks.findings import Finding, before_kill

_LINE = "NVRM: Xid (PCI:0000:00:1e): 79, GPU has fallen off the bus."
_EVENT = "GpuFellOffTheBus"
_TOKEN = "abcdef.0123456789abcdef"  # noqa: S105
_HOSTILE = "<script>alert(1)</script> \x1b[2J <!channel>"
_TAGS = {**SOON, f"condition:{CONDITION}:{REASON}": "after=0 replace"}
PAGE = CHECKOUT / "build/drills/evidence-incident.html"


def fail_two_workers(drill: DrillContext) -> DrillResult:
    cluster = drill.cluster
    members, _ = cluster.members()
    faulty = first_in_service(members)
    dead = first_in_service({one: state for one, state in members.items() if one != faulty})
    forget_tries(cluster)
    _create_event(cluster, faulty)
    with policy(cluster, _TAGS):
        drill.timeline.begin()
        lines = shlex.join([f"joining with {_TOKEN}", _HOSTILE, _LINE])
        cluster.world.shell(faulty, f"printf '%s\\n' {lines} >> /var/log/kernel.log")
        findings = _await_replacement(
            drill, faulty, lambda: report_condition(drill, faulty, "True", REASON)
        )
        findings += _await_replacement(drill, dead, lambda: host_dies(cluster, dead))
    findings += _judge_shown(drill, faulty)
    (first, *_), (second, *_, death) = (_evidence(drill, one) for one in (faulty, dead))
    reason = "".join(death["parts"].get("state_reason", ()))
    delay_s, dead_delay_s = (_until_replaced_s(cluster, one) for one in (first, second))
    findings += (
        Finding("EC2's reason is saved after the death", "UserInitiated" in reason, reason),
        Finding("the evidence delays a repair by 5 s at most", delay_s <= 5, f"{delay_s:.1f} s"),
        Finding(
            "the dead host gets no command, and its console is read beside its last probe",
            not second["journals"] and "console" in second["parts"] and dead_delay_s <= 5,
            f"{dead_delay_s:.1f} s with the probe; not read: {second['unread']}",
        ),
    )
    figures: dict[str, float | None] = {"delay_s": delay_s, "dead_host_delay_s": dead_delay_s}
    return DrillResult(faulty, findings, figures)


def _create_event(cluster: Cluster, node: str) -> None:
    """The kubelet's own Events may be missing: it drops them after a burst, and they expire."""
    event = client.CoreV1Event(
        metadata=client.V1ObjectMeta(generate_name=f"{node}-"),
        involved_object=client.V1ObjectReference(kind="Node", name=node),
        type="Warning",
        reason=_EVENT,
        message="the drill reports a fault",
        last_timestamp=datetime.now(UTC),
    )
    api = config.new_client_from_config(str(cluster.kubeconfig))
    client.CoreV1Api(api).create_namespaced_event("default", event)


def _await_replacement(
    drill: DrillContext, machine: str, cause_fault: Callable[[], None]
) -> tuple[Finding, ...]:
    before = before_kill(drill.witness, machine)
    drill.news.about(before)
    cause_fault()
    return drill.until(lambda: drill.judge_healed(before), within_s=drill.healed_within_s)


def _judge_shown(drill: DrillContext, machine: str) -> tuple[Finding, ...]:
    cluster = drill.cluster
    text = _regrow(cluster, "history", machine, "--evidence", "--html", str(PAGE))
    page = PAGE.read_text()
    alerts = [one.text for one in drill.alerts.heard(machine) if one.name == "replacing"]
    ssm = cluster.client("ssm")
    outputs = [
        ssm.get_command_invocation(CommandId=one["CommandId"], InstanceId=machine)
        for one in ssm.list_commands(InstanceId=machine)["Commands"]
    ]
    logs = [file.read_text() for file in (cluster.world.place.log / "functions").rglob("*.log")]
    elsewhere = {
        "Run Command's output": str(outputs),
        "the table": str(cluster.query(f"history#{machine}#evidence")),
        "the functions' logs": "".join(logs),
        "the alert": "".join(alerts),
    }
    bucket, _, key = _evidence(drill, machine)[0]["journals"][len("s3://") :].partition("/")
    stored = cluster.client("s3").get_object(Bucket=bucket, Key=key)["Body"].read().decode()
    is_text = "\x1b" not in text + page and "<script" not in page and "&lt;script" in page
    return (
        Finding("the command and the page show the line", _LINE in text and _LINE in page, _LINE),
        Finding(
            "the alert names the cause", any("GPU's Xid" in one for one in alerts), f"{alerts}"
        ),
        Finding("the Node's events are there", _EVENT in text, _EVENT),
        Finding("the machine has removed a token", "joining with [removed]" in stored, _TOKEN),
        Finding("its text stays text", is_text, ascii(_HOSTILE)),
        *(
            Finding(f"no journal is in {place}", bool(seen) and _LINE not in seen, f"{len(seen)}")
            for place, seen in elsewhere.items()
        ),
    )


def _regrow(cluster: Cluster, *arguments: str) -> str:
    return follow([*REGROW, *arguments, "--cluster", cluster.name], cluster.environment)[1]


def _evidence(drill: DrillContext, machine: str) -> list[Any]:
    """Leave out what an earlier drill in this cluster has caused."""
    answer = json.loads(_regrow(drill.cluster, "history", machine, "--evidence", "-o", "json"))
    began_at = drill.timeline.began_at
    dated = ((datetime.fromisoformat(one["at"]), one) for one in answer["evidence"])
    return [one for at, one in dated if began_at and at >= began_at]


def _until_replaced_s(cluster: Cluster, evidence: dict[str, Any]) -> float:
    """Evidence has the time at which the step of its repair began."""
    began = datetime.fromisoformat(evidence["at"])
    *lines, _ = (cluster.world.place.log / "trail.log").read_text().split("\n")
    orders = trail.read(line for line in lines if "TerminateInstanceInAutoScalingGroup" in line)
    delays_s = [(datetime.fromisoformat(one.at) - began).total_seconds() for one in orders]
    return min(one for one in delays_s if one > 0)
