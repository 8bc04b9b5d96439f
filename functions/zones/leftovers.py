"""Alert about what a zone outage has left in a worker group, if only the operator can undo it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, named
from functions.domain.alerts.messages import AlertAttributes, AlertMessage, Finding
from functions.domain.disruption.zones import Surplus
from functions.domain.machine.restrictions import resume_command
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import REBALANCE_PROCESS, Group, GroupInstance, Role
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.zones.findings import group_command

# A new table needs some time until it knows of an impaired zone.
_UNKNOWN_FOR = timedelta(minutes=5)
# ExitStandby accepts this many instances (Auto Scaling API reference).
_EXITS_A_CALL = 20


def leftover_findings(cluster: ClusterSnapshot, policy: Policy, now: datetime) -> Iterator[Finding]:
    """Yield the alerts. They wait while a zone is impaired, because their advice would not help."""
    if cluster.read_error or cluster.zones.impairment:
        return
    for group in cluster.groups:
        if group.role is not Role.WORKER or not policy.heals(group, cluster.groups):
            continue
        if workers := _unknown_standby(group, cluster, now):
            machines = tuple(one.id for one in workers)
            yield Finding(_standby_unknown(group, workers, cluster), machines, _UNKNOWN_FOR)
        # While other workers return, the group may still shrink.
        if all(swap.group != group.name for swap in cluster.zones.swaps):
            for surplus in cluster.zones.lasting_surpluses([group], now):
                yield Finding(_stays_larger(group, surplus))


def _stays_larger(group: Group, surplus: Surplus) -> AlertMessage:
    command = _terminate_command("--should-decrement-desired-capacity")
    lines = [
        f"{printable(group.name)} has a desired capacity of {group.desired}. It had "
        f"{surplus.desired} before its workers returned from standby. Regrow could not shrink it "
        "for each of them, and does not try again.",
        *(["Among the reasons:", named(surplus.reasons)] if surplus.reasons else ()),
        "If you keep this size, the alert clears after a day. To shrink the group, choose a worker "
        f"whose pods can move, and run: {command}",
    ]
    key, about = f"zone-group-larger#{group.name}", AlertAttributes(group=group.name)
    subject = f"{group.name} stays larger after a zone outage"
    return AlertMessage(key, subject, "\n".join(lines), DAY, about)


def _unknown_standby(group: Group, cluster: ClusterSnapshot, now: datetime) -> list[GroupInstance]:
    """Return the workers whose standby may be Regrow's, although the table does not say so.

    The sweep records each healthy machine that is in service. So the standby of a worker without
    a record is older than the table. A person's cordon shows that the standby is theirs.
    """
    return [
        one
        for one in (group.members if group.survives_zones else ())
        if one.in_standby and one.id not in cluster.records and one.id not in cluster.zones.standby
        if (node := cluster.nodes.get(one.id)) and not node.was_cordoned_by_others_before(now)
    ]


def _standby_unknown(
    group: Group, workers: list[GroupInstance], cluster: ClusterSnapshot
) -> AlertMessage:
    ready = [one for one in workers if cluster.nodes[one.id].ready]
    lines = [
        f"These workers of {printable(group.name)} were in standby before Regrow's table was "
        f"created:\n{named([one.id for one in workers])}",
        "Regrow may have put them there during a zone outage. It leaves them alone, because the "
        "standby may be yours. If it is, cordon their Nodes to clear this alert.",
    ]
    if ready:
        lines += _return_steps(group, ready)
    if len(ready) < len(workers):
        command = _terminate_command("--no-should-decrement-desired-capacity")
        lines.append(f"To terminate one that stays NotReady, run: {command}")
    if REBALANCE_PROCESS in group.suspended_processes:
        command = resume_command(group, REBALANCE_PROCESS)
        lines.append(f"At the end, unless you have suspended AZRebalance yourself, run: {command}")
    key, about = f"zone-standby-unknown#{group.name}", AlertAttributes(group=group.name)
    subject = f"Workers of {group.name} stay in standby"
    return AlertMessage(key, subject, "\n".join(lines), DAY, about)


def _return_steps(group: Group, workers: list[GroupInstance]) -> Iterator[str]:
    size = group.desired + sum(one.weight for one in workers)
    if size > group.max_size:
        command = group_command(group, "update-auto-scaling-group", "--max-size", str(size))
        yield f"To make room for them, run: {command}"
    for first in range(0, len(workers), _EXITS_A_CALL):
        machines = (one.id for one in workers[first : first + _EXITS_A_CALL])
        command = group_command(group, "exit-standby", "--instance-ids", *machines)
        yield f"To return Ready workers to service, run: {command}"
    command = group_command(group, "set-desired-capacity", "--desired-capacity", str(group.desired))
    yield f"That raises the desired capacity. Once they are in service, run: {command}"


def _terminate_command(capacity_option: str) -> str:
    call = ("aws", "autoscaling", "terminate-instance-in-auto-scaling-group")
    return command_line(*call, capacity_option, "--instance-id", "INSTANCE")
