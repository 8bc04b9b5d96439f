"""Find the problems of etcd and the API servers that cause alerts. Pure.

The pass over all control planes sends the findings, and `regrow status` shows them.
"""

from __future__ import annotations

from datetime import timedelta

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import FAILING_FOR, MUST_LAST, Finding
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd, EtcdMember, StoredSnapshot
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import InstanceState
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.settings import Settings

# A busy control plane may answer late once.
_QUORUM_LOST_FOR = timedelta(seconds=10)


def answering_voters(etcd: Etcd) -> str:
    """Return a count with names, such as `1 of 3 voters answer (i-0…)`."""
    answering = [voter.name or voter.id for voter in etcd.voters if voter.responds]
    return f"{len(answering)} of {len(etcd.voters)} voters answer ({', '.join(answering)})"


def quorum_lost(
    etcd: Etcd, newest: StoredSnapshot | Unknown | None, settings: Settings, outlook: str = ""
) -> Finding:
    silent = "; ".join(str(voter) for voter in etcd.voters if not voter.responds)
    bucket = f"s3://{settings.snapshot_bucket}"
    snapshot = f"Snapshots are in {bucket}."
    if isinstance(newest, StoredSnapshot):
        snapshot = f"The newest snapshot is {bucket}/{newest.key} of {newest.at:%F %T} UTC."
    facts = (
        f"Only {answering_voters(etcd)}. These do not answer: {silent}. Kubernetes accepts no "
        f"changes. Do not terminate a control plane that may still have etcd's data. {snapshot}"
    )
    if not quorum.is_lost(etcd):
        facts = "A restore that did not finish has left etcd without an API server."
    message = alert_texts.etcd_quorum_lost(settings.cluster, f"{facts} {outlook}".rstrip())
    return Finding(message, must_last=_QUORUM_LOST_FOR)


def status_unknown(state: ControlPlaneState, cluster_name: str) -> Finding:
    unread = isinstance(state.etcd, Unknown)
    reason = str(state.unknown_reason)
    return Finding(alert_texts.etcd_status_unknown(cluster_name, reason, unread=unread))


def not_serving(cluster: ClusterSnapshot, state: ControlPlaneState, name: str) -> Finding | None:
    """Return the running control planes that do not serve etcd or the API.

    Only the first kind of problem counts. The order is: an unhealthy etcd member, a machine without
    a member, a machine without API requests.
    """
    running = [
        instance.id
        for instance in cluster.instances.values()
        if instance.state is InstanceState.RUNNING
    ]
    # The alert about an impaired zone names its control planes.
    away = {machine for machine in running if cluster.is_in_impaired_zone(machine)}
    silent = [one for at, one in state.member_by_instance.items() if at in away and not one.alarms]
    if members := tuple(one for one in state.unhealthy_members(running) if one not in silent):
        return _unhealthy_members(members, state, name)
    nodes = {machine: cluster.nodes[machine] for machine in running if machine in cluster.nodes}
    staying = [machine for machine, node in nodes.items() if not node.has_regrow_marks]
    staying = [machine for machine in staying if machine not in away]
    if machines := state.instances_without_member(staying):
        return Finding(alert_texts.etcd_member_missing(machines), machines, MUST_LAST)
    ready = [machine for machine in staying if nodes[machine].ready]
    if machines := state.unhealthy_targets(ready):
        arns = {group.api_target_group for group in cluster.groups if group.api_target_group}
        message = alert_texts.api_server_unreachable(machines, sorted(arns))
        # An API server that only restarts is healthy again within minutes.
        return Finding(message, machines, FAILING_FOR)
    return None


def _unhealthy_members(
    unhealthy: tuple[EtcdMember, ...], state: ControlPlaneState, cluster_name: str
) -> Finding:
    """The alert is urgent if a member has an alarm, or if no further voter may fail."""
    voters = state.etcd.voters if isinstance(state.etcd, Etcd) else ()
    answering = sum(voter.responds for voter in voters)
    # Fewer than a quorum may answer without a loss of it; see `quorum.is_lost`.
    spare = max(0, answering - quorum.quorum_size(len(voters)))
    may_fail = f"{spare} more may fail" if spare else "none may fail"
    alarms = sorted({alarm for member in unhealthy for alarm in member.alarms})
    ids = [member.id for member in unhealthy]
    message = alert_texts.etcd_unhealthy(
        cluster_name,
        "; ".join(_problem_of(member, state) for member in unhealthy),
        "+".join([*ids, *alarms]),
        f"{answering} of {len(voters)} voters answer: {may_fail}",
        urgent=bool(alarms) or not spare,
        full="NOSPACE" in alarms,
    )
    machines = [machine for machine, member in state.member_by_instance.items() if member.id in ids]
    return Finding(message, tuple(machines), MUST_LAST)


def _problem_of(member: EtcdMember, state: ControlPlaneState) -> str:
    if member.alarms:
        return f"{member} has raised {', '.join(member.alarms)}"
    link = next((link for link in state.known_links if link.member.id == member.id), None)
    if link is None:
        return f"{member} does not answer, and its machine is not known"
    reason = "its instance is running" if link.instance else link.reason
    if link.instance and not state.removes_members:
        reason = f"it belongs to {link.instance}. Regrow removes no member here"
    return f"{member} does not answer, and {reason}"
