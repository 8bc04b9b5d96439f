"""Regrow makes no change of etcd's membership that risks the quorum.

The tests cover every case of the quorum table, and properties that hold for any cluster.
"""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.etcd import quorum
from functions.domain.etcd.members import Etcd, EtcdMember
from functions.domain.objects.resources import InstanceState
from tests.model.builders import NOW, instance, machine
from tests.model.etcds import etcd_member, etcd_of, unstarted
from tests.unit.functions.domain.tables import MOST_OTHERS_UNHEALTHY

NOSPACE = ("NOSPACE",)


def cases() -> list[tuple[int, str, int, bool, str, bool]]:
    """Return every case of the quorum table.

    A case has the number of voters, the victim's state and the number of other unhealthy voters. It
    also says whether a learner exists, which member has an alarm, and whether removal is allowed.

    Another member with an alarm counts as unhealthy. A victim with an alarm counts as dead, because
    it agrees to nothing.
    """
    found = []
    for victim, table in MOST_OTHERS_UNHEALTHY.items():
        for voters, most in table.items():
            for others in range(min(3, voters - 1) + 1):
                may = {
                    "nobody": most is not None and others <= most,
                    "another": most is not None and others + 1 <= most,
                    "victim": (dead := MOST_OTHERS_UNHEALTHY["dead"][voters]) is not None
                    and others <= dead,
                }
                if others + 1 == voters:
                    # All other voters are silent, so none is left to have the alarm.
                    del may["another"]
                for alarm, removed in may.items():
                    found += [
                        (voters, victim, others, False, alarm, removed),
                        (voters, victim, others, True, alarm, False),
                    ]
    return found


def seen(voters: int, victim: str, others: int, learner: bool, alarm: str) -> Etcd:
    """Return etcd with the victim as member 1, followed by the silent members.

    If `alarm` is "another", the last member has the alarm.
    """
    members = [
        etcd_member(1, responds=victim == "answering", alarms=NOSPACE if alarm == "victim" else ()),
        *(etcd_member(number, responds=False) for number in range(2, 2 + others)),
        *(etcd_member(number) for number in range(2 + others, 1 + voters)),
    ]
    if alarm == "another":
        members[-1] = replace(members[-1], alarms=NOSPACE)
    if others + 1 < voters:
        members[-1] = replace(members[-1], is_leader=True)
    if learner:
        members.append(unstarted(9))
    return etcd_of(*members)


def test_the_table_has_every_case() -> None:
    table = cases()
    asked = {(voters, victim, others, learner) for voters, victim, others, learner, _, _ in table}
    assert len(asked) == 2 * 2 * (1 + 2 + 3 + 4 * 4)
    assert {alarm for *_, alarm, _ in table} == {"nobody", "another", "victim"}
    assert sum(may for *_, may in table) > 20


@pytest.mark.parametrize(("voters", "victim", "others", "learner", "alarm", "may"), cases())
def test_a_voter_is_removed_exactly_where_the_table_allows_it(
    voters: int, victim: str, others: int, learner: bool, alarm: str, may: bool
) -> None:
    etcd = seen(voters, victim, others, learner, alarm)
    reason = quorum.removal_blocker(etcd, etcd.members[0], dead=victim == "dead")
    assert (reason is None) == may, reason


def test_a_dead_machine_does_not_count_even_if_its_etcd_still_answers() -> None:
    four = etcd_of(etcd_member(1), etcd_member(2, responds=False), etcd_member(3), etcd_member(4))
    assert quorum.removal_blocker(four, four.members[0], dead=False) is None
    reason = quorum.removal_blocker(four, four.members[0], dead=True)
    assert reason is not None
    assert "2 of 4 voters are healthy, and it takes 3" in reason


def test_a_dead_leader_is_not_removed_before_another_member_leads() -> None:
    three = etcd_of(etcd_member(1, is_leader=True), etcd_member(2), etcd_member(3))
    assert "electing" in (quorum.removal_blocker(three, three.members[0], dead=True) or "")
    assert quorum.removal_blocker(three, three.members[0], dead=False) is None


def test_the_last_voter_is_never_removed_and_the_refusal_names_it_as_such() -> None:
    for dead in (True, False):
        alone = etcd_of(etcd_member(1, responds=not dead), unstarted(2))
        assert "last voter" in (quorum.removal_blocker(alone, alone.members[0], dead=dead) or "")


def test_a_running_machine_does_not_count_if_its_etcd_is_dead() -> None:
    two = etcd_of(etcd_member(1, responds=False), etcd_member(2))
    assert quorum.removal_blocker(two, two.members[0], dead=False) is not None


def test_a_healthy_voter_has_one_vote_for_its_own_removal() -> None:
    two = etcd_of(etcd_member(1), etcd_member(2, responds=False))
    reason = quorum.removal_blocker(two, two.members[0], dead=False)
    assert reason == f"1 of 2 voters are healthy, and it takes 2 to remove {two.members[0]}"


def test_a_refusal_gives_the_numbers_of_the_quorum() -> None:
    three = etcd_of(etcd_member(1), etcd_member(2, responds=False), etcd_member(3))
    reason = quorum.removal_blocker(three, three.members[0], dead=False)
    assert reason is not None
    assert "only 1 of the other 2 voters would be healthy, and etcd needs 2" in reason


def test_no_member_is_removed_while_another_never_started_or_the_list_is_outdated() -> None:
    dead, rest = etcd_member(1, responds=False), [etcd_member(number) for number in (2, 3, 4, 5)]
    unnamed = etcd_of(dead, *rest, unstarted(6, is_learner=False))
    assert "a member has never started" in (quorum.removal_blocker(unnamed, dead, dead=True) or "")
    assert "etcd does not list" in (quorum.removal_blocker(etcd_of(*rest), dead, dead=True) or "")
    remembered = etcd_of(dead, *rest, linearizable=False)
    assert "no quorum confirms" in (quorum.removal_blocker(remembered, dead, dead=True) or "")


@pytest.mark.parametrize("leads", [(), (1,), (2, 3)], ids=["nobody", "the dead one", "two at once"])
def test_no_member_is_removed_without_a_leader_that_answers(leads: tuple[int, ...]) -> None:
    members = [
        etcd_member(number, responds=number != 1, is_leader=number in leads) for number in (1, 2, 3)
    ]
    etcd = Etcd("asked", tuple(members))
    assert "electing" in (quorum.removal_blocker(etcd, members[0], dead=True) or "")
    learner = unstarted(4)
    assert "electing" in (
        quorum.learner_removal_blocker(replace(etcd, members=(*members, learner)), learner) or ""
    )


def test_a_learner_is_removed_without_counting_voters_if_there_is_a_leader() -> None:
    learner = unstarted(6)
    weak = etcd_of(etcd_member(1), etcd_member(2), etcd_member(3, responds=False), learner)
    assert quorum.learner_removal_blocker(weak, learner) is None
    led_by_the_dead = [etcd_member(1, responds=False, is_leader=True), etcd_member(2), learner]
    assert quorum.learner_removal_blocker(etcd_of(*led_by_the_dead), learner) is not None


def test_a_learner_that_was_promoted_or_removed_is_not_removed_as_a_learner() -> None:
    learner = unstarted(4)
    promoted = etcd_of(etcd_member(1), etcd_member(2), etcd_member(3), etcd_member(4))
    assert "is a voter" in (quorum.learner_removal_blocker(promoted, learner) or "")
    assert "does not list" in (
        quorum.learner_removal_blocker(etcd_of(etcd_member(1)), learner) or ""
    )
    with_learner = etcd_of(etcd_member(1), learner)
    assert "is a learner" in (quorum.removal_blocker(with_learner, learner, dead=True) or "")


@pytest.mark.parametrize(
    ("voters", "others_silent", "may"),
    [
        (1, 0, False),
        (2, 0, False),
        (3, 0, True),
        (3, 1, False),
        (4, 0, True),
        (4, 1, False),
        (5, 1, True),
        (5, 2, False),
    ],
)
@pytest.mark.parametrize("itself_answers", [True, False])
def test_a_member_may_go_down_only_if_the_others_have_a_quorum(
    voters: int, others_silent: int, may: bool, itself_answers: bool
) -> None:
    first = etcd_member(1, responds=itself_answers)
    others = [
        etcd_member(number, responds=number > 1 + others_silent) for number in range(2, voters + 1)
    ]
    reason = quorum.downtime_blocker(etcd_of(first, *others), first)
    assert (reason is None) == may, reason
    healthy, least = voters - 1 - others_silent, voters // 2 + 1
    assert may or f"{healthy} of {voters} voters would be healthy, and etcd needs {least}" in (
        reason or ""
    )


def test_a_leader_may_go_down_but_no_member_may_while_etcd_changes() -> None:
    leads, *others = [etcd_member(number, is_leader=number == 1) for number in (1, 2, 3)]
    assert quorum.downtime_blocker(etcd_of(leads, *others), leads) is None
    assert "does not list" in (quorum.downtime_blocker(etcd_of(*others), leads) or "")
    assert "a learner is present" in (
        quorum.downtime_blocker(etcd_of(leads, *others, unstarted(4)), leads) or ""
    )
    assert "no quorum confirms" in (
        quorum.downtime_blocker(etcd_of(leads, *others, linearizable=False), leads) or ""
    )
    assert "electing" in (
        quorum.downtime_blocker(Etcd("asked", (replace(leads, is_leader=False), *others)), leads)
        or ""
    )


def test_the_members_that_keep_a_machine_from_joining_are_named() -> None:
    silent, learner, nameless = (
        etcd_member(2, responds=False),
        etcd_member(3, is_learner=True),
        unstarted(4, is_learner=False),
    )
    assert str(silent) in (
        quorum.admission_blocker(etcd_of(etcd_member(1), silent), wanted=3) or ""
    )
    assert str(learner) in (
        quorum.admission_blocker(etcd_of(*TWO_OF_THREE, learner), wanted=3) or ""
    )
    answering = replace(nameless, responds=True)
    assert str(answering) in (
        quorum.admission_blocker(etcd_of(*TWO_OF_THREE, answering), wanted=4) or ""
    )


TWO_OF_THREE = (etcd_member(1), etcd_member(2))


@pytest.mark.parametrize(
    ("etcd", "wanted", "says"),
    [
        (etcd_of(*TWO_OF_THREE), 3, None),
        (etcd_of(etcd_member(1)), 2, None),
        (etcd_of(*(etcd_member(number) for number in range(1, 5))), 5, None),
        (etcd_of(*TWO_OF_THREE), 2, "2 voters, and a control plane may join only at 1 of 2"),
        (etcd_of(*TWO_OF_THREE), 5, "2 voters, and a control plane may join only at 4 of 5"),
        (
            etcd_of(*TWO_OF_THREE, etcd_member(3)),
            3,
            "3 voters, and a control plane may join only at 2 of 3",
        ),
        (
            etcd_of(etcd_member(1), etcd_member(2, responds=False)),
            3,
            "1 of 2 etcd members do not answer",
        ),
        (etcd_of(*TWO_OF_THREE, unstarted(3)), 3, "1 of 3 etcd members do not answer"),
        (etcd_of(*TWO_OF_THREE, etcd_member(3, is_learner=True)), 3, "a learner is present"),
        (etcd_of(etcd_member(1), etcd_member(2, alarms=NOSPACE)), 3, "an alarm: NOSPACE of"),
        (etcd_of(*TWO_OF_THREE, stray_alarms=("CORRUPT of 9",)), 3, "an alarm: CORRUPT of 9"),
        (etcd_of(*TWO_OF_THREE, linearizable=False), 3, "no quorum confirms"),
        (Etcd("asked", TWO_OF_THREE), 3, "no member that answers leads"),
    ],
)
def test_a_machine_may_join_only_a_healthy_etcd_that_lacks_a_member(
    etcd: Etcd, wanted: int, says: str | None
) -> None:
    reason = quorum.admission_blocker(etcd, wanted=wanted)
    assert (reason is None) if says is None else (reason is not None and says in reason), reason


@pytest.mark.parametrize(
    ("voters", "silent", "is_lost"),
    [
        (1, 0, False),
        (1, 1, True),
        (2, 1, True),
        (3, 1, False),
        (3, 2, True),
        (4, 2, True),
        (5, 2, False),
        (5, 3, True),
    ],
)
def test_quorum_is_lost_when_too_few_voters_answer_whatever_alarms_there_are(
    voters: int, silent: int, is_lost: bool
) -> None:
    members = [
        etcd_member(number, responds=number > silent, alarms=NOSPACE)
        for number in range(1, voters + 1)
    ]
    unconfirmed = replace(etcd_of(*members, unstarted(9)), linearizable=False)
    assert quorum.is_lost(unconfirmed) == is_lost
    assert not quorum.is_lost(replace(unconfirmed, linearizable=True)), (
        "a list that a quorum confirmed proves one"
    )


def test_the_next_leader_is_the_healthy_voter_with_the_newest_log() -> None:
    leaving, behind, ahead = (
        etcd_member(1, is_leader=True),
        etcd_member(2),
        etcd_member(3, raft_index=1001),
    )
    away = etcd_member(4, raft_index=2000, responds=False)
    alarmed = etcd_member(5, raft_index=2000, alarms=NOSPACE)
    learner = etcd_member(6, raft_index=2000, is_learner=True)
    assert (
        quorum.best_new_leader(etcd_of(leaving, behind, ahead, away, alarmed, learner), leaving)
        == ahead
    )
    assert quorum.best_new_leader(etcd_of(leaving, away, alarmed, learner), leaving) is None


def test_running_machines_in_service_are_asked_first_beginning_with_the_oldest() -> None:
    running = [
        instance(machine(number), launched_at=NOW - timedelta(days=number))
        for number in range(1, 5)
    ]
    stopped = instance(machine(7), InstanceState.STOPPED)
    asked = quorum.query_order([stopped, *running], in_service=[machine(1), machine(2), stopped.id])
    assert asked == tuple(machine(number) for number in (2, 1, 4, 3))


@st.composite
def etcds(draw: st.DrawFn) -> Etcd:
    members = []
    for number in range(1, draw(st.integers(1, 9)) + 1):
        if draw(st.integers(0, 9)) == 0:
            members.append(unstarted(number, is_learner=draw(st.booleans())))
            continue
        answers = draw(st.booleans()) or draw(st.booleans())
        alarms = NOSPACE if draw(st.integers(0, 5)) == 0 else ()
        learner = draw(st.integers(0, 9)) == 0
        members.append(etcd_member(number, is_learner=learner, responds=answers, alarms=alarms))
    return etcd_of(*members)


@given(etcds(), st.data(), st.booleans())
def test_no_removal_takes_the_last_voter_or_the_quorum(
    etcd: Etcd, data: st.DataObject, dead: bool
) -> None:
    victim = data.draw(st.sampled_from(etcd.members))
    if quorum.removal_blocker(etcd, victim, dead=dead) is None:
        staying = [voter for voter in etcd.voters if voter != victim]
        healthy = [voter for voter in staying if voter.healthy]
        agreeing = len(healthy) + (0 if dead or not victim.healthy else 1)
        assert staying
        assert 2 * len(healthy) > len(staying)
        assert 2 * agreeing > len(etcd.voters)
        assert not etcd.learners
        assert not quorum.is_lost(etcd)


@given(etcds(), st.data(), st.booleans(), st.randoms(use_true_random=False))
def test_the_order_of_members_does_not_matter(
    etcd: Etcd, data: st.DataObject, dead: bool, dice: random.Random
) -> None:
    victim = data.draw(st.sampled_from(etcd.members))
    shuffled = replace(etcd, members=tuple(dice.sample(etcd.members, len(etcd.members))))

    def decided(seen: Etcd) -> list[object]:
        may = [
            quorum.removal_blocker(seen, victim, dead=dead),
            quorum.learner_removal_blocker(seen, victim),
            quorum.admission_blocker(seen, wanted=len(seen.voters) + 1),
        ]
        return [
            *(reason is None for reason in may),
            quorum.is_lost(seen),
            quorum.best_new_leader(seen, victim),
        ]

    assert decided(etcd) == decided(shuffled)


@given(etcds(), st.data(), st.booleans())
def test_the_recovery_of_another_voter_never_forbids_an_allowed_removal(
    etcd: Etcd, data: st.DataObject, dead: bool
) -> None:
    victim, recovering = (data.draw(st.sampled_from(etcd.members)) for _ in range(2))
    if victim == recovering or quorum.removal_blocker(etcd, victim, dead=dead) is not None:
        return
    better = tuple(
        replace(one, responds=True, alarms=()) if one == recovering else one for one in etcd.members
    )
    assert quorum.removal_blocker(replace(etcd, members=better), victim, dead=dead) is None


@given(etcds(), st.data())
def test_the_next_leader_is_never_the_leaving_member_or_one_that_cannot_lead(
    etcd: Etcd, data: st.DataObject
) -> None:
    leaving: EtcdMember = data.draw(st.sampled_from(etcd.members))
    heir = quorum.best_new_leader(etcd, leaving)
    able = [voter for voter in etcd.voters if voter.healthy and voter.name and voter != leaving]
    assert (heir in able) if able else heir is None


@pytest.mark.parametrize(
    ("voters", "most_others_unhealthy"),
    [(1, None), (2, None), (3, 0), (4, 0), (5, 1), (6, 1), (7, 2)],
)
@pytest.mark.parametrize("leads", [True, False])
def test_a_member_may_go_down_for_a_while_if_the_others_are_a_quorum_of_all(
    voters: int, most_others_unhealthy: int | None, *, leads: bool
) -> None:
    """Unlike a removal, downtime does not shrink the quorum, because the member comes back.

    It does not matter whether the member is the leader.
    """
    for unhealthy in range(voters):
        members = [
            etcd_member(
                number,
                is_leader=(number == 1) == leads and number < 3,
                responds=number <= voters - unhealthy,
            )
            for number in range(1, voters + 1)
        ]
        linearizable = voters - unhealthy > voters // 2
        reason = quorum.downtime_blocker(
            replace(etcd_of(*members), linearizable=linearizable), members[0]
        )
        allowed = most_others_unhealthy is not None and unhealthy <= most_others_unhealthy
        assert (reason is None) == allowed, (unhealthy, reason)


def test_no_member_may_go_down_during_a_join_and_no_unlisted_member_ever() -> None:
    members = [etcd_member(number, is_leader=number == 1) for number in (1, 2, 3)]
    whole = etcd_of(*members)
    assert quorum.downtime_blocker(whole, members[1]) is None
    assert "a learner is present" in str(
        quorum.downtime_blocker(etcd_of(*members, unstarted(4)), members[1])
    )
    assert "does not list" in str(quorum.downtime_blocker(whole, etcd_member(9)))
    assert "no quorum confirms" in str(
        quorum.downtime_blocker(replace(whole, linearizable=False), members[1])
    )
