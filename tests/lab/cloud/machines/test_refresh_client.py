"""The functions' client drives an instance refresh of the local AWS as a renewal needs it."""

from __future__ import annotations

from datetime import UTC, datetime

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.renewal import Refresh
from tests.lab.cloud.machines.fleet import Fleet, ended, outdated, states
from tests.lab.cloud.machines.rig import Aws, eventually


def test_a_refresh_launches_first_and_leaves_protected_workers(aws: Aws) -> None:
    fleet, (kept, replaced) = outdated(aws, 2)
    fleet.put_hook("join", "LAUNCHING")
    client = AutoScalingClient(fleet.api)
    assert client.latest_refresh(fleet.name) is None
    client.protect(fleet.name, [InstanceId(kept)], protected=True)
    refresh_id = client.start_refresh(fleet.name, extra_percent=0, skips_matching=False)
    new = fleet.wait_state("Pending:Wait")
    assert states(fleet) == ["InService", "InService", "Pending:Wait"]
    fleet.complete("join", InstanceId=new)
    assert ended(fleet) == "Successful"
    latest = client.latest_refresh(fleet.name)
    assert isinstance(latest, Refresh)
    assert (latest.id, latest.is_active) == (refresh_id, False)
    eventually(lambda: replaced not in str(fleet.members()))
    assert {member["InstanceId"] for member in fleet.members()} == {kept, new}


def test_a_cancellation_may_be_repeated(aws: Aws) -> None:
    fleet, old = outdated(aws, 1)
    fleet.put_hook("join", "LAUNCHING")
    client = AutoScalingClient(fleet.api)
    client.start_refresh(fleet.name, extra_percent=10, skips_matching=True)
    new = fleet.wait_state("Pending:Wait")
    client.cancel_refresh(fleet.name)
    fleet.complete("join", "ABANDON", InstanceId=new)
    assert ended(fleet) == "Cancelled"
    client.cancel_refresh(fleet.name)
    eventually(lambda: [member["InstanceId"] for member in fleet.members()] == old)


def test_a_running_termination_does_not_hide_a_cancelled_launch(aws: Aws) -> None:
    fleet = Fleet.of(aws, 1)
    (old,) = fleet.wait_in_service(1)
    fleet.put_hook("join", "LAUNCHING")
    fleet.put_hook("leave", "TERMINATING")
    client, began = AutoScalingClient(fleet.api), fleet.activities()[0]["StartTime"]
    assert client.launch_error(fleet.name, since=began) is None
    fleet.api.set_instance_health(InstanceId=old["InstanceId"], HealthStatus="Unhealthy")
    fleet.complete("join", "ABANDON", InstanceId=fleet.wait_state("Pending:Wait"))
    assert client.launch_error(fleet.name, since=began) == "The launch was given up."
    assert client.launch_error(fleet.name, since=datetime.now(UTC)) is None
    assert [one["StatusCode"] for one in fleet.activities()[-2:]] == ["Cancelled", "Successful"]
