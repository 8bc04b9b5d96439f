"""`explain` shows the planned steps and their reasons for one or all machines.

It changes nothing.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.admin.commands import handle
from functions.domain.objects.resources import (
    PAUSE_ANNOTATION,
    PAUSE_TAG,
    InstanceId,
    InstanceState,
)
from functions.errors import RetryableError
from functions.settings import Settings
from tests.faults.helpers.driving import run_for
from tests.model.builders import (
    LIMITED,
    NOW,
    ONE,
    SETTINGS,
    THREE,
    TWO,
    WORKERS,
    case,
    machine,
    pause,
)
from tests.model.fakes import desk_of
from tests.model.world import Call, World
from tests.model.worlds import CONTROL_PLANE, a_cluster, interrupt, kill, launch, let_go

FIRST, SECOND, THIRD = CONTROL_PLANE, machine(0xC2), machine(0xC3)
READS = {
    *(
        "instance",
        "instances",
        "scheduled_events",
        "all_scheduled_events",
        "spot_interruptions",
        "groups",
        "targets",
    ),
    *(
        "health",
        "node",
        "nodes",
        "pods_on",
        "attachments_of",
        "static_pods",
        "etcd",
        "load_instance_state",
        "cases",
        "pauses",
        "restore",
        "upkeep",
    ),
    *(
        "joins",
        "records",
        "admission",
        "stored_snapshot",
        "lasting_snapshot",
        "frequent_snapshots",
        "snapshot_begun",
        "flag_set_at",
        "lease_renewed_at",
        "lease_renewals",
        "repair_records",
        "breakers",
        "may_list_volumes",
        "may_list_events",
    ),
    *("failed_status_checks", "is_refreshing", "history"),
    *("failed_ebs_checks", "own_hooks", "other_hooks", "active_alerts", "first_seen"),
    *("launches", "renewals", "renewal_requests", "seconds_until_unhealthy"),
    *("rehearsals", "regular_snapshots", "has_snapshot", "first_control_plane"),
    *("image_dates", "version", "drain", "volumes", "pods_selected_by"),
    *("condition_record", "silent_hosts"),
    *("open_incidents", "finished_incident", "pods_with", "events_about"),
}


def explain(
    world: World, one: InstanceId | None = None, settings: Settings = SETTINGS
) -> dict[str, Any]:
    """Call `explain`, assert that it made only read calls, and return its answer."""
    world.calls.clear()
    request = {"do": "explain"} | ({"machine": one} if one else {})
    said = handle(request, desk_of(world), settings, now=world.now)
    assert {call.method for call in world.calls} <= READS
    return dict(json.loads(json.dumps(said)))


def lines(said: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {line["machine"]: line for line in said["machines"]}


@pytest.fixture
def three() -> World:
    return a_cluster(2, volumes=False, control_planes=3)


def test_a_healthy_control_plane_is_explained_with_etcd_and_the_owners_of_its_members(
    three: World,
) -> None:
    said = explain(three, SECOND)
    assert (said["verdict"], said["reason"], said["plan"], said["refused"]) == (
        "healthy",
        "EC2: running",
        [],
        None,
    )
    assert len(said["control_plane"]["etcd"]["members"]) == 3
    assert {tie["instance"] for tie in said["control_plane"]["member_links"]} == {
        FIRST,
        SECOND,
        THIRD,
    }
    assert sorted(said["control_plane"]["healthy_targets"]) == [FIRST, SECOND, THIRD]


def test_explaining_a_dead_control_plane_does_not_deregister_it(three: World) -> None:
    kill(three, SECOND)
    said = explain(three, SECOND)
    steps = [step["step"] for step in said["plan"]]
    assert steps[:2] == ["OpenCase", "LeaveLoadBalancers"]
    assert "RemoveEtcdMember" in steps
    assert (said["verdict"], said["refused"], three.effects) == ("dead", None, [])


@pytest.mark.parametrize("one", [FIRST, SECOND])
def test_without_a_quorum_the_explanation_says_that_regrow_does_nothing(
    three: World, one: InstanceId
) -> None:
    kill(three, SECOND, THIRD)
    said = explain(three, one)
    if one == SECOND:
        assert said["refused"] == "etcd has lost its quorum. Restore it: regrow restore"
    assert [member["responds"] for member in said["control_plane"]["etcd"]["members"]].count(
        False
    ) == 2


def test_the_explanation_says_if_no_machine_answers_for_etcd(three: World) -> None:
    def silent(call: Call) -> None:
        if call.service == "commands":
            raise RetryableError("SSM: access denied")

    three.before = silent
    kill(three, SECOND)
    said = explain(three, SECOND)
    assert said["control_plane"]["etcd"] == {"reason": "SSM: access denied"}
    assert said["plan"][-1]["reason"] == "unknown: SSM: access denied"


def test_a_healthy_cluster_is_explained_with_one_entry_for_each_machine(three: World) -> None:
    said = explain(three)
    assert {one: (line["verdict"], line["planned"]) for one, line in lines(said).items()} == {
        one: ("healthy", []) for one in (ONE, TWO, FIRST, SECOND, THIRD)
    }
    assert lines(said)[ONE] == {
        "drain_end": None,
        "other_hooks": None,
        "waits_in": None,
        "steps": None,
        "possible_node": None,
        "machine": ONE,
        "group": WORKERS,
        "role": "worker",
        "node": ONE,
        "ready": True,
        "protected": False,
        "verdict": "healthy",
        "reason": "EC2: running",
        "planned": [],
        "then": None,
        "refused": None,
        "only_observed": False,
        "step_reasons": {},
        "waits_for": None,
        "draining_since": None,
        "outdated": False,
        "outdated_by": None,
        "outdated_reason": None,
    }
    assert (
        said["held"],
        said["open_cases"],
        said["joining"],
        said["in_flight"],
        said["pauses"],
    ) == (
        None,
        [],
        [],
        [],
        [],
    )


def test_the_number_of_calls_does_not_grow_with_the_number_of_machines() -> None:
    counted = []
    # The histories of at most ten machines are read.
    for workers in (20, 60):
        world = a_cluster(workers, volumes=False, control_planes=3)
        kill(world, *[machine(number) for number in range(1, workers // 2 + 1)])
        explain(world)
        counted.append(sorted(call.method for call in world.calls))
    assert counted[0] == counted[1]


def test_each_machine_has_the_steps_that_are_due_and_why_they_are_refused() -> None:
    world = a_cluster(8, volumes=False, control_planes=3)
    four, five, six = machine(4), machine(5), machine(6)
    kill(world, ONE)
    kill(world, TWO, state=InstanceState.STOPPED)
    let_go(world, THREE)
    interrupt(world, four)
    launch(world, machine(0x100))
    kill(world, five)
    world.pauses[five] = pause(five)
    kill(world, SECOND)
    world.cases = {six: case(six), machine(7): case(machine(7))}
    said = lines(explain(world, settings=LIMITED))
    shown = {one: (line["verdict"], line["planned"][:2]) for one, line in said.items()}
    assert shown[ONE] == ("dead", ["OpenCase", "Fence"])
    assert shown[TWO] == ("dead", ["OpenCase", "Fence"])
    assert shown[THREE] == ("leaving", ["Heartbeat", "Cordon"])
    assert shown[four] == ("leaving", ["Cordon", "LeaveLoadBalancers"])
    assert shown[machine(0x100)] == ("joining", ["Heartbeat", "ExtendJoinDeadline"])
    assert shown[SECOND] == ("dead", ["OpenCase", "LeaveLoadBalancers"])
    assert (
        said[ONE]["refused"]
        == f"Regrow already works on {six}, {machine(7)}, and the limit is 2 at once"
    )
    assert (
        said[five]["refused"]
        == f"{five} is paused until 2026-11-21 13:00:00 UTC: the network is being rebuilt"
    )
    assert said[four]["refused"] is None
    assert world.effects == []


def test_a_draining_machine_is_not_described_as_drained() -> None:
    world = a_cluster(3, volumes=False)
    world.budgeted |= {"web-1-0", "web-1-1"}
    let_go(world, ONE)
    run_for(world, timedelta(minutes=3))
    line = lines(explain(world))[ONE]
    assert "CompleteHook" not in line["planned"]
    assert line["then"] == "2 pods (default/web-1-0, default/web-1-1) are not gone yet"


def test_a_drain_that_makes_no_progress_names_the_disruption_budget() -> None:
    world = a_cluster(3, volumes=False)
    world.budgeted |= {"web-1-0", "web-1-1"}
    let_go(world, ONE)
    run_for(world, timedelta(minutes=3))
    assert "the budget allows none" in explain(world, ONE)["waits_for"]
    assert explain(world, TWO)["waits_for"] is None


def test_a_wait_that_is_over_is_not_shown() -> None:
    world = a_cluster(3, volumes=False)
    world.history = [(ONE, {"at": NOW.isoformat(), "verdict": "leaving", "then": "its pods"})]
    assert explain(world, ONE)["waits_for"] is None
    kill(world, ONE)
    assert explain(world, ONE)["waits_for"] is None


def test_machines_that_still_join_do_not_count_as_missing_in_their_group() -> None:
    world = a_cluster(2, volumes=False)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    assert explain(world)["missing_capacity"] == ["2 of 3 machines of drill-worker are in service"]
    launch(world, THREE)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    assert explain(world)["missing_capacity"] == []


def test_the_last_sweep_is_shown_if_the_table_has_one() -> None:
    world = a_cluster()
    assert explain(world)["last_sweep"] is None
    desk_of(world).table.set_flag("last-sweep", now=NOW, within=timedelta(days=1))
    assert explain(world)["last_sweep"] == NOW.isoformat()


def test_pauses_cases_and_suspensions_of_the_cluster_are_listed() -> None:
    world = a_cluster(4, volumes=False)
    world.cases[ONE] = case(ONE)
    world.pauses["drill"] = pause()
    world.pauses["over"] = pause("over", minutes=0)
    there = world.groups[WORKERS]
    until = NOW + timedelta(hours=1)
    world.groups[WORKERS] = replace(
        there,
        suspended_processes=frozenset({"Launch"}),
        launch_suspended_until=until,
        tags={PAUSE_TAG: "tomorrow"},
    )
    world.nodes[TWO] = replace(world.nodes[TWO], annotations={PAUSE_ANNOTATION: until.isoformat()})
    said = explain(world)
    assert [one["instance"] for one in said["open_cases"]] == [ONE]
    assert said["in_flight"] == [ONE]
    assert said["suspended"] == [
        {"group": WORKERS, "processes": ["Launch"], "until": "2026-11-21T13:00:00+00:00"}
    ]
    assert [(one["of"], one["until"], one["source"]) for one in said["pauses"]] == [
        ("drill", "2026-11-21T13:00:00+00:00", "table"),
        (WORKERS, None, "tag regrow:pause-until"),
        (TWO, "2026-11-21T13:00:00+00:00", f"annotation {PAUSE_ANNOTATION}"),
    ]
    assert [(one["of"], one["source"]) for one in said["pauses_not_understood"]] == [
        (WORKERS, "tag regrow:pause-until")
    ]


@pytest.mark.parametrize(
    ("trouble", "why"),
    [
        (lambda world: setattr(world, "instances", {}), "EC2 knows none of the"),
        (
            lambda world: setattr(world, "before", no_answer("instances")),
            "some facts could not be read: it does not answer",
        ),
        (
            lambda world: setattr(world, "before", no_answer("nodes")),
            "some facts could not be read: it does not answer",
        ),
        (
            lambda world: setattr(world, "before", no_answer("cases")),
            "some facts could not be read: it does not answer",
        ),
    ],
)
def test_no_machine_gets_another_verdict_than_undecided_while_the_sweep_is_stopped(
    trouble: Callable[[World], None], why: str
) -> None:
    world = a_cluster(3, volumes=False)
    trouble(world)
    said = explain(world)
    assert said["held"].startswith(why)
    assert {(line["verdict"], line["reason"]) for line in said["machines"]} == {
        ("undecided", said["held"])
    }


def no_answer(method: str) -> Callable[[Call], None]:
    def interfere(call: Call) -> None:
        if call.method == method:
            raise RetryableError("it does not answer")

    return interfere


@pytest.mark.parametrize(
    "method",
    ["groups", "instances", "nodes", "static_pods", "health", "cases", "load_instance_state"],
)
def test_a_control_plane_is_explained_as_far_as_anything_answers(three: World, method: str) -> None:
    kill(three, SECOND)
    three.before = no_answer(method)
    said = explain(three, SECOND)
    assert "it does not answer" in json.dumps(said)
    assert three.effects == []


def test_unreadable_pauses_are_shown_as_the_reason_for_a_refusal() -> None:
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    world.before = no_answer("pauses")
    said = explain(world)
    assert said["pauses"] is None
    assert lines(said)[ONE]["refused"] == "the table cannot be read (it does not answer)"
