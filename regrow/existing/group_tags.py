"""Regrow's tags and lifecycle hooks on existing Auto Scaling groups."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.aws import error_code
from functions.clients.ec2 import Ec2Client
from functions.domain.objects.durations import duration_text
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOK_TIMEOUT_S,
    HOOKS_OF_HEAL,
)
from functions.domain.objects.lifecycle_hooks import LAUNCH_HOOK as LAUNCH_HOOK
from functions.domain.objects.lifecycle_hooks import TERMINATE_HOOK as TERMINATE_HOOK
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    JOINS_TAG,
    MODE_TAG,
    OWN_HOOK_PREFIX,
    ROLE_TAG,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Transition,
)
from functions.domain.policy.stage_tags import tags_of
from regrow.basics.changes import Action, Change, old_and_new
from regrow.basics.progress import Say
from regrow.installation import Account

_OWN_PREFIX = "regrow:"
_OF_INSTANCES = (CLUSTER_TAG, ROLE_TAG, MODE_TAG)


def missing_tags(group: Group, cluster: str) -> Mapping[str, str]:
    """Return the tags to set on this group.

    If Regrow is already installed there, the tag about joins stays as it is. Otherwise a second
    `regrow install` would undo `regrow secure-joins`.
    """
    tags = tags_of(cluster)
    if group.tags.get(CLUSTER_TAG) != cluster:
        return tags
    return {key: value for key, value in tags.items() if key != JOINS_TAG}


def tag_changes(group: Group, tags: Mapping[str, str], account: Account) -> Iterator[Change]:
    """Yield what gives the group and its machines these tags, unless they have them."""
    ec2, autoscaling = account.client("ec2"), account.client("autoscaling")
    differing = {key: value for key, value in tags.items() if group.tags.get(key) != value}
    present = {key: group.tags.get(key, "") for key in differing}
    details = [f"tag {line}" for line in old_and_new(present, differing)]
    inherited = {key: value for key, value in tags.items() if key in _OF_INSTANCES}
    machines = Ec2Client(ec2).listed(sorted(_machines(group))) if inherited else ()
    lacking = [
        lacks
        for machine in machines
        if machine.state is not InstanceState.TERMINATED
        and (lacks := inherited.items() - machine.tags.items())
    ]
    if lacking:
        of_machines = dict(sorted(set().union(*lacking)))
        differing |= of_machines
        pairs = ", ".join(f"{key}={value}" for key, value in of_machines.items())
        details.append(f"on {len(lacking)} of its machines: {pairs}")
    if differing:
        yield Change(
            Action.UPDATE,
            f"tags of {group.name}",
            lambda _: set_tags(group, differing, ec2, autoscaling),
            details,
        )


def tag_deletions(group: Group, key: str, account: Account) -> list[Change]:
    """Return what removes one tag from the group. Its machines keep theirs."""
    return obsolete_tag_deletions(group, group.tags.keys() - {key}, account)


def tag_replacements(group: Group, tags: Mapping[str, str], account: Account) -> Iterator[Change]:
    """Yield what leaves the group with exactly these tags. No default counts in between."""
    differing = {key: value for key, value in tags.items() if group.tags.get(key) != value}
    yield from tag_changes(group, differing, account)
    yield from obsolete_tag_deletions(group, tags, account)


def obsolete_tag_deletions(group: Group, kept: Container[str], account: Account) -> list[Change]:
    """Return what removes the group's tags that are not `kept`, in one call.

    One by one, an older name could count again, or a tag could look like the user's choice.
    """
    obsolete = {key: value for key, value in group.tags.items() if key not in kept}
    if not obsolete:
        return []
    tags = [_of_group(group, key) for key in obsolete]
    deletion = Change(
        Action.UPDATE,
        f"tags of {group.name}",
        lambda _: account.client("autoscaling").delete_tags(Tags=tags),
        [f"tag {line}" for line in old_and_new(obsolete, {})],
    )
    return [deletion]


def set_tags(group: Group, tags: Mapping[str, str], ec2: Any, autoscaling: Any) -> Group:
    """Tag the machines, then the group, so that an interrupted run leaves the group as it was.

    The group may launch machines meanwhile. So its members are read before and after its own tags
    change. Return the group as it is now.
    """
    tagged_machines = _machines(read_again(group, autoscaling))
    _tag_machines(tagged_machines, tags, ec2)
    group_tags = []
    for key, value in tags.items():
        is_for_instances = key in _OF_INSTANCES
        setting = {"Value": value, "PropagateAtLaunch": is_for_instances}
        group_tags.append(_of_group(group, key) | setting)
    autoscaling.create_or_update_tags(Tags=group_tags)
    present = read_again(group, autoscaling)
    new_machines = _machines(present) - tagged_machines
    _tag_machines(new_machines, tags, ec2)
    return present


def _tag_machines(machines: set[InstanceId], tags: Mapping[str, str], ec2: Any) -> None:
    """Give the machines the tags for cluster, role and mode, if `tags` has any of them.

    The tags about joins and repairs belong only on the group.
    """
    instance_tags = [{"Key": key, "Value": tags[key]} for key in _OF_INSTANCES if key in tags]
    if machines and instance_tags:
        ec2.create_tags(Resources=sorted(machines), Tags=instance_tags)


def standalone_tag_changes(
    instances: Iterable[Instance], tags: Mapping[str, str], account: Account
) -> Iterator[Change]:
    """Yield what gives these tags to the instances that belong to no group."""
    lacking = [one.id for one in instances if not one.group and tags.items() - one.tags.items()]
    if lacking:
        yield Change(
            Action.UPDATE,
            f"tags of {', '.join(lacking)}",
            lambda _: _tag_machines(set(lacking), tags, account.client("ec2")),
            [f"tag {key}={value}" for key, value in tags.items()],
        )


def standalone_tag_removals(instances: Iterable[Instance], account: Account) -> Iterator[Change]:
    yield from instance_tag_removals((one for one in instances if not one.group), account)


def instance_tag_removals(instances: Iterable[Instance], account: Account) -> Iterator[Change]:
    """Yield what removes all of Regrow's tags from these instances."""
    if tagged := _tagged(instances):
        ids, keys = [one.id for one in tagged], _own_keys(*(one.tags for one in tagged))
        yield Change(
            Action.DELETE,
            f"Regrow's tags of {', '.join(ids)}",
            lambda _: _untag_machines(ids, keys, account.client("ec2")),
            [", ".join(map(printable, keys))],
        )


def tag_removals(group: Group, account: Account) -> Iterator[Change]:
    """Yield what removes all of Regrow's tags from the group, its machines and load balancers."""
    ec2 = account.client("ec2")

    def untag(_: Say) -> None:
        untag_load_balancers(group, account)
        remove_tags(group, ec2, account.client("autoscaling"))

    members = _tagged(Ec2Client(ec2).listed(sorted(_machines(group))))
    if keys := _own_keys(group.tags, *(one.tags for one in members)):
        details = [", ".join(map(printable, keys)), "also on its machines and load balancers"]
        yield Change(Action.DELETE, f"Regrow's tags of {group.name}", untag, details)


def remove_tags(group: Group, ec2: Any, autoscaling: Any) -> None:
    """Remove the tags from the group first, so that Regrow leaves it alone at once.

    Its members are read after that, because new machines had the tags until then. EC2 may not list
    these yet, so all machines lose all keys of the group.
    """
    of_group = read_again(group, autoscaling).tags
    if keys := _own_keys(of_group):
        autoscaling.delete_tags(Tags=[_of_group(group, key) for key in keys])
    machines = sorted(_machines(read_again(group, autoscaling)))
    of_machines = (one.tags for one in Ec2Client(ec2).listed(machines))
    _untag_machines(machines, _own_keys(of_group, *of_machines), ec2)


def _own_keys(*all_tags: Iterable[str]) -> list[str]:
    return sorted({key for tags in all_tags for key in tags if key.startswith(_OWN_PREFIX)})


def _tagged(instances: Iterable[Instance]) -> list[Instance]:
    existing = (one for one in instances if one.state is not InstanceState.TERMINATED)
    return [one for one in existing if _own_keys(one.tags)]


def _untag_machines(machines: Sequence[InstanceId], keys: Sequence[str], ec2: Any) -> None:
    # Without any key, DeleteTags would delete all tags.
    if machines and keys:
        ec2.delete_tags(Resources=list(machines), Tags=[{"Key": key} for key in keys])


def read_again(group: Group, autoscaling: Any) -> Group:
    """Return the group as it is now. A deleted group has no members."""
    client = AutoScalingClient(autoscaling)
    found = client.named([group.name], group.cluster)
    return found[0] if found else replace(group, members=())


def _machines(group: Group) -> set[InstanceId]:
    """Return the instance ids of the group's members."""
    return {member.id for member in group.members}


def load_balancer_changes(group: Group, account: Account) -> Iterator[Change]:
    """Yield what tags the group's load balancers, if some lack the tag."""
    elbv2, elb = account.client("elbv2"), account.client("elb")
    tag = {"Key": CLUSTER_TAG, "Value": group.cluster}

    def lacks_tag(client: Any, **which: list[str]) -> bool:
        with _may_be_deleted():
            return tag not in client.describe_tags(**which)["TagDescriptions"][0].get("Tags", ())
        return False

    lacking = replace(
        group,
        target_groups=tuple(
            arn for arn in group.target_groups if lacks_tag(elbv2, ResourceArns=[arn])
        ),
        classic_load_balancers=tuple(
            name
            for name in group.classic_load_balancers
            if lacks_tag(elb, LoadBalancerNames=[name])
        ),
    )
    if untagged := (*lacking.target_groups, *lacking.classic_load_balancers):
        yield Change(
            Action.UPDATE,
            f"load balancers of {group.name}",
            lambda _: tag_load_balancers(lacking, account),
            [f"tag {CLUSTER_TAG}={group.cluster} on {one.rpartition(':')[2]}" for one in untagged],
        )


def tag_load_balancers(group: Group, account: Account) -> None:
    """Tag the group's load balancers, so that Regrow may deregister and register machines.

    Regrow's rights in AWS are limited to load balancers with this tag. AWS accepts only one classic
    load balancer in each call.
    """
    tags = [{"Key": CLUSTER_TAG, "Value": group.cluster}]
    elbv2 = account.client("elbv2")
    elb = account.client("elb")
    for target_group in group.target_groups:
        with _may_be_deleted():
            elbv2.add_tags(ResourceArns=[target_group], Tags=tags)
    for name in group.classic_load_balancers:
        with _may_be_deleted():
            elb.add_tags(LoadBalancerNames=[name], Tags=tags)


def untag_load_balancers(group: Group, account: Account) -> None:
    """Remove the tag of `tag_load_balancers`. Load balancers that no longer exist are skipped."""
    elbv2 = account.client("elbv2")
    elb = account.client("elb")
    for target_group in group.target_groups:
        with _may_be_deleted():
            elbv2.remove_tags(ResourceArns=[target_group], TagKeys=[CLUSTER_TAG])
    for name in group.classic_load_balancers:
        with _may_be_deleted():
            elb.remove_tags(LoadBalancerNames=[name], Tags=[{"Key": CLUSTER_TAG}])


@contextmanager
def _may_be_deleted() -> Iterator[None]:
    """Accept that a load balancer no longer exists. Its Auto Scaling group still names it."""
    try:
        yield
    except ClientError as error:
        if error_code(error) not in ("TargetGroupNotFound", "LoadBalancerNotFound"):
            raise


def shift_changes(group: Group, autoscaling: Any) -> Iterator[Change]:
    """Yield what allows zonal shifts. A group that allows them keeps its own setting.

    Behind a load balancer without cross-zone load balancing, AWS demands an acknowledgement (Auto
    Scaling user guide, "Best practices for using zonal shift"). Every group with a load balancer
    gives it, because reading that setting would need more permissions.
    """
    if group.allows_zonal_shift:
        return
    policy = {"ZonalShiftEnabled": True, "ImpairedZoneHealthCheckBehavior": "IgnoreUnhealthy"}
    has_load_balancer = bool(group.target_groups or group.classic_load_balancers)
    details = ["they are allowed, and the group keeps the unhealthy instances of a shifted zone"]
    if has_load_balancer:
        details += [
            "SkipZonalShiftValidation: a shift can leave the zones with unequal capacity",
            "without cross-zone load balancing, a zone with fewer machines still gets its full "
            "share of requests",
        ]
    yield Change(
        Action.UPDATE,
        f"zonal shifts of {group.name}",
        lambda _: autoscaling.update_auto_scaling_group(
            AutoScalingGroupName=group.name,
            AvailabilityZoneImpairmentPolicy=policy,
            SkipZonalShiftValidation=has_load_balancer,
        ),
        details,
    )


def hook_changes(group: Group, name: str, autoscaling: Any) -> Iterator[Change]:
    """Yield what adds `TERMINATE_HOOK` or `LAUNCH_HOOK`. An existing hook keeps its timeout."""
    if name in _own_hooks(group, autoscaling):
        return
    yield Change(
        Action.CREATE,
        f"hook {name} of {group.name}",
        lambda _: autoscaling.put_lifecycle_hook(
            AutoScalingGroupName=group.name,
            LifecycleHookName=name,
            LifecycleTransition=HOOKS_OF_HEAL[name].transition.value,
            HeartbeatTimeout=HOOK_TIMEOUT_S,
            DefaultResult="CONTINUE",
        ),
        [f"if Regrow does not answer, Auto Scaling goes on after {HOOK_TIMEOUT_S // 60} minutes"],
    )


def hook_deletions(group: Group, account: Account) -> Iterator[Change]:
    """Yield what removes Regrow's hooks, because no function will complete them any more."""
    autoscaling = account.client("autoscaling")
    yield from tag_deletions(group, HOLD_LAUNCHES_TAG, account)
    for name in _own_hooks(group, autoscaling):
        delete = partial(_delete_hook, group, name, autoscaling)
        yield Change(Action.DELETE, f"hook {name} of {group.name}", delete)


def launch_hook_deletions(group: Group, account: Account) -> Iterator[Change]:
    autoscaling = account.client("autoscaling")
    if LAUNCH_HOOK in _own_hooks(group, autoscaling):
        delete = partial(_delete_hook, group, LAUNCH_HOOK, autoscaling)
        yield Change(Action.DELETE, f"hook {LAUNCH_HOOK} of {group.name}", delete)


def _delete_hook(group: Group, name: str, autoscaling: Any, _: Say) -> None:
    """New machines go into service first. AWS would abandon their launches with the hook."""
    client = AutoScalingClient(autoscaling)
    for member in read_again(group, autoscaling).members:
        if not member.in_service:
            client.complete_hooks(member.id, group.name, Transition.LAUNCHING)
    autoscaling.delete_lifecycle_hook(AutoScalingGroupName=group.name, LifecycleHookName=name)


def other_hook_notes(
    groups: Iterable[Group], autoscaling: Any, except_for: Container[str] = ()
) -> Iterator[str]:
    """Yield what each lifecycle hook of another tool costs when a host dies."""
    owners = defaultdict(list)
    for group in groups:
        for hook in AutoScalingClient(autoscaling).other_hooks(group.name):
            if hook.name not in except_for:
                owners[hook].append(group.name)
    for hook, names in owners.items():
        timeout = duration_text(timedelta(seconds=hook.heartbeat_timeout_s))
        effect = "a new machine enters service only when the hook ends"
        if hook.transition is Transition.TERMINATING:
            effect = "the instance keeps its volumes until the hook ends and it has shut down"
        yield (
            f"{', '.join(names)} {'has' if len(names) == 1 else 'have'} another tool's lifecycle "
            f"hook {hook.name} (timeout {timeout}). Regrow never completes it. It slows the "
            f"replacement of a dead host, because {effect}."
        )


def _own_hooks(group: Group, autoscaling: Any) -> list[str]:
    hooks = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group.name)["LifecycleHooks"]
    names = [hook["LifecycleHookName"] for hook in hooks]
    return [name for name in names if name.startswith(OWN_HOOK_PREFIX)]


def _of_group(group: Group, key: str) -> dict[str, Any]:
    """Return the fields that identify one tag of the group in a call to Auto Scaling."""
    return {"ResourceId": group.name, "ResourceType": "auto-scaling-group", "Key": key}
