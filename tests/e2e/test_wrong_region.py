"""If Regrow is deployed to the wrong region, EC2 knows none of the machines.

Regrow then leaves them alone and sends one alert.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.backups import BackupsClient
from functions.clients.ec2 import Ec2Client
from functions.clients.join_functions import JoinFunctionsClient
from functions.clients.kubernetes import KubernetesClient
from functions.clients.launch_templates import LaunchTemplatesClient
from functions.clients.load_balancing import LoadBalancingClient
from functions.clients.log import Log
from functions.clients.parameters import read_credentials
from functions.clients.queues import QueuesClient
from functions.clients.sns import AlertsClient
from functions.clients.ssm_commands import SsmCommandsClient
from functions.clients.table.state_store import StateStore
from functions.clients.zonal_shifts import ZonalShiftsClient
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import InstanceRecord
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, Role
from functions.reconcile.instance_pass import run_pass
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep import run_sweep
from regrow.checks.alerts import Subscriber
from tests.e2e.scene import Scene, settings_of
from tests.e2e.sights import see_cluster

WRONG_REGION = "eu-west-1"


@pytest.fixture
def settings(scene: Scene) -> Iterator[Settings]:
    """Create Regrow's queues, table and topic in the wrong region, all empty."""
    session = scene.cluster.session
    sqs, sns = (
        session.client("sqs", region_name=WRONG_REGION),
        session.client("sns", region_name=WRONG_REGION),
    )
    database = session.client("dynamodb", region_name=WRONG_REGION)
    keys = [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}]
    database.create_table(
        TableName="e2e-wrong",
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[
            {"AttributeName": key["AttributeName"], "AttributeType": "S"} for key in keys
        ],
        KeySchema=keys,
    )
    yield Settings(
        cluster=scene.cluster.name,
        pass_queue_url=sqs.create_queue(
            QueueName="e2e-wrong.fifo", Attributes={"FifoQueue": "true"}
        )["QueueUrl"],
        inbox_queue_url=sqs.create_queue(QueueName="e2e-wrong-inbox")["QueueUrl"],
        table="e2e-wrong",
        snapshot_bucket="e2e-wrong",
        topic_arn=sns.create_topic(Name="e2e-wrong")["TopicArn"],
        kubeconfig_path=settings_of(scene.cluster)["REGROW_KUBECONFIG_PATH"],
    )
    database.delete_table(TableName="e2e-wrong")


@pytest.fixture
def ports(scene: Scene, settings: Settings) -> Ports:
    def client(service: str) -> object:
        return scene.cluster.session.client(service, region_name=WRONG_REGION)

    # Assume that the operator has copied the credentials over, so the cluster itself is reachable.
    here = scene.client("ssm")
    return Ports(
        ec2=Ec2Client(client("ec2")),
        launch_templates=LaunchTemplatesClient(client("ec2")),
        zonal_shifts=ZonalShiftsClient(client("arc-zonal-shift"), client("ec2")),
        autoscaling=AutoScalingClient(client("autoscaling")),
        load_balancing=LoadBalancingClient(client("elbv2"), client("elb")),
        kubernetes=KubernetesClient(
            lambda: read_credentials(here, settings.kubeconfig_parameter("remediate"))
        ),
        joining=JoinFunctionsClient(
            client("lambda"), mint=settings.mint_function, approve=settings.approve_function
        ),
        backups=BackupsClient(
            client("ssm"),
            client("s3"),
            client("kms"),
            cluster=settings.cluster,
            bucket=settings.snapshot_bucket,
            beside_arn=settings.topic_arn,
        ),
        store=StateStore(client("dynamodb"), table=settings.table),
        commands=SsmCommandsClient(
            client("ssm"), cluster=settings.cluster, beside_arn=settings.topic_arn
        ),
        queues=QueuesClient(
            client("sqs"),
            pass_queue_url=settings.pass_queue_url,
            inbox_queue_url=settings.inbox_queue_url,
        ),
        alerts=AlertsClient(client("sns"), topic_arn=settings.topic_arn, cluster=settings.cluster),
        log=Log(cluster=settings.cluster, function="e2e"),
    )


def test_in_a_wrong_region_nothing_happens_to_known_machines_and_one_alert_is_sent(
    scene: Scene, settings: Settings, ports: Ports
) -> None:
    before = see_cluster(scene)
    alerts = Subscriber(scene.cluster.session, settings.topic_arn, region=WRONG_REGION)
    now, long_ago = datetime.now(UTC), datetime.now(UTC) - timedelta(days=1)
    for machine in scene.workers():
        uid = before.machines[machine].uid
        ports.store.save_instance(
            InstanceRecord(InstanceId(machine), "regrow", Role.WORKER, machine, uid, long_ago)
        )
    for _ in range(2):
        swept = run_sweep(ports, settings, now=now)
        assert swept.requests == ()
    for machine in before.machines:
        decision = run_pass(
            ReconcileRequest(InstanceId(machine), "asked by hand"),
            ports,
            settings,
            lambda: datetime.now(UTC),
        )
        assert decision.verdict.kind in (VerdictKind.UNDECIDED, VerdictKind.UNMANAGED)
        assert not decision.plan.has_side_effects

    assert see_cluster(scene) == before
    assert ports.store.cases() == ()
    told = alerts.heard()
    assert [alert.name for alert in told] == ["sweep-stopped"]
    assert "wrong region or account" in told[0].text
