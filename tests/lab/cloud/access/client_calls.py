"""Each call of the functions' clients, with what it needs in the account."""

from __future__ import annotations

import base64
import json
import secrets
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.backups import BackupsClient
from functions.clients.ec2 import Ec2Client
from functions.clients.join_bundles import JoinBundlesClient
from functions.clients.launch_templates import LaunchTemplatesClient
from functions.clients.load_balancing import LoadBalancingClient
from functions.clients.parameters import read_credentials, read_first_control_plane
from functions.clients.parts import PartsClient
from functions.clients.queues import QueuesClient
from functions.clients.sns import AlertsClient
from functions.clients.table.state_store import StateStore
from functions.clients.zonal_shifts import ZonalShiftsClient
from functions.domain.alerts.messages import AlertAttributes, PendingAlert
from functions.domain.disruption.saved_volumes import CLAIMS_TAG, SavedVolumes
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.membership import NEVER, Membership
from functions.domain.incidents.records import IncidentRecord, News
from functions.domain.machine.facts import Case, FailedLaunch, InstanceRecord, Pause, Phase
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinState
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import CLUSTER_TAG, Group, InstanceId, Role, Transition
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.renewal import Evicted, Renewal, RenewalRequest, Stage
from functions.domain.policy.repair_policy import RepairRecord
from functions.errors import RetryableError
from functions.join.bootstrap_token import generate_token
from functions.join.bundle import ApiServer, JoinBundle
from tests.lab.cloud.access.account import CLUSTER, IMAGE, Account
from tests.unit.functions.join.mint.launches import join

WORKERS, MASTERS = f"regrow-{CLUSTER}-worker", f"regrow-{CLUSTER}-control-plane"
FUNCTIONS = ("remediate", "sweep", "drill", "read", "mint", "approve")
CHECK_RESTORES = {"remediate", "sweep", "drill", "read"}
IDENTITY = {
    "remediate": "remediate",
    "sweep": "remediate",
    "drill": "remediate",
    "read": "read",
    "mint": "mint",
    "approve": "approve",
}
API_SERVER = ApiServer("https://api.tried.test:6443", b"-----BEGIN CERTIFICATE-----\n")
NOW = datetime.now(UTC).replace(microsecond=0)
KEPT = NOW + timedelta(days=400)
OF_SNAPSHOTS = {CLUSTER_TAG: CLUSTER, CLAIMS_TAG: "db/data-0"}


@pytest.fixture(scope="module", autouse=True)
def _published(account: Account) -> None:
    """Store the parameters that a control plane publishes."""
    ssm, some = account.client("ssm"), base64.b64encode(b"some").decode()
    fields = ("ca_data", "client_certificate_data", "client_key_data")
    kubeconfig = json.dumps({"server": API_SERVER.url, **dict.fromkeys(fields, some)})
    for identity in set(IDENTITY.values()):
        ssm.put_parameter(
            Name=f"/regrow/{CLUSTER}/kubeconfig/{identity}", Value=kubeconfig, Type="SecureString"
        )
    founder = account.members(MASTERS)[0]
    ssm.put_parameter(Name=f"/regrow/{CLUSTER}/initialised-by", Value=founder, Type="String")


@dataclass(frozen=True)
class Edges:
    """The clients of one function, with the credentials of its role."""

    account: Account
    function: str

    def client(self, service: str) -> Any:
        return self.account.client(service, self.account.function(self.function))

    @property
    def machine(self) -> InstanceId:
        return InstanceId(self.account.members(WORKERS)[0])

    @property
    def ec2(self) -> Ec2Client:
        return Ec2Client(self.client("ec2"))

    @property
    def autoscaling(self) -> AutoScalingClient:
        return AutoScalingClient(self.client("autoscaling"))

    @property
    def load_balancing(self) -> LoadBalancingClient:
        return LoadBalancingClient(self.client("elbv2"), self.client("elb"))

    @property
    def table(self) -> StateStore:
        return StateStore(self.client("dynamodb"), table=self.account.outputs["TableName"])

    @property
    def bundles(self) -> JoinBundlesClient:
        return JoinBundlesClient(
            self.client("ssm"), cluster=CLUSTER, beside_arn=self.account.outputs["TopicArn"]
        )

    @property
    def queues(self) -> QueuesClient:
        outputs = self.account.outputs
        return QueuesClient(
            self.client("sqs"),
            pass_queue_url=outputs["PassQueueUrl"],
            inbox_queue_url=outputs["InboxQueueUrl"],
        )

    @property
    def alerts(self) -> AlertsClient:
        return AlertsClient(
            self.client("sns"), topic_arn=self.account.outputs["TopicArn"], cluster=CLUSTER
        )

    def read_shifts(self) -> None:
        ZonalShiftsClient(self.client("arc-zonal-shift"), self.client("ec2")).of(())
        # The client needs this only for the zone of a shift.
        self.client("ec2").describe_availability_zones()

    def a_refresh(self) -> None:
        self.autoscaling.start_refresh(WORKERS, extra_percent=0, skips_matching=True)
        self.autoscaling.cancel_refresh(WORKERS)

    def no_protection(self) -> None:
        """Auto Scaling checks the right first, and then that the machine is not pending."""
        with pytest.raises(RetryableError, match="is not in InService"):
            self.autoscaling.protect(WORKERS, [self.machine], protected=False)

    def a_renewal(self) -> None:
        self.table.set_renewing(False)
        self.table.save_renewal(Renewal(WORKERS, Stage.FINISHED, "a test", NOW, NOW))
        self.table.save_evicted(Evicted(WORKERS, self.machine, NOW, ()))
        self.table.delete_evicted(self.machine)

    def identity(self, name: str) -> None:
        read_credentials(self.client("ssm"), f"/regrow/{CLUSTER}/kubeconfig/{name}")

    def founder(self) -> InstanceId | None:
        return read_first_control_plane(self.client("ssm"), CLUSTER)

    @property
    def backups(self) -> BackupsClient:
        return BackupsClient(
            *map(self.client, ("ssm", "s3", "kms")),
            cluster=CLUSTER,
            bucket=self.account.outputs["SnapshotBucket"],
            beside_arn=self.account.outputs["TopicArn"],
        )

    def lend_backups(self) -> None:
        bucket, key = self.account.outputs["SnapshotBucket"], "etcd/lent.db"
        self.account.client("s3").put_object(Bucket=bucket, Key=key, Body=b"")
        self.account.client("ssm").put_parameter(
            Name=f"/regrow/{CLUSTER}/authorities/ab", Value="v", Type="String", Overwrite=True
        )
        snapshot = StoredSnapshot(key, NOW, authorities=("ab",))
        self.backups.grant(snapshot, _some_machine(), authorities=True)
        self.backups.revoke(snapshot, authorities=True)

    def find_snapshots(self) -> None:
        for key in ("etcd/found.db", "etcd/found.db.json"):
            self.account.client("s3").put_object(
                Bucket=self.account.outputs["SnapshotBucket"], Key=key, Body=b"{}"
            )
        assert self.backups.snapshots_until(KEPT, count=9)

    def read_key_state(self) -> None:
        key = self.account.client("kms").create_key()["KeyMetadata"]["Arn"]
        assert self.backups.key_state(key) == "Enabled"

    def save_disks(self, machine: str) -> tuple[str, ...]:
        instance = Ec2Client(self.account.client("ec2")).instance(InstanceId(machine))
        return self.ec2.start_snapshots(instance, (), OF_SNAPSHOTS)

    def delete_snapshot(self, tags: dict[str, str]) -> None:
        admin = Ec2Client(self.account.client("ec2"))
        (snapshot,) = admin.start_snapshots(admin.instance(self.machine), (), tags)
        self.ec2.delete_snapshot(snapshot)

    def saved_volumes(self) -> SavedVolumes:
        return SavedVolumes(self.machine, WORKERS, NOW)

    def write_join(self) -> None:
        first = join(JoinState.MINTING, instance=_some_machine())
        issued = replace(first, state=JoinState.ISSUED, secret_uid="uid")
        self.table.write_join(first, instead_of=None, keep_until=None)
        self.table.write_join(issued, instead_of=first, keep_until=KEPT)

    def write_approval(self) -> None:
        approval = Approval(_some_machine(), NOW)
        self.table.write_approval(approval, instead_of=None, keep_until=KEPT)
        self.table.write_approval(
            replace(approval, client_uid="1"), instead_of=approval, keep_until=KEPT
        )

    def write_key(self) -> None:
        key = secrets.token_hex(32)
        for _ in range(2):
            self.table.write_key(key, "the launch", keep_until=KEPT)

    def bundle(self) -> None:
        machine = _some_machine()
        self.bundles.put(
            JoinBundle(
                CLUSTER, API_SERVER, generate_token(machine, Role.WORKER, secrets.choice, now=NOW)
            )
        )
        assert not self.bundles.exists(machine, "another's")
        assert self.bundles.delete(machine)
        assert not self.bundles.delete(machine)

    def a_case(self) -> None:
        case = Case(_some_machine(), NOW, Phase.CLEANING, WORKERS, None)
        self.table.reserve_repair_slot(case.instance, max_in_flight=3, now=NOW, until=NOW)
        self.table.open_case(case, max_in_flight=3)
        self.table.free_cleanup_slot(case.instance)
        self.table.close_case(case.instance)

    def a_pause(self) -> None:
        self.table.pause(Pause(WORKERS, NOW, "a test"))
        self.table.resume(WORKERS)

    def a_word(self) -> None:
        assert self.table.acquire_once("a test", now=NOW, within=timedelta(days=1))
        self.table.clear_flag("a test")

    def a_record(self) -> None:
        machine = _some_machine()
        self.table.save_instance(InstanceRecord(machine, WORKERS, Role.WORKER, machine, "uid", NOW))


def _some_machine() -> InstanceId:
    return InstanceId(f"i-0{secrets.token_hex(8)}")


ASIDE = PendingAlert(
    "refused#i-0123456789abcdef0",
    "a test",
    "nothing is wrong",
    AlertAttributes(machine="i-0123456789abcdef0"),
)
Call = Callable[[Edges], object]
CALLS: dict[str, tuple[set[str], Call]] = {
    "see an instance": (set(FUNCTIONS), lambda edges: edges.ec2.instance(edges.machine)),
    "see an instance that is not there": (
        set(FUNCTIONS),
        lambda edges: edges.ec2.instance(_some_machine()),
    ),
    "see the fleet": (set(FUNCTIONS), lambda edges: edges.ec2.instances(CLUSTER)),
    "see the groups": (set(FUNCTIONS), lambda edges: edges.autoscaling.groups(CLUSTER)),
    "see what an image is tagged with": (
        {"mint", *CHECK_RESTORES},
        lambda edges: edges.ec2.image_tags(IMAGE),
    ),
    "see the hooks of other programs": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.autoscaling.other_hooks(WORKERS),
    ),
    "read the boot log": ({"remediate"}, lambda edges: edges.ec2.console_output(edges.machine)),
    "schedule a later reconcile request": (
        {"remediate", "sweep", "drill"},
        lambda edges: edges.queues.enqueue_later(
            ReconcileRequest(edges.machine, "a test"), now=NOW, after=timedelta(seconds=2)
        ),
    ),
    "send a reconcile request now": (
        {"remediate", "sweep", "drill"},
        lambda edges: edges.queues.enqueue_now(
            QueuedRequest(ReconcileRequest(edges.machine, "a test"), "a test")
        ),
    ),
    "see what EC2 has scheduled for a machine": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.ec2.scheduled_events(edges.machine),
    ),
    "see all that EC2 has scheduled": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.ec2.all_scheduled_events(),
    ),
    "see which machines do not reach a volume": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.ec2.failed_ebs_checks(),
    ),
    "list interrupted Spot instances": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.ec2.spot_interruptions(now=NOW),
    ),
    "notify the operator": (
        {"remediate", "sweep"},
        lambda edges: edges.alerts.send("test", "a test", "nothing is wrong"),
    ),
    "see which hooks hold a machine": (
        {"remediate", "drill"},
        lambda edges: edges.autoscaling.heartbeat(edges.machine, WORKERS, Transition.TERMINATING),
    ),
    "see the hooks of a group": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.autoscaling.own_hooks(WORKERS),
    ),
    "take a machine out of a target group": (
        {"remediate"},
        lambda edges: deregister(edges),
    ),
    "put it back into a target group": (
        {"remediate"},
        # For an instance that is already registered, the call would need no permission.
        lambda edges: edges.load_balancing.register(
            _some_machine(), edges.account.outputs["ApiTargetGroupArn"]
        ),
    ),
    "see where it is a target": (
        {"remediate", "drill", "read"},
        lambda edges: edges.load_balancing.targets(
            edges.machine, (edges.account.outputs["ApiTargetGroupArn"],)
        ),
    ),
    "read the tags of a load balancer": (
        {"sweep", "drill", "read"},
        lambda edges: edges.load_balancing.tags(edges.account.outputs["ApiTargetGroupArn"]),
    ),
    "search a VPC for its targets": (
        {"remediate", "drill", "read"},
        lambda edges: list(edges.load_balancing.targets_in_vpc(edges.machine, "vpc-0", besides=())),
    ),
    "suspend launches": (
        {"remediate"},
        lambda edges: edges.autoscaling.suspend_launch(MASTERS, "a test", until=NOW),
    ),
    "look for the event rule": (
        {"sweep"},
        lambda edges: PartsClient(edges.client).has_enabled_rule(f"regrow-{CLUSTER}-events"),
    ),
    "look for a dead-letter queue": (
        {"sweep"},
        lambda edges: PartsClient(edges.client).has_queue(
            edges.account.outputs["PassDeadQueueUrl"]
        ),
    ),
    "look for the issuer's files": (
        {"sweep"},
        lambda edges: PartsClient(edges.client).has_issuer_files(
            f"regrow-{CLUSTER}-issuer-{'0' * 16}"
        ),
    ),
    "read zonal shifts": ({"remediate", "sweep"}, Edges.read_shifts),
    "suspend a refresh": (
        {"remediate"},
        lambda edges: edges.autoscaling.suspend_process(MASTERS, "InstanceRefresh"),
    ),
    "resume a refresh": (
        {"remediate", "sweep"},
        lambda edges: edges.autoscaling.resume_process(MASTERS, "InstanceRefresh"),
    ),
    "resume launches": ({"sweep"}, lambda edges: edges.autoscaling.resume_launch(MASTERS)),
    "read all that is known of a machine": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.table.load_instance_state(edges.machine, now=NOW),
    ),
    "read the items of a batch at once": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.table.reading_ahead([edges.machine]),
    ),
    "read its join records": (set(FUNCTIONS), lambda edges: edges.table.joins_of(edges.machine)),
    "read what was written down of machines": (
        {"remediate", "sweep", "drill", "read", "approve"},
        lambda edges: edges.table.records(),
    ),
    "read all join records": (set(FUNCTIONS), lambda edges: edges.table.joins()),
    "read its approvals": (set(FUNCTIONS), lambda edges: edges.table.approvals_of(edges.machine)),
    "read whose a key is": (
        {"remediate", "sweep", "drill", "read", "approve"},
        lambda edges: edges.table.launch_by_key("ab" * 32),
    ),
    "read the cases": ({"remediate", "sweep", "drill", "read"}, lambda edges: edges.table.cases()),
    "read the history": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.table.history(edges.machine),
    ),
    "read which control plane is admitted": (
        {"remediate", "sweep", "drill", "read", "mint"},
        lambda edges: edges.table.admission(),
    ),
    "read until when a machine may join": (
        {"remediate", "sweep", "drill", "read", "mint"},
        lambda edges: edges.table.admission_of(edges.machine),
    ),
    "store the join deadline of a worker": (
        {"remediate"},
        lambda edges: edges.table.save_worker_admission(Admission(edges.machine, NOW, NOW)),
    ),
    "write a join record": ({"mint"}, Edges.write_join),
    "write an approval": ({"approve"}, Edges.write_approval),
    "bind a key to a launch": ({"approve"}, Edges.write_key),
    "open and close a case": ({"remediate"}, Edges.a_case),
    "pause and resume": ({"drill"}, Edges.a_pause),
    "store an invitation": (
        {"drill"},
        lambda edges: edges.table.save_invitation(Invitation(edges.machine, NOW, NOW)),
    ),
    "read whether it may": (set(FUNCTIONS), lambda edges: edges.table.invitation(edges.machine)),
    "set a flag once": ({"remediate", "sweep"}, Edges.a_word),
    "postpone an alert": (
        {"remediate", "sweep"},
        lambda edges: edges.table.save_pending_alert(ASIDE, at=NOW),
    ),
    "delete a sent alert": (
        {"remediate", "sweep"},
        lambda edges: edges.table.delete_pending_alerts([ASIDE]),
    ),
    "write down a machine": ({"remediate", "sweep"}, Edges.a_record),
    "forget a machine": (
        {"remediate"},
        lambda edges: edges.table.archive_instance(edges.machine, at=NOW),
    ),
    "write history": (
        {"remediate", "drill"},
        lambda edges: edges.table.write_history(edges.machine, NOW, {}),
    ),
    "tell the sweep of an incident": (
        {"remediate", "sweep"},
        lambda edges: edges.table.save_incident_news(News(edges.machine, WORKERS, NOW)),
    ),
    "finish the record of an incident": (
        {"sweep"},
        lambda edges: edges.table.save_finished_incident(IncidentRecord(edges.machine, NOW)),
    ),
    "count a launch that was given up": (
        {"remediate"},
        lambda edges: edges.table.record_failed_launch(
            FailedLaunch(WORKERS, edges.machine), at=NOW
        ),
    ),
    "leave a bundle and delete it": ({"mint"}, Edges.bundle),
    "read which machine founded the cluster": ({"approve", *CHECK_RESTORES}, Edges.founder),
    "look for a snapshot": (
        CHECK_RESTORES,
        lambda edges: edges.backups.has(StoredSnapshot("etcd/some.db", NOW)),
    ),
    "look for saved authorities": (CHECK_RESTORES, lambda edges: edges.backups.saved_authorities()),
    "read the state of their key": (CHECK_RESTORES, Edges.read_key_state),
    "find snapshots without the table": ({"remediate", "drill", "read"}, Edges.find_snapshots),
    "lend backups to a machine": ({"remediate"}, Edges.lend_backups),
    "store etcd's members": (
        {"remediate"},
        lambda edges: edges.table.save_membership(Membership("f1", NEVER, ())),
    ),
    "stop a restore": ({"remediate", "drill"}, lambda edges: edges.table.save_restore_to_stop(1)),
    "read the open restore": (set(FUNCTIONS) - {"approve"}, lambda edges: edges.table.restore()),
    "be the remediator": (
        {"remediate", "sweep", "drill"},
        lambda edges: edges.identity("remediate"),
    ),
    "be the observer": ({"read"}, lambda edges: edges.identity("read")),
    "be the minter": ({"mint"}, lambda edges: edges.identity("mint")),
    "be the approver": ({"approve"}, lambda edges: edges.identity("approve")),
    "see which status checks fail": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.ec2.failed_status_checks((edges.machine,)),
    ),
    "see whether a group is being refreshed": (
        {"remediate", "drill", "read"},
        lambda edges: edges.autoscaling.is_refreshing(WORKERS),
    ),
    "read what a group would launch": (
        CHECK_RESTORES,
        lambda edges: LaunchTemplatesClient(edges.client("ec2")).launches(_workers(edges)),
    ),
    "start and cancel a refresh": ({"remediate"}, Edges.a_refresh),
    "end a protection from scale-in": ({"remediate"}, Edges.no_protection),
    "find a failed launch": (
        {"remediate", "drill", "read"},
        lambda edges: edges.autoscaling.launch_error(WORKERS, since=NOW),
    ),
    "store a renewal": ({"remediate"}, Edges.a_renewal),
    "request a renewal": (
        {"drill"},
        lambda edges: edges.table.save_renewal_request(RenewalRequest(WORKERS, NOW)),
    ),
    "list the disks of a worker": ({"remediate"}, lambda edges: edges.ec2.disks(edges.machine)),
    "look for an instance store": (
        {"remediate"},
        lambda edges: edges.ec2.has_instance_store("m5d.large"),
    ),
    "save the disks of a worker": ({"remediate"}, lambda edges: edges.save_disks(edges.machine)),
    "list the snapshots of disks": (
        {"remediate", "sweep"},
        lambda edges: edges.ec2.disk_snapshots(OF_SNAPSHOTS),
    ),
    "delete the snapshot of a disk": ({"sweep"}, lambda edges: edges.delete_snapshot(OF_SNAPSHOTS)),
    "store the ids of snapshots": (
        {"remediate", "sweep"},
        lambda edges: edges.table.put_saved_volumes(edges.saved_volumes()),
    ),
    "read the ids of snapshots": (
        {"remediate", "sweep", "drill", "read"},
        lambda edges: edges.table.saved_volumes(),
    ),
    "forget the ids of snapshots": (
        {"remediate", "sweep"},
        lambda edges: edges.table.delete_saved_volumes(edges.saved_volumes()),
    ),
    "reboot a machine": ({"remediate"}, lambda edges: edges.ec2.reboot(edges.machine)),
    "store a health problem": (
        {"remediate"},
        lambda edges: edges.table.save_repair_record(
            RepairRecord(edges.machine, WORKERS, NOW), at=NOW
        ),
    ),
    "store an open circuit breaker": (
        {"remediate", "sweep"},
        lambda edges: edges.table.save_open_breaker(
            CircuitBreaker("zone us-east-1a", "a test", NOW)
        ),
    ),
}


def _workers(edges: Edges) -> Group:
    return AutoScalingClient(edges.account.client("autoscaling")).named([WORKERS], CLUSTER)[0]


def deregister(edges):
    """Register the instance first, because the client deregisters only registered targets."""
    target_group = edges.account.outputs["ApiTargetGroupArn"]
    targets = [{"Id": edges.machine}]
    admin = edges.account.client("elbv2")
    admin.register_targets(TargetGroupArn=target_group, Targets=targets)
    edges.load_balancing.deregister(edges.machine, target_group)
