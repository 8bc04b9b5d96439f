"""DynamoDB: store what AWS and Kubernetes do not know, in one table.

Its key is (`pk`, `sk`). These are the items:

    case              INSTANCE        the open case of a machine; deleted when the case is closed
    flight            SLOT            a slot for one machine whose remains are being removed
    flight            repair-SLOT     a slot for one unhealthy machine under repair; it expires
    flight            waits-INSTANCE  a dead machine that has found no free slot; it expires
    machine           INSTANCE        the record of a machine, written while it was healthy
    ended             INSTANCE        a terminated machine, whose certificate may still be valid
    join              LAUNCH          the role and the token of one launch of an instance
    approval          LAUNCH          the certificates that were approved for a launch
    key               SHA-256         the launch that a client key belongs to
    admission         INSTANCE        the time until which a worker may join
    control-plane     admission       the machine that may join as a control plane now
    control-plane     lease           the lock on changes of etcd's membership
    control-plane     seen            the start of the last pass that covered all control planes
    abandoned         GROUP#INSTANCE  a failed launch since the last successful one of the group
    invitation        INSTANCE        the operator's permission to join without a group
    pause             SUBJECT         the operator's pause of a cluster, a group or a machine
    doubt             INSTANCE        a machine that is or was unhealthy, and its repair attempts
    brake             SCOPE           an open circuit breaker, because too many are unhealthy
    observed          INSTANCE#TIME   what Regrow would have done in a group that it only observes
    said              KEY             when something last happened, such as an alert
    said              active#KEY#FOR  an alert whose cause recurs, for `regrow status`
    said              first-seen      when the sweep first saw each problem that Nodes report now
    aside             KIND#MACHINE    an alert that waits to be sent together with others
    history#INSTANCE  TIME            what a pass did and why
    history#ended     TIME#INSTANCE   a copy of `ended`, in the order of time

restore_store.py has the items of a restore, rehearsal_store.py those of rehearsals,
renewal_store.py those of renewals, snapshot_store.py those of snapshots, host_store.py those of
silent hosts, evidence_store.py those of failed machines, zone_store.py that of the zones,
volume_store.py those of saved disks, drain_store.py those of drains, incident_store.py those of
incidents, and condition_store.py that of the confirmed conditions.

Only the function `mint` writes `join`. Only `approve` writes `approval` and `key`. Only the
remediator writes both kinds of admission.

Items that expire have the attribute `expires_at`, in seconds since the epoch. It is the table's
time-to-live attribute.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from datetime import UTC, datetime, timedelta
from secrets import choice, randbits, token_hex
from typing import Any

from functions.clients.table.condition_store import CONDITIONS, ConditionStore, condition_record_of
from functions.clients.table.drain_store import DrainStore
from functions.clients.table.dynamodb import Item, Table, to_item
from functions.clients.table.evidence_store import EvidenceStore
from functions.clients.table.host_store import HostStore
from functions.clients.table.incident_store import IncidentStore
from functions.clients.table.items import (
    active_alert_of,
    admission_attributes,
    admission_of,
    alert_attributes,
    approval_attributes,
    approval_of,
    breaker_of,
    case_of,
    epoch_seconds,
    failed_launch_of,
    flag,
    has_expired,
    instance_record_of,
    invitation_of,
    join_attributes,
    join_record_of,
    observation_of,
    pause_of,
    pending_alert_of,
    repair_record_attributes,
    repair_record_of,
    without_none,
)
from functions.clients.table.rehearsal_store import RehearsalStore
from functions.clients.table.renewal_store import RenewalStore, says_renewing
from functions.clients.table.restore_store import RestoreStore
from functions.clients.table.snapshot_store import SnapshotStore
from functions.clients.table.upkeep_store import UpkeepStore
from functions.clients.table.volume_store import VolumeStore
from functions.clients.table.zone_store import ZONES, ZoneStore, zone_record_of
from functions.domain.alerts.messages import AlertMessage, PendingAlert, Recurrence
from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.confirmed_conditions import ConditionRecord
from functions.domain.machine.facts import (
    Absent,
    Case,
    FailedLaunch,
    InstanceRecord,
    Pause,
    Phase,
    StoredState,
    used_slots,
)
from functions.domain.machine.observation import Observation
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.domain.objects.history import Entry
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.objects.resources import InstanceId, Role
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.known_groups import KnownGroup, KnownGroups
from functions.domain.policy.repair_policy import RepairRecord
from functions.errors import ConflictError, RefusedError
from functions.stored_names import current_tags, history_entry

HISTORY_KEPT = timedelta(days=30)
OBSERVATIONS_KEPT = timedelta(days=90)
FAILED_LAUNCHES_KEPT = timedelta(days=1)
# This time begins with the last change of the record. The limit on replacements needs only the last
# hour.
REPAIR_RECORDS_KEPT = timedelta(days=1)
PENDING_ALERTS_KEPT = timedelta(days=1)
# This is longer than certificates of kube-controller-manager last by default.
TERMINATED_INSTANCES_KEPT = timedelta(days=400)
_HOUR = timedelta(hours=1)
_CONTROL_PLANE = "control-plane"
# The function `remediate` may write every key that begins with `history#`.
_ENDED_BY_TIME = "history#ended"
# The slots for repairs begin with this prefix.
_REPAIR = "repair-"
_WAITS = "waits-"
# A transaction accepts this many writes (DynamoDB API reference, TransactWriteItems).
_MOST_WRITES = 100


class StateStore(
    ConditionStore,
    EvidenceStore,
    HostStore,
    IncidentStore,
    RestoreStore,
    RehearsalStore,
    RenewalStore,
    SnapshotStore,
    UpkeepStore,
    VolumeStore,
    DrainStore,
    ZoneStore,
):
    """Reads and writes Regrow's records. `client` is a boto3 DynamoDB client."""

    def __init__(self, client: Any, *, table: str) -> None:
        self._table = Table(client, table)

    def reading_ahead(self, instances: Sequence[InstanceId]) -> StateStore:
        """Return a store for `load_instance_state` that has read these machines' items at once."""
        kinds = ("machine", "ended", "doubt", "admission")
        store = copy(self)
        store._table = self._table.reading_ahead([(pk, one) for one in instances for pk in kinds])
        return store

    def load_instance_state(
        self,
        instance: InstanceId,
        *,
        now: datetime,
        cases: Sequence[Case] | None = None,
        pauses: Sequence[Pause] | None = None,
    ) -> StoredState:
        """Return what the table has about one machine.

        The pauses and the used slots are those of the whole cluster. Pauses that have ended and an
        expired repair record are left out. Approvals and failed launches are read only if they may
        matter.

        A caller that has just read all `cases` or `pauses` hands them in, and saves these reads.
        """
        cases = self.cases() if cases is None else cases
        pauses = self.pauses() if pauses is None else pauses
        record = self._record_of(instance)
        joins = self.joins_of(instance)
        repair_item = self._table.get("doubt", instance)
        repair_record = None
        if repair_item and not has_expired(repair_item, now):
            repair_record = repair_record_of(repair_item)
        admission = self._table.get("admission", instance)
        # A machine that has long been healthy needs no join facts. It has a record, but no join
        # record and no admission.
        may_join = bool(joins or admission) or record is None
        return StoredState(
            case=next((case for case in cases if case.instance == instance), None),
            record=instance_record_of(record) if record else None,
            pauses=tuple(pause for pause in pauses if pause.until > now),
            in_flight=used_slots(cases),
            joins=joins,
            approvals=self.approvals_of(instance) if joins else (),
            failed_launches=self.failed_launches(now=now) if may_join else (),
            repair_record=repair_record,
            admission=admission_of(admission) if admission else None,
            case_count=len(cases),
        )

    def joins(self) -> tuple[JoinRecord, ...]:
        """Return the join records of all machines, including joins that have ended."""
        items = self._table.query("join")
        return tuple(map(join_record_of, items))

    def joins_of(self, instance: InstanceId) -> tuple[JoinRecord, ...]:
        """Return the join records of all launches of an instance, the latest last."""
        items = self._table.query("join", f"{instance}#")
        return tuple(map(join_record_of, items))

    def write_join(
        self, record: JoinRecord, *, instead_of: JoinRecord | None, keep_until: datetime | None
    ) -> None:
        """Write a record if there is none, or replace the one that was read.

        Raise ConflictError if the record has changed since it was read. DynamoDB may delete the
        record after `keep_until`.

        `instead_of` is the record that was read. None means that no record may exist yet.
        """
        attributes = without_none(join_attributes(record))
        item = {"pk": "join", "sk": record.launch, **attributes}
        if keep_until:
            item["expires_at"] = epoch_seconds(keep_until)
        expected = join_attributes(instead_of) if instead_of else {}
        if not self._table.put(item, expected=expected):
            raise ConflictError(
                f"the join record of {record.instance} has changed since it was read"
            )

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        """Return the operator's permission for this machine to join. It may have expired."""
        item = self._table.get("invitation", instance)
        return invitation_of(item) if item else Absent()

    def invitations(self) -> tuple[Invitation, ...]:
        """Return all permissions to join, including expired ones that are still stored."""
        items = self._table.query("invitation")
        return tuple(map(invitation_of, items))

    def save_invitation(self, invitation: Invitation) -> None:
        """Store the permission. It replaces an earlier permission of the same machine."""
        self._table.put(
            {
                "pk": "invitation",
                "sk": invitation.instance,
                "launched_at": invitation.launched_at.isoformat(),
                "until": invitation.until.isoformat(),
                "expires_at": epoch_seconds(invitation.until + _HOUR),
            }
        )

    def admission(self) -> Admission | Absent:
        """Return the admission that all control planes share. Its deadline may have passed."""
        item = self._table.get(_CONTROL_PLANE, "admission")
        return admission_of(item) if item else Absent()

    def admission_of(self, instance: InstanceId) -> Admission | Absent:
        """Return the machine's admission. A worker has its own, and control planes share one."""
        if item := self._table.get("admission", instance):
            return admission_of(item)
        shared = self.admission()
        if isinstance(shared, Admission) and shared.instance == instance:
            return shared
        return Absent()

    def save_worker_admission(self, admission: Admission) -> None:
        """Store the admission of a worker."""
        attributes = admission_attributes(admission)
        self._table.put({"pk": "admission", "sk": admission.instance, **attributes})

    def admit_control_plane(self, admission: Admission, *, now: datetime) -> bool:
        """Admit a machine as a control plane, unless another machine's admission is still valid.

        Return whether the machine is admitted.
        """
        item = {
            "pk": _CONTROL_PLANE,
            "sk": "admission",
            **admission_attributes(admission),
            "until_s": epoch_seconds(admission.deadline),
        }
        values = {":now": epoch_seconds(now), ":instance": admission.instance}
        free_or_own = ("until_s <= :now OR instance = :instance", values)
        return self._table.put(item, condition=free_or_own)

    def end_admission(self, instance: InstanceId) -> None:
        """End the machine's admission, so that the next control plane may join.

        The admission of another machine stays.
        """
        admission = self.admission()
        if isinstance(admission, Admission) and admission.instance == instance:
            same = ("instance = :instance", {":instance": instance})
            self._table.delete(_CONTROL_PLANE, "admission", condition=same)

    def acquire_lease(self, holder: str, *, now: datetime, until: datetime) -> bool:
        """Take the lock on etcd's membership. Return False if another holder has it."""
        item = {
            "pk": _CONTROL_PLANE,
            "sk": "lease",
            "holder": holder,
            "until_s": epoch_seconds(until),
            "expires_at": epoch_seconds(until),
        }
        values = {":now": epoch_seconds(now), ":holder": holder}
        free_or_own = ("until_s <= :now OR holder = :holder", values)
        return self._table.put(item, condition=free_or_own)

    def release_lease(self, holder: str) -> None:
        """Release the lock on etcd's membership. If another holder has it by now, it stays."""
        same = ("holder = :holder", {":holder": holder})
        self._table.delete(_CONTROL_PLANE, "lease", condition=same)

    def last_control_plane_pass(self) -> datetime | None:
        """Return when the last complete pass over all control planes began, or None."""
        item = self._table.get(_CONTROL_PLANE, "seen")
        return datetime.fromisoformat(item["at"]) if item else None

    def set_last_control_plane_pass(self, at: datetime) -> None:
        """Store when a complete pass over all control planes began."""
        self._table.put({"pk": _CONTROL_PLANE, "sk": "seen", "at": at.isoformat()})

    def approvals_of(self, instance: InstanceId) -> tuple[Approval, ...]:
        """Return the approvals of all launches of an instance, the latest last."""
        items = self._table.query("approval", f"{instance}#")
        return tuple(map(approval_of, items))

    def write_approval(
        self, approval: Approval, *, instead_of: Approval | None, keep_until: datetime
    ) -> None:
        """Write an approval under the same conditions as `write_join`."""
        item = {
            "pk": "approval",
            "sk": approval.launch,
            **without_none(approval_attributes(approval)),
            "expires_at": epoch_seconds(keep_until),
        }
        expected = approval_attributes(instead_of) if instead_of else {}
        if not self._table.put(item, expected=expected):
            raise ConflictError(
                f"the approval of {approval.instance} has changed since it was read"
            )

    def launch_by_key(self, key_sha256: str) -> str | None:
        """Return the launch that this client key belongs to, or None."""
        item = self._table.get("key", key_sha256)
        return str(item["launch"]) if item else None

    def write_key(self, key_sha256: str, launch: str, *, keep_until: datetime) -> None:
        """Bind a client key to a launch, or extend its binding.

        Raise ConflictError if the key belongs to another launch.
        """
        item = {
            "pk": "key",
            "sk": key_sha256,
            "launch": launch,
            "expires_at": epoch_seconds(keep_until),
        }
        same_launch = ("launch = :launch", {":launch": launch})
        if not self._table.put(item, condition=same_launch):
            raise ConflictError(
                f"the key {key_sha256[:12]} belongs to another launch, not to {launch}"
            )

    def _unexpired(self, pk: str, now: datetime) -> Iterator[Item]:
        """Yield the items that have not expired. DynamoDB deletes expired items late."""
        items = self._table.query(pk)
        return (item for item in items if not has_expired(item, now))

    def failed_launches(self, *, now: datetime) -> tuple[FailedLaunch, ...]:
        """Return the failed launches of all groups."""
        items = self._unexpired("abandoned", now)
        return tuple(map(failed_launch_of, items))

    def record_failed_launch(self, launch: FailedLaunch, *, at: datetime) -> None:
        """Store a failed launch for FAILED_LAUNCHES_KEPT. The same instance counts only once."""
        self._table.put(
            {
                "pk": "abandoned",
                "sk": f"{launch.group}#{launch.instance}",
                "zone": launch.zone,
                "expires_at": epoch_seconds(at + FAILED_LAUNCHES_KEPT),
            }
        )

    def reset_failed_launches(self, group: str) -> None:
        """Delete the failed launches of this group."""
        items = list(self._table.query("abandoned", f"{group}#"))
        for item in items:
            # The prefix also fits other groups, such as `web#2`.
            if failed_launch_of(item).group == group:
                self._table.delete("abandoned", item["sk"])

    def cases(self) -> tuple[Case, ...]:
        """Return all open cases of the cluster."""
        items = self._table.query("case")
        return tuple(map(case_of, items))

    def pauses(self) -> tuple[Pause, ...]:
        """Return all stored pauses. The caller must check `until`, because some may have ended."""
        items = self._table.query("pause")
        return tuple(map(pause_of, items))

    def archive_instance(self, instance: InstanceId, *, at: datetime) -> None:
        """Archive the record of a terminated machine after its cleanup.

        The machine's certificate may still be valid, so its Node could appear again.
        """
        if record := self._record_of(instance):
            expires_at = epoch_seconds(at + TERMINATED_INSTANCES_KEPT)
            self._table.put(record | {"pk": "ended", "expires_at": expires_at})
            key = {"pk": _ENDED_BY_TIME, "sk": f"{epoch_seconds(at)}#{instance}"}
            self._table.put(record | key | {"expires_at": epoch_seconds(at + HISTORY_KEPT)})
        self._table.delete("machine", instance)

    def ended_instances(self, *, since: datetime) -> tuple[tuple[InstanceRecord, datetime], ...]:
        """Return the archived records since this time, each with its time, oldest first.

        `ended` has 400 days and no order. It is read only if its copy does not reach back so far,
        as in a quiet cluster or soon after an upgrade.
        """
        found: dict[InstanceId, tuple[InstanceRecord, datetime]] = {}
        for item in self._table.query(_ENDED_BY_TIME, descending=True):
            seconds, _, instance = item["sk"].partition("#")
            at = datetime.fromtimestamp(int(seconds), UTC)
            if at < since:
                return tuple(reversed(found.values()))
            record = instance_record_of(item | {"pk": "ended", "sk": instance})
            found.setdefault(instance, (record, at))
        kept_s = round(TERMINATED_INSTANCES_KEPT.total_seconds())
        ended: list[tuple[InstanceRecord, datetime]] = []
        for item in self._table.query("ended"):
            record = instance_record_of(item)
            # The item has only its expiry time, which is `kept_s` after it was archived.
            archived_at = datetime.fromtimestamp(item["expires_at"] - kept_s, UTC)
            ended.append((record, archived_at))
        recent = [(record, at) for record, at in ended if at >= since]
        return tuple(sorted(recent, key=lambda entry: entry[1]))

    def _record_of(self, instance: InstanceId) -> Item | None:
        """Return the machine's current record, or else its archived record, or None."""
        return self._table.get("machine", instance) or self._table.get("ended", instance)

    def records(self) -> tuple[InstanceRecord, ...]:
        """Return the records of all machines that were healthy once, without archived records."""
        items = self._table.query("machine")
        return tuple(map(instance_record_of, items))

    def open_case(self, case: Case, *, max_in_flight: int | None) -> None:
        """Write the case and take a slot for it in one transaction.

        The slots limit how many machines are cleaned up at the same time. Two passes can count the
        same cases, but only one of them can get a slot. All control planes share one slot.
        Without `max_in_flight`, a worker gets a slot with a random number, so it never waits.

        It is success if the machine has a case already. Raises RefusedError if every slot is in
        use.
        """
        if self._table.get("case", case.instance):
            return
        used_slot_items = self._table.query("flight")
        holders = {item["sk"]: item["machine"] for item in used_slot_items}
        if case.role is Role.CONTROL_PLANE:
            slots = [_CONTROL_PLANE]
        elif max_in_flight is None:
            slots = [str(randbits(64))]
        else:
            slots = [str(slot) for slot in range(max_in_flight)]
        for slot in slots:
            if slot in holders:
                continue
            if self._write_with_slot(case, slot) or self._table.get("case", case.instance):
                # The case exists now. This pass or a parallel one has written it.
                self._release_earlier_items(case.instance, holders)
                return
        if self._table.get("case", case.instance):
            # Another pass has opened the case in the meantime, with the last slot.
            return
        machines = sorted(machine for slot, machine in holders.items() if slot in slots)
        names = ", ".join(machines)
        raise RefusedError(f"all {len(slots)} slots for clean-ups are taken: {names}")

    def _write_with_slot(self, case: Case, slot: str) -> bool:
        """Write the case and its slot together. Return False if either of them exists already."""
        slot_item = {"pk": "flight", "sk": slot, "machine": case.instance}
        case_item = {
            "pk": "case",
            "sk": case.instance,
            "opened_at": case.opened_at.isoformat(),
            "phase": case.phase.value,
            "place": slot,
            "role": case.role.value,
            "group": case.group or None,
            "node_name": case.node_name or None,
        }
        is_new = "attribute_not_exists(pk)"
        put_slot = {"Item": to_item(slot_item), "ConditionExpression": is_new}
        put_case = {"Item": to_item(without_none(case_item)), "ConditionExpression": is_new}
        return self._table.transact({"Put": put_slot}, {"Put": put_case})

    def _release_earlier_items(self, instance: InstanceId, holders: Mapping[str, str]) -> None:
        """Release the slot for repairs of a machine that has a case now, and end its wait.

        `holders` has the machine of each used slot, by the name of the slot. A slot that another
        machine has taken since then stays.
        """
        same = ("machine = :machine", {":machine": instance})
        for slot, machine in holders.items():
            if machine == instance and slot.startswith((_REPAIR, _WAITS)):
                self._table.delete("flight", slot, condition=same)

    def save_slot_waiter(self, instance: InstanceId, *, at: datetime) -> None:
        """Note for an hour that the machine waits for a slot for its clean-up."""
        key = {"pk": "flight", "sk": f"{_WAITS}{instance}"}
        self._table.put({**key, "machine": instance, "expires_at": epoch_seconds(at + _HOUR)})

    def take_slot_waiter(self) -> InstanceId | None:
        """Remove one waiting machine. It is a random one, so that parallel passes rarely agree."""
        waiting = list(self._table.query("flight", _WAITS))
        if not waiting:
            return None
        item = choice(waiting)
        self._table.delete("flight", item["sk"])
        return InstanceId(item["machine"])

    def reserve_repair_slot(
        self, instance: InstanceId, *, max_in_flight: int, now: datetime, until: datetime
    ) -> None:
        """Take a slot for an unhealthy machine that Regrow will reboot or replace.

        Two passes can count the same machines, but only one of them can get a slot. Dead machines
        have other slots, so they do not wait for repairs.

        The slot is free again at `until`. Raises RefusedError if every slot is in use.
        """
        used_slot_items = self._table.query("flight", _REPAIR)
        holders = {item["sk"]: item["machine"] for item in used_slot_items}
        slots = [f"{_REPAIR}{slot}" for slot in range(max_in_flight)]
        values = {":now": epoch_seconds(now), ":machine": instance}
        free = ("until_s <= :now OR machine = :machine", values)
        # Try the slot that the machine already has first.
        own_slot_first = sorted(slots, key=lambda slot: holders.get(slot) != instance)
        for slot in own_slot_first:
            item = {
                "pk": "flight",
                "sk": slot,
                "machine": instance,
                "until_s": epoch_seconds(until),
                "expires_at": epoch_seconds(until),
            }
            if self._table.put(item, condition=free):
                return
        machines = ", ".join(sorted(holders.values()))
        raise RefusedError(f"all {len(slots)} slots for repairs are taken: {machines}")

    def free_cleanup_slot(self, instance: InstanceId) -> None:
        """Release the slot of the case, which now only waits for the replacement.

        It is success if the slot was released before, or if the case is closed.
        """
        case = self._table.get("case", instance)
        if not case or "place" not in case:
            return
        values = {":phase": Phase.REPLACING.value, ":place": case["place"]}
        update = {
            "Key": to_item({"pk": "case", "sk": instance}),
            "UpdateExpression": "SET phase = :phase REMOVE place",
            "ConditionExpression": "place = :place",
            "ExpressionAttributeValues": to_item(values),
        }
        self._change_case(instance, {"Update": update}, _slot_release(case))

    def close_case(self, instance: InstanceId) -> None:
        """Delete the case, and release its slot in the same transaction if it still has one.

        It is success if the case is closed already. The attribute `place` has the name of the slot.
        """
        case = self._table.get("case", instance)
        if not case:
            return
        key = to_item({"pk": "case", "sk": instance})
        delete: dict[str, Any] = {"Key": key}
        if "place" in case:
            delete["ConditionExpression"] = "place = :place"
            delete["ExpressionAttributeValues"] = to_item({":place": case["place"]})
            self._change_case(instance, {"Delete": delete}, _slot_release(case))
        else:
            delete["ConditionExpression"] = "attribute_not_exists(place)"
            self._change_case(instance, {"Delete": delete})

    def _change_case(self, instance: InstanceId, *writes: dict[str, Any]) -> None:
        """Do all writes or none. Raises ConflictError if one of their conditions is not met."""
        if not self._table.transact(*writes):
            raise ConflictError(
                f"another pass has changed the case of {instance} since it was read"
            )

    def save_instance(self, record: InstanceRecord) -> None:
        """Write the record of a healthy machine. Keep a record with another Node name."""
        item = {
            "pk": "machine",
            "sk": record.instance,
            "group": record.group,
            "role": record.role.value,
            "node_name": record.node_name,
            "node_uid": record.node_uid,
            "first_seen": record.first_seen.isoformat(),
        }
        same_name = ("node_name = :name", {":name": record.node_name})
        self._table.put(item, condition=same_name)

    def pause(self, pause: Pause) -> None:
        """Store a pause. It replaces an earlier pause of the same subject."""
        # The pause of an upgrade shows after its end that the upgrade is unfinished.
        kept = timedelta(days=400) if pause.reason == UPGRADE_PAUSE_REASON else _HOUR
        self._table.put(
            {
                "pk": "pause",
                "sk": pause.subject,
                "until": pause.until.isoformat(),
                "reason": pause.reason,
                "expires_at": epoch_seconds(pause.until + kept),
            }
        )

    def resume(self, subject: str) -> None:
        """Delete the stored pause of a cluster, a group or a machine, if there is one."""
        self._table.delete("pause", subject)

    def acquire_once(self, key: str, *, now: datetime, within: timedelta) -> bool:
        """Return whether `key` was not used within that time, and record it.

        DynamoDB deletes expired items late, so the condition also checks their expiry time.
        """
        # If an answer is lost, boto3 repeats the request and finds the item of the first one. The
        # random value shows that this call wrote the item.
        item = flag(key, now, within) | {"by": token_hex(8)}
        expired = ("expires_at <= :now", {":now": epoch_seconds(now)})
        return self._table.put(item, condition=expired)

    def set_flag(self, key: str, *, now: datetime, within: timedelta) -> None:
        """Record `key` as used, even if it was used before."""
        self._table.put(flag(key, now, within))

    def set_flags(self, keys: Sequence[str], *, now: datetime, within: timedelta) -> None:
        """Record these keys with few calls. A transaction needs only the permission PutItem."""
        for first in range(0, len(keys), _MOST_WRITES):
            items = (flag(key, now, within) for key in keys[first : first + _MOST_WRITES])
            self._table.transact(*({"Put": {"Item": to_item(item)}} for item in items))

    def flag_set_at(self, key: str, *, now: datetime) -> datetime | None:
        """Return when `key` was last recorded, or None if that record has expired."""
        item = self._table.get("said", key)
        if item is None or has_expired(item, now):
            return None
        return datetime.fromisoformat(item["at"])

    def clear_flag(self, key: str) -> None:
        """Delete the record of `key`, so that `acquire_once` is true again."""
        self._table.delete("said", key)

    def save_pending_alert(self, alert: PendingAlert, *, at: datetime) -> None:
        """Store an alert, so that the sweep can send it together with others."""
        self._table.put(
            {
                "pk": "aside",
                "sk": alert.key,
                **alert_attributes(alert.subject, alert.text, alert.about),
                "expires_at": epoch_seconds(at + PENDING_ALERTS_KEPT),
            }
        )

    def save_active_alert(
        self, message: AlertMessage, recurrence: Recurrence, *, at: datetime
    ) -> None:
        self._table.put(
            {
                **flag(f"active#{message.key}#{recurrence.subject}", at, recurrence.within),
                **alert_attributes(message.subject, message.text, message.attributes),
                "alert_key": message.key,
                "recurs_for": recurrence.subject,
                "repeat_after_s": round(message.repeat_after.total_seconds()),
            }
        )

    def active_alerts(self, *, now: datetime) -> tuple[AlertMessage, ...]:
        items = self._table.query("said", "active#")
        return tuple(active_alert_of(item) for item in items if not has_expired(item, now))

    def save_first_seen(
        self, times: Mapping[str, datetime], *, now: datetime, within: timedelta
    ) -> None:
        seconds = {key: epoch_seconds(at) for key, at in times.items()}
        self._table.put({**flag("first-seen", now, within), "times": json.dumps(seconds)})

    def first_seen(self, *, now: datetime) -> Mapping[str, datetime]:
        item = self._table.get("said", "first-seen")
        if item is None or has_expired(item, now):
            return {}
        seconds = json.loads(item["times"])
        return {key: datetime.fromtimestamp(at, UTC) for key, at in seconds.items()}

    def save_known_groups(self, groups: KnownGroups) -> None:
        record = {
            name: {"tags": dict(one.tags), "lost_at": one.lost_at and one.lost_at.isoformat()}
            for name, one in groups.items()
        }
        self._table.put({"pk": "said", "sk": "known-groups", "record": json.dumps(record)})

    def known_groups(self) -> KnownGroups:
        item = self._table.get("said", "known-groups")
        return {
            name: KnownGroup(
                current_tags(one["tags"]), one["lost_at"] and datetime.fromisoformat(one["lost_at"])
            )
            for name, one in (json.loads(item["record"]) if item else {}).items()
        }

    def pending_alerts(self) -> tuple[PendingAlert, ...]:
        """Return the alerts that wait for the sweep to send them."""
        items = self._table.query("aside")
        return tuple(map(pending_alert_of, items))

    def delete_pending_alerts(self, alerts: Iterable[PendingAlert]) -> None:
        for alert in alerts:
            self._table.delete("aside", alert.key)

    def repair_records(self, *, now: datetime) -> tuple[RepairRecord, ...]:
        """Return the repair records of all machines."""
        items = self._unexpired("doubt", now)
        return tuple(map(repair_record_of, items))

    def save_repair_record(self, record: RepairRecord, *, at: datetime) -> None:
        """Store the record, or replace the machine's earlier one.

        It expires REPAIR_RECORDS_KEPT after `at`.
        """
        item = {
            "pk": "doubt",
            "sk": record.instance,
            **repair_record_attributes(record),
            "expires_at": epoch_seconds(at + REPAIR_RECORDS_KEPT),
        }
        self._table.put(without_none(item))

    def delete_repair_record(self, instance: InstanceId) -> None:
        self._table.delete("doubt", instance)

    def breakers_and_work(
        self, *, now: datetime
    ) -> tuple[tuple[CircuitBreaker, ...], bool, ZoneRecord, ConditionRecord]:
        items = list(self._table.query("brake"))
        still_open = tuple(breaker for breaker in map(breaker_of, items) if breaker.until > now)
        by_key = {item["sk"]: item for item in items}
        zones = zone_record_of(by_key.get(ZONES))
        conditions = condition_record_of(by_key.get(CONDITIONS))
        return still_open, any(map(says_renewing, items)), zones, conditions

    def save_open_breaker(self, breaker: CircuitBreaker) -> None:
        """Store an open circuit breaker. It replaces an earlier one of the same scope."""
        self._table.put(
            {
                "pk": "brake",
                "sk": breaker.scope,
                "reason": breaker.reason,
                "until": breaker.until.isoformat(),
                "expires_at": epoch_seconds(breaker.until + _HOUR),
            }
        )

    def observations(self) -> tuple[Observation, ...]:
        """Return what Regrow would have done in groups that it only observes."""
        items = self._table.query("observed")
        return tuple(map(observation_of, items))

    def save_observation(self, observation: Observation) -> None:
        """Store an observation. It replaces one with the same machine and the same start."""
        until = observation.until
        item = {
            "pk": "observed",
            "sk": f"{observation.instance}#{observation.since.isoformat()}",
            "group": observation.group,
            "verdict": observation.verdict,
            "reason": observation.reason,
            "steps": " ".join(observation.steps),
            "until": until.isoformat() if until else None,
            "drained_by_others": int(observation.drained_by_others) or None,
            "expires_at": epoch_seconds(observation.since + OBSERVATIONS_KEPT),
        }
        self._table.put(without_none(item))

    def write_history(self, instance: InstanceId, at: datetime, entry: Entry) -> None:
        """Add an entry to the machine's history, and keep it for HISTORY_KEPT.

        The time is the key of the entry. So a second entry with the same time replaces the first.
        """
        self._table.put(
            {
                "pk": f"history#{instance}",
                "sk": at.isoformat(),
                "entry": json.dumps(entry),
                "expires_at": epoch_seconds(at + HISTORY_KEPT),
            }
        )

    def history(self, instance: InstanceId) -> tuple[Entry, ...]:
        """Return the history of one machine, oldest first. `at` is when the pass ended."""
        items = self._table.query(f"history#{instance}")
        return tuple(
            history_entry({"at": item["sk"], **json.loads(item["entry"])}) for item in items
        )


def _slot_release(case: Item) -> dict[str, Any]:
    """Return the write that releases the slot of the case.

    The write fails if another machine has the slot now. A missing slot is success, because the
    operator may have deleted it.
    """
    return {
        "Delete": {
            "Key": to_item({"pk": "flight", "sk": case["place"]}),
            "ConditionExpression": "attribute_not_exists(pk) OR machine = :machine",
            "ExpressionAttributeValues": to_item({":machine": case["sk"]}),
        }
    }
