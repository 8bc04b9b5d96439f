"""The interfaces that `approve` uses. Their errors are those of functions/reconcile/ports.py."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from functions.domain.machine.facts import Absent, InstanceRecord
from functions.domain.objects.join_records import Approval, Invitation, JoinRecord
from functions.domain.objects.resources import Group, Instance, InstanceId, Node
from functions.join.certificate_request import CertificateRequest
from functions.join.issued_certificate import Certificate

KeyCheck = Callable[[bytes, bytes], str | None]
"""Takes a PKCS #10 request and its public key, both in DER.

Returns what is wrong with the key or the signature, or None.
"""

CertificateReader = Callable[[str], Certificate | str]
"""Reads a certificate in the form that the API server returns.

If the certificate cannot be read, the result is a text with the reason.
"""


class Ec2(Protocol):
    """The read of EC2 that shows the current launch and the addresses of a machine."""

    def instance(self, instance: InstanceId) -> Instance | Absent: ...


class AutoScaling(Protocol):
    """The read of Auto Scaling that shows which group lists a machine."""

    def groups(self, cluster: str) -> tuple[Group, ...]: ...


class Table(Protocol):
    """The items in Regrow's table. `approve` writes only approvals and client keys."""

    def joins(self) -> tuple[JoinRecord, ...]: ...

    def joins_of(self, instance: InstanceId) -> tuple[JoinRecord, ...]: ...

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        """Return the operator's permission to join for a machine without an Auto Scaling group."""

    def records(self) -> tuple[InstanceRecord, ...]:
        """Return the records of all machines that were ever healthy, however they joined."""

    def approvals_of(self, instance: InstanceId) -> tuple[Approval, ...]: ...

    def write_approval(
        self, approval: Approval, *, instead_of: Approval | None, keep_until: datetime
    ) -> None:
        """Write the approval. `instead_of` is the approval that was read, None if there was none.

        Raises ConflictError if the item has changed since it was read.
        """

    def launch_by_key(self, key_sha256: str) -> str | None:
        """Return the launch that this client key belongs to, or None."""

    def write_key(self, key_sha256: str, launch: str, *, keep_until: datetime) -> None:
        """Bind a client key to a launch. Raises ConflictError if it belongs to another launch."""


class Kubernetes(Protocol):
    """The calls to the API server that read and decide certificate signing requests."""

    def requests(self) -> tuple[CertificateRequest, ...]:
        """Return the certificate signing requests that are pending or have a certificate."""

    def version(self) -> str:
        """Return the version of the API server."""

    def approve(
        self, request: CertificateRequest, *, reason: str, message: str, at: datetime
    ) -> None:
        """Approve exactly the request that was checked. Raises ConflictError if it has changed."""

    def deny(self, request: CertificateRequest, *, reason: str, message: str, at: datetime) -> None:
        """Deny exactly the request that was checked. Kubernetes cannot take this back."""

    def node(self, name: str) -> Node | Absent: ...


class Journal(Protocol):
    """The log and the metrics of the function."""

    def info(self, what: str, **fields: object) -> None: ...

    def count(self, what: str) -> None: ...

    def gauge(self, what: str, value: float) -> None: ...


@dataclass(frozen=True)
class ApprovePorts:
    """Every client that `approve` may need.

    `initialised_by` returns the instance that created the cluster, or None.
    """

    ec2: Ec2
    autoscaling: AutoScaling
    table: Table
    kubernetes: Kubernetes
    initialised_by: Callable[[], InstanceId | None]
    wrong_with_key: KeyCheck
    read_certificate: CertificateReader
    journal: Journal
