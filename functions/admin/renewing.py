"""Answer the request `renew`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cache, partial
from typing import Any

from functions.admin.answers.renewals import GroupToRenew, MachineToRenew, RenewAnswer, SkippedGroup
from functions.admin.outdated import OutdatedMachines
from functions.admin.places_preview import without_place
from functions.admin.ports import AdminPorts
from functions.admin.renewal_report import is_kept, outdated_report, renewals_report
from functions.admin.shown import to_json_data
from functions.admin.terminating import needed_by_etcd
from functions.domain.disruption.outdated import Launches, Outdated, outdated_machines
from functions.domain.etcd.ending import Hold
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.printable import printable, quoted
from functions.domain.objects.resources import Group, InstanceId, Role
from functions.domain.policy.renewal import Renewal, Stage
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.errors import PermanentError, RefusedError
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.ports import Ports
from functions.renewal.requests import current_renewals, request_renewal, setup_problem
from functions.settings import Settings


def group_names(request: Mapping[str, Any]) -> Sequence[str]:
    """An empty list is refused, because a program may send it without meaning all groups."""
    if "groups" not in request:
        return ()
    names = request["groups"]
    if not isinstance(names, list) or not names or not all(isinstance(one, str) for one in names):
        raise PermanentError(
            f"'groups' is {quoted(names)}; it must be a list of names. For all groups, leave it out"
        )
    return names


def start_renewals(
    names: Sequence[str], admin: AdminPorts, settings: Settings, *, dry_run: bool, now: datetime
) -> RenewAnswer:
    """Ask to renew the named groups, or else all. It is no error if nothing is outdated.

    A group that cannot be renewed is listed in `skipped`. Raises RefusedError if that group was
    named, or if no other one is left.
    """
    ports = admin.ports
    every_group = ports.autoscaling.groups(settings.cluster)
    groups = _named(names, every_group, settings.cluster)
    instances = ports.ec2.instances(settings.cluster)
    renewals = current_renewals(ports.store, now=now)
    # Only a new request ends a failure, and the last drain may still run.
    unfinished = {one.group for one in renewals if one.is_open or one.stage is Stage.FAILED}
    chosen: list[GroupToRenew] = []
    skipped: list[SkippedGroup] = []
    cluster = cache(partial(read_cluster, ports, settings.cluster, now=now))
    for group in sorted(groups, key=lambda one: (one.role is not Role.CONTROL_PLANE, one.name)):
        launches = read_or_unknown(partial(ports.launch_templates.launches, group))
        found = outdated_machines(group, instances, launches, now)
        if not found and group.name not in unfinished:
            continue
        hooks = ports.autoscaling.own_hooks(group.name)
        problem = setup_problem(group, every_group, hooks, settings.policy) or _unread(
            group, launches
        )
        if problem is None:
            hold = Hold.of(group, hooks, settings.policy)
            needed = needed_by_etcd(found, group, every_group, hold, admin, settings)
            # The renewal waits for whatever ends by itself.
            problem = str(needed) if needed and needed.advice else None
        if problem:
            skipped.append({"group": group.name, "reason": problem})
        else:
            asked = [one for one, why in found.items() if dry_run and isinstance(why, Outdated)]
            lacks = without_place(asked, group, cluster(), ports, now=now) if asked else {}
            chosen.append(_group_report(group, found, lacks, renewals))
    if skipped and (names or not chosen):
        raise RefusedError("; ".join(one["reason"] for one in skipped))
    return {**_request(chosen, ports, stop=False, dry_run=dry_run, now=now), "skipped": skipped}


def stop_renewals(
    names: Sequence[str], admin: AdminPorts, settings: Settings, *, dry_run: bool, now: datetime
) -> RenewAnswer:
    """Ask to stop the renewals of the named groups, or else all. None may be open.

    The answer also has those that have ended and are cleaning up, so that a caller can wait.
    """
    ports = admin.ports
    renewals = current_renewals(ports.store, now=now)
    running = [one.group for one in renewals if one.is_open or one.attempt]
    if others := [name for name in names if name not in running]:
        # A misspelt name must not look like a renewal that has stopped.
        _named(others, ports.autoscaling.groups(settings.cluster), settings.cluster)
    chosen: list[GroupToRenew] = [{"group": one} for one in running if not names or one in names]
    return _request(chosen, ports, stop=True, dry_run=dry_run, now=now)


def _request(
    groups: list[GroupToRenew], ports: Ports, *, stop: bool, dry_run: bool, now: datetime
) -> RenewAnswer:
    names = [one["group"] for one in groups]
    if names and not dry_run:
        request_renewal(names, ports, stop=stop, now=now)
    renewals = [one for one in current_renewals(ports.store, now=now) if one.group in names]
    answer: RenewAnswer = {
        "stop": stop,
        "renewals": renewals_report(renewals) or [],
        "groups": groups,
    }
    return {"would": "renew", **answer} if dry_run else {"did": "renew", **answer}


def _named(names: Sequence[str], groups: Sequence[Group], cluster: str) -> list[Group]:
    known = [group.name for group in groups]
    for name in names:
        if name not in known:
            listed = printable(", ".join(known)) or "none"
            raise PermanentError(f"{cluster} has no group {quoted(name)}. It has: {listed}.")
    return [group for group in groups if not names or group.name in names]


def _unread(group: Group, launches: Launches | Unknown) -> str | None:
    unknown = launches if isinstance(launches, Unknown) else launches.unknown
    name = printable(group.name)
    return f"Regrow cannot read what {name} would launch: {unknown.reason}" if unknown else None


def _group_report(
    group: Group,
    found: OutdatedMachines,
    lacks: Mapping[InstanceId, str],
    renewals: Sequence[Renewal],
) -> GroupToRenew:
    machines: list[MachineToRenew] = [
        {
            "machine": member.id,
            "protected": is_kept(group, member, renewals),
            **outdated_report(found[member.id]),
            "without_place": lacks.get(member.id),
        }
        for member in group.members
        if isinstance(found.get(member.id), Outdated)
    ]
    return {
        "group": group.name,
        "role": to_json_data(group.role),
        "size": group.desired_machines,
        "percent": read_renewal_tags(group.tags).percent if group.role is Role.WORKER else None,
        "machines": machines,
    }
