"""Let Regrow stop acting in a group, and undo its temporary changes.

`regrow observe` and `regrow uninstall` use this. The changes are undone with the user's own rights,
because the functions no longer act in the group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import click

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.clients.kubernetes import KubernetesClient
from functions.clients.load_balancing import LoadBalancingClient
from functions.clients.table.state_store import StateStore
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.node_matching import serves_at_secondary, shares_address
from functions.domain.machine.pod_marks import MARKS_ANNOTATION
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    MODE_TAG,
    OUTDATED_TAINT,
    REGISTER_PROCESS,
    Group,
    Instance,
    InstanceState,
    Node,
    Role,
    Transition,
)
from functions.domain.policy.policy import Mode
from functions.reconcile.plan import RemoveMarks
from functions.reconcile.ports import Kubernetes, LoadBalancing
from functions.reconcile.steps.marks import set_marks_annotation
from functions.reconcile.steps.node import restore
from regrow.asking import if_it_fails
from regrow.aws import names
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.advice import follow_up
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.errors import NotReadError, UserMustActError
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.group_tags import hook_deletions, read_again, tag_changes
from regrow.existing.launch_advice import advice_to_undo
from regrow.existing.launch_templates import templates_of
from regrow.installation import Account, Installation
from regrow.kubeconfig.kubeconfig import no_credentials

_CLEANED_WITHIN_S = 600.0
"""Kubernetes detaches the volumes of a dead machine after six minutes at the latest."""


def refuse_if_machines_need_regrow(group: Group, account: Account) -> None:
    """Raise an error if new machines could not join without Regrow, after `secure-joins`.

    Both the group's tag and its launch templates count. `secure-joins --undo` changes only the tag,
    and the user must change the templates.
    """
    if CLUSTER_TAG in group.tags and not group.joins_by_itself:
        raise UserMustActError(
            f"Regrow decides who joins {group.name}. Without it, no new machine could join. "
            f"Run first: {follow_up('regrow', 'secure-joins', group.name, '--undo')}"
        )
    ec2 = account.client("ec2")
    autoscaling = account.client("autoscaling")
    for template in templates_of(group.name, autoscaling, ec2):
        if template.boots_with_regrow:
            advice = advice_to_undo(group.name, group.cluster, autoscaling, ec2)
            raise UserMustActError(
                f"New machines of {group.name} would still wait for Regrow to let them in. {advice}"
            )


def refuse_if_renewing(group: Group, instances: Sequence[Instance], nodes: Iterable[Node]) -> None:
    """Raise an error while a renewal has tainted Nodes of the group. This needs no function."""
    members = [instance for instance in instances if group.member(instance.id)]
    if any(node.outdated_taint and machine_of(node, members) for node in nodes):
        of_group = ("--auto-scaling-group-name", group.name)
        raise UserMustActError(
            f"{_stop_the_renewal(group.name)}\nIf Regrow's functions no longer run:\n"
            f"  {follow_up('aws', 'autoscaling', 'cancel-instance-refresh', *of_group)}\n"
            f"  {follow_up('kubectl', 'taint', 'nodes', '--all', f'{OUTDATED_TAINT}-')}"
        )


def refuse_if_control_plane_is_held(group: Group, instances: Iterable[Instance]) -> None:
    """Deleting a terminate hook ends the machines that it holds. This needs no function."""
    for instance in instances if group.role is Role.CONTROL_PLANE else ():
        member = group.member(instance.id)
        is_held = member and member.waits_in_hook(Transition.TERMINATING)
        if is_held and instance.state is not InstanceState.TERMINATED:
            raise UserMustActError(
                f"A terminate hook holds {instance.id}, and etcd may still need it. Without "
                "Regrow, it would end at once. Run this again when it is gone. To see what it "
                f"waits for: {follow_up('regrow', 'explain', instance.id)}"
            )


def _refuse_if_workers_are_in_standby(group: Group, cluster: ConnectedCluster) -> None:
    if not group.survives_zones:
        return
    store = StateStore(cluster.account.client("dynamodb"), table=names.table(cluster.name))
    record = read_or_unknown(store.zone_record)
    # Without its table, Regrow brings no worker back anyway.
    if not isinstance(record, Unknown) and (kept := list(filter(group.member, record.standby))):
        raise UserMustActError(
            f"Regrow has put {', '.join(kept)} into standby, because their zone was impaired. "
            "Nobody else would bring them back. Wait for their return, or terminate them."
        )


def _stop_the_renewal(group: str) -> str:
    stop = follow_up("regrow", "renew", group, "--stop", "--wait")
    return (
        f"Regrow is renewing {group}. Without its hooks, the instance refresh would terminate "
        f"workers without a drain. Run first: {stop}"
    )


def healed_groups(cluster: ConnectedCluster) -> set[str]:
    """Return the names of the groups in which Regrow acts."""
    return {group.name for group in cluster.groups if cluster.previous.mode.acts_on(group)}


def await_cleanups(installation: Installation, groups: Collection[str]) -> None:
    """Wait until Regrow has cleaned up after all dead machines of these groups.

    Until then, the taint on their Nodes lets Kubernetes move their volumes. Raises UserMustActError
    after ten minutes, if the functions do not answer, or if a renewal has not undone its changes.
    """
    shown: list[str] = []

    def done() -> bool | None:
        machines = _being_cleaned_up(installation, groups) if groups else []
        if machines and machines != shown:
            shown[:] = machines
            names = ", ".join(machines)
            click.echo(f"Regrow cleans up after {names}. This command waits for it.", err=True)
        return None if machines else True

    try:
        wait_for("the clean-up", done, within_s=_CLEANED_WITHIN_S)
    except GaveUpError:
        raise UserMustActError(
            f"Regrow still cleans up after {', '.join(shown)}. To see what it waits for: "
            f"{follow_up('regrow', 'history', shown[0])}\n"
            "Run this command again later. `regrow observe` and `regrow uninstall` stop the "
            "clean-up with --now."
        ) from None


def _being_cleaned_up(installation: Installation, groups: Collection[str]) -> list[str]:
    """Return the ids of the machines in these groups whose case is in the phase `cleaning`."""
    try:
        report = installation.of_any_version.read({"do": "report"})
    except NotReadError as error:
        raise UserMustActError(
            f"{error.message}\nSo Regrow may be cleaning up after a machine. To go on without "
            "waiting for that, add --now to `regrow observe` or `regrow uninstall`."
        ) from error
    for renewal in report.get("renewals") or ():
        if renewal["group"] in groups and (renewal["open"] or renewal["cleaning_up"]):
            raise UserMustActError(_stop_the_renewal(renewal["group"]))
    return [
        case["instance"]
        for case in report["open_cases"]
        if case["group"] in groups and case["phase"] == "cleaning"
    ]


def recorded_nodes(installation: Installation, group: str) -> set[str]:
    """Return the Nodes that Regrow knows as the group's. Its records also have dead machines.

    The set is empty if the functions do not answer. The caller then finds only the Nodes of the
    present machines.
    """
    with suppress(NotReadError):
        machines = installation.of_any_version.read({"do": "explain"})["machines"]
        return {machine["node"] for machine in machines if machine["group"] == group}
    return set()


def hook_removals(groups: Iterable[Group], account: Account) -> Iterator[Change]:
    """Yield what removes Regrow's hooks. It must still act then, or nobody would complete them.

    Pass all groups of control planes at once, because Regrow stops in all when one is observed.
    """
    for group in groups:
        yield from while_regrow_may_act(hook_deletions(group, account), group.name)


def while_regrow_may_act(changes: Iterable[Change], *group: str) -> list[Change]:
    """Let a failure of these changes name another way to stop Regrow, in one group or in all."""
    pause = follow_up("regrow", "pause", *group, "--reason", "WHY")
    return if_it_fails(
        changes,
        "Regrow may still act, even without its hooks. Run the command again. It continues where "
        f"it stopped. To stop Regrow until then: {pause}",
    )


def stop_changes(
    cluster: ConnectedCluster, group: Group, installation: Installation | None = None
) -> Iterator[Change]:
    """Yield what sets the group's mode to observe, and then undoes Regrow's temporary changes.

    `hook_removals` must come before these changes. The records of `installation` name further Nodes
    of the group, whose machines may be gone.
    """
    refuse_if_control_plane_is_held(group, cluster.instances)
    _refuse_if_workers_are_in_standby(group, cluster)
    account = cluster.account
    autoscaling = account.client("autoscaling")
    kubernetes = as_user(cluster.kubernetes_api)

    def recorded() -> set[str]:
        return recorded_nodes(installation, group.name) if installation else set()

    def restore_group(_: Say) -> None:
        present = read_again(group, autoscaling)
        instances = Ec2Client(account.client("ec2")).listed([one.id for one in present.members])
        balancing = LoadBalancingClient(account.client("elbv2"), account.client("elb"))
        restore_machines(present, instances, recorded(), kubernetes, balancing)
        if present.launch_suspended_until:
            AutoScalingClient(autoscaling).resume_launch(group.name)

    observing = tag_changes(group, {MODE_TAG: Mode.OBSERVE.value}, account)
    yield from while_regrow_may_act(observing, group.name)
    marked = [node for node in cluster.nodes if has_marks(node)]
    known = recorded() if marked else set()
    members = [instance for instance in cluster.instances if group.member(instance.id)]
    details = [
        f"the Node {node.name} loses Regrow's marks, and returns to its load balancers"
        for node in marked
        if node.name in known or machine_of(node, members)
    ]
    if group.launch_suspended_until:
        details.append("launches: suspended -> active")
    subject = f"machines of {group.name}"
    if details:
        yield Change(Action.UPDATE, subject, restore_group, details)
    elif group.name in healed_groups(cluster):
        details = ["what Regrow marks or suspends until then is undone"]
        yield Change(Action.CHECK, subject, restore_group, details)


def as_user(api: Any) -> KubernetesClient:
    """Return Regrow's client with the rights of this connection."""
    return KubernetesClient(no_credentials, connect=lambda _: api)


def restore_machines(
    group: Group,
    instances: Sequence[Instance],
    recorded_nodes: Collection[str],
    kubernetes: Kubernetes,
    balancing: LoadBalancing,
) -> None:
    """Remove Regrow's marks from the group's Nodes, and return their machines to service.

    A drain also takes a machine off its load balancers, and Auto Scaling does not register it
    again. The marks go last, so that an interrupted command can be run again.
    """
    for node in kubernetes.nodes():
        machine = machine_of(node, instances)
        is_of_group = machine is not None or node.name in recorded_nodes
        if not has_marks(node) or not is_of_group:
            continue
        if machine and _was_deregistered(machine, node, group):
            for load_balancer in group.load_balancers:
                balancing.register(machine.id, load_balancer)
        _remove_marks(node, kubernetes)


def restore_all_nodes(kubernetes: Kubernetes) -> None:
    """Remove Regrow's marks from every Node, because no function will do it."""
    for node in kubernetes.nodes():
        if has_marks(node):
            _remove_marks(node, kubernetes)


def has_marks(node: Node) -> bool:
    return node.has_regrow_marks or MARKS_ANNOTATION in node.annotations


def _remove_marks(node: Node, kubernetes: Kubernetes) -> None:
    """Remove Regrow's marks from the Node, with the same step that the functions use.

    A kubelet makes its marked pods Ready again by itself.
    """
    step = RemoveMarks(node.name, node.uid, "Regrow no longer acts here")
    restore(step, kubernetes)
    if MARKS_ANNOTATION in node.annotations:
        set_marks_annotation(step, None, kubernetes)


def _was_deregistered(machine: Instance, node: Node, group: Group) -> bool:
    """Return whether Regrow has deregistered a machine that stays in service.

    The sign is an annotation of a drain or a fence on its Node. The result is false while the
    group's process for registering machines is suspended.
    """
    member = group.member(machine.id)
    is_in_service = member is not None and member.in_service
    stays = is_in_service and machine.state is InstanceState.RUNNING
    return stays and node.may_be_deregistered and REGISTER_PROCESS not in group.suspended_processes


def machine_of(node: Node, instances: Iterable[Instance]) -> Instance | None:
    """Return the machine that the Node belongs to, or None if it is not among the instances.

    The address comes first, because a new machine may have taken over the Node of a dead machine.
    """
    named = None
    for instance in instances:
        # A terminated instance has no address.
        if shares_address(instance, node):
            return instance
        if instance.id == node.instance or serves_at_secondary(instance, node):
            named = instance
    return named
