"""Tests of what one pass reads, changes, stores, reports and requests, and what it never does."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import Phase, Unknown
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.errors import ConfigurationError, RegrowError, RetryableError
from functions.events.intake import enqueue_passes
from functions.reconcile.decision import Decision, decide
from functions.reconcile.instance_pass import MAX_ATTEMPTS, run_pass
from functions.settings import Settings
from tests.model.builders import CLUSTER, LIMITED, NOW, ONE, SETTINGS, case, machine, pause, record
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill

LOOK = ReconcileRequest(ONE, "EC2 says terminated")


def a_pass(
    world: World, request: ReconcileRequest = LOOK, settings: Settings = SETTINGS
) -> Decision:
    return run_pass(request, outside_of(world), settings, lambda: world.now)


def refusing(method: str, error: RegrowError) -> World:
    """Return a world with a dead worker, in which every call of `method` fails."""
    world = a_cluster(volumes=False)
    kill(world, ONE)

    def refuse(call: Call) -> None:
        if call.method == method:
            raise error

    world.before = refuse
    return world


def test_a_pass_about_a_healthy_machine_changes_records_and_requests_nothing() -> None:
    world = a_cluster()
    assert a_pass(world).verdict.kind is VerdictKind.HEALTHY
    assert (world.effects, world.cases, world.history, world.later, world.alerts) == (
        [],
        {},
        [],
        [],
        [],
    )


def test_a_decision_is_a_pass_that_changes_nothing() -> None:
    world = a_cluster()
    kill(world, ONE)
    decision = decide(LOOK, outside_of(world), SETTINGS, now=NOW)
    assert (decision.verdict.kind, decision.plan.opens_case, decision.refusal) == (
        VerdictKind.DEAD,
        True,
        None,
    )
    assert (world.effects, world.cases, world.later, world.history) == ([], {}, [], [])


def test_kubernetes_is_not_asked_about_a_machine_outside_the_cluster() -> None:
    world = a_cluster()
    world.instances[machine(77)] = replace(world.instances[ONE], id=machine(77), tags={})
    a_pass(world, ReconcileRequest(machine(77), "EC2 says terminated"))
    assert {call.service for call in world.calls} == {"ec2", "autoscaling", "table"}


def test_every_change_is_recorded_and_logged_with_its_reasons() -> None:
    world = a_cluster(volumes=False)
    kill(world, ONE)
    a_pass(world)
    ((kept_of, entry),) = world.history
    assert kept_of == ONE
    assert (entry["because"], entry["verdict"], entry["reason"]) == (
        "EC2 says terminated",
        "dead",
        "EC2: terminated",
    )
    told = [fields for what, fields in world.told if what == "pass"]
    assert told[0]["steps"] == [
        "OpenCase", "Fence", "DeletePods", "LeaveLoadBalancers", "AwaitDetach", "DeleteNode",
        "CompleteHook",
        "AwaitReplacement",
    ]  # fmt: skip
    assert "count pass_dead" in [what for what, _ in world.told]


def test_after_an_event_an_ending_machine_is_checked_once_more_in_case_ec2_lags() -> None:
    world = a_cluster(pods_each=0, volumes=False)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    a_pass(world)
    a_pass(world)
    (soon,) = world.later
    assert soon.due_s == NOW.timestamp() + 2
    a_pass(world, soon)
    assert world.later[-1].due_s == NOW.timestamp() + 10


def test_a_waiting_pass_schedules_the_next_reconcile_request_on_a_tick() -> None:
    world = a_cluster()
    kill(world, ONE)
    a_pass(world)
    (ordered,) = world.later
    assert (ordered.instance, ordered.attempts) == (ONE, 0)
    assert ordered.due_s == int((NOW + timedelta(seconds=2)).timestamp())
    assert "these volumes are still attached" in ordered.reason


@pytest.mark.parametrize("error", [RetryableError("throttled"), ConfigurationError("AccessDenied")])
@pytest.mark.parametrize("method", ["fence", "delete_pod", "delete_node", "complete_hooks"])
def test_a_failed_step_ends_the_pass_and_is_repeated(method: str, error: RegrowError) -> None:
    world = refusing(method, error)
    a_pass(world)
    (ordered,) = world.later
    assert ordered.attempts == 1
    assert str(error) in ordered.reason
    assert str(error) in str(world.history[0][1]["then"])
    assert world.cases[ONE].phase is Phase.CLEANING
    assert ONE in world.nodes or method == "complete_hooks"


@pytest.mark.parametrize("tries", range(MAX_ATTEMPTS + 1))
def test_failing_passes_are_repeated_ever_later_and_then_left_to_the_sweep(
    tries: int,
) -> None:
    world = refusing("instance", RetryableError("EC2 does not answer"))
    a_pass(world, replace(LOOK, attempts=tries))
    if tries == MAX_ATTEMPTS:
        assert world.later == []
        return
    (ordered,) = world.later
    assert ordered.attempts == tries + 1
    wait_s = (ordered.due_s or 0) - NOW.timestamp()
    assert wait_s == min(10, 2 ** (tries + 1))


def test_a_pass_that_cannot_schedule_its_next_request_fails_so_that_its_message_stays() -> None:
    world = refusing("enqueue_later", RetryableError("SQS does not answer"))
    with pytest.raises(RetryableError, match="SQS does not answer"):
        a_pass(world)


@pytest.mark.parametrize("error", [RetryableError("throttled"), ConfigurationError("AccessDenied")])
def test_a_history_that_cannot_be_written_is_logged_and_stops_nothing(error: RegrowError) -> None:
    world = refusing("write_history", error)
    a_pass(world)
    assert ("record_failed", {"machine": ONE, "reason": str(error)}) in world.told
    assert len(world.later) == 1


def test_a_refusal_is_recorded_and_alerts_the_operator_once_an_hour() -> None:
    world = a_cluster()
    kill(world, ONE)
    world.pauses[CLUSTER] = pause(minutes=600)
    for minutes in (0, 1, 59, 60):
        world.now = NOW + timedelta(minutes=minutes)
        a_pass(world)
    assert len(world.history) == 2
    assert [alert for alert, _ in world.alerts] == [f"action-postponed {ONE}"] * 2
    assert "the network is being rebuilt" in world.alerts[0][1]
    assert (world.effects, world.later) == ([], [])


def test_a_pass_without_a_free_slot_is_refused_and_repeated() -> None:
    world = a_cluster(workers=4)
    kill(world, ONE)
    world.cases = {machine(number): case(machine(number)) for number in (3, 4)}
    decision = a_pass(world, settings=LIMITED)
    assert decision.refusal
    assert len(world.later) == 1
    assert (world.effects, ONE in world.cases) == ([], False)


def test_a_step_that_finds_no_free_slot_waits_and_is_reported_if_that_lasts() -> None:
    world = a_cluster(workers=4)
    kill(world, ONE)
    # Two other machines hold the slots, and their cases are not visible yet.
    world.places = {0: machine(3), 1: machine(4)}
    a_pass(world, settings=LIMITED)
    ((_, entry),) = world.history
    assert "OpenCase is refused" in str(entry["then"])
    assert entry["lifted_by"]
    assert "count refused" in [what for what, _ in world.told]
    assert world.alerts == []
    world.now += timedelta(minutes=1)
    a_pass(world, settings=LIMITED)
    assert [alert for alert, _ in world.alerts] == [f"action-postponed {ONE}"]


@pytest.mark.parametrize("writes", [1, 2])
def test_a_node_that_others_change_at_the_same_time_is_fenced_in_the_same_pass(writes: int) -> None:
    world = a_cluster()
    kill(world, ONE)
    versions = iter([str(100 + number) for number in range(writes)])

    def write(call: Call) -> None:
        if call.method == "fence" and (version := next(versions, None)):
            world.nodes[ONE] = replace(world.nodes[ONE], resource_version=version)

    world.before = write
    a_pass(world)
    assert world.nodes[ONE].out_of_service


def test_a_node_that_never_stops_changing_is_left_to_the_next_pass() -> None:
    world = a_cluster()
    kill(world, ONE)

    def write(call: Call) -> None:
        world.nodes[ONE] = replace(world.nodes[ONE], resource_version=f"by-{call.number}")

    world.before = write
    a_pass(world)
    assert not world.nodes[ONE].out_of_service
    assert "has changed" in world.later[0].reason


def test_in_a_wrong_region_even_a_machine_on_record_is_left_alone() -> None:
    world = a_cluster()
    world.records[ONE] = record()
    world.instances.clear()
    world.groups.clear()
    decision = a_pass(world)
    assert decision.verdict.kind is VerdictKind.UNDECIDED
    assert "wrong region or account" in decision.verdict.reason
    assert (world.effects, world.cases) == ([], {})


def test_an_unreadable_fact_is_unknown_with_its_reason() -> None:
    for method in (
        "instance",
        "groups",
        "load_instance_state",
        "node",
        "pods_on",
        "attachments_of",
    ):
        world = refusing(method, RetryableError(f"{method} failed"))
        decision = decide(LOOK, outside_of(world), SETTINGS, now=NOW)
        assert decision.facts.unknowns == (f"{method} failed",)
        assert decision.verdict.kind is VerdictKind.UNDECIDED or decision.refusal


def test_a_node_is_found_under_the_name_on_record() -> None:
    world = a_cluster(volumes=False)
    world.nodes["worker-one"] = replace(world.nodes.pop(ONE), name="worker-one")
    world.records[ONE] = record(node_name="worker-one")
    facts = decide(LOOK, outside_of(world), SETTINGS, now=NOW).facts
    assert not isinstance(facts.node, Unknown)
    assert getattr(facts.node, "name", None) == "worker-one"


def test_a_node_without_record_is_found_by_its_provider_id() -> None:
    world = a_cluster(volumes=False)
    world.nodes["worker-one"] = replace(world.nodes.pop(ONE), name="worker-one")
    facts = decide(LOOK, outside_of(world), SETTINGS, now=NOW).facts
    assert getattr(facts.node, "name", None) == "worker-one"


def test_an_event_that_cannot_be_enqueued_fails_so_that_it_is_delivered_again() -> None:
    world = refusing("enqueue_now", RetryableError("SQS does not answer"))
    ports = outside_of(world)
    event = {
        "id": "1",
        "source": "aws.ec2",
        "detail-type": "EC2 Instance State-change Notification",
        "detail": {"instance-id": ONE, "state": InstanceState.TERMINATED.value},
    }
    with pytest.raises(RetryableError):
        enqueue_passes([json.dumps(event)], ports.queues, ports.log)
    world.before = lambda _: None
    enqueue_passes([json.dumps(event)], ports.queues, ports.log)
    assert world.passes == [LOOK]


@pytest.mark.parametrize(
    "error", [RetryableError("ELB does not answer"), ConfigurationError("AccessDenied")]
)
def test_a_failed_deregistration_does_not_stop_the_rest_of_the_cleanup(
    error: RegrowError,
) -> None:
    world = refusing("deregister", error)
    a_pass(world)
    assert ONE not in world.nodes
    assert world.cases[ONE].phase is Phase.REPLACING
    told = [alert for alert, _ in world.alerts]
    assert bool(told) is isinstance(error, ConfigurationError), (
        "what only a person can mend is told"
    )
