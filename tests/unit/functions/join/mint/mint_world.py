"""A small in-memory world for the minter, with the real services' preconditions and conflicts.

Every call goes through `before` and `after`. A test uses them to fail the call, to kill the
function, or to inject another event. `violations` records each forbidden event at the moment when
it happens.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from threading import RLock
from typing import Any

from functions.domain.etcd.restore import Restore
from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import (
    Admission,
    Approval,
    Invitation,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import (
    VERSION_TAG,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Node,
)
from functions.errors import ConflictError, RetryableError
from functions.join.bootstrap_token import BootstrapToken
from functions.join.bundle import ApiServer, JoinBundle
from functions.join.mint import handle
from functions.join.mint_ports import MintPorts
from functions.settings import Settings
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, TWO, group, member
from tests.model.in_turn import InTurn
from tests.unit.functions.join.mint.launches import API_SERVER, IMAGE, launched

ABOUT_ONE = {"machine": ONE}


@dataclass(frozen=True)
class Call:
    """One call to an external service. `nth` counts the calls of this method from 1."""

    method: str
    nth: int


def _nothing(call: Call) -> None:
    """Leave the call unchanged."""


def _choose(seed: int = 7) -> Callable[[str], str]:
    return random.Random(seed).choice  # noqa: S311 - foreseeable on purpose


@dataclass
class MintWorld:
    """The state of every fake service.

    `secrets` holds the cluster's bootstrap tokens by ID, each with the UID of its Secret.
    """

    now: datetime = NOW
    instance: Instance | Absent = field(default_factory=launched)
    settings: Settings = SETTINGS
    groups: tuple[Group, ...] = (group(member(ONE, "Pending:Wait"), member(TWO)),)
    image_tags: dict[str, str] | Absent = field(default_factory=lambda: {VERSION_TAG: "v1.36.3"})
    node: Node | Absent = field(default_factory=Absent)
    version: str = "v1.36.3"
    signing: tuple[str, ...] = ()
    approved_unseen: frozenset[str] = frozenset()
    # The Kubernetes groups for which `auto_approves_certificates` fails.
    no_answer_about: frozenset[str] = frozenset()
    joins: dict[str, JoinRecord] = field(default_factory=dict)
    kept_until: dict[str, datetime | None] = field(default_factory=dict)
    approvals: tuple[Approval, ...] = ()
    admission: Admission | Absent = field(default_factory=Absent)
    invitation: Invitation | Absent = field(default_factory=Absent)
    restore: Restore | None = None
    secrets: dict[str, tuple[str, BootstrapToken]] = field(default_factory=dict)
    bundles: dict[InstanceId, JoinBundle] = field(default_factory=dict)
    # The KMS key of the last bundle.
    kms_key: str | None = None
    # The time at which a bundle was last deleted.
    deleted_at: datetime | None = None
    calls: Counter[str] = field(default_factory=Counter)
    violations: list[str] = field(default_factory=list)
    before: Callable[[Call], None] = _nothing
    after: Callable[[Call], None] = _nothing
    choose: Callable[[str], str] = field(default_factory=_choose)
    lock: Any = field(default_factory=RLock)

    @property
    def ports(self) -> MintPorts:
        edges = _Ec2(self), _AutoScaling(self), _Kubernetes(self), _Bundles(self), _Table(self)
        return MintPorts(*edges, InTurn)

    @property
    def record(self) -> JoinRecord | None:
        """Return the join record of the machine's latest launch, or None."""
        own = [launch for launch, record in self.joins.items() if record.instance == ONE]
        return self.joins[max(own)] if own else None

    def mint(self, request: object = ABOUT_ONE) -> dict[str, Any]:
        return handle(request, self.ports, self.settings, now=self.now, choose=self.choose)

    def did(self) -> str:
        return str(self.mint()["did"])

    def settle(self, *, within: timedelta = timedelta(minutes=2)) -> str:
        """Call the minter every 2 s, as passes do. Return the first result other than "held"."""
        end = self.now + within
        while (did := self.did()) == "held":
            assert self.now < end, self.mint()["reason"]
            self.now += timedelta(seconds=2)
        return did

    def end_launch(self) -> None:
        """Terminate the instance and remove it from its group."""
        assert isinstance(self.instance, Instance)
        self.instance = replace(self.instance, state=InstanceState.TERMINATED, address=None)
        self.groups = (group(member(TWO)),)

    @contextmanager
    def call(self, method: str) -> Iterator[None]:
        with self.lock:
            self.calls[method] += 1
            call = Call(method, self.calls[method])
        self.before(call)
        with self.lock:
            yield
        self.after(call)

    def live_tokens(self) -> list[BootstrapToken]:
        return [token for _, token in self.secrets.values() if token.expires_at > self.now]


@dataclass
class _Edge:
    world: MintWorld


class _Ec2(_Edge):
    def instance(self, instance: InstanceId) -> Instance | Absent:
        with self.world.call("instance"):
            assert instance == ONE
            return self.world.instance

    def image_tags(self, image: str) -> dict[str, str] | Absent:
        with self.world.call("image_tags"):
            assert image == IMAGE
            return self.world.image_tags


class _AutoScaling(_Edge):
    def groups(self, cluster: str) -> tuple[Group, ...]:
        with self.world.call("groups"):
            assert cluster == CLUSTER
            return self.world.groups


class _Kubernetes(_Edge):
    def node(self, name: str) -> Node | Absent:
        with self.world.call("node"):
            assert name == ONE
            return self.world.node

    def version(self) -> str:
        with self.world.call("version"):
            return self.world.version

    def auto_approves_certificates(self, group: str) -> bool:
        with self.world.call("auto_approves_certificates"):
            if group in self.world.no_answer_about:
                raise RetryableError(f"no answer about {group}")
            return group in self.world.approved_unseen

    def tokens_that_sign_cluster_info(self) -> tuple[str, ...]:
        with self.world.call("tokens_that_sign_cluster_info"):
            return self.world.signing

    def api_server(self) -> ApiServer:
        with self.world.call("api_server"):
            return API_SERVER

    def create_token(self, token: BootstrapToken) -> str:
        with self.world.call("create_token"):
            world = self.world
            if token.id in world.secrets:
                raise ConflictError(f"secrets bootstrap-token-{token.id} already exists")
            if world.record is None or (world.record.state, world.record.token_id) != (
                JoinState.MINTING,
                token.id,
            ):
                world.violations.append(f"token {token.id} was created, and no record names it")
            if any(other.machine == token.machine for other in world.live_tokens()):
                world.violations.append("a second live token was created")
            world.secrets[token.id] = (f"uid-of-{token.id}", token)
            return f"uid-of-{token.id}"

    def delete_token(self, token_id: str, uid: str | None) -> None:
        with self.world.call("delete_token"):
            there = self.world.secrets.get(token_id)
            if there and uid in (None, there[0]):
                del self.world.secrets[token_id]


class _Bundles(_Edge):
    def put(self, bundle: JoinBundle, key: str = "") -> None:
        with self.world.call("put_bundle"):
            world = self.world
            if bundle.token.machine in world.bundles:
                raise ConflictError("there is a parameter already")
            if world.deleted_at and world.now < world.deleted_at + timedelta(seconds=30):
                world.violations.append("a parameter was created within 30 s of its deletion")
            if bundle.token.id not in world.secrets:
                world.violations.append(
                    f"a bundle with token {bundle.token.id}, which is not there"
                )
            world.bundles[bundle.token.machine] = bundle
            world.kms_key = key

    def exists(self, machine: InstanceId, token_id: str) -> bool:
        with self.world.call("holds_bundle"):
            return (
                machine in self.world.bundles and self.world.bundles[machine].token.id == token_id
            )

    def delete(self, machine: InstanceId) -> bool:
        with self.world.call("delete_bundle"):
            if self.world.bundles.pop(machine, None) is None:
                return False
            self.world.deleted_at = self.world.now
            return True


class _Table(_Edge):
    def joins(self) -> tuple[JoinRecord, ...]:
        with self.world.call("joins"):
            return tuple(self.world.joins.values())

    def admission(self) -> Admission | Absent:
        with self.world.call("admission"):
            return self.world.admission

    def restore_if_allowed(self) -> Restore | None:
        with self.world.call("restore"):
            return self.world.restore

    def admission_of(self, instance: InstanceId) -> Admission | Absent:
        with self.world.call("admission_of"):
            own = (
                isinstance(self.world.admission, Admission)
                and self.world.admission.instance == instance
            )
            return self.world.admission if own else Absent()

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        with self.world.call("invitation"):
            assert instance == ONE
            return self.world.invitation

    def joins_of(self, instance: InstanceId) -> tuple[JoinRecord, ...]:
        with self.world.call("joins_of"):
            return tuple(
                record
                for _, record in sorted(self.world.joins.items())
                if record.instance == instance
            )

    def approvals_of(self, instance: InstanceId) -> tuple[Approval, ...]:
        with self.world.call("approvals_of"):
            return tuple(
                approval for approval in self.world.approvals if approval.instance == instance
            )

    def write_join(
        self, record: JoinRecord, *, instead_of: JoinRecord | None, keep_until: datetime | None
    ) -> None:
        with self.world.call("write_join"):
            world = self.world
            if world.joins.get(record.launch) != instead_of:
                raise ConflictError("the join record is another one by now")
            if record.state is JoinState.ENDED and (
                record.token_id in world.secrets or world.bundles
            ):
                world.violations.append(f"ended, but something is left of {record.token_id}")
            world.joins[record.launch] = record
            world.kept_until[record.launch] = keep_until
