"""The records that tie a machine to one token, one Node name and its certificates.

Each launch has two records, so that each record has only one writer. The function `mint` writes the
join record, and `approve` writes the approval.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.objects.resources import InstanceId, Role

TOKEN_ID = re.compile(r"[a-z0-9]{6}")
BOOTSTRAP_USER_PREFIX = "system:bootstrap:"
NODE_USER_PREFIX = "system:node:"
NODES_GROUP = "system:nodes"
BOOTSTRAPPERS_GROUP = "system:bootstrappers"
AUTHENTICATED_GROUP = "system:authenticated"
# Regrow never uses kubeadm's own group, because Kubernetes approves its requests without a check.
TOKEN_GROUPS = {
    Role.WORKER: "system:bootstrappers:regrow:worker",
    Role.CONTROL_PLANE: "system:bootstrappers:regrow:control-plane",
}
# At most this much of a gap between two passes counts towards the join deadline.
# While a machine joins, a pass normally comes every few seconds.
MAX_UNOBSERVED = timedelta(seconds=30)
# A machine gets a new token if the old one expires within this time.
_RENEWED_BEFORE = timedelta(seconds=60)
CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client-kubelet"
SERVING_SIGNER = "kubernetes.io/kubelet-serving"

NODE_REGISTERED = "its Node has registered"


class JoinState(Enum):
    """The progress of the function `mint` for one launch."""

    # `mint` has begun. The token and the bundle may exist or not.
    MINTING = "minting"
    # The machine can fetch its bundle.
    ISSUED = "issued"
    # The token and the bundle are deleted. The machine has joined, or it never will.
    ENDED = "ended"


@dataclass(frozen=True)
class JoinRecord:
    """One launch of an instance, with the Node name and the role that it may join with.

    - `launched_at`: EC2's LaunchTime. If an instance is stopped and started again, this is a new
      launch.
    - `group`: the name of the Auto Scaling group, or STANDALONE.
    - `token_id`: the public part of the bootstrap token. The record never has the secret part.
    - `busy_until`: in the state MINTING, another call of `mint` may work on the record until then.
    - `secret_uid`: the uid of the token's Secret, None if it is not known.
    - `end_reason`: why the token was revoked.

    All times are in UTC.
    """

    instance: InstanceId
    launched_at: datetime
    group: str
    role: Role
    node_name: str
    zone: str
    image: str
    token_id: str
    state: JoinState
    issued_at: datetime
    token_expires_at: datetime
    busy_until: datetime
    secret_uid: str | None = None
    end_reason: str | None = None
    # Set when the machine is gone for good. DynamoDB deletes the record after this time.
    keep_until: datetime | None = None
    # These three fields are about the instance. They are empty if EC2 did not return them.
    profile: str = ""
    vpc: str = ""
    subnet: str = ""

    @property
    def launch(self) -> str:
        """Return the table's key for this launch."""
        return launch_key(self.instance, self.launched_at)

    @property
    def is_open(self) -> bool:
        """Return whether a token or a bundle of this launch may still exist."""
        return self.state is not JoinState.ENDED

    def token_is_valid(self, at: datetime) -> bool:
        """Return whether the token is valid for long enough to join."""
        return at + _RENEWED_BEFORE < self.token_expires_at


@dataclass(frozen=True)
class Admission:
    """The permission of the function `remediate` for a machine to join until `deadline`, in UTC.

    Passes write the admission again while the machine joins. If no pass could work for a while, the
    next pass extends the deadline.

    All control planes share one admission, so that they join one after another. It also says that
    etcd is ready for one more member, because only `remediate` can see that. The next control plane
    gets it after `deadline`, or as soon as this one no longer needs it.
    """

    instance: InstanceId
    deadline: datetime
    updated_at: datetime

    def matches(self, instance: InstanceId, launched_at: datetime) -> bool:
        """Return whether the admission is for this instance and was written since this launch."""
        return self.instance == instance and self.updated_at >= launched_at

    def extended(self, at: datetime) -> Admission:
        """Return the admission with the new deadline after a pass at this time.

        At most MAX_UNOBSERVED of the time since the last pass counts, and the rest extends the
        deadline. So the deadline comes at some time, even if only a few passes succeed.
        """
        since_last_pass = at - self.updated_at
        lost_time = max(since_last_pass - MAX_UNOBSERVED, timedelta(0))
        return Admission(self.instance, self.deadline + lost_time, at)


@dataclass(frozen=True)
class Invitation:
    """The operator's permission for one machine without a group to join as a worker.

    It is valid for one launch, and times are in UTC. Only the function `drill` can write it, for
    the command `regrow admit`. A tag is not enough, because more people may set tags.
    """

    instance: InstanceId
    launched_at: datetime
    until: datetime

    def is_valid_for(self, launched_at: datetime, at: datetime) -> bool:
        """Return whether the permission is for this launch and has not expired."""
        return self.launched_at == launched_at and at < self.until


@dataclass(frozen=True)
class Approval:
    """The approvals of one launch, or the proof that it must not join.

    The uid and the key identify a certificate request. The key is stored as the SHA-256 of the
    public key (SubjectPublicKeyInfo, DER), in hex. If a request was lost, the machine sends another
    one with a new key. `denial_reason` is the proof that the machine must not join.

    `certificates` has the SHA-256 of each issued client certificate, in hex, the latest last. The
    latest certificate is valid from `certified_at` to `certified_until`.
    """

    instance: InstanceId
    launched_at: datetime
    client_uid: str | None = None
    client_key_sha256: str | None = None
    client_approved_at: datetime | None = None
    serving_uid: str | None = None
    serving_key_sha256: str | None = None
    serving_approved_at: datetime | None = None
    denial_reason: str | None = None
    earlier_client_keys: tuple[str, ...] = ()
    certificates: tuple[str, ...] = ()
    certified_at: datetime | None = None
    certified_until: datetime | None = None

    @property
    def client_keys(self) -> tuple[str, ...]:
        """Return the keys of all approved client requests, the latest last."""
        if not self.client_key_sha256:
            return self.earlier_client_keys
        return (*self.earlier_client_keys, self.client_key_sha256)

    @property
    def launch(self) -> str:
        """Return the table's key for this launch."""
        return launch_key(self.instance, self.launched_at)


def launch_key(instance: InstanceId, launched_at: datetime) -> str:
    """Return the table's key for one launch. Later launches of the same instance sort after it."""
    return f"{instance}#{launched_at:%Y-%m-%dT%H:%M:%SZ}"
