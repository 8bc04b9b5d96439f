"""The sweep finds problems that no pass can resolve, and reports each of them once.

A problem that a pass can resolve gets a reconcile request every minute.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.machine.facts import Phase
from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    DRAINING_ANNOTATION,
    ROLE_TAG,
    Condition,
    InstanceId,
    InstanceState,
    Role,
)
from functions.errors import RetryableError
from functions.sweep.sweep import run_sweep
from tests.faults.helpers.driving import run_for
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    SETTINGS,
    TWO,
    WORKERS,
    case,
    group,
    instance,
    join,
    machine,
    member,
    node,
)
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import CONTROL_PLANE, CONTROL_PLANES, a_cluster, add_worker, kill, listed_as

MINUTE = timedelta(minutes=1)
NEVER = NOW - timedelta(days=30)


def sweep_for(world: World, minutes: int) -> None:
    """Run one sweep a minute for this many minutes, without running any pass."""
    for _ in range(minutes):
        run_sweep(outside_of(world), SETTINGS, now=world.now)
        world.now += MINUTE


def a_dead_machine(phase: Phase) -> World:
    world = a_cluster(3)
    kill(world, ONE)
    world.cases[ONE] = case(ONE, phase)
    world.history = [
        (ONE, {"then": "1 volume is attached: csi-1"}),
        (ONE, {"gave_up": "no pass wrote this"}),
    ]
    return world


@pytest.mark.parametrize(
    ("phase", "what", "waits_for"),
    [
        (
            Phase.CLEANING,
            "are dead, and their clean-up is not finished",
            "1 volume is attached: csi-1",
        ),
        (
            Phase.REPLACING,
            "are dead and not replaced",
            f"2 of 3 machines of {WORKERS} are in service",
        ),
    ],
)
def test_a_case_that_is_open_for_an_hour_is_reported_once_with_what_it_waits_for(
    phase: Phase, what: str, waits_for: str
) -> None:
    world = a_dead_machine(phase)
    world.now += 58 * MINUTE
    sweep_for(world, 2)
    assert world.alerts_in_words == []
    sweep_for(world, 10)
    ((subject, text),) = world.alerts_in_words
    assert subject == f"Machines of {WORKERS} {what}"
    assert f":\n{ONE}\nReason: {waits_for}. Regrow checks them every minute." in text


def test_a_dead_machine_that_was_replaced_is_reported_if_its_cleanup_is_unfinished() -> None:
    world = a_dead_machine(Phase.REPLACING)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    assert [subject for subject, _ in world.alerts_in_words] == [
        f"Machines of {WORKERS} are dead, and their clean-up is not finished"
    ]


def ending(
    silent_for: timedelta, drained_for: timedelta, state: InstanceState, ready: str = "Unknown"
) -> World:
    world = a_cluster(3)
    since, begun = world.now - silent_for, world.now - drained_for
    conditions = (
        Condition("DiskPressure", "False", since=NEVER),
        Condition("Ready", ready, since=since),
    )
    marks = {DRAINING_ANNOTATION: begun.isoformat()}
    world.nodes[ONE] = replace(
        world.nodes[ONE], ready=False, conditions=conditions, annotations=marks
    )
    world.instances[ONE] = replace(world.instances[ONE], state=state)
    return world


@pytest.mark.parametrize(
    ("silent_min", "drained_min", "state", "command"),
    [
        (60, 60, InstanceState.SHUTTING_DOWN, "terminate-instances"),
        (60, 90, InstanceState.STOPPING, "stop-instances"),
        (59, 90, InstanceState.SHUTTING_DOWN, None),
        (90, 59, InstanceState.SHUTTING_DOWN, None),
        (90, 90, InstanceState.RUNNING, None),
    ],
)
def test_a_machine_that_ec2_cannot_end_is_reported_after_an_hour(
    silent_min: int, drained_min: int, state: InstanceState, command: str | None
) -> None:
    world = ending(silent_min * MINUTE, drained_min * MINUTE, state)
    sweep_for(world, 1)
    texts = [
        text for subject, text in world.alerts_in_words if "shutting down for an hour" in subject
    ]
    assert len(texts) == (command is not None)
    assert all(f"aws ec2 {command} --force --instance-ids {ONE}\n" in text for text in texts)


@pytest.mark.parametrize("ready", ["True", "False"])
def test_a_time_that_its_kubelet_wrote_does_not_show_that_a_shutdown_hangs(ready: str) -> None:
    world = ending(90 * MINUTE, 90 * MINUTE, InstanceState.SHUTTING_DOWN, ready)
    sweep_for(world, 1)
    assert world.alerts_in_words == []


def test_the_alert_about_a_missing_replacement_names_suspended_launches() -> None:
    world = a_dead_machine(Phase.REPLACING)
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    assert world.alerts_in_words[0][1].count("are in service; its process Launch is suspended.")


def test_the_alert_about_a_missing_replacement_names_nodes_that_are_not_ready() -> None:
    world = a_dead_machine(Phase.REPLACING)
    add_worker(world, machine(9))
    world.groups[WORKERS] = group(
        *(member(one) for one in (TWO, machine(3), machine(9))), desired=3
    )
    world.nodes[machine(9)] = node(machine(9), ready=False)
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    assert (
        f"{machine(9)} of {WORKERS} is in service, but its Node is not Ready"
        in world.alerts_in_words[0][1]
    )


@pytest.mark.slow
def test_hundreds_of_machines_that_wait_for_one_group_cause_one_alert() -> None:
    world = a_cluster(190, pods_each=0, volumes=False)
    dead = [machine(number) for number in range(1, 151)]
    kill(world, *dead)
    world.cases = {one: case(one, Phase.REPLACING) for one in dead}
    world.now += timedelta(hours=1)
    sweep_for(world, 3)
    ((_, text),) = world.alerts_in_words
    assert text.startswith(f"These machines are dead and not replaced:\n{ONE}\n{TWO}\n")
    assert "\nand 130 more\n" in text


def in_service_without_a_node(**changes: Any) -> World:
    world = a_cluster(2)
    add_worker(world, machine(9))
    del world.nodes[machine(9)]
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    world.instances[machine(9)] = replace(world.instances[machine(9)], **changes)
    return world


def test_a_machine_in_service_that_never_had_a_node_is_reported_but_not_touched() -> None:
    """No launch hook held this machine, and no pass checked it when it was new."""
    world = in_service_without_a_node()
    sweep_for(world, 3)
    ((subject, text),) = world.alerts_in_words
    assert subject == f"Machines of {WORKERS} are in service, but never joined the cluster"
    assert text.splitlines()[1] == machine(9)
    assert world.effects == []


def test_a_terminated_machine_is_not_reported_as_one_that_never_had_a_node() -> None:
    world = in_service_without_a_node(state=InstanceState.TERMINATED)
    sweep_for(world, 1)
    assert world.alerts_in_words == []


def test_a_stopped_machine_that_its_group_does_not_replace_is_reported() -> None:
    world = a_cluster(3)
    kill(world, ONE, state=InstanceState.STOPPED)
    world.cases[ONE] = case(ONE, Phase.REPLACING)
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    assert [subject for subject, _ in world.alerts_in_words] == [
        f"Machines of {WORKERS} are dead and not replaced"
    ]


@pytest.mark.parametrize(
    ("state", "told"),
    [
        (InstanceState.STOPPED, []),
        (InstanceState.TERMINATED, [f"Machines of {ONE} are dead and not replaced"]),
    ],
)
def test_a_machine_in_no_group_is_reported_by_name_unless_it_is_only_stopped(
    state: InstanceState, told: list[str]
) -> None:
    world = a_cluster(3)
    kill(world, ONE, state=state)
    world.groups[WORKERS] = group(member(TWO), member(machine(3)))
    world.instances[ONE] = replace(
        world.instances[ONE], tags={CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}
    )
    world.cases[ONE] = case(ONE, Phase.REPLACING, group=None)
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    assert [subject for subject, _ in world.alerts_in_words] == told


@pytest.mark.parametrize(("minutes", "told"), [(59, 0), (60, 1)])
def test_a_machine_that_may_still_join_is_not_reported(minutes: int, told: int) -> None:
    world = in_service_without_a_node()
    world.instances[machine(9)] = replace(
        world.instances[machine(9)], launched_at=world.now - minutes * MINUTE
    )
    sweep_for(world, 1)
    assert len(world.alerts_in_words) == told


@pytest.mark.parametrize("waits", ["Standby", "Terminating:Wait"])
def test_a_machine_that_is_not_meant_to_serve_needs_no_node(waits: str) -> None:
    world = in_service_without_a_node()
    listed_as(world, machine(9), waits)
    sweep_for(world, 1)
    assert world.alerts_in_words == []


@pytest.mark.parametrize(
    "waits", ["Pending:Wait", "Terminating:Wait", "Warmed:Pending:Wait", "Warmed:Terminating:Wait"]
)
@pytest.mark.parametrize("state", [*InstanceState, None])
def test_a_machine_in_a_lifecycle_hook_gets_reconcile_requests_without_a_case(
    waits: str, state: InstanceState | None
) -> None:
    world = a_cluster(3)
    world.groups[WORKERS] = group(member(ONE, waits), member(TWO), member(machine(3)), desired=3)
    del world.nodes[ONE]
    if state:
        world.instances[ONE] = instance(ONE, state)
    else:
        del world.instances[ONE]
    sweep_for(world, 1)
    assert ONE in [request.instance for request in world.passes]


def test_a_machine_without_a_role_in_a_lifecycle_hook_is_reported() -> None:
    """Only the operator can decide about this machine, by tagging its group.

    Regrow keeps its lifecycle hook alive for two days.
    """
    world = a_cluster(3)
    world.groups[WORKERS] = replace(group(member(ONE, "Pending:Wait"), desired=1), role=None)
    world.instances[ONE] = replace(
        world.instances[ONE], tags=world.instances[ONE].tags | {"regrow:role": "cache"}
    )
    sweep_for(world, 3)
    ((subject, text),) = [alert for alert in world.alerts_in_words if "hook" in alert[0]]
    assert subject == (
        f"Machines of {WORKERS} wait in a lifecycle hook, and Regrow does not manage them"
    )
    assert "neither the instance nor its group has a valid tag regrow:role" in text


def test_a_machine_with_conflicting_data_in_a_lifecycle_hook_is_reported_only_by_its_pass() -> None:
    world = a_cluster(3)
    listed_as(world, ONE, "Terminating:Wait")
    world.nodes[ONE] = replace(world.nodes[ONE], provider_id=f"aws:///us-east-1a/{machine(50)}")
    run_for(world, 3 * MINUTE)
    assert [alert for alert, _ in world.alerts] == [f"conflicting-data {ONE}"]


@pytest.mark.parametrize("role", Role)
def test_the_leftover_join_token_of_a_forgotten_machine_is_found_and_revoked(
    role: Role,
) -> None:
    """The join record is created before the token and the bundle, and it ends after them.

    The sweep therefore needs to search only for the record.
    """
    world, gone = a_cluster(3), machine(99)
    of = CONTROL_PLANES if role is Role.CONTROL_PLANE else WORKERS
    world.joins[gone] = join(gone, group=of, role=role, issued_at=NOW - 60 * MINUTE)
    run_for(world, 3 * MINUTE)
    assert world.joins[gone].state is JoinState.ENDED
    assert ("revoke", gone) in world.effects


@pytest.mark.parametrize("method", ["flag_set_at", "history", "acquire_once", "send"])
def test_a_failed_report_about_stuck_machines_does_not_stop_the_sweep(method: str) -> None:
    world = a_dead_machine(Phase.CLEANING)
    world.now += timedelta(hours=1)

    def refuse(call: Call) -> None:
        if call.method == method:
            raise RetryableError(f"{method} does not answer")

    world.before = refuse
    run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert "approve" in [call.method for call in world.calls]
    world.before = lambda _: None
    run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert len(world.alerts_in_words) == 1


def test_in_a_healthy_cluster_nothing_is_reported_as_stuck() -> None:
    world = a_cluster(3, control_planes=3)
    run_for(world, timedelta(minutes=70))
    assert world.alerts_in_words == []
    assert InstanceId(CONTROL_PLANE) in world.records


def test_a_control_plane_that_its_group_retained_is_reported() -> None:
    world = a_cluster(control_planes=3)
    listed_as(world, CONTROL_PLANE, "Terminating:Retained")
    sweep_for(world, 10)
    assert [subject for subject, _ in world.alerts_in_words] == [
        f"Machines of {CONTROL_PLANES} are retained after their terminate hook timed out"
    ]


def test_a_group_that_has_lost_its_tag_is_reported_once_a_day():
    world = a_cluster(3)
    del world.groups[WORKERS]
    sweep_for(world, 30)
    lost = [text for alert, text in world.alerts if alert == "tags-lost"]
    assert len(lost) == 1
    assert f"{WORKERS} has lost the tag regrow:cluster=drill" in lost[0]
    assert ONE in lost[0]
    assert world.effects == []


@pytest.mark.parametrize(
    ("api_server", "command"),
    [
        ("https://10.0.0.1:6443", "regrow install"),
        (
            "",
            "aws autoscaling create-or-update-tags --tags"
            f""" '[{{"ResourceId":"{WORKERS}","ResourceType":"auto-scaling-group","""
            f""""Key":"regrow:cluster","Value":"{CLUSTER}","PropagateAtLaunch":true}},"""
            f"""{{"ResourceId":"{WORKERS}","ResourceType":"auto-scaling-group","""
            """"Key":"regrow:role","Value":"worker","PropagateAtLaunch":true}]'""",
        ),
    ],
    ids=["an existing cluster", "a cluster of regrow create"],
)
def test_lost_tags_are_reported_with_the_command_that_works_in_this_cluster(
    api_server: str, command: str
) -> None:
    world = a_cluster(3)
    del world.groups[WORKERS]
    for _ in range(3):
        run_sweep(outside_of(world), replace(SETTINGS, api_server=api_server), now=world.now)
        world.now += MINUTE
    (text,) = (text for alert, text in world.alerts if alert == "tags-lost")
    assert f"To set them again, run: {command}" in text.splitlines()


def test_suspended_launches_are_not_the_reason_if_the_group_is_complete() -> None:
    world = a_dead_machine(Phase.REPLACING)
    world.nodes.pop(ONE, None)
    complete = group(member(TWO), desired=1)
    world.groups[WORKERS] = replace(complete, suspended_processes=frozenset({"Launch"}))
    world.now += 60 * MINUTE
    sweep_for(world, 1)
    ((_, text),) = world.alerts_in_words
    assert "are dead and not replaced" in text
    assert "None" not in text
    assert "suspended" not in text
