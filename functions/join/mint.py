"""Give one machine exactly the join token and the bundle that it must have now.

The request is `{"machine": "i-0…"}`. The function reads everything else itself. There are two
other requests:

- `{"check": "control-plane"}` or `"worker"` changes nothing. It asks whether the cluster's own
  state would refuse every new machine of that role.
- `{"revoke": "ended"}` deletes the tokens of ended joins again, after a restore of etcd.

Two calls may run at once, and a call may crash at any point. So each call first writes a join
record with the state MINTING. It replaces exactly the record that it has read, so only one of two
calls succeeds. The other call stops.

The record names the only token that can exist for the launch. So a later call finds everything that
a crashed call left behind:

1. It waits until `busy_until`, when the earlier call has certainly ended.
2. If the token and the bundle are complete, it only completes the record.
3. Otherwise it deletes both and starts again.

The Lambda timeout must therefore be shorter than MINT_LOCK.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from functions.domain.etcd.ended_joins import revoked_before_expiry
from functions.domain.machine.facts import Absent, Unknown, read_or_unknown
from functions.domain.objects.join_records import (
    NODE_REGISTERED,
    TOKEN_GROUPS,
    Invitation,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import Instance, InstanceId, Role, instance_id
from functions.domain.policy.instance_profiles import profile_name
from functions.errors import ConfigurationError, ConflictError, PermanentError, RetryableError
from functions.join.bootstrap_token import BootstrapToken, Choose, generate_token, redacted
from functions.join.bundle import JoinBundle
from functions.join.mint_ports import MintPorts
from functions.join.token_decision import (
    KUBEADM_GROUP,
    MINT_LOCK,
    ClusterFacts,
    IssueToken,
    JoinFacts,
    JoiningInstance,
    KeepToken,
    NoAction,
    RefuseToken,
    RetryLater,
    RevokeToken,
    cluster_checks,
    decide,
    decide_without_cluster,
)
from functions.settings import Settings

# SSM needs this time between deleting a parameter and creating it again (SSM API, DeleteParameter).
PARAMETER_REST = timedelta(seconds=30)
RECORD_KEPT = timedelta(days=30)
# Each sweep reads all join records. A worker that has joined has another record, which stays.
JOINED_WORKER_KEPT = timedelta(days=1)
# One call tries this many random tokens. The id of a token may already exist.
_MAX_TOKENS = 3


@dataclass(frozen=True)
class MintResult:
    """The outcome of a call. `did` is minted, is_minted, revoked, nothing, held or refused."""

    did: str
    reason: str


def handle(
    request: object,
    ports: MintPorts,
    settings: Settings,
    *,
    now: datetime,
    choose: Choose = secrets.choice,
) -> dict[str, Any]:
    """Run one call and return its outcome.

    The answer has the keys `did`, `machine` and `reason`; see `MintResult`. The reason never
    contains the secret of a token.

    Raises PermanentError if the request is malformed. If a service fails or a setting is wrong, the
    outcome is `held`.
    """
    for role in Role:
        if request == {"check": role.value}:
            result = _check_cluster(role, ports, settings.cluster)
            return {"did": result.did, "machine": None, "reason": redacted(result.reason)}
    if request == {"revoke": "ended"}:
        result = _revoke_again(ports, now)
        return {"did": result.did, "machine": None, "reason": redacted(result.reason)}
    machine = _machine(request)
    try:
        facts = read_join_facts(machine, ports, settings, now=now)
        issuer = _TokenIssuer(machine, ports, settings, now, choose)
        result = issuer.carry_out(facts)
    except (RetryableError, ConfigurationError) as error:
        result = MintResult("held", str(error))
    return {"did": result.did, "machine": machine, "reason": redacted(result.reason)}


def _check_cluster(role: Role, ports: MintPorts, cluster: str) -> MintResult:
    """The outcome is `refused`, `held` if a fact is unknown, or else `nothing`."""
    kubernetes = ports.kubernetes
    try:
        groups = ports.autoscaling.groups(cluster) if role is Role.WORKER else ()
        token_groups = (TOKEN_GROUPS[role], KUBEADM_GROUP)
        checks = cluster_checks(
            tuple(filter(kubernetes.auto_approves_certificates, token_groups)),
            kubernetes.tokens_that_sign_cluster_info(),
            is_migration=any(group.may_join_by_kubeadm_token for group in groups),
        )
    except (RetryableError, ConfigurationError) as error:
        return MintResult("held", str(error))
    if problems := [check for check in checks if isinstance(check, str)]:
        return MintResult("refused", "; ".join(problems))
    return MintResult("nothing", f"the cluster would let a new {role.value} in")


def _revoke_again(ports: MintPorts, now: datetime) -> MintResult:
    """No record is written, because an ended join never gets a token again."""

    def delete(record: JoinRecord) -> None:
        ports.kubernetes.delete_token(record.token_id, record.secret_uid)

    try:
        ended = revoked_before_expiry(ports.table.joins(), now)
        with ports.thread_pool(8) as pool:
            list(pool.map(delete, ended))
    except (RetryableError, ConfigurationError) as error:
        return MintResult("held", str(error))
    return MintResult("revoked" if ended else "nothing", "no ended join has a valid token")


def _machine(request: object) -> InstanceId:
    """Return the machine that the request names. Raises PermanentError for any other request."""
    if not isinstance(request, Mapping) or set(request) != {"machine"}:
        raise PermanentError('the request must be {"machine": "i-…"} and nothing else')
    machine = instance_id(request["machine"])
    if machine is None:
        raise PermanentError(
            f"'machine' is {request['machine']!r}; it must be an instance id such as i-0abc…"
        )
    return machine


def read_join_facts(
    machine: InstanceId, ports: MintPorts, settings: Settings, *, now: datetime
) -> JoinFacts:
    """Read the facts about a machine in parallel. A failed read gives an Unknown fact.

    The cluster is only asked if the machine is joining, as far as AWS and the table know.
    """
    with ports.thread_pool(8) as pool:
        instance = pool.submit(read_or_unknown, lambda: ports.ec2.instance(machine))
        groups = pool.submit(read_or_unknown, lambda: ports.autoscaling.groups(settings.cluster))
        joins = pool.submit(read_or_unknown, lambda: ports.table.joins_of(machine))
        approvals = pool.submit(read_or_unknown, lambda: ports.table.approvals_of(machine))
        admission = pool.submit(read_or_unknown, lambda: ports.table.admission_of(machine))
        facts = JoinFacts(
            id=machine,
            instance=instance.result(),
            groups=groups.result(),
            joins=joins.result(),
            approvals=approvals.result(),
            admission=admission.result(),
        )
        invitation = _invitation(facts, ports, settings.cluster)
        facts = replace(facts, invitation=invitation)
        arriving = decide_without_cluster(facts, now, settings.policy)
        if not isinstance(arriving, JoiningInstance):
            return facts
        cluster_facts = _read_cluster_facts(arriving, ports, pool)
        return replace(facts, cluster_facts=cluster_facts)


def _read_cluster_facts(
    arriving: JoiningInstance, ports: MintPorts, pool: Executor
) -> ClusterFacts:
    """Read the facts that only a joining machine needs, in parallel.

    The shared admission and the join records of all machines are only read for a control plane.
    """
    instance = arriving.instance
    kubernetes = ports.kubernetes
    node = pool.submit(read_or_unknown, lambda: kubernetes.node(instance.id))
    version = pool.submit(read_or_unknown, kubernetes.version)
    signing = pool.submit(read_or_unknown, kubernetes.tokens_that_sign_cluster_info)
    api_server = pool.submit(read_or_unknown, kubernetes.api_server)
    image_tags = pool.submit(read_or_unknown, lambda: ports.ec2.image_tags(instance.image))
    restore = pool.submit(read_or_unknown, ports.table.restore_if_allowed)
    admission = None
    all_joins = None
    if arriving.role is Role.CONTROL_PLANE:
        admission = pool.submit(read_or_unknown, ports.table.admission)
        all_joins = pool.submit(read_or_unknown, ports.table.joins)
    token_groups = (TOKEN_GROUPS[arriving.role], KUBEADM_GROUP)
    auto_approved = {
        group: pool.submit(
            read_or_unknown, lambda group=group: kubernetes.auto_approves_certificates(group)
        )
        for group in token_groups
    }
    return ClusterFacts(
        node=node.result(),
        version=version.result(),
        signing=signing.result(),
        approved_unseen=_approved_unseen(
            {group: answer.result() for group, answer in auto_approved.items()}
        ),
        api_server=api_server.result(),
        image_tags=image_tags.result(),
        admission=admission.result() if admission else None,
        all_joins=all_joins.result() if all_joins else None,
        restore=restore.result(),
    )


def _invitation(
    facts: JoinFacts, ports: MintPorts, cluster: str
) -> Invitation | Absent | Unknown | None:
    """Return the operator's permission to join, or None if the machine cannot have one.

    Only a worker with the tags of the cluster and without a group can have one.
    """
    instance = facts.instance
    if isinstance(facts.membership, tuple) or isinstance(instance, Absent):
        return None
    if isinstance(instance, Instance) and not instance.can_be_admitted_to(cluster):
        return None
    return read_or_unknown(lambda: ports.table.invitation(facts.id))


def _approved_unseen(answers: Mapping[str, bool | Unknown]) -> tuple[str, ...] | Unknown:
    """Return the groups whose certificate requests the cluster approves without a check.

    One such group is enough proof, even if the answer for the other group is unknown.
    """
    approved = tuple(group for group, answer in answers.items() if answer is True)
    unknown = [answer for answer in answers.values() if isinstance(answer, Unknown)]
    if unknown and not approved:
        return unknown[0]
    return approved


@dataclass(frozen=True)
class _TokenIssuer:
    """Carries out the decision about one machine."""

    machine: InstanceId
    ports: MintPorts
    settings: Settings
    now: datetime
    choose: Choose

    def carry_out(self, facts: JoinFacts) -> MintResult:
        """Decide about the machine, do what the decision says, and return the outcome."""
        decision = decide(facts, self.now, self.settings.policy)
        match decision:
            case IssueToken():
                return self._mint(decision)
            case RevokeToken():
                return self._revoke(decision)
            case NoAction():
                for record in decision.forget:
                    self._write(record, instead_of=record, gone=True)
                return MintResult("nothing", decision.reason)
            case KeepToken():
                return MintResult("is_minted", decision.reason)
            case RetryLater():
                return MintResult("held", decision.reason)
            case RefuseToken():
                return MintResult("refused", decision.reason)

    def _mint(self, decision: IssueToken) -> MintResult:
        """Create the token and its bundle, then complete the join record.

        If an earlier call has crashed, complete its work or delete it first. If that deletes a
        bundle, the outcome is `held`, because SSM needs PARAMETER_REST before the next bundle.
        """
        record = decision.arriving.record
        if record and self._only_record_is_incomplete(record):
            self._write(replace(record, state=JoinState.ISSUED), instead_of=record)
            return MintResult("minted", f"{decision.reason}; everything existed already")
        if record:
            record, had_bundle = self._clear(record)
            if had_bundle:
                return MintResult(
                    "held",
                    f"{decision.reason}; its old bundle was just deleted, so the new one must wait",
                )
        for _ in range(_MAX_TOKENS):
            token, record = self._reserve_token(decision.arriving, instead_of=record)
            try:
                uid = self.ports.kubernetes.create_token(token)
            except ConflictError:
                # Another token already has this id.
                continue
            bundle = JoinBundle(self.settings.cluster, decision.api_server, token)
            self.ports.bundles.put(bundle, self._key_for(decision.arriving.instance))
            issued = replace(record, state=JoinState.ISSUED, secret_uid=uid)
            self._write(issued, instead_of=record)
            return MintResult("minted", decision.reason)
        # A later call deletes the token that the record names. So the record must not name a token
        # that belongs to others.
        self._reserve_token(decision.arriving, instead_of=record)
        return MintResult("held", f"{_MAX_TOKENS} token ids in a row were taken")

    def _key_for(self, instance: Instance) -> str:
        """Return the bundle's KMS key. A deployment lets only the recorded profiles use it."""
        own = [f"regrow-{self.settings.cluster}-{role.value}" for role in Role]
        readers = {name.lower() for name in (*own, *self.settings.policy.profiles.workers)}
        can_decrypt = profile_name(instance).lower() in readers
        return self.settings.secrets_key if can_decrypt else ""

    def _only_record_is_incomplete(self, record: JoinRecord) -> bool:
        """Whether an earlier call crashed when only its join record was unfinished.

        The machine may already be joining with that token, so the token must stay. The bundle is
        created last and deleted first. So if the bundle exists, its token exists too.
        """
        if record.state is not JoinState.MINTING:
            return False
        if not record.token_is_valid(self.now):
            return False
        return self.ports.bundles.exists(self.machine, record.token_id)

    def _revoke(self, decision: RevokeToken) -> MintResult:
        """Delete the bundle and the token, and only then mark the join record as ended."""
        cleared, _ = self._clear(decision.record)
        ended = replace(cleared, state=JoinState.ENDED, end_reason=decision.reason)
        self._write(ended, instead_of=cleared, gone=decision.gone)
        return MintResult("revoked", decision.reason)

    def _clear(self, record: JoinRecord) -> tuple[JoinRecord, bool]:
        """Delete the token and the bundle of an open record.

        Return the new record, and whether a bundle existed. The bundle is deleted first, so that it
        cannot be read even if the cluster does not answer.
        """
        busy_until = self.now + PARAMETER_REST
        claimed = replace(record, state=JoinState.MINTING, busy_until=busy_until)
        self._write(claimed, instead_of=record)
        had_bundle = self.ports.bundles.delete(self.machine)
        self.ports.kubernetes.delete_token(record.token_id, record.secret_uid)
        return claimed, had_bundle

    def _reserve_token(
        self, arriving: JoiningInstance, *, instead_of: JoinRecord | None
    ) -> tuple[BootstrapToken, JoinRecord]:
        """Generate a token and write its id to the table before the token is used anywhere."""
        instance = arriving.instance
        token = generate_token(self.machine, arriving.role, self.choose, now=self.now)
        record = JoinRecord(
            instance=self.machine,
            launched_at=instance.launched_at,
            group=arriving.group,
            role=arriving.role,
            node_name=self.machine,
            zone=instance.zone,
            image=instance.image,
            token_id=token.id,
            state=JoinState.MINTING,
            issued_at=self.now,
            token_expires_at=token.expires_at,
            busy_until=self.now + MINT_LOCK,
            profile=instance.profile,
            vpc=instance.vpc,
            subnet=instance.subnet,
        )
        self._write(record, instead_of=instead_of)
        return token, record

    def _write(
        self, record: JoinRecord, *, instead_of: JoinRecord | None, gone: bool = False
    ) -> None:
        """Write a join record in place of the record that was read.

        If the machine is `gone`, the table keeps the record only for some time. Raises
        ConflictError if another call has written the record since.
        """
        has_served = record.role is Role.WORKER and record.end_reason == NODE_REGISTERED
        kept = JOINED_WORKER_KEPT if has_served else RECORD_KEPT
        keep_until = self.now + kept if gone else None
        self.ports.table.write_join(record, instead_of=instead_of, keep_until=keep_until)
