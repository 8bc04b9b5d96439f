"""Sets the size of a group after the functions are deployed. Its template cannot do this.

CloudFormation completes a group only when all wanted machines are in service
(AWS::AutoScaling::AutoScalingGroup, DesiredCapacity). Machines wait in their launch hooks for the
functions. But the functions are deployed after the stacks.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

COUNT_TAG = "regrow:count"
"""The size in the file when it was last applied.

If the file still has the same size, the group keeps the size of a later scaling.
"""


def allow_fewer(autoscaling: Any, name: str, *, most: int) -> None:
    """Lower the group's minimum if it is above `most`.

    The stack's update sends only the new maximum, and AWS refuses a maximum below the minimum.
    Updates leave out sizes that are unchanged in the template
    (IgnoreUnmodifiedGroupSizeProperties).
    """
    answer = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    for group in answer["AutoScalingGroups"]:
        if group["MinSize"] > most:
            autoscaling.update_auto_scaling_group(AutoScalingGroupName=name, MinSize=most)


def ensure_size(
    autoscaling: Any,
    name: str,
    *,
    least: int,
    wanted: int,
    say: Callable[[str], None],
    is_autoscaled: bool = False,
) -> None:
    """Give the group its described size, unless this size was applied before.

    `least` becomes the group's minimum. `wanted` is the count in the file, which COUNT_TAG records.
    The desired capacity is never below `least`. Apart from that, it depends on the tag:

    - If the tag has this count, the group keeps its current capacity.
    - If the tag has another count, the group gets `wanted`, even if it shrinks. An autoscaled
      group keeps its capacity, because a higher minimum in the file also needs another count.
    - If there is no tag, the group gets `wanted` or keeps a larger capacity.
    """
    answer = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    (group,) = answer["AutoScalingGroups"]
    tags = {tag["Key"]: tag["Value"] for tag in group["Tags"]}
    applied = tags.get(COUNT_TAG)
    current = int(group["DesiredCapacity"])
    is_applied = applied == str(wanted)
    capacity = current if is_applied or (is_autoscaled and applied) else wanted
    desired = max(least, capacity)
    # A group without this tag is from an older version and may have grown since.
    if applied is None:
        desired = max(current, desired)
    if (group["MinSize"], current) != (least, desired):
        say(f"group {name} wants {desired} machines, {least} at least")
        # An autoscaler may have changed the capacity since it was read.
        sizes = {"MinSize": least} | ({} if desired == current else {"DesiredCapacity": desired})
        autoscaling.update_auto_scaling_group(AutoScalingGroupName=name, **sizes)
    if not is_applied:
        tag = {
            "ResourceId": name,
            "ResourceType": "auto-scaling-group",
            "Key": COUNT_TAG,
            "Value": str(wanted),
            "PropagateAtLaunch": False,
        }
        autoscaling.create_or_update_tags(Tags=[tag])
