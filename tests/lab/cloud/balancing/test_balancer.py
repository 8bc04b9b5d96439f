"""Tests of the load balancer: routing, target health, and the handling of open connections."""

from __future__ import annotations

import asyncio
import json
import socket
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from moto.elbv2 import models

from lab.cloud.balancing.probes import FAILED, probe
from lab.cloud.balancing.targets import HealthCheck
from tests.lab.cloud.balancing.conftest import Balancing
from tests.lab.cloud.balancing.servers import (
    NamingServer,
    StatusServer,
    connected,
    named,
    self_signed,
)
from tests.lab.cloud.functions.local_aws import eventually
from tests.lab.cloud.machines.rig import never

PORT = 7443


def test_only_healthy_targets_get_new_connections(elb: Balancing) -> None:
    group = elb.group("healthy-only")
    balancer, good, bad = elb.balancer("healthy-only", group), elb.address(), elb.address()
    server = NamingServer(good, PORT, "good")
    elb.register(group, good, bad)
    eventually(
        lambda: (
            elb.health(group)
            == {good: ("healthy", None), bad: ("unhealthy", "Target.FailedHealthChecks")}
        )
    )
    assert {named(balancer, PORT) for _ in range(20)} == {"good"}
    late = NamingServer(bad, PORT, "late")
    eventually(lambda: elb.states(group)[bad] == "healthy")
    assert {named(balancer, PORT) for _ in range(40)} == {"good", "late"}
    server.end()
    eventually(lambda: elb.states(group)[good] == "unhealthy")
    assert {named(balancer, PORT) for _ in range(20)} == {"late"}
    late.end()


def test_with_no_healthy_target_connections_go_to_all(elb: Balancing) -> None:
    group = elb.group("open", HealthCheckPort="1")
    balancer, target = elb.balancer("open", group), elb.address()
    server = NamingServer(target, PORT, "tried")
    elb.register(group, target)
    eventually(lambda: elb.states(group)[target] == "unhealthy")
    assert named(balancer, PORT) == "tried"
    server.end()


def test_a_new_target_gets_no_connections_until_its_registration_is_complete(elb, monkeypatch):
    monkeypatch.setattr(elb.all_of_them, "registration_s", 1.0)
    group = elb.group("slowly")
    balancer, target = elb.balancer("slowly", group), elb.address()
    server = NamingServer(target, PORT, "new")
    elb.register(group, target)
    eventually(lambda: elb.states(group) == {target: "initial"})
    assert named(balancer, PORT) == "ConnectionResetError"
    eventually(lambda: elb.states(group) == {target: "healthy"})
    assert named(balancer, PORT) == "new"
    server.end()


def test_a_target_is_identified_by_id_and_port_and_address_groups_accept_no_instances(elb):
    elbv2, group, target = elb.client("elbv2"), elb.group("ports"), elb.address()
    elbv2.register_targets(TargetGroupArn=group, Targets=[{"Id": target, "Port": 6443}])

    def reason(**asked):
        found = elbv2.describe_target_health(
            TargetGroupArn=group, Targets=[{"Id": target, **asked}]
        )
        return found["TargetHealthDescriptions"][0]["TargetHealth"]["Reason"]

    elb.deregister(group, target)
    assert (reason(), reason(Port=6443)) == ("Target.NotRegistered", "Target.NotInUse")
    elbv2.deregister_targets(TargetGroupArn=group, Targets=[{"Id": target, "Port": 6443}])
    assert elb.states(group) == {}
    with pytest.raises(ClientError, match="'i-0123456789abcdef0' is not a valid IPv4 address"):
        elb.register(group, "i-0123456789abcdef0")


def test_without_targets_a_connection_is_reset(elb: Balancing) -> None:
    balancer = elb.balancer("empty", elb.group("empty"))
    eventually(lambda: named(balancer, PORT) == "ConnectionResetError")


def test_data_and_half_closed_connections_pass_in_both_directions(elb: Balancing) -> None:
    group = elb.group("bytes")
    balancer, target = elb.balancer("bytes", group), elb.address()
    server = NamingServer(target, PORT, "name")
    elb.register(group, target)
    eventually(lambda: elb.states(group)[target] == "healthy")
    with connected(balancer, PORT) as connection:
        assert connection.recv(4) == b"name"
        connection.sendall(b"x" * 1_000_000)
        connection.shutdown(socket.SHUT_WR)
        received = b"".join(iter(lambda: connection.recv(65536), b""))
    assert received == b"x" * 1_000_000 + b"bye"
    server.end()


def test_a_draining_target_keeps_its_connections_and_gets_no_new_ones(elb: Balancing) -> None:
    group = elb.group("draining")
    elb.client("elbv2").modify_target_group_attributes(
        TargetGroupArn=group,
        Attributes=[
            {"Key": "deregistration_delay.timeout_seconds", "Value": "80"},
            {"Key": "deregistration_delay.connection_termination.enabled", "Value": "true"},
        ],
    )
    balancer, old, new = elb.balancer("draining", group), elb.address(), elb.address()
    servers = [NamingServer(old, PORT, "old"), NamingServer(new, PORT, "new")]
    elb.register(group, old)
    eventually(lambda: elb.states(group).get(old) == "healthy")
    with connected(balancer, PORT) as connection:
        assert connection.recv(3) == b"old"
        elb.register(group, new)
        eventually(lambda: elb.states(group).get(new) == "healthy")
        elb.deregister(group, old)
        assert elb.health(group)[old] == ("draining", "Target.DeregistrationInProgress")
        # The load balancer reads its targets ten times a second. Until the next reading, half of
        # all connections go to the old target.
        eventually(lambda: {named(balancer, PORT) for _ in range(40)} == {"new"})
        connection.sendall(b"still here")
        assert connection.recv(100) == b"still here"
        eventually(lambda: old not in elb.states(group))
        with pytest.raises(ConnectionResetError):
            eventually(lambda: connection.recv(100))
    for server in servers:
        server.end()


def test_with_a_lag_a_deregistered_target_gets_new_connections_for_a_while(elb, monkeypatch):
    monkeypatch.setattr(models.FakeTargetGroup, "deregistration_lag_s", 30.0)
    group = elb.group("lagging")
    balancer, target = elb.balancer("lagging", group), elb.address()
    server = NamingServer(target, PORT, "old")
    elb.register(group, target)
    eventually(lambda: elb.states(group) == {target: "healthy"})
    elb.deregister(group, target)
    assert elb.states(group) == {}
    never(lambda: named(balancer, PORT) != "old", for_s=0.5)
    eventually(lambda: named(balancer, PORT) != "old")
    server.end()


def test_a_target_drains_only_if_its_group_sets_a_delay(
    elb: Balancing,
) -> None:
    elbv2, silent, told = elb.client("elbv2"), elb.group("silent"), elb.group("told")
    delay = {"Key": "deregistration_delay.timeout_seconds", "Value": "3000"}
    elbv2.modify_target_group_attributes(TargetGroupArn=told, Attributes=[delay])
    target = elb.address()
    for group in (silent, told):
        elb.register(group, target)
        elb.deregister(group, target)
    assert elb.states(silent) == {}
    assert elb.states(told) == {target: "draining"}


@pytest.mark.parametrize(
    ("terminate", "another", "survives"),
    [("true", True, False), ("false", True, True), ("true", False, True)],
)
def test_connections_of_an_unhealthy_target_end_if_configured_and_another_is_healthy(
    elb: Balancing, terminate: str, another: bool, survives: bool
) -> None:
    target, other = elb.address(), elb.address()
    check, name = StatusServer(target, 8080), f"unwell-{terminate}-{another}"
    of_other = StatusServer(other, 8080)
    group = elb.group(
        name, HealthCheckProtocol="HTTP", HealthCheckPort="8080", HealthCheckPath="/ok"
    )
    elb.client("elbv2").modify_target_group_attributes(
        TargetGroupArn=group,
        Attributes=[
            {
                "Key": "target_health_state.unhealthy.connection_termination.enabled",
                "Value": terminate,
            }
        ],
    )
    balancer, server = elb.balancer(name, group), NamingServer(target, PORT, "name")
    elb.register(group, target)
    eventually(lambda: elb.states(group)[target] == "healthy")
    with connected(balancer, PORT) as connection:
        assert connection.recv(4) == b"name"
        if another:
            elb.register(group, other)
            eventually(lambda: elb.states(group)[other] == "healthy")
        check.status = 503
        eventually(
            lambda: elb.health(group)[target] == ("unhealthy", "Target.ResponseCodeMismatch")
        )
        if survives:
            # The load balancer closes connections each time it reads its targets. A health check of
            # a new target proves that it has read them again.
            new = elb.address()
            elb.register(group, new)
            eventually(lambda: elb.states(group)[new] == "unhealthy")
            connection.sendall(b"echo")
            assert connection.recv(4) == b"echo"
        else:
            with pytest.raises(ConnectionResetError):
                connection.recv(4)
    assert set(check.paths) == {"/ok"}
    for each in (check, of_other, server):
        each.end()


def test_clients_of_a_terminated_target_wait_until_its_health_checks_fail(
    elb: Balancing,
) -> None:
    group = elb.group("ended", TargetType="instance")
    balancer, ec2 = elb.balancer("ended", group), elb.client("ec2")
    ran = ec2.run_instances(
        ImageId="ami-0abcdef1234567890", MinCount=2, MaxCount=2, SubnetId=elb.subnets[0]
    )
    ends, stays = (instance["InstanceId"] for instance in ran["Instances"])
    servers = [
        NamingServer(instance["PrivateIpAddress"], PORT, name)
        for instance, name in zip(ran["Instances"], ("ends", "stays"), strict=True)
    ]
    ec2.get_waiter("instance_running").wait(InstanceIds=[ends, stays], WaiterConfig={"Delay": 1})
    elb.register(group, ends)
    eventually(lambda: elb.states(group)[ends] == "healthy")
    ec2.terminate_instances(InstanceIds=[ends])
    eventually(lambda: named(balancer, PORT, timeout_s=0.1) == "TimeoutError")
    with connected(balancer, PORT) as waits:
        elb.register(group, stays)
        with pytest.raises(ConnectionResetError):
            waits.recv(100)
    assert {named(balancer, PORT) for _ in range(20)} == {"stays"}
    eventually(lambda: set(elb.states(group)) == {stays})
    for server in servers:
        server.end()


@pytest.mark.parametrize(("preserves", "answer"), [("true", "TimeoutError"), ("false", "self")])
def test_a_target_cannot_reach_itself_while_client_addresses_are_preserved(
    elb: Balancing, preserves: str, answer: str
) -> None:
    target, group = elb.address(), elb.group(f"hairpin-{preserves}")
    elb.client("elbv2").modify_target_group_attributes(
        TargetGroupArn=group, Attributes=[{"Key": "preserve_client_ip.enabled", "Value": preserves}]
    )
    balancer, server = (
        elb.balancer(f"hairpin-{preserves}", group),
        NamingServer(target, PORT, "self"),
    )
    elb.register(group, target)
    eventually(lambda: elb.states(group)[target] == "healthy")
    assert named(balancer, PORT) == "self"
    assert (
        named(balancer, PORT, source=target, timeout_s=0.3 if answer == "TimeoutError" else 60)
        == answer
    )
    server.end()


@pytest.mark.parametrize(("kind", "preserved"), [("instance", "true"), ("ip", "false")])
def test_client_addresses_are_preserved_by_default_only_for_instances(
    elb: Balancing, kind: str, preserved: str
) -> None:
    group = elb.group(f"by-default-{kind}", TargetType=kind)
    attributes = elb.client("elbv2").describe_target_group_attributes(TargetGroupArn=group)[
        "Attributes"
    ]
    assert {"Key": "preserve_client_ip.enabled", "Value": preserved} in attributes


def test_https_checks_accept_any_certificate_and_check_the_status(
    elb: Balancing, tmp_path: Path
) -> None:
    target = elb.address()
    server = StatusServer(target, PORT, tls=self_signed(tmp_path))
    group = elb.group(
        "https", HealthCheckProtocol="HTTPS", HealthCheckPath="/readyz", Matcher={"HttpCode": "200"}
    )
    elb.balancer("https", group)
    elb.register(group, target)
    eventually(lambda: elb.states(group)[target] == "healthy")
    server.status = 500
    eventually(lambda: elb.health(group)[target] == ("unhealthy", "Target.ResponseCodeMismatch"))
    assert set(server.paths) == {"/readyz"}
    server.end()


def test_a_target_of_an_unused_group_is_reported_as_not_in_use(elb: Balancing) -> None:
    group = elb.group("unused")
    elb.register(group, elb.address())
    assert list(elb.health(group).values()) == [("unused", "Target.NotInUse")]


def test_an_instance_is_reached_at_its_private_address_until_it_stops_or_ends(
    elb: Balancing,
) -> None:
    group = elb.group("instances", TargetType="instance")
    delay = {"Key": "deregistration_delay.timeout_seconds", "Value": "3000"}
    elb.client("elbv2").modify_target_group_attributes(TargetGroupArn=group, Attributes=[delay])
    balancer, ec2 = elb.balancer("instances", group), elb.client("ec2")
    ran = ec2.run_instances(
        ImageId="ami-0abcdef1234567890", MinCount=1, MaxCount=1, SubnetId=elb.subnets[0]
    )
    instance, address = ran["Instances"][0]["InstanceId"], ran["Instances"][0]["PrivateIpAddress"]
    server = NamingServer(address, PORT, "machine")
    ec2.get_waiter("instance_running").wait(InstanceIds=[instance], WaiterConfig={"Delay": 1})
    elb.register(group, instance)
    eventually(lambda: elb.states(group)[instance] == "healthy")
    assert named(balancer, PORT) == "machine"
    ec2.stop_instances(InstanceIds=[instance])
    eventually(lambda: elb.health(group)[instance] == ("unused", "Target.InvalidState"))
    eventually(lambda: named(balancer, PORT) == "ConnectionResetError")
    ec2.start_instances(InstanceIds=[instance])
    eventually(lambda: elb.states(group)[instance] == "healthy")
    ec2.terminate_instances(InstanceIds=[instance])
    eventually(lambda: elb.states(group).get(instance) == "draining")
    eventually(lambda: named(balancer, PORT) == "ConnectionResetError")
    server.end()


def test_deregistering_an_unregistered_target_succeeds(elb: Balancing) -> None:
    elb.deregister(elb.group("nobody"), elb.address())


def test_a_stack_creates_updates_and_deletes_load_balancers_with_their_targets(
    elb: Balancing,
) -> None:
    address, target = elb.address(), elb.address()
    template = {
        "Resources": {
            "Balancer": {
                "Type": "AWS::ElasticLoadBalancingV2::LoadBalancer",
                "Properties": {
                    "Type": "network",
                    "Scheme": "internal",
                    "SubnetMappings": [
                        {"SubnetId": elb.subnets[0], "PrivateIPv4Address": address},
                        {"SubnetId": elb.subnets[1]},
                    ],
                    "LoadBalancerAttributes": [
                        {"Key": "load_balancing.cross_zone.enabled", "Value": "true"}
                    ],
                },
            },
            "Group": {
                "Type": "AWS::ElasticLoadBalancingV2::TargetGroup",
                "Properties": {
                    "VpcId": elb.vpc,
                    "Protocol": "TCP",
                    "Port": "7443",
                    "TargetType": "ip",
                    "HealthCheckIntervalSeconds": "10",
                    "HealthCheckTimeoutSeconds": 5,
                    "HealthyThresholdCount": 2,
                    "Targets": [{"Id": target}],
                    "TargetGroupAttributes": [
                        {"Key": "deregistration_delay.timeout_seconds", "Value": "7"}
                    ],
                },
            },
            "Listener": {
                "Type": "AWS::ElasticLoadBalancingV2::Listener",
                "Properties": {
                    "LoadBalancerArn": {"Ref": "Balancer"},
                    "Protocol": "TCP",
                    "Port": "7443",
                    "DefaultActions": [{"Type": "forward", "TargetGroupArn": {"Ref": "Group"}}],
                },
            },
        },
        "Outputs": {"Name": {"Value": {"Fn::GetAtt": ["Balancer", "DNSName"]}}},
    }
    formation, elbv2 = elb.client("cloudformation"), elb.client("elbv2")
    server = NamingServer(target, PORT, "stacked")
    formation.create_stack(StackName="api", TemplateBody=json.dumps(template))
    eventually(lambda: named(address, PORT) == "stacked")
    (stack,) = formation.describe_stacks(StackName="api")["Stacks"]
    dns_name = stack["Outputs"][0]["OutputValue"]
    (balancer,) = (
        one
        for one in elbv2.describe_load_balancers()["LoadBalancers"]
        if one["DNSName"] == dns_name
    )
    addresses = [
        zone["LoadBalancerAddresses"][0]["PrivateIPv4Address"]
        for zone in balancer["AvailabilityZones"]
    ]
    assert addresses[0] == address
    assert balancer["Type"] == "network"
    (group,) = elbv2.describe_target_groups(LoadBalancerArn=balancer["LoadBalancerArn"])[
        "TargetGroups"
    ]
    assert group["HealthCheckIntervalSeconds"] == 10
    attributes = elbv2.describe_target_group_attributes(TargetGroupArn=group["TargetGroupArn"])[
        "Attributes"
    ]
    assert {"Key": "deregistration_delay.timeout_seconds", "Value": "7"} in attributes
    formation.delete_stack(StackName="api")
    eventually(lambda: named(address, PORT) == "ConnectionRefusedError")
    assert group["TargetGroupArn"] not in [
        one["TargetGroupArn"] for one in elbv2.describe_target_groups()["TargetGroups"]
    ]
    server.end()


@pytest.mark.parametrize("turns", range(40))
def test_a_cancelled_health_check_ends_at_any_moment(turns: int) -> None:
    server = NamingServer("127.77.1.1", PORT, "well")

    async def called_off() -> bool:
        check = HealthCheck(
            "TCP",
            None,
            "/",
            "200",
            interval_s=1.0,
            timeout_s=5.0,
            healthy_after=2,
            unhealthy_after=2,
        )
        checking = asyncio.create_task(probe(check, "127.77.1.1", PORT))
        for _ in range(turns):
            await asyncio.sleep(0)
        if checking.done() or not checking.cancel():
            return True
        await asyncio.wait([checking])
        return checking.cancelled()

    assert asyncio.run(called_off())
    server.end()


def test_an_http_check_fails_if_the_target_does_not_speak_http():
    server = NamingServer("127.77.1.1", PORT, "garbage\r\n")
    check = HealthCheck(
        "HTTP", None, "/", "200", interval_s=1.0, timeout_s=60.0, healthy_after=2, unhealthy_after=2
    )
    failure = asyncio.run(probe(check, "127.77.1.1", PORT))
    server.end()
    assert failure == FAILED


def test_tags_are_described_for_at_most_twenty_resources_that_all_exist(elb):
    elbv2 = elb.client("elbv2")
    arns = [elb.group(f"tagged-{number}") for number in range(21)]
    assert len(elbv2.describe_tags(ResourceArns=arns[:20])["TagDescriptions"]) == 20
    with pytest.raises(ClientError, match="ValidationError"):
        elbv2.describe_tags(ResourceArns=arns)
    elbv2.delete_target_group(TargetGroupArn=arns[0])
    with pytest.raises(ClientError, match="TargetGroupNotFound"):
        elbv2.describe_tags(ResourceArns=arns[:2])
