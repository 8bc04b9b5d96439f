"""Let Regrow act on a group of an existing cluster, or only observe the group again.

After `regrow install`, these commands also change the functions' mode, their rights and the group's
hooks. After `regrow create` or `regrow deploy`, they only set the group's tag.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

import click

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOK_TIMEOUT_S,
    HOOKS_OF_HEAL,
)
from functions.domain.objects.resources import MODE_TAG, SURVIVE_ZONES_TAG, Group, Role
from functions.domain.policy.policy import Mode, Protection
from functions.domain.policy.repair_policy import REPAIR_FLAPPING_TAG, repair_policy_of
from functions.domain.policy.stage_tags import tags_to_heal
from functions.settings import Settings
from functions.stored_names import current_tags
from regrow.asking import Confirmation, carry_out, if_it_fails
from regrow.basics.advice import follow_up, in_code
from regrow.basics.changes import Change, Plan
from regrow.deploy.configuring import settings_changes
from regrow.deploy.hook_timeouts import Hook, reject_long_deadlines
from regrow.deploy.previous import Origin, PreviousDeployment, read_previous
from regrow.deploy.settings import API_SERVER, CONTROL_PLANES, MARK_PODS
from regrow.deploy.zone_rights import zone_rights_changes
from regrow.errors import UserMustActError
from regrow.existing.cluster import ConnectedCluster, group_named
from regrow.existing.connecting import connect_cluster
from regrow.existing.control_plane_checks import api_address_checks
from regrow.existing.group_tags import (
    LAUNCH_HOOK,
    TERMINATE_HOOK,
    hook_changes,
    load_balancer_changes,
    obsolete_tag_deletions,
    other_hook_notes,
    shift_changes,
    tag_changes,
)
from regrow.existing.owners import limits, stage_notes
from regrow.existing.protecting import (
    ALL,
    AS_ROOT,
    document_changes,
    healed_control_planes,
    names_control_planes,
    protected_groups,
    require_protected,
)
from regrow.existing.stages import mode_changes, version_notes
from regrow.existing.stopping import (
    await_cleanups,
    healed_groups,
    hook_removals,
    refuse_if_machines_need_regrow,
    refuse_if_renewing,
    stop_changes,
    while_regrow_may_act,
)
from regrow.installation import Installation, Target
from regrow.texts import history_text

_ONLY_REPORTS = "report unhealthy machines (with --repair it also reboots and replaces them)"
_MARKS_EVERYWHERE = (
    "Regrow will mark the pods of a silent host as not Ready in all groups that it heals. To end "
    f"that: regrow settings set {MARK_PODS} no"
)
_SURVIVE_A_DEATH = 3


def heal(
    target: Target,
    name: str,
    confirmation: Confirmation,
    *,
    repair: bool,
    hold_launches: bool,
    zones: bool = False,
    repair_flapping: bool = False,
    mark_pods: bool = False,
) -> None:
    installation = target.installation()
    previous = read_previous(installation.cluster, target.account.session)
    if API_SERVER not in previous.settings:
        if zones:
            raise click.UsageError(
                "--zones works only after `regrow install`. For a cluster with a file, write "
                "survive_zones = true there."
            )
        if mark_pods:
            raise click.UsageError(
                f"--mark-pods works only after `regrow install`. Here, use the setting {MARK_PODS}."
            )
        if repair_flapping:
            raise click.UsageError(
                "--repair-flapping works only after `regrow install`. Here, use the setting "
                f"REGROW_REPAIR_FLAPPING or the group's tag {REPAIR_FLAPPING_TAG}."
            )
        if repair or hold_launches:
            raise click.UsageError(
                "--repair and --hold-launches work only after `regrow install`. "
                "Here, the group's own tags and hooks decide."
            )
        _tag_only(target, previous, name, Mode.HEAL, confirmation)
        return
    cluster = connect_cluster(target, previous)
    if names_control_planes(cluster, name):
        if repair_flapping:
            raise click.UsageError("Regrow only reports control planes that flap.")
        if mark_pods:
            raise click.UsageError("Regrow marks only the pods of workers.")
        plan = _plan_to_heal_control_planes(
            cluster, repair=repair, hold_launches=hold_launches, zones=zones
        )
        confirmation.about(target.account, cluster.place).approve(plan)
        carry_out(plan)
        undo = follow_up("regrow", "observe", name)
        click.echo(f"Regrow heals the control planes of {cluster.name}. To undo: {undo}")
        return
    group = cluster.installed_group(name)
    plan = _plan_to_heal(
        cluster,
        group,
        repair=repair,
        hold_launches=hold_launches,
        zones=zones,
        flapping=repair_flapping,
        mark_pods=mark_pods,
    )
    if name not in healed_groups(cluster):
        observations = installation.read({"do": "report"}).get("observed", ())
        of_group = [observation for observation in observations if observation["group"] == name]
        click.echo(history_text.observed(of_group, name), err=True)
    confirmation.about(target.account, cluster.place).approve(plan)
    carry_out(plan)
    click.echo(f"Regrow heals {name}. To undo: {follow_up('regrow', 'observe', name)}")


@dataclass(frozen=True)
class _Healing:
    """What lets Regrow act on one group. `group` has the tags that it will have.

    The changes are made in the order of the fields, so that a failure at any call is safe:

    - `preparations` do not make Regrow act. The functions get their rights and mode after them.
    - `start` lets Regrow act on the group, without new repair steps.
    - `hooks` follow, because Regrow completes no hook of a group that it observes.
    - `options` let Regrow reboot and terminate machines, so they wait for the hooks.
    """

    group: Group
    preparations: Sequence[Change]
    start: Sequence[Change]
    hooks: Sequence[Change]
    options: Sequence[Change]


def _healing(
    cluster: ConnectedCluster,
    group: Group,
    *,
    repair: bool,
    hold_launches: bool,
    zones: bool,
    flapping: bool = False,
    mark_pods: bool = False,
) -> _Healing:
    account = cluster.account
    holds = hold_launches or group.role is Role.CONTROL_PLANE
    autoscaling = account.client("autoscaling")
    hooks = {
        name: list(hook_changes(group, name, autoscaling))
        for name in (TERMINATE_HOOK, *([LAUNCH_HOOK] if holds else ()))
    }
    timeout = timedelta(seconds=HOOK_TIMEOUT_S)
    new_hooks = [
        Hook(group.name, name, HOOKS_OF_HEAL[name].transition, timeout)
        for name in hooks
        if hooks[name]
    ]
    reject_long_deadlines(cluster.name, cluster.previous.settings, account.session, new_hooks)
    tags = tags_to_heal(repair=repair, hold_launches=holds)
    if (hold_launches or zones or flapping or mark_pods) and not repair:
        tags = _without_repair_tags(tags, replace(group, tags=current_tags(group.tags)))
    kept = current_tags(group.tags)
    tags = {key: kept[key] for key in kept.keys() - group.tags.keys()} | tags
    first_tags = tags
    if repair and new_hooks:
        first_tags = tags_to_heal(repair=False, hold_launches=holds)
    if zones:
        tags = tags | {SURVIVE_ZONES_TAG: "yes"}
    if flapping:
        tags = tags | {REPAIR_FLAPPING_TAG: "yes"}
    elif not (repair or hold_launches or zones or mark_pods):
        kept.pop(REPAIR_FLAPPING_TAG, None)
    preparations = [
        *(shift_changes(group, autoscaling) if zones else ()),
        *load_balancer_changes(group, account),
    ]
    deletions = obsolete_tag_deletions(group, kept | tags, account)
    start: list[Change] = []
    if _is_healed(group, cluster):
        options = [*tag_changes(group, tags, account), *deletions]
    else:
        first = list(tag_changes(group, first_tags, account))
        # If the group's tag already allows healing, the functions' mode alone starts it.
        if _mode_to_heal(cluster).acts_on(group):
            preparations += first
        else:
            start = first
        later = {key: value for key, value in tags.items() if first_tags.get(key) != value}
        options = list(
            tag_changes(replace(group, tags={**group.tags, **first_tags}), later, account)
        )
        options += deletions
    healed = replace(group, tags=kept | tags)
    if zones:
        healed = replace(healed, allows_zonal_shift=True, survives_zones=True)
    hook_additions = [change for changes in hooks.values() for change in changes]
    return _Healing(healed, preparations, start, hook_additions, options)


def _is_healed(group: Group, cluster: ConnectedCluster) -> bool:
    settings, _ = Settings.of_choices(cluster.previous.settings)
    return settings.policy.heals(group, cluster.control_plane_groups)


def _hooks_and_options(healings: Sequence[_Healing], name: str) -> list[Change]:
    """Return the changes that follow the start. `name` is the argument of `regrow observe`."""
    changes = [change for healing in healings for change in healing.hooks]
    changes += (change for healing in healings for change in healing.options)
    return if_it_fails(
        changes,
        f"Regrow heals {name}, but still lacks this change and those after it. Run the command "
        f"again to finish. To go back: {follow_up('regrow', 'observe', name)}",
    )


def _rights_to_shift(cluster: ConnectedCluster, healings: Sequence[_Healing]) -> Iterator[Change]:
    if any(healing.group.survives_zones for healing in healings):
        session = cluster.account.session
        present = AutoScalingClient(session.client("autoscaling")).groups(cluster.name)
        groups = [*present, *(healing.group for healing in healings)]
        yield from zone_rights_changes(cluster.name, groups, session)


def _mode_to_heal(cluster: ConnectedCluster) -> Mode:
    return Mode.HEAL if cluster.previous.mode is Mode.HEAL else Mode.BY_GROUP


def _plan_to_heal(
    cluster: ConnectedCluster,
    group: Group,
    *,
    repair: bool,
    hold_launches: bool,
    zones: bool,
    flapping: bool,
    mark_pods: bool,
) -> Plan:
    cluster.previous.refuse_files()
    healing = _healing(
        cluster,
        group,
        repair=repair,
        hold_launches=hold_launches,
        zones=zones,
        flapping=flapping,
        mark_pods=mark_pods,
    )
    if flapping and not _repairs(healing.group, cluster.previous):
        raise click.UsageError(f"{group.name} has no repair steps. Add --repair.")
    changes = [
        *healing.preparations,
        *_rights_to_shift(cluster, [healing]),
        *mode_changes(cluster, _mode_to_heal(cluster), mark_pods=mark_pods),
        *healing.start,
        *_hooks_and_options([healing], group.name),
    ]
    notes = [
        *_notes_on_repair(cluster, group, healing.group),
        *_notes_on_rights(cluster, group),
        *other_hook_notes(group, cluster.account.client("autoscaling")),
        *version_notes(cluster),
        *([_MARKS_EVERYWHERE] if mark_pods else ()),
        *([limits(group)] if zones and limits(group) else ()),
        *stage_notes(healing.group, {}),
    ]
    return Plan(changes, _what_regrow_will_do(healing.group, cluster.previous), notes)


def _plan_to_heal_control_planes(
    cluster: ConnectedCluster, *, repair: bool, hold_launches: bool, zones: bool
) -> Plan:
    """Regrow heals all control planes or none, because they share one etcd."""
    require_protected(cluster)
    previous, groups = cluster.previous, cluster.control_plane_groups
    if repair and not groups:
        raise click.UsageError("Regrow repairs no control plane outside a group.")
    healings = [
        _healing(cluster, one, repair=repair, hold_launches=hold_launches, zones=zones)
        for one in groups
    ]
    changes = [
        *(change for healing in healings for change in healing.preparations),
        *document_changes(cluster, Protection.HEAL),
        *_rights_to_shift(cluster, healings),
        *mode_changes(cluster, _mode_to_heal(cluster)),
        *(change for healing in healings for change in healing.start),
        *settings_changes(previous, {CONTROL_PLANES: Protection.HEAL.value}),
        *_hooks_and_options(healings, ALL),
    ]
    lines = [
        f"From now on Regrow will, for all control planes of {cluster.name}:",
        "remove the etcd member and the Node of a terminated machine, if the quorum allows it",
    ]
    notes = [AS_ROOT, *_notes_on_rights(cluster), *version_notes(cluster)]
    notes += (f"Note: {one.text}. {one.fix}" for one in api_address_checks(cluster))
    for group in groups:
        notes += other_hook_notes(group, cluster.account.client("autoscaling"))
    if groups:
        lines += [
            "drain a leaving machine, and remove its etcd member",
            "hold a launch until etcd has no dead member and no other control plane joins",
            *(_repairs(healings[0].group, previous) or [_ONLY_REPORTS]),
        ]
        notes += _notes_on_repair(cluster.control_planes, groups[0], healings[0].group)
        notes.append(
            "A hook does not delay user data. Joins are in order only if your script waits until "
            "its instance is InService in its group."
        )
    if sum(node.control_plane for node in cluster.nodes) < _SURVIVE_A_DEATH:
        notes.append("With fewer than three control planes, one death costs etcd its quorum.")
    return Plan(changes, "\n  ".join(lines), notes)


def _without_repair_tags(tags: Mapping[str, str], group: Group) -> dict[str, str]:
    """Leave the group's repair as it is. Without its tags, a newly healed group would repair."""
    is_healed = group.tags.get(MODE_TAG) == Mode.HEAL.value
    return {
        key: value
        for key, value in tags.items()
        if key in (MODE_TAG, HOLD_LAUNCHES_TAG) or not (is_healed or key in group.tags)
    }


def _repairs(group: Group, previous: PreviousDeployment) -> list[str]:
    """Return what Regrow does with unhealthy machines of the group, beyond a report."""
    settings, _ = Settings.of_choices(previous.settings)
    policy = repair_policy_of(group, settings.policy.repair)
    actions = dict.fromkeys(step.action.value for step in (*policy.silent, *policy.impaired))
    lines = [f"repair unhealthy machines: {', then '.join(actions)}"] if actions else []
    if actions and policy.fast_replace:
        lines.append(
            "replace a machine without local volumes at once if it answers nothing and fails "
            "EC2's status checks"
        )
    if actions and policy.repairs_flapping and group.role is Role.WORKER:
        lines.append("repair a machine that fails briefly, but again and again")
    return lines


def _what_regrow_will_do(group: Group, previous: PreviousDeployment) -> str:
    launches = "report machines that never join (after --hold-launches it also replaces them)"
    if HOLD_LAUNCHES_TAG in group.tags:
        launches = (
            "hold new machines until they are Ready, and replace those that miss the deadline"
        )
    lines = [
        f"From now on Regrow will, in {group.name}:",
        "clean up after terminated machines",
        "drain machines before scale-in, Spot interruptions and maintenance",
        "move stateless pods off a host that has died silently",
        *(_repairs(group, previous) or [_ONLY_REPORTS]),
        launches,
    ]
    if group.survives_zones:
        lines.append("shift away from an impaired zone, and let other zones replace its workers")
    return "\n  ".join(lines)


def _notes_on_repair(cluster: ConnectedCluster, before: Group, after: Group) -> Iterator[str]:
    previous = cluster.previous
    was_healed = before.name in healed_groups(cluster)
    if was_healed and _repairs(before, previous) and not _repairs(after, previous):
        yield "Without an option, this command disables repair. To keep it on, add --repair."


def _notes_on_rights(cluster: ConnectedCluster, named: Group | None = None) -> Iterator[str]:
    if cluster.previous.mode is Mode.OBSERVE:
        yield "Kubernetes cannot limit the permission to change Nodes and pods to one group."
        others = [one.name for one in cluster.groups if one != named and Mode.BY_GROUP.acts_on(one)]
        if others:
            yield f"Regrow will also heal {', '.join(others)}, because of the tag {MODE_TAG}=heal."


def observe(target: Target, name: str, confirmation: Confirmation, *, now: bool) -> None:
    installation = target.installation()
    previous = read_previous(installation.cluster, target.account.session)
    if API_SERVER not in previous.settings:
        _tag_only(target, previous, name, Mode.OBSERVE, confirmation)
        return
    cluster = connect_cluster(target, previous)
    if names_control_planes(cluster, name):
        _observe_control_planes(cluster, installation, confirmation, now=now)
        return
    group = cluster.installed_group(name)
    refuse_if_machines_need_regrow(group, target.account)
    refuse_if_renewing(group, cluster.instances, cluster.nodes)
    healed = healed_groups(cluster)
    changes = [*hook_removals([group], target.account), *stop_changes(cluster, group, installation)]
    notes = stage_notes(group, {MODE_TAG: Mode.OBSERVE.value, HOLD_LAUNCHES_TAG: None})
    notes = notes or [in_code(f"set the tag {MODE_TAG}=observe")]
    if healed <= {name} and previous.protection is not Protection.HEAL:
        changes += mode_changes(cluster, Mode.OBSERVE)
        if previous.origin is Origin.FILES and previous.mode is not Mode.OBSERVE:
            notes.append("Also deploy your stack with the parameter Mode=observe.")
    plan = Plan(changes, f"Regrow will only observe {name}.", notes)
    confirmation.about(target.account, cluster.place).approve(plan, scripts_go_on=True)
    if not now:
        await_cleanups(installation, healed & {name})
    carry_out(plan)
    click.echo(f"Regrow only observes {name}.")


def _observe_control_planes(
    cluster: ConnectedCluster, installation: Installation, confirmation: Confirmation, *, now: bool
) -> None:
    """Go back to the stage of `regrow protect`. The hooks go first, and the rights last."""
    require_protected(cluster, in_full=False)
    groups = protected_groups(cluster.control_plane_groups)
    saving = settings_changes(cluster.previous, {CONTROL_PLANES: Protection.SAVE.value})
    changes = [*hook_removals(groups, cluster.account), *while_regrow_may_act(saving)]
    for group in groups:
        refuse_if_renewing(group, cluster.control_plane_instances, cluster.nodes)
        changes += stop_changes(cluster.control_planes, group, installation)
    changes += document_changes(cluster, Protection.SAVE)
    if not healed_groups(cluster):
        changes += mode_changes(cluster, Mode.OBSERVE)
    undo = follow_up("regrow", "protect", "--undo")
    saves = f"It goes on saving etcd. To end that too: {undo}"
    plan = Plan(changes, "Regrow will no longer heal the control planes.", [saves])
    confirmation.about(cluster.account, cluster.place).approve(plan, scripts_go_on=True)
    if not now:
        await_cleanups(installation, healed_control_planes(cluster))
    carry_out(plan)
    click.echo(f"Regrow no longer heals the control planes of {cluster.name}. {saves}")


def _tag_only(
    target: Target, previous: PreviousDeployment, name: str, mode: Mode, confirmation: Confirmation
) -> None:
    """Set the group's tag. That is enough after `regrow create` or `regrow deploy`.

    A group whose machines join through Regrow cannot be only observed, so that is refused.
    """
    account = target.account
    place: Mapping[str, str] = {"cluster": previous.cluster}
    if target.context:
        # The tag needs no kubeconfig, but the user must not mean another cluster.
        place = connect_cluster(target, previous).place
    groups = AutoScalingClient(account.client("autoscaling")).groups(previous.cluster)
    group = group_named(previous.cluster, groups, name)
    if mode is Mode.OBSERVE and not group.joins_by_itself:
        pause = follow_up("regrow", "pause", name, "--reason", "WHY")
        raise UserMustActError(
            f"Machines join {name} only through Regrow, so Regrow cannot only observe it. "
            f"To stop Regrow there for some time: {pause}"
        )
    changes = list(tag_changes(group, {MODE_TAG: mode.value}, account))
    plan = Plan(changes, f"Regrow will {mode.value} {name}.")
    confirmation.about(account, place).approve(plan, scripts_go_on=True)
    carry_out(plan)
    click.echo(f"{name} has the tag {MODE_TAG}={mode.value}.")
