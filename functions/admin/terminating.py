"""Terminate a machine because the operator asks for it.

A drill terminates it without a shutdown. A replacement drains it first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import datetime

from functions.admin.answers.actions import ActionAnswer
from functions.admin.ports import AdminPorts
from functions.control_planes.observe_etcd import probe_without_kubernetes
from functions.domain.alerts.alert_texts import sentence
from functions.domain.disruption.gate import Disruption, Purpose, Question
from functions.domain.disruption.volumes import are_disposable, holders
from functions.domain.etcd.ending import Hold, Needed
from functions.domain.incidents.causes import IncidentCause
from functions.domain.machine.assess import missing_readiness
from functions.domain.machine.facts import ManagedGroups, Unknown, read_or_unknown
from functions.domain.machine.restrictions import NEEDED_TO_REPLACE, Restrictions
from functions.domain.objects.history import Entry
from functions.domain.objects.resources import Group, InstanceId, Role
from functions.domain.policy.policy import Mode
from functions.errors import ConfigurationError, RefusedError, RetryableError
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.observe import read_facts, readiness
from functions.reconcile.observe_workloads import read_gate
from functions.settings import Settings

_CONSEQUENCES = {
    Question.API_ADDRESS: " Whatever uses that address loses the API for good.",
    Question.PLACEMENT: " Such a pod is Pending afterwards, unless the successor has room for it.",
    Question.DATA: (
        " That data is lost with it. Only `regrow replace` first takes snapshots of a worker's EBS "
        "volumes."
    ),
    Question.ZONE: " These pods wait for a worker there, and Auto Scaling may launch it elsewhere.",
}


def start_drill(
    machine: InstanceId | None,
    admin: AdminPorts,
    settings: Settings,
    *,
    dry_run: bool,
    now: datetime,
) -> ActionAnswer:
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
    spared = () if machine else _with_local_volumes(worker_groups, admin, settings, now)
    worker, group = _choose_worker(machine, worker_groups, settings.policy.mode, spared)
    # The operator may suspend launches on purpose, to drill a loss that lasts.
    _refuse_if_restricted(worker, group, (), admin, settings, now)
    answer: ActionAnswer = {
        "group": group.name,
        "machine": worker,
        "how": "terminated with no shutdown of its operating system",
    }
    if dry_run:
        return {"would": "drill", **answer, **_risk(worker, group, admin, settings, now)}
    admin.power_switch.terminate_without_shutdown(worker)
    _note_command(worker, IncidentCause.DRILL, admin, now)
    return {"did": "drill", **answer}


def replace_machine(
    machine: InstanceId, admin: AdminPorts, settings: Settings, *, dry_run: bool, now: datetime
) -> ActionAnswer:
    """Ask the machine's group to terminate it and to launch another one.

    The group's lifecycle hook holds the machine until Regrow has drained it.

    Raises RefusedError unless the machine is in service in a group that Regrow heals. A pause
    refuses it too, and so do a suspended process and a control plane that etcd cannot spare.
    """
    groups = admin.ports.autoscaling.groups(settings.cluster)
    membership = ManagedGroups(groups, ec2_knows_others=True).find_member(machine)
    if membership is None:
        raise RefusedError(f"{machine} is in no group of this cluster, so nothing would replace it")
    group, member = membership
    if not member.in_service:
        raise RefusedError(f"{machine} is {member.lifecycle_state} in {group.name}, not InService")
    _refuse_if_restricted(machine, group, NEEDED_TO_REPLACE, admin, settings, now)
    hold = Hold.of(group, admin.ports.autoscaling.own_hooks(group.name), settings.policy)
    if needed := needed_by_etcd([machine], group, groups, hold, admin, settings):
        raise RefusedError(str(needed))
    answer: ActionAnswer = {
        "group": group.name,
        "machine": machine,
        "how": "drained, then terminated",
    }
    if hold is Hold.NOT_AT_ALL:
        answer["how"] = "terminated without a drain"
        answer["warning"] = f"{group.name} lacks Regrow's terminate hook"
    if dry_run:
        return {"would": "replace", **answer, **_risk(machine, group, admin, settings, now)}
    if not admin.ports.autoscaling.terminate_for_replacement(machine, group.name):
        raise RefusedError(f"{machine} is no longer InService in {group.name}")
    _note_command(machine, IncidentCause.REPLACE_COMMAND, admin, now)
    return {"did": "replace", **answer}


def _note_command(
    machine: InstanceId, command: IncidentCause, admin: AdminPorts, now: datetime
) -> None:
    """Write the command into the history, because AWS does not show who has asked.

    `now` is before the termination, so the entry comes before those of the passes.
    """
    entry: Entry = {"asked_by": command.value}
    if failure := read_or_unknown(lambda: admin.table.write_history(machine, now, entry)):
        admin.ports.log.info("record_failed", machine=machine, reason=failure.reason)


def _risk(
    machine: InstanceId, group: Group, admin: AdminPorts, settings: Settings, now: datetime
) -> ActionAnswer:
    """Return what the gate says about the termination. The operator decides about it."""
    try:
        cluster = read_cluster(admin.ports, settings.cluster, now=now)
        asked = Disruption(Purpose.COMMAND, machine, cluster.nodes.get(machine), group, now)
        restrictions = Restrictions(settings.cluster, settings.policy, cluster.groups, (), now)
        gate = read_gate([asked], restrictions, cluster, admin.ports)
    except (RetryableError, ConfigurationError) as error:
        return {"risks": [f"Regrow cannot tell where its pods would go: {error}."]}
    denials = gate.objections(asked)
    notes = [f"Note that {one.reason}.{_CONSEQUENCES.get(one.question, '')}" for one in denials]
    if isinstance(gate.workloads, Unknown):
        notes.append(f"Regrow cannot tell where its pods would go: {gate.workloads.reason}.")
    return {"risks": notes} if notes else {}


def needed_by_etcd(
    machines: Iterable[InstanceId],
    group: Group,
    groups: Iterable[Group],
    hold: Hold,
    admin: AdminPorts,
    settings: Settings,
) -> Needed | None:
    """Return why one of these machines of the group must not end now."""
    if group.role is not Role.CONTROL_PLANE or hold is Hold.RETAINED:
        return None
    voters = probe_without_kubernetes(groups, admin.ports, settings).voters
    return next(filter(None, (voters.ending_blocker(one, hold) for one in machines)), None)


def _refuse_if_restricted(
    machine: InstanceId,
    group: Group,
    needs: Iterable[str],
    admin: AdminPorts,
    settings: Settings,
    now: datetime,
) -> None:
    """Also refuse if a fact about the machine cannot be read, because that may hide a pause."""
    facts = read_facts(machine, settings.cluster, admin.ports, now=now)
    if facts.unknowns:
        raise RefusedError(f"some facts about {machine} could not be read: {facts.unknowns[0]}")
    restrictions = Restrictions.of_machine(facts, settings.policy)
    if restriction := restrictions.on(group, machine, needs=needs):
        advice = sentence(f"This changes when {restriction.continues_when}").rstrip()
        raise RefusedError(f"{restriction.reason}. {advice}")


def _with_local_volumes(
    groups: list[Group], admin: AdminPorts, settings: Settings, now: datetime
) -> set[InstanceId]:
    """Return the workers whose termination could lose data."""
    volumes = read_or_unknown(admin.ports.kubernetes.volumes)
    if isinstance(volumes, Unknown):
        raise RefusedError(f"name a worker, because any may have local volumes: {volumes.reason}")
    if not any(volume.is_tied_to_nodes for volume in volumes):
        return set()
    cluster = read_cluster(admin.ports, settings.cluster, now=now)
    names = set().union(*set(holders(volumes, cluster.nodes.values()).values()))
    kept = (one.id for group in groups if not are_disposable(group) for one in group.members)
    return {one for one in kept if one not in cluster.nodes or cluster.nodes[one].name in names}


def _choose_worker(
    machine: InstanceId | None, groups: list[Group], mode: Mode, spared: Collection[InstanceId]
) -> tuple[InstanceId, Group]:
    """Return the chosen worker, or the first one by id that Regrow heals and that is not spared.

    Another worker must take over its pods. Raises RefusedError if fewer than two workers are in
    service, or if `machine` is not one of them.
    """
    in_service = {
        member.id: group for group in groups for member in group.members if member.in_service
    }
    if len(in_service) < 2:
        raise RefusedError("there is no second worker to take over the pods")
    healed = [worker for worker, group in in_service.items() if mode.acts_on(group)]
    chosen = machine or min(
        (one for one in healed or in_service if one not in spared), default=None
    )
    if chosen is None:
        raise RefusedError("each worker has a local volume; name one whose data may be lost")
    if chosen not in in_service:
        raise RefusedError(f"{chosen} is not a worker in service of this cluster")
    return chosen, in_service[chosen]
