"""The client finds an instance's load balancers and deregisters it from them.

If the target or the load balancer is already gone, that counts as success.
"""

from __future__ import annotations

from typing import Any

import pytest
from botocore.exceptions import ClientError

from functions.clients.load_balancing import LoadBalancingClient
from functions.domain.objects.resources import InstanceId, Target
from functions.errors import ConfigurationError
from tests.integration.functions.surroundings import Clients, a_group

CLASSIC = "old-web"
NOT_REGISTERED = "Instance is not currently registered with the LoadBalancer."


class DescribedAsByAws:
    """Wraps a moto client so that it describes an unregistered instance as AWS does.

    moto only says `Unknown`. AWS gives a description (API reference, InstanceState).
    """

    def __init__(self, client: Any) -> None:
        self._client = client

    def __getattr__(self, operation: str) -> Any:
        return getattr(self._client, operation)

    def describe_instance_health(self, **asked: Any) -> dict[str, Any]:
        answer: dict[str, Any] = self._client.describe_instance_health(**asked)
        for one in answer["InstanceStates"]:
            if one["State"] == "Unknown":
                one |= {"State": "OutOfService", "Description": NOT_REGISTERED}
        return answer


@pytest.fixture
def edge(clients: Clients) -> LoadBalancingClient:
    return LoadBalancingClient(clients("elbv2"), DescribedAsByAws(clients("elb")))


@pytest.fixture
def balanced(clients: Clients) -> tuple[str, list[InstanceId]]:
    """Create a target group and a classic load balancer, each with both instances of a group."""
    elb = clients("elbv2")
    vpc = clients("ec2").describe_vpcs()["Vpcs"][0]["VpcId"]
    made = elb.create_target_group(Name="web", Protocol="TCP", Port=80, VpcId=vpc)
    target_group = str(made["TargetGroups"][0]["TargetGroupArn"])
    listener = {"Protocol": "tcp", "LoadBalancerPort": 80, "InstancePort": 80}
    classic = clients("elb")
    classic.create_load_balancer(
        LoadBalancerName=CLASSIC, Listeners=[listener], AvailabilityZones=["us-east-1a"]
    )
    instances = [InstanceId(one) for one in a_group(clients, TargetGroupARNs=[target_group])]
    named = [{"InstanceId": one} for one in instances]
    classic.register_instances_with_load_balancer(LoadBalancerName=CLASSIC, Instances=named)
    return target_group, instances


def in_target_group(clients: Clients, target_group: str) -> set[str]:
    found = clients("elbv2").describe_target_health(TargetGroupArn=target_group)[
        "TargetHealthDescriptions"
    ]
    return {one["Target"]["Id"] for one in found if one["TargetHealth"]["State"] != "draining"}


def in_classic(clients: Clients) -> set[str]:
    (found,) = clients("elb").describe_load_balancers(LoadBalancerNames=[CLASSIC])[
        "LoadBalancerDescriptions"
    ]
    return {one["InstanceId"] for one in found["Instances"]}


def test_only_the_given_instance_is_deregistered_and_repeating_it_succeeds(
    clients: Clients, edge: LoadBalancingClient, balanced: tuple[str, list[InstanceId]]
) -> None:
    target_group, (one, other) = balanced
    for load_balancer in (target_group, CLASSIC) * 2:
        edge.deregister(one, load_balancer)
    assert in_target_group(clients, target_group) == {other}
    assert in_classic(clients) == {other}


def test_tags_are_read_and_a_deleted_load_balancer_has_none(clients, edge, balanced):
    target_group, _ = balanced
    assert [edge.tags(target_group), edge.tags(CLASSIC)] == [{}, {}]
    tags = [{"Key": "regrow:cluster", "Value": "prod"}]
    clients("elbv2").add_tags(ResourceArns=[target_group], Tags=tags)
    clients("elb").add_tags(LoadBalancerNames=[CLASSIC], Tags=tags)
    assert edge.tags(target_group) == edge.tags(CLASSIC) == {"regrow:cluster": "prod"}
    clients("elb").delete_load_balancer(LoadBalancerName=CLASSIC)
    assert edge.tags(CLASSIC) is None


def test_a_deregistered_machine_is_registered_again_and_repeating_it_succeeds(
    clients: Clients, edge: LoadBalancingClient, balanced: tuple[str, list[InstanceId]]
) -> None:
    target_group, (one, other) = balanced
    for load_balancer in (target_group, CLASSIC):
        edge.deregister(one, load_balancer)
        edge.register(one, load_balancer)
        edge.register(one, load_balancer)
    assert in_target_group(clients, target_group) == {one, other}
    assert in_classic(clients) == {one, other}


def test_a_machine_that_could_not_be_deregistered_returns_without_permission_to_register(
    clients: Clients, balanced: tuple[str, list[InstanceId]]
) -> None:
    """The load balancers have lost the tag that allows Regrow to change them."""

    class Denies(DescribedAsByAws):
        def register_targets(self, **_: Any) -> None:
            raise ClientError({"Error": {"Code": "AccessDenied"}}, "RegisterTargets")

        def register_instances_with_load_balancer(self, **_: Any) -> None:
            raise ClientError({"Error": {"Code": "AccessDenied"}}, "RegisterInstances")

    target_group, (registered, other) = balanced
    denied = LoadBalancingClient(Denies(clients("elbv2")), Denies(clients("elb")))
    for load_balancer in (target_group, CLASSIC):
        denied.register(registered, load_balancer)
        LoadBalancingClient(clients("elbv2"), clients("elb")).deregister(other, load_balancer)
        with pytest.raises(ConfigurationError, match="AccessDenied"):
            denied.register(other, load_balancer)


def test_a_machine_is_registered_again_with_each_port_although_one_of_them_serves(
    clients: Clients,
) -> None:
    """Another party may have registered the machine again, but with only one of its ports."""
    ports = {80: "healthy", 81: "draining"}

    class Answers:
        def describe_target_health(self, **_: Any) -> dict[str, Any]:
            targets = [
                {"Target": {"Id": "i-0", "Port": port}, "TargetHealth": {"State": state}}
                for port, state in ports.items()
            ]
            return {"TargetHealthDescriptions": targets}

        def register_targets(self, *, Targets: Any, **_: Any) -> None:  # noqa: N803
            ports.update({target["Port"]: "initial" for target in Targets})

    LoadBalancingClient(Answers(), clients("elb")).register(InstanceId("i-0"), "arn:aws:web")
    assert "draining" not in ports.values()


def test_all_load_balancers_with_the_machine_as_a_target_are_found(
    edge: LoadBalancingClient, balanced: tuple[str, list[InstanceId]]
) -> None:
    target_group, (one, _) = balanced
    assert edge.targets(one, (target_group, CLASSIC)) == (Target(target_group), Target(CLASSIC))
    edge.deregister(one, CLASSIC)
    assert edge.targets(one, (target_group, CLASSIC)) == (Target(target_group),)


@pytest.mark.parametrize(
    ("health", "found"),
    [
        ({"State": "draining", "Reason": "Target.DeregistrationInProgress"}, [True]),
        ({"State": "healthy"}, [False]),
        ({"State": "unhealthy", "Reason": "Target.FailedHealthChecks"}, [False]),
        ({"State": "unused", "Reason": "Target.NotInUse"}, [False]),
    ],
)
def test_a_draining_target_differs_from_a_serving_and_a_missing_one(
    clients: Clients, health: dict[str, str], found: list[bool]
) -> None:
    class Answers:
        def describe_target_health(self, **_: Any) -> dict[str, Any]:
            return {"TargetHealthDescriptions": [{"Target": {"Id": "i-0"}, "TargetHealth": health}]}

    targets = LoadBalancingClient(Answers(), clients("elb")).targets(
        InstanceId("i-0"), ("arn:aws:web",)
    )
    assert [target.draining for target in targets] == found


@pytest.mark.parametrize(
    ("state", "description", "found"),
    [
        ("InService", "N/A", [False]),
        ("InService", "Instance deregistration currently in progress.", [True]),
        (
            "OutOfService",
            "Instance has failed at least the UnhealthyThreshold number of health checks.",
            [False],
        ),
        ("OutOfService", NOT_REGISTERED, []),
    ],
)
def test_a_classic_load_balancer_shows_draining_in_its_description(state, description, found):
    class Answers:
        def describe_instance_health(self, **_: Any) -> dict[str, Any]:
            return {
                "InstanceStates": [
                    {"InstanceId": "i-0", "State": state, "Description": description}
                ]
            }

    targets = LoadBalancingClient(None, Answers()).targets(InstanceId("i-0"), (CLASSIC,))
    assert [target.draining for target in targets] == found


def test_deregistering_from_a_missing_target_group_succeeds(
    clients: Clients, edge: LoadBalancingClient, balanced: tuple[str, list[InstanceId]]
) -> None:
    target_group, (one, _) = balanced
    clients("elbv2").delete_target_group(TargetGroupArn=target_group)
    edge.deregister(one, target_group)
    assert edge.targets(one, (target_group,)) == ()


@pytest.mark.parametrize("said", ["LoadBalancerNotFound", "InvalidInstance"])
def test_deregistering_from_a_missing_classic_load_balancer_succeeds(
    clients: Clients, said: str
) -> None:
    asked: list[str] = []

    class Gone:
        def __getattr__(self, operation: str) -> Any:
            def refuse(**_: Any) -> None:
                asked.append(operation)
                raise ClientError({"Error": {"Code": said, "Message": "gone"}}, operation)

            return refuse

    edge = LoadBalancingClient(clients("elbv2"), Gone())
    edge.deregister(InstanceId("i-0"), CLASSIC)
    assert edge.targets(InstanceId("i-0"), (CLASSIC,)) == ()
    assert asked == ["deregister_instances_from_load_balancer", "describe_instance_health"]


def test_load_balancers_that_the_group_does_not_know_are_found_in_the_vpc(clients, edge, balanced):
    target_group, (one, _) = balanced
    elb = clients("elbv2")
    subnet = clients("ec2").describe_subnets()["Subnets"][0]
    vpc = subnet["VpcId"]

    def found(vpc, *besides):
        return {target.load_balancer for target in edge.targets_in_vpc(one, vpc, besides=besides)}

    assert target_group not in found(vpc), "without a load balancer, it sends no requests"
    made = elb.create_load_balancer(Name="web", Type="network", Subnets=[subnet["SubnetId"]])
    elb.create_listener(
        LoadBalancerArn=made["LoadBalancers"][0]["LoadBalancerArn"],
        Protocol="TCP",
        Port=80,
        DefaultActions=[{"Type": "forward", "TargetGroupArn": target_group}],
    )
    assert found(vpc) == {target_group, CLASSIC}
    assert found(vpc, target_group) == {CLASSIC}
    assert found("vpc-other") == set()
    edge.deregister(one, CLASSIC)
    assert found(vpc) == {target_group}
