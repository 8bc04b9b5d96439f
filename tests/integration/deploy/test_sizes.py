"""A group's size follows its description, but an unchanged description keeps manual scaling."""

from __future__ import annotations

from typing import Any

import pytest

from regrow.aws.group_sizes import allow_fewer, size_changes
from tests.integration.deploy.conftest import Site

NAME = "regrow-mine-worker"


def a_group(site: Site, *, least: int, most: int) -> Any:
    autoscaling = site.client("autoscaling")
    autoscaling.create_launch_configuration(
        LaunchConfigurationName="any", ImageId="ami-12c6146b", InstanceType="t3.medium"
    )
    autoscaling.create_auto_scaling_group(
        AutoScalingGroupName=NAME,
        LaunchConfigurationName="any",
        MinSize=least,
        MaxSize=most,
        AvailabilityZones=[f"{site.session.region_name}a"],
    )
    return autoscaling


def sizes(autoscaling: Any) -> tuple[int, int, int]:
    (group,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[NAME])[
        "AutoScalingGroups"
    ]
    return group["MinSize"], group["DesiredCapacity"], group["MaxSize"]


@pytest.mark.parametrize(("most", "least"), [(2, 2), (3, 3), (4, 3)])
def test_a_maximum_below_the_current_minimum_lowers_the_minimum_first(
    site: Site, most: int, least: int
) -> None:
    autoscaling = a_group(site, least=3, most=20)
    allow_fewer(autoscaling, NAME, most=most)
    assert sizes(autoscaling) == (least, 3, 20)


def test_a_missing_group_needs_no_change_of_its_limits(site: Site) -> None:
    allow_fewer(site.client("autoscaling"), "regrow-mine-new", most=0)


def test_a_group_that_was_scaled_by_hand_changes_only_with_another_description(site: Site) -> None:
    autoscaling, said = a_group(site, least=0, most=20), list[str]()

    def apply(wanted: int) -> None:
        for change in size_changes(autoscaling, NAME, least=1, wanted=wanted):
            change.carry_out(said.append)

    apply(wanted=4)
    assert (sizes(autoscaling), len(said)) == ((1, 4, 20), 1)
    autoscaling.set_desired_capacity(AutoScalingGroupName=NAME, DesiredCapacity=7)
    apply(wanted=4)
    assert (sizes(autoscaling), len(said)) == ((1, 7, 20), 1)
    apply(wanted=5)
    assert (sizes(autoscaling), len(said)) == ((1, 5, 20), 2)
