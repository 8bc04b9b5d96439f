"""The defaults that an upgrade changes, and how to keep the old ones.

The remediator's stack has the output `DefaultsRevision`. A release that changes defaults raises it,
and gives each change a row here. A plan names the rows that are newer than the installed stack.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from functions import setting_defaults as rows
from regrow.aws import names
from regrow.aws.permission_checks import Need
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import API_SERVER, CONTROL_PLANES

REVISION_OUTPUT = "DefaultsRevision"
Settings = Mapping[str, str]


@dataclass(frozen=True)
class NewDefault:
    """`applies` gets the settings that the user has chosen. A chosen value keeps its meaning."""

    revision: int
    change: str
    to_keep: str = ""
    applies: Callable[[Settings], bool] = lambda _: True


def _takes_snapshots(settings: Settings) -> bool:
    return API_SERVER not in settings or CONTROL_PLANES in settings


NEW_DEFAULTS = (
    NewDefault(
        1,
        "If a PDB still blocks a pod shortly before a drain's deadline, Regrow deletes the pod, so "
        "that it gets its grace period.",
        f"regrow settings set {rows.DRAIN_OVERDUE.name} release",
        lambda settings: rows.DRAIN_OVERDUE.name not in settings,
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
    installed = int(previous.outputs.get(REVISION_OUTPUT, 0))
    lines = [
        f"- {one.change}" + (one.to_keep and f"\n  To keep the old behaviour: {one.to_keep}")
        for one in NEW_DEFAULTS
        if one.revision > installed and one.applies(chosen)
    ]
    return ["This upgrade changes these defaults:", *lines] if lines else []


def new_default_needs(previous: PreviousDeployment) -> Iterator[Need]:
    """Yield what an upgrade needs to give `remediate` its managed policy for snapshots."""
    role = previous.outputs.get("RemediateRoleArn")
    if not role or REVISION_OUTPUT in previous.outputs:
        return
    name = names.resource(previous.cluster, "local-volumes")
    policy = f"arn:$partition:iam::$account:policy/{name}"
    context = {"iam:PolicyARN": policy}
    if boundary := previous.parameters.get("PermissionsBoundary"):
        context["iam:PermissionsBoundary"] = boundary
    yield Need("iam:CreatePolicy", policy)
    yield Need("iam:AttachRolePolicy", role, context=context)
