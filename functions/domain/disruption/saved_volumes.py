"""The EBS snapshots of a worker that is terminated with the only copy of a local volume. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, named, sentence
from functions.domain.alerts.messages import AlertAttributes, AlertKind, AlertMessage
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import CLUSTER_TAG, InstanceId

CLAIMS_TAG = "regrow:claims"
INSTANCE_TAG = "regrow:instance"
KEPT_FOR = timedelta(days=7)
WARNED_BEFORE = timedelta(days=1)
RETRIED_FOR = timedelta(minutes=2)
# Root on a machine can make one drain follow another. That must not cause a snapshot each time.
FRESH_FOR = timedelta(minutes=10)
_RUNBOOK = "To get the data back: regrow runbook local-volumes"


@dataclass(frozen=True)
class Disk:
    """An EBS volume that is attached to an instance."""

    id: str
    device: str
    is_deleted_with_instance: bool


@dataclass(frozen=True)
class DiskSnapshot:
    id: str
    disk: str
    started_at: datetime
    has_failed: bool = False


@dataclass(frozen=True)
class SavedVolumes:
    """The record of the attempt to save one worker's disks.

    - `claims`: those of its local volumes. Empty if PersistentVolumes could not be read.
    - `is_finished`: Regrow has started the `snapshots`, or has given up because of the `error`.
    - `has_instance_store`: None if EC2 did not say.
    - `warned_at`: when Regrow has announced that it deletes the snapshots.
    """

    instance: InstanceId
    group: str
    started_at: datetime
    claims: tuple[str, ...] = ()
    is_finished: bool = False
    snapshots: tuple[str, ...] = ()
    error: str = ""
    has_instance_store: bool | None = None
    warned_at: datetime | None = None

    @property
    def warning_due_at(self) -> datetime:
        return self.started_at + KEPT_FOR - WARNED_BEFORE

    def is_expired(self, now: datetime) -> bool:
        """Return whether the snapshots may be deleted. A late warning postpones that."""
        return self.warned_at is not None and now >= self.warned_at + WARNED_BEFORE


def record_of_drain(
    records: Iterable[SavedVolumes], since: datetime, now: datetime
) -> SavedVolumes | None:
    """Return the record of the drain that began at `since`."""
    current = (one for one in records if one.started_at >= min(since, now - FRESH_FOR))
    return max(current, key=lambda one: one.started_at, default=None)


def loss_alert(saved: SavedVolumes) -> AlertMessage:
    """Return the alert that a worker is terminated with local volumes, and what is saved."""
    machine = saved.instance
    lines = [f"{machine} is terminated, and has the only copy of the local volumes of:"]
    lines.append(named(saved.claims))
    if not saved.claims:
        lines = [
            f"{machine} is terminated. It may have the only copy of a local volume, because "
            "Regrow could not read PersistentVolumes."
        ]
    if saved.snapshots:
        lines.append(
            f"Regrow has started snapshots of its EBS volumes: {', '.join(saved.snapshots)}. It "
            f"deletes them after {saved.started_at + KEPT_FOR:%F %H:%M} UTC. {_RUNBOOK}"
        )
    elif saved.error:
        error = sentence(printable(saved.error))
        lines.append(f"Regrow could not take snapshots: {error}Restore the data from a backup.")
    else:
        lines.append("None of its EBS volumes is deleted with it, so Regrow takes no snapshot.")
    if saved.has_instance_store:
        lines.append("Its instance store may hold the data, and cannot be saved.")
    elif saved.has_instance_store is None:
        lines.append("If it has an instance store, that may hold the data, and cannot be saved.")
    kind = AlertKind.FAILED if saved.error else AlertKind.WARNING
    return AlertMessage(
        f"local-volume-lost#{machine}#{saved.started_at:%F}#{','.join(saved.snapshots[:1])}",
        f"{machine} is terminated with local volumes",
        "\n".join(lines),
        KEPT_FOR,
        AlertAttributes(kind, machine, saved.group),
    )


def failure_alert(saved: SavedVolumes, snapshot: str) -> AlertMessage:
    text = (
        f"EBS reports that the snapshot {snapshot} of {saved.instance} has failed, so it has no "
        f"data.{_of_claims(saved)}\nRestore the data from a backup."
    )
    about = AlertAttributes(AlertKind.FAILED, saved.instance, saved.group)
    subject = f"A snapshot of {saved.instance} has failed"
    return AlertMessage(f"local-volume-lost#{snapshot}", subject, text, KEPT_FOR, about)


def expiry_alert(saved: SavedVolumes, snapshots: Iterable[str]) -> AlertMessage:
    ids = sorted(snapshots)
    keep = command_line(
        "aws", "ec2", "delete-tags", "--resources", *ids, "--tags", f"Key={CLUSTER_TAG}"
    )
    text = (
        f"In one day, Regrow deletes the snapshots {', '.join(ids)} of the terminated worker "
        f"{saved.instance}.{_of_claims(saved)}\n{_RUNBOOK}\nTo keep the snapshots, run: {keep}"
    )
    about = AlertAttributes(AlertKind.WARNING, saved.instance, saved.group)
    subject = f"The snapshots of {saved.instance} are deleted in one day"
    return AlertMessage(f"volume-snapshots-expire#{ids[0]}", subject, text, DAY, about)


def _of_claims(saved: SavedVolumes) -> str:
    return f" It had the local volumes of:\n{named(saved.claims)}" if saved.claims else ""
