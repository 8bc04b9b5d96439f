"""The fake of the table. tests/integration/functions runs the real table's tests on it too."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from functions.clients.table.items import snapshot_attributes, stored_snapshot_of, without_none
from functions.clients.table.state_store import FAILED_LAUNCHES_KEPT, REPAIR_RECORDS_KEPT
from functions.domain.alerts.messages import (
    AlertMessage,
    PendingAlert,
    Recurrence,
)
from functions.domain.disruption.zones import ZoneRecord
from functions.domain.etcd.members import (
    RunningSnapshot,
    Snapshot,
    StoredSnapshot,
)
from functions.domain.etcd.membership import Membership
from functions.domain.etcd.restore import Restore, RestoreRequest
from functions.domain.incidents.records import OpenRecords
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
from functions.domain.machine.machine_evidence import KEPT, MachineEvidence
from functions.domain.machine.observation import Observation
from functions.domain.machine.pod_marks import UNDONE_KEPT
from functions.domain.machine.unplaced_pods import REMEMBERED_FOR
from functions.domain.objects.join_records import Admission, Invitation, JoinRecord
from functions.domain.objects.leases import LeaseReading
from functions.domain.objects.resources import (
    InstanceId,
    Role,
)
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.renewal import Evicted, Renewal, RenewalRequest
from functions.domain.policy.repair_policy import (
    RepairRecord,
)
from functions.errors import (
    ConflictError,
    RefusedError,
)
from functions.stored_names import current_tags
from tests.model.fakes.service import FakeService

CONTROL_PLANES_PLACE = -1


class FakeTable(FakeService):
    def reading_ahead(self, instances: Sequence[InstanceId]) -> FakeTable:
        with self.call("reading_ahead"):
            return self

    def load_instance_state(
        self,
        instance: InstanceId,
        *,
        now: datetime,
        cases: Sequence[Case] | None = None,
        pauses: Sequence[Pause] | None = None,
    ) -> StoredState:
        cases_read = len(self.world.cases) if cases is None else 0
        with self.call("load_instance_state", cases_read) as world:
            opened = world.cases if cases is None else {case.instance: case for case in cases}
            flying = used_slots(opened.values())
            known = world.pauses.values() if pauses is None else pauses
            pauses = tuple(pause for pause in known if pause.until > now)
            joins = (world.joins[instance],) if instance in world.joins else ()
            approvals = (world.approvals[instance],) if instance in world.approvals else ()
            case, record = (
                opened.get(instance),
                world.records.get(instance) or world.ended.get(instance),
            )
            doubt = world.repair_records.get(instance)
            if not self._unexpired([doubt], now):
                doubt = None
            abandoned = self._unexpired(world.abandoned, now)
            admission = world.admissions.get(instance)
            stored = StoredState(
                case, record, pauses, flying, joins, approvals, abandoned, doubt, admission
            )
            return replace(stored, case_count=len(opened))

    def _unexpired(self, items: Iterable[Any], now: datetime) -> tuple[Any, ...]:
        """An item that a test has put into the world does not expire."""
        expiry = self.world.expires_at
        return tuple(one for one in items if one not in expiry or expiry[one] > now)

    def cases(self) -> tuple[Case, ...]:
        with self.call("cases") as world:
            return tuple(world.cases.values())

    def pauses(self) -> tuple[Pause, ...]:
        with self.call("pauses") as world:
            return tuple(world.pauses.values())

    def joins(self) -> tuple[JoinRecord, ...]:
        with self.call("joins") as world:
            return tuple(world.joins.values())

    def failed_launches(self, *, now: datetime) -> tuple[FailedLaunch, ...]:
        with self.call("failed_launches") as world:
            return self._unexpired(world.abandoned, now)

    def record_failed_launch(self, abandoned: FailedLaunch, *, at: datetime) -> None:
        with self.call("record_failed_launch") as world:
            world.abandoned.add(abandoned)
            world.expires_at[abandoned] = at + FAILED_LAUNCHES_KEPT

    def reset_failed_launches(self, group: str) -> None:
        with self.call("reset_failed_launches") as world:
            world.abandoned = {one for one in world.abandoned if one.group != group}

    def archive_instance(self, instance: InstanceId, *, at: datetime) -> None:
        with self.call("archive_instance") as world:
            if record := world.records.pop(instance, None):
                world.ended[instance] = replace(record, is_terminated=True)
                world.ended_at[instance] = at

    def ended_instances(self, *, since: datetime) -> tuple[tuple[InstanceRecord, datetime], ...]:
        with self.call("ended_instances") as world:
            ended = ((its, world.ended_at.get(one, world.now)) for one, its in world.ended.items())
            return tuple((record, at) for record, at in ended if at >= since)

    def records(self) -> tuple[InstanceRecord, ...]:
        with self.call("records") as world:
            return tuple(world.records.values())

    def open_case(self, case: Case, *, max_in_flight: int | None) -> None:
        with self.call("open_case") as world:
            if case.instance in world.cases:
                return
            if case.role is Role.CONTROL_PLANE:
                self._take_slot(case.instance, [CONTROL_PLANES_PLACE])
            elif max_in_flight is not None:
                self._take_slot(case.instance, range(max_in_flight))
            world.slot_waiters = [one for one in world.slot_waiters if one != case.instance]
            world.cases[case.instance] = case
            world.taken_down.pop(case.instance, None)
            cleaning = [one for one in world.cases.values() if one.phase is Phase.CLEANING]
            world.most_control_planes_in_flight = max(
                world.most_control_planes_in_flight,
                sum(one.role is Role.CONTROL_PLANE for one in cleaning),
            )
            world.most_in_flight = max(world.most_in_flight, len(used_slots(world.cases.values())))

    def _take_slot(self, instance: InstanceId, slots: Sequence[int]) -> None:
        free = [slot for slot in slots if slot not in self.world.places]
        if not free:
            raise RefusedError(f"all {len(slots)} slots for clean-ups are taken")
        self.world.places[free[0]] = instance

    def save_slot_waiter(self, instance: InstanceId, *, at: datetime) -> None:
        with self.call("save_slot_waiter") as world:
            if instance not in world.slot_waiters:
                world.slot_waiters.append(instance)

    def take_slot_waiter(self) -> InstanceId | None:
        with self.call("take_slot_waiter") as world:
            return world.slot_waiters.pop() if world.slot_waiters else None

    def reserve_repair_slot(
        self, instance: InstanceId, *, max_in_flight: int, now: datetime, until: datetime
    ) -> None:
        with self.call("reserve_repair_slot") as world:
            if (
                sum(end > now for one, end in world.taken_down.items() if one != instance)
                >= max_in_flight
            ):
                raise RefusedError(f"all {max_in_flight} slots for repairs are taken")
            world.taken_down[instance] = until

    def free_cleanup_slot(self, instance: InstanceId) -> None:
        with self.call("free_cleanup_slot") as world:
            if case := world.cases.get(instance):
                world.cases[instance] = replace(case, phase=Phase.REPLACING)
                self._delete_slot_request(instance)

    def close_case(self, instance: InstanceId) -> None:
        with self.call("close_case") as world:
            world.cases.pop(instance, None)
            self._delete_slot_request(instance)

    def _delete_slot_request(self, instance: InstanceId) -> None:
        self.world.places = {
            place: holder for place, holder in self.world.places.items() if holder != instance
        }

    def save_instance(self, record: InstanceRecord) -> None:
        with self.call("save_instance") as world:
            if world.records.setdefault(record.instance, record).node_name == record.node_name:
                world.records[record.instance] = record

    def acquire_once(self, key: str, *, now: datetime, within: timedelta) -> bool:
        with self.call("acquire_once") as world:
            if key in world.said and world.said[key] > now:
                return False
            world.said[key], world.said_at[key] = now + within, now
            return True

    def set_flag(self, key: str, *, now: datetime, within: timedelta) -> None:
        with self.call("set_flag") as world:
            world.said[key], world.said_at[key] = now + within, now

    def set_flags(self, keys: Sequence[str], *, now: datetime, within: timedelta) -> None:
        with self.call("set_flags") as world:
            for key in keys:
                world.said[key], world.said_at[key] = now + within, now

    def flag_set_at(self, key: str, *, now: datetime) -> datetime | None:
        with self.call("flag_set_at") as world:
            return world.said_at[key] if key in world.said and world.said[key] > now else None

    def clear_flag(self, key: str) -> None:
        with self.call("clear_flag") as world:
            world.said.pop(key, None)

    def repair_records(self, *, now: datetime) -> tuple[RepairRecord, ...]:
        with self.call("repair_records") as world:
            return self._unexpired(world.repair_records.values(), now)

    def save_repair_record(self, doubt: RepairRecord, *, at: datetime) -> None:
        with self.call("save_repair_record") as world:
            world.repair_records[doubt.instance] = doubt
            world.expires_at[doubt] = at + REPAIR_RECORDS_KEPT

    def delete_repair_record(self, instance: InstanceId) -> None:
        with self.call("delete_repair_record") as world:
            world.repair_records.pop(instance, None)

    def breakers_and_work(
        self, *, now: datetime
    ) -> tuple[tuple[CircuitBreaker, ...], bool, ZoneRecord, ConditionRecord]:
        with self.call("breakers") as world:
            still_open = (breaker for breaker in world.breakers.values() if breaker.until > now)
            return tuple(still_open), world.is_renewing, world.zones.record, world.conditions

    def condition_record(self) -> ConditionRecord:
        with self.call("condition_record") as world:
            return world.conditions

    def save_condition_record(self, record: ConditionRecord) -> None:
        with self.call("save_condition_record") as world:
            world.conditions = record

    def zone_record(self) -> ZoneRecord:
        with self.call("zone_record") as world:
            return world.zones.record

    def save_zone_record(self, record: ZoneRecord) -> None:
        with self.call("save_zone_record") as world:
            if record.version != world.zones.record.version + 1:
                raise ConflictError("another pass has changed the record of the zones")
            world.zones.record = record

    def set_renewing(self, is_renewing: bool) -> None:
        with self.call("set_renewing") as world:
            world.is_renewing = is_renewing

    def renewals(self) -> tuple[Renewal, ...]:
        with self.call("renewals") as world:
            return tuple(world.renewals.values())

    def renewal(self, group: str) -> Renewal | None:
        with self.call("renewal") as world:
            return world.renewals.get(group)

    def save_renewal(self, renewal: Renewal) -> None:
        with self.call("save_renewal") as world:
            world.renewals[renewal.group] = renewal

    def renewal_requests(self) -> tuple[RenewalRequest, ...]:
        with self.call("renewal_requests") as world:
            return tuple(world.renewal_requests.values())

    def save_renewal_request(self, request: RenewalRequest) -> None:
        with self.call("save_renewal_request") as world:
            world.renewal_requests[request.group] = request

    def evicted(self) -> tuple[Evicted, ...]:
        with self.call("evicted") as world:
            return tuple(world.evicted.values())

    def save_evicted(self, evicted: Evicted) -> None:
        with self.call("save_evicted") as world:
            world.evicted.setdefault(evicted.instance, evicted)

    def delete_evicted(self, instance: InstanceId) -> None:
        with self.call("delete_evicted") as world:
            world.evicted.pop(instance, None)

    def save_open_breaker(self, breaker: CircuitBreaker) -> None:
        with self.call("save_open_breaker") as world:
            world.breakers[breaker.scope] = breaker

    def observations(self) -> tuple[Observation, ...]:
        with self.call("observations") as world:
            return tuple(world.observations.values())

    def save_observation(self, observation: Observation) -> None:
        with self.call("save_observation") as world:
            world.observations[observation.instance, observation.since] = observation

    def write_history(self, instance: InstanceId, at: datetime, entry: dict[str, object]) -> None:
        with self.call("write_history") as world:
            world.history.append((instance, {"at": at.isoformat(), **entry}))

    def pause(self, pause: Pause) -> None:
        with self.call("pause") as world:
            world.pauses[pause.subject] = pause

    def resume(self, subject: str) -> None:
        with self.call("resume") as world:
            world.pauses.pop(subject, None)

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        with self.call("invitation") as world:
            return world.invitations.get(instance, Absent())

    def invitations(self) -> tuple[Invitation, ...]:
        with self.call("invitations") as world:
            return tuple(world.invitations.values())

    def save_invitation(self, invitation: Invitation) -> None:
        with self.call("save_invitation") as world:
            world.invitations[invitation.instance] = invitation

    def save_pending_alert(self, aside: PendingAlert, *, at: datetime) -> None:
        with self.call("save_pending_alert") as world:
            world.aside = [*(one for one in world.aside if one.key != aside.key), aside]

    def save_active_alert(
        self, message: AlertMessage, recurrence: Recurrence, *, at: datetime
    ) -> None:
        with self.call("save_active_alert") as world:
            world.active_alerts[message.key, recurrence.subject] = (message, at + recurrence.within)

    def active_alerts(self, *, now: datetime) -> tuple[AlertMessage, ...]:
        with self.call("active_alerts") as world:
            return tuple(message for message, until in world.active_alerts.values() if until > now)

    def save_first_seen(
        self, times: Mapping[str, datetime], *, now: datetime, within: timedelta
    ) -> None:
        with self.call("save_first_seen") as world:
            world.first_seen, world.first_seen_until = dict(times), now + within

    def first_seen(self, *, now: datetime) -> Mapping[str, datetime]:
        with self.call("first_seen") as world:
            return dict(world.first_seen) if world.first_seen_until > now else {}

    def known_groups(self):
        with self.call("known_groups") as world:
            known = world.known_groups.items()
            return {name: replace(one, tags=current_tags(one.tags)) for name, one in known}

    def save_known_groups(self, groups):
        with self.call("save_known_groups") as world:
            world.known_groups = dict(groups)

    def lease_readings(self) -> tuple[LeaseReading, ...]:
        with self.call("lease_readings") as world:
            return world.lease_readings

    def save_lease_readings(self, readings: Sequence[LeaseReading]) -> None:
        with self.call("save_lease_readings") as world:
            world.lease_readings = tuple(readings)

    def hosts(self, *, now):
        with self.call("hosts") as world:
            hosts, until = world.hosts
            return hosts if now < until else ()

    def save_hosts(self, hosts, *, now, within):
        with self.call("save_hosts") as world:
            world.hosts = (tuple(hosts), now + within)

    def silent_hosts(self, *, now):
        with self.call("silent_hosts") as world:
            found = world.silent_hosts
            return found if found and now - found.at < found.kept_for else None

    def save_silent_hosts(self, found):
        with self.call("save_silent_hosts") as world:
            world.silent_hosts = found

    def undone_marks(self, *, now):
        with self.call("undone_marks") as world:
            return tuple(sorted(one for one in world.undone_marks if now - one[1] < UNDONE_KEPT))

    def save_undone_mark(self, machine, marked_at):
        with self.call("save_undone_mark") as world:
            world.undone_marks.add((machine, marked_at))

    def pending_alerts(self) -> tuple[PendingAlert, ...]:
        with self.call("pending_alerts") as world:
            return tuple(world.aside)

    def delete_pending_alerts(self, asides: Iterable[PendingAlert]) -> None:
        with self.call("delete_pending_alerts") as world:
            world.aside = [one for one in world.aside if one not in asides]

    def history(self, instance: InstanceId) -> tuple[dict[str, Any], ...]:
        with self.call("history") as world:
            own = (entry for machine, entry in world.history if machine == instance)
            return tuple(sorted(own, key=lambda entry: entry.get("at", "")))

    def save_evidence(self, machine: InstanceId, evidence: MachineEvidence) -> None:
        with self.call("save_evidence") as world:
            world.evidence.append((machine, evidence))

    def evidence(self, machine: InstanceId, *, now: datetime) -> tuple[MachineEvidence, ...]:
        with self.call("evidence") as world:
            return tuple(one for of, one in world.evidence if of == machine and now < one.at + KEPT)

    def save_worker_admission(self, admission: Admission) -> None:
        with self.call("save_worker_admission") as world:
            world.admissions[admission.instance] = admission

    def admission(self) -> Admission | Absent:
        with self.call("admission") as world:
            return world.admission or Absent()

    def admit_control_plane(self, admission: Admission, *, now: datetime) -> bool:
        with self.call("admit_control_plane") as world:
            there = world.admission
            if there and there.instance != admission.instance and there.deadline > now:
                return False
            world.admission = admission
            return True

    def end_admission(self, instance: InstanceId) -> None:
        with self.call("end_admission") as world:
            if world.admission and world.admission.instance == instance:
                world.admission = None

    def acquire_lease(self, holder: str, *, now: datetime, until: datetime) -> bool:
        with self.call("acquire_lease") as world:
            if world.lease and world.lease[0] != holder and world.lease[1] > now:
                return False
            world.lease = (holder, until)
            return True

    def release_lease(self, holder: str) -> None:
        with self.call("release_lease") as world:
            if world.lease and world.lease[0] == holder:
                world.lease = None

    def last_control_plane_pass(self) -> datetime | None:
        with self.call("last_control_plane_pass") as world:
            return world.control_plane_seen_at

    def set_last_control_plane_pass(self, at: datetime) -> None:
        with self.call("set_last_control_plane_pass") as world:
            world.control_plane_seen_at = at

    def stored_snapshot(self) -> StoredSnapshot | None:
        with self.call("stored_snapshot") as world:
            if not world.snapshots:
                return None
            return self._stored(*max(reversed(world.snapshots), key=lambda one: one[0]))

    def _stored(self, at: datetime, key: str) -> StoredSnapshot:
        known = self.world.snapshot_details.get(key)
        if known is None:
            return StoredSnapshot(key, at)
        return stored_snapshot_of(without_none(snapshot_attributes(known, at)))

    def regular_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        with self.call("regular_snapshots") as world:
            early = {one for one in world.snapshots if one[0].replace(microsecond=0) <= until}
            found = sorted(early, reverse=True)
            return tuple(self._stored(*one) for one in found[:count])

    def frequent_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        with self.call("frequent_snapshots") as world:
            return tuple(one for one in reversed(world.disks.frequent) if one.at <= until)[:count]

    def schedule_snapshots(self, every: timedelta, bucket: str, *, until: datetime) -> None:
        with self.call("schedule_snapshots") as world:
            world.disks.schedule = (every, until)

    def frequent_snapshot_error(self) -> str:
        with self.call("frequent_snapshot_error") as world:
            return world.disks.timer_error

    def save_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        with self.call("save_snapshot") as world:
            world.snapshots.append((at, snapshot.key))
            world.snapshot_details[snapshot.key] = snapshot

    def lasting_snapshot(self) -> StoredSnapshot | None:
        with self.call("lasting_snapshot") as world:
            return world.lasting_snapshot

    def save_lasting_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        with self.call("save_lasting_snapshot") as world:
            world.lasting_snapshot = stored_snapshot_of(
                without_none(snapshot_attributes(snapshot, at))
            )

    def restore(self) -> Restore | None:
        with self.call("restore") as world:
            return world.restore

    def save_restore(self, restore: Restore) -> None:
        with self.call("save_restore") as world:
            if restore.version != 1 + (world.restore.version if world.restore else 0):
                raise ConflictError("another pass has changed the restore since it was read")
            world.restore = restore

    def saved_volumes(self, instance=""):
        with self.call("saved_volumes") as world:
            return tuple(
                one for one in world.saved_volumes.values() if instance in ("", one.instance)
            )

    def put_saved_volumes(self, saved):
        with self.call("put_saved_volumes") as world:
            world.saved_volumes[saved.instance, saved.started_at] = saved

    def delete_saved_volumes(self, saved):
        with self.call("delete_saved_volumes") as world:
            world.saved_volumes.pop((saved.instance, saved.started_at), None)

    def drain(self, instance, *, now):
        with self.call("drain") as world:
            record, at = world.drains.get(instance, (None, now))
            return record if now - at < REMEMBERED_FOR else None

    def save_drain(self, record, *, now):
        with self.call("save_drain") as world:
            world.drains[record.instance] = record, now

    def open_incidents(self):
        with self.call("open_incidents") as world:
            records = tuple(one for _, one in sorted(world.open_records.items()))
            return OpenRecords(world.records_since, records, dict(world.incident_news))

    def begin_incident_records(self, at):
        with self.call("begin_incident_records") as world:
            world.records_since = world.records_since or at

    def save_incident_news(self, news):
        with self.call("save_incident_news") as world:
            world.incident_news[news.instance] = news

    def delete_incident_news(self, news):
        with self.call("delete_incident_news") as world:
            if world.incident_news.get(news.instance) == news:
                del world.incident_news[news.instance]

    def save_open_incident(self, record):
        with self.call("save_open_incident") as world:
            world.open_records[record.key] = record

    def save_finished_incident(self, record):
        with self.call("save_finished_incident") as world:
            world.finished_records[record.key] = record

    def delete_open_incident(self, record):
        with self.call("delete_open_incident") as world:
            world.open_records.pop(record.key, None)

    def finished_incident(self, key):
        with self.call("finished_incident") as world:
            return world.finished_records.get(key)

    def finished_incidents(self):
        with self.call("finished_incidents") as world:
            return iter([one for _, one in sorted(world.finished_records.items(), reverse=True)])

    def rehearsals(self):
        with self.call("rehearsals") as world:
            return world.disks.rehearsals

    def save_rehearsals(self, rehearsals):
        with self.call("save_rehearsals") as world:
            if rehearsals.version != 1 + world.disks.rehearsals.version:
                raise ConflictError("another pass has changed the rehearsal since it was read")
            world.disks.rehearsals = rehearsals

    def rehearsal_requested_at(self):
        with self.call("rehearsal_requested_at") as world:
            return world.disks.rehearsal_requested_at

    def save_rehearsal_request(self, at):
        with self.call("save_rehearsal_request") as world:
            world.disks.rehearsal_requested_at = at

    def upkeep(self):
        with self.call("upkeep") as world:
            return world.upkeep.stored

    def save_upkeep(self, upkeep):
        with self.call("save_upkeep") as world:
            world.upkeep.stored = upkeep

    def membership(self) -> Membership | None:
        with self.call("membership") as world:
            return world.disks.stored_membership

    def save_membership(self, membership: Membership) -> None:
        with self.call("save_membership") as world:
            world.disks.stored_membership = membership

    def restore_to_stop(self) -> int | None:
        with self.call("restore_to_stop") as world:
            return world.disks.restore_to_stop

    def save_restore_to_stop(self, number: int) -> None:
        with self.call("save_restore_to_stop") as world:
            world.disks.restore_to_stop = number

    def restore_request(self) -> RestoreRequest | None:
        with self.call("restore_request") as world:
            return world.restore_request

    def save_restore_request(self, request: RestoreRequest) -> None:
        with self.call("save_restore_request") as world:
            world.restore_request = request

    def snapshot_begun(self) -> RunningSnapshot | Absent:
        with self.call("snapshot_begun") as world:
            return world.snapshot_begun or Absent()

    def begin_snapshot(self, begun: RunningSnapshot, *, now: datetime, until: datetime) -> bool:
        with self.call("write_snapshot_begun") as world:
            there = world.snapshot_begun
            over = (
                there and there.key == begun.key
                if begun.command
                else world.snapshot_begun_until <= now
            )
            if there and not over:
                return False
            world.snapshot_begun, world.snapshot_begun_until = begun, until
            return True

    def end_snapshot(self, begun: RunningSnapshot) -> None:
        with self.call("end_snapshot") as world:
            if world.snapshot_begun and world.snapshot_begun.key == begun.key:
                world.snapshot_begun = None
