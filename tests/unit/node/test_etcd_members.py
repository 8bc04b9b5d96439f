"""Tests of which etcd member a machine agrees to remove, and of how it reads etcdctl's output."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from infra.node.base.failures import NodeError
from infra.node.etcd_data.etcd_members import Etcd, Member, Status, refusal
from tests.unit.node.members import ASKED, DOWN, UP, VICTIM, cluster, member

# For each number of voters, this gives how many others may be unhealthy when a dead voter is
# removed. It is the column "Use" of the quorum table. That column combines etcd's rule for the
# present voters with the rule for the remaining voters.
OTHERS_UNHEALTHY_AT_MOST = {1: -1, 2: -1, 3: 0, 4: 0, 5: 1, 6: 1, 7: 2}
# A member that answers can also vote for its removal, but it does not help the remaining voters.
ANSWERING_AT_MOST = {1: -1, 2: 0, 3: 0, 4: 1, 5: 1, 6: 2, 7: 2}


def url(one: Member) -> str:
    return one.peer_urls[0]


@pytest.mark.parametrize(
    ("voters", "victim_answers", "others_unhealthy", "learner", "alarm"),
    list(product(range(1, 8), (False, True), range(4), (False, True), (False, True))),
)
def test_a_voter_is_removed_exactly_where_the_quorum_table_allows_it(
    voters: int, victim_answers: bool, others_unhealthy: int, learner: bool, alarm: bool
) -> None:
    # The member that was asked always answers.
    if others_unhealthy > max(0, voters - 2):
        return
    victim = member(VICTIM, UP if victim_answers else DOWN)
    others = [member(ASKED if place == 0 else f"b{place}") for place in range(voters - 1)]
    unhealthy = [one.id for one in others[1:][:others_unhealthy]]
    alarms: tuple[tuple[str, str], ...] = ()
    # These members answer, but they are out of space.
    if alarm:
        alarms = tuple((id_, "NOSPACE") for id_ in unhealthy)
    else:
        others = [replace(one, status=DOWN) if one.id in unhealthy else one for one in others]
    extra = [member("e0", learner=True)] if learner else []
    reason = refusal(cluster(*others, victim, *extra, alarms=alarms), victim, url(victim))
    most = (ANSWERING_AT_MOST if victim_answers else OTHERS_UNHEALTHY_AT_MOST)[voters]
    assert (reason is None) == (others_unhealthy <= most and not learner)
    silent = replace(victim, status=DOWN)
    allowed_unasked = (
        refusal(cluster(*others, silent, *extra, alarms=alarms), silent, url(victim)) is None
    )
    assert reason is None or not allowed_unasked, (
        "what is allowed without having asked the victim must be allowed"
    )


def test_the_last_voter_is_never_removed_even_if_a_learner_is_asked() -> None:
    leading = replace(UP, leader=VICTIM)
    last, learner = member(VICTIM, leading), member(ASKED, leading, learner=True)
    assert refusal(cluster(last, learner), last, url(last)) == "it is the last voter"


def test_a_learner_is_removed_whenever_there_is_a_leader() -> None:
    learner = member(VICTIM, Status(error="it has never started"), learner=True, name="")
    whole = [member(ASKED), member("b1"), member("b2", DOWN)]
    assert refusal(cluster(*whole, learner), learner, url(learner)) is None
    leaderless = [replace(one, status=Status()) for one in whole]
    assert (
        refusal(cluster(*leaderless, learner), learner, url(learner))
        == "no member that answers leads"
    )


def test_the_leader_is_known_only_if_all_members_agree_and_it_answers() -> None:
    here, there = member(ASKED), member("b1")
    assert cluster(here, there).leader == here
    assert cluster(here, replace(there, status=replace(UP, leader="b1"))).leader is None
    assert cluster(replace(here, status=DOWN), there).leader is None


def test_no_voter_is_removed_while_a_member_has_not_started() -> None:
    victim = member(VICTIM, DOWN)
    members = cluster(member(ASKED), member("b1"), member("b2"), victim, member("e0", name=""))
    assert refusal(members, victim, url(victim)) == "e0 is still joining"


@pytest.fixture
def etcdctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a builder of a fake etcdctl that answers each command with a given text."""

    def answering(**answers: str) -> Etcd:
        program = tmp_path / "etcdctl"
        cases = "\n".join(
            f"{command}) cat <<'END'\n{text}\nEND\n;;" for command, text in answers.items()
        )
        program.write_text(f'#!/bin/sh\ncase "$1" in\n{cases}\nesac\n')
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
        return Etcd(pki=tmp_path)

    return answering


LARGEST = (1 << 64) - 1
LISTED = {
    "header": {"cluster_id": LARGEST, "member_id": 9372538179322589801, "raft_term": 2},
    "members": [
        {
            "ID": 9372538179322589801,
            "name": "i-0a",
            "peerURLs": ["https://10.0.0.1:2380"],
            "clientURLs": ["https://a"],
        },
        {"ID": LARGEST, "peerURLs": ["https://10.0.0.2:2380"], "isLearner": True},
    ],
}
STATUS = [
    {
        "Endpoint": "https://a",
        "Status": {"header": {"member_id": 9372538179322589801}, "leader": 7, "dbSize": 5},
    }
]


def test_member_ids_are_hexadecimal_even_if_they_are_large(etcdctl: Any) -> None:
    alarms = {
        "alarms": [
            {"memberID": LARGEST, "alarm": 1},
            {"memberID": 7, "alarm": 2},
            {"memberID": 7, "alarm": 3},
        ]
    }
    etcd = etcdctl(member=json.dumps(LISTED), endpoint=json.dumps(STATUS), alarm=json.dumps(alarms))
    found = etcd.members()
    assert [one.id for one in found.members] == ["8211f1d0f64f3269", "f" * 16]
    assert found.cluster_id == "f" * 16
    assert found.members[0].status == Status(leader="7", db_size=5)
    assert found.members[1].status == Status(error="it has never started")
    assert found.alarms == (("f" * 16, "NOSPACE"), ("7", "CORRUPT"), ("7", "alarm 3"))
    assert found.document()["asked"] == "i-0a"


def test_an_answer_of_another_member_at_the_same_address_does_not_count(etcdctl: Any) -> None:
    other = [{"Status": {**STATUS[0]["Status"], "header": {"member_id": 7}}}]  # type: ignore[dict-item]
    etcd = etcdctl(member=json.dumps(LISTED), endpoint=json.dumps(other), alarm="{}")
    assert etcd.members().members[0].status == Status(error="another member answers there: 7")


@pytest.mark.parametrize(
    "text", ["", "null", "[]", "{}", "{", '{"members": null}', '{"members": [{}], "header": {}}']
)
def test_an_invalid_list_of_members_is_an_error(etcdctl: Any, text: str) -> None:
    with pytest.raises(NodeError, match="etcdctl"):
        etcdctl(member=text, alarm="{}").members()


@pytest.mark.parametrize(
    "text", ["", "null", "[]", "[{}]", '[{"Status": null}]', '[{"Status": {"header": {}}}]']
)
def test_a_member_with_an_invalid_status_counts_as_silent(etcdctl: Any, text: str) -> None:
    found = etcdctl(member=json.dumps(LISTED), endpoint=text, alarm="{}").members()
    assert not found.members[0].answers


def test_an_outdated_etcdctl_is_reported_with_the_command_that_updates_it(tmp_path, monkeypatch):
    program = tmp_path / "etcdctl"
    # This is the answer of etcdctl 3.5.
    program.write_text("#!/bin/sh\necho 'Error: unknown flag: --consistency' >&2\nexit 128\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    with pytest.raises(
        NodeError, match=r"etcd 3\.5 or older.*: renew etcd's tools with prepare\.py"
    ):
        Etcd().members()


def test_a_snapshot_never_fills_the_disk_of_etcd(etcdctl: Any, tmp_path: Path) -> None:
    status = {**STATUS[0]["Status"], "dbSize": 1 << 60}  # type: ignore[dict-item]
    etcd = etcdctl(endpoint=json.dumps([{"Status": status}]), snapshot="saved")
    with pytest.raises(NodeError, match="needs 1099511627776 MiB and must leave 256 MiB"):
        etcd.save(tmp_path / "etcd.db", timeout_s=5)
    etcdctl(endpoint=json.dumps(STATUS), snapshot="saved").save(tmp_path / "etcd.db", timeout_s=5)
