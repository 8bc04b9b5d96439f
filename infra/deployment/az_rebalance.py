"""Keep Auto Scaling from moving control planes between zones.

AZRebalance launches an extra machine and then ends one that is in service (Auto Scaling user guide,
"Availability Zone rebalancing"). This could end an etcd voter. CloudFormation cannot suspend a
process.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from functions.domain.resources import CLUSTER_TAG, ROLE_TAG, Role

PROCESS = "AZRebalance"


def keep_control_planes_in_place(
    cluster: str, autoscaling: Any, say: Callable[[str], None]
) -> None:
    """Suspend AZRebalance for all control-plane groups of the cluster that still have it.

    The groups are found by their tags for cluster and role, not by their names.
    """
    of_control_planes = [
        {"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster]},
        {"Name": f"tag:{ROLE_TAG}", "Values": [Role.CONTROL_PLANE.value]},
    ]
    paginator = autoscaling.get_paginator("describe_auto_scaling_groups")
    for page in paginator.paginate(Filters=of_control_planes):
        for group in page["AutoScalingGroups"]:
            processes = group.get("SuspendedProcesses", [])
            suspended = {process["ProcessName"] for process in processes}
            if PROCESS in suspended:
                continue
            name = group["AutoScalingGroupName"]
            autoscaling.suspend_processes(AutoScalingGroupName=name, ScalingProcesses=[PROCESS])
            say(f"{name}: {PROCESS} is suspended, control planes stay where they are")
