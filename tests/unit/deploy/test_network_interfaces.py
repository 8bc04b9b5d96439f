"""A removal waits for the network interfaces of its own functions, and for no others."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from types import SimpleNamespace
from typing import Any

import pytest

from regrow.deploy.network_interfaces import await_interfaces_gone
from regrow.deploy.packaging.chalice_project import Network

OURS = Network(("subnet-1", "subnet-2"), ("sg-1",))
FORGOTTEN = Network()


@dataclass
class Account:
    """A fake of EC2 with one network interface, and of Lambda with versions of functions."""

    description: str = ""
    kind: str = "lambda"
    subnet: str = "subnet-1"
    groups: tuple[str, ...] = ("sg-1",)
    versions: tuple[Mapping[str, Any], ...] = ()
    meta = SimpleNamespace(region_name="eu-west-1")

    def client(self, _: str) -> Account:
        return self

    def get_paginator(self, _: str) -> Account:
        return self

    def paginate(self, **arguments: Any) -> Any:
        if "Filters" not in arguments:
            versions = self.versions if arguments.get("FunctionVersion") == "ALL" else ()
            return [{"Functions": [{"VpcConfig": network} for network in versions]}]
        (condition,) = arguments["Filters"]
        value = {"description": self.description, "subnet-id": self.subnet}[condition["Name"]]
        interface = {
            "NetworkInterfaceId": "eni-1",
            "InterfaceType": self.kind,
            "SubnetId": self.subnet,
            "Groups": [{"GroupId": group} for group in self.groups],
        }
        is_listed = any(fnmatchcase(value, pattern) for pattern in condition["Values"])
        return [{"NetworkInterfaces": [interface] if is_listed else []}]


class Waits(Exception):  # noqa: N818 - no error
    """This exception ends a removal as soon as the removal reports that it is waiting."""


def removal_waits(account: Account, network: Network = OURS) -> bool:
    def say(text: str) -> None:
        raise Waits(text)

    try:
        await_interfaces_gone("prod", network, account, say)
    except Waits:
        return True
    return False


@pytest.mark.parametrize(
    ("account", "waits"),
    [
        (Account(), True),
        (Account(subnet="subnet-2"), True),
        (Account(subnet="subnet-3"), False),
        (Account(kind="interface"), False),
        (Account(groups=("sg-1", "sg-2")), False),
    ],
)
def test_a_removal_waits_for_lambdas_interfaces_in_its_network_whatever_their_description(
    account: Account, waits: bool
) -> None:
    assert removal_waits(account) is waits


@pytest.mark.parametrize(
    ("name", "waits"),
    [("regrow-prod-mint-0a1b", True), ("regrow-prod-mint", True), ("regrow-prod-eu-mint", False)],
)
def test_a_second_run_finds_the_interfaces_by_the_functions_names(name: str, waits: bool) -> None:
    assert removal_waits(Account(f"AWS Lambda VPC ENI-{name}"), FORGOTTEN) is waits


@pytest.mark.parametrize(
    ("subnet", "security_groups", "waits"),
    [("subnet-1", ["sg-1"], False), ("subnet-2", ["sg-1"], True), ("subnet-1", ["sg-2"], True)],
)
def test_a_removal_waits_for_no_interface_that_other_functions_share(
    subnet: str, security_groups: list[str], waits: bool
) -> None:
    other = {"SubnetIds": [subnet], "SecurityGroupIds": security_groups}
    assert removal_waits(Account(versions=(other, {}))) is waits


def test_after_the_deadline_the_removal_goes_on_and_names_what_is_left() -> None:
    said: list[str] = []
    await_interfaces_gone("prod", OURS, Account(), said.append, within_s=0)
    text = said[-1]
    assert text.endswith(
        "\n  aws ec2 delete-network-interface --region eu-west-1 --network-interface-id eni-1"
    )
