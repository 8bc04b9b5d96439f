"""The sweep finds what events missed, and only that."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest

from functions.domain.machine.facts import Phase, Unknown
from functions.domain.machine.health import agent_silent_since
from functions.domain.objects.join_records import JoinState
from functions.domain.objects.notice import Cause, Notice, ScheduledEvent
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.requests import ALL_CONTROL_PLANES as LINE
from functions.domain.objects.resources import (
    AGENT_CONDITIONS,
    CLUSTER_TAG,
    CONTROL_PLANE_LABEL,
    DRAINING_ANNOTATION,
    GROUP_TAG,
    MODE_TAG,
    NOTICE_ANNOTATION,
    ROLE_TAG,
    STANDALONE,
    Condition,
    InstanceId,
    InstanceState,
    Node,
    Role,
)
from functions.domain.policy.circuit_breaker import OPEN_FOR, CircuitBreaker
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import RepairRecord
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, instance_health_of
from functions.reconcile.observe import readiness
from functions.sweep.sweep import run_sweep
from functions.sweep.sweep_rules import SweepResult, find_work
from infra.node.agent.conditions import OF_FIGURES
from tests.model.builders import (
    CLUSTER,
    LIMITED,
    NOW,
    ONE,
    SETTINGS,
    THREE,
    TWO,
    WORKERS,
    case,
    control_plane_node,
    fenced,
    group,
    instance,
    join,
    machine,
    member,
    node,
    not_ready,
    record,
    said,
)
from tests.model.etcds import etcd_pod
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import CONTROL_PLANE, a_cluster, kill, let_go, settle

# The control plane always gets a reconcile request every half hour. This time lies in between.
BETWEEN = NOW + timedelta(minutes=1)


def cluster(**changes: Any) -> ClusterSnapshot:
    whole = {
        "groups": (group(member(ONE), member(TWO)),),
        "instances": {ONE: instance(ONE), TWO: instance(TWO)},
        "nodes": {ONE: node(ONE), TWO: node(TWO)},
        "cases": {},
        "records": {one: record(one) for one in (ONE, TWO)},
        "joins": {},
        "spot_interruptions": {},
        "scheduled": {},
    }
    return ClusterSnapshot(**whole | changes)


def found(seen: ClusterSnapshot, at: datetime = NOW) -> SweepResult:
    return find_work(
        replace(seen, instance_health=instance_health_of(seen, at)),
        CLUSTER,
        SETTINGS.policy,
        now=at,
    )


def swept(seen: ClusterSnapshot) -> SweepResult:
    return found(seen, BETWEEN)


def looked_at(seen: ClusterSnapshot) -> list[InstanceId]:
    return [request.instance for request in found(seen).requests]


def test_a_healthy_cluster_needs_no_reconcile_requests() -> None:
    assert found(cluster()) == SweepResult(checked_count=2)


@pytest.mark.parametrize(
    "state",
    [
        InstanceState.TERMINATED,
        InstanceState.STOPPED,
        InstanceState.SHUTTING_DOWN,
        InstanceState.STOPPING,
    ],
)
def test_a_machine_that_ended_without_an_event_gets_a_reconcile_request(
    state: InstanceState,
) -> None:
    assert looked_at(cluster(instances={ONE: instance(ONE, state), TWO: instance(TWO)})) == [ONE]


def test_a_machine_that_its_group_terminates_gets_a_reconcile_request() -> None:
    assert looked_at(cluster(groups=(group(member(ONE, "Terminating:Wait"), member(TWO)),))) == [
        ONE
    ]


def test_a_forgotten_machine_gets_a_reconcile_request_while_its_node_exists() -> None:
    assert looked_at(cluster(groups=(group(member(TWO)),), instances={TWO: instance(TWO)})) == [ONE]


def test_a_dead_machine_without_leftovers_gets_no_reconcile_request() -> None:
    gone = cluster(
        groups=(group(member(TWO)),),
        instances={ONE: instance(ONE, InstanceState.TERMINATED), TWO: instance(TWO)},
        nodes={TWO: node(TWO)},
    )
    assert looked_at(gone) == []


@pytest.mark.parametrize("phase", Phase)
def test_an_open_case_gets_a_reconcile_request_each_minute(phase: Phase) -> None:
    assert looked_at(cluster(cases={THREE: case(THREE, phase)})) == [THREE]


def test_an_open_case_of_an_unlisted_machine_gets_a_reconcile_request() -> None:
    assert looked_at(cluster(cases={machine(99): case(machine(99))})) == [machine(99)]


def test_the_sweep_stops_if_ec2_knows_no_instance_of_any_node() -> None:
    held = found(cluster(instances={}, cases={ONE: case()}))
    assert (held.requests, held.records) == ((), ())
    assert held.stopped_reason
    assert "wrong region or account" in held.stopped_reason


def test_if_a_read_fails_only_urgent_machines_get_reconcile_requests() -> None:
    dead = {ONE: instance(ONE, InstanceState.TERMINATED), TWO: instance(TWO)}
    groups = (
        group(
            member(ONE),
            member(TWO),
            member(machine(4), "Pending:Wait"),
            member(machine(5), "Terminating:Wait"),
        ),
    )
    joins = {machine(6): (join(machine(6)),), machine(7): (join(machine(7), JoinState.ENDED),)}
    held = found(
        cluster(
            unread=Unknown("no answer"),
            nodes={},
            instances=dead,
            cases={THREE: case(THREE)},
            groups=groups,
            joins=joins,
        )
    )
    assert {request.instance: request.reason for request in held.requests} == {
        THREE: "its case is open",
        machine(4): "Auto Scaling: Pending:Wait",
        machine(5): "Auto Scaling: Terminating:Wait",
        machine(6): "it has not finished joining",
    }
    assert (held.stopped_reason, held.checked_count) == (
        "some facts could not be read: no answer",
        6,
    )


def test_interrupted_machines_get_reconcile_requests_even_if_a_read_fails() -> None:
    taken = Notice(Cause.SPOT, "terminate", NOW, NOW + timedelta(minutes=2))
    held = found(cluster(unread=Unknown("no answer"), spot_interruptions={ONE: taken}))
    assert held.requests == (ReconcileRequest(ONE, str(taken), notice=taken),)


@pytest.mark.parametrize("method", ["instances", "cases", "records", "joins", "nodes"])
def test_if_a_read_fails_machines_in_hooks_are_reconciled_and_a_long_failure_is_reported(
    method: str,
) -> None:
    world = a_cluster()
    let_go(world, ONE)

    def refuse(call: Call) -> None:
        if call.method == method:
            raise RetryableError(f"{method} does not answer")

    world.before = refuse
    swept = run_sweep(outside_of(world), SETTINGS, now=NOW)
    assert [request.instance for request in world.passes] == [LINE, ONE]
    assert swept.stopped_reason == f"some facts could not be read: {method} does not answer"
    assert world.alerts == []
    run_sweep(outside_of(world), SETTINGS, now=NOW + timedelta(minutes=1))
    assert [alert for alert, _ in world.alerts] == ["sweep-stopped"]


@pytest.mark.parametrize("service", ["table", "alerts"])
def test_a_sweep_that_cannot_report_why_it_stopped_raises_the_alarm_for_missing_sweeps(
    service: str,
) -> None:
    def refuse(call: Call) -> None:
        if call.service == service:
            raise ConfigurationError(f"{call.method} is denied")

    world = a_cluster()
    world.instances.clear()
    world.before = refuse
    with pytest.raises(ConfigurationError):
        run_sweep(outside_of(world), SETTINGS, now=NOW)
    assert "count sweep_held" in [what for what, _ in world.told]
    assert "count Sweeps" not in [what for what, _ in world.told]

    world.before = lambda _: None
    run_sweep(outside_of(world), SETTINGS, now=NOW + timedelta(minutes=1))
    assert "count Sweeps" in [what for what, _ in world.told]


def test_a_machine_without_tags_is_reconciled_only_after_its_end_and_if_its_node_exists() -> None:
    """EC2 removes the tags of terminated instances.

    The pass reads the instance's record to learn whether it belonged to the cluster.
    """
    for state, node_of, looked in (
        (InstanceState.TERMINATED, {ONE: node(ONE)}, [ONE]),
        (InstanceState.TERMINATED, {}, []),
        (InstanceState.RUNNING, {ONE: node(ONE)}, []),
    ):
        foreign = {ONE: instance(ONE, state, tags={}), TWO: instance(TWO)}
        seen = cluster(
            groups=(group(member(TWO)),),
            instances=foreign,
            nodes=node_of | {TWO: node(TWO)},
            records={},
        )
        assert looked_at(seen) == looked, (state, node_of)


def with_control_planes(**changes: Any) -> ClusterSnapshot:
    """Return a cluster with five control planes, including THREE, and two workers."""
    ours = [THREE, *(machine(number) for number in range(4, 8))]
    tags = instance().tags | {ROLE_TAG: "control-plane", GROUP_TAG: "drill-control-plane"}
    members, role = tuple(member(one) for one in ours), Role.CONTROL_PLANE
    whole = {
        "groups": (
            group(member(ONE), member(TWO)),
            group(*members, name="drill-control-plane", role=role, desired=5),
        ),
        "instances": {ONE: instance(ONE), TWO: instance(TWO)}
        | {one: instance(one, tags=tags) for one in ours},
        "nodes": {ONE: node(ONE), TWO: node(TWO)} | {one: control_plane_node(one) for one in ours},
        "records": {one: record(one) for one in (ONE, TWO)}
        | {one: record(one, role=role, group="drill-control-plane") for one in ours},
    }
    return cluster(**whole | changes)


def dead_ones(*ours: InstanceId) -> ClusterSnapshot:
    """Return the cluster of `with_control_planes` with these instances terminated."""
    seen = with_control_planes()
    ended = {
        one: replace(seen.instances[one], state=InstanceState.TERMINATED, address=None)
        for one in ours
    }
    return replace(seen, instances=dict(seen.instances) | ended)


def test_one_reconcile_request_for_all_dead_control_planes_comes_before_any_other() -> None:
    seen = dead_ones(THREE, machine(4), machine(5))
    seen = replace(
        seen, instances=dict(seen.instances) | {ONE: instance(ONE, InstanceState.TERMINATED)}
    )
    looks = swept(seen).requests
    assert [(request.instance, request.reason) for request in looks] == [
        (LINE, f"the sweep: {THREE} is dead: EC2: terminated"),
        (ONE, "the sweep: it is dead: EC2: terminated"),
    ]


@pytest.mark.parametrize(
    "changes",
    [
        {"cases": {THREE: case(THREE, role=Role.CONTROL_PLANE)}},
        {"cases": {machine(99): case(machine(99), role=Role.CONTROL_PLANE)}},
        {"joins": {THREE: (join(THREE, role=Role.CONTROL_PLANE),)}},
        {"nodes": {THREE: fenced(THREE, labels={CONTROL_PLANE_LABEL: ""})}},
    ],
    ids=[
        "its case is open",
        "its case is open, and no group lists it",
        "it has not finished joining",
        "it runs and is marked",
    ],
)
def test_a_control_plane_with_a_case_or_a_join_in_progress_gets_a_reconcile_request(
    changes: dict[str, Any],
) -> None:
    looks = swept(with_control_planes(**changes)).requests
    assert [request.instance for request in looks] == [LINE]


@pytest.mark.parametrize("minute", range(60))
def test_healthy_control_planes_get_a_reconcile_request_every_half_hour(
    minute: int,
) -> None:
    found_then = found(with_control_planes(), NOW + timedelta(minutes=minute))
    assert [request.instance for request in found_then.requests] == (
        [LINE] if minute % 30 == 0 else []
    )


def of_etcd(seen: ClusterSnapshot) -> list[str]:
    """Return the reasons of the extra reconcile requests for the control plane queue."""
    looks = swept(seen).requests
    return [request.reason for request in looks if request.instance == LINE]


READY = tuple(etcd_pod(number) for number in range(3, 8))


@pytest.mark.parametrize(
    ("static_pods", "says"),
    [
        (READY, None),
        ((*READY[:4], etcd_pod(7, ready=False)), f"etcd is not ready on {machine(7)}"),
        (READY[1:], f"etcd is not ready on {THREE}"),
        # kubeadm does not manage this etcd.
        ((), None),
        (Unknown("no answer"), None),
    ],
)
def test_an_unready_etcd_causes_a_reconcile_request_each_minute(
    static_pods: Any, says: str | None
) -> None:
    assert of_etcd(with_control_planes(static_pods=static_pods)) == (
        [f"the sweep: {says}"] if says else []
    )


@pytest.mark.parametrize(("minutes", "looked_at"), [(1, False), (5.5, False), (7, True)])
def test_etcd_is_checked_if_no_node_is_updated_any_more(minutes: float, looked_at: bool) -> None:
    latest = BETWEEN - timedelta(minutes=minutes)
    nodes = dict(with_control_planes().nodes)
    nodes[ONE] = replace(nodes[ONE], conditions=said(latest))
    nodes[TWO] = replace(nodes[TWO], conditions=said(latest - timedelta(minutes=9)))
    assert bool(of_etcd(with_control_planes(nodes=nodes, static_pods=READY))) == looked_at


def test_unmanaged_control_planes_get_no_reconcile_requests() -> None:
    assert found(cluster()).requests == ()


def test_if_a_read_fails_the_control_planes_still_get_a_reconcile_request() -> None:
    held = found(with_control_planes(unread=Unknown("no answer")))
    assert held.requests == (ReconcileRequest(LINE, "the sweep: no answer"),)


def test_a_healthy_control_plane_is_recorded_with_its_role() -> None:
    new = found(with_control_planes(records={}))
    roles = {one.instance: one.role for one in new.records}
    assert len(roles) == 7
    assert {one for one, role in roles.items() if role is Role.WORKER} == {ONE, TWO}


def test_a_healthy_worker_is_recorded_once_it_has_a_node() -> None:
    new = found(cluster(records={TWO: record(TWO)}))
    assert new.records == (record(age=timedelta(0)),)


def test_the_record_follows_only_a_node_that_was_created_again_under_its_name() -> None:
    before = {
        ONE: record(node_uid="before"),
        TWO: record(TWO, node_name="another", node_uid="before"),
    }
    assert found(cluster(records=before)).records == (record(),)


@pytest.mark.parametrize(
    "changes",
    [
        {"nodes": {TWO: node(TWO)}},
        {"instances": {ONE: instance(ONE, InstanceState.TERMINATED), TWO: instance(TWO)}},
        {
            "nodes": {
                ONE: replace(node(ONE), labels={"node-role.kubernetes.io/control-plane": ""}),
                TWO: node(TWO),
            }
        },
    ],
)
def test_other_machines_are_not_recorded(changes: dict[str, Any]) -> None:
    assert found(cluster(**{"records": {TWO: record(TWO)}} | changes)).records == ()


def with_one_of_no_group(
    state: InstanceState = InstanceState.RUNNING, **changes: Any
) -> ClusterSnapshot:
    """Return a cluster in which the operator has provisioned ONE outside any group."""
    own = instance(ONE, state, tags={CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"})
    whole = {
        "groups": (group(member(TWO)),),
        "instances": {ONE: own, TWO: instance(TWO)},
        "records": {ONE: record(group=STANDALONE), TWO: record(TWO)},
    }
    return cluster(**whole | changes)


def test_a_machine_in_no_group_is_recorded_as_such() -> None:
    new = found(with_one_of_no_group(records={TWO: record(TWO)}))
    assert new.records == (record(age=timedelta(0), group=STANDALONE),)


@pytest.mark.parametrize(
    ("state", "looked"), [(InstanceState.STOPPED, []), (InstanceState.RUNNING, [ONE])]
)
def test_the_case_of_a_machine_in_no_group_waits_while_the_machine_is_only_stopped(
    state: InstanceState, looked: list[InstanceId]
) -> None:
    assert (
        looked_at(
            with_one_of_no_group(
                state, nodes={TWO: node(TWO)}, cases={ONE: case(ONE, Phase.REPLACING)}
            )
        )
        == looked
    )


def test_an_open_circuit_breaker_also_applies_to_a_machine_in_no_group() -> None:
    renewals = {ONE: BETWEEN - timedelta(seconds=100), TWO: BETWEEN}
    silent = with_one_of_no_group(
        nodes={ONE: unreachable(ONE), TWO: node(TWO)}, lease_renewals=renewals
    )
    breaker = CircuitBreaker(
        "cluster", "3 of 5 machines were in trouble", BETWEEN + timedelta(minutes=1)
    )
    assert [request.instance for request in swept(silent).requests] == [ONE]
    assert swept(replace(silent, breakers=(breaker,))).requests == ()


def test_a_silent_control_plane_causes_a_reconcile_request_for_all_control_planes() -> None:
    renewals = dict.fromkeys(with_control_planes().instances, BETWEEN) | {
        THREE: BETWEEN - timedelta(seconds=100)
    }
    nodes = dict(with_control_planes().nodes)
    nodes[THREE] = replace(unreachable(THREE), labels=nodes[THREE].labels)
    (request,) = swept(with_control_planes(nodes=nodes, lease_renewals=renewals)).requests
    assert request.instance == LINE
    assert request.reason.startswith(f"the sweep: {THREE} is unhealthy")


def test_a_sweep_sends_reconcile_requests_and_stores_records() -> None:
    world = a_cluster(workers=3)
    world.now = BETWEEN
    kill(world, ONE)
    run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    assert [(request.instance, request.reason) for request in world.passes] == [
        (ONE, "the sweep: it is dead: EC2: terminated")
    ]
    assert set(world.records) == {TWO, THREE, CONTROL_PLANE}
    assert {one for one, record in world.records.items() if record.role is Role.CONTROL_PLANE} == {
        CONTROL_PLANE
    }


def test_two_sweeps_in_one_minute_send_one_reconcile_request() -> None:
    world = a_cluster()
    world.now = BETWEEN
    kill(world, ONE)
    for after_s in (0, 20, 60):
        world.now = BETWEEN + timedelta(seconds=after_s)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert [request.instance for request in world.passes] == [ONE, ONE]


def test_a_record_that_cannot_be_stored_does_not_delay_a_reconcile_request() -> None:
    world = a_cluster()
    world.now = BETWEEN
    kill(world, ONE)

    def refuse(call: Call) -> None:
        if call.method == "save_instance":
            raise RetryableError("throttled")

    world.before = refuse
    with pytest.raises(RetryableError):
        run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    assert [request.instance for request in world.passes] == [ONE]


def test_a_stopped_sweep_alerts_the_operator_once_an_hour() -> None:
    world = a_cluster()
    world.instances.clear()
    for minutes in (0, 1, 59, 60):
        run_sweep(outside_of(world), SETTINGS, now=NOW + timedelta(minutes=minutes))
    assert [alert for alert, _ in world.alerts] == ["sweep-stopped"] * 2
    assert world.passes == []
    assert "Regrow does nothing until EC2 knows one of them" in world.alerts[0][1]
    assert "open cases" not in world.alerts[0][1]


def test_a_node_without_instance_id_is_left_out() -> None:
    world = a_cluster()
    settle(world)
    stranger: Node = node(machine(50), name="stranger", provider_id="kind://drill/stranger")
    world.nodes["stranger"] = stranger
    assert run_sweep(outside_of(world), SETTINGS, now=BETWEEN).requests == ()
    assert world.groups[WORKERS].desired == 2


def test_the_time_of_the_last_sweep_can_be_read_for_days() -> None:
    world = a_cluster()
    ports = outside_of(world)
    run_sweep(ports, SETTINGS, now=NOW)
    run_sweep(ports, SETTINGS, now=BETWEEN)
    assert ports.store.flag_set_at("last-sweep", now=BETWEEN + timedelta(days=7)) == BETWEEN


def test_a_sweep_that_cannot_store_its_time_still_counts() -> None:
    def refuse(call: Call) -> None:
        if call.method == "set_flag":
            raise RetryableError("throttled")

    world = a_cluster()
    world.before = refuse
    run_sweep(outside_of(world), SETTINGS, now=NOW)
    assert "count Sweeps" in [what for what, _ in world.told]


def unreachable(one: InstanceId, seconds: float = 60) -> Node:
    return not_ready(one, BETWEEN - timedelta(seconds=seconds))


def of_workers(
    in_trouble: int, size: int = 5, seconds: float = 100, **changes: Any
) -> ClusterSnapshot:
    """Return a cluster in which `in_trouble` of `size` workers have been silent for `seconds`."""
    ours = [machine(number) for number in range(1, size + 1)]
    ill, heard_at = ours[:in_trouble], BETWEEN - timedelta(seconds=seconds)
    whole = {
        "groups": (group(*(member(one) for one in ours), desired=size),),
        "instances": {one: instance(one) for one in ours},
        "nodes": {one: unreachable(one, seconds - 40) if one in ill else node(one) for one in ours},
        "records": {one: record(one) for one in ours},
        "lease_renewals": {one: heard_at if one in ill else BETWEEN for one in ours},
    }
    return cluster(**whole | changes)


def test_one_silent_machine_gets_a_reconcile_request_and_opens_no_circuit_breaker() -> None:
    seen = swept(of_workers(1))
    assert [request.instance for request in seen.requests] == [ONE]
    assert seen.open_breakers == ()
    assert "last renewed its lease at" in seen.requests[0].reason


@pytest.mark.parametrize(
    ("in_trouble", "scopes"),
    [(2, [f"group {WORKERS}"]), (5, ["cluster", "zone us-east-1a", f"group {WORKERS}"])],
)
def test_too_many_silent_machines_get_no_reconcile_requests_and_open_circuit_breakers(
    in_trouble: int, scopes: list[str]
) -> None:
    seen = swept(of_workers(in_trouble))
    assert seen.requests == ()
    assert [breaker.scope for breaker in seen.open_breakers] == scopes


@pytest.mark.parametrize(("wanted", "braked"), [(4, False), (5, True)])
def test_a_leaving_machine_counts_as_unavailable_only_while_its_group_misses_it(
    wanted: int, *, braked: bool
) -> None:
    seen = of_workers(1)
    (ours,) = seen.groups
    members = (*ours.members[:-1], member(machine(5), "Terminating:Wait"))
    found_then = swept(replace(seen, groups=(replace(ours, members=members, desired=wanted),)))
    assert (
        ONE in [request.instance for request in found_then.requests],
        bool(found_then.open_breakers),
    ) == (
        not braked,
        braked,
    )


def test_a_circuit_breaker_of_an_earlier_sweep_stays_open_until_its_end() -> None:
    for minutes, looked in ((1, []), (0, [ONE])):
        breaker = CircuitBreaker(
            "cluster", "3 of 5 machines were in trouble", BETWEEN + timedelta(minutes=minutes)
        )
        assert [
            request.instance for request in swept(of_workers(1, breakers=(breaker,))).requests
        ] == looked


def test_circuit_breakers_do_not_stop_requests_for_dead_machines_and_open_cases() -> None:
    seen = of_workers(3)
    dead = machine(5)
    ended = dict(seen.instances) | {dead: instance(dead, InstanceState.TERMINATED)}
    now_found = swept(replace(seen, instances=ended, cases={TWO: case(TWO)}))
    assert [request.instance for request in now_found.requests] == [TWO, dead]
    assert now_found.open_breakers


def test_unreadable_leases_make_no_machine_unhealthy() -> None:
    blind = swept(of_workers(5, lease_renewals=Unknown("no answer")))
    assert (blind.requests, blind.open_breakers, blind.stopped_reason) == ((), (), None)


def test_a_recovered_machine_gets_reconcile_requests_until_its_repair_record_is_deleted() -> None:
    known = RepairRecord(ONE, WORKERS, NOW)
    for doubt, looked in (
        (known, [ONE]),
        (replace(known, healthy_since=BETWEEN - timedelta(minutes=9)), []),
        (replace(known, healthy_since=BETWEEN - timedelta(minutes=10)), [ONE]),
    ):
        assert [
            request.instance
            for request in swept(of_workers(0, repair_records={ONE: doubt})).requests
        ] == looked


def all_silent(world: World, *machines: InstanceId, seconds: float = 100) -> None:
    world.now = BETWEEN
    world.silent |= dict.fromkeys(machines, BETWEEN - timedelta(seconds=seconds))


def test_an_open_circuit_breaker_is_stored_counted_and_reported_once_an_hour() -> None:
    world = a_cluster(5)
    all_silent(world, ONE, TWO)
    for minutes in range(60):
        world.now = BETWEEN + timedelta(minutes=minutes)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
    ((alert, text),) = world.alerts
    assert alert == "repair-paused"
    assert (
        "2 of 5 machines of drill-worker are unavailable, which is more than the limit of 1"
    ) in text
    assert (
        "repairs continue when fewer machines are unavailable, at 12:04:00 UTC at the earliest"
        in text
    )
    assert [what for what, _ in world.told].count("count brake") == 60
    ((_, entry),) = [written for written in world.history if "brakes" in written[1]]
    assert entry["brakes"] == {
        f"group {WORKERS}": "2 of 5 machines of drill-worker are unavailable, which is more than "
        "the limit of 1"
    }
    assert world.breakers[f"group {WORKERS}"].until == world.now + OPEN_FOR
    assert {request.instance for request in world.passes} == {LINE}


def test_a_whole_zone_that_falls_silent_causes_one_alert() -> None:
    world = a_cluster(150, pods_each=0, volumes=False)
    all_silent(world, *(machine(number) for number in range(1, 151)), seconds=45)
    for seconds in (0, 60, 120):
        run_sweep(outside_of(world), SETTINGS, now=BETWEEN + timedelta(seconds=seconds))
    ((_, text),) = world.alerts
    for scope in (
        "cluster: 150 of 151",
        "zone us-east-1a: 150 of 151",
        f"group {WORKERS}: 150 of 150",
    ):
        assert scope in text
    assert set(world.breakers) == {"cluster", "zone us-east-1a", f"group {WORKERS}"}
    assert (world.passes, world.effects) == ([], [])


@pytest.mark.parametrize("method", ["save_open_breaker", "send", "write_history"])
def test_a_circuit_breaker_that_cannot_be_stored_or_reported_does_not_stop_the_sweep(
    method: str,
) -> None:
    world = a_cluster(5)
    all_silent(world, ONE, TWO)
    kill(world, machine(5))

    def refuse(call: Call) -> None:
        if call.method == method:
            raise RetryableError(f"{method} does not answer")

    world.before = refuse
    run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert [request.instance for request in world.passes] == [machine(5)]
    assert "approve" in [call.method for call in world.calls]
    world.before = lambda _: None
    run_sweep(outside_of(world), SETTINGS, now=world.now + timedelta(minutes=1))
    assert len(world.alerts) == 1
    assert world.breakers


def reporting(one: InstanceId, *kinds: str, minutes: float = 6) -> Node:
    since = BETWEEN - timedelta(minutes=minutes)
    said_of = (Condition(kind, "True", message="why", since=since) for kind in ("Ready", *kinds))
    return node(one, conditions=tuple(said_of))


def test_reported_node_conditions_cause_one_alert_a_day_for_each_kind_and_no_change() -> None:
    world = a_cluster(3)
    world.nodes[ONE] = reporting(ONE, "DiskPressure")
    world.nodes[TWO] = reporting(TWO, "DiskPressure", "KernelDeadlock")
    for hours in (0, 1, 23, 24):
        world.now = BETWEEN + timedelta(hours=hours)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
    told = [subject for subject, _ in world.alerts_in_words]
    both = ["DiskPressure is reported by 2 Nodes", "KernelDeadlock is reported by 1 Node"]
    assert told == both * 2
    assert f":\n{ONE} since 2026-11-21 11:55:00 UTC: why\n{TWO} since" in world.alerts[0][1]
    assert ([one for one in world.passes if one.instance != ALL_CONTROL_PLANES], world.effects) == (
        [],
        [],
    )


def test_a_control_plane_that_does_not_reach_a_volume_is_not_to_be_terminated() -> None:
    world = a_cluster()
    world.without_volumes = {CONTROL_PLANE: NOW - timedelta(minutes=6)}
    run_sweep(outside_of(world), SETTINGS, now=NOW)
    ((_, text),) = world.alerts
    assert "Do not terminate this control plane" in text
    assert "terminate-instance" not in text


def test_machines_that_cannot_reach_a_volume_cause_one_alert_a_day_and_no_change() -> None:
    world = a_cluster(3)
    world.without_volumes = {ONE: NOW - timedelta(minutes=5), TWO: BETWEEN, machine(99): None}
    for minutes in (0, 1, 2, 24 * 60, 24 * 60 + 1):
        world.now = BETWEEN + timedelta(minutes=minutes)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
    told = [alert for alert, _ in world.alerts]
    assert told == [
        f"volume-unreachable {ONE}",
        f"volume-unreachable {ONE}",
        f"volume-unreachable {TWO}",
    ]
    assert "fails since 2026-11-21 11:55:00 UTC" in world.alerts[0][1]
    assert ([one for one in world.passes if one.instance != ALL_CONTROL_PLANES], world.effects) == (
        [],
        [],
    )


def test_unreadable_volume_checks_do_not_stop_the_sweep() -> None:
    world = a_cluster(3)

    def refuse(call: Call) -> None:
        if call.method == "failed_ebs_checks":
            raise RetryableError("EC2 does not answer")

    world.before = refuse
    swept = run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    assert (swept.stopped_reason, world.alerts) == (None, [])


def test_short_pressure_on_a_node_is_not_reported() -> None:
    world = a_cluster(3)
    world.nodes[ONE] = reporting(ONE, "MemoryPressure", minutes=4.9)
    run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    assert world.alerts == []


def test_a_limit_that_the_operator_changed_is_reported_only_by_its_alarm() -> None:
    world = a_cluster(3)
    since = BETWEEN - timedelta(hours=1)
    full = Condition("DiskAlmostFull", "True", "DiskUsedPercent", since=since)
    many = Condition("DiskAlmostFull", "True", "InodesUsedPercent", since=since)
    world.nodes[ONE] = node(ONE, conditions=(*said(BETWEEN), full))
    world.nodes[TWO] = node(TWO, conditions=(*said(BETWEEN), many))
    run_sweep(
        outside_of(world),
        replace(SETTINGS, custom_limits=frozenset({"DiskUsedPercent"})),
        now=BETWEEN,
    )
    ((_, text),) = world.alerts
    assert TWO in text
    assert ONE not in text


def watched(
    one: InstanceId,
    agent_ago: timedelta,
    kubelet_ago: timedelta = timedelta(minutes=1),
    **more: Any,
) -> Node:
    """Return a Node whose agent and kubelet last reported the given times ago."""
    of_agent = (Condition(kind, "False", heartbeat_at=BETWEEN - agent_ago) for kind in OF_FIGURES)
    return node(one, conditions=(*said(BETWEEN - kubelet_ago), *of_agent), **more)


def test_silent_agents_cause_one_alert_a_day_for_a_whole_group() -> None:
    world = a_cluster(3)
    for one in (ONE, TWO):
        world.nodes[one] = watched(one, timedelta(hours=3))
    subjects = []
    for minutes in (0, 1, 2, 600, 601, 1442, 1443):
        world.now = BETWEEN + timedelta(minutes=minutes)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
        subjects.append([alert for alert, _ in world.alerts])
    assert [len(told) for told in subjects] == [0, 1, 1, 1, 1, 1, 2]
    assert set(subjects[-1]) == {"agents-silent"}
    assert world.alerts[0][1].startswith(f"{ONE} since 2026-11-21 09:01:00 UTC\n{TWO} since")
    assert world.effects == []


@pytest.mark.parametrize(
    "seen",
    [
        # This machine never had an agent.
        node(ONE, conditions=said(BETWEEN)),
        watched(ONE, timedelta(minutes=14)),
        # The whole machine is silent, which other checks report.
        watched(ONE, timedelta(hours=3), timedelta(hours=3)),
        watched(ONE, timedelta(hours=3), ready=False),
        # The clock of this machine is slow.
        watched(ONE, timedelta(minutes=46), timedelta(minutes=41)),
    ],
)
def test_a_machine_without_an_agent_or_with_a_silent_kubelet_has_no_silent_agent(
    seen: Node,
) -> None:
    assert agent_silent_since(seen) is None


def test_an_agent_counts_as_silent_when_it_is_fifteen_minutes_behind_its_kubelet() -> None:
    assert agent_silent_since(watched(ONE, timedelta(minutes=16))) == BETWEEN - timedelta(
        minutes=16
    )


def test_agents_that_return_shortly_after_their_kubelets_are_not_reported() -> None:
    world = a_cluster(3)
    world.nodes[ONE] = watched(ONE, timedelta(hours=3))
    run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    world.nodes[ONE] = watched(ONE, timedelta(0))
    for minutes in (1, 2):
        run_sweep(outside_of(world), SETTINGS, now=BETWEEN + timedelta(minutes=minutes))
    assert world.alerts == []


def test_conditions_of_agents_have_the_names_that_agents_use() -> None:
    assert set(OF_FIGURES) == AGENT_CONDITIONS


def test_a_machine_with_invented_conditions_cannot_flood_the_operator() -> None:
    world = a_cluster(3)
    world.nodes[ONE] = reporting(ONE, *(f"Made-up-{number:04}" for number in range(1000)))
    for minutes in range(5):
        run_sweep(outside_of(world), SETTINGS, now=BETWEEN + timedelta(minutes=minutes))
    assert len(world.alerts) == 20


def test_a_node_that_claims_to_be_another_instance_is_never_treated_as_that_instance() -> None:
    posing = replace(node(ONE), provider_id=f"aws:///us-east-1a/{TWO}")
    assert readiness([posing], ()) == {}
    world = a_cluster()
    world.now = BETWEEN
    world.nodes = {ONE: posing, TWO: node(TWO)}
    swept = run_sweep(outside_of(world), SETTINGS, now=BETWEEN)
    assert [(one.instance, one.node_name) for one in swept.records] == [(TWO, TWO)]
    assert [request.instance for request in swept.requests] == [ONE], "a person is to hear of it"


def many_dead(*of_cases: InstanceId) -> ClusterSnapshot:
    """Return a cluster with thirty terminated instances and one running instance.

    The instances in `of_cases` have an open case.
    """
    dead = [machine(number) for number in range(100, 130)]
    return cluster(
        groups=(group(member(ONE)),),
        instances={ONE: instance(ONE)}
        | {one: instance(one, InstanceState.TERMINATED) for one in dead},
        nodes={ONE: node(ONE)} | {one: node(one) for one in dead},
        cases={one: case(one) for one in of_cases},
    )


def limited(seen: ClusterSnapshot, now: datetime = BETWEEN) -> SweepResult:
    return find_work(seen, CLUSTER, LIMITED.policy, now=now)


def test_the_sweep_sends_all_proven_deaths_at_once() -> None:
    assert set(looked_at(many_dead())) == {machine(number) for number in range(100, 130)}


def test_the_sweep_sends_no_more_dead_machines_a_minute_than_can_get_a_slot() -> None:
    """The selection changes every minute, so that paused or refused machines block no others."""
    dead = {machine(number) for number in range(100, 130)}
    minutes = (BETWEEN + timedelta(minutes=minute) for minute in range(3))
    sent = [
        {request.instance for request in limited(many_dead(), minute).requests}
        for minute in minutes
    ]
    assert [len(one) for one in sent] == [20] * 3
    assert sent[0] | sent[1] | sent[2] == dead
    open_cases = {machine(129), machine(100)}
    requested = [request.instance for request in limited(many_dead(*open_cases)).requests]
    assert open_cases <= set(requested)
    assert len(requested) == 22


def test_the_same_dead_machines_have_their_turn_for_a_whole_minute() -> None:
    last_second = BETWEEN + timedelta(seconds=59)
    assert limited(many_dead()).requests == limited(many_dead(), last_second).requests


def test_dead_machines_that_wait_for_their_turn_still_count_as_needing_a_pass() -> None:
    dead = {machine(number) for number in range(100, 130)}
    assert limited(many_dead()).workers_needing_pass == dead


def test_a_reconcile_request_contains_the_notice_from_ec2() -> None:
    soon = (ScheduledEvent("system-reboot", BETWEEN + timedelta(minutes=30), "scheduled reboot"),)
    far = (ScheduledEvent("system-reboot", BETWEEN + timedelta(days=3), "scheduled reboot"),)
    (request,) = swept(cluster(scheduled={ONE: soon, TWO: far})).requests
    assert request.instance == ONE
    assert request.notice
    assert request.notice.action == "system-reboot"


def test_a_machine_drained_for_maintenance_gets_reconcile_requests_until_that_is_over() -> None:
    """The sweep does not know whether pods are left on the machine."""
    soon = (ScheduledEvent("system-reboot", BETWEEN + timedelta(minutes=30), "scheduled reboot"),)
    notice = Notice(Cause.MAINTENANCE, "system-reboot", BETWEEN, soon[0].not_before)
    marks = {DRAINING_ANNOTATION: NOW.isoformat(), NOTICE_ANNOTATION: notice.to_json()}
    drained = node(ONE, unschedulable=True, annotations=marks)
    assert [
        request.instance
        for request in swept(
            cluster(scheduled={ONE: soon}, nodes={ONE: drained, TWO: node(TWO)})
        ).requests
    ] == [ONE]


@pytest.mark.parametrize(("zone", "looked"), [("us-east-1a", []), ("us-east-1b", [ONE])])
def test_the_circuit_breaker_of_a_zone_stops_only_repairs_in_that_zone(
    zone: str, looked: list[InstanceId]
) -> None:
    breaker = CircuitBreaker(f"zone {zone}", "it is dark", BETWEEN + timedelta(minutes=1))
    assert [
        request.instance for request in swept(of_workers(1, breakers=(breaker,))).requests
    ] == looked


@pytest.mark.parametrize(("desired", "looked"), [(1, [ONE]), (2, [])])
def test_a_case_without_leftovers_is_reconciled_when_its_group_may_be_complete(
    desired: int, looked: list[InstanceId]
) -> None:
    gone = cluster(
        groups=(group(member(TWO), desired=desired),),
        instances={ONE: instance(ONE, InstanceState.TERMINATED), TWO: instance(TWO)},
        nodes={TWO: node(TWO)},
        cases={ONE: case(ONE, Phase.REPLACING)},
    )
    assert looked_at(gone) == looked


def test_an_instance_that_ec2_no_longer_lists_is_reconciled_because_of_its_record() -> None:
    seen = cluster(groups=(group(member(TWO)),), instances={TWO: instance(TWO)})
    assert [request.reason for request in found(seen).requests] == [
        "the sweep: EC2 no longer knows it"
    ]


@pytest.mark.parametrize("minute", [0, 1, 9, 10, 11])
@pytest.mark.parametrize("state", [InstanceState.STOPPED, InstanceState.RUNNING])
def test_a_stopped_machine_in_standby_gets_a_reconcile_request_every_ten_minutes(
    minute: int, state: InstanceState
) -> None:
    """The machine may have had pods, and its pass can check that."""
    groups = (group(member(ONE, "Standby"), member(TWO), desired=1),)
    parked = cluster(groups=groups, instances={ONE: instance(ONE, state), TWO: instance(TWO)})
    looks = found(parked, NOW + timedelta(minutes=minute)).requests
    assert [request.instance for request in looks] == (
        [ONE] if state is InstanceState.STOPPED and minute % 10 == 0 else []
    )


def test_a_drained_machine_that_runs_in_standby_needs_no_reconcile_request() -> None:
    groups = (group(member(ONE, "Standby"), member(TWO), desired=1),)
    drained = node(unschedulable=True, annotations={DRAINING_ANNOTATION: NOW.isoformat()})
    assert looked_at(cluster(groups=groups, nodes={ONE: drained, TWO: node(TWO)})) == []


def test_a_machine_of_a_deleted_group_is_skipped_and_the_next_machine_is_recorded() -> None:
    stray = instance(ONE, tags=instance().tags | {GROUP_TAG: "deleted"})
    seen = cluster(
        groups=(group(member(TWO)),), instances={ONE: stray, TWO: instance(TWO)}, records={}
    )
    assert [new.instance for new in found(seen).records] == [TWO]


def test_if_a_read_fails_an_urgent_worker_is_reconciled_beside_the_control_planes() -> None:
    nodes = {ONE: control_plane_node(ONE), TWO: node(TWO)}
    seen = cluster(nodes=nodes, cases={TWO: case(TWO)}, unread=Unknown("no answer"))
    assert looked_at(seen) == [LINE, TWO]


def test_an_old_instance_without_a_node_is_reconciled_if_regrow_only_observes() -> None:
    seen = cluster(nodes={TWO: node(TWO)}, records={})
    (request,) = find_work(
        seen, CLUSTER, replace(SETTINGS.policy, mode=Mode.OBSERVE), now=NOW
    ).requests
    assert request.reason.endswith("it is in service, but has no Node")


def test_the_reconcile_request_for_an_open_case_says_that_its_group_is_only_observed() -> None:
    observed = group(member(ONE), member(TWO), tags={MODE_TAG: "observe"})
    (request,) = found(cluster(groups=(observed,), cases={ONE: case()})).requests
    assert request.reason == f"the sweep: its case is open, and Regrow only observes {WORKERS}"


def test_a_machine_that_joins_again_after_its_cleanup_gets_a_reconcile_request() -> None:
    groups = (group(member(ONE, "Pending:Wait"), member(TWO)),)
    assert looked_at(cluster(groups=groups, cases={ONE: case(ONE, Phase.REPLACING)})) == [ONE]


def test_a_machine_that_ec2_has_forgotten_is_stuck_while_its_group_does_not_replace_it() -> None:
    seen = cluster(
        groups=(group(member(TWO)),),
        instances={TWO: instance(TWO)},
        nodes={TWO: node(TWO)},
        cases={ONE: case(ONE, Phase.REPLACING, opened_at=NOW - timedelta(hours=2))},
    )
    (stuck,) = found(seen).stuck
    assert (stuck.machines, stuck.description) == ((ONE,), "are dead and not replaced")


def test_a_machine_with_an_open_case_may_have_joined_although_it_has_no_node() -> None:
    seen = cluster(nodes={TWO: node(TWO)}, records={})
    assert found(seen).stuck
    assert found(replace(seen, cases={ONE: case()})).stuck == ()
