"""Decide which credentials a machine must have now. All facts and the time are arguments.

A machine has a token and a bundle from its proven launch until its join succeeds or fails. It gets
none while a fact is unknown. Auto Scaling proves its group and role, and EC2 proves its launch.
What the machine reports does not count. Its instance profile must be allowed for that role.

A machine without a group needs the operator's permission. The function `remediate` decides when
etcd is ready for a control plane, because only `remediate` can see etcd.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.etcd.restore import Restore
from functions.domain.machine.facts import Absent, Unknown
from functions.domain.machine.image_versions import version_skew
from functions.domain.objects.join_records import (
    NODE_REGISTERED,
    Admission,
    Approval,
    Invitation,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import (
    ROLE_TAG,
    RUNNING_STATES,
    STANDALONE,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Role,
    instance_of_provider_id,
)
from functions.domain.policy.instance_profiles import AllowedProfiles, may_still_appear
from functions.domain.policy.policy import Policy
from functions.join.bundle import ApiServer

KUBEADM_GROUP = "system:bootstrappers:kubeadm:default-node-token"
_APPROVED_UNSEEN_ROLE = "system:certificates.k8s.io:certificatesigningrequests:nodeclient"
# How long one call of `mint` may work. The Lambda timeout is shorter.
MINT_LOCK = timedelta(seconds=25)
# After a kubelet has got its certificate, its Node registers within this time.
_REGISTERS_WITHIN = timedelta(minutes=2)


@dataclass(frozen=True)
class ClusterFacts:
    """The API server's facts about itself and one machine, and the tags of the machine's image.

    - `node`: the Node that has the instance id as its name.
    - `version`: the version of the API server.
    - `signing`: the ids of the tokens that sign kube-public/cluster-info.
    - `approved_unseen`: the groups whose certificate requests the cluster approves without a check.
    - `admission`: the control plane that may join now. It is None for a worker.
    - `all_joins`: the join records of all machines. It is None for a worker.
    """

    node: Node | Absent | Unknown
    version: str | Unknown
    signing: tuple[str, ...] | Unknown
    approved_unseen: tuple[str, ...] | Unknown
    api_server: ApiServer | Unknown
    image_tags: dict[str, str] | Absent | Unknown
    admission: Admission | Absent | Unknown | None = None
    all_joins: tuple[JoinRecord, ...] | Unknown | None = None
    restore: Restore | Unknown | None = None


@dataclass(frozen=True)
class JoinFacts:
    """The facts of one call of `mint`.

    `joins` and `approvals` are those of all launches of this machine. `joins` has the latest launch
    last. `cluster_facts` are only read if the other facts do not decide alone.
    """

    id: InstanceId
    instance: Instance | Absent | Unknown
    groups: tuple[Group, ...] | Unknown
    joins: tuple[JoinRecord, ...] | Unknown
    approvals: tuple[Approval, ...] | Unknown
    cluster_facts: ClusterFacts | None = None
    # None if the operator cannot admit this machine.
    invitation: Invitation | Absent | Unknown | None = None
    # Until when this machine has time to join.
    admission: Admission | Absent | Unknown | None = None

    @property
    def membership(self) -> tuple[Group, GroupInstance] | Unknown | None:
        """The group that lists the machine, and the machine's entry there.

        This is None if no group lists the machine, and Unknown if the groups could not be read.
        """
        if isinstance(self.groups, Unknown):
            return self.groups
        for group in self.groups:
            if member := group.member(self.id):
                return group, member
        return None

    def manages(self, group: str | None) -> bool:
        """Whether a group of the cluster has this name. This is False if the groups are Unknown."""
        groups = self.groups if isinstance(self.groups, tuple) else ()
        return group in {managed.name for managed in groups}

    @property
    def is_terminated(self) -> bool:
        """Whether the instance can never start again.

        EC2 reports it as terminated, or neither EC2 nor Auto Scaling knows it.
        """
        if isinstance(self.instance, Instance):
            return self.instance.state is InstanceState.TERMINATED
        return isinstance(self.instance, Absent) and self.membership is None


@dataclass(frozen=True)
class JoiningInstance:
    """A machine that is joining, as far as AWS and the table know.

    The cluster's facts decide the rest. `record` is the open join record of this launch, if there
    is one.
    """

    instance: Instance
    group: str  # its name, or STANDALONE
    role: Role
    record: JoinRecord | None


@dataclass(frozen=True)
class IssueToken:
    """Give the machine a new token and a new bundle, which replace those of its open record."""

    reason: str
    arriving: JoiningInstance
    api_server: ApiServer


@dataclass(frozen=True)
class KeepToken:
    """The machine has a valid token and needs nothing."""

    reason: str


@dataclass(frozen=True)
class RevokeToken:
    """Delete the token and the bundle of this record.

    `gone` means that the machine can never come back.
    """

    reason: str
    record: JoinRecord
    gone: bool


@dataclass(frozen=True)
class NoAction:
    """The machine needs no credentials and has none.

    `forget` has the records of a machine that is gone, so that the table can expire them.
    """

    reason: str
    forget: tuple[JoinRecord, ...] = ()


@dataclass(frozen=True)
class RetryLater:
    """A fact is unknown, or another call works on the machine. A later pass decides."""

    reason: str


@dataclass(frozen=True)
class RefuseToken:
    """The machine must not join until the operator has corrected something.

    The reason says what to correct and how.
    """

    reason: str


TokenDecision = IssueToken | KeepToken | RevokeToken | NoAction | RetryLater | RefuseToken


def decide(facts: JoinFacts, now: datetime, policy: Policy) -> TokenDecision:
    """Decide about a machine's credentials. The module's docstring has the rules.

    The facts of AWS and the table decide first. If they show a joining machine, the caller must
    have read `facts.cluster_facts`. Without them, the result is RetryLater.
    """
    decision = decide_without_cluster(facts, now, policy)
    if not isinstance(decision, JoiningInstance):
        return decision
    if facts.cluster_facts is None:
        return RetryLater("unknown: the cluster was not asked")
    groups = facts.groups if isinstance(facts.groups, tuple) else ()
    is_migration = any(group.may_join_by_kubeadm_token for group in groups)
    result = _decide_with_cluster(decision, facts.cluster_facts, now, is_migration=is_migration)
    if isinstance(result, IssueToken):
        result = _profile_blocker(decision, policy.profiles, now) or result
    if isinstance(result, IssueToken) and _has_new_certificate(facts, decision.instance, now):
        # `approve` finds the issued certificate by the token in the join record.
        return RetryLater("its kubelet has just got a certificate, so it needs no new token yet")
    return result


def decide_without_cluster(
    facts: JoinFacts, now: datetime, policy: Policy
) -> TokenDecision | JoiningInstance:
    """Decide with the facts of AWS and the table, or return a JoiningInstance.

    A JoiningInstance means that the cluster's facts are needed too. This function finds every
    reason to revoke a token, except a successful join. So a token is revoked even if the cluster
    does not answer.
    """
    if isinstance(facts.joins, Unknown):
        return RetryLater(f"unknown: {facts.joins.reason}")
    for record in facts.joins:
        if not record.is_open:
            continue
        if record.state is JoinState.MINTING and now < record.busy_until:
            return RetryLater(
                f"another call works on it, until {record.busy_until:%T} UTC at the latest"
            )
        if reason := _revocation_reason(record, facts, now, policy):
            return RevokeToken(reason, record, facts.is_terminated)
    needed = (facts.instance, facts.membership, facts.approvals, facts.admission)
    for fact in needed:
        if isinstance(fact, Unknown):
            return RetryLater(f"unknown: {fact.reason}")
    return _decide_launch(facts, now, policy)


def _revocation_reason(
    record: JoinRecord, facts: JoinFacts, now: datetime, policy: Policy
) -> str | None:
    """Return why the launch of this record has ended, or None if nothing proves that.

    The launch ends when its time is over or `approve` has proof against it. It also ends when the
    instance stops, starts again or leaves its group. An Unknown fact is never a reason.
    """
    if reason := _expiry_reason(record, facts, now, policy):
        return reason
    if denial := _denial_reason(facts.approvals, record.launched_at):
        return f"the function approve has proof against it: {denial}"
    instance = facts.instance
    if isinstance(instance, Instance):
        if instance.launched_at > record.launched_at:
            return f"it has been launched again, at {instance.launched_at:%F %T} UTC"
        is_same_launch = instance.launched_at == record.launched_at
        if is_same_launch and instance.state not in RUNNING_STATES:
            return f"EC2: {instance.state.value}"
    match facts.membership:
        case None if record.group != STANDALONE and _has_left(record, facts):
            return f"no group of the cluster lists it any more; it was in {record.group}"
        case (group, member):
            if group.name != record.group:
                recorded_group = record.group or "no group"
                return f"it is now in {group.name}, not in {recorded_group}"
            if not _is_joining_group(member):
                return f"Auto Scaling: {member.lifecycle_state}"
    return None


def _expiry_reason(
    record: JoinRecord, facts: JoinFacts, now: datetime, policy: Policy
) -> str | None:
    """Return why the launch of this record has no more time to join, or None.

    A machine without a group has time for as long as the operator's permission lasts.
    """
    if record.group == STANDALONE:
        return _invitation_problem(facts.invitation, record.launched_at, now)
    # A control plane may wait for its turn long after its launch. So its time begins with its
    # token, unless an admission sets a deadline.
    began_at = record.issued_at if record.role is Role.CONTROL_PLANE else record.launched_at
    deadline = began_at + policy.join_deadline
    return _deadline_passed(facts, record.launched_at, deadline, now)


def _deadline_passed(
    facts: JoinFacts, launched_at: datetime, deadline: datetime, now: datetime
) -> str | None:
    """Return the reason if the time to join is over, or None if it is not or is unknown.

    `deadline` counts only if this launch has no admission. Otherwise the admission's deadline
    counts. The passes that give up the launch use the same deadline.
    """
    admission = facts.admission
    if isinstance(admission, Unknown):
        return None
    if isinstance(admission, Admission) and admission.matches(facts.id, launched_at):
        deadline = admission.extended(now).deadline
    if now >= deadline:
        return f"its time to join ended at {deadline:%T} UTC"
    return None


def _invitation_problem(
    invitation: Invitation | Absent | Unknown | None, launched_at: datetime, now: datetime
) -> str | None:
    """Return why this launch may not join without a group.

    The result is None if the operator has admitted it, or if that is unknown.
    """
    match invitation:
        case None:
            return "no group of the cluster lists it"
        case Absent():
            return "no group of the cluster lists it, and the operator has not admitted it"
        case Invitation() if invitation.launched_at != launched_at:
            return "it was admitted for another launch"
        case Invitation() if now >= invitation.until:
            return f"its admission by hand ended at {invitation.until:%T} UTC"
    return None


def _has_left(record: JoinRecord, facts: JoinFacts) -> bool:
    """Whether EC2 confirms that the machine has left its group.

    One answer of Auto Scaling without the machine, or without its whole group, proves nothing. EC2
    must report that the instance is gone or does not run. It is also proof if the instance's group
    tag names neither this nor another managed group, because only Auto Scaling sets that tag.
    """
    match facts.instance:
        case Absent():
            return True
        case Instance() as instance:
            if instance.state not in RUNNING_STATES:
                return True
            if instance.group == record.group:
                return False
            return not facts.manages(instance.group)
    return False


def _decide_launch(
    facts: JoinFacts, now: datetime, policy: Policy
) -> TokenDecision | JoiningInstance:
    """Decide about the launch that EC2 shows.

    The caller has checked that no open record must be revoked, and that the needed facts are known.
    Each launch joins only once. After its join record has ended, it gets no new token.
    """
    instance = facts.instance
    membership = facts.membership
    if isinstance(instance, Absent) and membership:
        return RetryLater("Auto Scaling lists it, but EC2 does not know it")
    if not isinstance(instance, Instance):
        return _no_action(facts, "EC2 does not know it")
    if instance.state not in RUNNING_STATES:
        return _no_action(facts, f"EC2: {instance.state.value}")
    deadline = instance.launched_at + policy.join_deadline
    expiry = _deadline_passed(facts, instance.launched_at, deadline, now)
    joins = facts.joins if isinstance(facts.joins, tuple) else ()
    record = joins[-1] if joins else None
    group = None
    if isinstance(membership, tuple):
        group, member = membership
        if not _is_joining_group(member):
            return NoAction(f"Auto Scaling: {member.lifecycle_state}")
    elif blocker := _blocker_without_group(facts, instance, record, now, is_late=bool(expiry)):
        return blocker
    if record and record.launched_at > instance.launched_at:
        return RetryLater("EC2 shows an earlier launch than the one on record")
    if record and record.launched_at < instance.launched_at:
        record = None
    if record and not record.is_open:
        return NoAction(f"this launch already had a token, which has ended: {record.end_reason}")
    ended_joins = [join for join in joins if not join.is_open]
    if any(now < join.busy_until for join in ended_joins):
        return RetryLater(
            "the bundle of its earlier launch was just deleted, so the new one must wait"
        )
    if group and expiry and group.role is not Role.CONTROL_PLANE:
        return NoAction(expiry)
    if denial := _denial_reason(facts.approvals, instance.launched_at):
        return RefuseToken(f"the function approve has proof against it: {denial}")
    if group is None:
        return JoiningInstance(instance, STANDALONE, Role.WORKER, record)
    return _decide_membership(instance, group, record)


def _blocker_without_group(
    facts: JoinFacts, instance: Instance, record: JoinRecord | None, now: datetime, *, is_late: bool
) -> TokenDecision | None:
    """Return the decision about a machine that no group lists, or None if it may join.

    `is_late` means that its time to join is over. Until then, Regrow waits for a managed group in
    the machine's tag to list it.
    """
    if record and record.is_open and record.group != STANDALONE:
        return RetryLater(
            f"no group of the cluster lists it now, but its tag names {instance.group}"
        )
    if not is_late and facts.manages(instance.group):
        return RetryLater(
            f"its tag says that {instance.group} has launched it, but {instance.group} does "
            "not list it yet"
        )
    if isinstance(facts.invitation, Unknown):
        return RetryLater(f"unknown: {facts.invitation.reason}")
    if problem := _invitation_problem(facts.invitation, instance.launched_at, now):
        return NoAction(problem)
    return None


def _decide_membership(
    instance: Instance, group: Group, record: JoinRecord | None
) -> TokenDecision | JoiningInstance:
    """Return a JoiningInstance if the group has a role and agrees with the tag and the record.

    The role is that of the group, because more people can change an instance's tags than a group's.
    """
    if group.role is None:
        roles = " or ".join(f"{ROLE_TAG}={role.value}" for role in Role)
        return RefuseToken(
            f"its group {group.name} has no valid {ROLE_TAG}; Regrow lets in only machines of a "
            f"group with {roles}"
        )
    if instance.group is None:
        return RetryLater("Auto Scaling has not tagged it with its group's name yet")
    if instance.group != group.name:
        return RefuseToken(
            f"its tag says that {instance.group} has launched it, but {group.name} lists it; "
            "detach it from there"
        )
    if record and record.role is not group.role:
        return RefuseToken(
            f"its token is a {record.role.value}'s, and its group {group.name} is tagged "
            f"{ROLE_TAG}={group.role.value} by now; tag the group as it was, or terminate the "
            "machine"
        )
    return JoiningInstance(instance, group.name, group.role, record)


def _decide_with_cluster(
    arriving: JoiningInstance, cluster: ClusterFacts, now: datetime, *, is_migration: bool
) -> TokenDecision:
    """Decide about a joining machine with the cluster's facts.

    If its Node has registered, the token is revoked. Otherwise a valid token stays. If there is
    none, the security checks decide about a new one.
    """
    record = arriving.record
    node = cluster.node
    if isinstance(node, Unknown):
        return RetryLater(f"unknown: {node.reason}")
    if isinstance(node, Node):
        claimed_instance = instance_of_provider_id(node.provider_id)
        if claimed_instance != arriving.instance.id:
            claim = f"says it is {node.provider_id}" if node.provider_id else "has no providerID"
            return RefuseToken(
                f"there is already a Node {node.name} that {claim}; find out what it is, then run: "
                f"kubectl delete node {node.name}"
            )
        if record:
            return RevokeToken(NODE_REGISTERED, record, gone=False)
        return NoAction("it has its Node")
    if record and record.state is JoinState.ISSUED and record.token_is_valid(now):
        return KeepToken(f"its token is good until {record.token_expires_at:%T} UTC")
    is_migration = is_migration and arriving.role is Role.WORKER
    return _security_checks(arriving, cluster, now, is_migration=is_migration)


def _security_checks(
    arriving: JoiningInstance, cluster: ClusterFacts, now: datetime, *, is_migration: bool
) -> TokenDecision:
    """Check the instance, its image and the cluster, and issue a token if all checks pass.

    A refusal names everything that must be corrected. It takes priority over an Unknown fact, so
    that the operator learns of the problem at once.
    """
    checks = (
        _metadata_problem(arriving.instance),
        version_skew(arriving.instance.image, cluster.image_tags, cluster.version),
        *cluster_checks(cluster.approved_unseen, cluster.signing, is_migration=is_migration),
    )
    problems = [check for check in checks if isinstance(check, str)]
    if problems:
        return RefuseToken("; ".join(problems))
    for check in checks:
        if isinstance(check, Unknown):
            return RetryLater(f"unknown: {check.reason}")
    if isinstance(cluster.api_server, Unknown):
        return RetryLater(f"unknown: {cluster.api_server.reason}")
    if isinstance(cluster.restore, Unknown):
        return RetryLater(f"unknown: {cluster.restore.reason}")
    if cluster.restore and cluster.restore.holds_machines:
        return RetryLater("etcd is being restored")
    if blocker := _admission_blocker(arriving, cluster, now):
        return RetryLater(blocker)
    permission = arriving.group or "the operator has admitted it"
    cause = "it has been launched"
    if arriving.record:
        cause = "its earlier token was not delivered, or has run out"
    reason = f"{permission}: {cause}"
    return IssueToken(reason, arriving, cluster.api_server)


def _admission_blocker(
    arriving: JoiningInstance, cluster: ClusterFacts, now: datetime
) -> str | None:
    """Return why a control plane must not join yet, or None. A worker needs no admission.

    Control planes join one at a time, when etcd is ready, because a second one could cost the
    quorum. The admission must last longer than this call. Otherwise the next machine could be
    admitted while this token is made.
    """
    if arriving.role is not Role.CONTROL_PLANE:
        return None
    match cluster.admission, cluster.all_joins:
        case (Unknown(reason), _) | (_, Unknown(reason)):
            return f"unknown: {reason}"
        case (None, _) | (_, None):
            return "unknown: the table was not asked whose turn it is"
        case (Absent(), _):
            return "no control plane is admitted"
        case (Admission() as admission, tuple() as joins):
            pass
    instance = arriving.instance
    if admission.instance != instance.id:
        return f"{admission.instance} is admitted as a control plane, not this machine"
    if admission.updated_at < instance.launched_at:
        return "its admission is for an earlier launch"
    if admission.deadline < now + MINT_LOCK:
        return f"its admission ends too soon, at {admission.deadline:%T} UTC"
    for record in joins:
        is_other = record.instance != instance.id
        if is_other and record.is_open and record.role is Role.CONTROL_PLANE:
            return f"{record.instance} is joining as a control plane"
    return None


def _profile_blocker(
    arriving: JoiningInstance, profiles: AllowedProfiles, now: datetime
) -> RefuseToken | RetryLater | None:
    """Return the decision about a machine whose instance profile is refused, None for any other."""
    refusal = profiles.refusal(arriving.instance, arriving.role)
    if refusal and may_still_appear(arriving.instance, now):
        return RetryLater("EC2 does not show its instance profile yet")
    return RefuseToken(refusal) if refusal else None


def _metadata_problem(instance: Instance) -> str | None:
    """Return how the metadata service is too open, or None.

    A program that reaches this service can use the machine's credentials and read its token.
    Version 1 answers any request that a program on the machine can be tricked into. An answer over
    two hops reaches pods (EC2 user guide, "Use the Instance Metadata Service").
    """
    problems = []
    if instance.metadata_tokens != "required":
        problems.append("answers without a session token (HttpTokens is optional)")
    if instance.metadata_hops > 1:
        problems.append(f"answers over {instance.metadata_hops} hops, which reaches pods")
    if not problems:
        return None
    return (
        f"its metadata service {' and '.join(problems)}; set MetadataOptions in the group's launch "
        "template, and for this machine: aws ec2 modify-instance-metadata-options --instance-id "
        f"{instance.id} --http-tokens required --http-put-response-hop-limit 1"
    )


def cluster_checks(
    approved_unseen: tuple[str, ...] | Unknown,
    signing: tuple[str, ...] | Unknown,
    *,
    is_migration: bool,
) -> tuple[str | Unknown | None, ...]:
    """Return the result of each check that is the same for all machines of a role.

    During a migration, workers may still join with kubeadm's own token. So the cluster may approve
    the requests of that token, and the token may sign `cluster-info`.
    """
    return (
        _auto_approval_problem(approved_unseen, allowed=KUBEADM_GROUP if is_migration else None),
        None if is_migration else _signing_tokens(signing),
    )


def _auto_approval_problem(
    approved_unseen: tuple[str, ...] | Unknown, *, allowed: str | None
) -> str | Unknown | None:
    """Return a reason to refuse if the cluster approves requests of tokens without a check.

    `allowed` is a token group for which this is accepted. Return None if there is no other such
    group, and Unknown if the cluster did not answer.
    """
    if isinstance(approved_unseen, Unknown):
        return approved_unseen
    groups = [group for group in approved_unseen if group != allowed]
    if not groups:
        return None
    return (
        f"the cluster approves the requests of {' and '.join(groups)} without a check, "
        "under any name; delete every ClusterRoleBinding of theirs to "
        f"{_APPROVED_UNSEEN_ROLE}; kubeadm's own: kubectl delete clusterrolebinding "
        "kubeadm:node-autoapprove-bootstrap"
    )


def _signing_tokens(signing: tuple[str, ...] | Unknown) -> str | Unknown | None:
    """Return a reason to refuse if tokens sign `cluster-info`, or None if no token does."""
    if isinstance(signing, Unknown):
        return signing
    if signing:
        return (
            "tokens sign kube-public/cluster-info, where anybody can attack them: "
            f"{', '.join(signing)}; to delete them, run: kubeadm token delete "
            f"{' '.join(signing)}"
        )
    return None


def _is_joining_group(member: GroupInstance) -> bool:
    """Whether the machine is in service or on its way there.

    A machine that is in a warm pool or on its way to one (`Warmed:…`) is not.
    """
    return member.pending or member.in_service


def _denial_reason(approvals: tuple[Approval, ...] | Unknown, launched_at: datetime) -> str | None:
    """Return the proof of `approve` against this launch, or None if none is known."""
    if isinstance(approvals, Unknown):
        return None
    for approval in approvals:
        if approval.launched_at == launched_at:
            return approval.denial_reason
    return None


def _has_new_certificate(facts: JoinFacts, instance: Instance, now: datetime) -> bool:
    """Whether `approve` has just approved a client certificate for this launch."""
    approvals = facts.approvals if isinstance(facts.approvals, tuple) else ()
    for approval in approvals:
        if approval.launched_at != instance.launched_at:
            continue
        approved_at = approval.client_approved_at
        if approved_at is not None and now < approved_at + _REGISTERS_WITHIN:
            return True
    return False


def _no_action(facts: JoinFacts, reason: str) -> NoAction:
    """Return NoAction. If the instance is gone for good, let its join records expire too."""
    if facts.is_terminated and isinstance(facts.joins, tuple):
        return NoAction(reason, forget=facts.joins)
    return NoAction(reason)
