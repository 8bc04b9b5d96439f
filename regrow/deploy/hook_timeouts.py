"""Checks that Regrow's deadlines end before the groups' lifecycle hooks do.

This happens before anything is deployed. A hook lasts for at most 100 heartbeat timeouts, and never
for more than 48 hours. More heartbeats do not extend it (Auto Scaling user guide, lifecycle hooks,
"Keep instances in a wait state").
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from functions.domain.objects.resources import CLUSTER_TAG, OWN_HOOK_PREFIX, Transition
from functions.settings import Settings
from regrow.aws.groups import groups_with
from regrow.basics.errors import DeploymentError

MOST_HEARTBEATS = 100
"""A hook ends after this many heartbeat timeouts, or after LONGEST if that comes first."""
LONGEST = timedelta(hours=48)
# While Regrow only waits for a machine, only the sweep sends heartbeats, once a minute.
SHORTEST = timedelta(minutes=2)
# The time from the hook's start to the first pass, and from the last pass to the hook's end.
SLACK = timedelta(minutes=1)


@dataclass(frozen=True)
class Hook:
    """A lifecycle hook of Regrow, as a group has it or will have it.

    `group` and `name` are only used in messages. They are the names in AWS, or the table and the
    field in a cluster's file.
    """

    group: str
    name: str
    transition: Transition
    heartbeat_timeout: timedelta

    @property
    def longest_wait(self) -> timedelta:
        """The longest time for which this hook can hold an instance, with heartbeats."""
        return min(LONGEST, MOST_HEARTBEATS * self.heartbeat_timeout)


def reject_long_deadlines(
    cluster: str, chosen: Mapping[str, str], session: Any, new_hooks: Iterable[Hook] = ()
) -> None:
    """Raise DeploymentError with all chosen settings that are invalid or too long for a hook.

    The present hooks are read from the account.
    """
    settings, wrong = Settings.of_choices(chosen)
    if wrong:
        raise DeploymentError("; ".join(wrong))
    hooks = (*hooks_of(cluster, session.client("autoscaling")), *new_hooks)
    if messages := too_long(settings, hooks):
        raise DeploymentError("; ".join(messages))


def too_long(settings: Settings, hooks: Iterable[Hook]) -> list[str]:
    """Return a message for each deadline of Regrow that does not fit into a hook.

    The join deadline must fit into each launch hook, and the drain deadline into each terminate
    hook. Both need SLACK to spare. A hook whose heartbeat timeout is below SHORTEST gets a message
    too.
    """
    deadlines = {
        Transition.LAUNCHING: ("REGROW_JOIN_DEADLINE_S", settings.join_deadline),
        Transition.TERMINATING: ("REGROW_DRAIN_DEADLINE_S", settings.drain.deadline),
    }
    messages: list[str] = []
    for hook in hooks:
        timeout_s = hook.heartbeat_timeout.total_seconds()
        timeout = f"{timeout_s:.0f} s"
        if hook.heartbeat_timeout < SHORTEST:
            shortest_s = SHORTEST.total_seconds()
            messages.append(
                f"hook {hook.name} of {hook.group} has a timeout of {timeout}; "
                f"make it {shortest_s:.0f} s or more, or it runs out between two sweeps"
            )
        name, deadline = deadlines[hook.transition]
        if deadline + SLACK > hook.longest_wait:
            deadline_s = deadline.total_seconds()
            longest_wait_s = hook.longest_wait.total_seconds()
            longest_deadline = hook.longest_wait - SLACK
            longest_deadline_s = longest_deadline.total_seconds()
            messages.append(
                f"{name} is {deadline_s:.0f}, but hook {hook.name} of {hook.group} "
                f"lives {longest_wait_s:.0f} s ({MOST_HEARTBEATS} heartbeats of "
                f"{timeout}, at most 48 h): set it to {longest_deadline_s:.0f} or "
                "less, or give the hook a longer timeout"
            )
    return messages


def hooks_of(cluster: str, autoscaling: Any) -> tuple[Hook, ...]:
    """Read Regrow's hooks of all groups that have the cluster's tag.

    A hook is Regrow's if its name begins with `OWN_HOOK_PREFIX`. Other hooks are left out.
    """
    tagged = groups_with({f"tag:{CLUSTER_TAG}": [cluster]}, autoscaling)
    groups = [group["AutoScalingGroupName"] for group in tagged]
    hooks = []
    for group in groups:
        answer = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group)
        for described in answer["LifecycleHooks"]:
            hook_name = described["LifecycleHookName"]
            if hook_name.startswith(OWN_HOOK_PREFIX):
                hooks.append(_hook(group, described))
    return tuple(hooks)


def _hook(group: str, described: Mapping[str, Any]) -> Hook:
    """Convert one entry of DescribeLifecycleHooks into a Hook."""
    return Hook(
        group,
        described["LifecycleHookName"],
        Transition(described["LifecycleTransition"]),
        timedelta(seconds=described["HeartbeatTimeout"]),
    )
