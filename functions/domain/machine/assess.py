"""Decide the verdict about a machine from its facts. Pure: the same facts give the same verdict.

These are the rules. Their sources are the EC2 user guide, "Instance lifecycle", and Kubernetes,
"Non-graceful node shutdown".

- **A read has failed:** undecided. Regrow does nothing.
- **EC2: terminated or stopped:** dead. The operating system has ended, so it cannot write any more.
- **EC2: shutting-down or stopping:** leaving, because the operating system may still run.
- **EC2 does not know the instance:** dead, but only with more proof. EC2 forgets a terminated
  instance after about an hour. A wrong region or account looks the same. So Regrow's own record
  must be old enough, and EC2 must know other machines of the cluster. Auto Scaling must not list
  the instance, except in a lifecycle hook.
- **EC2: pending or running:** one of these:
  - joining, until the machine is in service and has finished joining
  - leaving, if Auto Scaling takes it out of service or AWS has announced an interruption
  - unhealthy, if its kubelet is silent or cannot run pods; `health.py` has the exact rules
  - healthy otherwise
- **Auto Scaling: standby, detaching or in a warm pool:** standby. The operator wants the machine
  out of service, whether it runs or is stopped.

A machine with the cluster's tags but without a group counts as in service. It joins only after
`regrow admit`.

A new machine whose instance profile is refused stays undecided. So it gets no token, no turn and no
deadline, and it can still join after the operator has allowed its profile.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum

from functions.domain.machine.facts import (
    Absent,
    Facts,
    ManagedGroups,
    StoredState,
    Unknown,
)
from functions.domain.machine.health import find_problem
from functions.domain.machine.interruptions import cordon_blocker
from functions.domain.machine.node_matching import serves_at_secondary, writes
from functions.domain.objects.durations import duration_text
from functions.domain.objects.join_records import Invitation
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    ROLE_TAG,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Role,
    Transition,
    instance_id,
    instance_of_provider_id,
)
from functions.domain.policy.instance_profiles import AllowedProfiles, may_still_appear
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import HealthProblem

# EC2 may not know a new instance for a while, because it is eventually consistent.
MIN_RECORD_AGE = timedelta(minutes=10)
# An instance that no launch hook has held may be without a Node for this long. Later, Regrow does
# not end its launch, because it may be older than Regrow's installation.
NEW_INSTANCE_PERIOD = timedelta(minutes=10)
# After the operator's admission has expired, the machine still counts as joining for this long.
# So a pass can report that it did not join in time.
INVITATION_GRACE = timedelta(minutes=10)
_ENDED = frozenset({InstanceState.TERMINATED, InstanceState.STOPPED})
_ANY_PROFILE = AllowedProfiles(enforced=frozenset())


class VerdictKind(Enum):
    """The state in which Regrow finds a machine. The module's docstring has the rules."""

    DEAD = "dead"
    LEAVING = "leaving"
    JOINING = "joining"
    STANDBY = "standby"
    UNHEALTHY = "unhealthy"
    HEALTHY = "healthy"
    UNMANAGED = "unmanaged"
    UNDECIDED = "undecided"


@dataclass(frozen=True)
class Verdict:
    """The verdict about a machine, with its reason.

    - `group`, `member`: the machine's group and its entry there, if they are known.
    - `terminated`: the instance can never start again.
    - `retry_may_help`: another pass may learn more.
    - `has_conflicting_data`: the facts contradict each other.
    - `notice`: the notice of AWS because of which a machine leaves.
    - `is_control_plane`: this pass leaves the machine to the pass over all control planes.
    - `problem`: the problem of an unhealthy machine.
    - `has_refused_profile`: it is undecided because of its instance profile.
    - `unread`: it is undecided because this fact could not be read.
    """

    kind: VerdictKind
    reason: str
    group: Group | None = None
    member: GroupInstance | None = None
    terminated: bool = False
    retry_may_help: bool = False
    has_conflicting_data: bool = False
    notice: Notice | None = None
    is_control_plane: bool = False
    problem: HealthProblem | None = None
    has_refused_profile: bool = False
    unread: Unknown | None = field(default=None, compare=False)

    def waits_in_hook(self, transition: Transition) -> bool:
        """Return whether a hook of this transition holds the machine."""
        return self.member is not None and self.member.waits_in_hook(transition)

    @property
    def comes_back(self) -> bool:
        """Return whether the machine leaves only for maintenance and returns with its disk."""
        if self.member and self.member.terminating:
            return False
        return self.notice is not None and self.notice.runs_on


def assess(
    facts: Facts,
    queue: Role = Role.WORKER,
    mode: Mode = Mode.HEAL,
    *,
    profiles: AllowedProfiles = _ANY_PROFILE,
) -> Verdict:
    """Return the verdict about one machine. The module's docstring has the rules.

    `queue` is the role whose queue ordered the pass. Only the pass over all control planes decides
    about a control plane. `mode` tells whether Regrow only observes the machine's group.

    The instance's state counts only after these checks, in this order:

    1. Auto Scaling and EC2 have answered.
    2. The machine belongs to the cluster.
    3. Every source gives it the role of the queue, or no role. At least one source gives a role.
    4. Its Node could be read, and does not seem to belong to another machine.
    """
    if isinstance(facts.fleet, Unknown):
        return _undecided(facts.fleet)
    group, member = facts.membership or (None, None)
    if isinstance(facts.instance, Unknown):
        return _undecided(facts.instance, group, member)
    if isinstance(facts.instance, Absent) and isinstance(facts.stored, Unknown):
        # EC2 does not know the instance, so only the table could.
        return _undecided(facts.stored, group, member)
    if group is None:
        group = facts.fleet.group(_group_name(facts))

    if not _is_managed(facts, facts.fleet):
        reason = f"it belongs to no managed group of the cluster {facts.cluster}"
        return Verdict(VerdictKind.UNMANAGED, reason)
    roles = claimed_roles(facts, group)
    if Role.CONTROL_PLANE in roles and queue is Role.WORKER:
        reason = "it is a control plane, and Regrow checks all of them together"
        return Verdict(VerdictKind.UNDECIDED, reason, group, member, is_control_plane=True)
    if Role.WORKER in roles and queue is Role.CONTROL_PLANE:
        reason = (
            f"some sources say worker ({_sources_of(Role.WORKER, facts, group)}), "
            f"but others say control plane ({_sources_of(Role.CONTROL_PLANE, facts, group)})"
        )
        return Verdict(VerdictKind.UNDECIDED, reason, group, member, has_conflicting_data=True)
    if queue not in roles:
        reason = "neither the instance nor its group has a valid tag regrow:role"
        only_node = isinstance(facts.instance, Absent) and isinstance(facts.node, Node)
        return Verdict(VerdictKind.UNDECIDED, reason, group, member, has_conflicting_data=only_node)
    if isinstance(facts.node, Unknown):
        return _undecided(facts.node, group, member)
    if conflict := find_conflict(facts):
        if isinstance(facts.stored, Unknown):
            # Regrow's record could resolve the conflict, but it cannot be read.
            return _undecided(facts.stored, group, member)
        return Verdict(VerdictKind.UNDECIDED, conflict, group, member, has_conflicting_data=True)
    if isinstance(facts.instance, Absent):
        return _assess_absent(facts, group, member)
    verdict = _assess_ec2_state(facts, facts.instance, group, member, mode)
    refusal = profiles.refusal(facts.instance, queue)
    if not refusal or not _needs_admission(verdict, facts, facts.instance, queue):
        return verdict
    if isinstance(facts.stored, Unknown):
        return _undecided(facts.stored, group, member)
    if may_still_appear(facts.instance, facts.observed_at):
        return _undecided(Unknown("EC2 does not show its instance profile yet"), group, member)
    return Verdict(VerdictKind.UNDECIDED, refusal, group, member, has_refused_profile=True)


def _needs_admission(verdict: Verdict, facts: Facts, instance: Instance, role: Role) -> bool:
    """Return whether this verdict would let a machine in that is no part of the cluster yet.

    A Node is enough for a worker. It does not make a control plane, because any worker has one.
    """
    if verdict.kind not in (VerdictKind.JOINING, VerdictKind.HEALTHY, VerdictKind.UNHEALTHY):
        return False
    has_node = isinstance(facts.node, Node)
    if role is Role.WORKER and (has_node or (verdict.group and verdict.group.joins_by_itself)):
        return False
    if verdict.kind is VerdictKind.JOINING and not has_node:
        return facts.join_of(instance.launched_at) is None
    return facts.record is None and not facts.join_records


def _assess_absent(facts: Facts, group: Group | None, member: GroupInstance | None) -> Verdict:
    """Return the verdict about a machine whose instance EC2 does not know.

    The machine is dead only if the proof is complete. Otherwise it is undecided. If a Node is the
    only trace of the machine, the verdict also reports conflicting data.
    """
    missing_proof = _missing_proof(facts, member)
    if missing_proof is None:
        reason = "EC2 no longer knows the instance"
        dead = Verdict(VerdictKind.DEAD, reason, group, member, terminated=True)
        return _require_remains(facts, dead)
    in_standby = member is not None and member.out_of_rotation and not member.waits_in_any_hook
    only_node = member is None and facts.record is None and isinstance(facts.node, Node)
    is_standby_without_node = in_standby and isinstance(facts.node, Absent)
    reason = (
        f"EC2 does not know the instance. Regrow does not call it dead, because {missing_proof}"
    )
    return Verdict(
        VerdictKind.UNDECIDED,
        reason,
        group,
        member,
        retry_may_help=not is_standby_without_node,
        has_conflicting_data=only_node,
    )


def _assess_ec2_state(
    facts: Facts,
    instance: Instance,
    group: Group | None,
    member: GroupInstance | None,
    mode: Mode,
) -> Verdict:
    """Return the verdict about a machine whose instance EC2 knows, by the instance's state."""
    match instance.state:
        case InstanceState.TERMINATED:
            dead = Verdict(VerdictKind.DEAD, "EC2: terminated", group, member, terminated=True)
            return _require_remains(facts, dead)
        case InstanceState.STOPPED:
            return _assess_stopped(facts, group, member)
        case InstanceState.SHUTTING_DOWN | InstanceState.STOPPING:
            reason = f"EC2: {instance.state.value}, its operating system may still run"
            return Verdict(VerdictKind.LEAVING, reason, group, member)
        case InstanceState.PENDING | InstanceState.RUNNING:
            return _assess_running(facts, instance, group, member, mode)


def _assess_stopped(facts: Facts, group: Group | None, member: GroupInstance | None) -> Verdict:
    """Return dead, or standby if the operator wants it out of service and no pod is left."""
    if member and member.out_of_rotation:
        if isinstance(facts.pods, Unknown):
            return _undecided(facts.pods, group, member)
        if not any(pod.blocks_drain for pod in facts.pods):
            reason = f"Auto Scaling: {member.lifecycle_state}"
            return Verdict(VerdictKind.STANDBY, reason, group, member)
    dead = Verdict(VerdictKind.DEAD, "EC2: stopped", group, member)
    return _require_remains(facts, dead)


def _assess_running(
    facts: Facts,
    instance: Instance,
    group: Group | None,
    member: GroupInstance | None,
    mode: Mode,
) -> Verdict:
    """Return the verdict about a machine whose instance is pending or running.

    The first of these rules that applies decides:

    1. Auto Scaling reports an unknown lifecycle state, standby or a termination.
    2. AWS has sent a notice. While the machine joins, only a Spot interruption counts, unless the
       machine is already in service with a Node.
    3. The machine is still joining.
    4. The machine runs, is in service and has a health problem.
    """
    notice = facts.notice
    if member:
        reason = f"Auto Scaling: {member.lifecycle_state}"
        if not member.handled:
            return Verdict(VerdictKind.UNDECIDED, _unhandled(member), group, member)
        if member.out_of_rotation:
            return Verdict(VerdictKind.STANDBY, reason, group, member)
        if member.terminating:
            taint = facts.node.outdated_taint if isinstance(facts.node, Node) else None
            if taint and taint.value:
                by = printable(taint.value).replace("-", " ")
                reason = f"renewal: it is outdated by its {by}; {reason}"
            return Verdict(VerdictKind.LEAVING, reason, group, member, notice=notice)
        in_service = member.in_service
        is_observed = not mode.acts_on(group)
        joining_reason = _joining_reason(facts, instance, member, is_observed=is_observed)
        may_run_pods = in_service and isinstance(facts.node, Node)
    else:
        in_service = facts.is_user_provisioned
        joining_reason = _invitation_reason(facts, instance)
        may_run_pods = False
    if notice and (notice.cause is Cause.SPOT or may_run_pods or not joining_reason):
        reason = _notice_reason(notice, facts)
        return Verdict(VerdictKind.LEAVING, reason, group, member, notice=notice)
    if joining_reason:
        return Verdict(VerdictKind.JOINING, joining_reason, group, member)
    if in_service and instance.state is InstanceState.RUNNING:
        problem = find_problem(facts)
        if problem:
            return Verdict(VerdictKind.UNHEALTHY, str(problem), group, member, problem=problem)
    reason = f"EC2: {instance.state.value}"
    return Verdict(VerdictKind.HEALTHY, reason, group, member)


def _unhandled(member: GroupInstance) -> str:
    """Return why Regrow does not act on an instance in this lifecycle state."""
    state = member.lifecycle_state
    if "RootVolume" in state:
        return (
            f"Auto Scaling: {state}. Regrow does not drain a machine whose root volume is "
            "replaced in place. If its pods must leave first, drain the Node yourself"
        )
    return f"Auto Scaling: {state}. This version of Regrow does not know that state"


def _notice_reason(notice: Notice, facts: Facts) -> str:
    """Return the notice as a text. If Regrow must not cordon for a recommendation, add why."""
    node = facts.node
    if (
        notice.cause is Cause.REBALANCE
        and isinstance(node, Node)
        and node.has_rebalance_notice_only
    ):
        blocker = cordon_blocker(facts)
        if blocker:
            return f"{notice}. Its Node stays schedulable: {blocker}"
    return str(notice)


def _joining_reason(
    facts: Facts, instance: Instance, member: GroupInstance, *, is_observed: bool
) -> str | None:
    """Return why a machine should join, None if it has joined or should not.

    In a group that Regrow only observes, no record tells when a launch has failed. So a machine
    without a Node goes on joining there.
    """
    if member.pending:
        return f"Auto Scaling: {member.lifecycle_state}"
    if not member.in_service or isinstance(facts.stored, Unknown):
        return None
    join = facts.join_of(instance.launched_at)
    if join:
        return "it is in service, but has not finished joining" if join.is_open else None
    time_since_launch = facts.observed_at - instance.launched_at
    is_new = time_since_launch < NEW_INSTANCE_PERIOD
    is_unseen = facts.record is None and isinstance(facts.node, Absent)
    if is_unseen and (is_new or is_observed):
        return f"it is {'new and ' if is_new else ''}in service, but has no Node"
    return None


def _invitation_reason(facts: Facts, instance: Instance) -> str | None:
    """Return why a machine without a group should join, None if it has joined or should not."""
    if not facts.is_user_provisioned:
        return None
    if join := facts.join_of(instance.launched_at):
        return "it was admitted by hand, and has not finished joining" if join.is_open else None
    if not isinstance(facts.invitation, Invitation):
        return None
    if not isinstance(facts.node, Absent):
        return None
    valid_at = facts.observed_at - INVITATION_GRACE
    is_invited = facts.invitation.is_valid_for(instance.launched_at, valid_at)
    return "it was admitted by hand" if is_invited else None


def _require_remains(facts: Facts, verdict: Verdict) -> Verdict:
    """Return the verdict, or undecided if the machine's pods or volumes could not be read.

    A plan that does not know all of them could do harm.
    """
    for remains in (facts.pods, facts.attachments):
        if isinstance(remains, Unknown):
            return _undecided(remains, verdict.group, verdict.member)
    return verdict


def _undecided(
    fact: Unknown, group: Group | None = None, member: GroupInstance | None = None
) -> Verdict:
    """Return the verdict for a fact that could not be read. A later pass may read it."""
    reason = f"unknown: {fact.reason}"
    return Verdict(VerdictKind.UNDECIDED, reason, group, member, retry_may_help=True, unread=fact)


def _group_name(facts: Facts) -> str | None:
    """Return the group's name from the instance's tag, or else from the table.

    The result is None or STANDALONE if neither names a group.
    """
    if isinstance(facts.instance, Instance) and facts.instance.group:
        return facts.instance.group
    if facts.is_user_provisioned and facts.record is None:
        # The machine may have joined before it left its group.
        return None
    return facts.recorded_group


def _is_managed(facts: Facts, fleet: ManagedGroups) -> bool:
    """Return whether the machine belongs to the cluster, by its group, its tags or the table.

    If EC2 does not know the instance, its Node is enough.
    """
    if fleet.find_member(facts.instance_id):
        return True
    is_in_table = isinstance(facts.stored, StoredState) and facts.stored.proves_membership
    instance = facts.instance
    if not isinstance(instance, Instance):
        has_own_node = isinstance(facts.node, Node) and not facts.node.managed_by_eks
        return is_in_table or has_own_node
    if instance.cluster is None and instance.state is InstanceState.TERMINATED:
        # EC2 removes the tags of a terminated instance before it forgets the instance.
        return is_in_table
    if instance.cluster != facts.cluster:
        return False
    return instance.group is not None or facts.is_user_provisioned


def claimed_roles(facts: Facts, group: Group | None) -> set[Role]:
    """Return every role that the group, the tags, the table or the Node gives the machine.

    If only one of them says control plane, Regrow does not treat the machine as a worker.
    """
    return {role for _, role in _role_claims(facts, group)}


def _role_claims(facts: Facts, group: Group | None) -> Iterator[tuple[str, Role]]:
    """Yield each source that gives the machine a role, with this role."""
    if group and group.role:
        yield f"its group's tag {ROLE_TAG}", group.role
    if isinstance(facts.instance, Instance) and facts.instance.role:
        yield f"its tag {ROLE_TAG}", facts.instance.role
    if isinstance(facts.node, Node) and facts.node.control_plane:
        yield f"its Node's label {CONTROL_PLANE_LABEL}", Role.CONTROL_PLANE
    for record in (facts.record, facts.case, *facts.join_records):
        if record:
            yield "Regrow's record", record.role


def _sources_of(role: Role, facts: Facts, group: Group | None) -> str:
    """Name the sources that give the machine this role, each one once."""
    sources = (source for source, claimed in _role_claims(facts, group) if claimed is role)
    return ", ".join(dict.fromkeys(sources))


def find_conflict(facts: Facts) -> str | None:
    """Return why the Node may belong to another machine, None if all facts agree.

    If the Node names an instance, it must be this one. Otherwise the Node must be the one in
    Regrow's record. Neither is needed if this instance's kubelet writes the Node.

    A Node that is not named after an instance keeps the providerID of its first machine, also when
    another one takes it over. So the record of an ended machine counts more there. `observe.py` has
    checked that no running machine uses the Node.
    """
    node = facts.node
    instance = facts.instance
    if not isinstance(node, Node):
        return None
    if isinstance(instance, Instance) and (
        writes(instance, node, facts.lease_renewed_at) or serves_at_secondary(instance, node)
    ):
        return None
    record = facts.record
    recorded = (record.node_name, record.node_uid) if record else None
    is_recorded = recorded == (node.name, node.uid)
    has_ended = not isinstance(instance, Instance) or instance.state in _ENDED
    is_named_after_instance = instance_id(node.name) is not None
    if is_recorded and has_ended and not is_named_after_instance:
        return None
    provider_instance = instance_of_provider_id(node.provider_id)
    if node.provider_id and provider_instance is None:
        return f"Regrow cannot read the providerID {node.provider_id} of Node {node.name}"
    if node.provider_id and provider_instance != facts.instance_id:
        return f"Node {node.name} has the providerID {node.provider_id}, which is not this instance"
    if node.instance and node.instance != facts.instance_id:
        return (
            f"Node {node.name} is named after another instance than its providerID says "
            f"({node.provider_id})"
        )
    if node.instance:
        if node.provider_id:
            return None
        # Only its name ties the Node to the instance. So the addresses must confirm it.
        if not isinstance(instance, Instance) or _has_address(node, instance):
            return None
        return (
            f"Node {node.name} has no providerID, and its addresses are not those of the instance"
        )
    if is_recorded:
        return None
    return (
        f"Node {node.name} has no providerID, and neither its name nor Regrow's record "
        "ties it to this instance"
    )


def _has_address(node: Node, instance: Instance) -> bool:
    """Return whether the Node has an address of the instance, or EC2 reports none to compare."""
    addresses = {*instance.node_addresses, *instance.private_addresses}
    return not instance.node_addresses or not addresses.isdisjoint(node.addresses)


def _missing_proof(facts: Facts, member: GroupInstance | None) -> str | None:
    """Return why Regrow cannot yet be sure that an instance unknown to EC2 is dead.

    Return None if the proof is complete. The reason continues the sentence "EC2 does not know the
    instance, but …".
    """
    # At each of these times, EC2 still knew the instance.
    known_at = [join.issued_at for join in facts.join_records]
    if facts.record:
        known_at.append(facts.record.first_seen)
    if facts.case:
        known_at.append(facts.case.opened_at)
    # A lifecycle hook may hold an instance for longer than EC2 remembers it.
    if member and not (member.waits_in_any_hook or member.terminating):
        return f"Auto Scaling lists it as {member.lifecycle_state}"
    if isinstance(facts.fleet, ManagedGroups) and not facts.fleet.ec2_knows_others:
        return "EC2 finds none of this cluster's instances: wrong region or account?"
    if not known_at:
        return "Regrow has no record of it"
    record_age = facts.observed_at - min(known_at)
    if record_age < MIN_RECORD_AGE:
        return f"Regrow's record of it is younger than {duration_text(MIN_RECORD_AGE)}"
    return None


def missing_capacity(group: Group) -> str | None:
    """Return why a group has less than its desired capacity in service, None if it has enough."""
    if not group.machines_not_in_service:
        return None
    serving = sum(member.in_service for member in group.members)
    wanted = serving + group.machines_not_in_service
    return f"{serving} of {wanted} machines of {group.name} are in service"


def missing_readiness(group: Group, nodes_ready: Mapping[InstanceId, bool]) -> str | None:
    """Return why a group is not complete, None if it is.

    A complete group has its desired capacity in service, and each instance has a Ready Node.
    """
    if missing := missing_capacity(group):
        return missing
    for member in group.members:
        is_ready = nodes_ready.get(member.id, False)
        if member.in_service and not is_ready:
            return f"{member.id} of {group.name} is in service, but its Node is not Ready"
    return None
