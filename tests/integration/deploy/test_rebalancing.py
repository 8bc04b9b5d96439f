"""Control planes are not moved between zones; workers may be."""

from __future__ import annotations

from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG
from regrow.aws.az_rebalance import rebalancing_changes
from regrow.basics.changes import Plan
from tests.integration.deploy.conftest import Site


def test_only_control_plane_groups_of_this_cluster_stop_zone_rebalancing(
    site: Site,
) -> None:
    autoscaling = site.client("autoscaling")
    autoscaling.create_launch_configuration(
        LaunchConfigurationName="any", ImageId="ami-12c6146b", InstanceType="t3.medium"
    )
    groups = {
        "masters": ("mine", "control-plane"),
        "workers": ("mine", "worker"),
        "others": ("theirs", "control-plane"),
    }
    for name, (cluster, role) in groups.items():
        tags = {CLUSTER_TAG: cluster, ROLE_TAG: role}
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=name,
            LaunchConfigurationName="any",
            MinSize=0,
            MaxSize=0,
            AvailabilityZones=["us-east-1a"],
            Tags=[
                {"Key": key, "Value": value, "PropagateAtLaunch": True}
                for key, value in tags.items()
            ],
        )
    said: list[str] = []
    for _ in range(2):
        Plan(list(rebalancing_changes("mine", autoscaling))).carry_out(said.append)
    assert said == ["updating group masters"]
    described = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[*groups])[
        "AutoScalingGroups"
    ]
    suspended = {
        group["AutoScalingGroupName"]: [
            process["ProcessName"] for process in group["SuspendedProcesses"]
        ]
        for group in described
    }
    assert suspended == {"masters": ["AZRebalance"], "workers": [], "others": []}
