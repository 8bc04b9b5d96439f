"""Terminate a machine because the operator asks for it.

A drill terminates it without a shutdown. A replacement drains it first.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from functions.admin.ports import AdminPorts
from functions.domain.alert_texts import sentence
from functions.domain.assess import missing_readiness
from functions.domain.facts import ManagedGroups
from functions.domain.pause_settings import pauses_of
from functions.domain.policy import Mode, Policy
from functions.domain.printable import command_line, printable
from functions.domain.resources import Group, InstanceId, Role
from functions.errors import RefusedError
from functions.reconcile.cluster_snapshot import has_terminate_hook
from functions.reconcile.guards import suspended_blocker
from functions.reconcile.observe import read_facts, readiness
from functions.settings import Settings


def start_drill(
    machine: InstanceId | None,
    admin: AdminPorts,
    settings: Settings,
    *,
    dry_run: bool,
    now: datetime,
) -> dict[str, Any]:
    """Terminate one worker without a shutdown, and return which one.

    Refuse this if the cluster is not complete or a case is open. A drill must not add a second
    problem.

    Without a `machine`, Regrow chooses the worker. A dry run makes all the checks and terminates
    nothing. Its answer has the key `would` instead of `did`.
    """
    groups = admin.ports.autoscaling.groups(settings.cluster)
    if cases := admin.table.cases():
        machines = ", ".join(case.instance for case in cases)
        raise RefusedError(f"Regrow has an open case for {machines}")
    # The pods move to these Nodes.
    nodes = admin.ports.kubernetes.nodes()
    schedulable = [node for node in nodes if not node.unschedulable]
    nodes_ready = readiness(schedulable, admin.table.records())
    for group in groups:
        if missing := missing_readiness(group, nodes_ready):
            raise RefusedError(f"the cluster is not complete: {missing}")
    worker_groups = [group for group in groups if group.role is Role.WORKER]
    if not worker_groups:
        raise RefusedError(f"cluster {settings.cluster} has no group that is tagged as its workers")
    worker, group = _choose_worker(machine, worker_groups, settings.policy.mode)
    _refuse_if_observed(group, groups, settings.policy)
    _refuse_if_paused(worker, group, admin, settings, now)
    answer = {
        "group": group.name,
        "machine": worker,
        "how": "terminated with no shutdown of its operating system",
    }
    if dry_run:
        return {"would": "drill", **answer}
    admin.power_switch.terminate_without_shutdown(worker)
    return {"did": "drill", **answer}


def replace_machine(
    machine: InstanceId, admin: AdminPorts, settings: Settings, *, dry_run: bool, now: datetime
) -> dict[str, Any]:
    """Ask the machine's group to terminate it and to launch another one.

    The group's lifecycle hook holds the machine until Regrow has drained it.

    Raises RefusedError unless the machine is in service in a group that Regrow heals. A pause
    refuses it too, and so does a suspended process that the replacement needs.
    """
    groups = admin.ports.autoscaling.groups(settings.cluster)
    membership = ManagedGroups(groups, ec2_knows_others=True).find_member(machine)
    if membership is None:
        raise RefusedError(f"{machine} is in no group of this cluster, so nothing would replace it")
    group, member = membership
    if not member.in_service:
        raise RefusedError(f"{machine} is {member.lifecycle_state} in {group.name}, not InService")
    _refuse_if_observed(group, groups, settings.policy)
    if blocker := suspended_blocker(group):
        continues = sentence(f"It continues when {blocker.continues_when}").rstrip()
        raise RefusedError(f"{blocker.reason}. {continues}")
    _refuse_if_paused(machine, group, admin, settings, now)
    answer = {"group": group.name, "machine": machine, "how": "drained, then terminated"}
    if not has_terminate_hook(group, admin.ports):
        answer["how"] = "terminated without a drain"
        answer["warning"] = f"{group.name} lacks Regrow's terminate hook"
    if dry_run:
        return {"would": "replace", **answer}
    if not admin.ports.autoscaling.terminate_for_replacement(machine, group.name):
        raise RefusedError(f"{machine} is no longer InService in {group.name}")
    return {"did": "replace", **answer}


def _refuse_if_observed(group: Group, groups: Iterable[Group], policy: Policy) -> None:
    """Raise RefusedError if Regrow only observes the group.

    Regrow would then neither drain the machine nor clean up after it.
    """
    if not policy.heals(group, groups):
        heal = command_line("regrow", "heal", group.name)
        raise RefusedError(f"Regrow only observes {printable(group.name)}. Run first: {heal}")


def _refuse_if_paused(
    machine: InstanceId, group: Group, admin: AdminPorts, settings: Settings, now: datetime
) -> None:
    """Raise RefusedError if the cluster, the group or the machine is paused.

    Raise it also if a fact about the machine cannot be read, because that may hide a pause.
    """
    facts = read_facts(machine, settings.cluster, admin.ports, now=now)
    if facts.unknowns:
        raise RefusedError(f"some facts about {machine} could not be read: {facts.unknowns[0]}")
    for pause in pauses_of(facts):
        if pause.applies_to((settings.cluster, group.name, machine), now):
            raise RefusedError(str(pause))


def _choose_worker(
    machine: InstanceId | None, groups: list[Group], mode: Mode
) -> tuple[InstanceId, Group]:
    """Return the chosen worker, or the first one by id of the groups that Regrow heals.

    Another worker must take over its pods. Raises RefusedError if fewer than two workers are in
    service, or if `machine` is not one of them.
    """
    in_service = {
        member.id: group for group in groups for member in group.members if member.in_service
    }
    if len(in_service) < 2:
        raise RefusedError("there is no second worker to take over the pods")
    healed = [worker for worker, group in in_service.items() if mode.acts_on(group)]
    chosen = machine or min(healed or in_service)
    if chosen not in in_service:
        raise RefusedError(f"{chosen} is not a worker in service of this cluster")
    return chosen, in_service[chosen]
