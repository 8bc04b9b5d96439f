"""The etcd witness parses etcdctl's output, reports changes, and checks the final state."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from lab.drills.helpers.etcd_witness import changes, gone_at, judge_course, judge_voters
from regrow.checks.etcd import EtcdState, SeenMember, judge_etcd, read_state
from regrow.checks.witness import SeenNode

BEGAN = datetime(2026, 1, 1, tzinfo=UTC)
A, B, C, D = "i-00000000a", "i-00000000b", "i-00000000c", "i-00000000d"


def member(name: str, *, learner: bool = False, started: bool = True) -> SeenMember:
    last = ord(name[-1])
    return SeenMember(f"{last:x}", name if started else "", f"https://10.0.0.{last}:2380", learner)


def sight(
    *members: SeenMember, leader: str | None = A, alarms: tuple[str, ...] = (), at_s: float = 0
) -> EtcdState:
    leading = member(leader).id if leader else None
    return EtcdState(BEGAN + timedelta(seconds=at_s), A, members, leading, alarms)


def node(name: str, *, ready: bool = True) -> SeenNode:
    return SeenNode(name, f"uid-{name}", ready=ready, out_of_service=False, unschedulable=False)


WHOLE = sight(member(A), member(B), member(C))
NODES = {name: node(name) for name in (A, B, C)}


def test_the_output_of_etcdctl_is_read_with_hexadecimal_ids() -> None:
    header = {"cluster_id": 1, "member_id": 0xC61F16ECA4678C03, "raft_term": 2}
    members = [
        {
            "ID": 0xC61F16ECA4678C03,
            "name": A,
            "peerURLs": ["https://10.0.0.1:2380"],
            "clientURLs": ["https://x"],
        },
        {"ID": 255, "peerURLs": ["https://10.0.0.2:2380"], "isLearner": True},
    ]
    said = (
        {"header": header, "members": members},
        {"header": header, "alarms": [{"memberID": 255, "alarm": 1}]},
        [
            {
                "Endpoint": "https://127.0.0.1:2379",
                "Status": {"header": header, "leader": 0xC61F16ECA4678C03},
            }
        ],
    )
    found = read_state(A, "".join(json.dumps(line) + "\n" for line in said), BEGAN)
    assert found.voters == (
        SeenMember("c61f16eca4678c03", A, "https://10.0.0.1:2380", learner=False),
    )
    assert found.learners == (SeenMember("ff", "", "https://10.0.0.2:2380", learner=True),)
    assert found.learners[0].address == "10.0.0.2"
    assert found.leader_name == A
    assert found.alarms == ("NOSPACE of ff",)


def test_output_without_alarms_and_leader_is_valid() -> None:
    said: tuple[object, ...] = ({"members": []}, {"header": {}}, [{"Status": {}}])
    found = read_state(A, "\n".join(map(json.dumps, said)), BEGAN)
    assert (found.members, found.alarms, found.leader_id) == ((), (), None)


@pytest.mark.parametrize("said", ["", '{"members": []}', "Error: context deadline exceeded"])
def test_invalid_output_gives_no_state(said: str) -> None:
    with pytest.raises(ValueError):
        read_state(A, said, BEGAN)


def test_a_replacement_is_reported_step_by_step() -> None:
    steps = [
        WHOLE,
        sight(member(A), member(B)),
        sight(member(A), member(B), member(D, learner=True, started=False)),
        sight(member(A), member(B), member(D, learner=True)),
        sight(member(A), member(B), member(D)),
    ]
    told = [change for before, after in pairwise(steps) for change in changes(before, after, [C])]
    assert [change.milestone for change in told if change.milestone] == [
        "member_removed",
        "learner",
        "voting",
    ]
    assert [change.what for change in told] == [
        f"member 63 ({C}) is removed",
        "2 voters",
        "learner 64 (not started, 10.0.0.100) appears",
        f"member 64 ({D}) has started",
        f"member 64 ({D}) is promoted",
        "3 voters",
    ]


def test_the_second_removed_member_has_its_own_milestone() -> None:
    one_left, none_left = sight(member(A), member(C)), sight(member(A))
    assert [change.milestone for change in changes(WHOLE, one_left, [B, C])] == [
        "member_removed",
        None,
    ]
    assert [change.milestone for change in changes(one_left, none_left, [B, C])] == [
        "second_removed",
        None,
    ]
    assert [change.milestone for change in changes(WHOLE, none_left, [B, C])] == [
        "member_removed",
        "second_removed",
        None,
    ]


def test_the_removal_of_a_member_outside_the_drill_has_no_milestone() -> None:
    assert [change.milestone for change in changes(WHOLE, sight(member(A), member(B)), [B])] == [
        None,
        None,
    ]


def test_elections_and_alarms_are_reported() -> None:
    assert [change.what for change in changes(WHOLE, replace(WHOLE, leader_id=None))] == [
        "etcd has no leader"
    ]
    assert [change.what for change in changes(WHOLE, sight(*WHOLE.members, leader=B))] == [
        f"{B} leads"
    ]
    assert [
        change.what for change in changes(WHOLE, replace(WHOLE, alarms=("NOSPACE of 61",)))
    ] == ["alarm NOSPACE of 61"]
    assert changes(WHOLE, WHOLE) == ()


def test_a_member_is_removed_at_the_first_check_without_it() -> None:
    looks = [
        sight(member(A), at_s=1),
        sight(member(A), member(B), at_s=2),
        sight(member(A), at_s=3),
        sight(member(A), at_s=4),
    ]
    assert gone_at(looks, member(B).id) == BEGAN + timedelta(seconds=3)
    assert gone_at(looks, member(A).id) is None
    assert gone_at(looks, member(C).id) is None


def broken(
    seen: EtcdState | None,
    *,
    machines: tuple[str, ...] = (A, B, C),
    nodes: Mapping[str, SeenNode] = NODES,
) -> list[str]:
    found = judge_etcd(seen, wanted=3, machines=machines, nodes=nodes)
    return [finding.promise for finding in found if not finding.kept]


VOTERS, LEARNER, ALARM, LEADER, OURS = (
    "etcd has 3 voters",
    "no learner is left",
    "no alarm is raised",
    "etcd has a leader",
    "every member is a machine of the group with a Ready Node",
)


@pytest.mark.parametrize(
    ("seen", "promises"),
    [
        (WHOLE, []),
        (None, ["etcd answers"]),
        (sight(member(A), member(B)), [VOTERS, OURS]),
        (sight(*WHOLE.members, member(D)), [VOTERS, OURS]),
        (sight(member(A), member(B), member(D)), [OURS]),
        (sight(member(A), member(B), member(C, learner=True)), [VOTERS, LEARNER]),
        (sight(*WHOLE.members, member(D, learner=True, started=False)), [LEARNER, OURS]),
        (replace(WHOLE, alarms=("NOSPACE of 61",)), [ALARM]),
        (replace(WHOLE, leader_id=None), [LEADER]),
        (sight(*WHOLE.members, leader=D), [LEADER]),
    ],
)
def test_an_incomplete_etcd_breaks_only_the_matching_promises(
    seen: EtcdState | None, promises: list[str]
) -> None:
    assert broken(seen) == promises


def test_a_member_without_a_ready_node_of_the_group_breaks_its_promise() -> None:
    assert broken(WHOLE, nodes={**NODES, C: node(C, ready=False)}) == [OURS]
    assert broken(WHOLE, machines=(A, B, D)) == [OURS]


@pytest.mark.parametrize(
    ("looks", "kept"),
    [
        (
            [
                WHOLE,
                sight(member(A), member(B)),
                sight(member(A), member(B), member(D, learner=True)),
            ],
            [True, True],
        ),
        ([WHOLE, sight(*WHOLE.members, member(D, learner=True))], [False, True]),
        ([sight(member(A), member(B, learner=True), member(C, learner=True))], [True, False]),
        ([], [False, False]),
    ],
)
def test_adding_before_removing_and_two_simultaneous_learners_are_detected(
    looks: list[EtcdState], kept: list[bool]
) -> None:
    assert [finding.kept for finding in judge_course(looks, wanted=3)] == kept


def test_a_moment_with_too_few_voters_is_detected_even_if_it_was_short() -> None:
    two, one = sight(member(A), member(B)), sight(member(A), member(B, learner=True))
    assert judge_voters([WHOLE, two, WHOLE], least=2).kept
    assert not judge_voters([WHOLE, two, one, WHOLE], least=2).kept
    assert not judge_voters([], least=2).kept
