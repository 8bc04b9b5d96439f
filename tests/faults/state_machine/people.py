"""What people do, with Regrow's commands and in AWS."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

from functions.admin.commands import handle
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.objects.resources import InstanceId
from functions.errors import RegrowError
from infra.node.etcd_data.restore_record import RESTORED, RESTORING
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.call_faults import ssm_falls_silent
from tests.faults.state_machine.cluster import Cluster, NoChoiceError
from tests.model.builders import CLUSTER
from tests.model.fakes import desk_of
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANES

WINDOW_TAG = "regrow:renew-window"
_PROCESSES = ("Launch", "Terminate", "HealthCheck", "ReplaceUnhealthy", "InstanceRefresh")


def command(cluster: Cluster, **request: object) -> dict[str, Any]:
    """Return the answer, which is empty after a refusal or a failure."""
    world = cluster.world
    try:
        return handle(request, desk_of(world), cluster.drive.settings, now=world.now)
    except (RegrowError, Crash) as error:
        cluster.choices.append(repr(error))
        return {}


def _group(cluster: Cluster) -> str:
    return cluster.pick([CONTROL_PLANES, CONTROL_PLANES, *cluster.world.groups])


def launch_new_version(cluster: Cluster, names: list[str]) -> None:
    version = replace(OLD, version=str(len(cluster.world.calls)))
    cluster.world.launches |= dict.fromkeys(names, Launches((Launch(version, IMAGE),)))


def renew(cluster: Cluster) -> None:
    names = list(cluster.world.groups) if cluster.flip("all groups") else [_group(cluster)]
    launch_new_version(cluster, names)
    if cluster.pick(["command", "command", "command", "window"], "by") == "command":
        command(cluster, do="renew")
    else:
        for name in names:
            cluster.tag(name, {WINDOW_TAG: "always"})


def stop_renewals(cluster: Cluster) -> None:
    command(cluster, do="renew", groups=[cluster.pick(cluster.world.renewals)], stop=True)


def replace_a_machine(cluster: Cluster) -> None:
    world = cluster.world
    one = cluster.pick(one.id for one in world.groups[_group(cluster)].members if one.in_service)
    cluster.worker_rules.is_commanded = True
    command(cluster, do="replace", machine=one)
    cluster.worker_rules.after_call()
    cluster.worker_rules.is_commanded = False
    # The fakes take this for a repair or a renewal. Their limits do not bind the operator.
    cluster.rules.excuse(f"{one} was replaced")
    cluster.rules.excuse(f"{one} was renewed")


def restore(cluster: Cluster, **at: str) -> str:
    """Agree to whatever the command shows. Return its advice if it refuses."""
    cluster.world.now += timedelta(seconds=1)
    shown = command(cluster, do="restore", dry_run=True, **at)
    if remedy := shown.get("remedy"):
        cluster.choices.append(f"{remedy['kind']} loses {remedy['loss']}")
        cluster.data_rules.operator_agrees(remedy)
        command(cluster, do="restore", accept=shown["accept"], **at)
    elif refused := shown.get("refused"):
        cluster.choices.append(refused["reason"])
        return refused["lifted_by"] or ""
    return ""


def restore_an_older_snapshot(cluster: Cluster) -> None:
    listed = command(cluster, do="snapshots").get("snapshots", ())
    restore(cluster, at=cluster.pick([one["at"] for one in listed]))


def stop_the_restore(cluster: Cluster) -> None:
    if not cluster.world.restore_request and not cluster.world.restore:
        raise NoChoiceError
    command(cluster, do="restore", stop=True)


def start_the_api_by_hand(cluster: Cluster) -> None:
    """Systems Manager falls silent while a survivor restores etcd, so the operator goes on."""
    world = cluster.world

    def survivors_in(phase: str) -> list[InstanceId]:
        disks = [(one, disk) for one, disk in world.disks.of.items() if cluster.runs(one)]
        return [
            one for one, its in disks if its.joined and its.record and its.record.phase == phase
        ]

    if not (world.restore and world.restore.is_open):
        raise NoChoiceError
    cluster.run(5 * MINUTE, until=lambda: survivors_in(RESTORING))
    ssm_falls_silent(cluster)
    cluster.tell("ssm falls silent")
    cluster.run(cluster.luck.choice([2, 20]) * MINUTE)
    world.disks.start_api_by_hand(world, cluster.pick(survivors_in(RESTORED)))


def pause(cluster: Cluster) -> None:
    of = cluster.pick([CLUSTER, CLUSTER, *cluster.world.groups, *cluster.members()[::3]])
    minutes = cluster.pick([1, 10, 60, 600], "minutes")
    command(cluster, do="pause", of=of, minutes=minutes, reason="a person works on it")


def pause_the_cluster(cluster: Cluster) -> None:
    minutes = cluster.pick([10, 30], "minutes")
    command(cluster, do="pause", of=CLUSTER, minutes=minutes, reason="a person works on it")


def resume(cluster: Cluster) -> None:
    command(cluster, do="resume", of=cluster.pick(cluster.world.pauses))


def start_a_refresh(cluster: Cluster) -> None:
    if cluster.auto_scaling.refresh:
        raise NoChoiceError
    cluster.auto_scaling.start_refresh(launches_first=cluster.flip("launches first"))


def cancel_the_refresh(cluster: Cluster) -> None:
    if not cluster.auto_scaling.refresh:
        raise NoChoiceError
    cluster.auto_scaling.end_refresh()


def change_the_mode(cluster: Cluster) -> None:
    modes = ["heal", "observe", "save"] if cluster.script else ["heal", "observe"]
    cluster.set_mode(cluster.pick(mode for mode in modes if mode != cluster.mode))


def suspend_a_process(cluster: Cluster) -> None:
    group = cluster.world.groups[_group(cluster)]
    process = cluster.pick(one for one in _PROCESSES if one not in group.suspended_processes)
    suspended = group.suspended_processes | {process}
    cluster.world.groups[group.name] = replace(group, suspended_processes=suspended)
    cluster.suspended.add((group.name, process))


def resume_processes(cluster: Cluster) -> None:
    """The owner's suspension of AZRebalance is for good."""
    groups = cluster.world.groups
    for name, process in [one for one in cluster.suspended if one[1] in _PROCESSES]:
        cluster.suspended.remove((name, process))
        suspended = groups[name].suspended_processes - {process}
        groups[name] = replace(groups[name], suspended_processes=suspended)


PAUSES = (pause, resume)
REPLACEMENTS = (
    renew, renew, stop_renewals, replace_a_machine, replace_a_machine, start_a_refresh,
    cancel_the_refresh,
)  # fmt: skip
RESTORES = (restore, restore, restore_an_older_snapshot, stop_the_restore, start_the_api_by_hand)
SWITCHES = (*PAUSES, change_the_mode, suspend_a_process, resume_processes)
