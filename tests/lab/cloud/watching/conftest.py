"""The remediator stack and the alarm stack of one cluster, in an AWS whose clock tests advance."""

from __future__ import annotations

import json
from collections.abc import Iterator

import boto3
import pytest

from lab.cloud import extension
from lab.cloud.extension import REGION
from lab.cloud.queues import fifo
from lab.cloud.server import Cloud
from lab.cloud.watching import alarm_api
from regrow.aws import names
from regrow.aws.stack import ensure_stack
from regrow.aws.template_files import REMEDIATOR
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import template
from tests.lab.cloud.machines.rig import QUICK, ListedMachines
from tests.lab.cloud.watching.watched import Watched
from tests.model.builders import CLUSTER


@pytest.fixture(scope="module")
def watched_cluster() -> Iterator[Watched]:
    events: list[dict[str, object]] = []
    cloud = Cloud(ListedMachines(), QUICK, events.append)
    cloud.install()
    fifo.install()
    alarm_api.install()
    cloud.start()
    session = boto3.Session(
        aws_access_key_id="test", aws_secret_access_key="test", region_name=REGION
    )

    def client(service: str) -> object:
        return session.client(service, endpoint_url=cloud.endpoint)

    parameters = {"ClusterName": CLUSTER, "AlarmEmail": ""}
    formation = client("cloudformation")
    topic = ensure_stack(
        formation, names.stack(CLUSTER), REMEDIATOR.read_text(), parameters, print
    )["TopicArn"]
    alarms = template(read_limits(), cluster=CLUSTER, topic_arn=topic)
    ensure_stack(formation, names.stack(CLUSTER, "monitoring"), alarms, {}, print)
    yield Watched(client, events, topic, json.loads(alarms))
    cloud.stop()
    extension.restore()


@pytest.fixture
def watched(watched_cluster: Watched) -> Watched:
    watched_cluster.begin()
    return watched_cluster
