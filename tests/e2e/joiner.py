"""Launch a machine that does not join by itself, and act with the credentials of that machine."""

from __future__ import annotations

import base64
import json
from collections.abc import Container, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from botocore.exceptions import ClientError
from kubernetes import client

from lab.cluster import wait_for
from lab.drills.helpers.actions import set_capacity
from lab.drills.helpers.stolen_token import (
    aws_as,
    bundle_name,
    bundle_of,
    client_with,
    forget_abandoned,
    run_in,
)
from tests.e2e.scene import Scene


@dataclass(frozen=True)
class Outcome:
    """The result of a certificate request.

    `refused` is the HTTP status if the API server rejected the request.
    """

    word: str
    reason: str = ""
    refused: int | None = None
    convicted: str | None = None


@dataclass(frozen=True)
class Joiner:
    """One launch of one machine, as EC2, Regrow's table and the cluster know it."""

    scene: Scene
    id: str

    def ask(self, function: str) -> dict[str, Any]:
        """Invoke the function `mint` or `approve` for this machine, and return its answer."""
        answer = self.scene.invoke(function, {"machine": self.id})
        assert "FunctionError" not in answer, answer["said"]
        said: dict[str, Any] = json.loads(answer["said"])
        return said

    def described(self) -> dict[str, Any]:
        found = self.scene.client("ec2").describe_instances(InstanceIds=[self.id])
        instance: dict[str, Any] = found["Reservations"][0]["Instances"][0]
        return instance

    def record(self, partition: str = "join") -> dict[str, Any] | None:
        """Return the join record of the latest launch, or its record in another partition."""
        items = [
            item for item in self.scene.cluster.query(partition) if item["instance"]["S"] == self.id
        ]
        return max(items, key=lambda item: item["sk"]["S"], default=None)

    def state(self) -> str | None:
        record = self.record()
        return record["state"]["S"] if record else None

    def token_id(self) -> str:
        record = self.record()
        assert record
        return str(record["token_id"]["S"])

    def denied(self) -> str | None:
        """Return the approver's proof against this machine, or None."""
        approval = self.record("approval")
        return approval.get("denied", {}).get("S") if approval else None

    def write(self, item: dict[str, Any]) -> None:
        self.scene.client("dynamodb").put_item(TableName=self._table, Item=item)

    def forget(self, item: dict[str, Any]) -> None:
        key = {name: item[name] for name in ("pk", "sk")}
        self.scene.client("dynamodb").delete_item(TableName=self._table, Key=key)

    def acquit(self) -> None:
        if approval := self.record("approval"):
            self.forget(approval)

    @contextmanager
    def recorded_otherwise(self, **changes: str | None) -> Iterator[None]:
        """Change fields of the join record temporarily. Without changes, remove the record."""
        record = self.record()
        assert record
        if changes:
            self.write(
                record
                | {name: {"S": value} for name, value in changes.items() if value is not None}
            )
        else:
            self.forget(record)
        try:
            yield
        finally:
            self.write(record)

    def rest_is_over(self) -> None:
        """Expire the claim of an earlier `mint` call, so that the next call need not wait."""
        record = self.record()
        if record and record["state"]["S"] == "minting":
            self.write(record | {"busy_until": {"S": datetime.now(UTC).isoformat()}})

    def run(self, *argv: str) -> str:
        """Run a command as root on the machine, and return its output."""
        return run_in(self.scene.cluster, self.id, *argv)

    def aws(self, service: str) -> Any:
        """Return a client with the credentials that the metadata service gives this machine."""
        return aws_as(self.scene.cluster, self.id, service)

    @property
    def bundle_name(self) -> str:
        return bundle_name(self.scene.cluster, self.id)

    def bundle(self) -> dict[str, str]:
        """Return the bundle of this machine, read with the machine's own credentials."""
        return bundle_of(self.scene.cluster, self.id)

    def has_bundle(self) -> bool:
        with suppress(ClientError):
            self.scene.client("ssm").get_parameter(Name=self.bundle_name)
            return True
        return False

    @property
    def _table(self) -> str:
        return f"regrow-{self.scene.cluster.name}"


def secret_of(token_id: str) -> str:
    """Return the name of the token's Secret."""
    return f"bootstrap-token-{token_id}"


def is_let_in(api: client.ApiClient) -> bool:
    """Return whether the API server authenticates the token of this client."""
    try:
        client.CertificatesV1Api(api).list_certificate_signing_request()
    except client.ApiException as refusal:
        assert refusal.status == 401, refusal
        return False
    return True


def as_function(scene: Scene, name: str, service: str) -> Any:
    """Return a client with the IAM role of a deployed function."""
    sts = scene.client("sts")
    role = f"arn:aws:iam::{sts.get_caller_identity()['Account']}:role/{scene.function(name)}"
    given = sts.assume_role(RoleArn=role, RoleSessionName="e2e")["Credentials"]
    return client_with(
        service, given["AccessKeyId"], given["SecretAccessKey"], given["SessionToken"]
    )


def answer_of(aws: Any, operation: str, **arguments: Any) -> str:
    """Call an AWS operation, and return `ok` or the error code."""
    try:
        getattr(aws, operation)(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "ok"


@contextmanager
def launched(scene: Scene, *, let_alone: bool = True) -> Iterator[Joiner]:
    """Launch one additional worker, and yield it when it runs.

    With `let_alone`, only the test calls `mint` and `approve` for the worker. At the end the group
    has its previous size, and the machine is gone whether it joined or not.
    """
    autoscaling, group = (
        scene.client("autoscaling"),
        {"AutoScalingGroupName": scene.cluster.worker_group},
    )
    before, desired = scene.cluster.members()
    try:
        with patient(scene) if let_alone else nullcontext():
            set_capacity(scene.cluster, desired + 1)
            wait_for("a machine that runs", lambda: bool(_running(scene, before)), every_s=0.05)
            yield Joiner(scene, _running(scene, before)[0])
    finally:
        # Suspend launches, so that Auto Scaling does not replace the instances terminated below.
        autoscaling.suspend_processes(**group, ScalingProcesses=["Launch"])
        for machine in scene.cluster.members()[0].keys() - before:
            # The call fails if the instance is already terminating.
            with suppress(ClientError):
                autoscaling.terminate_instance_in_auto_scaling_group(
                    InstanceId=machine, ShouldDecrementDesiredCapacity=False
                )
            scene.look_at(machine)
        take_back(scene, *pending(scene))
        wait_for("its end", lambda: scene.cluster.members()[0].keys() <= before.keys())
        set_capacity(scene.cluster, desired)
        autoscaling.resume_processes(**group, ScalingProcesses=["Launch"])
        forget_abandoned(scene.cluster)


@contextmanager
def patient(scene: Scene) -> Iterator[None]:
    """Pause the worker group and extend its launch hook, so that the test can take its time.

    The hook needs a long timeout, because Regrow sends no lifecycle heartbeats meanwhile.
    """
    autoscaling, group = scene.client("autoscaling"), scene.cluster.worker_group
    hooks = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group)["LifecycleHooks"]
    (hook,) = [one for one in hooks if one["LifecycleTransition"].endswith("LAUNCHING")]
    before = {key: value for key, value in hook.items() if key != "GlobalTimeout"}
    autoscaling.put_lifecycle_hook(**before | {"HeartbeatTimeout": 7200})
    try:
        with paused(scene):
            yield
    finally:
        autoscaling.put_lifecycle_hook(**before)


@contextmanager
def paused(scene: Scene) -> Iterator[None]:
    """Pause the worker group during the block. The test may end the pause earlier."""
    group = scene.cluster.worker_group
    scene.ask({"do": "pause", "of": group, "minutes": 30, "reason": "a test is at work"})
    try:
        yield
    finally:
        scene.ask({"do": "resume", "of": group})


@contextmanager
def without_sweeps(scene: Scene) -> Iterator[None]:
    """Disable the scheduled sweep, because it would decide certificate requests during the test."""
    events = scene.client("events")
    rules = [
        rule["Name"] for rule in events.list_rules()["Rules"] if rule.get("ScheduleExpression")
    ]
    assert rules
    for rule in rules:
        events.disable_rule(Name=rule)
    try:
        yield
    finally:
        for rule in rules:
            events.enable_rule(Name=rule)


def _running(scene: Scene, before: Container[str]) -> list[str]:
    members = scene.cluster.members()[0].items()
    return [
        machine
        for machine, state in members
        if machine not in before
        and state == "Pending:Wait"
        and scene.state_of(machine) == "running"
    ]


def word_on(scene: Scene, name: str) -> tuple[str, str]:
    """Return the state of a certificate request (Approved, Denied or Pending) and the reason."""
    status = _requests(scene).read_certificate_signing_request(name).status
    for condition in status.conditions or []:
        return str(condition.type), str(condition.message)
    return "Pending", ""


def await_certificate(scene: Scene, name: str) -> bytes:
    """Wait until the cluster's signer has signed an approved request, and return the PEM."""

    def certificate() -> str:
        return _requests(scene).read_certificate_signing_request(name).status.certificate or ""

    wait_for(f"the certificate of {name}", lambda: bool(certificate()), every_s=0.05)
    return base64.b64decode(certificate())


def take_back(scene: Scene, *names: str) -> None:
    """Delete certificate requests, because an undecided request would stay for a day."""
    for name in names:
        with suppress(client.ApiException):
            _requests(scene).delete_certificate_signing_request(name)


def pending(scene: Scene) -> list[str]:
    found = _requests(scene).list_certificate_signing_request().items
    return [request.metadata.name for request in found if not request.status.conditions]


def _requests(scene: Scene) -> client.CertificatesV1Api:
    return client.CertificatesV1Api(scene.core.api_client)
