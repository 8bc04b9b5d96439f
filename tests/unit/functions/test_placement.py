"""Whether a pod has a place on another Node, and what it lacks."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.placement import Room
from functions.domain.machine.unplaced_pods import DrainRecord, Fate, Lack, Places, Turn
from functions.domain.objects.node_selectors import HOSTNAME_LABEL, Requirement
from functions.domain.objects.pod_needs import AntiAffinity, HostPort
from functions.domain.objects.resources import Pod
from tests.model.builders import NOW, ONE, TWO, node

GIB = 2**30 * 1000
OWN = node(ONE)
OTHER = node(TWO, labels={HOSTNAME_LABEL: TWO})
OTHER = replace(OTHER, allocatable={"cpu": 4000, "memory": 8 * GIB, "pods": 3000})
APART = (AntiAffinity(HOSTNAME_LABEL, (Requirement("app", "In", ("db",)),)),)
DB = {"labels": {"app": "db"}}


def pod(name, **more):
    return replace(Pod("shop", name, name, False, owner=name, ready=True), **more)


def cpu(amount, **more):
    return {"requests": {"cpu": amount}, **more}


def lacks(pods, there=()):
    room = Room((OTHER,), nodes={TWO: OTHER}, pods={TWO: tuple(there)})
    return [lack.reason for lack in room.places(OWN, pods).lacks.values()]


@pytest.mark.parametrize(
    ("own", "in_the_way", "harmless", "lack"),
    [
        (cpu(3000), cpu(2800), cpu(1000), f"needs 3 CPUs; the most free is 1.2 on {TWO}"),
        (cpu(3000), cpu(2000), cpu(2000, priority=-1), "needs 3 CPUs"),
        (cpu(3000), cpu(2000), cpu(2000, finished=True), "needs 3 CPUs"),
        ({"requests": {"memory": 6 * GIB}}, {"requests": {"memory": 4 * GIB}}, {}, "6 GiB of"),
        (
            {"host_ports": (HostPort(80),)},
            {"host_ports": (HostPort(80, address="10.0.0.1"),)},
            {"host_ports": (HostPort(80, "UDP"),)},
            "the host port 80",
        ),
        ({"anti_affinity": APART}, DB, {}, "anti-affinity"),
        (DB, {"anti_affinity": APART}, DB, "anti-affinity"),
    ],
)
def test_a_neighbour_can_take_the_place_of_a_pod(own, in_the_way, harmless, lack):
    (found,) = lacks([pod("own", **own)], [pod("other", **in_the_way)])
    assert lack in found
    assert lacks([pod("own", **own)], [pod("other", **harmless)]) == []


@pytest.mark.parametrize(("count", "without"), [(3, 0), (4, 1)])
def test_a_node_takes_no_more_pods_than_its_limit(count, without):
    assert len(lacks([pod(f"web-{number}") for number in range(count)])) == without


@pytest.mark.parametrize(("amount", "without"), [(2000, 0), (2001, 1)])
def test_two_pods_do_not_get_the_same_room(amount, without):
    assert len(lacks([pod(name, **cpu(amount)) for name in "ab"])) == without


@pytest.mark.parametrize(("is_ready", "without"), [(False, 0), (True, 1)])
def test_a_pod_that_is_not_ready_has_nothing_to_lose(is_ready, without):
    assert len(lacks([pod("own", requests={"nvidia.com/gpu": 1000}, ready=is_ready)])) == without


@pytest.mark.parametrize(
    ("fate", "without_place", "unread"),
    [
        (Fate.STAYS, Turn.WAITS, Turn.WAITS),
        (Fate.REPLACED, Turn.WAITS, Turn.WAITS),
        (Fate.STARTS_NO_PODS, Turn.WAITS, Turn.WAITS),
        (Fate.REBOOTED, Turn.LAST, Turn.WAITS),
        (Fate.REBOOTED_BY_AWS, Turn.NEVER, Turn.NEVER),
        (Fate.LOST, Turn.WAITS, Turn.NOW),
        (Fate.LOST_NOW, Turn.NOW, Turn.NOW),
    ],
)
def test_the_fate_of_the_machine_decides_when_a_pod_goes(fate, without_place, unread):
    own = pod("own")
    answers = (Places(), Places({own.uid: Lack(own, "needs room")}), Places(unread="a timeout"))
    assert [one.turn_of(own, fate)[0] for one in answers] == [Turn.NOW, without_place, unread]


@pytest.mark.parametrize(
    ("doubted_after", "joined_min", "holds"), [(NOW, -1, True), (NOW, 1, False), (None, 1, True)]
)
def test_a_new_node_ends_the_refusal_of_the_scheduler_once(doubted_after, joined_min, holds):
    record = DrainRecord(ONE, refusals=(("web", "no Node"),), doubted_after=doubted_after)
    joined = replace(OTHER, created_at=NOW + timedelta(minutes=joined_min))
    assert bool(record.refusals_among([joined])) is holds


def test_a_stalled_repair_holds_other_drains_only_briefly():
    record = DrainRecord(ONE, stopped_until=NOW, repair_stopped_until=NOW + timedelta(hours=6))
    assert record.why_stopped(NOW, is_repair=True)
    assert record.why_stopped(NOW, is_repair=False) is None
