"""Decide whether a certificate request of a machine is approved.

All facts and the time are arguments. A request is approved only if it is proven right. The proof is
the join record, what EC2 and Auto Scaling report now, and every byte of the request.

A request is denied only if it is proven wrong, because Kubernetes cannot take back a denial. The
kubelet then waits for minutes. Everything else stays pending, and the next call checks it again.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from ipaddress import ip_address

from functions.domain.machine.facts import Absent, Unknown
from functions.domain.objects.join_records import (
    AUTHENTICATED_GROUP,
    BOOTSTRAPPERS_GROUP,
    NODES_GROUP,
    TOKEN_GROUPS,
    Approval,
    Invitation,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import (
    RUNNING_STATES,
    STANDALONE,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    Node,
    instance_of_provider_id,
)
from functions.join.certificate_names import (
    belongs_to_node,
    expected_private_names,
    format_names,
    main_names_of,
    names_of,
)
from functions.join.certificate_request import CertificateRequest
from functions.join.issued_certificate import LONGEST_LIFE
from functions.join.pkcs10 import InvalidRequest, ParsedRequest

# `mint` dates the token and the API server dates the request. Their clocks may differ by this much.
CLOCK_SKEW = timedelta(minutes=15)
# A kubelet makes a new key whenever an answer is lost, so several keys may come seconds apart. Each
# certificate is still only for the machine's own name.
MOST_KEYS = 10
# The API server reports here which client certificate a user came with.
CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"
_CERTIFICATE_PREFIX = "X509SHA256="
# The first version of the API server that reports it.
_REPORTS_CREDENTIAL = (1, 32)
# A kubelet renews after 70 to 90 per cent of a certificate's life (client-go, certificate manager).
# So an unknown certificate before this share of its life cannot be a renewal.
_RENEWS_AFTER = 2 / 3
_VERSION = re.compile(r"v(?P<major>[0-9]+)\.(?P<minor>[0-9]+)\.")
_CLIENT_USAGES = frozenset({"digital signature", "client auth"})
_SERVING_USAGES = frozenset({"digital signature", "server auth"})
_RSA_USAGE = "key encipherment"


@dataclass(frozen=True)
class ApproveRequest:
    """Approve the request. `approval` must be written to the table first."""

    reason: str
    approval: Approval


@dataclass(frozen=True)
class DenyRequest:
    """Deny the request.

    If `evidence` is set, the launch must end too. `evidence` must be written to the table first.
    """

    reason: str
    evidence: Approval | None = None


@dataclass(frozen=True)
class KeepPending:
    """Leave the request pending, because a fact is unknown or a step is impossible now."""

    reason: str


@dataclass(frozen=True)
class IgnoreRequest:
    """Leave the request to other approvers."""

    reason: str


@dataclass(frozen=True)
class SecurityIncident:
    """A certificate was issued that was never approved. `evidence` is the proof for the table."""

    reason: str
    evidence: Approval


RequestDecision = ApproveRequest | DenyRequest | KeepPending | IgnoreRequest | SecurityIncident


@dataclass(frozen=True)
class ServingEligibility:
    """The proof that a machine may request a serving certificate.

    `certificates` are the client certificates that Regrow approved for it. The latest of them is
    valid from `since` to `until`.

    All fields are empty if Regrow did not admit the machine. Such a machine created the cluster, or
    joined before Regrow was installed.
    """

    certificates: tuple[str, ...] = ()
    since: datetime | None = None
    until: datetime | None = None


@dataclass(frozen=True)
class CurrentState:
    """A machine as EC2 and Auto Scaling show it now.

    `membership` is its group and its entry there, or Absent if no managed group lists it.
    `user_provisioned` means that it has the tags of the cluster and no group. `invitation` is the
    operator's permission for such a machine to join.
    """

    instance: Instance | Absent | Unknown
    membership: tuple[Group, GroupInstance] | Absent | Unknown
    user_provisioned: bool = False
    invitation: Invitation | Absent | Unknown | None = None


def client_request_problem(
    request: CertificateRequest, record: JoinRecord, approval: Approval, now: datetime
) -> DenyRequest | KeepPending | None:
    """Return what is wrong with the request for a first client certificate, or None.

    This checks the token, the user and the usages. It needs no facts about the machine, so it comes
    before they are read.
    """
    if approval.denial_reason:
        return DenyRequest(
            f"this launch of the machine may no longer join: {approval.denial_reason}"
        )
    if record.state is JoinState.MINTING:
        return KeepPending("its token is not complete yet")
    if record.state is not JoinState.ISSUED:
        end_reason = record.end_reason or "its joining has ended"
        return DenyRequest(f"its token is revoked: {end_reason}")
    if now >= record.token_expires_at:
        return DenyRequest(f"its token has expired at {record.token_expires_at:%T} UTC")
    earliest = record.issued_at - CLOCK_SKEW
    if not earliest <= request.created_at <= record.token_expires_at:
        return DenyRequest(
            f"it was created at {request.created_at:%F %T} UTC, when its token was not valid"
        )
    token_group = TOKEN_GROUPS.get(record.role)
    if token_group is None or not _has_groups(
        request, BOOTSTRAPPERS_GROUP, token_group, AUTHENTICATED_GROUP
    ):
        groups = ", ".join(request.groups)
        return DenyRequest(f"its user is in the groups {groups}, which Regrow's tokens do not have")
    if request.extra:
        fields = ", ".join(request.extra)
        return DenyRequest(
            f"its user has extra fields, which Regrow's tokens do not have: {fields}"
        )
    return _usage_problem(request, _CLIENT_USAGES)


def serving_request_problem(request: CertificateRequest, approval: Approval) -> DenyRequest | None:
    """Return what is wrong with the request for a serving certificate, or None."""
    if approval.denial_reason:
        return DenyRequest(
            f"this launch of the machine may no longer join: {approval.denial_reason}"
        )
    if not _has_groups(request, NODES_GROUP, AUTHENTICATED_GROUP):
        groups = ", ".join(request.groups)
        return DenyRequest(f"its user is in the groups {groups}, which no node has")
    if other_fields := set(request.extra) - {CREDENTIAL_ID}:
        fields = ", ".join(sorted(other_fields))
        return DenyRequest(f"its user has extra fields, which no node has: {fields}")
    return _usage_problem(request, _SERVING_USAGES)


def decide_client(
    request: CertificateRequest,
    parsed: ParsedRequest,
    record: JoinRecord,
    approval: Approval,
    launch_by_key: str | None,
    current: CurrentState,
    node: Node | Absent | Unknown,
    now: datetime,
) -> RequestDecision:
    """Decide the request for a machine's first client certificate.

    `client_request_problem` has found nothing wrong with this request. `launch_by_key` is the
    launch that already used its key, or None.
    """
    key = parsed.key_sha256
    has_node = isinstance(node, Node)
    problem = (
        _instance_problem(current.instance, record, approval)
        or _membership_problem(current, record, approval, now)
        or _node_problem(node, record)
        or _key_problem(key, approval, launch_by_key, has_node=has_node)
    )
    if problem:
        return problem
    where = f"in group {record.group}" if record.group else "in no group, admitted by hand"
    reason = f"{record.instance} {where}, launched at {_time(record.launched_at)}"
    is_already_approved = (approval.client_uid, approval.client_key_sha256) == (request.uid, key)
    if is_already_approved:
        return ApproveRequest(reason, approval)
    earlier_keys = tuple(earlier for earlier in approval.client_keys if earlier != key)
    new_approval = replace(
        approval,
        client_uid=request.uid,
        client_key_sha256=key,
        client_approved_at=now,
        earlier_client_keys=earlier_keys,
    )
    return ApproveRequest(reason, new_approval)


def decide_serving(
    request: CertificateRequest,
    parsed: ParsedRequest,
    machine: InstanceId,
    node_name: str,
    approval: Approval,
    current: CurrentState,
    *,
    eligibility: ServingEligibility | Unknown | None,
    version: str | Unknown | None,
    now: datetime,
) -> RequestDecision:
    """Decide the request for a serving certificate.

    `approval` is that of the present launch. `eligibility` is None for a machine that was never
    admitted. `version` is that of the API server. It is only read if the request does not name the
    client certificate.
    """
    match current:
        case CurrentState(instance=Unknown(reason)) | CurrentState(membership=Unknown(reason)):
            return KeepPending(reason)
        case CurrentState(instance=Instance(state=state)) if state not in RUNNING_STATES:
            return DenyRequest(f"its machine is {state.value}")
        case CurrentState(instance=Instance() as instance, membership=(group, _)):
            where = f"in group {group.name}"
        case CurrentState(instance=Instance() as instance, user_provisioned=True):
            where = "in no group"
        case CurrentState(instance=Instance()):
            return KeepPending("no group of the cluster lists the machine")
        case _:
            return KeepPending("EC2 does not know the machine")
    if isinstance(eligibility, Unknown):
        return KeepPending(eligibility.reason)
    if eligibility is None:
        return KeepPending(
            "Regrow did not let this machine in, and has no record that it was there before"
        )
    problem = _credential_problem(request, eligibility, version, now)
    if problem is None:
        problem = _names_problem(parsed, instance, node_name)
    if problem:
        return problem
    reason = f"{machine} {where}, launched at {_time(instance.launched_at)}"
    last_approved = (approval.serving_uid, approval.serving_key_sha256)
    if last_approved == (request.uid, parsed.key_sha256):
        return ApproveRequest(reason, approval)
    new_approval = replace(
        approval,
        serving_uid=request.uid,
        serving_key_sha256=parsed.key_sha256,
        serving_approved_at=now,
    )
    return ApproveRequest(reason, new_approval)


def credential_of(request: CertificateRequest) -> str | None:
    """Return the SHA-256 of the client certificate that the requester used.

    The result is None if the API server does not report it.
    """
    credentials = request.extra.get(CREDENTIAL_ID, ())
    if len(credentials) != 1:
        return None
    (credential,) = credentials
    if not credential.startswith(_CERTIFICATE_PREFIX):
        return None
    return credential.removeprefix(_CERTIFICATE_PREFIX)


def matches_instance(node: Node | Absent, instance: Instance) -> bool:
    """Whether a Node belongs to this instance.

    The Node's providerID must name the instance. EC2 must confirm all addresses that the Node
    reports.
    """
    if isinstance(node, Absent):
        return False
    if instance_of_provider_id(node.provider_id) != instance.id:
        return False
    ec2_addresses = (
        instance.address,
        instance.public_address,
        *instance.private_addresses,
        *instance.ipv6_addresses,
    )
    confirmed = {ip_address(address) for address in ec2_addresses if address}
    reported = set()
    for address in node.addresses:
        # A Node's addresses include its host names, which are not IP addresses.
        with suppress(ValueError):
            reported.add(ip_address(address))
    return bool(reported) and reported <= confirmed


def _credential_problem(
    request: CertificateRequest,
    eligibility: ServingEligibility,
    version: str | Unknown | None,
    now: datetime,
) -> DenyRequest | KeepPending | None:
    """Check that the requester used a client certificate that was issued to this machine.

    Return None if it did, or if there is nothing to compare. An unknown certificate is denied only
    while it is too early for a renewal. Later it may be a renewal that Regrow has not read back
    yet, so the request stays pending.
    """
    if not eligibility.certificates:
        # Regrow did not admit this machine, so it knows no certificate to compare with.
        return None
    credential = credential_of(request)
    if credential in eligibility.certificates:
        return None
    if credential is None:
        if CREDENTIAL_ID not in request.extra:
            return _version_problem(version)
        credentials = ", ".join(request.extra[CREDENTIAL_ID])
        shown = credentials[:80]
        return KeepPending(f"it came with {shown!r}, which does not name exactly one certificate")
    since = eligibility.since
    until = eligibility.until
    if since and until:
        earliest_renewal = since + _RENEWS_AFTER * (until - since)
        if now < earliest_renewal:
            return DenyRequest(
                f"it came with the certificate {credential[:12]}, which was not issued to the "
                "machine"
            )
    return KeepPending(
        f"it came with the certificate {credential[:12]}, and Regrow has not seen the renewal "
        "of its own"
    )


def _version_problem(version: str | Unknown | None) -> KeepPending | None:
    """Decide about a request for which the API server names no client certificate.

    Return None if the API server is too old to report the certificate. Otherwise the request stays
    pending.
    """
    if version is None:
        return KeepPending("the API server was not asked for its version")
    if isinstance(version, Unknown):
        return KeepPending(version.reason)
    match = _VERSION.match(version)
    if match:
        release = (int(match["major"]), int(match["minor"]))
        if release < _REPORTS_CREDENTIAL:
            return None
    return KeepPending(f"the API server ({version}) does not say which certificate was used")


def _deny_launch(reason: str, approval: Approval) -> DenyRequest:
    """Deny the request, and end the launch."""
    return DenyRequest(reason, replace(approval, denial_reason=reason))


def deny_invalid(request: InvalidRequest, approval: Approval) -> DenyRequest:
    """Deny the request. If it asked for another machine's identity, also end the launch."""
    if request.is_evidence:
        return _deny_launch(request.reason, approval)
    return DenyRequest(request.reason)


def _has_groups(request: CertificateRequest, *groups: str) -> bool:
    """Whether the requester is in exactly these groups, in any order, and has no uid."""
    has_same_groups = sorted(request.groups) == sorted(groups)
    return has_same_groups and not request.user_uid


def _usage_problem(request: CertificateRequest, usages: frozenset[str]) -> DenyRequest | None:
    """Return a denial if the request asks for other usages or too long a validity, or None.

    The request must have each of `usages` exactly once. It may also have "key encipherment".
    """
    requested = set(request.usages)
    has_other_usages = requested - {_RSA_USAGE} != usages
    has_duplicates = len(requested) != len(request.usages)
    if has_other_usages or has_duplicates:
        return DenyRequest(f"it is for {', '.join(request.usages)}")
    longest_s = LONGEST_LIFE.total_seconds()
    if request.expiration_s is not None and request.expiration_s > longest_s:
        return DenyRequest(f"it asks to be valid for {request.expiration_s} s")
    return None


def _instance_problem(
    instance: Instance | Absent | Unknown, record: JoinRecord, approval: Approval
) -> DenyRequest | KeepPending | None:
    """Return what is wrong with the instance, or None.

    It must be pending or running. Its launch, group, image, zone, profile and network must be as
    recorded. A value that EC2 does not report keeps the request pending. A value that the record
    does not have is not compared.
    """
    if isinstance(instance, Unknown):
        return KeepPending(instance.reason)
    if isinstance(instance, Absent):
        return KeepPending("EC2 does not know the machine")
    if instance.launched_at != record.launched_at:
        return DenyRequest(
            f"its token was for the launch at {_time(record.launched_at)}, but the machine has "
            "started again"
        )
    if instance.state not in RUNNING_STATES:
        return _deny_launch(f"its machine is {instance.state.value}", approval)
    if instance.group is None and record.group != STANDALONE:
        return KeepPending("EC2 does not say yet which group the machine belongs to")
    if instance.group and record.group == STANDALONE:
        return _deny_launch(
            f"its machine is in the group {instance.group}, but was admitted as one without a "
            "group",
            approval,
        )
    comparisons = (
        ("group", instance.group, record.group),
        ("image", instance.image, record.image),
        ("zone", instance.zone, record.zone),
        ("instance profile", instance.profile, record.profile),
        ("VPC", instance.vpc, record.vpc),
        ("subnet", instance.subnet, record.subnet),
    )
    for what, current, recorded in comparisons:
        if recorded and not current:
            return KeepPending(f"EC2 does not say the {what} of the machine")
        if recorded and current != recorded:
            return _deny_launch(
                f"the {what} of its machine is {current}, but was {recorded} when its token was "
                "made",
                approval,
            )
    return None


def _membership_problem(
    current: CurrentState, record: JoinRecord, approval: Approval, now: datetime
) -> DenyRequest | KeepPending | None:
    """Return what is wrong with the machine's membership in its group, or None.

    A machine without a group needs the operator's permission instead.
    """
    match current.membership:
        case Unknown(reason):
            return KeepPending(reason)
        case Absent() if record.group == STANDALONE:
            return _invitation_problem(current, record, now)
        case Absent():
            return KeepPending("no group of the cluster lists the machine")
        case group, member:
            if group.name != record.group:
                return _deny_launch(
                    f"its machine is in group {group.name}, not {record.group}", approval
                )
            if group.role is not record.role:
                return KeepPending(
                    f"the group {group.name} is no longer tagged as {record.role.value}"
                )
            if not (member.pending or member.in_service):
                return _deny_launch(
                    f"Auto Scaling says that its machine is {member.lifecycle_state}", approval
                )
    return None


def _invitation_problem(
    current: CurrentState, record: JoinRecord, now: datetime
) -> DenyRequest | KeepPending | None:
    """Return why a machine without a group may not join, or None.

    This checks the operator's permission again, because the record of `mint` alone proves nothing.
    """
    invitation = current.invitation
    if isinstance(invitation, Unknown):
        return KeepPending(invitation.reason)
    if not current.user_provisioned:
        return DenyRequest("its machine is in no group, and has no tag of this cluster")
    if isinstance(invitation, Invitation) and invitation.is_valid_for(record.launched_at, now):
        return None
    return DenyRequest(
        "the operator has not admitted this launch of its machine, or the time for it has ended"
    )


def _key_problem(
    key: str, approval: Approval, launch_by_key: str | None, *, has_node: bool
) -> DenyRequest | None:
    """Return a denial if this launch may not use the key, or None.

    `key` is the SHA-256 of the public key, and belongs to only one launch. A launch may change its
    key only while it has no Node. A new key beyond MOST_KEYS ends the launch.
    """
    if launch_by_key not in (None, approval.launch):
        return DenyRequest("another machine has already joined with its key")
    if key in approval.client_keys:
        # The machine repeats an earlier request.
        return None
    if approval.client_keys and has_node:
        return DenyRequest("it has a new key, but its machine already has a Node")
    if len(approval.client_keys) >= MOST_KEYS:
        return _deny_launch(f"{MOST_KEYS} keys were already accepted for this launch", approval)
    return None


def _node_problem(
    node: Node | Absent | Unknown, record: JoinRecord
) -> DenyRequest | KeepPending | None:
    """Return why an existing Node stands against a first client certificate, or None.

    A Node with the machine's name may exist if it is not Ready. Its providerID must then be empty
    or name this instance.
    """
    if isinstance(node, Unknown):
        return KeepPending(node.reason)
    if isinstance(node, Absent):
        return None
    if node.ready:
        return DenyRequest(f"Node {node.name} is Ready: its machine has a certificate")
    if node.provider_id and instance_of_provider_id(node.provider_id) != record.instance:
        return DenyRequest(f"Node {node.name} says that it is {node.provider_id}")
    return None


def _names_problem(
    parsed: ParsedRequest, instance: Instance, node_name: str
) -> DenyRequest | KeepPending | None:
    """Return what is wrong with the requested names and addresses, or None.

    EC2 must report all of them for this instance.
    """
    if instance.address is None and not instance.ipv6_addresses:
        return KeepPending("EC2 does not say the address of the machine")
    if node_name != instance.id and not belongs_to_node(node_name):
        return DenyRequest(f"{node_name} is not a name for a machine")
    requested = set(parsed.names)
    unconfirmed = requested - names_of(instance, node_name)
    if unconfirmed and unconfirmed <= expected_private_names(instance):
        return KeepPending("EC2 does not say the private DNS name of the machine yet")
    if unconfirmed:
        name = format_names(min(unconfirmed))
        return DenyRequest(f"EC2 does not say that {name} belongs to the machine")
    main_names = main_names_of(instance, node_name)
    if not main_names & requested:
        return DenyRequest("it asks for neither the machine's name nor its primary address")
    return None


def _time(at: datetime) -> str:
    return f"{at:%F %T} UTC"
