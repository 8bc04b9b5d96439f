"""Auto Scaling replaces an instance whose status checks stay impaired."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lab.cloud.delays import Delays
from tests.lab.cloud.machines.fleet import Fleet, checks
from tests.lab.cloud.machines.rig import QUICK, Aws, eventually


@pytest.fixture
def delays(request: pytest.FixtureRequest) -> Delays:
    return replace(QUICK, autoscaling_impaired_s=getattr(request, "param", 0.0))


def impair(aws: Aws, fleet: Fleet) -> str:
    """Cut off one of two members, and return it after several rounds of failed checks."""
    machine: str = fleet.wait_in_service(2)[0]["InstanceId"]
    aws.machines.cut(machine)
    rounds = aws.machines.status_checks
    eventually(lambda: aws.machines.status_checks > rounds + 6)
    return machine


def test_a_group_replaces_only_its_impaired_instance(aws: Aws) -> None:
    fleet = Fleet.of(aws, 2)
    before = {member["InstanceId"] for member in fleet.wait_in_service(2)}

    machine = impair(aws, fleet)

    eventually(lambda: aws.state(machine) == "terminated")
    assert {member["InstanceId"] for member in fleet.wait_in_service(2)} & before == before - {
        machine
    }


@pytest.mark.parametrize("delays", [3600.0], indirect=True)
def test_a_group_first_waits_for_the_checks_to_pass_again(aws: Aws) -> None:
    fleet = Fleet.of(aws, 2)

    machine = impair(aws, fleet)

    assert checks(aws, machine)["InstanceStatus"] == "impaired"
    assert fleet.state(machine) == "InService"


def test_an_impaired_instance_stays_until_its_grace_period_is_over(aws: Aws) -> None:
    fleet = Fleet.of(aws, 2, HealthCheckGracePeriod=3600)
    machine = impair(aws, fleet)
    assert fleet.state(machine) == "InService"

    fleet.api.update_auto_scaling_group(AutoScalingGroupName=fleet.name, HealthCheckGracePeriod=0)

    eventually(lambda: aws.state(machine) == "terminated")


@pytest.mark.parametrize("process", ["HealthCheck", "ReplaceUnhealthy", "Terminate"])
def test_an_impaired_instance_stays_while_a_process_is_suspended(aws: Aws, process: str) -> None:
    fleet = Fleet.of(aws, 2)
    processes = {"AutoScalingGroupName": fleet.name, "ScalingProcesses": [process]}
    fleet.api.suspend_processes(**processes)
    machine = impair(aws, fleet)
    assert fleet.state(machine) == "InService"

    fleet.api.resume_processes(**processes)

    eventually(lambda: aws.state(machine) == "terminated")


def test_termination_protection_stops_a_call_to_ec2_but_not_the_group(aws: Aws) -> None:
    fleet, ec2 = Fleet.of(aws, 1), aws.client("ec2")
    machine = fleet.wait_in_service(1)[0]["InstanceId"]
    ec2.modify_instance_attribute(InstanceId=machine, DisableApiTermination={"Value": True})
    with pytest.raises(ec2.exceptions.ClientError, match="OperationNotPermitted"):
        ec2.terminate_instances(InstanceIds=[machine], SkipOsShutdown=True)

    aws.machines.cut(machine)

    eventually(lambda: aws.state(machine) == "terminated")
