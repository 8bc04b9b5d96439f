"""Remove Regrow from an existing cluster.

The plan has only what still exists, so an interrupted command can be run again. Its order is:

1. Remove the hooks, then stop healing. A hook that Regrow does not complete would delay each
   scale-in until its timeout.
2. Remove the functions, then the marks that they have left on Nodes.
3. Remove what `regrow protect` has added, except the backups.
4. Remove the tokens with their KMS key, the workers' role, and all access to the cluster.
5. Remove the tags. If the command is interrupted earlier, they still name the cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

import click

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.domain.objects.resources import CLUSTER_TAG, MODE_TAG, Group, Role
from functions.domain.policy.policy import Mode
from regrow.asking import Confirmation, carry_out
from regrow.aws import names
from regrow.aws.backups import authorities_path
from regrow.aws.stack import describe, remove_stack
from regrow.basics.advice import follow_up
from regrow.basics.changes import Action, Change, Kind, Plan
from regrow.basics.progress import Progress
from regrow.cluster.create.removing import delete_parameters
from regrow.deploy.deploying import remove
from regrow.deploy.key_removal import key_removals
from regrow.deploy.previous import Origin, PreviousDeployment, read_previous
from regrow.deploy.settings import EKS_CLUSTER
from regrow.errors import NotReadError, UserMustActError, kubernetes_errors
from regrow.existing.cluster import ConnectedCluster, ExistingCluster
from regrow.existing.cluster_objects import object_deletions, objects_of, retired_objects
from regrow.existing.connecting import connect_cluster
from regrow.existing.eks import entry_deletions
from regrow.existing.group_tags import instance_tag_removals, tag_changes, tag_removals
from regrow.existing.launch_advice import advice_to_undo
from regrow.existing.launch_templates import profile_of, templates_of
from regrow.existing.owners import removal_notes
from regrow.existing.protecting import (
    healed_control_planes,
    protected_groups,
    protection_removals,
)
from regrow.existing.remains import remains
from regrow.existing.stopping import (
    as_user,
    await_cleanups,
    has_marks,
    healed_groups,
    hook_removals,
    refuse_if_machines_need_regrow,
    refuse_if_renewing,
    restore_all_nodes,
    stop_changes,
)
from regrow.installation import Account, Target, find_installation, installed_clusters


def uninstall(target: Target, confirmation: Confirmation, *, now: bool) -> None:
    account = target.account
    cluster = _connect(target)
    _refuse_other_origins(cluster.previous, account)
    for group in cluster.groups:
        refuse_if_machines_need_regrow(group, account)
        refuse_if_renewing(group, cluster.instances, cluster.nodes)
        refuse_if_role_is_in_use(group, cluster, account)
    for group in protected_groups(cluster.control_plane_groups):
        refuse_if_renewing(group, cluster.control_plane_instances, cluster.nodes)
    left = remains(cluster.previous, (*cluster.groups, *cluster.control_plane_groups))
    notes = [*removal_notes(cluster.groups), *left]
    plan = _plan(list(_changes(cluster)), cluster.previous, account, notes)
    confirmation.about(account, cluster.place).approve(plan)
    may_be_cleaning = not (now or cluster.previous.is_wiped)
    if may_be_cleaning and (installation := installed_clusters(account).get(cluster.name)):
        await_cleanups(installation, healed_groups(cluster) | healed_control_planes(cluster))
    _finish(plan, left)


def uninstall_from_aws(target: Target, confirmation: Confirmation) -> None:
    """Remove only what is in AWS. This never calls Kubernetes, because the cluster may be gone."""
    account = target.account
    previous = read_previous(target.cluster or _only_cluster(account), account.session)
    _refuse_other_origins(previous, account)
    name = previous.cluster
    groups = AutoScalingClient(account.client("autoscaling")).groups(name)
    changes = list(hook_removals(groups, account))
    changes += (change for group in groups for change in _stop_in_aws(group, account))
    # Only the functions know the name in EKS, so the entries must go before them.
    if eks_cluster := previous.settings.get(EKS_CLUSTER):
        changes += entry_deletions(name, eks_cluster, account.client("eks"))
    changes += _function_deletions(previous)
    of_control_planes = protected_groups(groups)
    tagged = Ec2Client(account.client("ec2")).instances(name)
    control_planes = [one for one in tagged if one.role is Role.CONTROL_PLANE]
    changes += protection_removals(name, of_control_planes, control_planes, account)
    changes += _credential_deletions(name, account)
    for group in groups:
        if group not in of_control_planes:
            changes += tag_removals(group, account)
    changes += _other_tag_removals(name, groups, account)
    rest = follow_up("regrow", "uninstall", "--cluster", name)
    notes = [
        f"If the cluster still exists, Regrow's permissions and marks stay there until: {rest}"
    ]
    notes += [
        f"Regrow decides who joins {group.name}. Afterwards, no new machine can join from it."
        for group in groups
        if not group.joins_by_itself
    ]
    left = remains(previous, groups)
    plan = _plan(changes, previous, account, [*notes, *removal_notes(groups), *left])
    confirmation.about(account, {"cluster": name}).approve(plan)
    _finish(plan, left)


def _connect(target: Target) -> ConnectedCluster:
    previous = None
    if not target.cluster and (installed := find_installation(target.account, None)):
        previous = read_previous(installed.cluster, target.account.session)
    try:
        with kubernetes_errors():
            return connect_cluster(target, previous)
    except NotReadError as error:
        advice = follow_up("regrow", "uninstall", "--aws-only")
        message = f"{error.message}\nIf Regrow's cluster no longer exists: {advice}"
        raise type(error)(message) from error


def _only_cluster(account: Account) -> str:
    if installed := find_installation(account, None):
        return installed.cluster
    raise click.UsageError(
        f"Regrow has no functions in {account.region_name}. To remove what is left of a cluster, "
        "name it with --cluster."
    )


def _refuse_other_origins(previous: PreviousDeployment, account: Account) -> None:
    name = previous.cluster
    if describe(account.client("cloudformation"), names.stack(name, "cluster")):
        raise UserMustActError(f"Regrow made the cluster {name}. `regrow destroy FILE` removes it.")
    if previous.origin is Origin.DEPLOY:
        raise UserMustActError(
            f"`regrow deploy` installed Regrow for {name}. To remove it: "
            + follow_up("regrow", "deploy", "--cluster", name, "--remove")
        )


def _plan(
    changes: Sequence[Change],
    previous: PreviousDeployment,
    account: Account,
    notes: Sequence[str] = (),
) -> Plan:
    place = f"{previous.cluster} in {account.region_name}"
    summary = f"This removes Regrow's functions and stacks for {place}:"
    if not previous.functions:
        summary = (
            f"Regrow has no functions for {place}. Is this the right cluster?\n"
            "This removes what an interrupted command has left:"
        )
    return Plan(changes, summary, notes if changes else [f"Regrow is not installed for {place}."])


def _finish(plan: Plan, left: Sequence[str]) -> None:
    if not plan.is_empty:
        carry_out(plan)
        click.echo("\n".join(left))


def _changes(cluster: ConnectedCluster) -> Iterator[Change]:
    account = cluster.account
    for group in cluster.groups:
        yield from hook_removals([group], account)
        if CLUSTER_TAG in group.tags:
            yield from stop_changes(cluster, group)
    protected = protected_groups(cluster.control_plane_groups)
    yield from hook_removals(protected, account)
    for group in protected:
        yield from stop_changes(cluster.control_planes, group)
    yield from _function_deletions(cluster.previous)
    marked = [node.name for node in cluster.nodes if has_marks(node)]
    if marked or cluster.previous.functions:
        yield Change(
            Action.UPDATE if marked else Action.CHECK,
            "Nodes",
            lambda _: restore_all_nodes(as_user(cluster.kubernetes_api)),
            [f"Regrow's marks are removed from {', '.join(marked) or 'any that has them by then'}"],
        )
    yield from protection_removals(
        cluster.name, protected, cluster.control_plane_instances, account
    )
    yield from _credential_deletions(cluster.name, account)
    if eks := cluster.api.eks:
        yield from entry_deletions(cluster.name, eks.name, account.client("eks"))
    yield from object_deletions(cluster, retired_objects(on_eks=bool(cluster.api.eks)))
    yield from object_deletions(cluster, objects_of(cluster, heals=True, joins=True, marks=True))
    unprotected = (one for one in cluster.control_plane_groups if one not in protected)
    groups = {group.name: group for group in (*unprotected, *cluster.groups)}.values()
    for group in groups:
        yield from tag_removals(group, account)
    yield from _other_tag_removals(cluster.name, (*groups, *protected), account)


def _other_tag_removals(
    cluster: str, handled: Sequence[Group], account: Account
) -> Iterator[Change]:
    """Yield what untags the groups that are not `handled`, and the workers outside any group."""
    known = {group.name for group in handled}
    tagged = AutoScalingClient(account.client("autoscaling")).groups(cluster)
    for group in tagged:
        if group.name not in known:
            yield from tag_removals(group, account)
    members = {member.id for group in (*handled, *tagged) for member in group.members}
    others = (
        one
        for one in Ec2Client(account.client("ec2")).instances(cluster)
        # `protection_removals` has the control planes without a group.
        if one.id not in members and (one.group or one.role is not Role.CONTROL_PLANE)
    )
    yield from instance_tag_removals(others, account)


def _stop_in_aws(group: Group, account: Account) -> Iterator[Change]:
    yield from tag_changes(group, {MODE_TAG: Mode.OBSERVE.value}, account)
    if group.launch_suspended_until:
        autoscaling = AutoScalingClient(account.client("autoscaling"))
        yield Change(
            Action.UPDATE,
            f"machines of {group.name}",
            lambda _: autoscaling.resume_launch(group.name),
            ["launches: suspended -> active"],
        )


def _function_deletions(previous: PreviousDeployment) -> Iterator[Change]:
    """`remove` keeps these in the order that Lambda needs, so they are one change."""
    cluster, session = previous.cluster, previous.session
    formation = session.client("cloudformation")
    stacks = (names.stack(cluster, "monitoring"), names.stack(cluster))
    details = [f"function {names.function(cluster, name)}" for name in previous.functions]
    details += [f"stack {stack}" for stack in stacks if describe(formation, stack)]
    if details:
        yield Change(
            Action.DELETE,
            "functions and their stacks",
            lambda _: remove(cluster, session=session, progress=Progress()),
            details,
        )


def _credential_deletions(cluster: str, account: Account) -> Iterator[Change]:
    path = names.parameter(cluster, "")
    ssm, formation = account.client("ssm"), account.client("cloudformation")
    pages = ssm.get_paginator("get_parameters_by_path").paginate(Path=path, Recursive=True)
    found = pages.search("Parameters[].Name")
    if parameters := [name for name in found if not name.startswith(authorities_path(cluster))]:
        delete = partial(delete_parameters, cluster, ssm)
        yield Change(Action.DELETE, f"parameters below {path}", delete, parameters)
    yield from key_removals(cluster, account.session)
    role_stack = names.stack(cluster, "worker-role")
    if describe(formation, role_stack):
        delete = partial(remove_stack, formation, role_stack, iam=account.client("iam"))
        yield Change(Action.DELETE, role_stack, delete, kind=Kind.STACK)


def refuse_if_role_is_in_use(group: Group, cluster: ExistingCluster, account: Account) -> None:
    """Raise an error if machines of the group need the role that `secure-joins` has made.

    Without its instance profile, Auto Scaling could launch nothing, and running machines would lose
    their rights.
    """
    ec2 = account.client("ec2")
    profile = profile_of(cluster.name)
    autoscaling = account.client("autoscaling")
    for template in templates_of(group.name, autoscaling, ec2):
        if template.profile == profile:
            advice = advice_to_undo(group.name, cluster.name, autoscaling, ec2)
            raise UserMustActError(
                f"New machines of {group.name} get the instance profile {profile}, which this "
                f"command deletes. {advice}"
            )
    members = [instance for instance in cluster.instances if group.member(instance.id)]
    arn_ending = f"/{profile}"
    machines = [instance.id for instance in members if instance.profile.endswith(arn_ending)]
    if machines:
        commands = "".join(f"\n  {follow_up('regrow', 'replace', machine)}" for machine in machines)
        raise UserMustActError(
            f"These machines of {group.name} would lose the role {profile}, which this command "
            f"deletes. Replace them first, or give them another instance profile:{commands}"
        )
