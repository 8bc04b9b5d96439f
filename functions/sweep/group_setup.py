"""Find groups that have lost tags or lifecycle hooks which Regrow needs. Pure.

Tools such as Terraform remove what they do not know, and replace a group without it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from zlib import crc32

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import MUST_LAST, Finding, Recurrence
from functions.domain.disruption.volumes import DISPOSABLE, LOCAL_VOLUMES_TAG
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOKS_OF_HEAL,
    LAUNCH_HOOK,
    TERMINATE_HOOK,
    LifecycleHook,
)
from functions.domain.objects.printable import command_line, quoted
from functions.domain.objects.resources import (
    API_TARGET_GROUP_TAG,
    CLUSTER_TAG,
    JOINS_TAG,
    MODE_TAG,
    ROLE_TAG,
    Group,
    Role,
    Transition,
)
from functions.domain.policy.condition_rules import misspelt_conditions, rule_errors
from functions.domain.policy.group_owners import Owner, cloud_labels, lifecycle_hooks, owner_of
from functions.domain.policy.known_groups import KnownGroups
from functions.domain.policy.policy import Mode
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.domain.policy.repair_policy import (
    REPAIR_TAGS,
    repair_policy_of,
)
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.settings import Settings
from functions.stored_names import current_tags, overridden_tags

# Each check costs calls for one group, and all users of an account share AWS's rate limits.
HOOKS_CHECKED_EVERY_MIN = 15
_NEXT_CHECK = timedelta(minutes=HOOKS_CHECKED_EVERY_MIN + 5)
# If an event is lost, the first heartbeat follows the next sweep. The templates accept no less.
_SHORTEST_TIMEOUT_S = 120


def groups_to_check(groups: Sequence[Group], now: datetime) -> Iterator[Group]:
    """Yield the groups that this minute's sweep checks in full. Their names spread them evenly."""
    for group in groups:
        if (crc32(group.name.encode()) + now.minute) % HOOKS_CHECKED_EVERY_MIN == 0:
            yield group


def hook_finding(
    group: Group, hooks: Sequence[LifecycleHook], settings: Settings
) -> Finding | None:
    """Compare Regrow's own hooks of a group that it heals with those that the group needs.

    The alert waits for the next check, because CloudFormation creates the hook after the group.
    """
    problems: list[str] = []
    commands: list[str] = []
    for wanted in _wanted_hooks(group, settings):
        present = [hook for hook in hooks if hook.transition is wanted.transition]
        if not present:
            problems.append(_consequence_of_missing(wanted))
            commands.append(_restore_command(group, wanted, settings))
    for hook in hooks:
        if hook.heartbeat_timeout_s < _SHORTEST_TIMEOUT_S:
            problems.append(
                f"The lifecycle hook {hook.name} times out after {hook.heartbeat_timeout_s} s, "
                "which may be before Regrow's first heartbeat."
            )
            commands.append(_put_hook(group, hook.name, "--heartbeat-timeout", "600"))
        if _must_abandon(group, hook.transition, settings) and not hook.abandons:
            problems.append(
                f"The lifecycle hook {hook.name} has the default result CONTINUE, so a machine "
                "goes on without Regrow when the hook times out."
            )
            commands.append(_put_hook(group, hook.name, "--default-result", "ABANDON"))
    for_owner = ""
    if owner_of(group.tags) is Owner.CLUSTER_API:
        good = {one.name: one for one in hooks if one.heartbeat_timeout_s >= _SHORTEST_TIMEOUT_S}
        usable = HOOKS_OF_HEAL | good
        needed = [usable[one.name] for one in _wanted_hooks(group, settings)]
        for_owner = lifecycle_hooks(group.name, needed)
    return _finding(group, "lifecycle hooks", problems, commands, for_owner)


def tagged_load_balancers(group: Group, settings: Settings) -> tuple[str, ...]:
    """Return the load balancers that `regrow heal` tags for this group."""
    if not _is_from_install(group, settings):
        return ()
    return (*group.target_groups, *group.classic_load_balancers)


def load_balancer_finding(
    group: Group, tags: Mapping[str, Mapping[str, str] | None], settings: Settings
) -> Finding | None:
    """Check the tags of each load balancer. They are None for one that has been deleted."""
    problems = [
        f"{name} lacks the tag {CLUSTER_TAG}={settings.cluster}, so Regrow has no permission "
        "to deregister machines from it before a drain."
        for name, found in tags.items()
        if found is not None and found.get(CLUSTER_TAG) != settings.cluster
    ]
    return _finding(group, "load balancers", problems, [_heal(group)])


def _finding(
    group: Group, part: str, problems: Sequence[str], commands: Sequence[str], for_owner: str = ""
) -> Finding | None:
    if not problems:
        return None
    recurrence = Recurrence(group.name, _NEXT_CHECK)
    message = alert_texts.group_setup(
        group.name, part, problems, commands, recurrence, for_owner=for_owner
    )
    return Finding(message, must_last=MUST_LAST)


def tag_findings(
    cluster: ClusterSnapshot, known: KnownGroups, settings: Settings
) -> Iterator[Finding]:
    for group in cluster.groups:
        earlier = known[group.name].tags if group.name in known else {}
        found = list(_tag_problems(group, earlier, cluster, settings))
        if found:
            problems = [problem for problem, _ in found]
            commands = [command for _, command in found if command]
            tags = current_tags(group.tags)
            # Only for kOps does `known` have tags that the group lacks.
            is_undone = bool(earlier.keys() - tags.keys())
            for_owner = ""
            if is_undone:
                for_owner = (
                    f"{cloud_labels({**earlier, **tags})}\nIf Regrow is only to observe "
                    f"the group, give {MODE_TAG} the value observe there."
                )
            message = alert_texts.group_setup(
                group.name, "tags", problems, commands, for_owner=for_owner
            )
            yield Finding(message, must_last=MUST_LAST)
        is_protected = settings.policy.is_protected and group.role is Role.CONTROL_PLANE
        if is_protected and group.has_max_instance_lifetime:
            yield _lifetime_finding(group)


def _lifetime_finding(group: Group) -> Finding:
    problem = (
        "The group has a maximum instance lifetime, so Auto Scaling ends each control plane even "
        "if no successor has joined. Use the tags regrow:max-age and regrow:renew-window instead."
    )
    command = command_line(
        *("aws", "autoscaling", "update-auto-scaling-group"),
        *("--auto-scaling-group-name", group.name, "--max-instance-lifetime", "0"),
    )
    message = alert_texts.group_setup(group.name, "settings", [problem], [command])
    return Finding(message, must_last=MUST_LAST)


def _tag_problems(
    group: Group, earlier: Mapping[str, str], cluster: ClusterSnapshot, settings: Settings
) -> Iterator[tuple[str, str]]:
    """Yield each problem with the command that ends it, or with an empty text."""
    known = [member.id for member in group.members if member.id in cluster.instances]
    instances = [cluster.instances[machine] for machine in known]
    roles = {instance.role for instance in instances if instance.role}
    if group.role is None and len(roles) == 1:
        yield (
            f"The tag {ROLE_TAG} is missing or not valid, but the group's machines have it.",
            alert_texts.set_group_tags(group.name, {ROLE_TAG: roles.pop().value}),
        )
    mode = settings.policy.mode
    heals = mode.acts_on(group)
    lost_mode = Mode.OBSERVE.value if heals else Mode.HEAL.value
    had_other_mode = any(
        tags.get(MODE_TAG) == lost_mode for tags in (earlier, *(one.tags for one in instances))
    )
    if MODE_TAG not in group.tags and had_other_mode and mode is not Mode.OBSERVE:
        now_does = "acts on" if heals else "only observes"
        yield (
            f"The tag {MODE_TAG}={lost_mode} is missing, so Regrow {now_does} the group.",
            command_line("regrow", "observe", group.name) if heals else _heal(group),
        )
    if not settings.policy.acts_on(group):
        return
    tags = current_tags(group.tags)
    missing = [tag for tag in REPAIR_TAGS if tag not in tags]
    if missing and MODE_TAG in group.tags and _is_from_install(group, settings):
        repairs = any(tags.get(tag, "none") != "none" for tag in REPAIR_TAGS)
        yield (
            f"Without {' and '.join(missing)}, Regrow's settings decide whether it reboots and "
            "replaces unhealthy machines. By default it does. Choose with --repair or --no-repair.",
            _heal(group, "--repair" if repairs else "--no-repair"),
        )
    for older, current in overridden_tags(group.tags).items():
        yield (
            f"The tag {older} is {quoted(group.tags[older])}, but has no effect, because {current} "
            f"is {quoted(group.tags[current])}. If your code sets {older}, rename it to {current}. "
            "Then delete the older tag.",
            "",
        )
    if settings.eks_cluster and JOINS_TAG not in group.tags:
        yield (
            f"The tag {JOINS_TAG} is missing, so Regrow tries to give new machines join tokens.",
            alert_texts.set_group_tags(group.name, {JOINS_TAG: "by-itself"}),
        )
    registers_targets = group.role is Role.CONTROL_PLANE and not settings.policy.is_protected
    if registers_targets and not group.load_balancers:
        yield (
            f"The tag {API_TARGET_GROUP_TAG} is missing, so new control planes get no API "
            "requests. Set it to the ARN of the API's target group.",
            "",
        )
    for error in repair_policy_of(group, settings.policy.repair).errors:
        yield f"Regrow repairs no machine there, because {error}.", ""
    for error in read_renewal_tags(group.tags).errors:
        yield f"Regrow renews no machine there, because of the invalid tag {error}.", ""
    for error in rule_errors(group.tags):
        yield f"Regrow does not repair a condition, because {error}.", ""
    reported = {condition.type for node in cluster.nodes.values() for condition in node.conditions}
    for error in misspelt_conditions(group.tags, reported):
        yield f"A tag of the group has no effect, because {error}", ""
    for error in local_volumes_errors(group.tags):
        yield f"Regrow keeps machines with local volumes there, because {error}.", ""


def local_volumes_errors(tags: Mapping[str, str]) -> list[str]:
    """Return what is wrong with the tag about local volumes."""
    value = tags.get(LOCAL_VOLUMES_TAG, "keep")
    if value.strip().lower() in (DISPOSABLE, "keep"):
        return []
    return [f"{LOCAL_VOLUMES_TAG} is {quoted(value)}; it must be {DISPOSABLE} or keep"]


def _is_from_install(group: Group, settings: Settings) -> bool:
    heals_by_group = settings.policy.mode is Mode.BY_GROUP and JOINS_TAG in group.tags
    return bool(settings.api_server or settings.eks_cluster) or heals_by_group


def _has_optional_launch_hook(group: Group, settings: Settings) -> bool:
    return _is_from_install(group, settings) or JOINS_TAG in group.tags


def _wanted_hooks(group: Group, settings: Settings) -> Iterator[LifecycleHook]:
    ends = Transition.TERMINATING
    yield LifecycleHook(TERMINATE_HOOK, ends, 600, _must_abandon(group, ends, settings))
    if HOLD_LAUNCHES_TAG in group.tags or not _has_optional_launch_hook(group, settings):
        timeout_s = 1800 if group.role is Role.CONTROL_PLANE else 600
        yield LifecycleHook(LAUNCH_HOOK, Transition.LAUNCHING, timeout_s, abandons=True)


def _must_abandon(group: Group, transition: Transition, settings: Settings) -> bool:
    if _has_optional_launch_hook(group, settings):
        return False
    return transition is Transition.LAUNCHING or group.role is Role.CONTROL_PLANE


def _consequence_of_missing(hook: LifecycleHook) -> str:
    consequence = "new machines go into service before they have joined"
    if hook.transition is Transition.TERMINATING:
        consequence = "Auto Scaling terminates machines without a drain"
    return f"The lifecycle hook {hook.name} is missing, so {consequence}."


def _restore_command(group: Group, hook: LifecycleHook, settings: Settings) -> str:
    """`regrow create` would not add the hook, because CloudFormation sees no change."""
    if _is_from_install(group, settings):
        return _heal(group)
    return _put_hook(
        group,
        hook.name,
        *("--lifecycle-transition", hook.transition.value),
        *("--heartbeat-timeout", str(hook.heartbeat_timeout_s)),
        *("--default-result", "ABANDON" if hook.abandons else "CONTINUE"),
    )


def _put_hook(group: Group, name: str, *options: str) -> str:
    return command_line(
        *("aws", "autoscaling", "put-lifecycle-hook"),
        *("--auto-scaling-group-name", group.name, "--lifecycle-hook-name", name),
        *options,
    )


def _heal(group: Group, *options: str) -> str:
    return command_line("regrow", "heal", group.name, *options)
