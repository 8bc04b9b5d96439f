"""Test how the clients read and repair unhealthy machines.

This covers leases, status checks, reboots, replacements and the stored state.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.clients.table.state_store import REPAIR_RECORDS_KEPT, StateStore
from functions.domain.machine.facts import Absent
from functions.domain.machine.health import problem_conditions
from functions.domain.objects.resources import Condition, InstanceId, Node
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.repair_policy import (
    FailedStatusCheck,
    PendingReboot,
    RepairAction,
    RepairAttempt,
    RepairRecord,
)
from functions.errors import RegrowError, RetryableError
from tests.integration.functions.answering import Answer, answer_json, answering
from tests.integration.functions.aws_errors import client, ec2_error, query_error
from tests.integration.functions.kubernetes_answers import RENEWED, RENEWED_AT, kubernetes, leases
from tests.integration.functions.kubernetes_objects import node_json, not_found, status
from tests.integration.functions.surroundings import Clients, a_group
from tests.model.builders import CLUSTER, NOW, ONE, THREE, TWO, WORKERS, machine

BEGAN = "2026-11-21T12:00:00Z"


def lease(name: str, spec: object = None) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "kube-node-lease"}, "spec": spec}


def test_the_last_sign_of_life_of_a_kubelet_is_the_renewal_of_its_lease() -> None:
    with answering(
        answer_json(lease(ONE, {"holderIdentity": ONE, "renewTime": RENEWED}))
    ) as server:
        assert kubernetes(server).lease_renewed_at(ONE) == RENEWED_AT
    assert [request.path for request in server.requests] == [
        f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{ONE}"
    ]


def test_leases_of_all_nodes_are_read_page_by_page() -> None:
    first = leases(lease(ONE, {"renewTime": RENEWED}), more="there-is-more")
    with answering(first, leases(lease(TWO, {"renewTime": "2026-11-21T12:00:10Z"}))) as server:
        assert kubernetes(server).lease_renewals() == {
            ONE: RENEWED_AT,
            TWO: NOW + timedelta(seconds=10),
        }
    asked = [urlsplit(request.path) for request in server.requests]
    assert {one.path for one in asked} == {
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
    }
    assert parse_qs(asked[1].query)["continue"] == ["there-is-more"]


UNREADABLE: list[object] = [
    None, {}, {"renewTime": None}, {"renewTime": ""}, {"renewTime": "yesterday"},
    {"renewTime": 1795262400},
    {"renewTime": "2026-11-21T12:00:00"}, {"renewTime": [RENEWED]},
    {"renewTime": "2026-13-41T12:00:00Z"},
    {"holderIdentity": ONE, "leaseDurationSeconds": 40}, [], "text",
]  # fmt: skip


@pytest.mark.parametrize("spec", UNREADABLE)
def test_a_lease_without_a_valid_time_is_ignored_and_hides_no_others(spec: object) -> None:
    with answering(answer_json(lease(ONE, spec))) as server:
        assert kubernetes(server).lease_renewed_at(ONE) == Absent()
    with answering(leases(lease(ONE, spec), lease(TWO, {"renewTime": RENEWED}))) as server:
        assert kubernetes(server).lease_renewals() == {TWO: RENEWED_AT}


def test_the_lease_of_a_node_can_be_absent() -> None:
    with answering(not_found("leases", ONE)) as server:
        assert kubernetes(server).lease_renewed_at(ONE) == Absent()


@pytest.mark.parametrize(
    "answer",
    [
        status(401, "Unauthorized"), status(403, "Forbidden"), status(429, "TooManyRequests"),
        status(500, "Internal"),
        Answer(404, b"404 page not found\n", "text/plain"), Answer(200, b"<html>"),
        Answer(200, b"{}"),
    ],
)  # fmt: skip
def test_unreadable_leases_are_an_error_and_not_silence(answer: Answer) -> None:
    with answering(answer) as server:
        with pytest.raises(RetryableError, match="to get Lease"):
            kubernetes(server).lease_renewed_at(ONE)
        with pytest.raises(RetryableError, match="to list Leases"):
            kubernetes(server).lease_renewals()


def test_an_incomplete_list_of_leases_is_an_error() -> None:
    first = leases(lease(ONE, {"renewTime": RENEWED}), more="there-is-more")
    with (
        answering(first, status(410, "Expired")) as server,
        pytest.raises(RetryableError, match="410"),
    ):
        kubernetes(server).lease_renewals()


def test_conditions_are_read_with_their_times_and_only_problems_with_a_message() -> None:
    raw = node_json()
    raw["status"]["conditions"] = [
        {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
        "message": "Kubelet stopped posting.",
         "lastTransitionTime": "2026-11-21T12:00:40Z", "lastHeartbeatTime": "2026-11-21T11:59:00Z"},
        {"type": "KernelDeadlock", "status": "True", "reason": "DockerHung", "message": "x" * 5000},
        {"type": "DiskPressure", "status": "False", "message": "kubelet has no disk pressure"},
        {"type": "NetworkingReady", "status": "True", "message": "fine"},
        {"type": "StorageReady", "status": "False", "message": "no disk"},
    ]  # fmt: skip
    with answering(answer_json(raw)) as server:
        seen = kubernetes(server).node(ONE)
    assert isinstance(seen, Node)
    at, said_at = NOW + timedelta(seconds=40), NOW - timedelta(minutes=1)
    assert seen.conditions == (
        Condition("Ready", "Unknown", "NodeStatusUnknown", "Kubelet stopped posting.", at, said_at),
        Condition("KernelDeadlock", "True", "DockerHung", "x" * 300),
        Condition("DiskPressure", "False"),
        Condition("NetworkingReady", "True"),
        Condition("StorageReady", "False", "", "no disk"),
    )
    assert not seen.ready
    assert [one.type for one in problem_conditions(seen)] == ["KernelDeadlock", "StorageReady"]


@pytest.mark.parametrize(
    "written", ["0000-06-01T00:00:00Z", "0001-01-01T00:00:00Z", "soon", "2026-11-21T12:00:00"]
)
def test_an_invalid_time_in_a_condition_does_not_hide_the_list_of_nodes(
    written: str,
) -> None:
    raw = node_json()
    raw["status"]["conditions"] = [
        {
            "type": "Ready",
            "status": "Unknown",
            "lastTransitionTime": written,
            "lastHeartbeatTime": written,
        }
    ]
    with answering(answer_json(raw)) as server:
        seen = kubernetes(server).node(ONE)
    assert isinstance(seen, Node)
    assert seen.conditions == (Condition("Ready", "Unknown"),)


def statuses(*items: str, token: str = "") -> Answer:
    more = f"<nextToken>{token}</nextToken>" if token else ""
    answer = f"<instanceStatusSet>{''.join(items)}</instanceStatusSet>{more}"
    text = f"<DescribeInstanceStatusResponse>{answer}</DescribeInstanceStatusResponse>"
    return Answer(200, text.encode(), "text/xml")


def checked(one: InstanceId, **checks: tuple[str, str | None]) -> str:
    found = "".join(
        f"<{name}><status>{state}</status><details><item><name>reachability</name>"
        f"<status>{'failed' if state == 'impaired' else 'passed'}</status>"
        f"{f'<impairedSince>{since}</impairedSince>' if since else ''}</item></details></{name}>"
        for name, (state, since) in checks.items()
    )
    return f"<item><instanceId>{one}</instanceId>{found}</item>"


def test_failing_status_checks_are_read_with_the_time_they_began_and_page_by_page() -> None:
    first = statuses(
        checked(ONE, systemStatus=("impaired", BEGAN), instanceStatus=("impaired", None)),
        token="more",
    )
    second = statuses(
        checked(TWO, systemStatus=("ok", None), instanceStatus=("initializing", None)),
        checked(
            THREE,
            attachedEbsStatus=("impaired", "2026-11-21T12:00:00Z"),
            systemStatus=("insufficient-data", None),
        ),
    )
    with answering(first, second) as server:
        seen = Ec2Client(client("ec2", server.url)).failed_status_checks((ONE, TWO, THREE))
    assert seen == {
        ONE: (FailedStatusCheck("system", NOW), FailedStatusCheck("instance", None)),
        THREE: (FailedStatusCheck("ebs", NOW),),
    }
    asked = parse_qs(server.requests[0].body)
    assert [asked[f"InstanceId.{n}"] for n in (1, 2, 3)] == [[ONE], [TWO], [THREE]]


def test_machines_without_access_to_a_volume_are_read_with_the_start_of_the_problem() -> None:
    failing = checked(
        ONE, attachedEbsStatus=("impaired", "2026-11-21T12:00:00Z"), systemStatus=("ok", None)
    )
    with answering(statuses(failing, checked(TWO, attachedEbsStatus=("impaired", None)))) as server:
        assert Ec2Client(client("ec2", server.url)).failed_ebs_checks() == {ONE: NOW, TWO: None}
    asked = parse_qs(server.requests[0].body)
    assert asked["Filter.1.Name"] == ["attached-ebs-status.status"]


@pytest.mark.parametrize(
    "answer", [ec2_error("InvalidInstanceID.NotFound"), ec2_error("RequestLimitExceeded", 503)]
)
def test_unreadable_status_checks_are_an_error_and_do_not_count_as_passed(answer: Answer) -> None:
    with (
        answering(answer) as server,
        pytest.raises(RetryableError, match="EC2 DescribeInstanceStatus"),
    ):
        Ec2Client(client("ec2", server.url)).failed_status_checks((ONE,))


def test_machines_that_pass_their_checks_or_do_not_run_are_not_impaired(clients: Clients) -> None:
    one, two = map(InstanceId, a_group(clients))
    clients("ec2").stop_instances(InstanceIds=[two])
    assert Ec2Client(clients("ec2")).failed_status_checks((one, two)) == {}


def test_a_reboot_keeps_the_instance_running_and_fails_for_an_unknown_one(
    clients: Clients,
) -> None:
    edge, one = Ec2Client(clients("ec2")), InstanceId(a_group(clients)[0])
    before = edge.instance(one)
    edge.reboot(one)
    assert edge.instance(one) == before, "EC2 counts no new launch"
    with pytest.raises(RegrowError, match="EC2 RebootInstances"):
        edge.reboot(machine(99))


def members(clients: Clients, name: str = WORKERS) -> dict[str, str]:
    (group,) = clients("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=[name])[
        "AutoScalingGroups"
    ]
    return {one["InstanceId"]: one["LifecycleState"] for one in group["Instances"]}


def test_a_replaced_machine_is_terminated_and_its_group_keeps_its_size(clients: Clients) -> None:
    one, two = map(InstanceId, a_group(clients))
    assert AutoScalingClient(clients("autoscaling")).terminate_for_replacement(one, WORKERS)
    there = members(clients)
    assert len(there) == 2
    assert one not in there
    assert two in there
    states = clients("ec2").describe_instances(InstanceIds=[one])["Reservations"][0]["Instances"][
        0
    ]["State"]["Name"]
    assert states in ("shutting-down", "terminated")


def test_a_machine_that_is_not_in_service_in_the_group_is_not_replaced(
    clients: Clients,
) -> None:
    one, two = map(InstanceId, a_group(clients))
    (other, _) = map(InstanceId, a_group(clients, name="other-worker"))
    edge = AutoScalingClient(clients("autoscaling"))
    clients("autoscaling").enter_standby(
        AutoScalingGroupName=WORKERS, InstanceIds=[two], ShouldDecrementDesiredCapacity=True
    )
    for stranger in (two, other, machine(99)):
        assert not edge.terminate_for_replacement(stranger, WORKERS)
    assert members(clients) == {one: "InService", two: "Standby"}
    assert len(members(clients, "other-worker")) == 2


def in_service(lifecycle_state: str) -> Answer:
    text = (
        "<DescribeAutoScalingInstancesResponse><DescribeAutoScalingInstancesResult><AutoScalingInstances><member>"
        f"<InstanceId>{ONE}</InstanceId><AutoScalingGroupName>{WORKERS}</AutoScalingGroupName>"
        f"<LifecycleState>{lifecycle_state}</LifecycleState></member></AutoScalingInstances>"
        "</DescribeAutoScalingInstancesResult></DescribeAutoScalingInstancesResponse>"
    )
    return Answer(200, text.encode(), "text/xml")


@pytest.mark.parametrize(
    "state", ["Terminating", "Terminating:Wait", "Pending:Wait", "Standby", "Warmed:Stopped"]
)
def test_a_machine_that_has_just_left_service_is_not_terminated(state: str) -> None:
    with answering(in_service(state)) as server:
        assert not AutoScalingClient(client("autoscaling", server.url)).terminate_for_replacement(
            ONE, WORKERS
        )
    assert len(server.requests) == 1


def test_a_group_that_refuses_a_replacement_gives_the_reason() -> None:
    busy = query_error("ScalingActivityInProgress")
    with (
        answering(in_service("InService"), busy) as server,
        pytest.raises(
            RetryableError, match="TerminateInstanceInAutoScalingGroup: ScalingActivityInProgress"
        ),
    ):
        AutoScalingClient(client("autoscaling", server.url)).terminate_for_replacement(ONE, WORKERS)
    assert parse_qs(server.requests[1].body)["ShouldDecrementDesiredCapacity"] == ["false"]


def refresh(state: str | None) -> Answer:
    one = (
        f"<member><InstanceRefreshId>1</InstanceRefreshId><Status>{state}</Status></member>"
        if state
        else ""
    )
    text = (
        "<DescribeInstanceRefreshesResponse><DescribeInstanceRefreshesResult><InstanceRefreshes>"
        f"{one}</InstanceRefreshes></DescribeInstanceRefreshesResult></DescribeInstanceRefreshesResponse>"
    )
    return Answer(200, text.encode(), "text/xml")


@pytest.mark.parametrize(
    ("state", "under_way"),
    [
        (None, False), ("Successful", False), ("Failed", False), ("Cancelled", False),
        ("RollbackSuccessful", False),
        ("RollbackFailed", False), ("Pending", True), ("InProgress", True), ("Cancelling", True),
        ("RollbackInProgress", True), ("Baking", True),
    ],
)  # fmt: skip
def test_an_instance_refresh_is_in_progress_until_it_has_ended(
    state: str | None, *, under_way: bool
) -> None:
    with answering(refresh(state)) as server:
        assert (
            AutoScalingClient(client("autoscaling", server.url)).is_refreshing(WORKERS) is under_way
        )
    assert parse_qs(server.requests[0].body)["AutoScalingGroupName"] == [WORKERS]


def test_an_unreadable_instance_refresh_is_an_error() -> None:
    with (
        answering(query_error("AccessDenied", status=403)) as server,
        pytest.raises(RegrowError, match="AccessDenied"),
    ):
        AutoScalingClient(client("autoscaling", server.url)).is_refreshing(WORKERS)


def test_a_groups_tags_suspensions_and_protection_are_shown(clients: Clients) -> None:
    one, two = a_group(clients)
    autoscaling = clients("autoscaling")
    autoscaling.suspend_processes(
        AutoScalingGroupName=WORKERS, ScalingProcesses=["Terminate", "ReplaceUnhealthy"]
    )
    autoscaling.set_instance_protection(
        AutoScalingGroupName=WORKERS, InstanceIds=[one], ProtectedFromScaleIn=True
    )
    tag = {"ResourceId": WORKERS, "ResourceType": "auto-scaling-group", "PropagateAtLaunch": False}
    autoscaling.create_or_update_tags(
        Tags=[tag | {"Key": "regrow:repair-silent", "Value": "reboot=60 replace"}]
    )
    (group,) = AutoScalingClient(autoscaling).groups(CLUSTER)
    assert group.suspended_processes == {"Terminate", "ReplaceUnhealthy"}
    assert {member.id: member.scale_in_protected for member in group.members} == {
        one: True,
        two: False,
    }
    assert group.tags["regrow:repair-silent"] == "reboot=60 replace"


DOUBTS = [
    RepairRecord(ONE, WORKERS, NOW),
    RepairRecord(
        ONE, WORKERS, NOW, (RepairAttempt(RepairAction.RESTART, NOW + timedelta(minutes=3)),)
    ),
    RepairRecord(
        ONE,
        WORKERS,
        RENEWED_AT,
        tuple(
            RepairAttempt(rung, RENEWED_AT + timedelta(minutes=n))
            for n, rung in enumerate((*RepairAction, RepairAction.REPLACE))
        ),
        healthy_since=RENEWED_AT + timedelta(hours=1),
        future_renewal=RENEWED_AT + timedelta(hours=2, microseconds=1),
    ),
]


@pytest.mark.parametrize("doubt", DOUBTS)
def test_a_repair_record_is_read_as_it_was_written_for_one_machine_and_for_all(
    table: StateStore, doubt: RepairRecord
) -> None:
    other = replace(doubt, instance=TWO)
    for one in (doubt, other):
        table.save_repair_record(one, at=NOW)
    assert table.load_instance_state(ONE, now=NOW).repair_record == doubt
    assert table.load_instance_state(THREE, now=NOW).repair_record is None
    assert set(table.repair_records(now=NOW)) == {doubt, other}


def test_the_latest_repair_record_counts_and_a_deleted_one_is_gone(
    table: StateStore,
) -> None:
    for doubt in DOUBTS:
        table.save_repair_record(doubt, at=NOW)
        assert table.repair_records(now=NOW) == (doubt,)
    table.delete_repair_record(ONE)
    table.delete_repair_record(ONE)
    assert (
        table.repair_records(now=NOW),
        table.load_instance_state(ONE, now=NOW).repair_record,
    ) == ((), None)


def test_a_repair_record_expires_after_a_day_even_if_dynamodb_deletes_it_later(
    table: StateStore,
) -> None:
    table.save_repair_record(DOUBTS[0], at=NOW)
    before, after = NOW + REPAIR_RECORDS_KEPT - timedelta(seconds=1), NOW + REPAIR_RECORDS_KEPT
    assert table.repair_records(now=before) == (DOUBTS[0],)
    assert table.load_instance_state(ONE, now=before).repair_record == DOUBTS[0]
    assert (
        table.repair_records(now=after),
        table.load_instance_state(ONE, now=after).repair_record,
    ) == (
        (),
        None,
    )


def test_a_circuit_breaker_stays_open_until_its_end_and_a_later_one_replaces_it(
    table: StateStore,
) -> None:
    first = CircuitBreaker(
        "zone us-east-1a", "3 of 5 machines are in trouble", NOW + timedelta(minutes=3)
    )
    other = CircuitBreaker(f"group {WORKERS}", "2 of 5 are not well", NOW + timedelta(minutes=1))
    for breaker in (first, other):
        table.save_open_breaker(breaker)
    assert set(table.breakers_and_work(now=NOW)[0]) == {first, other}
    assert table.breakers_and_work(now=NOW + timedelta(minutes=1))[0] == (first,)
    later = replace(first, until=NOW + timedelta(minutes=4))
    table.save_open_breaker(later)
    assert table.breakers_and_work(now=NOW + timedelta(minutes=3))[0] == (later,)
    assert table.breakers_and_work(now=NOW + timedelta(minutes=4))[0] == ()


@pytest.mark.parametrize("boot_id", ["b1", ""])
def test_a_repair_record_keeps_its_condition_and_its_pending_reboot(table, boot_id):
    record = RepairRecord(ONE, "web", NOW, condition="Gpu", reboot=PendingReboot(boot_id, NOW))
    table.save_repair_record(record, at=NOW)
    assert table.repair_records(now=NOW) == (record,)
