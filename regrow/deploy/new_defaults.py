"""The defaults that an upgrade changes, and how to keep the old ones.

The remediator's stack has the output `DefaultsRevision`. A release that changes defaults raises it,
and gives each change a row here. A plan names the rows that are newer than the installation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from functions import setting_defaults as rows
from regrow.aws import names
from regrow.aws.permission_checks import Need
from regrow.aws.stack import standing
from regrow.basics.progress import Say
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import API_SERVER, AUTHORITIES_KEY, CONTROL_PLANES

REVISION_OUTPUT = "DefaultsRevision"
Settings = Mapping[str, str]
_OF_OWN_CONTROL_PLANES = {
    rows.RESTORE.name: "ask",
    rows.REHEARSE.name: "no",
    rows.FREQUENT_SNAPSHOT.name: "none",
    rows.SAVE_JOURNALS.name: "no",
}


@dataclass(frozen=True)
class NewDefault:
    """`applies` gets the settings that the user has chosen. A chosen value keeps its meaning."""

    revision: int
    change: str
    to_keep: str = ""
    applies: Callable[[Settings], bool] = lambda _: True


def _takes_snapshots(settings: Settings) -> bool:
    return API_SERVER not in settings or CONTROL_PLANES in settings


def _is_created(settings: Settings) -> bool:
    return API_SERVER not in settings


def _heals_control_planes(settings: Settings) -> bool:
    return _is_created(settings) or settings.get(CONTROL_PLANES) == "heal"


def _of_setting(
    row: rows.Setting[Any],
    old: str,
    change: str,
    where: Callable[[Settings], bool] = lambda _: True,
) -> NewDefault:
    return NewDefault(
        1,
        change,
        f"regrow settings set {row.name} {old}",
        lambda settings: row.name not in settings and where(settings),
    )


NEW_DEFAULTS = (
    _of_setting(
        rows.MARK_PODS,
        "no",
        "Regrow probes the workers of healed groups every 5 s, and marks the pods of a silent host "
        "as not Ready. That costs about 3 USD a month, and needs the role of mark-pods.yaml. "
        "While a security group blocks the probes, `regrow status` exits with status 1.",
        lambda settings: settings.get(rows.MOVE_PODS.name) != "no",
    ),
    _of_setting(
        rows.RENEW_DRAIN_FIRST,
        "no",
        "A renewal cordons and drains a worker even if a PDB on it allows no eviction yet. It "
        "still respects the PDB, but an operator may fail its database over at the cordon.",
    ),
    _of_setting(
        rows.FAST_REPLACE,
        "no",
        "Where repair is on, Regrow replaces a worker at once, and without a shutdown, if it "
        "answers nothing and fails EC2's status checks. It no longer gets two minutes to recover, "
        "so cordon a Node before you reboot it.",
    ),
    _of_setting(
        rows.REPAIR_FLAPPING,
        "no",
        "Where repair is on, Regrow also repairs a worker that fails briefly four times in a row. "
        "That costs a drain.",
    ),
    NewDefault(
        1,
        "Where repair is on, Regrow drains and reboots a worker that is Ready but starts no pods, "
        "and replaces it if that does not help. A group's own rule for NoPodSandbox stays.",
        "regrow settings set regrow:condition:NoPodSandbox none --group GROUP",
    ),
    _of_setting(
        rows.RENEW_CERTIFICATES,
        "no",
        "After the next `regrow protect`, Regrow renews kubeadm's certificates before they expire, "
        "unless a CA is external. That restarts one control plane at a time. With fewer than "
        "three, it briefly interrupts the API, and waits for the last 30 days.",
        lambda settings: settings.get(CONTROL_PLANES) == "heal",
    ),
    _of_setting(
        rows.REHEARSE,
        "no",
        "One control plane rehearses a restore each day. For some minutes, that needs memory and "
        "disk for a second etcd.",
        lambda settings: _heals_control_planes(settings) and AUTHORITIES_KEY in settings,
    ),
    _of_setting(
        rows.RESTORE,
        "ask",
        "If etcd loses its quorum, Regrow starts stopped control planes, or restores from one that "
        "has survived. Writes that only the lost ones had are gone then. It also replaces a "
        "control plane that stays broken.",
        _is_created,
    ),
    _of_setting(
        rows.RESTORE_WAIT,
        "120",
        "If EC2 has terminated most control planes and the data is fresh, an automatic restore "
        "begins after 10 s. That leaves you no time to stop it.",
        lambda settings: _is_created(settings) and settings.get(rows.RESTORE.name) != "ask",
    ),
    _of_setting(
        rows.FREQUENT_SNAPSHOT,
        "none",
        "The control planes take a snapshot of etcd each minute. That costs about 3 USD a month "
        "for a database of 50 MB, and 10 USD for 500 MB.",
        _is_created,
    ),
    _of_setting(
        rows.SAVE_JOURNALS,
        "no",
        "Before a repair, a machine saves the end of its journals in the cluster's bucket. That "
        "delays the repair by up to 4 s.",
        _is_created,
    ),
    _of_setting(
        rows.DRAIN_OVERDUE,
        "release",
        "If a PDB still blocks a pod shortly before a drain's deadline, Regrow deletes the pod, so "
        "that it gets its grace period.",
    ),
    NewDefault(
        1,
        "Regrow reboots a worker with the only copy of a local volume, and never replaces it. "
        "While it cannot read PersistentVolumes, it terminates no running worker.",
    ),
    NewDefault(
        1,
        "If Auto Scaling or Spot takes such a worker, Regrow takes snapshots of its EBS volumes, "
        "and deletes them after seven days. AWS charges for them. Only if a group's local volumes "
        "are replicated, you can give them up: regrow settings set regrow:local-volumes "
        "disposable --group GROUP",
    ),
    NewDefault(
        1,
        "Regrow evicts a serving pod only if another Node has room for it, unless its machine is "
        "rebooted or lost. Without room, a renewal fails, and a faulty worker is not replaced.",
    ),
    NewDefault(1, "A cluster without a Ready worker pages after five minutes."),
    NewDefault(
        1,
        "If a drain or a lost machine leaves a workload without a Ready pod, `regrow status` exits "
        "with status 1, and after five minutes you are paged.",
    ),
    NewDefault(1, "A pod without a controller or with an emptyDir on disk stays for a reboot."),
    NewDefault(1, "A withdrawn worker that is not empty after an hour enlarges its group."),
    NewDefault(1, "Regrow never chooses to terminate the machine that has the API's address."),
    NewDefault(1, "A mark on probes alone needs a Ready sibling with all labels of its pod."),
    NewDefault(
        1,
        "`regrow status` exits with status 1 if Regrow cannot see volumes, no snapshot can be "
        "restored, or others can read its credentials.",
    ),
    NewDefault(
        1,
        "Only the person or machine in its tags can read a snapshot or a journal, so "
        "ReadOnlyAccess cannot. Regrow's commands set that tag for you.",
        "name the roles of your copy jobs with --snapshot-readers ARN,... or with "
        "snapshot_readers in the cluster file",
        _takes_snapshots,
    ),
)


def new_default_notes(previous: PreviousDeployment, chosen: Settings) -> list[str]:
    """Return the lines for the plan of an upgrade. A new installation gets none."""
    if not previous.functions:
        return []
    installed = 0 if previous.has_old_functions else int(previous.outputs.get(REVISION_OUTPUT, 0))
    lines = [
        f"- {one.change}" + (one.to_keep and f"\n  To keep the old behaviour: {one.to_keep}")
        for one in NEW_DEFAULTS
        if one.revision > installed and one.applies(chosen)
    ]
    if not lines:
        return []
    elsewhere = "After `regrow install --write`, set these values in your own code instead."
    if _is_created(chosen):
        elsewhere = "If the cluster has a file, write these values there instead."
    when = "Run these commands after the upgrade, because an older version may refuse a value."
    return ["This upgrade changes these defaults:", *lines, f"{when} {elsewhere}"]


def for_own_control_planes(chosen: Settings, warn: Say) -> dict[str, str]:
    """Return the settings for control planes that join through Regrow, but are the user's own.

    The functions cannot tell them from created ones, so they would get the same defaults.
    """
    missing = {name: value for name, value in _OF_OWN_CONTROL_PLANES.items() if name not in chosen}
    if missing:
        values = ", ".join(f"{name}={value}" for name, value in missing.items())
        warn(f"Regrow sets {values}, because `regrow create` has not made these control planes.")
    return {**chosen, **missing}


def new_default_needs(
    previous: PreviousDeployment, chosen: Settings, *, shifts: bool = False
) -> Iterator[Need]:
    """Yield what an upgrade needs to create and attach the managed policies of new defaults."""
    role = previous.outputs.get("RemediateRoleArn")
    if not role or REVISION_OUTPUT in previous.outputs:
        return
    cluster, formation = previous.cluster, previous.session.client("cloudformation")
    roles_by_policy = {names.resource(cluster, "local-volumes"): [role]}
    if shifts:
        roles_by_policy[names.stack(cluster, "zones")] = [role]
    saves_by_default = _is_created(chosen) and rows.SAVE_JOURNALS.name not in chosen
    if saves_by_default and standing(names.stack(cluster, "cluster"), formation):
        path = role.rpartition("/")[0]
        roles_by_policy[names.resource(cluster, "journals")] = [
            f"{path}/{names.resource(cluster, one)}" for one in ("worker", "control-plane")
        ]
    for name, roles in roles_by_policy.items():
        policy = f"arn:$partition:iam::$account:policy/{name}"
        context = {"iam:PolicyARN": policy}
        if boundary := previous.parameters.get("PermissionsBoundary"):
            context["iam:PermissionsBoundary"] = boundary
        yield Need("iam:CreatePolicy", policy)
        yield from (Need("iam:AttachRolePolicy", one, context=context) for one in roles)
