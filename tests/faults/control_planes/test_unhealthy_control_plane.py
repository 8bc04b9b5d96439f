"""Regrow takes down a silent control plane only while etcd and the API can do without it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from itertools import takewhile

import pytest

from functions.domain.objects.requests import ALL_CONTROL_PLANES as LINE
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import REPAIR_SILENT_TAG, RepairAction
from functions.errors import ConfigurationError, RegrowError, RetryableError
from tests.faults.helpers.control_planes import (
    FIRST,
    MINUTE,
    SECOND,
    THIRD,
    a_plane,
    assert_whole,
)
from tests.faults.helpers.driving import at, run_for, with_another_pass_at
from tests.faults.helpers.unhealthy_control_planes import (
    REPAIRS,
    STORIES,
    taken,
    to_the_end,
    tried,
)
from tests.faults.helpers.unhealthy_workers import READS, TELLS
from tests.model.builders import NOW, ONE, ONLY_ASKED, TWO, machine
from tests.model.etcds import etcd_member
from tests.model.world import Call, Crash, World
from tests.model.worlds import CONTROL_PLANES, kill, launch, let_go


def points() -> list[tuple[str, Call]]:
    """Return every call near a repair step, and one of each kind of the other calls.

    Stop when a case opens, because the tests for a dead control plane cover the rest.
    """
    found: list[tuple[str, Call]] = []
    seen: set[tuple[str, ...]] = set()
    for name, tell in STORIES.items():
        world = a_plane()
        tell(world)
        calls = list(takewhile(lambda call: call.method != "open_case", world.calls))
        for index, call in enumerate(calls):
            near = any(one.method in REPAIRS for one in calls[max(0, index - 3) : index + 3])
            around = (calls[index - 1].method, call.method, *((name,) if near else ()))
            if around not in seen:
                seen.add(around)
                found.append((name, call))
    return found


FOUND = points()
POINTS = [(name, call.number) for name, call in FOUND if call.method not in TELLS]
WRITES = [(name, call.number) for name, call in FOUND if call.method not in READS | TELLS]


@pytest.mark.parametrize("name", STORIES)
def test_an_unhealthy_control_plane_is_repaired_or_replaced(name: str) -> None:
    STORIES[name](a_plane())


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize(("name", "number"), WRITES)
def test_a_function_killed_at_any_write_does_not_change_the_outcome(
    name: str, number: int, side: str
) -> None:
    world = a_plane()
    setattr(world, side, at(number, Crash()))
    STORIES[name](world)


@pytest.mark.parametrize(("name", "number"), POINTS)
def test_a_single_failed_call_does_not_change_the_outcome(name: str, number: int) -> None:
    error: type[RegrowError] = (RetryableError, ConfigurationError)[number % 2]
    world = a_plane()
    world.before = at(number, error("it did not work"))
    STORIES[name](world)


@pytest.mark.parametrize(("name", "number"), WRITES)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(name: str, number: int) -> None:
    world = a_plane()
    world.after = at(number, RetryableError("the connection was closed"))
    STORIES[name](world)


@pytest.mark.parametrize(("name", "number"), WRITES)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(
    name: str, number: int
) -> None:
    STORIES[name](with_another_pass_at(number, a_plane(), ReconcileRequest(LINE, "the other pass")))


@pytest.mark.parametrize("one", [FIRST, SECOND, THIRD])
def test_repair_steps_are_taken_at_their_scheduled_times_on_any_control_plane(
    one: InstanceId,
) -> None:
    world = a_plane()
    world.silent[one] = NOW
    when: dict[str, float] = {}

    def request(call: Call) -> None:
        if call.method in REPAIRS:
            when.setdefault(call.method, (world.now - NOW).total_seconds())

    world.before = request
    to_the_end(world)
    for method, due_s in zip(REPAIRS, (180, 270, 690), strict=True):
        assert due_s <= when[method] <= due_s + 20, method


def etcd_dies(world: World) -> None:
    member = etcd_member(0xC2).id
    world.etcd[member] = replace(world.etcd[member], responds=False)


def etcd_returns(world: World) -> None:
    member = etcd_member(0xC2).id
    world.etcd[member] = replace(world.etcd[member], responds=True)


def api_server_dies(world: World) -> None:
    world.never_ready.add((SECOND, "kube-apiserver"))


def api_server_returns(world: World) -> None:
    world.never_ready.clear()


def assert_keeps_its_data(text: str) -> None:
    assert "Do not terminate this control plane" in text
    assert text.endswith("\nTo repair it: regrow runbook etcd")
    assert "regrow replace" not in text


def test_the_operator_is_not_told_to_replace_a_control_plane_that_regrow_may_not_repair() -> None:
    world = a_plane()
    group = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(group, tags={REPAIR_SILENT_TAG: "none"})
    world.silent[SECOND] = world.now
    run_for(world, 10 * MINUTE)
    (text,) = (text for alert, text in world.alerts if alert == f"repair-exhausted {SECOND}")
    assert_keeps_its_data(text)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("dies", "cause"),
    [
        (etcd_dies, "its own etcd member does not answer"),
        (api_server_dies, "its own API server is not healthy"),
    ],
)
@pytest.mark.parametrize("size", [3, 5])
def test_a_machine_whose_own_etcd_or_api_server_is_dead_is_neither_rebooted_nor_replaced(
    size: int, dies: Callable[[World], None], cause: str
) -> None:
    world = a_plane(size)
    dies(world)
    run_for(world, timedelta(hours=2), settings=ONLY_ASKED)
    assert set(tried(world)) == {"restart"}
    assert (world.effects, world.violations) == ([], [])
    about = f"repair-exhausted {SECOND}"
    (text,) = (text for alert, text in world.alerts if alert == about)
    assert cause in text
    assert_keeps_its_data(text)


@pytest.mark.parametrize(
    ("dies", "returns"), [(etcd_dies, etcd_returns), (api_server_dies, api_server_returns)]
)
@pytest.mark.parametrize("minutes", [2, 5, 9, 30])
@pytest.mark.parametrize("sequence", ["restart=90 reboot=180 replace", "reboot replace", "replace"])
def test_a_kubelet_gets_time_to_report_again_when_its_api_server_is_back(
    sequence: str,
    minutes: int,
    dies: Callable[[World], None],
    returns: Callable[[World], None],
) -> None:
    world = a_plane()
    ours = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(ours, tags={REPAIR_SILENT_TAG: sequence})
    dies(world)
    run_for(world, minutes * MINUTE, settings=ONLY_ASKED)
    world.silent[SECOND] = world.unserved[SECOND]
    world.mends_at[SECOND] = world.now + timedelta(seconds=30)
    returns(world)
    run_for(world, 20 * MINUTE, settings=ONLY_ASKED)
    assert set(tried(world)) <= {"restart"}
    assert (world.effects, world.violations) == ([], [])
    assert world.repair_records == {}


def test_a_kubelet_that_stays_silent_beside_a_healthy_api_server_is_repaired_after_all() -> None:
    world = a_plane()
    etcd_dies(world)
    run_for(world, 10 * MINUTE)
    world.silent[SECOND] = NOW
    etcd_returns(world)
    to_the_end(world, 20)
    assert_whole(world)
    assert taken(world, SECOND) == ["reboot", "replace"]


def test_failing_status_checks_blame_the_machine_and_not_its_etcd() -> None:
    world = a_plane()
    etcd_dies(world)
    world.silent[SECOND] = world.impaired[SECOND] = world.now
    run_for(world, 5 * MINUTE)
    assert taken(world, SECOND)[:1] == ["replace"]


@pytest.mark.slow
@pytest.mark.parametrize("hours", [1, pytest.param(6, marks=pytest.mark.before_release)])
def test_the_only_control_plane_is_never_rebooted_or_replaced_but_reported(hours: int) -> None:
    world = a_plane(1)
    world.silent[FIRST] = world.now
    run_for(world, timedelta(hours=hours))
    assert set(tried(world)) == {"restart"}
    assert world.effects == []
    assert any(
        FIRST in text and "cannot be rebooted or replaced now" in text for _, text in world.alerts
    )


@pytest.mark.slow
def test_neither_of_two_control_planes_is_rebooted_or_replaced() -> None:
    world = a_plane(2)
    world.silent[FIRST] = world.now
    run_for(world, timedelta(hours=1))
    assert set(tried(world)) == {"restart"}
    assert world.effects == []
    assert any("cannot be rebooted or replaced now" in text for _, text in world.alerts)


@pytest.mark.slow
def test_no_control_plane_is_rebooted_while_another_etcd_member_is_unhealthy() -> None:
    world = a_plane()
    third = etcd_member(0xC3).id
    whole = world.etcd[third]
    world.etcd[third] = replace(whole, alarms=("CORRUPT",))
    world.silent[SECOND] = world.now
    run_for(world, timedelta(hours=1))
    assert set(tried(world)) == {"restart"}
    assert world.effects == []
    assert any(
        SECOND in text and "cannot be rebooted or replaced now" in text for _, text in world.alerts
    )
    world.etcd[third] = whole
    to_the_end(world)
    assert_whole(world)
    assert taken(world, SECOND) == ["reboot", "replace"]


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 4, 5, 7])
def test_no_control_plane_is_rebooted_if_etcd_would_lose_its_quorum(size: int) -> None:
    """etcd already has one more unhealthy member than it could tolerate during a reboot."""
    world = a_plane(size)
    members = sorted(world.etcd)
    spare = size - (size // 2 + 1)
    for id_ in members[-spare:]:
        world.etcd[id_] = replace(world.etcd[id_], alarms=("CORRUPT",))
    world.silent[FIRST] = world.now
    run_for(world, 30 * MINUTE)
    assert set(tried(world)) == {"restart"}
    assert world.effects == []


def test_two_silent_control_planes_are_left_alone_until_one_is_back() -> None:
    world = a_plane()
    world.silent |= {SECOND: world.now, THIRD: world.now}
    run_for(world, 30 * MINUTE)
    assert (tried(world), world.effects) == ([], [])
    assert any("repair-paused" in alert for alert, _ in world.alerts)
    world.mends_at[THIRD] = world.now
    to_the_end(world, 20)
    assert_whole(world)
    assert taken(world, SECOND) == ["reboot", "replace"]


def test_no_control_plane_is_rebooted_while_no_other_one_serves_the_api() -> None:
    world = a_plane()

    def unhealthy(_: Call) -> None:
        world.serving -= {FIRST, THIRD}

    world.before = unhealthy
    world.silent[SECOND] = world.now
    run_for(world, 30 * MINUTE)
    assert set(tried(world)) == {"restart"}
    assert any("no other healthy target" in text for _, text in world.alerts)


@pytest.mark.slow
def test_no_control_plane_is_rebooted_while_another_one_joins() -> None:
    world = a_plane()
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=4)
    new = machine(0xDD)
    launch(world, new, group_name=CONTROL_PLANES)
    world.stuck.add(new)
    world.silent[SECOND] = world.now
    run_for(world, 7 * MINUTE)
    assert [what for what in tried(world) if what != "restart"] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "method",
    [
        "etcd",
        "health",
        "lease_renewals",
        "repair_records",
        "is_refreshing",
        "load_instance_state",
        "static_pods",
    ],
)
def test_no_control_plane_is_rebooted_while_any_status_cannot_be_read(method: str) -> None:
    world = a_plane()
    world.silent[SECOND] = world.now

    def refuse(call: Call) -> None:
        if call.method == method:
            raise RetryableError(f"{method} does not answer")

    world.before = refuse
    run_for(world, 30 * MINUTE)
    assert [what for what in tried(world) if what != "restart"] == []
    assert world.effects == []
    world.before = lambda _: None
    to_the_end(world, 20)
    assert_whole(world)
    assert taken(world, SECOND) == ["reboot", "replace"]


def test_a_control_plane_without_a_matching_etcd_member_is_not_rebooted() -> None:
    """The quorum may depend on this machine, because Regrow cannot tell which member it runs."""
    world = a_plane()
    world.silent[SECOND] = world.now
    second = etcd_member(0xC2).id
    world.etcd[second] = replace(
        world.etcd[second],
        name="somebody",
        peer_urls=("https://10.9.9.9:2380",),
        client_urls=("https://10.9.9.9:2379",),
    )
    world.runs_elsewhere.add("somebody")
    run_for(world, 20 * MINUTE)
    assert not set(taken(world, SECOND)) & {"reboot", "replace"}


def test_a_control_plane_is_not_replaced_during_an_instance_refresh() -> None:
    world = a_plane()
    world.refreshing.add(CONTROL_PLANES)
    world.silent[SECOND] = world.now
    run_for(world, 30 * MINUTE)
    assert taken(world, SECOND) == ["reboot"]


@pytest.mark.before_release
def test_a_kubelet_that_flaps_below_the_thresholds_for_a_day_is_only_reported() -> None:
    world = a_plane()

    def flap(_: Call) -> None:
        into = (world.now - NOW).total_seconds() % 240
        if into < 170:
            world.silent[SECOND] = world.now - timedelta(seconds=into)
        else:
            world.silent.pop(SECOND, None)

    world.before = flap
    run_for(world, timedelta(hours=24))
    assert (tried(world), world.effects, world.violations) == ([], [], [])
    assert [alert for alert, _ in world.alerts] == [f"node-flapping {SECOND}"]


def denying(method: str) -> Callable[[Call], None]:
    def deny(call: Call) -> None:
        if call.method == method:
            raise ConfigurationError(f"{method} is denied")

    return deny


def test_a_control_plane_is_repaired_although_dead_workers_use_all_slots() -> None:
    world = a_plane()
    kill(world, ONE, TWO)
    # The dead workers keep their slots, because their Nodes cannot be deleted.
    world.before = denying("delete_node")
    run_for(world, MINUTE)
    world.silent[SECOND] = world.now
    run_for(world, 14 * MINUTE)
    assert set(world.cases) >= {ONE, TWO}
    assert taken(world, SECOND) == ["reboot", "replace"]


def test_a_control_plane_is_repaired_although_another_one_cannot_be_drained() -> None:
    world = a_plane(5)
    let_go(world, FIRST)
    world.silent[SECOND], world.mended_by[SECOND] = world.now, RepairAction.REBOOT
    world.before = denying("cordon")
    run_for(world, 7 * MINUTE)
    assert taken(world, SECOND) == ["reboot"]
    assert world.violations == []
