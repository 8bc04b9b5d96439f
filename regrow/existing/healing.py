"""Let Regrow act on groups of an existing cluster, or only observe a group again.

After `regrow install`, these commands also change the functions' mode, their rights and the group's
hooks. After `regrow create` or `regrow deploy`, they only set the group's tag.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

import click

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.machine.silent_hosts import moves_pods
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOK_TIMEOUT_S,
    HOOKS_OF_HEAL,
)
from functions.domain.objects.resources import (
    MODE_TAG,
    NO_SANDBOX,
    SURVIVE_ZONES_TAG,
    Condition,
    Group,
    Role,
)
from functions.domain.policy.condition_rules import rule_applies
from functions.domain.policy.policy import Mode, Policy, Protection
from functions.domain.policy.repair_policy import REPAIR_FLAPPING_TAG, REPAIR_TAGS, repair_policy_of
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
    REHEARSES,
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
MARKS_EVERYWHERE = (
    "Regrow will probe the workers every 5 s, and mark the pods of a silent host as not Ready, in "
    "all groups that it heals. That costs about 3 USD a month. To end that: "
    f"regrow settings set {MARK_PODS} no"
)
WHOLE_CLUSTER = "Kubernetes cannot limit the permission to change Nodes and pods to one group."
_SURVIVE_A_DEATH = 3


@dataclass(frozen=True)
class Wishes:
    """What the user wants for a group beyond its healing. False leaves a part as it is.

    With a `repair` of None, the group keeps its repair steps. A newly healed group without any
    gets no repair.
    """

    repair: bool | None = None
    hold_launches: bool = False
    zones: bool = False
    repair_flapping: bool = False
    mark_pods: bool = False


def heal(target: Target, names: Sequence[str], confirmation: Confirmation, wishes: Wishes) -> None:
    """Heal the named groups, or without names all worker groups."""
    installation = target.installation()
    installation.refuse_unfinished_upgrade()
    previous = read_previous(installation.cluster, target.account.session)
    if API_SERVER not in previous.settings:
        _refuse_without_install(wishes)
        _tag_only(target, previous, names, Mode.HEAL, confirmation)
        return
    cluster = connect_cluster(target, previous)
    wanted = dict.fromkeys(names or _worker_names(cluster.name, cluster.groups), wishes)
    workers = [name for name in wanted if not names_control_planes(cluster, name)]
    if workers:
        of_control_planes = replace(wishes, repair_flapping=False, mark_pods=False)
        wanted |= dict.fromkeys(wanted.keys() - set(workers), of_control_planes)
    plan = plan_to_heal(cluster, wanted)
    if new := [name for name in workers if name not in healed_groups(cluster)]:
        observations = installation.read({"do": "report"}).get("observed", ())
        for name in new:
            of_group = [observation for observation in observations if observation["group"] == name]
            click.echo(history_text.observed(of_group, name), err=True)
    confirmation.about(target.account, cluster.place).approve(plan)
    carry_out(plan)
    for name in wanted:
        healed = name if name in workers else f"the control planes of {cluster.name}"
        click.echo(f"Regrow heals {healed}. To undo: {follow_up('regrow', 'observe', name)}")


def _worker_names(cluster: str, groups: Sequence[Group]) -> list[str]:
    names = [group.name for group in groups if group.role is not Role.CONTROL_PLANE]
    if not names:
        raise click.UsageError(f"{cluster} has no worker group.")
    return names


def _refuse_without_install(wishes: Wishes) -> None:
    if wishes.zones:
        raise click.UsageError(
            "--zones works only after `regrow install`. For a cluster with a file, survive_zones "
            "decides."
        )
    if wishes.mark_pods:
        raise click.UsageError(
            f"--mark-pods works only after `regrow install`. Here, use the setting {MARK_PODS}."
        )
    if wishes.repair_flapping:
        raise click.UsageError(
            "--repair-flapping works only after `regrow install`. Here, use the setting "
            f"REGROW_REPAIR_FLAPPING or the group's tag {REPAIR_FLAPPING_TAG}."
        )
    if wishes.repair is not None or wishes.hold_launches:
        raise click.UsageError(
            "--repair, --no-repair and --hold-launches work only after `regrow install`. "
            "Here, the group's own tags and hooks decide."
        )


@dataclass(frozen=True)
class Healing:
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


def _healing(cluster: ConnectedCluster, group: Group, wishes: Wishes) -> Healing:
    account = cluster.account
    is_control_plane = group.role is Role.CONTROL_PLANE
    holds = wishes.hold_launches or is_control_plane or HOLD_LAUNCHES_TAG in group.tags
    autoscaling = account.client("autoscaling")
    new_hooks = hook_additions(cluster, group, cluster.previous.settings, holds=holds)
    kept, is_healed = current_tags(group.tags), _is_healed(group, cluster)
    tags = tags_to_heal(repair=bool(wishes.repair), hold_launches=holds)
    if wishes.repair is None:
        # Without repair tags the settings decide, and they would let a newly healed group repair.
        unchanged = [key for key in REPAIR_TAGS if is_healed or key in kept]
        tags = {key: value for key, value in tags.items() if key not in unchanged}
    tags = {key: value for key, value in kept.items() if key not in group.tags} | tags
    first_tags = tags
    if wishes.repair and new_hooks:
        first_tags = tags_to_heal(repair=False, hold_launches=holds)
    if wishes.zones:
        tags = tags | {SURVIVE_ZONES_TAG: "yes"}
    if wishes.repair_flapping:
        tags = tags | {REPAIR_FLAPPING_TAG: "yes"}
    preparations = [
        *(shift_changes(group, autoscaling) if wishes.zones else ()),
        *load_balancer_changes(group, account),
    ]
    deletions = obsolete_tag_deletions(group, kept | tags, account)
    start: list[Change] = []
    if is_healed:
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
    if wishes.zones:
        healed = replace(healed, allows_zonal_shift=True, survives_zones=True)
    return Healing(healed, preparations, start, new_hooks, options)


def hook_additions(
    cluster: ConnectedCluster, group: Group, settings: Mapping[str, str], *, holds: bool
) -> list[Change]:
    """Return what adds the missing hooks. Raise DeploymentError if a deadline outlasts them."""
    account = cluster.account
    hooks = {
        name: list(hook_changes(group, name, account.client("autoscaling")))
        for name in (TERMINATE_HOOK, *([LAUNCH_HOOK] if holds else ()))
    }
    timeout = timedelta(seconds=HOOK_TIMEOUT_S)
    new_hooks = [
        Hook(group.name, name, HOOKS_OF_HEAL[name].transition, timeout)
        for name in hooks
        if hooks[name]
    ]
    if new_hooks:
        reject_long_deadlines(cluster.name, settings, account.session, new_hooks)
    return [change for changes in hooks.values() for change in changes]


def _settings(cluster: ConnectedCluster) -> Settings:
    return Settings.of_choices(cluster.previous.settings)[0]


def _is_healed(group: Group, cluster: ConnectedCluster) -> bool:
    return _settings(cluster).policy.heals(group, cluster.control_plane_groups)


def hooks_and_options(healings: Sequence[Healing]) -> Iterator[Change]:
    """Yield the changes that follow the start. All hooks come before the first option."""
    for healing, changes in (
        *((one, one.hooks) for one in healings),
        *((one, one.options) for one in healings),
    ):
        name = ALL if healing.group.role is Role.CONTROL_PLANE else healing.group.name
        yield from if_it_fails(
            changes,
            f"Regrow heals {name}, but still lacks this change and those after it. Run the command "
            f"again to finish. To go back: {follow_up('regrow', 'observe', name)}",
        )


def _rights_to_shift(cluster: ConnectedCluster, healings: Sequence[Healing]) -> Iterator[Change]:
    if any(healing.group.survives_zones for healing in healings):
        session = cluster.account.session
        present = AutoScalingClient(session.client("autoscaling")).groups(cluster.name)
        groups = [*present, *(healing.group for healing in healings)]
        yield from zone_rights_changes(cluster.name, groups, session)


def _mode_to_heal(cluster: ConnectedCluster) -> Mode:
    return Mode.HEAL if cluster.previous.mode is Mode.HEAL else Mode.BY_GROUP


def plan_to_heal(cluster: ConnectedCluster, wanted: Mapping[str, Wishes]) -> Plan:
    """Make all checks, and return one plan for these groups. This changes nothing.

    `control-planes`, or the name of one of their groups, stands for all control planes. Regrow
    heals all of them or none, because they share one etcd.
    """
    previous = cluster.previous
    of_control_planes = {wanted[name] for name in wanted if names_control_planes(cluster, name)}
    workers = {
        name: _worker_healing(cluster, name, wishes)
        for name, wishes in wanted.items()
        if not names_control_planes(cluster, name)
    }
    planes = _control_plane_healings(cluster, of_control_planes) if of_control_planes else []
    healings = [*workers.values(), *planes]
    mark_pods = any(wishes.mark_pods for wishes in wanted.values())
    protection = {CONTROL_PLANES: Protection.HEAL.value}
    changes = [
        *(change for healing in healings for change in healing.preparations),
        *(document_changes(cluster, Protection.HEAL) if of_control_planes else ()),
        *_rights_to_shift(cluster, healings),
        *mode_changes(cluster, _mode_to_heal(cluster), mark_pods=mark_pods),
        *(change for healing in healings for change in healing.start),
        *(settings_changes(previous, protection) if of_control_planes else ()),
        *hooks_and_options(healings),
    ]
    settings, _ = Settings.of_choices(previous.settings | ({MARK_PODS: "yes"} if mark_pods else {}))
    summaries = what_regrow_will_do([one.group for one in workers.values()], settings.policy)
    notes = list(_notes_on_rights(cluster, workers))
    for name, healing in workers.items():
        notes += [limits(healing.group)] if wanted[name].zones and limits(healing.group) else ()
        notes += stage_notes(healing.group, {})
    if workers and settings.policy.marks_pods and (mark_pods or not healed_groups(cluster)):
        notes.append(MARKS_EVERYWHERE)
    if of_control_planes:
        summaries.append(
            what_it_will_do_for_control_planes(cluster.name, planes, previous.settings)
        )
        notes += notes_on_control_planes(cluster)
    groups = [healing.group for healing in healings]
    notes += other_hook_notes(groups, cluster.account.client("autoscaling"))
    return Plan(changes, "\n".join(summaries), [*notes, *version_notes(cluster)])


def _worker_healing(cluster: ConnectedCluster, name: str, wishes: Wishes) -> Healing:
    group = cluster.installed_group(name)
    cluster.previous.refuse_files()
    healing = _healing(cluster, group, wishes)
    if wishes.repair_flapping and not _repairs(healing.group, _settings(cluster).policy):
        raise click.UsageError(f"{name} has no repair steps. Add --repair.")
    return healing


def _control_plane_healings(cluster: ConnectedCluster, wanted: Collection[Wishes]) -> list[Healing]:
    wishes, *others = wanted
    if others:
        raise click.UsageError("Regrow heals all control planes alike, because they share etcd.")
    if wishes.repair_flapping:
        raise click.UsageError("Regrow only reports control planes that flap.")
    if wishes.mark_pods:
        raise click.UsageError("Regrow marks only the pods of workers.")
    require_protected(cluster)
    if wishes.repair and not cluster.control_plane_groups:
        raise click.UsageError("Regrow repairs no control plane outside a group.")
    return [_healing(cluster, group, wishes) for group in cluster.control_plane_groups]


def what_it_will_do_for_control_planes(
    cluster: str, healings: Sequence[Healing], settings: Mapping[str, str]
) -> str:
    policy = Settings.of_choices({**settings, CONTROL_PLANES: Protection.HEAL.value})[0].policy
    lines = [
        f"From now on Regrow will, for all control planes of {cluster}:",
        "remove the etcd member and the Node of a terminated machine, if the quorum allows it",
    ]
    if healings:
        lines += [
            "drain a leaving machine, and remove its etcd member",
            "hold a launch until etcd has no dead member and no other control plane joins",
            *(_repairs(healings[0].group, policy) or [_ONLY_REPORTS]),
        ]
    if policy.renews_certificates:
        lines.append("renew kubeadm's certificates, which restarts one control plane at a time")
    if policy.rehearses:
        lines.append(REHEARSES)
    return "\n  ".join(lines)


def notes_on_control_planes(cluster: ConnectedCluster) -> Iterator[str]:
    yield AS_ROOT
    yield from (f"Note: {one.text}. {one.fix}" for one in api_address_checks(cluster))
    if cluster.control_plane_groups:
        yield (
            "A hook does not delay user data. Joins are in order only if your script waits until "
            "its instance is InService in its group."
        )
    if sum(node.control_plane for node in cluster.nodes) < _SURVIVE_A_DEATH:
        yield "With fewer than three control planes, one death costs etcd its quorum."


def _repairs(group: Group, policy: Policy) -> list[str]:
    """Return what Regrow does with unhealthy machines of the group, beyond a report."""
    repair = repair_policy_of(group, policy.repair)
    actions = dict.fromkeys(step.action.value for step in (*repair.silent, *repair.impaired))
    lines = [f"repair unhealthy machines: {', then '.join(actions)}"] if actions else []
    if group.role is Role.CONTROL_PLANE:
        return lines
    if repair.impaired and repair.fast_replace:
        lines.append(
            "replace a machine without local volumes at once if it answers nothing and fails "
            "EC2's status checks"
        )
    if repair.silent and repair.repairs_flapping:
        lines.append("repair a machine that fails briefly, but again and again")
    if rule_applies(Condition(NO_SANDBOX, "True"), group, policy.repair):
        lines.append("repair a machine that is Ready, but starts no pods")
    return lines


def what_regrow_will_do(groups: Sequence[Group], policy: Policy) -> list[str]:
    """Return one text for all worker groups that Regrow treats alike."""
    alike = defaultdict(list)
    for group in groups:
        alike["\n  ".join(_measures(group, policy))].append(group.name)
    return [
        f"From now on Regrow will, in {', '.join(names)}:\n  {measures}"
        for measures, names in alike.items()
    ]


def _measures(group: Group, policy: Policy) -> Iterator[str]:
    yield "clean up after terminated machines"
    yield "drain machines before scale-in, Spot interruptions and maintenance"
    if policy.moves_pods and moves_pods(group):
        if policy.marks_pods:
            yield "take the pods of a silent host out of their Services within seconds"
        yield "move stateless pods off a host that has died silently"
    yield from _repairs(group, policy) or [_ONLY_REPORTS]
    if HOLD_LAUNCHES_TAG in group.tags:
        yield "hold new machines until they are Ready, and replace those that miss the deadline"
    else:
        yield "report machines that never join (after --hold-launches it also replaces them)"
    if group.survives_zones:
        yield "shift away from an impaired zone, and let other zones replace its workers"


def _notes_on_rights(cluster: ConnectedCluster, named: Collection[str]) -> Iterator[str]:
    if cluster.previous.mode is Mode.OBSERVE:
        yield WHOLE_CLUSTER
        tagged = (one.name for one in cluster.groups if Mode.BY_GROUP.acts_on(one))
        if others := [name for name in tagged if name not in named]:
            yield f"Regrow will also heal {', '.join(others)}, because of the tag {MODE_TAG}=heal."


def observe(target: Target, name: str, confirmation: Confirmation, *, now: bool) -> None:
    installation = target.installation()
    previous = read_previous(installation.cluster, target.account.session)
    if API_SERVER not in previous.settings:
        _tag_only(target, previous, [name], Mode.OBSERVE, confirmation)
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
    target: Target,
    previous: PreviousDeployment,
    names: Sequence[str],
    mode: Mode,
    confirmation: Confirmation,
) -> None:
    """Set the groups' tag. That is enough after `regrow create` or `regrow deploy`.

    A group whose machines join through Regrow cannot be only observed, so that is refused.
    """
    account = target.account
    place: Mapping[str, str] = {"cluster": previous.cluster}
    if target.context:
        # The tag needs no kubeconfig, but the user must not mean another cluster.
        place = connect_cluster(target, previous).place
    groups = AutoScalingClient(account.client("autoscaling")).groups(previous.cluster)
    changes: list[Change] = []
    names = list(dict.fromkeys(names)) or _worker_names(previous.cluster, groups)
    for name in names:
        group = group_named(previous.cluster, groups, name)
        if mode is Mode.OBSERVE and not group.joins_by_itself:
            pause = follow_up("regrow", "pause", name, "--reason", "WHY")
            raise UserMustActError(
                f"Machines join {name} only through Regrow, so Regrow cannot only observe it. "
                f"To stop Regrow there for some time: {pause}"
            )
        changes += tag_changes(group, {MODE_TAG: mode.value}, account)
    plan = Plan(changes, f"Regrow will {mode.value} {', '.join(names)}.")
    confirmation.about(account, place).approve(plan, scripts_go_on=True)
    carry_out(plan)
    for name in names:
        click.echo(f"{name} has the tag {MODE_TAG}={mode.value}.")
