from __future__ import annotations

from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lab.cloud.account import subnets_of
from lab.network.plan import API_BALANCER, FIRST_ADDRESS, VPC, mac, pod_subnet

addresses = st.builds(
    lambda x, y: IPv4Address(f"10.77.{x}.{y}"), st.integers(0, 3), st.integers(0, 255)
)


def test_the_pod_subnet_follows_from_the_address_of_the_machine() -> None:
    assert str(pod_subnet(IPv4Address("10.77.2.31"))) == "10.202.31.0/24"


@given(addresses, addresses)
def test_no_two_machines_share_pod_or_hardware_addresses(
    one: IPv4Address, other: IPv4Address
) -> None:
    if one != other:
        assert pod_subnet(one) != pod_subnet(other)
        assert mac(one) != mac(other)


@given(addresses)
def test_pods_are_never_in_the_network_of_the_machines(address: IPv4Address) -> None:
    pods = pod_subnet(address)
    assert pods
    assert pods.prefixlen == 24
    assert not pods.overlaps(VPC)


@pytest.mark.parametrize("address", ["10.76.1.1", "10.77.4.1", "192.168.1.1"])
def test_an_address_without_room_for_pods_has_no_pod_subnet(address: str) -> None:
    assert pod_subnet(IPv4Address(address)) is None


def test_no_machine_ever_gets_the_address_of_the_api() -> None:
    first_subnet = subnets_of(VPC)["a"]
    # AWS keeps the first four addresses of each subnet.
    assert first_subnet[4] <= API_BALANCER < first_subnet[FIRST_ADDRESS]
