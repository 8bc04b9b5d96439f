"""EC2 lists a scheduled event and carries it out on time.

AWS Health reports the event once for all affected instances.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from lab.cluster import Cluster
from lab.drills.helpers import aws_notices
from lab.paths import WorldError, WorldPaths
from lab.worlds.world import World
from tests.lab.cloud.machines.rig import QUICK, Aws, Session, eventually

HEALTH = "AWS Health Event"
TOMORROW = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)


@pytest.fixture
def cluster(aws: Aws, tmp_path: Path) -> Cluster:
    return Cluster(World(WorldPaths(tmp_path, "t"), 0), Session(aws))


def listed(aws: Aws, **asked: Any) -> dict[str, list[dict[str, Any]]]:
    pages = aws.client("ec2").get_paginator("describe_instance_status").paginate(**asked)
    return {
        status["InstanceId"]: status["Events"]
        for page in pages
        for status in page["InstanceStatuses"]
    }


def soon() -> datetime:
    return datetime.now(UTC) + timedelta(seconds=0.2)


def test_an_event_for_two_machines_lists_both_and_is_reported_once(
    aws: Aws, cluster: Cluster
) -> None:
    first, second, other = aws.run(), aws.run(), aws.run()
    name = aws_notices.schedule(cluster, [first, second], "instance-reboot", TOMORROW)
    events = listed(aws)
    assert (events[first][0]["Code"], events[first][0]["NotBefore"]) == (
        "instance-reboot",
        TOMORROW,
    )
    assert len(events[second]) == 1
    assert events[other] == []
    (told,) = aws.events_of(HEALTH)
    assert (told["source"], told["resources"]) == ("aws.health", [first, second])
    detail = told["detail"]
    assert (detail["service"], detail["eventTypeCategory"], detail["statusCode"]) == (
        "EC2",
        "scheduledChange",
        "upcoming",
    )
    assert detail["eventArn"] == name
    assert [entity["entityValue"] for entity in detail["affectedEntities"]] == [first, second]
    assert detail["startTime"] == f"{TOMORROW:%a, %d %b %Y %H:%M:%S} GMT"


@pytest.mark.parametrize(
    ("end", "word"), [(aws_notices.cancel, "Canceled"), (aws_notices.complete, "Completed")]
)
def test_a_finished_event_is_marked_as_such_and_reported_again(
    aws: Aws, cluster: Cluster, end: Any, word: str
) -> None:
    first, second = aws.run(), aws.run()
    end(cluster, aws_notices.schedule(cluster, [first, second], "instance-stop", TOMORROW))
    assert [event[0]["Description"].startswith(f"[{word}]") for event in listed(aws).values()] == [
        True,
        True,
    ]
    last = aws.events_of(HEALTH)[-1]["detail"]
    assert (last["statusCode"], [entity["status"] for entity in last["affectedEntities"]]) == (
        "closed",
        ["RESOLVED", "RESOLVED"],
    )


def test_machines_are_found_by_the_code_of_their_event_page_by_page(
    aws: Aws, cluster: Cluster
) -> None:
    machines = [aws.run() for _ in range(7)]
    aws_notices.schedule(cluster, machines[:6], "instance-stop", TOMORROW)
    aws_notices.schedule(cluster, machines[6:], "system-reboot", TOMORROW)
    filters = [{"Name": "event.code", "Values": ["instance-stop", "instance-retirement"]}]
    assert set(listed(aws, Filters=filters, PaginationConfig={"PageSize": 5})) == set(machines[:6])


def test_stopped_machines_are_listed_only_on_request(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    aws_notices.schedule(cluster, [machine], "system-maintenance", TOMORROW)
    aws.client("ec2").stop_instances(InstanceIds=[machine])
    eventually(lambda: aws.state(machine) == "stopped")
    assert machine not in listed(aws)
    assert listed(aws, IncludeAllInstances=True)[machine][0]["Code"] == "system-maintenance"


def test_a_scheduled_reboot_reboots_the_machine_on_time(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    aws_notices.schedule(cluster, [machine], "instance-reboot", soon())
    eventually(lambda: ("reboot", machine, QUICK.reboot_grace_s) in aws.machines.calls)
    eventually(lambda: listed(aws)[machine][0]["Description"].startswith("[Completed]"))
    assert aws.state(machine) == "running"


@pytest.mark.parametrize("code", ["instance-stop", "instance-retirement"])
def test_a_scheduled_stop_shuts_the_machine_down_on_time(
    aws: Aws, cluster: Cluster, code: str
) -> None:
    machine = aws.run()
    aws_notices.schedule(cluster, [machine], code, soon())
    eventually(lambda: aws.state(machine) == "stopped")
    assert ("shutdown", machine) in [call[:2] for call in aws.machines.calls]


def test_a_cancelled_event_has_no_effect(aws: Aws, cluster: Cluster) -> None:
    cancelled, kept = aws.run(), aws.run()
    at = datetime.now(UTC) + timedelta(seconds=5)
    aws_notices.cancel(cluster, aws_notices.schedule(cluster, [cancelled], "instance-stop", at))
    aws_notices.schedule(cluster, [kept], "instance-stop", at)
    eventually(lambda: aws.state(kept) == "stopped")
    assert aws.state(cancelled) == "running"


def test_an_event_that_ec2_would_not_schedule_is_refused(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    for instances, code in (
        ([machine], "instance-nap"),
        ([], "instance-stop"),
        (["i-0123456789abcdef0"], "instance-stop"),
    ):
        with pytest.raises(WorldError, match="EC2 refuses"):
            aws_notices.schedule(cluster, instances, code, TOMORROW)
    assert not aws.events_of(HEALTH)


def test_only_the_administrator_can_schedule_events(aws: Aws) -> None:
    machine, iam, sts = aws.run(), aws.client("iam"), aws.client("sts")
    role = iam.create_role(RoleName="worker", AssumeRolePolicyDocument="{}")["Role"]["Arn"]
    given = sts.assume_role(RoleArn=role, RoleSessionName="it")["Credentials"]
    keys = {
        "aws_access_key_id": given["AccessKeyId"],
        "aws_secret_access_key": given["SecretAccessKey"],
    }
    ec2 = aws.client("ec2", **keys, aws_session_token=given["SessionToken"])

    order = {
        "do": "schedule",
        "instances": [machine],
        "code": "instance-stop",
        "notBefore": TOMORROW.isoformat(),
    }

    def redirect(request: Any, **_: Any) -> None:
        request.url = request.url.rstrip("/") + "/scheduled-events"
        request.data = json.dumps(order).encode()

    ec2.meta.events.register("request-created.ec2.*", redirect)
    with pytest.raises(ec2.exceptions.ClientError, match="InternalError"):
        ec2.describe_instance_status()
    assert listed(aws)[machine] == []
