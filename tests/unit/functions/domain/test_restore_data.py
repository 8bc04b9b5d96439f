"""A restore knows whose data each machine has, how old it is, and who votes."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.control_planes.restore.restore_decision import (
    automatic_remedy,
    can_open,
    choose_remedy,
)
from functions.control_planes.restore.restore_members import (
    count_voters,
    identified,
    listed_by_survivors,
)
from functions.control_planes.restore.restore_opening import next_record, stopped
from functions.control_planes.restore.restore_progress import Wait, wait_or_leave
from functions.domain.etcd.members import Versions
from functions.domain.etcd.membership import Member, Membership
from functions.domain.etcd.restore import (
    REVISION_BUMP,
    MemberData,
    Obstacle,
    Phase,
    RemedyKind,
    Restore,
    Source,
    Stage,
)
from functions.domain.policy.policy import Policy, Protection
from tests.model.builders import NOW
from tests.model.restores import (
    ALL,
    ASK,
    LOST_AT,
    MINUTE,
    SNAPSHOT,
    A,
    B,
    C,
    a_restore,
    evidence,
    in_phase,
    replacement,
    survivor,
)

SECOND, HOUR = timedelta(seconds=1), timedelta(hours=1)
MEMBERS = tuple(Member(one, (), True, one, LOST_AT) for one in (A, B, C))
STORED = Membership("ours", LOST_AT, MEMBERS)
PROTECTED = Policy(protection=Protection.SAVE)


def with_state(machine, **changes):
    return replace(machine, state=replace(machine.state, **changes))


def with_data(one, revision=900, at=LOST_AT, cluster="ours", **changes):
    data = MemberData(cluster, one, revision, at, MEMBERS)
    return with_state(survivor(one, **changes), data=data)


def asked(*machines, policy=ASK, **changes):
    return choose_remedy(evidence(*machines, **changes), policy)


def obstacle(*machines, **changes):
    return getattr(automatic_remedy(evidence(*machines, **changes), ALL, HOUR), "obstacle", None)


def retired(*machines, stored=STORED, last=None):
    return [one.id for one in identified(machines, stored, last) if one.is_retired]


def test_the_data_of_a_replaced_cluster_does_not_count():
    assert retired(with_data(A), with_data(B, 800)) == []
    assert retired(with_data(A, cluster="old")) == [A]
    assert retired(with_data(A), with_data(B, 9000, cluster="old")) == [B]
    assert retired(with_data(A), with_data(B, 9000, NOW, "new"), survivor(C)) == [A]
    on_a = a_restore(Stage.FAILED, source=Source(A, 1, NOW))
    assert retired(with_data(A, cluster="new"), last=on_a) == []


def test_a_spare_without_a_cluster_id_is_retired_until_it_is_a_member_again():
    last = a_restore(Stage.DONE, retired=(B,))
    for stored in (None, replace(STORED, members=())):
        assert retired(survivor(A), survivor(B), stored=stored, last=last) == [B]
    assert retired(survivor(B), last=last) == []


def test_the_majority_is_counted_among_voters():
    assert listed_by_survivors([with_data(A)]) == MEMBERS
    assert listed_by_survivors([survivor(A)]) == ()
    members = (MEMBERS[0], replace(MEMBERS[1], voter=False), MEMBERS[2])
    assert count_voters(evidence(with_data(A), with_data(B), members=members)) == (1, 2)
    machines = identified([survivor(A)], STORED, None)
    assert count_voters(evidence(*machines, desired=9, membership=STORED, groups=())) == (1, 3)


def test_members_beyond_reach_block_a_restore_if_they_may_have_a_quorum():
    assert asked(with_data(A), members=MEMBERS, elsewhere=MEMBERS[1:]).obstacle is Obstacle.SILENT
    assert asked(with_data(A), members=MEMBERS, elsewhere=MEMBERS[2:]).survivors == (A,)


def test_the_bound_is_that_of_the_freshest_data_that_a_machine_can_open():
    old, stale = NOW - 5 * HOUR, with_data(A, 499, NOW - 5 * HOUR)
    unfit = replace(SNAPSHOT, versions=Versions("1.99.0", "3.6.8"))
    seen_long_ago = survivor(A, recorded=replace(MEMBERS[0], current_at=old))
    for remedy, kind, bound, floor in [
        (asked(with_data(A)), RemedyKind.SURVIVOR, LOST_AT - 10 * SECOND, SNAPSHOT),
        (asked(with_data(A, 500, old)), RemedyKind.SURVIVOR, SNAPSHOT.at, SNAPSHOT),
        (asked(stale), RemedyKind.SNAPSHOT, SNAPSHOT.at, SNAPSHOT),
        (asked(seen_long_ago), RemedyKind.SNAPSHOT, SNAPSHOT.at, SNAPSHOT),
        (asked(stale, snapshot=unfit), RemedyKind.SURVIVOR, old - 10 * SECOND, None),
        (
            asked(stale, snapshot=replace(SNAPSHOT, revision=0)),
            RemedyKind.SURVIVOR,
            old - 10 * SECOND,
            None,
        ),
        (asked(replacement()), RemedyKind.SNAPSHOT, SNAPSHOT.at, SNAPSHOT),
    ]:
        assert (remedy.kind, remedy.data_not_older_than, remedy.floor) == (kind, bound, floor)
        assert f"{bound:%F %T} UTC" in remedy.loss
    assert obstacle(with_data(A, 499), snapshot=unfit) is Obstacle.OLD_DATA


def test_doubtful_data_waits_for_the_operator():
    oldest = LOST_AT - 2 * HOUR + 10 * SECOND
    assert obstacle(with_data(A, at=oldest), snapshot=None) is None
    assert obstacle(with_data(A, at=oldest - SECOND), snapshot=None) is Obstacle.OLD_DATA
    assert obstacle(with_data(A), desired=1, members=MEMBERS[:2]) is Obstacle.MAJORITY
    assert obstacle(with_data(A), last=a_restore(Stage.DONE, retired=(A,))) is Obstacle.SETTING
    unstarted = in_phase(with_data(A), Phase.RESTORED)
    assert obstacle(unstarted) is Obstacle.SETTING


def test_a_stop_holds_for_this_loss_of_the_quorum():
    last = stopped(a_restore(Stage.WAITING), "a test", NOW)
    assert (last.stage, last.stage_since, last.stopped) == (Stage.CANCELLED, NOW, "a test")
    assert obstacle(with_data(A), last=last) is Obstacle.STOPPED
    assert obstacle(with_data(A), last=last, lost_since=NOW) is None
    assert stopped(a_restore(Stage.FREEZING), "a test", NOW).stage is Stage.FREEZING


def test_a_clean_up_that_cannot_read_etcd_ends_at_its_deadline():
    restore = a_restore(Stage.CLEANING)
    assert wait_or_leave(restore, A, "no read", NOW + 29 * MINUTE) == Wait("no read")
    assert f"{A} may run" in str(wait_or_leave(restore, A, "no read", NOW + 30 * MINUTE))


@pytest.mark.parametrize(("listed", "ending"), [("InService", ()), ("Terminating:Wait", (A,))])
def test_protected_instances_stay_and_only_the_operator_restores_them(listed, ending):
    machine = with_data(A, listed=listed, joins_by_itself=True, ends_with_hook=bool(ending))
    remedy = asked(machine, policy=PROTECTED)
    assert (remedy.keeps_instances, remedy.ending) == (True, ending)
    assert "only when you ask" in automatic_remedy(evidence(machine), PROTECTED, HOUR).reason


def test_only_a_current_member_or_an_empty_machine_of_regrow_takes_a_snapshot():
    assert can_open(replacement(), SNAPSHOT)
    assert not can_open(with_state(replacement(), has_data=True), SNAPSHOT)
    assert not can_open(survivor(A, is_retired=True), SNAPSHOT)
    own = replacement(joins_by_itself=True)
    assert asked(own, policy=PROTECTED).obstacle is Obstacle.NO_SNAPSHOT


def test_a_restore_remembers_the_highest_revision_when_its_snapshot_is_gone():
    def opened(**changes):
        lost = evidence(replacement(), lost_since=NOW - 10 * MINUTE, **changes)
        restore = next_record(lost, None, ALL, HOUR)
        assert isinstance(restore, Restore)
        return restore

    served = 7 * REVISION_BUMP
    first = opened(snapshot=replace(SNAPSHOT, revision=served))
    cancelled = first.entering(Stage.CANCELLED, "a test", NOW - 5 * MINUTE)
    assert SNAPSHOT.revision + REVISION_BUMP * opened(last=cancelled).number > served
    assert opened().number == 1
