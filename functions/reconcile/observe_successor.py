"""Read whether a successor will come for a worker, and what it offers."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.disruption.placement import Room
from functions.domain.disruption.successor import (
    LAUNCHED_WITHIN,
    current_nodes,
    is_joining,
    possible_nodes,
)
from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Absent, Facts, ManagedGroups, Unknown, read_or_unknown
from functions.domain.machine.unplaced_pods import Places
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import LAUNCH_PROCESS, Group, Node, Pod
from functions.errors import ConfigurationError, FailureKind, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, has_terminate_hook
from functions.reconcile.plans.successor import needs_successor
from functions.reconcile.ports import Ports

# A launch that has failed longer ago says little about EC2's capacity now.
_FAILED_LAUNCH_COUNTS_FOR = timedelta(minutes=30)
# All calls to Auto Scaling share one rate limit, whose size AWS does not publish. Each drain needs
# such calls too, so further interrupted workers are replaced when they are gone.
_MOST_SUCCESSORS = 50
# EC2 may list an interruption a moment after its event.
_CONFIRMED_WITHIN = timedelta(seconds=15)


def with_spot_successor(facts: Facts, verdict: Verdict, ports: Ports) -> Facts:
    """Add whether Regrow may ask the group to replace an interrupted Spot instance now.

    Only EC2's own answer proves the interruption. Without the hook, the group would terminate the
    instance with its pods.
    """
    group, now = verdict.group, facts.observed_at
    if group is None or not needs_successor(verdict, facts):
        return facts

    is_new = verdict.notice is not None and now - verdict.notice.received_at < _CONFIRMED_WITHIN
    undecided = replace(facts, is_successor_undecided=is_new)

    def read() -> Facts:
        groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else (group,)
        notices = ports.ec2.spot_interruptions(now=now)
        ours = sorted(one.id for each in groups for one in each.members if one.id in notices)
        is_next = facts.instance_id in ours[:_MOST_SUCCESSORS]
        is_final = is_next and notices[facts.instance_id].action == "terminate"
        may_launch = is_final and has_terminate_hook(group, ports)
        found = facts if facts.instance_id in notices else undecided
        return replace(found, may_launch_successor=may_launch, interruptions=len(ours))

    found = read_or_unknown(read)
    if isinstance(found, Unknown):
        ports.log.info("successor_not_launched", machine=facts.instance_id, reason=found.reason)
        return undecided
    return found


def expects_successor(facts: Facts, cluster: ClusterSnapshot, ports: Ports) -> bool:
    """Return whether a worker of the machine's group is joining, or is about to be launched."""
    now, since = facts.observed_at, facts.draining_since
    if facts.membership is None or since is None:
        return False
    group = facts.membership[0]
    if facts.is_successor_undecided:
        return True
    if is_joining(group, facts.instance_id, cluster.instances, cluster.nodes, now):
        return True
    # The Node may have been drained for maintenance long before.
    notice = facts.node.notice if isinstance(facts.node, Node) else None
    if notice and notice.action == "terminate":
        since = max(since, min(notice.received_at, now))
    may_launch = not group.is_complete and LAUNCH_PROCESS not in group.suspended_processes
    if not (may_launch or facts.may_launch_successor) or now - since >= LAUNCHED_WITHIN:
        return False
    error = read_or_unknown(lambda: ports.autoscaling.launch_error(group.name, since=since))
    return not isinstance(error, str)


def may_have_successor(facts: Facts) -> bool:
    """Return whether pods keep waiting in the terminate hook while the cluster cannot be read."""
    if facts.membership is None or not facts.membership[1].terminating:
        return False
    is_spot = facts.notice is not None and facts.notice.cause is Cause.SPOT
    return is_spot or facts.is_replaced_while_serving or not facts.membership[0].is_complete


def with_successors(
    room: Room, places: Places, group: Group, cluster: ClusterSnapshot, ports: Ports, now: datetime
) -> Room:
    """Add the Nodes that may come if Regrow replaces a worker whose pods lack these places."""
    lacking = [lack.pod for lack in places.lacks.values() if not lack.is_bound]
    launches_one = group.in_service <= group.desired
    if not (lacking and launches_one) or LAUNCH_PROCESS in group.suspended_processes:
        return room
    if group.load_balancers and any(pod.host_ports for pod in lacking):
        # The group takes a terminating instance out of its load balancers.
        return room
    launches = read_or_unknown(lambda: ports.launch_templates.launches(group))
    if isinstance(launches, Unknown):
        ports.log.info("launches_unread", group=group.name, reason=launches.reason)
        return room
    current = current_nodes(group, launches, cluster.instances, cluster.nodes, now)
    if not current or _are_held_by_budgets(lacking, ports) or launch_obstacle(group, ports, now):
        return room
    waiting = tuple(pod for pod in ports.kubernetes.pending_pods() if not pod.is_scheduled)
    there = ports.kubernetes.pods_on(current[0].name)
    daemons = tuple(pod for pod in there if pod.is_daemonset or pod.is_static)
    successors = possible_nodes(current, group.zones)
    return replace(room, successors=successors, daemons=daemons, unscheduled=waiting)


def _are_held_by_budgets(pods: Collection[Pod], ports: Ports) -> bool:
    """Return whether a PDB refuses even the first pod of a workload."""
    first = {pod.owner: pod for pod in pods}.values()
    return ports.kubernetes.budget_obstacle(list(first)) is not None


def launch_obstacle(group: Group, ports: Ports, now: datetime) -> str | None:
    """Return why the group is known to be unable to launch. A missing permission is no obstacle."""
    try:
        for image in ports.launch_templates.launches(group).images:
            if isinstance(ports.ec2.image_tags(image), Absent):
                return f"the image {image} of {group.name} is gone"
        error = ports.autoscaling.launch_error(group.name, since=now - _FAILED_LAUNCH_COUNTS_FOR)
    except ConfigurationError as denied:
        ports.log.info("launches_unread", group=group.name, reason=str(denied))
        return None
    except RetryableError as failure:
        if failure.kind is FailureKind.NO_TEMPLATE:
            return f"the launch template of {group.name} is gone"
        raise
    return error and f"the last launch of {group.name} has failed ({error})"
