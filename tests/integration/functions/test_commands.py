"""Test Run Command on control planes: the commands, their timeouts and the accepted answers."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from functions.clients.ssm_commands import SsmCommandsClient
from functions.domain.etcd.members import Etcd, EtcdMember, RunningSnapshot, Snapshot
from functions.domain.etcd.snapshots import SNAPSHOT_ENDS_WITHIN
from functions.errors import ConfigurationError, PermanentError, RegrowError, RetryableError
from infra.node.etcd_data import etcd_members as node_members
from lab.paths import CHECKOUT
from regrow.aws.template_files import resources
from regrow.deploy.packaging.machine_programs import MISSING
from tests.integration.functions.answering import Answer
from tests.integration.functions.aws_errors import json_error
from tests.integration.functions.run_command import (
    ARN,
    COMMAND,
    SENT,
    asked,
    ended,
    machine_answering,
)
from tests.model.builders import ONE, TWO
from tests.model.etcds import etcd_member

VICTIM = etcd_member(2, id="8e9e05c52164694d")


def member_json(id_: str, **changes: Any) -> dict[str, Any]:
    status = {
        "leader": "a1",
        "raft_index": 7,
        "raft_applied_index": 7,
        "db_size": 20480,
        "version": "3.6.5",
    }
    whole = {
        "id": id_,
        "name": f"name-of-{id_}",
        "peer_urls": [f"https://10.0.0.{int(id_, 16)}:2380"],
    }
    return (
        whole
        | {
            "client_urls": [f"https://10.0.0.{int(id_, 16)}:2379"],
            "learner": False,
            "status": status,
        }
        | changes
    )


def membership(*members: dict[str, Any], **changes: Any) -> dict[str, Any]:
    whole = {
        "cluster_id": "c0ffee",
        "asked": "name-of-a1",
        "linearizable": True,
        "members": list(members),
        "alarms": [],
    }
    return whole | changes


def test_etcd_members_are_read_with_all_fields() -> None:
    silent = {"status": {"error": "context deadline exceeded"}}
    learner = member_json("a4", name="", client_urls=[], learner=True, **silent)
    alarms = [{"member": "a2", "type": "NOSPACE"}, {"member": "a9", "type": "CORRUPT"}]
    answer = membership(
        member_json("a1"), member_json("a2"), member_json("a3", **silent), learner, alarms=alarms
    )
    with machine_answering(SENT, ended(answer)) as (edge, server, _):
        seen = edge.etcd(ONE)
    assert seen == Etcd(
        queried_instance="name-of-a1",
        members=(
            EtcdMember(
                id="a1",
                name="name-of-a1",
                peer_urls=("https://10.0.0.161:2380",),
                client_urls=("https://10.0.0.161:2379",),
                is_learner=False,
                is_leader=True,
                responds=True,
                raft_index=7,
                size_bytes=20480,
                version="3.6.5",
            ),
            EtcdMember(
                id="a2",
                name="name-of-a2",
                peer_urls=("https://10.0.0.162:2380",),
                client_urls=("https://10.0.0.162:2379",),
                is_learner=False,
                is_leader=False,
                responds=True,
                alarms=("NOSPACE",),
                raft_index=7,
                size_bytes=20480,
                version="3.6.5",
            ),
            EtcdMember(
                id="a3",
                name="name-of-a3",
                peer_urls=("https://10.0.0.163:2380",),
                client_urls=("https://10.0.0.163:2379",),
                is_learner=False,
                is_leader=False,
                responds=False,
            ),
            EtcdMember(
                id="a4",
                name="",
                peer_urls=("https://10.0.0.164:2380",),
                client_urls=(),
                is_learner=True,
                is_leader=False,
                responds=False,
            ),
        ),
        cluster_id="c0ffee",
        linearizable=True,
        stray_alarms=("CORRUPT of a9, no member now",),
    )
    assert asked(server) == {
        "DocumentName": "regrow-drill-etcd-members",
        "DocumentVersion": "$LATEST",
        "InstanceIds": [ONE],
        "Parameters": {},
        "TimeoutSeconds": 30,
    }


def test_the_output_of_the_program_on_machines_is_understood() -> None:
    led = node_members.Status(
        leader="a1", raft_index=9, raft_applied_index=9, db_size=1, version="3.6.5"
    )
    members = (
        node_members.Member(
            "a1", "one", ("https://10.0.0.1:2380",), ("https://10.0.0.1:2379",), False, led
        ),
        node_members.Member(
            "a2", "", ("https://10.0.0.2:2380",), (), True, node_members.Status(error="not started")
        ),
    )
    printed = node_members.Membership(
        "c0ffee", "a1", members, alarms=(("a1", "NOSPACE"),), linearizable=False
    )
    with machine_answering(SENT, ended(printed.document())) as (edge, _, _):
        seen = edge.etcd(ONE)
    assert (seen.queried_instance, seen.cluster_id, seen.linearizable) == ("one", "c0ffee", False)
    assert [
        (one.id, one.is_leader, one.responds, one.alarms, one.is_learner) for one in seen.members
    ] == [
        ("a1", True, True, ("NOSPACE",), False),
        ("a2", False, False, (), True),
    ]


@pytest.mark.parametrize(
    ("said", "leaders"),
    [
        ({"a1": "a2", "a2": "a2", "a3": "a2"}, ["a2"]),
        # The leader has just died, and no other member has been elected yet.
        ({"a1": "a2", "a2": None, "a3": "a2"}, ["a2"]),
        # One member has not learned of the election.
        ({"a1": "a1", "a2": None, "a3": "a2"}, ["a1"]),
        ({"a1": "a2", "a2": "a1", "a3": "0"}, []),
        ({"a1": "0", "a2": None, "a3": "0"}, []),
        ({"a1": "a1", "a2": "a2", "a3": "a2"}, ["a1", "a2"]),
    ],
)
def test_the_leader_names_itself_or_is_named_by_the_others_if_it_is_silent(
    said: dict[str, str | None], leaders: list[str]
) -> None:
    members = [
        member_json(
            id_,
            status=member_json(id_)["status"] | {"leader": leader}
            if leader
            else {"error": "no answer"},
        )
        for id_, leader in said.items()
    ]
    with machine_answering(SENT, ended(membership(*members))) as (edge, _, _):
        seen = edge.etcd(ONE)
    assert [member.id for member in seen.members if member.is_leader] == leaders
    assert (seen.leader is not None) == (len(leaders) == 1)


def test_a_running_command_is_polled_soon_at_first_and_then_every_second() -> None:
    under_way = [
        json_error("InvocationDoesNotExist"),
        json_error("ThrottlingException"),
        *(ended("", status) for status in ("Pending", "Delayed")),
    ]
    running = [ended("", "InProgress")] * 5
    answers = (SENT, *under_way, *running, ended(membership(member_json("a1"))))
    with machine_answering(*answers) as (edge, server, time):
        assert edge.etcd(ONE).leader is not None
    assert time.slept[0] == pytest.approx(0.2)
    assert time.slept == sorted(time.slept)
    assert time.slept[-1] == pytest.approx(1.0)
    assert len(time.slept) == len(server.requests) - 1 == 10


def test_a_command_that_does_not_end_is_given_up_in_time_and_not_repeated() -> None:
    with machine_answering(SENT, ended("", "InProgress")) as (edge, server, time):
        with pytest.raises(
            RetryableError,
            match=f"members on {ONE}: InProgress after 10 s, so Regrow stopped waiting",
        ):
            edge.etcd(ONE)
        assert sum(time.slept) <= 10
        assert asked(server)["InstanceIds"] == [ONE]


@pytest.mark.parametrize(
    ("answer", "says"),
    [
        (
            ended(
                {"error": "no such action"}, "Failed", error="failed to run commands: exit status 1"
            ),
            "no such action",
        ),
        (ended("Traceback\n  secret\nKeyError: 'x'\n", "Failed"), r"Failed: KeyError: 'x'$"),
        (ended("half", "Failed", error="python3: not found\n\n"), "Failed: python3: not found$"),
        (ended("[]", "Failed", error="python3: not found"), "Failed: python3: not found$"),
        (
            ended(
                "", "Failed", error="python3: not found\nfailed to run commands: exit status 127"
            ),
            "Failed: python3: not found$",
        ),
        (
            ended("", "Failed", error="failed to run commands: exit status 1"),
            "Failed: failed to run commands: exit",
        ),
        (
            ended({"error": f"etcdctl: {'x' * 900} has expired"}, "Failed"),
            r"Failed: etcdctl: x+ \.\.\. x+ has expired$",
        ),
        (ended("x" * 9000, "Failed"), r"Failed: x{300}$"),
        (ended("[" * 9000, "Failed"), r"Failed: \[{300}$"),
        (ended("", "Failed"), "Failed$"),
        (ended("", "TimedOut", "Execution Timed Out"), "Execution Timed Out$"),
        (ended("", "TimedOut", "Delivery Timed Out"), "Delivery Timed Out$"),
        (ended("", "Failed", "Undeliverable"), "Undeliverable$"),
        (ended("", "Cancelled"), "Cancelled$"),
        (
            json_error("InternalServerError", 500),
            f"GetCommandInvocation members on {ONE}: InternalServerError",
        ),
    ],
)
def test_a_failed_command_is_reported_with_only_its_last_line(answer: Answer, says: str) -> None:
    with (
        machine_answering(SENT, answer) as (edge, _, _),
        pytest.raises(RetryableError, match=says) as raised,
    ):
        edge.etcd(ONE)
    assert "secret" not in str(raised.value)
    assert len(str(raised.value)) < 500


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("InvalidInstanceId", RetryableError),
        ("ThrottlingException", RetryableError),
        ("AccessDeniedException", ConfigurationError),
        ("InvalidDocument", ConfigurationError),
    ],
)
def test_a_refused_command_names_the_reason_and_whether_the_operator_must_act(
    code: str, error: type[RegrowError]
) -> None:
    with (
        machine_answering(json_error(code)) as (edge, server, _),
        pytest.raises(error, match=code) as raised,
    ):
        edge.etcd(ONE)
    assert type(raised.value) is error
    assert f"SSM SendCommand members to {ONE}" in str(raised.value)
    assert len(server.requests) == 1


GOOD = member_json("a1")


@pytest.mark.parametrize(
    "output",
    [
        "",
        "Warning: not JSON",
        "[" * 20_000,
        # SSM truncates long output like this.
        json.dumps(membership(GOOD))[:100],
        [],
        {},
        membership(),
        membership(GOOD, GOOD),
        membership(*(member_json(f"{number:x}") for number in range(1, 40))),
        membership("a1"),  # type: ignore[arg-type]
        membership(member_json("a1", id="0x8E")),
        membership(member_json("a1", id="1" * 17)),
        membership(member_json("a1", id=7)),
        membership(member_json("a1", name=None)),
        membership(member_json("a1", name="n" * 257)),
        membership(member_json("a1", peer_urls="https://10.0.0.1:2380")),
        membership(member_json("a1", peer_urls=[""])),
        membership(member_json("a1", learner="false")),
        membership(member_json("a1", status=None)),
        membership(member_json("a1", status={})),
        membership(member_json("a1", status=GOOD["status"] | {"raft_index": -1})),
        membership(member_json("a1", status=GOOD["status"] | {"raft_index": True})),
        membership(member_json("a1", status=GOOD["status"] | {"db_size": 1e9})),
        membership(member_json("a1", status=GOOD["status"] | {"leader": "nobody"})),
        membership(GOOD, alarms=None),
        membership(GOOD, alarms=[{"member": "a1"}]),
        membership(GOOD, asked=""),
        membership(GOOD, cluster_id="no number"),
        membership(GOOD, linearizable=None),
    ],
    ids=lambda output: str(output)[:60],
)
def test_an_invalid_list_of_members_is_refused_without_repeating_it(output: object) -> None:
    says = r"members on .* answered \d+ characters that are not understood"
    with (
        machine_answering(SENT, ended(output)) as (edge, _, _),
        pytest.raises(RetryableError, match=says),
    ):
        edge.etcd(ONE)


@pytest.mark.parametrize(
    ("output", "reason"),
    [
        ({"removed": True}, None),
        ({"removed": False, "reason": "it is gone already"}, None),
        ({"refused": "it is the last voter"}, "it is the last voter"),
    ],
)
def test_a_member_is_removed_by_id_and_peer_url_and_a_refusal_is_returned(
    output: dict[str, Any], reason: str | None
) -> None:
    with machine_answering(SENT, ended(output)) as (edge, server, _):
        assert edge.remove_member(ONE, VICTIM) == reason
    assert asked(server)["Parameters"] == {
        "action": ["remove"],
        "first": ["8e9e05c52164694d"],
        "second": ["https://10.77.1.2:2380"],
    }


@pytest.mark.parametrize(
    "peer_urls", [(), ("https://10.0.0.1:2380; reboot",), ("https://" + "a" * 256,), ("",)]
)
def test_an_argument_that_the_document_would_refuse_is_not_sent(
    peer_urls: tuple[str, ...],
) -> None:
    with machine_answering(SENT) as (edge, server, _):
        with pytest.raises(PermanentError):
            edge.remove_member(ONE, etcd_member(2, peer_urls=peer_urls))
        assert server.requests == []


@pytest.mark.parametrize("moved", [True, False])
def test_leadership_has_moved_when_the_new_leader_leads(moved: bool) -> None:
    with machine_answering(SENT, ended({"moved": moved, "leader": VICTIM.id})) as (edge, server, _):
        edge.move_leader(ONE, VICTIM)
    assert asked(server)["Parameters"] == {"action": ["move-leader"], "first": [VICTIM.id]}


@pytest.mark.parametrize(
    ("output", "says"),
    [
        ({"moved": False, "leader": "a1"}, "a1 does"),
        (
            {"moved": False, "leader": "0", "reason": "no member that answers leads"},
            "no member that answers leads",
        ),
    ],
)
def test_leadership_that_did_not_move_is_an_error(output: dict[str, Any], says: str) -> None:
    with (
        machine_answering(SENT, ended(output)) as (edge, _, _),
        pytest.raises(RetryableError, match=says),
    ):
        edge.move_leader(ONE, VICTIM)


SNAPSHOT = {
    "bucket": "snapshots",
    "key": "drill/1",
    "bytes": 20512,
    "hash": "fe01cf57",
    "revision": 12,
    "keys": 9,
}


BEGUN = RunningSnapshot(ONE, "drill/1", datetime(2026, 11, 21, 12, tzinfo=UTC), COMMAND)


def test_a_snapshot_is_started_and_returned_with_its_verified_size_and_hash() -> None:
    with machine_answering(SENT, ended("", "InProgress"), ended(SNAPSHOT)) as (edge, server, _):
        assert edge.start_snapshot(ONE, bucket="snapshots", key="drill/1") == COMMAND
        taken = edge.snapshot(BEGUN, wait=True)
    assert taken == Snapshot("drill/1", 20512, "fe01cf57", 12)
    assert asked(server)["Parameters"] == {
        "action": ["snapshot"],
        "first": ["snapshots"],
        "second": ["drill/1"],
    }


def test_a_snapshot_without_a_description_has_the_machines_error() -> None:
    answer = SNAPSHOT | {"incomplete": "kubectl: connection refused"}
    with machine_answering(ended(answer)) as (edge, _, _):
        taken = edge.snapshot(BEGUN, wait=True)
    assert (taken.versions, taken.incomplete) == (None, "kubectl: connection refused")


@pytest.mark.parametrize(("wait", "seconds"), [(True, 8), (False, 0)])
def test_a_running_snapshot_has_no_result_yet_and_is_awaited_only_for_a_few_seconds(
    wait: bool, seconds: int
) -> None:
    with machine_answering(ended("", "InProgress")) as (edge, server, time):
        assert edge.snapshot(BEGUN, wait=wait) is None
        assert seconds - 1 <= sum(time.slept) <= seconds or not wait
        assert wait or (time.slept, len(server.requests)) == ([], 1)


def test_a_snapshot_command_times_out_before_another_may_begin() -> None:
    document = resources(CHECKOUT / "infra" / "cluster" / "template.yaml")["ControlPlaneDocument"]
    (step,) = document["Properties"]["Content"]["mainSteps"]
    delivered_s, sent_s = 30, 10
    longest = timedelta(seconds=int(step["inputs"]["timeoutSeconds"]) + delivered_s + sent_s)
    assert longest < SNAPSHOT_ENDS_WITHIN


def test_the_result_of_a_snapshot_is_unknown_while_ssm_does_not_answer() -> None:
    with (
        machine_answering(json_error("InternalServerError")) as (edge, _, _),
        pytest.raises(RetryableError),
    ):
        edge.snapshot(BEGUN, wait=False)


@pytest.mark.parametrize(
    "changed", [{"key": "drill/2"}, {"bytes": 0}, {"hash": ""}, {"revision": None}]
)
def test_an_empty_snapshot_or_one_in_another_place_is_an_error(changed: dict[str, Any]) -> None:
    with (
        machine_answering(ended(SNAPSHOT | changed)) as (edge, _, _),
        pytest.raises(PermanentError),
    ):
        edge.snapshot(BEGUN, wait=False)


@pytest.mark.parametrize("how", ["Failed", "TimedOut", "Cancelled"])
def test_a_failed_snapshot_is_not_retryable(how: str) -> None:
    failed = ended({"error": "no space left"}, how)
    with (
        machine_answering(failed) as (edge, _, _),
        pytest.raises(PermanentError, match="no space left"),
    ):
        edge.snapshot(BEGUN, wait=True)


def test_certificates_are_uploaded_for_one_instance_and_deleted() -> None:
    with machine_answering(SENT, ended({"expires_at": "2026-11-21T14:00:00Z"})) as (
        edge,
        server,
        _,
    ):
        expires_at = edge.upload_certificates(ONE, for_instance=TWO)
    assert expires_at == datetime(2026, 11, 21, 14, tzinfo=UTC)
    assert asked(server)["Parameters"] == {"action": ["upload-certificates"], "first": [ARN]}
    with machine_answering(SENT, ended({"forgotten": False})) as (edge, server, _):
        edge.delete_certificates(ONE, for_instance=TWO)
    assert asked(server)["Parameters"] == {"action": ["forget-certificates"], "first": [ARN]}


@pytest.mark.parametrize(
    ("call", "output"),
    [
        (
            lambda edge: edge.upload_certificates(ONE, for_instance=TWO),
            {"expires_at": "2026-11-21T14:00:00"},
        ),
        (lambda edge: edge.upload_certificates(ONE, for_instance=TWO), {"expires_at": "soon"}),
        (lambda edge: edge.upload_certificates(ONE, for_instance=TWO), {"key": "c2VjcmV0"}),
        (lambda edge: edge.delete_certificates(ONE, for_instance=TWO), {"forgotten": "yes"}),
        (lambda edge: edge.remove_member(ONE, VICTIM), {"removed": False}),
        (lambda edge: edge.remove_member(ONE, VICTIM), {"refused": ""}),
        (lambda edge: edge.move_leader(ONE, VICTIM), {"moved": True}),
    ],
)
def test_an_incomplete_answer_is_an_error_that_does_not_repeat_it(
    call: Callable[[SsmCommandsClient], object], output: dict[str, Any]
) -> None:
    wrong = pytest.raises(RetryableError, match="not understood")
    with machine_answering(SENT, ended(output)) as (edge, _, _), wrong as raised:
        call(edge)
    assert "c2VjcmV0" not in str(raised.value)


@pytest.mark.parametrize(("service", "unit"), [("kubelet", "kubelet"), ("runtime", "containerd")])
def test_hanging_services_of_any_machine_are_restarted_with_the_same_document(
    service: str, unit: str
) -> None:
    with machine_answering(SENT, ended({"restarted": unit})) as (edge, server, _):
        edge.restart(ONE, service)
    sent = asked(server)
    assert sent["DocumentName"] == "regrow-drill-machine"
    assert (sent["InstanceIds"], sent["Parameters"]) == ([ONE], {"action": [f"restart-{service}"]})


@pytest.mark.parametrize(
    "answers",
    [
        (json_error("InvalidInstanceId"),),
        (SENT, ended("", "Failed", "DeliveryTimedOut")),
        (SENT, ended({"error": "the unit is not there"}, "Failed")),
        (SENT, ended({})),
        (SENT, ended({"restarted": ""})),
        (SENT, ended("done")),
        (SENT, ended("", "InProgress")),
    ],
    ids=[
        "no agent",
        "not delivered",
        "it failed",
        "an empty answer",
        "nothing restarted",
        "no JSON",
        "it takes too long",
    ],
)
def test_a_restart_that_the_machine_does_not_confirm_is_an_error(
    answers: tuple[Answer, ...],
) -> None:
    with (
        machine_answering(*answers) as (edge, _, time),
        pytest.raises(RetryableError, match=f"restart-kubelet (on|to) {ONE}"),
    ):
        edge.restart(ONE, "kubelet")
    assert sum(time.slept) <= 12


@pytest.mark.parametrize(
    ("error", "delivers", "documents"),
    [
        (MISSING, True, ["etcd-members", "programs"]),
        (MISSING, False, ["etcd-members"]),
        ("connection refused", True, ["etcd-members"]),
    ],
)
def test_a_machine_that_lacks_the_programs_gets_them_for_the_next_attempt(
    error: str, delivers: bool, documents: list[str]
) -> None:
    answers = (SENT, ended({"error": error}, "Failed"), SENT)
    with (
        machine_answering(*answers, delivers_programs=delivers) as (edge, server, _),
        pytest.raises(RetryableError, match=error),
    ):
        edge.etcd(ONE)
    sent = [request.body for request in server.requests if "DocumentName" in request.body]
    assert [body["DocumentName"] for body in sent] == [f"regrow-drill-{one}" for one in documents]
    assert not any(body["Parameters"] for body in sent)
