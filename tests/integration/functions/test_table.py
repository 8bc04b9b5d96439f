"""The table stores the state that AWS and Kubernetes cannot report.

Its conditional writes stay correct when passes run concurrently.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.clients.table.state_store import StateStore
from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import AlertAttributes, AlertKind, PendingAlert
from functions.domain.etcd.members import RunningSnapshot, Snapshot, StoredSnapshot
from functions.domain.machine.facts import Absent, Case, FailedLaunch, Phase
from functions.domain.objects.join_records import Admission, Invitation, JoinState
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.known_groups import KnownGroup
from functions.errors import ConflictError, RefusedError
from tests.integration.functions.surroundings import Clients
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    THREE,
    TWO,
    WORKERS,
    approval,
    case,
    join,
    machine,
    pause,
    record,
)


def open_case(table: StateStore, of: InstanceId, *, max_in_flight: int = 2) -> None:
    table.open_case(case(of), max_in_flight=max_in_flight)


def test_an_empty_table_has_no_state(table: StateStore) -> None:
    memory = table.load_instance_state(ONE, now=NOW)
    assert (memory.case, memory.record, memory.pauses, memory.in_flight) == (
        None,
        None,
        (),
        frozenset(),
    )


@pytest.mark.parametrize("opened", [case(), case(group=None, node_name=None)])
def test_a_case_is_read_as_it_was_opened(table: StateStore, opened: Case) -> None:
    table.open_case(opened, max_in_flight=2)
    memory = table.load_instance_state(ONE, now=NOW)
    assert memory.case == opened
    assert memory.in_flight == {ONE}
    assert table.load_instance_state(TWO, now=NOW).case is None


def test_opening_a_case_twice_does_not_change_it(table: StateStore) -> None:
    open_case(table, ONE)
    table.open_case(case(opened_at=NOW + timedelta(hours=1)), max_in_flight=2)
    assert table.cases() == (case(),)


def test_a_slot_is_free_again_after_the_cleanup_of_a_machine(table: StateStore) -> None:
    open_case(table, ONE)
    open_case(table, TWO)
    with pytest.raises(RefusedError, match="all 2 slots for clean-ups are taken"):
        open_case(table, THREE)
    table.free_cleanup_slot(ONE)
    open_case(table, THREE)
    assert table.load_instance_state(ONE, now=NOW).in_flight == {TWO, THREE}
    assert {one.instance: one.phase for one in table.cases()}[ONE] is Phase.REPLACING


def test_closing_a_case_frees_its_slot(table: StateStore) -> None:
    for of in (ONE, TWO, THREE):
        open_case(table, of, max_in_flight=1)
        table.close_case(of)
    assert table.cases() == ()


def test_freeing_a_slot_and_closing_a_case_can_be_repeated(table: StateStore) -> None:
    open_case(table, ONE)
    for _ in range(2):
        table.free_cleanup_slot(ONE)
    for _ in range(2):
        table.close_case(ONE)
    table.free_cleanup_slot(ONE)
    assert table.cases() == ()
    open_case(table, TWO, max_in_flight=1)


class Meanwhile:
    """A DynamoDB client that calls `happens` right before the first call of `before`."""

    def __init__(self, client: Any, happens: Any, before: str = "transact_write_items") -> None:
        self._client = client
        self._happens = happens
        self._before = before

    def __getattr__(self, name: str) -> Any:
        if name == self._before:
            happens, self._happens = self._happens, lambda: None
            happens()
        return getattr(self._client, name)


@pytest.mark.parametrize("late", ["free_cleanup_slot", "close_case"])
def test_a_late_pass_never_frees_the_slot_of_another_machine(
    clients: Clients, real_table: StateStore, late: str
) -> None:
    open_case(real_table, ONE, max_in_flight=1)

    def other_pass_is_faster() -> None:
        real_table.free_cleanup_slot(ONE)
        open_case(real_table, TWO, max_in_flight=1)

    slow = StateStore(Meanwhile(clients("dynamodb"), other_pass_is_faster), table="regrow-drill")
    with pytest.raises(ConflictError, match=f"another pass has changed the case of {ONE}"):
        getattr(slow, late)(ONE)
    assert real_table.load_instance_state(ONE, now=NOW).in_flight == {TWO}
    with pytest.raises(RefusedError):
        open_case(real_table, THREE, max_in_flight=1)


@pytest.mark.parametrize("before", ["get_item", "get_paginator", "transact_write_items"])
def test_two_passes_that_open_the_same_case_at_once_open_one(
    clients: Clients, real_table: StateStore, before: str
) -> None:
    faster = StateStore(clients("dynamodb"), table="regrow-drill")
    slow = StateStore(
        Meanwhile(clients("dynamodb"), lambda: open_case(faster, ONE), before), table="regrow-drill"
    )
    open_case(slow, ONE)
    assert real_table.cases() == (case(),)
    open_case(real_table, TWO)
    assert real_table.load_instance_state(ONE, now=NOW).in_flight == {ONE, TWO}
    with pytest.raises(RefusedError):
        open_case(real_table, THREE)
    real_table.free_cleanup_slot(ONE)
    assert real_table.load_instance_state(ONE, now=NOW).in_flight == {TWO}


@pytest.mark.parametrize("then", ["free_cleanup_slot", "close_case"])
def test_a_case_continues_if_its_slot_is_lost(
    clients: Clients, real_table: StateStore, then: str
) -> None:
    open_case(real_table, ONE)
    clients("dynamodb").delete_item(
        TableName="regrow-drill", Key={"pk": {"S": "flight"}, "sk": {"S": "0"}}
    )
    getattr(real_table, then)(ONE)
    assert real_table.load_instance_state(ONE, now=NOW).in_flight == frozenset()


def take_down(table: StateStore, one: InstanceId, minutes: float = 0) -> None:
    now = NOW + timedelta(minutes=minutes)
    table.reserve_repair_slot(one, max_in_flight=2, now=now, until=now + timedelta(minutes=5))


def test_no_more_machines_are_taken_down_for_repair_at_once_than_there_are_slots(
    table: StateStore,
) -> None:
    take_down(table, ONE)
    take_down(table, TWO, 1)
    # The next repair step of the same machine takes no second slot.
    take_down(table, ONE, 2)
    with pytest.raises(RefusedError, match="all 2 slots for repairs are taken"):
        take_down(table, THREE, 5)
    take_down(table, THREE, 6)
    assert table.load_instance_state(ONE, now=NOW).in_flight == frozenset()


def test_a_dead_machine_does_not_wait_for_slots_of_repairs(table: StateStore) -> None:
    take_down(table, ONE)
    take_down(table, TWO)
    open_case(table, THREE, max_in_flight=1)
    open_case(table, ONE)
    assert table.load_instance_state(ONE, now=NOW).in_flight == {ONE, THREE}


def test_a_machine_that_died_during_its_repair_frees_its_repair_slot(
    table: StateStore,
) -> None:
    take_down(table, ONE)
    take_down(table, TWO)
    open_case(table, ONE)
    take_down(table, THREE, 1)
    with pytest.raises(RefusedError, match="all 2 slots for repairs are taken"):
        take_down(table, ONE, 1)


def test_the_first_record_of_a_machine_is_kept_unless_its_node_is_created_again(
    table: StateStore,
) -> None:
    table.save_instance(record())
    table.save_instance(replace(record(), node_name="another", node_uid="another", first_seen=NOW))
    assert table.load_instance_state(ONE, now=NOW).record == record()
    anew = replace(record(), node_uid="another")
    table.save_instance(anew)
    assert table.load_instance_state(ONE, now=NOW).record == anew
    assert {record.instance for record in table.records()} == {ONE}


def test_a_terminated_machine_keeps_its_record_but_is_no_longer_listed(
    table: StateStore,
) -> None:
    table.save_instance(record())
    # A pass that was killed repeats this call.
    for _ in range(2):
        table.archive_instance(ONE, at=NOW)
        assert table.records() == ()
        assert table.load_instance_state(ONE, now=NOW).record == replace(
            record(), is_terminated=True
        )
    archived = replace(record(), is_terminated=True)
    assert table.ended_instances(since=NOW) == ((archived, NOW),)
    assert table.ended_instances(since=NOW + timedelta(seconds=1)) == ()
    table.archive_instance(TWO, at=NOW)
    assert table.load_instance_state(TWO, now=NOW).record is None


@pytest.mark.parametrize("hours", [0, 1, 2, 3])
def test_ended_machines_are_listed_oldest_first_however_far_back(table, hours):
    machines = [(ONE, NOW - timedelta(hours=2)), (TWO, NOW - timedelta(hours=1))]
    for one, at in machines:
        table.save_instance(replace(record(), instance=one))
        table.archive_instance(one, at=at)
    since = NOW - timedelta(hours=hours)
    assert table.ended_instances(since=since) == tuple(
        (replace(record(), instance=one, is_terminated=True), at)
        for one, at in machines
        if at >= since
    )


def test_all_pages_of_records_are_read(table: StateStore) -> None:
    # DynamoDB ends a page of results at 1 MB.
    long = "g" * 10_000
    for number in range(1, 111):
        table.save_instance(record(machine(number), group=long))
    assert len(table.records()) == 110


def test_a_pause_applies_until_its_end_and_can_be_replaced_and_ended(table: StateStore) -> None:
    table.pause(pause(minutes=10))
    table.pause(pause(minutes=20))
    table.pause(pause(ONE))
    assert set(table.load_instance_state(ONE, now=NOW).pauses) == {pause(minutes=20), pause(ONE)}
    assert table.load_instance_state(ONE, now=NOW + timedelta(minutes=20)).pauses == (pause(ONE),)
    table.resume(CLUSTER)
    table.resume(ONE)
    table.resume(ONE)
    assert table.pauses() == ()


def test_a_flag_can_be_acquired_only_once_within_its_time(table: StateStore) -> None:
    hour = timedelta(hours=1)
    times = [timedelta(0), timedelta(minutes=59), hour, timedelta(minutes=61)]
    said = [table.acquire_once("refused#i", now=NOW + after, within=hour) for after in times]
    assert said == [True, False, True, False]
    assert table.acquire_once("refused#other", now=NOW, within=hour)


def test_the_time_of_a_flag_is_known_until_it_expires(table: StateStore) -> None:
    hour = timedelta(hours=1)
    assert table.flag_set_at("holds#i", now=NOW) is None
    for after in (timedelta(0), timedelta(minutes=20)):
        table.acquire_once("holds#i", now=NOW + after, within=hour)
    assert table.flag_set_at("holds#i", now=NOW + timedelta(minutes=59)) == NOW
    assert table.flag_set_at("holds#i", now=NOW + hour) is None


def test_only_one_of_many_simultaneous_calls_acquires_a_flag(table: StateStore) -> None:
    with ThreadPoolExecutor(4) as together:
        said = list(
            together.map(
                lambda _: table.acquire_once("x", now=NOW, within=timedelta(hours=1)), range(8)
            )
        )
    assert said.count(True) == 1


def test_history_is_returned_for_one_machine_with_the_oldest_entry_first(table: StateStore) -> None:
    for after_s in (2.5, 0, 1, 2):
        table.write_history(
            ONE, NOW + timedelta(seconds=after_s), {"after_s": after_s, "steps": []}
        )
    table.write_history(TWO, NOW, {"after_s": -1})
    assert [entry["after_s"] for entry in table.history(ONE)] == [0, 1, 2, 2.5]
    assert table.history(ONE)[0] == {"at": "2026-11-21T12:00:00+00:00", "after_s": 0, "steps": []}


def test_temporary_items_have_a_time_to_live(clients: Clients, real_table: StateStore) -> None:
    real_table.write_history(ONE, NOW, {})
    real_table.acquire_once("x", now=NOW, within=timedelta(hours=1))
    real_table.pause(pause())
    items = clients("dynamodb").scan(TableName="regrow-drill")["Items"]
    assert {
        item["pk"]["S"]: int(item["expires_at"]["N"]) - int(NOW.timestamp()) for item in items
    } == {
        f"history#{ONE}": 30 * 86_400,
        "said": 3600,
        "pause": 7200,
    }


LATER_LAUNCH = join(launched_at=NOW, token_id="zzz999")


def test_the_join_record_of_each_launch_is_read_as_it_was_written(
    real_table: StateStore,
) -> None:
    ended = join(state=JoinState.ENDED, secret_uid="uid", end_reason="it has joined")
    real_table.write_join(ended, instead_of=None, keep_until=None)
    real_table.write_join(LATER_LAUNCH, instead_of=None, keep_until=None)
    real_table.write_join(join(TWO), instead_of=None, keep_until=None)
    assert real_table.joins_of(ONE) == (ended, LATER_LAUNCH)
    assert real_table.load_instance_state(ONE, now=NOW).joins == (ended, LATER_LAUNCH)
    assert set(real_table.joins()) == {ended, LATER_LAUNCH, join(TWO)}


def test_a_launch_has_one_join_record_even_if_many_calls_write_it(real_table: StateStore) -> None:
    def write(number: int) -> bool:
        try:
            real_table.write_join(
                join(token_id=f"abc{number:03}"), instead_of=None, keep_until=None
            )
        except ConflictError:
            return False
        return True

    with ThreadPoolExecutor(8) as together:
        written = list(together.map(write, range(16)))
    assert sum(written) == 1
    assert [record.token_id for record in real_table.joins()] == [f"abc{written.index(True):03}"]


def test_a_join_record_is_replaced_only_if_it_is_unchanged(real_table: StateStore) -> None:
    first, second = join(), join(token_id="def456")
    real_table.write_join(first, instead_of=None, keep_until=None)
    real_table.write_join(second, instead_of=first, keep_until=None)
    with pytest.raises(ConflictError, match="has changed since it was read"):
        real_table.write_join(join(state=JoinState.ENDED), instead_of=first, keep_until=None)
    assert real_table.joins() == (second,)


def test_a_join_record_that_can_be_deleted_has_an_expiry(
    real_table: StateStore, clients: Clients
) -> None:
    real_table.write_join(join(), instead_of=None, keep_until=NOW + timedelta(days=30))
    (item,) = clients("dynamodb").scan(TableName="regrow-drill")["Items"]
    assert item["expires_at"] == {"N": str(int((NOW + timedelta(days=30)).timestamp()))}
    assert real_table.joins() == (join(keep_until=NOW + timedelta(days=30)),)


def test_the_admitted_control_plane_is_read_as_it_was_written(
    real_table: StateStore, clients: Clients
) -> None:
    assert real_table.admission() == Absent()
    until, written_at = NOW + timedelta(minutes=10), NOW
    said = {"instance": ONE, "until": until.isoformat(), "written_at": written_at.isoformat()}
    item = {"pk": "control-plane", "sk": "admission", **said}
    clients("dynamodb").put_item(
        TableName="regrow-drill", Item={key: {"S": value} for key, value in item.items()}
    )
    assert real_table.admission() == Admission(ONE, until, written_at)


def test_the_join_deadline_is_stored_for_workers_and_for_the_admitted_control_plane(
    real_table: StateStore,
) -> None:
    worker, control_plane = (Admission(one, NOW + timedelta(minutes=8), NOW) for one in (ONE, TWO))
    assert (
        real_table.admission_of(ONE),
        real_table.load_instance_state(ONE, now=NOW).admission,
    ) == (
        Absent(),
        None,
    )
    real_table.save_worker_admission(worker)
    assert real_table.admit_control_plane(control_plane, now=NOW)
    assert [real_table.admission_of(one) for one in (ONE, TWO, THREE)] == [
        worker,
        control_plane,
        Absent(),
    ]
    # This machine was healthy before and has started again.
    real_table.save_instance(record())
    assert real_table.load_instance_state(ONE, now=NOW).admission == worker
    real_table.save_worker_admission(worker.extended(NOW + timedelta(minutes=1)))
    assert real_table.admission_of(ONE) == worker.extended(NOW + timedelta(minutes=1))


def test_the_time_of_the_last_control_plane_pass_is_stored(table: StateStore) -> None:
    assert table.last_control_plane_pass() is None
    for at in (NOW, NOW + timedelta(minutes=1)):
        table.set_last_control_plane_pass(at)
        assert table.last_control_plane_pass() == at


def test_the_lasting_snapshot_has_a_record_of_its_own(table: StateStore) -> None:
    table.save_snapshot(Snapshot("etcd/1.db", 1, "1", 1), at=NOW)
    assert table.lasting_snapshot() is None
    table.save_lasting_snapshot(Snapshot("etcd/lasting/1/a.db", 1, "1", 2), at=NOW)
    assert table.lasting_snapshot() == StoredSnapshot("etcd/lasting/1/a.db", NOW, 2)
    assert table.stored_snapshot() == StoredSnapshot("etcd/1.db", NOW, 1)


def test_the_newest_snapshot_is_stored_with_its_key_and_time(table: StateStore) -> None:
    assert table.stored_snapshot() is None
    for number in (1, 2):
        table.save_snapshot(
            Snapshot(f"etcd/{number}.db", 1, "1", 1), at=NOW + timedelta(hours=number)
        )
    assert table.stored_snapshot() == StoredSnapshot("etcd/2.db", NOW + timedelta(hours=2), 1)


def test_only_one_snapshot_runs_at_a_time_until_it_ends_or_times_out(
    table: StateStore,
) -> None:
    later, until = NOW + timedelta(minutes=1), NOW + timedelta(minutes=3)
    first, second = RunningSnapshot(ONE, "etcd/1.db", NOW), RunningSnapshot(TWO, "etcd/2.db", later)
    assert table.snapshot_begun() == Absent()
    assert table.begin_snapshot(first, now=NOW, until=until)
    assert not table.begin_snapshot(first, now=NOW, until=until), "two passes of the same second"
    assert not table.begin_snapshot(second, now=later, until=until)
    assert table.snapshot_begun() == first
    told = replace(first, command="0f6e1c52")
    assert table.begin_snapshot(told, now=NOW, until=until)
    table.end_snapshot(second)
    assert table.snapshot_begun() == told
    assert table.begin_snapshot(second, now=until, until=until + timedelta(minutes=3))
    assert not table.begin_snapshot(told, now=until, until=until)
    table.end_snapshot(second)
    assert table.snapshot_begun() == Absent()


def test_an_approval_is_read_as_it_was_written_and_replaced_only_if_it_is_unchanged(
    real_table: StateStore,
) -> None:
    nothing, client = (
        approval(),
        approval(client_uid="uid", client_key_sha256="ab" * 32, client_approved_at=NOW),
    )
    both = replace(
        client,
        serving_uid="other",
        serving_key_sha256="cd" * 32,
        serving_approved_at=NOW,
        denial_reason="it lied",
    )
    real_table.write_approval(nothing, instead_of=None, keep_until=NOW + timedelta(days=400))
    real_table.write_approval(client, instead_of=nothing, keep_until=NOW + timedelta(days=400))
    with pytest.raises(ConflictError):
        real_table.write_approval(nothing, instead_of=both, keep_until=NOW + timedelta(days=400))
    real_table.write_approval(both, instead_of=client, keep_until=NOW + timedelta(days=400))
    assert real_table.approvals_of(ONE) == (both,)
    # A machine without a join record has no approvals.
    assert real_table.load_instance_state(ONE, now=NOW).approvals == ()
    real_table.write_join(join(ONE), instead_of=None, keep_until=None)
    assert real_table.load_instance_state(ONE, now=NOW).approvals == (both,)


def test_failed_launches_are_counted_for_their_group_until_they_expire(
    table: StateStore,
) -> None:
    ours, other = FailedLaunch(WORKERS, ONE), FailedLaunch("other-worker", TWO)
    for one in (ours, ours, other):
        table.record_failed_launch(one, at=NOW)
    assert set(table.failed_launches(now=NOW)) == {ours, other}
    assert set(table.load_instance_state(THREE, now=NOW).failed_launches) == {ours, other}
    assert table.failed_launches(now=NOW + timedelta(days=2)) == ()
    table.reset_failed_launches(WORKERS)
    assert table.failed_launches(now=NOW) == (other,)


def test_an_invitation_is_for_one_launch_and_the_latest_counts(table: StateStore) -> None:
    first = Invitation(ONE, NOW, NOW + timedelta(minutes=8))
    later = replace(first, until=NOW + timedelta(minutes=9))
    assert (table.invitation(ONE), table.invitations()) == (Absent(), ())
    table.save_invitation(first)
    table.save_invitation(later)
    assert (table.invitation(ONE), table.invitations()) == (later, (later,))
    assert table.invitation(TWO) == Absent()


def test_a_postponed_alert_is_kept_unchanged_until_it_is_sent(table: StateStore) -> None:
    refused = PendingAlert(
        f"refused#{ONE}",
        "it is left alone",
        "why",
        AlertAttributes(AlertKind.REFUSED, ONE, WORKERS),
    )
    other = PendingAlert(
        f"never-joined#{TWO}",
        "it never joined",
        "",
        AlertAttributes(AlertKind.FAILED, TWO, critical=True),
    )
    for one in (refused, refused, other):
        table.save_pending_alert(one, at=NOW)
    assert set(table.pending_alerts()) == {refused, other}
    table.delete_pending_alerts([refused])
    assert table.pending_alerts() == (other,)


def test_a_flag_counts_as_acquired_even_if_the_first_answer_was_lost(
    clients: Clients, real_table: StateStore
) -> None:
    """The client retries by itself after a lost answer, and then finds its own flag."""

    class Loses:
        def __init__(self, client: Any) -> None:
            self._client = client

        def put_item(self, **request: Any) -> Any:
            self._client.put_item(**request)
            return self._client.put_item(**request)

    unlucky = StateStore(Loses(clients("dynamodb")), table="regrow-drill")
    assert unlucky.acquire_once("x", now=NOW, within=timedelta(hours=1))
    assert not real_table.acquire_once("x", now=NOW, within=timedelta(hours=1))


def test_an_active_alert_is_read_as_it_was_kept_until_it_should_have_recurred(table):
    message = alert_texts.join_refused(ONE, "its image is too old")
    assert message.recurrence
    table.set_flag(message.key, now=NOW, within=timedelta(days=1))
    table.save_active_alert(message, message.recurrence, at=NOW)
    assert table.active_alerts(now=NOW) == (message,)
    assert table.active_alerts(now=NOW + message.recurrence.within) == ()


def test_more_flags_than_fit_into_one_transaction_are_all_set(table):
    table.set_flags([f"flag-{number}" for number in range(101)], now=NOW, within=timedelta(days=1))
    found = [table.flag_set_at(f"flag-{number}", now=NOW) for number in (0, 99, 100, 101)]
    assert found == [NOW, NOW, NOW, None]


def test_the_known_groups_keep_their_tags_and_the_time_of_their_loss(table):
    assert table.known_groups() == {}
    groups = {"a": KnownGroup({"regrow:mode": "heal"}), "b": KnownGroup({}, NOW)}
    table.save_known_groups(groups)
    assert table.known_groups() == groups


def test_a_known_group_that_was_stored_with_an_older_tag_has_the_current_one(table):
    table.save_known_groups({"a": KnownGroup({"regrow:ladder-silent": "none"})})
    assert table.known_groups() == {"a": KnownGroup({"regrow:repair-silent": "none"})}


def test_the_times_of_first_sightings_are_kept_for_a_while(table):
    times = {"a": NOW - timedelta(hours=1), "b": NOW}
    table.save_first_seen(times, now=NOW, within=timedelta(minutes=2))
    assert table.first_seen(now=NOW) == times
    assert table.first_seen(now=NOW + timedelta(minutes=2)) == {}


def test_cases_and_pauses_that_were_just_read_replace_those_of_the_table(table: StateStore) -> None:
    open_case(table, ONE)
    table.pause(pause(ONE))
    shared = table.load_instance_state(ONE, now=NOW, cases=table.cases(), pauses=table.pauses())
    assert shared == table.load_instance_state(ONE, now=NOW)
    earlier = table.load_instance_state(ONE, now=NOW, cases=(), pauses=())
    assert (earlier.case, earlier.pauses) == (None, ())
