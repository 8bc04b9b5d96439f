"""The interfaces that `mint` uses. Clients implement them, and tests use small models.

Every method raises RetryableError if the service does not answer. It raises ConflictError if a
precondition fails, and ConfigurationError if the operator must correct something.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from functions.domain.etcd.restore import Restore
from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.objects.resources import Group, Instance, InstanceId, Node
from functions.join.bootstrap_token import BootstrapToken
from functions.join.bundle import ApiServer, JoinBundle


class Ec2(Protocol):
    """The reads of EC2 that show a machine's launch and the Kubernetes version of its image."""

    def instance(self, instance: InstanceId) -> Instance | Absent: ...

    def image_tags(self, image: str) -> dict[str, str] | Absent: ...


class AutoScaling(Protocol):
    """The read of Auto Scaling that proves a machine's group and role."""

    def groups(self, cluster: str) -> tuple[Group, ...]:
        """Return the groups that have the cluster's tag."""


class Kubernetes(Protocol):
    """The calls to the API server that check the cluster, and create and delete tokens."""

    def node(self, name: str) -> Node | Absent: ...

    def version(self) -> str: ...

    def auto_approves_certificates(self, group: str) -> bool:
        """Whether the cluster approves certificate requests of this token group without a check."""

    def tokens_that_sign_cluster_info(self) -> tuple[str, ...]:
        """Return the ids of the tokens that sign kube-public/cluster-info."""

    def api_server(self) -> ApiServer:
        """Return the URL and the authority of the API server."""

    def create_token(self, token: BootstrapToken) -> str:
        """Create the token's Secret and return its uid. Raises ConflictError if the id exists."""

    def delete_token(self, token_id: str, uid: str | None) -> None:
        """Delete the token, by the uid of its Secret if that is known.

        It is not an error if the token is gone or was replaced.
        """


class Bundles(Protocol):
    """The store from which each machine fetches its own bundle."""

    def put(self, bundle: JoinBundle, key: str = "") -> None:
        """Store the bundle under this KMS key. Raises ConflictError if there is one already."""

    def exists(self, machine: InstanceId, token_id: str) -> bool:
        """Whether the machine's bundle exists and has this token."""

    def delete(self, machine: InstanceId) -> bool:
        """Delete the bundle. Return whether one existed."""


class Table(Protocol):
    """The items in Regrow's table. `mint` writes only join records."""

    def joins(self) -> tuple[JoinRecord, ...]:
        """Return the join records of all machines."""

    def admission(self) -> Admission | Absent:
        """Return the control plane that may join now. The function `remediate` writes this."""

    def admission_of(self, instance: InstanceId) -> Admission | Absent:
        """Return until when a machine of any role has time to join. `remediate` writes this."""

    def restore_if_allowed(self) -> Restore | None:
        """Return the open restore of etcd, or else the last one."""

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        """Return the operator's permission to join for a machine without an Auto Scaling group."""

    def joins_of(self, instance: InstanceId) -> tuple[JoinRecord, ...]:
        """Return the join records of all launches of an instance, the latest last."""

    def approvals_of(self, instance: InstanceId) -> tuple[Approval, ...]: ...

    def write_join(
        self, record: JoinRecord, *, instead_of: JoinRecord | None, keep_until: datetime | None
    ) -> None:
        """Write a new record, or replace the record that was read.

        Raises ConflictError if another call has written it since.
        """


@dataclass(frozen=True)
class MintPorts:
    """Every client that `mint` may use."""

    ec2: Ec2
    autoscaling: AutoScaling
    kubernetes: Kubernetes
    bundles: Bundles
    table: Table
    thread_pool: Callable[[int], Executor] = ThreadPoolExecutor
    """Makes a thread pool, so that `mint` can make several calls at the same time."""
