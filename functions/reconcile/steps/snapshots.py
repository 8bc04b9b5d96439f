"""Start the snapshots of a worker's disks before it is terminated, and alert about its data."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.disruption.gate import UNREAD_FOR
from functions.domain.disruption.saved_volumes import (
    CLAIMS_TAG,
    INSTANCE_TAG,
    RETRIED_FOR,
    SavedVolumes,
    loss_alert,
    record_of_drain,
)
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import CLUSTER_TAG
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import SaveLocalVolumes
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import Failed, MustWait, Unchanged

_RETRY_AFTER = timedelta(seconds=3)
# The table keeps the beginning of a longer list. An item may have 400 kB.
_MOST_CLAIMS = 500


def save(
    step: SaveLocalVolumes, cluster: str, ports: Ports, *, at: datetime
) -> MustWait | Unchanged | None:
    """Start the snapshots once for each drain. No failure holds the machine beyond RETRIED_FOR."""
    machine = step.instance.id
    stored = read_or_unknown(lambda: ports.store.saved_volumes(machine))
    saved = None if isinstance(stored, Unknown) else record_of_drain(stored, step.since, at)
    if saved and saved.is_finished:
        # The pass that has stored the result may have crashed before its alert.
        notify(ports, loss_alert(saved), now=at)
        return Unchanged()
    is_stored = saved is not None
    if saved is None:
        saved = SavedVolumes(machine, step.group, at)
        is_stored = _store(saved, ports)
    saved = replace(saved, claims=step.claims[:_MOST_CLAIMS])
    # Without the record, only the end of a Spot instance limits the retries.
    retried_until = saved.started_at + RETRIED_FOR if is_stored or step.until else at
    retried_until = min(retried_until, step.until or retried_until)
    if not step.claims and at < saved.started_at + UNREAD_FOR < retried_until - UNREAD_FOR:
        return _retry(step, step.reason)
    failed = None
    try:
        saved = replace(saved, snapshots=_start(step, cluster, ports))
    except (RetryableError, ConfigurationError) as error:
        if isinstance(error, RetryableError) and at + _RETRY_AFTER < retried_until:
            return _retry(step, str(error))
        saved, failed = replace(saved, error=str(error)), Failed.of(error)
    found = read_or_unknown(lambda: ports.ec2.has_instance_store(step.instance.instance_type))
    has_instance_store = None if isinstance(found, Unknown) else found
    saved = replace(saved, is_finished=True, has_instance_store=has_instance_store)
    is_stored = _store(saved, ports)
    notify(ports, loss_alert(saved), now=at)
    if saved.snapshots and not is_stored and at + _RETRY_AFTER < retried_until:
        return _retry(step, "the table has not stored the ids of its snapshots")
    return failed


def _start(step: SaveLocalVolumes, cluster: str, ports: Ports) -> tuple[str, ...]:
    """Return the ids of the snapshots. Look first, because CreateSnapshots is not idempotent."""
    disks = ports.ec2.disks(step.instance.id)
    deleted = {disk.id for disk in disks if disk.is_deleted_with_instance}
    if not deleted:
        return ()
    tags = {CLUSTER_TAG: cluster, INSTANCE_TAG: step.instance.id}
    found = ports.ec2.disk_snapshots(tags)
    started = [one for one in found if one.started_at >= step.since and not one.has_failed]
    if deleted <= {one.disk for one in started}:
        return tuple(one.id for one in started if one.disk in deleted)
    without = [disk for disk in disks if disk.id not in deleted]
    return ports.ec2.start_snapshots(
        step.instance, without, tags | {CLAIMS_TAG: " ".join(step.claims) or "unknown"}
    )


def _retry(step: SaveLocalVolumes, cause: str) -> MustWait | Failed:
    if step.is_awaited:
        return MustWait(f"its local volumes are not saved yet: {cause}", _RETRY_AFTER)
    return Failed(cause)


def _store(saved: SavedVolumes, ports: Ports) -> bool:
    """Return whether the table has the record. The snapshots do not wait for the table."""
    failure = read_or_unknown(lambda: ports.store.put_saved_volumes(saved))
    if failure:
        ports.log.info("record_failed", machine=saved.instance, reason=failure.reason)
    return failure is None
