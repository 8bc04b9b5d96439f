"""The rule for removing a member is checked against a real etcd with one to five voters.

If the rule allows a removal, the member is removed and the remaining cluster accepts writes. If the
rule forbids it, either no quorum exists for the removal, or a forced removal ends all writes.
"""

from __future__ import annotations

import io
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from functions.domain.etcd import quorum
from functions.domain.etcd.members import EtcdMember
from infra.node.agent import collectors, probes
from infra.node.agent.services import ServiceState
from lab.building import build
from lab.progress import Progress
from tests.lab.local.etcd_processes import HOST, Process, Processes, etcd_cluster, until
from tests.unit.functions.domain.tables import MOST_OTHERS_UNHEALTHY

ROWS = [
    (voters, victim, others)
    for voters in range(1, 6)
    for victim in ("dead", "answering")
    for others in range(min(3, voters - 1) + 1)
]
ALLOWED = [
    (voters, victim, others)
    for voters, victim, others in ROWS
    if (most := MOST_OTHERS_UNHEALTHY[victim][voters]) is not None and others <= most
]
# In these rows, a quorum exists for the removal, but too few members would remain afterwards.
WOULD_BREAK = [(voters, "answering", others) for voters, others in ((1, 0), (3, 1), (5, 2))]
CANNOT_AGREE = [row for row in ROWS if row not in ALLOWED and row not in WOULD_BREAK]


@pytest.fixture(scope="module")
def programs() -> Path:
    return build.build(Progress(io.StringIO()))


def victim_of(cluster: Processes) -> tuple[Process, list[Process]]:
    """Return the leader, whose loss is the hardest case, and the other members."""
    leader = until(lambda: cluster.members[0].etcd().leader)
    return cluster.named(leader.name), [one for one in cluster.members if one.name != leader.name]


def member_of(asked: Process, process: Process) -> EtcdMember:
    (found,) = [member for member in asked.etcd().members if member.name == process.name]
    return found


def remove(asked: Process, member: EtcdMember) -> None:
    asked.ask("cluster/member/remove", {"ID": str(int(member.id, 16))})


@pytest.mark.parametrize(("voters", "victim", "others"), ALLOWED)
def test_a_removal_that_the_quorum_rule_allows_leaves_an_etcd_that_accepts_writes(
    voters: int, victim: str, others: int, programs: Path, tmp_path: Path
) -> None:
    with etcd_cluster(programs, tmp_path, voters) as cluster:
        leaving, staying = victim_of(cluster)
        for one in (*staying[:others], *([leaving] if victim == "dead" else [])):
            one.kill()
        healthy = staying[others:]
        asked = healthy[0]
        until(asked.takes_writes)
        if victim == "answering":
            hand_over(cluster, leaving, asked)

        def allowed() -> EtcdMember | None:
            """Return the member if the rule allows its removal.

            The rule counts the members that answer in time, and on a busy host some answer late.
            """
            member = member_of(asked, leaving)
            return (
                member
                if quorum.removal_blocker(asked.etcd(), member, dead=victim == "dead") is None
                else None
            )

        member = until(allowed)

        def removed() -> bool:
            if member.id in {one.id for one in asked.etcd().members}:
                remove(asked, member)
            return True

        until(removed)
        assert all(until(one.takes_writes) for one in healthy)
        after = until(lambda: seen if (seen := asked.etcd()).leader else None)
        assert {one.name for one in after.members} == {one.name for one in staying}
        assert not quorum.is_lost(after)


def hand_over(cluster: Processes, leaving: Process, asked: Process) -> None:
    """Transfer leadership to the best successor, as Regrow does before a leader leaves.

    On a busy host, other members may be elected in between.
    """
    heir = until(lambda: quorum.best_new_leader(asked.etcd(), member_of(asked, leaving)))

    def leads() -> bool:
        leader = asked.etcd().leader
        if leader is not None and leader.id != heir.id:
            cluster.named(leader.name).ask(
                "maintenance/transfer-leadership", {"targetID": str(int(heir.id, 16))}
            )
        return leader is not None and leader.id == heir.id

    until(leads)


@pytest.mark.parametrize(
    ("voters", "others"), [(voters, others) for voters, _, others in WOULD_BREAK]
)
def test_a_removal_that_the_quorum_rule_forbids_would_end_all_writes(
    voters: int, others: int, programs: Path, tmp_path: Path
) -> None:
    with etcd_cluster(programs, tmp_path, voters) as cluster:
        leaving, staying = victim_of(cluster)
        for one in staying[:others]:
            one.kill()
        asked = staying[-1] if staying else leaving
        assert until(asked.takes_writes)
        member = until(lambda: member_of(asked, leaving))
        assert quorum.removal_blocker(until(asked.etcd), member, dead=False) is not None

        def forced() -> bool:
            """Force the removal. etcd may exit or stop answering before it confirms the removal."""
            with suppress(OSError):
                remove(asked, member)
            return leaving.running.poll() is not None or not leaving.takes_writes()

        until(forced)
        assert not any(one.takes_writes() for one in cluster.members)


@pytest.mark.parametrize(
    ("voters", "victim"), sorted({(voters, victim) for voters, victim, _ in CANNOT_AGREE})
)
def test_without_a_quorum_etcd_itself_refuses_every_removal(
    voters: int, victim: str, programs: Path, tmp_path: Path
) -> None:
    with etcd_cluster(programs, tmp_path, voters) as cluster:
        leaving, staying = victim_of(cluster)
        member = until(lambda: member_of(leaving, leaving))
        if victim == "dead":
            leaving.kill()
        for others in sorted(
            others for row in CANNOT_AGREE if row[:2] == (voters, victim) for others in row[2:]
        ):
            for one in staying[:others]:
                one.kill()
            awake = [*staying[others:], *([leaving] if victim == "answering" else [])]
            for asked in awake:
                seen = until(partial(asked.etcd, linearizable=False))
                reason = quorum.removal_blocker(seen, member, dead=victim == "dead")
                assert reason is not None
                assert "voters are healthy, and it takes" in reason
            assert not any(one.takes_writes() for one in awake[:1])


def test_every_row_of_the_quorum_table_is_tested() -> None:
    assert sorted(ALLOWED + WOULD_BREAK + CANNOT_AGREE) == sorted(ROWS)
    assert len(ALLOWED) == 10


def test_a_member_without_a_quorum_does_not_count_as_hanging(
    programs: Path, tmp_path: Path
) -> None:
    """A restart would not help, and the member would be missing when the others return."""
    with etcd_cluster(programs, tmp_path, 3) as cluster:
        left, *lost = cluster.members
        for one in lost:
            one.kill()
        assert not left.takes_writes()
        assert (
            probes.page(HOST, left.client, probes.ETCD_HEALTH, tls=False).state
            is not ServiceState.HANGS
        )
        assert set(collectors.etcd(left.client).histograms) == {"etcd_fsync_seconds"}
