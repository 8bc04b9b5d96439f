"""The drill `by-hand`: a created cluster is restored twice, with the run-book's commands alone."""

from __future__ import annotations

from dataclasses import replace

from lab.cluster import wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import ControlPlanes, control_planes
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.helpers.runbook import Operator, blocks
from lab.drills.helpers.target_groups import api_targets
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept

_PAUSE = ("pause", "--for", "4h", "--reason", "restoring etcd", "--yes")
_KEY = "etcd/by-hand.db"


def restore_by_hand(drill: DrillContext) -> DrillResult:
    operator = Operator(drill.cluster, drill.show)
    with control_planes(drill, check_every_s=3.0, keeps_writes=True) as planes:
        drill.timeline.begin()
        findings = [
            _ask_the_agents(operator),
            *_on_a_survivor(operator, planes),
            *_without_a_survivor(operator, planes),
        ]
    return DrillResult(drill.cluster.control_plane_group, tuple(findings))


def _ask_the_agents(operator: Operator) -> Finding:
    cluster = operator.cluster
    (ask,) = blocks("Nobody answers for etcd", CLUSTER=cluster.name)
    shown = operator.on_computer(ask).splitlines()
    online = [f"{machine}\tOnline" for machine in cluster.world.control_planes()]
    promise = "the run-book's command shows each control plane's SSM Agent"
    return Finding(promise, sorted(shown) == sorted(online), ", ".join(shown))


def _on_a_survivor(operator: Operator, planes: ControlPlanes) -> list[Finding]:
    victims = planes.followers()[:2]
    (survivor,) = set(operator.cluster.world.control_planes()) - set(victims)
    wait_for("some confirmed writes", lambda: len(planes.writer.confirmed()) >= 10)
    written = planes.writer.confirmed()
    paused = regrow(planes.drill, *_PAUSE)
    planes.kill(victims)
    wait_for("the loss of the quorum", lambda: planes.etcd.last is None)
    operator.on_machine(survivor, "".join(blocks("Restore by hand")[:2]))
    whole = _resume(planes, "from a survivor")
    kept = judge_kept("the survivor's writes exist", written, planes.writer.found())
    return [paused, *whole, kept]


def _without_a_survivor(operator: Operator, planes: ControlPlanes) -> list[Finding]:
    cluster = operator.cluster
    lost = cluster.world.control_planes()
    copy = operator.on_machine(lost[0], blocks("Keep your own copy of the authorities")[0])
    written = planes.writer.confirmed()
    operator.on_machine(
        lost[0], blocks("No snapshot could be taken", BUCKET=operator.cluster.snapshot_bucket())[0]
    )
    paused = regrow(planes.drill, *_PAUSE)
    planes.kill(lost)

    def waiting() -> list[str]:
        members, _ = cluster.members(cluster.control_plane_group)
        return sorted(one for one, state in members.items() if state == "Pending:Wait")

    wait_for("a replacement", lambda: bool(waiting()))
    machine = waiting()[0]
    wait_for("its boot", lambda: cluster.world.place.machine(machine).pid.exists())
    cluster.world.shell(machine, "until pgrep -f '[b]oot.py'; do sleep 1; done")
    (described,) = instances(cluster, [machine])
    prepare, start = blocks(
        "No control plane is left",
        CLUSTER=cluster.name,
        INSTANCE=machine,
        ARN=api_targets(cluster).arn,
        ADDRESS=described["PrivateIpAddress"],
    )
    operator.on_computer(prepare)
    operator.download(_KEY, machine, "/root/etcd.db")
    operator.on_machine(machine, start, pasted=copy)
    whole = _resume(planes, "from a snapshot")
    kept = judge_kept("the snapshot's writes exist", written, planes.writer.found())
    return [paused, *whole, kept]


def _resume(planes: ControlPlanes, scene: str) -> list[Finding]:
    drill = planes.drill
    resumed = regrow(drill, "resume", "--yes")
    whole = drill.until(planes.judge_whole, within_s=2 * drill.healed_within_s, every_s=2.0)
    return [replace(one, promise=f"{scene}: {one.promise}") for one in (resumed, *whole)]
