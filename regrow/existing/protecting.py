"""Let Regrow save the etcd of an existing kubeadm cluster, and undo that.

The functions get their rights when every control plane has the programs. Their setting comes last,
because a restore must find every control plane by its tags. The stack `control-planes` is made
first after the bucket, and removed last. So it shows that a command may have left something.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

import click

from functions.domain.objects.printable import command_line, excerpt
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    MODE_TAG,
    ROLE_TAG,
    STANDALONE,
    Group,
    Instance,
    InstanceState,
    Role,
)
from functions.domain.policy.policy import Mode, Protection
from functions.domain.policy.stage_tags import tags_of
from functions.settings import Settings
from regrow.asking import Confirmation, carry_out
from regrow.aws import names
from regrow.aws.account_rules import AccountRules
from regrow.aws.backups import what_stays
from regrow.aws.permission_checks import permission_checks
from regrow.aws.preflight import require_checks
from regrow.aws.stack import describe, remove_stack, standing
from regrow.aws.stack_changes import stack_changes
from regrow.basics.advice import follow_up, in_code
from regrow.basics.changes import Action, Change, Kind, Plan
from regrow.basics.version import is_older, own_version
from regrow.deploy.backups import BackupChoices, Backups
from regrow.deploy.configuring import rights_changes, settings_changes
from regrow.deploy.control_plane_stacks import (
    STAGE,
    control_planes_template,
    policy_name,
    programs_template,
)
from regrow.deploy.instance_profiles import CONTROL_PLANE_PROFILES, for_protected
from regrow.deploy.previous import Origin, read_previous
from regrow.deploy.settings import CONTROL_PLANES, OF_AUTHORITIES, PROTECTS, REHEARSE
from regrow.errors import UserMustActError
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.connecting import connect_cluster
from regrow.existing.control_plane_checks import (
    checks,
    profiles_of,
    refuse_other_kinds,
    secrets_note,
)
from regrow.existing.control_plane_programs import delivery, program_removals, running
from regrow.existing.control_plane_roles import MachineRole, attachments, roles_of
from regrow.existing.group_tags import (
    hook_deletions,
    standalone_tag_changes,
    standalone_tag_removals,
    tag_changes,
    tag_removals,
)
from regrow.existing.installing import sweep_now
from regrow.installation import Account, Target, find_installation

ALL = "control-planes"
"""`regrow heal` and `regrow observe` accept this in place of a group's name."""
AS_ROOT = (
    "This lets Regrow's functions run their fixed SSM documents as root on the control planes."
)
REHEARSES = "rehearse a restore each day, with a second etcd in a scratch folder"
_STACK = "control-planes"


def protect(
    target: Target, confirmation: Confirmation, choices: BackupChoices, *, rehearse: bool | None
) -> None:
    cluster = _connect(target)
    refuse_other_kinds(cluster)
    _refuse_other_installations(cluster)
    _refuse_other_versions(cluster)
    require_fit(cluster)
    plan = _plan(cluster, choices, rehearse=rehearse, asks=confirmation.asks_at_terminal)
    confirmation.about(target.account, cluster.place).approve(plan)
    carry_out(plan)
    if not plan.is_empty:
        sweep_now(cluster)
    lines = [
        f"\nRegrow saves the etcd of {cluster.name}.",
        f"To see its members and its last snapshot:  {follow_up('regrow', 'etcd')}",
    ]
    is_healed = cluster.previous.protection is Protection.HEAL
    if rehearse is None and not is_healed and REHEARSE not in cluster.previous.settings:
        rehearsing = follow_up("regrow", "protect", "--rehearse")
        lines.append(f"To prove each day that a restore works:    {rehearsing}")
    if not is_healed:
        undoing = follow_up("regrow", "protect", "--undo")
        lines += [
            f"To let Regrow heal the control planes:     {follow_up('regrow', 'heal', ALL)}",
            f"To undo:                                   {undoing}",
        ]
    click.echo("\n  ".join(lines))


def require_fit(cluster: ConnectedCluster) -> None:
    """Show the checks of the control planes, and raise an error if one fails."""
    profiles = profiles_of(cluster)
    found = checks(cluster, profiles, _roles(cluster))
    require_checks(f"the control planes of {cluster.name}", found)


def _roles(cluster: ConnectedCluster) -> Mapping[str, MachineRole]:
    profiles = set[str]().union(*profiles_of(cluster).values())
    return roles_of(profiles, cluster.name, cluster.account.client("iam"))


@dataclass(frozen=True)
class Protecting:
    """The parts of a plan, in their order. The functions get their rights before the `tags`.

    `equipment` has the bucket, the documents, the programs and the machines' permissions.
    """

    checks: Sequence[Change]
    equipment: Sequence[Change]
    tags: Sequence[Change]
    settings: Mapping[str, str | None]
    summary: str
    notes: Sequence[str]


def _plan(
    cluster: ConnectedCluster, choices: BackupChoices, *, rehearse: bool | None, asks: bool
) -> Plan:
    previous = cluster.previous
    stage = Protection.SAVE if previous.protection is Protection.OFF else previous.protection
    chosen = {CONTROL_PLANES: stage.value}
    if rehearse is not None:
        chosen[REHEARSE] = "yes" if rehearse else "no"
    parts = plan_protection(cluster, previous.settings | chosen, choices, AccountRules(), asks=asks)
    changes = [
        *parts.checks,
        *parts.equipment,
        *rights_changes(previous, PROTECTS, chosen),
        *parts.tags,
        *settings_changes(previous, {**chosen, **parts.settings}),
    ]
    notes = list(parts.notes)
    if stage is Protection.HEAL and any(map(_is_untagged, cluster.control_plane_groups)):
        heal = follow_up("regrow", "heal", ALL)
        notes.append(f"Regrow heals no control plane until it heals the new group too: {heal}")
    return Plan(changes, parts.summary, notes)


def plan_protection(
    cluster: ConnectedCluster,
    wanted: Mapping[str, str],
    choices: BackupChoices,
    rules: AccountRules,
    *,
    asks: bool,
) -> Protecting:
    """`wanted` are the settings that the functions will have, without those that this adds."""
    name, account, previous = cluster.name, cluster.account, cluster.previous
    is_new = previous.protection is Protection.OFF
    roles, tags = _roles(cluster), rules.over(previous.stack).tags
    backups = Backups(previous, wanted, choices, creates=True)
    bucket = list(backups.bucket_changes(tags))
    documents = control_planes_template(name, back_up_authorities=backups.saves_authorities)
    parameters = {"ClusterName": name, STAGE: wanted[CONTROL_PLANES]}
    policy = list(_stack_changes(cluster, _STACK, documents, parameters, tags))
    programs = list(_stack_changes(cluster, "programs", programs_template(name), {}, tags))
    machines = running(cluster.control_plane_instances)
    settings = {one: backups.settings.get(one) for one in OF_AUTHORITIES}
    rehearses = Settings.of_choices(backups.settings)[0].policy.rehearses
    refused: list[str] = []
    settings |= for_protected(previous, roles, cluster.ready, refused.append)
    equipment = [
        # In an update, the policy comes first, as in `Backups.changes`.
        *(bucket + policy if is_new else policy + bucket),
        *programs,
        *attachments(roles.values(), account.client("iam")),
        delivery(name, machines, account.client("ssm"), is_new=is_new or bool(programs), asks=asks),
    ]
    lines = [
        f"From now on Regrow will, on the control planes of {name}:",
        "store a verified snapshot of etcd each hour, and keep it for 30 days",
        "keep the newest good snapshot until you remove it",
        *(["save the keys of the certificate authorities"] if backups.saves_authorities else []),
        *([REHEARSES] if rehearses else []),
        "accept a new control plane only with a recorded instance profile",
        "watch etcd's members, and send alerts",
        "restore etcd on a survivor, but only if you run `regrow restore`",
    ]
    notes = [AS_ROOT, "They install no package and restart nothing.", secrets_note(cluster)]
    notes += [*refused, *backups.notes()]
    if is_new and cluster.control_plane_groups:
        notes.append(in_code("set the tags"))
    permissions = list(permission_checks(backups.needs(), account))
    tagging = list(_tag_changes(cluster))
    return Protecting(permissions, equipment, tagging, settings, "\n  ".join(lines), notes)


def _stack_changes(
    cluster: ConnectedCluster,
    part: str,
    template: str | None,
    parameters: Mapping[str, str],
    tags: Mapping[str, str],
) -> Iterator[Change]:
    formation = cluster.account.client("cloudformation")
    name = names.stack(cluster.name, part)
    return stack_changes(
        name, standing(name, formation), template, parameters, formation, tags, cluster.account
    )


def document_changes(cluster: ConnectedCluster, stage: Protection) -> Iterator[Change]:
    """Yield what lets the documents accept the actions of this stage. The programs stay."""
    if _has_documents(cluster):
        tags = AccountRules().over(cluster.previous.stack).tags
        yield from _stack_changes(cluster, _STACK, None, {STAGE: stage.value}, tags)


def _has_documents(cluster: ConnectedCluster) -> bool:
    formation = cluster.account.client("cloudformation")
    return standing(names.stack(cluster.name, _STACK), formation) is not None


def _tag_changes(cluster: ConnectedCluster) -> Iterator[Change]:
    tags = tags_of(cluster.name, Role.CONTROL_PLANE)
    for group in cluster.control_plane_groups:
        yield from tag_changes(group, _tags_to_protect(group), cluster.account)
    of_instances = {key: tags[key] for key in (CLUSTER_TAG, ROLE_TAG)}
    yield from standalone_tag_changes(
        cluster.control_plane_instances, of_instances, cluster.account
    )


def _tags_to_protect(group: Group) -> dict[str, str]:
    mode = {MODE_TAG: Mode.OBSERVE.value} if _is_untagged(group) else {}
    return tags_of(group.cluster, Role.CONTROL_PLANE) | mode


def as_protected(group: Group) -> Group:
    """Return a group of control planes as it is after `protect`."""
    return replace(group, role=Role.CONTROL_PLANE, tags={**group.tags, **_tags_to_protect(group)})


def _is_untagged(group: Group) -> bool:
    return CLUSTER_TAG not in group.tags


def undo(target: Target, confirmation: Confirmation) -> None:
    cluster = _connect(target)
    _refuse_other_installations(cluster)
    previous, account = cluster.previous, cluster.account
    groups = cluster.control_plane_groups
    # An interrupted `heal` or `observe` may have left hooks, which nobody would complete.
    has_hooks = any(any(hook_deletions(group, account)) for group in protected_groups(groups))
    # It may also have left the tag for healing, which is enough to act once the setting is gone.
    has_tag = previous.protection is Protection.SAVE and any(map(Mode.BY_GROUP.acts_on, groups))
    if previous.protection is Protection.HEAL or has_hooks or has_tag:
        observe = follow_up("regrow", "observe", ALL)
        raise UserMustActError(f"Regrow heals the control planes. Run first: {observe}")
    instances = cluster.control_plane_instances
    changes = [
        *setting_and_tag_removals(cluster, CONTROL_PLANE_PROFILES),
        *(rights_changes(previous, PROTECTS, {}) if PROTECTS in previous.parameters else ()),
        *stack_removals(cluster.name, instances, account),
    ]
    backups = kept_backups(cluster.name, account)
    summary = "Regrow will take no more snapshots, and loses its permission to run commands there."
    plan = Plan(changes, summary, backups if changes else ())
    confirmation.about(account, cluster.place).approve(plan)
    carry_out(plan)
    click.echo("\n".join([f"Regrow leaves the control planes of {cluster.name} alone.", *backups]))


def setting_and_tag_removals(cluster: ConnectedCluster, *more_settings: str) -> Iterator[Change]:
    unset = dict.fromkeys((CONTROL_PLANES, *OF_AUTHORITIES, REHEARSE, *more_settings))
    yield from settings_changes(cluster.previous, unset)
    # The tags go at once. Otherwise the functions would send alerts that they cannot ask etcd.
    groups, instances = cluster.control_plane_groups, cluster.control_plane_instances
    yield from _tag_removals(groups, instances, cluster.account)


def protection_removals(
    cluster: str, groups: Sequence[Group], instances: Sequence[Instance], account: Account
) -> Iterator[Change]:
    """Yield what removes all that `protect` has added, except the backups and the setting.

    The tags stay until the files are gone, because only they name the machines without Kubernetes.
    """
    left = [one for one in instances if one.state is not InstanceState.TERMINATED]
    removals = list(stack_removals(cluster, left, account))
    if removals or protected_groups(groups):
        yield from removals[:-1]
        yield from _tag_removals(groups, left, account)
        yield from removals[-1:]


def _tag_removals(
    groups: Sequence[Group], instances: Sequence[Instance], account: Account
) -> Iterator[Change]:
    for group in groups:
        if group.role is not Role.WORKER:
            yield from tag_removals(group, account)
    yield from standalone_tag_removals(instances, account)


def stack_removals(
    cluster: str, instances: Sequence[Instance], account: Account
) -> Iterator[Change]:
    """Yield what removes the documents, the files on the machines and the policy.

    The document `programs` goes before the files, so that no function can bring them back. The
    policy goes last, because the machines' agents may need it.
    """
    formation, iam = account.client("cloudformation"), account.client("iam")
    programs, documents = names.stack(cluster, "programs"), names.stack(cluster, _STACK)
    if describe(formation, programs):
        yield Change(
            Action.DELETE, programs, partial(remove_stack, formation, programs), kind=Kind.STACK
        )
    if describe(formation, documents):
        yield from program_removals(instances, account.client("ssm"))
        yield Change(
            Action.DELETE,
            documents,
            partial(remove_stack, formation, documents, iam=iam),
            [f"the policy {policy_name(cluster)} is detached from all roles"],
            kind=Kind.STACK,
        )


def kept_backups(cluster: str, account: Account) -> list[str]:
    stays = what_stays(cluster, account.client("cloudformation"))
    return ["The backups stay:", *(f"  {line}" for line in stays)] if stays else []


def protected_groups(groups: Iterable[Group]) -> list[Group]:
    """Return the groups that `protect` has tagged."""
    return [
        one
        for one in groups
        if tags_of(one.cluster, Role.CONTROL_PLANE).items() <= one.tags.items()
    ]


def healed_control_planes(cluster: ConnectedCluster) -> set[str]:
    """Return the names of their groups as Regrow's records have them, if Regrow heals them."""
    if cluster.previous.protection is not Protection.HEAL:
        return set()
    return {STANDALONE, *(group.name for group in cluster.control_plane_groups)}


def names_control_planes(cluster: ConnectedCluster, name: str) -> bool:
    if any(group.name == name for group in cluster.groups):
        return False
    return name == ALL or any(group.name == name for group in cluster.control_plane_groups)


def require_protected(cluster: ConnectedCluster, *, in_full: bool = True) -> None:
    """Raise an error unless `protect` has run. With `in_full`, it must know every control plane."""
    is_off = cluster.previous.protection is Protection.OFF
    if is_off:
        refuse_other_kinds(cluster)
        _refuse_other_installations(cluster)
    elif not in_full or (_has_documents(cluster) and not any(_tag_changes(cluster))):
        return
    raise UserMustActError(
        f"Regrow does not protect {'the' if is_off else 'all'} control planes of {cluster.name} "
        f"yet. To let it: {follow_up('regrow', 'protect')}"
    )


def _connect(target: Target) -> ConnectedCluster:
    """A cluster of `regrow create` is refused first, because its user may have no kubeconfig."""
    installed = find_installation(target.account, target.cluster)
    previous = read_previous(installed.cluster, target.account.session) if installed else None
    if previous and previous.origin is Origin.DEPLOY:
        raise _already_managed(previous.cluster)
    return connect_cluster(target, previous)


def _already_managed(cluster: str) -> UserMustActError:
    return UserMustActError(
        f"The control planes of {cluster} join through Regrow, so it saves and heals them already."
    )


def _refuse_other_installations(cluster: ConnectedCluster) -> None:
    if cluster.previous.origin is Origin.FILES:
        raise UserMustActError(
            f"Regrow in {cluster.name} comes from the files of `regrow install --write`, and those "
            "cannot protect control planes."
        )
    if "remediate" not in cluster.previous.functions:
        install = follow_up("regrow", "install")
        raise UserMustActError(f"Regrow is not installed for {cluster.name}. Run first: {install}")
    refuse_other_owners(cluster)


def refuse_other_owners(cluster: ConnectedCluster) -> None:
    of_groups = [group.tags for group in cluster.control_plane_groups]
    for tags in (*of_groups, *(one.tags for one in cluster.control_plane_instances)):
        if (owner := tags.get(CLUSTER_TAG, cluster.name)) != cluster.name:
            raise UserMustActError(
                f"These control planes belong to Regrow's cluster {excerpt(owner)}. "
                f"Use {command_line('--cluster', owner)}, or remove the tag {CLUSTER_TAG} first."
            )
    for group in cluster.control_plane_groups:
        if group.role is Role.CONTROL_PLANE and not group.joins_by_itself:
            raise _already_managed(cluster.name)


def _refuse_other_versions(cluster: ConnectedCluster) -> None:
    """Older functions lack the setting, and an older command would bring older programs."""
    previous = cluster.previous
    if is_older(own_version(), than=previous.version):
        raise UserMustActError(
            f"{cluster.name} has Regrow {previous.version}, which is newer than {own_version()}. "
            "Update this command."
        )
    if PROTECTS not in previous.parameters or is_older(previous.version, than=own_version()):
        install = follow_up("regrow", "install")
        raise UserMustActError(
            f"Regrow in {cluster.name} is older than this command. Run first: {install}"
        )
