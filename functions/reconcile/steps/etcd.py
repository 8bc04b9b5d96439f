"""Change the members of etcd, or admit a machine to it.

There is only one such change at a time. Each one reads the members again right before.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts, restore_texts
from functions.domain.etcd import quorum
from functions.domain.etcd.lasting_snapshots import (
    LASTING_PREFIX,
    lasting_key,
    why_worse,
)
from functions.domain.etcd.members import RunningSnapshot, Snapshot, StoredSnapshot
from functions.domain.etcd.snapshots import (
    SNAPSHOT_ENDS_WITHIN,
    awaits_authorities,
    is_worth_recording,
    snapshot_key,
    with_saved_authorities,
)
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, PermanentError, RefusedError, RetryableError
from functions.reconcile.notify import forget_problem, notify, notify_if_lasting
from functions.reconcile.plan import (
    LATER,
    SOON,
    AdmitToEtcd,
    BlockedByEtcd,
    DeleteJoinCertificates,
    MoveEtcdLeader,
    RemoveEtcdMember,
    TakeSnapshot,
    UploadJoinCertificates,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import Failed, MustWait, Unchanged
from functions.settings import Settings

# The lock on etcd's membership lasts longer than any pass.
LEASE = timedelta(seconds=60)
_SNAPSHOT_AGAIN_AFTER = timedelta(minutes=1)
# KMS may need five minutes to honour the tag of a new key (KMS guide, tag-authorization.html).
# The role of the machines depends on that tag.
_AUTHORITIES_TRIED_FOR = timedelta(minutes=10)
_AUTHORITIES_AGAIN_AFTER = timedelta(minutes=3)
_UPLOAD_VALID_FOR = timedelta(minutes=1)
_CLUSTER_ID_KEPT = timedelta(days=36_500)


def remove_member(step: RemoveEtcdMember, ports: Ports, *, at: datetime) -> MustWait | None:
    """Let another control plane remove a member from etcd.

    That machine reads the members again. It refuses if the removal would cost the quorum.

    Return MustWait after such a refusal. Raises RefusedError while another change of etcd's members
    holds the lock.
    """
    with _membership_lock(f"remove {step.member.id}", ports, at):
        if refusal := ports.commands.remove_member(step.executor, step.member):
            reason = f"{step.executor} refuses to remove {step.member}: {refusal}"
            return MustWait(reason, LATER)
    return None


def move_leader(step: MoveEtcdLeader, ports: Ports) -> Unchanged | None:
    """Move the leadership of etcd. After a failure, the next step still runs."""
    try:
        ports.commands.move_leader(step.executor, step.new_leader)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("move_leader_failed", to=step.new_leader.name, reason=str(error))
        return Failed.of(error)
    return None


def admit(
    step: AdmitToEtcd, ports: Ports, *, at: datetime, join_deadline: timedelta
) -> MustWait | Unchanged | None:
    """Record that the machine may join etcd now.

    Return MustWait if etcd is not healthy, or if another machine joins first. A machine that is
    already a member passes the health check, because it only has to finish its join.
    """
    with _membership_lock(f"admit {step.instance}", ports, at):
        etcd = ports.commands.etcd(step.executor)
        is_member = any(member.name == step.instance for member in etcd.members)
        blocker = quorum.admission_blocker(etcd, wanted=step.voters_after_join)
        if blocker and not is_member:
            return MustWait(f"it waits until etcd is healthy: {blocker}", SOON)
        if step.already_admitted:
            return Unchanged()
        admission = Admission(step.instance, at + join_deadline, at)
        if not ports.store.admit_control_plane(admission, now=at):
            return MustWait("another control plane may join first", SOON)
    return None


def upload_certificates(
    step: UploadJoinCertificates, ports: Ports, *, at: datetime
) -> Unchanged | None:
    """Upload the certificates, unless they were uploaded within the last minute.

    `mint` may refuse a machine several times before it joins. Each attempt runs this step again.
    """
    flag = _upload_flag(step.instance)
    if ports.store.flag_set_at(flag, now=at):
        return Unchanged()
    ports.commands.upload_certificates(step.asked, for_instance=step.instance)
    ports.store.set_flag(flag, now=at, within=_UPLOAD_VALID_FOR)
    return None


def delete_certificates(step: DeleteJoinCertificates, ports: Ports) -> Unchanged | None:
    """Delete the certificates of a machine, and end its admission.

    If another machine is admitted by now, the certificates are for that machine and stay.
    """
    admission = ports.store.admission()
    if not isinstance(admission, Admission) or admission.instance != step.instance:
        return Unchanged()
    if step.asked is None:
        # No control plane can delete the certificates now, so the admission stays too.
        return Unchanged()
    try:
        ports.store.clear_flag(_upload_flag(step.instance))
        ports.commands.delete_certificates(step.asked, for_instance=step.instance)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("forget_certificates_failed", machine=step.instance, reason=str(error))
        ports.log.count("forget_certificates_failed")
        return Failed.of(error)
    ports.store.end_admission(step.instance)
    return None


def _upload_flag(machine: InstanceId) -> str:
    """Return the key of the flag which says that this machine's certificates were just uploaded."""
    return f"certificates#{machine}"


def take_snapshot(
    step: TakeSnapshot, ports: Ports, settings: Settings, *, at: datetime
) -> MustWait | Unchanged | None:
    """Start a snapshot, or check the one that is running.

    A pass does not wait until a large snapshot is stored. No snapshot begins while another one may
    still be running.

    Return None once the snapshot is stored. A failure never stops the plan. While the snapshot
    runs, the plan waits only if the step has `wait_for_result`.
    """
    try:
        if _snapshot_is_stored(step, ports, settings, at):
            return None
    except (RetryableError, ConfigurationError, PermanentError) as error:
        ports.log.info("snapshot_failed", asked=step.executor, reason=str(error))
        ports.log.count("snapshot_failed")
        if step.overdue:
            message = alert_texts.snapshot_failed(str(error), step.reason, settings.snapshot_bucket)
            notify(ports, message, now=at)
        return Failed.of(error)
    if step.wait_for_result:
        return MustWait("a snapshot of etcd is running", _SNAPSHOT_AGAIN_AFTER)
    return Unchanged()


def _snapshot_is_stored(step: TakeSnapshot, ports: Ports, settings: Settings, at: datetime) -> bool:
    """Start a snapshot, or check the one that is running. Return whether it is stored.

    Only the pass that starts a snapshot waits some seconds for it. A record that is older than
    SNAPSHOT_ENDS_WITHIN is ignored, and a new snapshot begins.
    """
    running = ports.store.snapshot_begun()
    if isinstance(running, RunningSnapshot) and at < running.at + SNAPSHOT_ENDS_WITHIN:
        if step.only_starts or not running.command:
            return False
        if not _finish_snapshot(step, running, ports, settings, at, wait=False):
            return False
        if running.key.startswith(LASTING_PREFIX) == bool(step.lasting_of):
            return True
    begun = _begin_snapshot(step, ports, settings, at)
    if begun is None or step.only_starts:
        return False
    return _finish_snapshot(step, begun, ports, settings, at, wait=True)


def _begin_snapshot(
    step: TakeSnapshot, ports: Ports, settings: Settings, at: datetime
) -> RunningSnapshot | None:
    """Record the snapshot before it begins, so that a crash cannot cause a second one.

    Return None if another pass is taking a snapshot.

    After a RetryableError, the record stays, because the command may have been sent all the same.
    """
    bucket, key = settings.snapshot_bucket, _next_key(step, ports, settings, at)
    snapshot = RunningSnapshot(step.executor, key, at)
    until = at + SNAPSHOT_ENDS_WITHIN
    if not ports.store.begin_snapshot(snapshot, now=at, until=until):
        return None
    try:
        # Another pass may have stored a lasting snapshot under this key in the meantime.
        if key != _next_key(step, ports, settings, at):
            ports.store.end_snapshot(snapshot)
            return None
        command = ports.commands.start_snapshot(step.executor, bucket=bucket, key=key)
    except ConfigurationError, PermanentError:
        ports.store.end_snapshot(snapshot)
        raise
    snapshot = replace(snapshot, command=command)
    ports.store.begin_snapshot(snapshot, now=at, until=until)
    return snapshot


def _next_key(step: TakeSnapshot, ports: Ports, settings: Settings, at: datetime) -> str:
    """Raises PermanentError if the regular snapshot shows that a lasting one would be refused."""
    if not step.lasting_of:
        return snapshot_key(step.executor, at, is_extra=step.is_extra)
    store, flag = ports.store, f"etcd-cluster#{step.lasting_of}"
    store.acquire_once(flag, now=at, within=_CLUSTER_ID_KEPT)
    lasting = store.lasting_snapshot()
    key = lasting_key(step.lasting_of, store.flag_set_at(flag, now=at) or at, lasting)
    newest, saves = store.stored_snapshot(), bool(settings.authorities_key)
    if newest and (reason := why_worse(newest, key, lasting, saves_authorities=saves)):
        raise PermanentError(reason)
    return key


def _finish_snapshot(
    step: TakeSnapshot,
    running: RunningSnapshot,
    ports: Ports,
    settings: Settings,
    at: datetime,
    *,
    wait: bool,
) -> bool:
    """Return whether the snapshot is stored, and record its result in the table.

    Raises PermanentError if the snapshot has failed, and no other control plane is left to try.
    """
    try:
        snapshot = ports.commands.snapshot(running, wait=wait)
    except PermanentError as error:
        ports.store.end_snapshot(running)
        left = step.candidates
        if running.instance in left:
            left = left[left.index(running.instance) + 1 :]
        if not left:
            raise
        ports.log.info("snapshot_failed", asked=running.instance, reason=str(error), then=left[0])
        _begin_snapshot(replace(step, executor=left[0]), ports, settings, at)
        return False
    if snapshot is None:
        return False
    last = ports.store.stored_snapshot()
    snapshot = with_saved_authorities(snapshot, last)
    if not is_worth_recording(snapshot, last):
        ports.store.end_snapshot(running)
        raise PermanentError(f"a new machine could not restore {snapshot.key}")
    if running.key.startswith(LASTING_PREFIX):
        _record_lasting(snapshot, running, ports, settings)
        return True
    ports.store.save_snapshot(snapshot, at=running.at)
    ports.store.end_snapshot(running)
    if settings.authorities_key:
        _back_up_authorities(snapshot, running, ports, settings, at)
    return True


def _record_lasting(
    snapshot: Snapshot, running: RunningSnapshot, ports: Ports, settings: Settings
) -> None:
    lasting, saves = ports.store.lasting_snapshot(), bool(settings.authorities_key)
    if reason := why_worse(snapshot, running.key, lasting, saves_authorities=saves):
        ports.store.end_snapshot(running)
        raise PermanentError(reason)
    ports.store.save_lasting_snapshot(snapshot, at=running.at)
    ports.store.end_snapshot(running)


def _back_up_authorities(
    snapshot: Snapshot, running: RunningSnapshot, ports: Ports, settings: Settings, at: datetime
) -> None:
    """This runs with each snapshot, so that a deleted parameter is stored again."""
    machine = running.instance
    why = snapshot.incomplete or "its image is too old"
    problem = f"{machine} has not saved kubeadm's configuration with it: {why}"
    if snapshot.versions:
        key = settings.authorities_key
        saved = read_or_unknown(lambda: ports.commands.back_up_authorities(machine, kms_key=key))
        if saved == snapshot.authorities:
            ports.store.save_snapshot(replace(snapshot, authorities_saved=True), at=running.at)
            forget_problem(ports, restore_texts.AUTHORITIES_NOT_SAVED)
            return
        why = saved.reason if isinstance(saved, Unknown) else "they have changed meanwhile"
        problem = f"{machine} could not save the certificate authorities: {why}"
    ports.log.info("authorities_not_saved", reason=problem)
    if snapshot.authorities_saved:
        return
    every = settings.snapshot_every
    message = restore_texts.authorities_not_saved(problem, every)
    lasting = _AUTHORITIES_TRIED_FOR
    notify_if_lasting(ports, message, now=at, lasting=lasting, recurs_within=2 * every)
    again = ReconcileRequest(ALL_CONTROL_PLANES, "the certificate authorities are not saved")
    ports.queues.enqueue_later(again, now=at, after=_AUTHORITIES_AGAIN_AFTER)


def snapshot_interval(
    newest: StoredSnapshot | Unknown | None, ports: Ports, settings: Settings, *, at: datetime
) -> timedelta:
    """Return a short interval while the authorities are not saved, until the alert is sent."""
    if not (settings.authorities_key and awaits_authorities(newest)):
        return settings.snapshot_every
    alert = restore_texts.AUTHORITIES_NOT_SAVED
    sent_at = read_or_unknown(lambda: ports.store.flag_set_at(alert, now=at))
    return _AUTHORITIES_AGAIN_AFTER if sent_at is None else settings.snapshot_every


def report_blocked(step: BlockedByEtcd, ports: Ports, *, at: datetime) -> MustWait:
    """Make the plan wait for etcd. Send an alert, unless the wait is probably short."""
    if not step.sends_alert:
        return MustWait(step.reason, SOON)
    message = alert_texts.etcd_change_blocked(step.subject, step.reason)
    notify(ports, message, now=at)
    ports.log.count("quorum_refused")
    return MustWait(step.reason, LATER)


@contextmanager
def _membership_lock(holder: str, ports: Ports, at: datetime) -> Iterator[None]:
    """Hold the lock on etcd's membership. Raises RefusedError while another pass holds it.

    `holder` names the change, such as "admit i-0…". So a later pass for the same change gets the
    lock again.
    """
    if not ports.store.acquire_lease(holder, now=at, until=at + LEASE):
        raise RefusedError("another pass changes the members of etcd")
    # After an error, the machine may still be changing etcd. So the lock then stays until it
    # expires.
    yield
    ports.store.release_lease(holder)
