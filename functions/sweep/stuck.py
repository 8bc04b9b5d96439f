"""Find machines that are stuck, because no further pass can end their wait. Pure.

The sweep sends an alert about these machines:

- Their case has been open for STUCK_AFTER.
- EC2 has been stopping or terminating them for that long.
- They were launched that long ago and are in service, but never had a Node.
- They have been drained in their launch hook for that long, because a renewal withdraws them.
- Their group retains them after the terminate hook has timed out.
- They are in a lifecycle state or a lifecycle hook that Regrow does not act on.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta

from functions.domain.machine.assess import Verdict, VerdictKind, missing_readiness
from functions.domain.machine.facts import Absent, Case, Facts, Phase
from functions.domain.machine.node_matching import may_hide
from functions.domain.objects.printable import quoted
from functions.domain.objects.resources import (
    LAUNCH_PROCESS,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Node,
)
from functions.reconcile.cluster_snapshot import SHUTTING_DOWN, ClusterSnapshot, sighting

STUCK_AFTER = timedelta(hours=1)


@dataclass(frozen=True)
class Stuck:
    """Machines of one group that wait for the same thing.

    For a machine without a group, `group` is its instance id. `reason` is None if only the history
    of the machines has it.
    """

    group: str
    description: str
    machines: tuple[InstanceId, ...]
    reason: str | None

    @property
    def key(self) -> str:
        """Return the key of its alert."""
        return f"stuck#{self.group}#{self.description}"


def find_stuck(
    assessed: Iterable[tuple[Facts, Verdict]],
    ready: Mapping[InstanceId, bool],
    cluster: ClusterSnapshot,
) -> tuple[Stuck, ...]:
    """Return one entry for each group and cause.

    Hundreds of machines may wait for the same thing, and the operator gets one alert for each
    entry. `ready` says whether the Node of an instance is Ready.
    """
    machines: defaultdict[tuple[str, str], list[InstanceId]] = defaultdict(list)
    first_reason: dict[tuple[str, str], str | None] = {}
    for facts, verdict in assessed:
        group = verdict.group.name if verdict.group else facts.instance_id
        for description, reason in _long_waits(facts, verdict, ready, cluster):
            machines[group, description].append(facts.instance_id)
            first_reason.setdefault((group, description), reason)
    stuck: list[Stuck] = []
    for (group, description), waiting in sorted(machines.items()):
        reason = first_reason[group, description]
        stuck.append(Stuck(group, description, tuple(waiting), reason))
    return tuple(stuck)


def _long_waits(
    facts: Facts,
    verdict: Verdict,
    ready: Mapping[InstanceId, bool],
    cluster: ClusterSnapshot,
) -> Iterator[tuple[str, str | None]]:
    """Yield a description of each long wait, and its reason if that is known.

    One alert names all machines that share a description. So it is in the plural, such as "are dead
    and not replaced".
    """
    if facts.case and facts.observed_at - facts.case.opened_at >= STUCK_AFTER:
        yield from _wait_of_case(facts.case, facts, verdict, ready)
    drain_began = facts.draining_since or facts.observed_at
    drained_for = facts.observed_at - drain_began
    seen_since = cluster.first_seen.get(
        sighting(facts.instance_id, SHUTTING_DOWN), facts.observed_at
    )
    stopping_for = max(facts.observed_at - seen_since, min(_silent_for(facts), drained_for))
    if facts.is_stopping and stopping_for >= STUCK_AFTER:
        yield "have been shutting down for an hour", _by_force(facts)
    member = verdict.member
    if member and member.pending and drained_for >= STUCK_AFTER:
        yield (
            "are withdrawn by their renewal, but not drained after an hour",
            "a PDB, an annotation or a local volume keeps them. Regrow puts them into service if "
            "their group has room. Otherwise it terminates them after ten more minutes, with "
            "snapshots of their local volumes.\n"
            f"To see what keeps {facts.instance_id}, run: regrow explain {facts.instance_id}",
        )
    if member and member.retained:
        yield (
            "are retained after their terminate hook timed out",
            "only you may terminate them. Read first: regrow runbook etcd",
        )
    if _never_joined(facts, verdict):
        yield _without_node(facts, cluster)
    if verdict.kind is not VerdictKind.UNDECIDED or member is None:
        return
    is_managed = verdict.retry_may_help or verdict.has_conflicting_data or verdict.is_control_plane
    if not member.handled:
        yield "are in a lifecycle state that Regrow does not act on", verdict.reason
    elif member.waits_in_any_hook and not is_managed and not verdict.has_refused_profile:
        yield "wait in a lifecycle hook, and Regrow does not manage them", verdict.reason


def _without_node(facts: Facts, cluster: ClusterSnapshot) -> tuple[str, str]:
    for node in cluster.unreadable_nodes:
        if isinstance(facts.instance, Instance) and may_hide(node, facts.instance):
            return (
                "have a Node whose providerID Regrow cannot read",
                f"the Node {node.name} has {quoted(node.provider_id)} instead of "
                "aws:///ZONE/INSTANCE_ID, so Regrow cannot drain or repair its machine",
            )
    if reason := cluster.possible_node(facts.instance_id):
        return "may have a Node that lists only a secondary address", reason
    return (
        "are in service, but never joined the cluster",
        "Auto Scaling calls them healthy, so you have to replace them",
    )


def _by_force(facts: Facts) -> str:
    """Return the advice on how to force the end of an instance that EC2 does not end."""
    is_being_stopped = (
        isinstance(facts.instance, Instance) and facts.instance.state is InstanceState.STOPPING
    )
    command = "stop-instances" if is_being_stopped else "terminate-instances"
    return (
        "their pods and volumes cannot move until the instances are terminated or stopped.\n"
        f"To force the end of {facts.instance_id}, run: "
        f"aws ec2 {command} --force --instance-ids {facts.instance_id}"
    )


def _wait_of_case(
    case: Case, facts: Facts, verdict: Verdict, ready: Mapping[InstanceId, bool]
) -> Iterator[tuple[str, str | None]]:
    """Yield why the old case of a machine is still open.

    Either its clean-up is not finished, or its group has not replaced it. A Node that is left after
    the replacement counts as an unfinished clean-up.
    """
    group = verdict.group
    is_replaced = (
        verdict.terminated and group is not None and missing_readiness(group, ready) is None
    )
    node_stays = is_replaced and isinstance(facts.node, Node)
    if case.phase is Phase.CLEANING or node_stays:
        yield "are dead, and their clean-up is not finished", None
        return
    # Stopped machines without a group are left out, because their owners may start them again.
    may_start_again = facts.is_user_provisioned and facts.stopped
    if verdict.kind is VerdictKind.DEAD and not may_start_again:
        reason = _incomplete_reason(group, ready) if group else None
        yield "are dead and not replaced", reason


def _silent_for(facts: Facts) -> timedelta:
    """Return for how long the Node's condition Ready has been Unknown, zero if it is not.

    The controller manager dates that status. The others have the time of the machine's clock.
    """
    readiness = facts.node.readiness if isinstance(facts.node, Node) else None
    if readiness is None or readiness.since is None or readiness.status != "Unknown":
        return timedelta(0)
    return facts.observed_at - readiness.since


def _incomplete_reason(group: Group, ready: Mapping[InstanceId, bool]) -> str | None:
    """Return why the group is not complete, and add if its launches are suspended."""
    missing = missing_readiness(group, ready)
    if missing and LAUNCH_PROCESS in group.suspended_processes:
        return f"{missing}; its process {LAUNCH_PROCESS} is suspended"
    return missing


def _never_joined(facts: Facts, verdict: Verdict) -> bool:
    """Return whether a machine in service has never had a Node.

    A machine that had a Node before is unhealthy instead, and Regrow repairs it.
    """
    if verdict.kind is not VerdictKind.HEALTHY or not isinstance(facts.instance, Instance):
        return False
    is_in_service = verdict.member is not None and verdict.member.in_service
    may_have_joined = not isinstance(facts.node, Absent) or facts.record or facts.case
    age = facts.observed_at - facts.instance.launched_at
    return is_in_service and not may_have_joined and age >= STUCK_AFTER
