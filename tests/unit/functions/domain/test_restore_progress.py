"""A new etcd starts only while all others are stopped, and the others only after it has stopped."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.control_planes.restore.restore_progress import CleanUp, Send, Wait, next_move
from functions.domain.etcd.restore import Action, Phase, RemedyKind, Source, Stage
from tests.model.builders import NOW
from tests.model.restores import (
    LOST_AT,
    MINUTE,
    NEW,
    NUMBER,
    PAUSE,
    SILENT,
    SNAPSHOT,
    A,
    B,
    C,
    a_restore,
    in_phase,
    replacement,
    survivor,
)

FREEZING = a_restore(Stage.FREEZING)
OWN = Source(A, 900, LOST_AT)
QUIET = survivor(B, state=SILENT)


def frozen(one, revision=900, listed="InService", **changes):
    return in_phase(survivor(one, listed), Phase.FROZEN, revision, **changes)


def chosen(phase, **changes):
    return in_phase(survivor(A), phase, **changes)


def move(restore, *machines, pause=None, minutes=0):
    if isinstance(restore, Stage):
        restore = a_restore(restore, source=OWN)
    return next_move(restore, machines, pause, NOW + minutes * MINUTE)


def sends(result):
    return result.action, result.machines


def with_remedy(**changes):
    return replace(FREEZING, remedy=replace(FREEZING.remedy, **changes))


@pytest.mark.parametrize(
    "other", [survivor(B), in_phase(survivor(B), Phase.FREEZING), frozen(B, number=NUMBER - 1)]
)
def test_no_source_is_chosen_before_all_are_frozen_with_this_number(other):
    assert sends(move(FREEZING, frozen(A), other)) == (Action.FREEZE, (B,))


def test_a_machine_that_appears_late_is_stored_before_it_is_frozen():
    stored = move(FREEZING, frozen(A), frozen(B), survivor(C), replacement())
    assert (stored.stage, stored.remedy.machines) == (Stage.FREEZING, (A, B, C))


def test_a_machine_that_stays_silent_ends_the_freeze_after_five_minutes():
    assert isinstance(move(FREEZING, frozen(A), QUIET, minutes=4), Wait)
    assert move(FREEZING, frozen(A), QUIET, minutes=5).stage is Stage.THAWING


@pytest.mark.parametrize(
    ("first", "second", "best"),
    [
        (frozen(A, 900), frozen(B, 901), B),
        (frozen(A, 900), frozen(B, 901, intact=False), A),
        (frozen(A, listed="Terminating:Wait"), frozen(B), B),
        (frozen(A, 900), replace(frozen(B, 901), is_retired=True), A),
    ],
)
def test_the_intact_database_with_the_highest_revision_is_chosen(first, second, best):
    restore = move(FREEZING, first, second)
    assert (restore.stage, restore.source.machine) == (Stage.RESTORING, best)


@pytest.mark.parametrize(("revision", "snapshot"), [(499, SNAPSHOT), (500, None)])
def test_a_snapshot_replaces_a_survivors_data_only_if_it_is_newer(revision, snapshot):
    assert move(with_remedy(snapshot=SNAPSHOT), frozen(A, revision)).source.snapshot == snapshot


def test_a_damaged_database_gives_way_to_the_snapshot_only_with_consent():
    damaged = frozen(A, intact=False)
    refused = move(with_remedy(snapshot=SNAPSHOT), damaged)
    assert (refused.stage, refused.damaged) == (Stage.THAWING, (A,))
    allowed = move(with_remedy(snapshot=SNAPSHOT, kind=RemedyKind.SNAPSHOT), damaged)
    assert allowed.source == Source(A, 500, SNAPSHOT.at, SNAPSHOT)


def test_a_replacement_needs_the_saved_authorities_too():
    restore = with_remedy(snapshot=SNAPSHOT, kind=RemedyKind.SNAPSHOT, machines=(NEW,))
    assert move(restore, in_phase(replacement(), Phase.FROZEN)).source.is_new_machine


def test_the_new_etcd_and_its_api_start_only_while_every_other_machine_is_frozen():
    assert sends(move(Stage.RESTORING, frozen(A), frozen(B))) == (Action.RESTORE, (A,))
    assert isinstance(move(Stage.RESTORING, frozen(A), QUIET), Wait)
    assert move(Stage.RESTORING, frozen(A), survivor(B)).stage is Stage.THAWING
    restored = chosen(Phase.RESTORED)
    assert move(Stage.RESTORING, restored, frozen(B)).stage is Stage.STARTING_API
    assert isinstance(move(Stage.RESTORING, restored, QUIET), Wait)
    assert sends(move(Stage.STARTING_API, restored, frozen(B))) == (Action.START, (A,))
    assert isinstance(move(Stage.STARTING_API, restored, survivor(B)), Wait)


def test_a_restore_that_fails_twice_goes_back_and_corrupt_data_is_not_offered_again():
    assert move(Stage.RESTORING, frozen(A, failures=1, error="full")).action is Action.RESTORE
    assert move(Stage.RESTORING, frozen(A, failures=2, error="full")).damaged == ()
    back = move(Stage.RESTORING, frozen(A, failures=2, error="the alarm CORRUPT"))
    assert (back.stage, back.damaged) == (Stage.THAWING, (A,))


def test_once_the_api_starts_only_the_end_of_the_chosen_machine_leads_back():
    failing = chosen(Phase.STARTING, failures=9)
    assert move(Stage.STARTING_API, failing, pause=PAUSE, minutes=29).action is Action.START
    assert move(Stage.STARTING_API, frozen(B)).stage is Stage.THAWING


def test_a_pause_takes_an_automatic_restore_back_and_keeps_the_spares():
    assert move(Stage.RESTORING, frozen(A), pause=PAUSE).stage is Stage.THAWING
    asked = a_restore(Stage.RESTORING, source=OWN, requested_at=NOW)
    assert move(asked, frozen(A), pause=PAUSE).action is Action.RESTORE
    machines = (chosen(Phase.STARTED), frozen(B), replacement())
    assert isinstance(move(Stage.CLEANING, *machines, pause=PAUSE), Wait)
    assert move(Stage.CLEANING, *machines) == CleanUp(OWN, (frozen(B),))


def test_the_others_are_thawed_only_after_the_chosen_machine_is_thawed_or_terminated():
    assert sends(move(Stage.THAWING, chosen(Phase.RESTORED), frozen(B))) == (Action.THAW, (A,))
    assert isinstance(move(Stage.THAWING, survivor(A, state=SILENT), frozen(B), minutes=29), Wait)
    assert sends(move(Stage.THAWING, chosen(Phase.THAWED), frozen(B))) == (Action.THAW, (B,))
    assert sends(move(Stage.THAWING, frozen(B))) == (Action.THAW, (B,))


def test_the_data_of_a_replaced_cluster_is_never_thawed():
    retired = replace(frozen(B), is_retired=True)
    assert move(Stage.THAWING, chosen(Phase.THAWED), retired).stage is Stage.FAILED


def test_the_report_names_a_silent_spare_that_could_not_be_thawed():
    assert isinstance(move(Stage.THAWING, chosen(Phase.THAWED), QUIET, minutes=4), Wait)
    (note,) = move(Stage.THAWING, chosen(Phase.THAWED), QUIET, minutes=5).notes
    assert B in note
    assert note.endswith(f"thaw {NUMBER}")


@pytest.mark.parametrize(
    ("stage", "machines"),
    [
        (Stage.STARTING_API, (chosen(Phase.STARTING, failures=9), frozen(B))),
        (Stage.STARTING_API, (survivor(A, state=SILENT), frozen(B))),
        (Stage.THAWING, (survivor(A, state=SILENT), frozen(B))),
        (Stage.THAWING, (chosen(Phase.THAWING, failures=9), frozen(B))),
    ],
)
@pytest.mark.parametrize(("stopped", "minutes"), [("", 30), ("a test", 5)])
def test_a_restore_that_can_go_neither_on_nor_back_closes(stage, machines, stopped, minutes):
    restore = a_restore(stage, source=OWN, stopped=stopped)
    assert isinstance(move(restore, *machines, minutes=minutes - 1), Wait | Send)
    closed = move(restore, *machines, minutes=minutes)
    assert closed.stage is Stage.FAILED
    assert f"etcd.py start {NUMBER}" in closed.warning
    assert f"etcd stays stopped on {B}" in closed.warning


def test_no_spare_holds_a_restore_for_more_than_half_an_hour():
    assert (
        move(Stage.STARTING_API, chosen(Phase.RESTORED), QUIET, minutes=30).stage is Stage.THAWING
    )
    assert move(Stage.THAWING, frozen(B), minutes=30).stage is Stage.FAILED
    started = (chosen(Phase.STARTED), frozen(B))
    assert move(Stage.CLEANING, *started, pause=PAUSE, minutes=30).keeps_spares
    assert move(a_restore(Stage.CLEANING, source=OWN, stopped="a test"), *started).keeps_spares


@pytest.mark.parametrize(
    ("stage", "phase", "then"),
    [
        (Stage.RESTORING, Phase.STARTING, Stage.STARTING_API),
        (Stage.THAWING, Phase.STARTED, Stage.STARTING_API),
        (Stage.STARTING_API, Phase.THAWED, Stage.THAWING),
    ],
)
def test_the_chosen_machine_overrules_the_stored_stage(stage, phase, then):
    assert move(stage, chosen(phase), frozen(B), pause=PAUSE).stage is then


def test_a_stored_restore_without_a_bound_needs_all_its_survivors():
    restore = with_remedy(data_not_older_than=None)
    assert move(restore, frozen(A), frozen(B)).stage is Stage.RESTORING
    assert move(restore, frozen(A)).stage is Stage.THAWING


@pytest.mark.parametrize(("revision", "best"), [(500, B), (501, A)])
def test_the_snapshot_moves_etcd_to_a_machine_that_stays_if_that_loses_nothing(revision, best):
    ending = replace(frozen(A, revision, "Terminating:Wait"), ends_with_hook=True)
    assert move(with_remedy(snapshot=SNAPSHOT), ending, frozen(B, 400)).source.machine == best
