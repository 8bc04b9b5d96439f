"""Drills in which the join script of protected control planes has an expired token at first."""

from __future__ import annotations

import re
import time
from collections.abc import Collection

from lab import plain, plain_group
from lab.drills.existing_clusters.own_cluster import SIZE, OwnCluster
from lab.drills.helpers.etcd_witness import judge_voters
from lab.drills.helpers.target_groups import Targets
from lab.paths import WorldError
from lab.plain_group import GROUP
from regrow.checks.findings import Finding
from regrow.checks.writer import LONGEST_GAP_S, judge_gap

_EXPIRED = "oldone.0123456789abcdef"
"""The cluster does not know this token, because Kubernetes deletes one that has expired."""
_LEFT_ALONE_S = 45.0
_ADVICE = re.compile(rf"aws autoscaling update-auto-scaling-group .*{GROUP}.* --desired-capacity 2")


def renew_the_only_one(cluster: OwnCluster) -> None:
    drill = cluster.drill
    (old,) = _heal_with_expired_token(cluster, 1)
    with cluster.without_denials(), cluster.keeping_writes("the renewal"):
        _expect_advice(cluster, "renew", GROUP)
        _expect_advice(cluster, "replace", old)
        _resize(cluster, 2)
        stranded = _await_new_machine(cluster, [old])
        drill.timeline.note(drill.regrow("renew", GROUP, "--yes", may_fail=True))
        _expect_in_service(cluster, [old])
        drill.regrow("renew", "--stop", "--yes")
        _correct_the_token(cluster, stranded)
        cluster.await_whole(2)
        drill.regrow("renew", GROUP, "--yes")
        _await_replacement(cluster, [old], 2)
        _resize(cluster, 1)
        cluster.await_whole(1)


def refresh_three(cluster: OwnCluster) -> None:
    aws = cluster.drill.cluster
    old = _heal_with_expired_token(cluster, SIZE)
    alerts = cluster.subscribe()
    targets = Targets(aws.client("elbv2"), aws.group(GROUP)["TargetGroupARNs"][0])
    serving: list[int] = []
    cluster.etcd.react = lambda _: serving.append([*targets.states().values()].count("healthy"))

    def suspended() -> list[str]:
        return [process["ProcessName"] for process in aws.group(GROUP)["SuspendedProcesses"]]

    # A successor may join while the old machine still waits for its requests to end.
    with cluster.without_denials(), cluster.keeping_writes("the refresh", SIZE + 1) as writer:
        aws.client("autoscaling").start_instance_refresh(
            AutoScalingGroupName=GROUP, Preferences={"InstanceWarmup": 0}
        )
        stranded = _await_new_machine(cluster, old)
        processes = suspended()
        promise = "Regrow has suspended the refresh"
        cluster.judge(Finding(promise, processes == ["InstanceRefresh"], str(processes)))
        _expect_in_service(cluster, _in_service(cluster) - {stranded})
        cluster.wait("an alert says so", lambda: bool(alerts.heard(name="refresh-suspended")))
        _correct_the_token(cluster, stranded)
        _await_replacement(cluster, old, SIZE)
        cluster.wait("no process is suspended any more", lambda: not suspended())
    fewest = min(serving)
    cluster.judge(judge_voters(cluster.etcd.states, least=2))
    cluster.judge(Finding("2 or more always served the API", fewest >= 2, f"{fewest} at least"))
    cluster.judge(judge_gap(writer.results(), LONGEST_GAP_S))


def save_the_last_voter(cluster: OwnCluster) -> None:
    """Follow the run-book's section "A needed control plane ends with its hook"."""
    drill = cluster.drill
    (old,) = _heal_with_expired_token(cluster, 1)
    alerts = cluster.subscribe()
    with cluster.without_denials(), cluster.keeping_writes("the rescue"):
        drill.regrow("pause", "--for", "4h", "--reason", "a drill", "--yes")
        cluster.terminate_by_group(old)
        cluster.wait(
            "an alert names it", lambda: bool(alerts.heard(old, name="control-plane-ends"))
        )
        drill.regrow("resume", "--yes")
        stranded = _await_new_machine(cluster, [old])
        plain_group.change_script(drill.cluster, _EXPIRED, plain.TOKEN)
        drill.timeline.note(drill.regrow("replace", stranded, "--yes"))
        _await_replacement(cluster, [old], 1)
    cluster.await_whole(1, after_alert=True)


def _heal_with_expired_token(cluster: OwnCluster, size: int) -> list[str]:
    cluster.heal(size)
    plain_group.change_script(cluster.drill.cluster, plain.TOKEN, _EXPIRED)
    return cluster.machines()


def _correct_the_token(cluster: OwnCluster, stranded: str) -> None:
    plain_group.change_script(cluster.drill.cluster, _EXPIRED, plain.TOKEN)
    cluster.drill.timeline.note("the script has a valid token")
    cluster.terminate_by_group(stranded)


def _expect_advice(cluster: OwnCluster, *command: str) -> None:
    try:
        cluster.drill.regrow(*command, "--yes")
    except WorldError as refusal:
        promise = f"`regrow {command[0]}` refuses, and advises a second control plane"
        cluster.judge(Finding(promise, bool(_ADVICE.search(str(refusal))), str(refusal)))
    else:
        raise WorldError(f"`regrow {command[0]}` has accepted to end the only control plane")


def _resize(cluster: OwnCluster, size: int) -> None:
    cluster.drill.cluster.client("autoscaling").update_auto_scaling_group(
        AutoScalingGroupName=GROUP, DesiredCapacity=size
    )


def _in_service(cluster: OwnCluster) -> set[str]:
    members, _ = cluster.drill.cluster.members(GROUP)
    return {machine for machine, state in members.items() if state == "InService"}


def _await_new_machine(cluster: OwnCluster, old: Collection[str]) -> str:
    cluster.wait("a new machine is in service", lambda: bool(_in_service(cluster) - {*old}))
    return min(_in_service(cluster) - {*old})


def _expect_in_service(cluster: OwnCluster, voters: Collection[str]) -> None:
    """A machine that is terminating already may keep its member meanwhile."""
    before = {member.id for member in cluster.state().members}
    time.sleep(_LEFT_ALONE_S)
    staying = _in_service(cluster).intersection(voters)
    members = {member.id for member in cluster.state().members}
    promise = "the new machine does not join, and no further voter leaves meanwhile"
    kept = members <= before and len(members) >= len(staying) == len(voters)
    cluster.judge(Finding(promise, kept, f"{len(staying)} of {len(members)} members in service"))


def _await_replacement(cluster: OwnCluster, old: Collection[str], size: int) -> None:
    cluster.wait(
        "all old control planes are replaced",
        lambda: {*old}.isdisjoint(cluster.machines()) and cluster.is_whole(size),
        within_s=300 * len(old),
    )
