"""Sets the size of a group after the functions are deployed. Its template cannot do this.

CloudFormation completes a group only when all wanted machines are in service
(AWS::AutoScaling::AutoScalingGroup, DesiredCapacity). Machines wait in their launch hooks for the
functions. But the functions are deployed after the stacks.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from regrow.aws.groups import group_named
from regrow.basics.changes import Action, Change, old_and_new
from regrow.basics.progress import Say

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
    group = group_named(name, autoscaling)
    if group and group["MinSize"] > most:
        autoscaling.update_auto_scaling_group(AutoScalingGroupName=name, MinSize=most)


def size_changes(
    autoscaling: Any, name: str, *, least: int, wanted: int, is_autoscaled: bool = False
) -> Iterator[Change]:
    """Yield what gives an existing group its described size, unless that was applied before.

    `least` becomes the group's minimum. `wanted` is the count in the file, which COUNT_TAG records.
    The desired capacity is never below `least`. Apart from that, it depends on the tag:

    - If the tag has this count, the group keeps its current capacity.
    - If the tag has another count, the group gets `wanted`, even if it shrinks. An autoscaled
      group keeps its capacity, because a higher minimum in the file also needs another count.
    - If there is no tag, the group gets `wanted` or keeps a larger capacity.
    """
    group = group_named(name, autoscaling)
    if group is None:
        return
    tags = {tag["Key"]: tag["Value"] for tag in group["Tags"]}
    applied = tags.get(COUNT_TAG)
    current = int(group["DesiredCapacity"])
    is_applied = applied == str(wanted)
    capacity = current if is_applied or (is_autoscaled and applied) else wanted
    desired = max(least, capacity)
    # A group without this tag is from an older version and may have grown since.
    if applied is None:
        desired = max(current, desired)
    # An autoscaler may have changed the capacity since it was read.
    sizes = {"MinSize": least} | ({} if desired == current else {"DesiredCapacity": desired})
    old = {key: str(group[key]) for key in sizes}
    details = old_and_new(old, {key: str(size) for key, size in sizes.items()})

    def make(_: Say) -> None:
        if details:
            autoscaling.update_auto_scaling_group(AutoScalingGroupName=name, **sizes)
        if not is_applied:
            of_group = {"ResourceId": name, "ResourceType": "auto-scaling-group"}
            tag = {"Key": COUNT_TAG, "Value": str(wanted), "PropagateAtLaunch": False}
            autoscaling.create_or_update_tags(Tags=[of_group | tag])

    if details or not is_applied:
        tagged = old_and_new({f"tag {COUNT_TAG}": applied or ""}, {f"tag {COUNT_TAG}": str(wanted)})
        yield Change(Action.UPDATE, f"group {name}", make, details + tagged)
