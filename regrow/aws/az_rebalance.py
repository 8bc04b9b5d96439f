"""Keep Auto Scaling from moving control planes between zones.

AZRebalance launches an extra machine and then ends one that is in service (Auto Scaling user guide,
"Availability Zone rebalancing"). This could end an etcd voter. CloudFormation cannot suspend a
process.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from functions.clients.aws import read_tags
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    JOINS_TAG,
    REBALANCE_PROCESS,
    ROLE_TAG,
    Role,
)
from regrow.aws.groups import groups_with
from regrow.basics.changes import Action, Change


def rebalancing_changes(cluster: str, autoscaling: Any) -> Iterator[Change]:
    """Suspend AZRebalance for all control-plane groups of the cluster that still have it.

    The groups are found by their tags for cluster and role, not by their names. Groups whose
    machines join by themselves are the user's own, so their processes stay.
    """
    tags = {f"tag:{CLUSTER_TAG}": [cluster], f"tag:{ROLE_TAG}": [Role.CONTROL_PLANE.value]}
    for group in groups_with(tags, autoscaling):
        suspended = {process["ProcessName"] for process in group.get("SuspendedProcesses", [])}
        if REBALANCE_PROCESS not in suspended and read_tags(group).get(JOINS_TAG) != "by-itself":
            yield _suspension(group["AutoScalingGroupName"], autoscaling)


def _suspension(group: str, autoscaling: Any) -> Change:
    return Change(
        Action.UPDATE,
        f"group {group}",
        lambda _: autoscaling.suspend_processes(
            AutoScalingGroupName=group, ScalingProcesses=[REBALANCE_PROCESS]
        ),
        [f"{REBALANCE_PROCESS}: active -> suspended, so that control planes stay where they are"],
    )
