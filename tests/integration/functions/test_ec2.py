"""The EC2 client reads an instance's state. An instance is absent only if EC2 itself says so."""

from __future__ import annotations

from typing import Any

import pytest
from botocore.stub import Stubber

from functions.clients.ec2 import Ec2Client
from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import Instance, InstanceId, InstanceState, Role
from tests.integration.functions.surroundings import IMAGE, Clients, a_group, a_subnet
from tests.model.builders import CLUSTER, NOW, WORKERS, machine


def test_a_running_instance_is_shown_with_its_address_group_cluster_and_role(
    clients: Clients,
) -> None:
    one = a_group(clients)[0]
    seen = Ec2Client(clients("ec2")).instance(InstanceId(one))
    assert isinstance(seen, Instance)
    assert (seen.id, seen.state) == (one, InstanceState.RUNNING)
    assert (seen.cluster, seen.group, seen.role) == (CLUSTER, WORKERS, Role.WORKER)
    assert seen.address
    assert seen.launched_at.tzinfo


def test_stopped_and_terminated_instances_are_distinguished(clients: Clients) -> None:
    ec2 = clients("ec2")
    made = ec2.run_instances(ImageId=IMAGE, MinCount=2, MaxCount=2, SubnetId=a_subnet(clients))[
        "Instances"
    ]
    stopped, terminated = (InstanceId(one["InstanceId"]) for one in made)
    ec2.stop_instances(InstanceIds=[stopped])
    ec2.terminate_instances(InstanceIds=[terminated])
    states = [getattr(Ec2Client(ec2).instance(one), "state", None) for one in (stopped, terminated)]
    assert states == [InstanceState.STOPPED, InstanceState.TERMINATED]


def test_an_unknown_instance_is_absent(clients: Clients) -> None:
    assert Ec2Client(clients("ec2")).instance(machine(1)) == Absent()


def test_only_instances_of_this_cluster_are_listed(clients: Clients) -> None:
    ours = a_group(clients)
    a_group(clients, name="other-worker", cluster="other")
    assert sorted(one.id for one in Ec2Client(clients("ec2")).instances(CLUSTER)) == sorted(ours)
    assert Ec2Client(clients("ec2")).instances("nobody") == ()


def test_instances_are_found_by_the_addresses_that_a_node_lists(clients):
    ours = a_group(clients)
    edge = Ec2Client(clients("ec2"))
    seen = edge.instance(InstanceId(ours[0]))
    assert isinstance(seen, Instance)
    assert seen.address
    assert [
        found.id for found in edge.at_addresses(["ip-10-0-1-5.ec2.internal", seen.address])
    ] == [ours[0]]
    assert edge.at_addresses(["ip-10-0-1-5.ec2.internal"]) == ()


def test_a_drill_terminates_only_the_given_instance(clients: Clients) -> None:
    victim, survivor = map(InstanceId, a_group(clients))
    edge = Ec2Client(clients("ec2"))
    edge.terminate_without_shutdown(victim)
    states = [getattr(edge.instance(one), "state", None) for one in (victim, survivor)]
    assert states == [InstanceState.TERMINATED, InstanceState.RUNNING]


def test_an_instance_has_the_names_and_addresses_that_its_certificates_may_contain(
    clients: Clients,
) -> None:
    ec2 = clients("ec2")
    one = InstanceId(a_group(clients)[0])
    (interface,) = ec2.describe_instances(InstanceIds=[one])["Reservations"][0]["Instances"][0][
        "NetworkInterfaces"
    ]
    ec2.assign_private_ip_addresses(
        NetworkInterfaceId=interface["NetworkInterfaceId"], SecondaryPrivateIpAddressCount=1
    )
    seen = Ec2Client(ec2).instance(one)
    assert isinstance(seen, Instance)
    assert len(seen.private_addresses) == 2
    assert seen.address in seen.private_addresses
    assert seen.private_dns_name
    assert seen.image == IMAGE
    assert seen.zone.startswith("us-east-1")
    assert seen.launched_at.microsecond == 0


@pytest.mark.parametrize(
    ("options", "seen_as"),
    [
        ({"HttpTokens": "required", "HttpPutResponseHopLimit": 1}, ("required", 1)),
        ({"HttpTokens": "required", "HttpPutResponseHopLimit": 2}, ("required", 2)),
        ({}, ("optional", 1)),
    ],
)
def test_an_instance_has_its_metadata_options_profile_and_zone(
    clients: Clients, options: dict[str, Any], seen_as: tuple[str, int]
) -> None:
    ec2, iam, subnet = clients("ec2"), clients("iam"), a_subnet(clients)
    profile = iam.create_instance_profile(InstanceProfileName="worker")["InstanceProfile"]["Arn"]
    made = ec2.run_instances(
        ImageId=IMAGE,
        MinCount=1,
        MaxCount=1,
        SubnetId=subnet,
        MetadataOptions=options,
        IamInstanceProfile={"Arn": profile},
    )["Instances"][0]
    seen = Ec2Client(ec2).instance(InstanceId(made["InstanceId"]))
    assert isinstance(seen, Instance)
    assert (seen.metadata_tokens, seen.metadata_hops) == seen_as
    assert (seen.profile, seen.subnet, seen.vpc) == (profile, subnet, made["VpcId"])


def test_only_the_first_ipv6_address_of_each_interface_counts(clients: Clients) -> None:
    ec2 = clients("ec2")
    made = ec2.run_instances(ImageId=IMAGE, MinCount=1, MaxCount=1, SubnetId=a_subnet(clients))[
        "Instances"
    ][0]
    second = ec2.create_network_interface(SubnetId=a_subnet(clients))["NetworkInterface"][
        "NetworkInterfaceId"
    ]
    ec2.attach_network_interface(
        NetworkInterfaceId=second, InstanceId=made["InstanceId"], DeviceIndex=1
    )
    first = made["NetworkInterfaces"][0]["NetworkInterfaceId"]
    ec2.assign_ipv6_addresses(
        NetworkInterfaceId=first, Ipv6Addresses=["2600:1f18::7", "2600:1f18::8"]
    )
    ec2.assign_ipv6_addresses(NetworkInterfaceId=second, Ipv6Addresses=["2600:1f18:1::9"])
    seen = Ec2Client(ec2).instance(InstanceId(made["InstanceId"]))
    assert isinstance(seen, Instance)
    assert seen.ipv6_addresses == ("2600:1f18::7", "2600:1f18:1::9")


def test_the_tags_of_an_image_are_read_and_an_unknown_image_is_absent(clients: Clients) -> None:
    ec2 = clients("ec2")
    ec2.create_tags(
        Resources=[IMAGE], Tags=[{"Key": "regrow:kubernetes-version", "Value": "v1.36.3"}]
    )
    assert Ec2Client(ec2).image_tags(IMAGE) == {"regrow:kubernetes-version": "v1.36.3"}
    assert Ec2Client(ec2).image_tags("ami-0123456789abcdef0") == Absent()


def test_the_console_output_is_returned_as_text(clients: Clients) -> None:
    assert isinstance(
        Ec2Client(clients("ec2")).console_output(InstanceId(a_group(clients)[0])), str
    )


def test_without_nitro_the_stored_console_output_is_returned(
    clients: Clients,
) -> None:
    ec2 = clients("ec2")
    with Stubber(ec2) as answers:
        answers.add_client_error(
            "get_console_output",
            "UnsupportedOperation",
            expected_params={"InstanceId": machine(1), "Latest": True},
        )
        answers.add_response("get_console_output", {"Output": "booted"}, {"InstanceId": machine(1)})
        assert Ec2Client(ec2).console_output(machine(1)) == "booted"


def test_many_instances_are_requested_in_several_calls() -> None:
    asked: list[int] = []

    class Client:
        def get_paginator(self, _name):
            return self

        def paginate(self, *, Filters, **_):  # noqa: N803
            asked.append(len(Filters[0]["Values"]))
            return []

    assert Ec2Client(Client()).listed([InstanceId(f"i-{one:017x}") for one in range(401)]) == ()
    assert sorted(asked) == [1, 200, 200]


def test_lists_of_a_whole_account_are_requested_page_by_page() -> None:
    sizes: list[int] = []

    class Client:
        def get_paginator(self, _name):
            return self

        def paginate(self, *, PaginationConfig, **_):  # noqa: N803
            sizes.append(PaginationConfig["PageSize"])
            return []

    edge = Ec2Client(Client())
    edge.instances(CLUSTER)
    edge.all_scheduled_events()
    edge.spot_interruptions(now=NOW)
    edge.failed_ebs_checks()
    assert sizes == [1000] * 4
