"""The functions' client finds a machine's targets whatever their ports are."""

from __future__ import annotations

import pytest

from functions.clients.load_balancing import LoadBalancingClient
from functions.domain.objects.resources import InstanceId, Target
from functions.errors import ConfigurationError

ONE, TWO = InstanceId("i-00000000000000001"), InstanceId("i-00000000000000002")


@pytest.fixture
def client(elb):
    return LoadBalancingClient(elb.client("elbv2"), None)


def serving_ports(elb, group):
    found = elb.client("elbv2").describe_target_health(TargetGroupArn=group)
    return {
        (one["Target"]["Id"], one["Target"]["Port"])
        for one in found["TargetHealthDescriptions"]
        if one["TargetHealth"]["State"] != "draining"
    }


def test_a_target_with_a_port_of_its_own_is_deregistered_and_registered_again(elb, client):
    group = elb.group("own-port", TargetType="instance")
    delay = {"Key": "deregistration_delay.timeout_seconds", "Value": "300"}
    elb.client("elbv2").modify_target_group_attributes(TargetGroupArn=group, Attributes=[delay])
    targets = [{"Id": ONE, "Port": 30443}, {"Id": TWO}]
    elb.client("elbv2").register_targets(TargetGroupArn=group, Targets=targets)
    assert client.targets(ONE, [group]) == (Target(group),)

    client.deregister(ONE, group)
    assert serving_ports(elb, group) == {(TWO, 7443)}
    assert client.targets(ONE, [group]) == (Target(group, draining=True),)

    client.register(ONE, group)
    assert serving_ports(elb, group) == {(ONE, 30443), (TWO, 7443)}


def test_a_target_group_for_addresses_is_reported_as_the_cause(elb, client):
    group = elb.group("addresses", TargetType="ip")
    with pytest.raises(ConfigurationError, match="Use a target group of the type `instance`"):
        client.register(ONE, group)
    elb.register(group, "10.0.0.10")
    with pytest.raises(ConfigurationError, match=rf"{group} does not take instances as targets"):
        client.health(group)
