"""A removal waits for the network interfaces of its own functions, and for no others."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import pytest

from infra.deployment.chalice_project import Project
from infra.deployment.network_interfaces import await_interfaces_gone


@dataclass
class Account:
    """A fake of EC2 with one Lambda network interface, and of Lambda with the given functions."""

    description: str
    functions: tuple[Mapping[str, Any], ...] = ()

    def client(self, _: str) -> Account:
        return self

    def describe_network_interfaces(self, Filters: Any) -> Any:  # noqa: N803 - EC2's names
        (patterns,) = [each["Values"] for each in Filters if each["Name"] == "description"]
        is_listed = any(fnmatchcase(self.description, pattern) for pattern in patterns)
        interface = {"SubnetId": "subnet-1", "Groups": [{"GroupId": "sg-1"}]}
        return {"NetworkInterfaces": [interface] if is_listed else []}

    def get_paginator(self, _: str) -> Account:
        return self

    def paginate(self) -> Any:
        return [{"Functions": [{"VpcConfig": network} for network in self.functions]}]


class Waits(Exception):  # noqa: N818 - no error
    """This exception ends a removal as soon as the removal reports that it is waiting."""


def removal_waits(account: Account) -> bool:
    def say(text: str) -> None:
        raise Waits(text)

    try:
        await_interfaces_gone(Project(Path("build"), "prod"), account, say)
    except Waits:
        return True
    return False


@pytest.mark.parametrize(
    ("function", "waits"), [("regrow-prod-mint", True), ("regrow-prod-eu-mint", False)]
)
def test_a_removal_waits_for_no_interface_of_another_cluster(function: str, waits: bool) -> None:
    assert removal_waits(Account(f"AWS Lambda VPC ENI-{function}-0a1b")) is waits


@pytest.mark.parametrize(
    ("subnet", "security_groups", "waits"),
    [("subnet-1", ["sg-1"], False), ("subnet-2", ["sg-1"], True), ("subnet-1", ["sg-2"], True)],
)
def test_a_removal_waits_for_no_interface_that_other_functions_share(
    subnet: str, security_groups: list[str], waits: bool
) -> None:
    other = {"SubnetIds": [subnet], "SecurityGroupIds": security_groups}
    account = Account("AWS Lambda VPC ENI-regrow-prod-mint-0a1b", (other, {}))
    assert removal_waits(account) is waits
