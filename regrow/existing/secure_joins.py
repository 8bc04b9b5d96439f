"""Let Regrow decide who joins an existing cluster, one group at a time.

1. `secure-joins GROUP` prepares the cluster, and says what the group's launch template lacks.
2. The user changes the template and runs the command again. Regrow then decides for this group.
3. After the last group, `secure-joins --finish` ends joins with kubeadm's own tokens.

New machines can join at every moment. Machines of the other groups keep joining by their own
script. A machine with the new user data waits until Regrow decides for its group.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import click
from kubernetes import client

from functions.clients.ec2 import Ec2Client
from functions.domain.objects.resources import (
    JOINS_TAG,
    MODE_TAG,
    Group,
    Instance,
    InstanceId,
    Node,
)
from functions.domain.policy.policy import Mode
from regrow.asking import Confirmation, carry_out
from regrow.aws import names
from regrow.aws.account_rules import AccountRules
from regrow.aws.stack import standing
from regrow.aws.stack_changes import stack_changes
from regrow.basics.advice import follow_up, in_code
from regrow.basics.changes import Action, Change, Plan
from regrow.basics.progress import Say
from regrow.basics.version import numbers_of
from regrow.deploy.configuring import settings_changes
from regrow.deploy.instance_profiles import for_secured_group
from regrow.deploy.previous import Origin, read_previous
from regrow.errors import UserMustActError
from regrow.existing.cluster import ConnectedCluster, require_installed
from regrow.existing.cluster_objects import object_deletions
from regrow.existing.connecting import connect_cluster
from regrow.existing.group_tags import read_again, tag_changes, tag_deletions
from regrow.existing.launch_advice import Wanted, advice_for_joins, advice_to_undo
from regrow.existing.owners import other_way_to_join
from regrow.existing.stages import rights_to_give
from regrow.existing.stopping import as_user, machine_of
from regrow.existing.worker_role import worker_role_template
from regrow.installation import Target

_OLDEST_KUBERNETES = (1, 31)
_OLD_APPROVAL = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "kubeadm:node-autoapprove-bootstrap"},
}
_OWN_TOKENS = "system:bootstrappers:regrow:"
_BY_ITSELF, _BY_REGROW = "by-itself", "by-regrow"
"""With any value of this tag, kubeadm's own token still works. The last step deletes the tag."""

_AFTER_FINISH = """\
If you have run --finish, also run this on a control plane, with the token of your own script:
  kubeadm init phase bootstrap-token
  kubeadm token create TOKEN --ttl 0
The first command also makes a token for 24 hours. `kubeadm token delete` removes it earlier."""


def secure(
    target: Target,
    name: str,
    confirmation: Confirmation,
    *,
    images: tuple[str, ...],
    labels: str,
    taints: str,
) -> None:
    """Let Regrow decide who joins this group, or tell the user what must be changed first.

    The accounts and the role are made in any case, because a new launch template needs the role.
    The group's tag changes last, when new machines can join with Regrow's tokens. Regrow never
    changes a template itself.
    """
    cluster = _connect(target)
    account = cluster.account
    confirmation = confirmation.about(account, cluster.place)
    group = cluster.installed_group(name)
    if group.joins_by_itself and (tool := other_way_to_join(group, cluster.kubernetes)):
        raise UserMustActError(
            f"{tool} decides how machines join {name}, so Regrow cannot. It still heals them."
        )
    if group.tags.get(MODE_TAG) != Mode.HEAL.value:
        heal = follow_up("regrow", "heal", name)
        raise UserMustActError(f"Regrow only observes {name}. Run: {heal}")
    if numbers_of(cluster.kubernetes) < _OLDEST_KUBERNETES:
        raise UserMustActError(
            f"Kubernetes is {cluster.kubernetes}. Regrow can only let machines in from 1.31 on."
        )
    endpoint = urlsplit(cluster.api.url).netloc
    wanted = Wanted(cluster.name, cluster.kubernetes, endpoint, images, labels, taints)
    advice = ""
    if group.joins_by_itself or images or wanted.node_options:
        autoscaling, ec2 = account.client("autoscaling"), account.client("ec2")
        advice = advice_for_joins(name, wanted, autoscaling, ec2)
    if not group.joins_by_itself:
        if advice:
            raise UserMustActError(advice)
        confirmation.approve(Plan([]))
        click.echo(f"Regrow already decides who joins {name}.")
        return
    changes = list(_preparations(cluster))
    if advice:
        summary = f"This prepares the cluster. The launch template of {name} must change, too."
        plan = Plan(changes, summary, [advice] if confirmation.dry_run else [])
    else:
        notes: list[str] = []
        changes += _profile_changes(cluster, notes.append)
        changes += tag_changes(group, {JOINS_TAG: _BY_REGROW}, account)
        plan = Plan(changes, f"Regrow will decide who joins {name}.", notes)
    confirmation.approve(plan)
    carry_out(plan)
    if advice:
        raise UserMustActError(advice)
    click.echo(
        f"Regrow decides from now on who joins {name}. Replace its old machines whenever it suits "
        f"you.\n{in_code(f'set the tag {JOINS_TAG}={_BY_REGROW}')}"
        f"\nTo undo: {follow_up('regrow', 'secure-joins', name, '--undo')}"
    )
    group = read_again(group, account.client("autoscaling"))
    instances = Ec2Client(account.client("ec2")).listed([member.id for member in group.members])
    if waiting := without_node(group, instances, as_user(cluster.kubernetes_api).nodes()):
        commands = "".join(f"\n  {follow_up('regrow', 'replace', machine)}" for machine in waiting)
        click.echo(
            "\nThese machines have no Node yet. Regrow lets a machine in only in the first minutes "
            f"after its launch. Replace each one that does not join in 8 minutes:{commands}"
        )


def _connect(target: Target) -> ConnectedCluster:
    previous = read_previous(target.installation().cluster, target.account.session)
    cluster = connect_cluster(target, previous)
    if cluster.api.eks:
        raise click.UsageError("On EKS, AWS decides who joins.")
    return cluster


def without_node(
    group: Group, instances: Iterable[Instance], nodes: Iterable[Node]
) -> list[InstanceId]:
    """Return the machines in service that have not joined yet."""
    instances = list(instances)
    joined = set()
    for node in nodes:
        if machine := machine_of(node, instances):
            joined.add(machine.id)
    in_service = [member.id for member in group.members if member.in_service]
    return [machine_id for machine_id in in_service if machine_id not in joined]


def _preparations(cluster: ConnectedCluster) -> Iterator[Change]:
    """Yield the accounts, the tokens and the machines' role, which all groups share."""
    yield from rights_to_give(cluster, heals=False, joins=True)
    formation = cluster.account.session.client("cloudformation")
    stack = names.stack(cluster.name, "worker-role")
    rules = AccountRules().over(cluster.previous.stack)
    parameters = {"ClusterName": cluster.name, **rules.parameters()}
    present = standing(stack, formation)
    yield from stack_changes(
        stack, present, worker_role_template(), parameters, formation, rules.tags, cluster.account
    )


def _profile_changes(cluster: ConnectedCluster, note: Say) -> Iterator[Change]:
    """Yield what allows the instance profile of the workers' role."""
    previous = cluster.previous
    settings = for_secured_group(previous, note)
    if previous.origin is not Origin.FILES:
        # This compares each function, because an interrupted run may have changed only some.
        yield from settings_changes(previous, settings)
    elif not settings.items() <= previous.settings.items():
        listed = ", ".join(f'{name}="{value}"' for name, value in settings.items())
        note(f"New machines can join only after you give the functions in your code: {listed}")


def undo(target: Target, name: str, confirmation: Confirmation) -> None:
    """Let the group's machines join by themselves again, and say what the user must still do.

    Only the group's tag changes. The launch templates, the accounts and the role stay.
    """
    cluster = _connect(target)
    account = cluster.account
    changes = list(tag_changes(cluster.installed_group(name), {JOINS_TAG: _BY_ITSELF}, account))
    plan = Plan(changes, f"Regrow will give new machines of {name} no more tokens.")
    confirmation.about(account, cluster.place).approve(plan, scripts_go_on=True)
    carry_out(plan)
    click.echo(
        f"Regrow no longer decides who joins {name}. "
        "New machines can join by themselves only after you have done this:\n"
    )
    autoscaling, ec2 = account.client("autoscaling"), account.client("ec2")
    if advice := advice_to_undo(name, cluster.name, autoscaling, ec2):
        click.echo(advice)
    click.echo(f"{in_code(f'set the tag {JOINS_TAG}={_BY_ITSELF}')}\n{_AFTER_FINISH}")


def finish(target: Target, confirmation: Confirmation) -> None:
    """Delete the binding that approves every request, and all join tokens but Regrow's own.

    Machines cannot join by themselves afterwards. So this is refused until Regrow decides for every
    group. The groups' tags about joins are deleted last.
    """
    cluster = _connect(target)
    for group in cluster.groups:
        require_installed(group)
    if unsecured := [group.name for group in cluster.groups if group.joins_by_itself]:
        raise UserMustActError(
            f"Machines of {', '.join(unsecured)} still join by themselves. "
            f"Run first: {follow_up('regrow', 'secure-joins', unsecured[0])}"
        )
    core = client.CoreV1Api(cluster.kubernetes_api)

    def delete_token(token: str, _: Say) -> None:
        core.delete_namespaced_secret(f"bootstrap-token-{token}", "kube-system")

    changes = list(object_deletions(cluster, [_OLD_APPROVAL]))
    for token in _tokens_of_others(core):
        subject = f"Secret kube-system/bootstrap-token-{token}"
        changes.append(Change(Action.DELETE, subject, partial(delete_token, token)))
    for group in cluster.groups:
        changes += tag_deletions(group, JOINS_TAG, cluster.account)
    notes = [
        f"A new control plane of {group.name} then needs a token and an approval from you."
        for group in cluster.control_plane_groups
    ]
    plan = Plan(changes, "After this, only machines that Regrow lets in can join.", notes)
    confirmation.about(cluster.account, cluster.place).approve(plan)
    carry_out(plan)
    click.echo(
        f"Only Regrow lets machines in now. {in_code(f'remove the tag {JOINS_TAG}')}\n"
        f"To undo, run for each group: {follow_up('regrow', 'secure-joins', 'GROUP', '--undo')}"
    )


def _tokens_of_others(core: Any) -> list[str]:
    """Return the ids of all join tokens but Regrow's own.

    Regrow's own tokens are recognised by a group in their `auth-extra-groups`.
    """
    selector = "type=bootstrap.kubernetes.io/token"
    tokens = []
    secrets = core.list_namespaced_secret("kube-system", field_selector=selector).items
    for secret in secrets:
        encoded_groups = secret.data.get("auth-extra-groups") or ""
        groups = b64decode(encoded_groups).decode()
        if _OWN_TOKENS not in groups:
            token_id = secret.metadata.name.removeprefix("bootstrap-token-")
            tokens.append(token_id)
    return tokens
