"""Call the app's entry points as Lambda does, against an in-process AWS account."""

from __future__ import annotations

import json
from typing import Any

import pytest

from functions.clients.ec2 import Ec2Client
from functions.domain.machine.facts import Phase
from functions.domain.objects.notice import Cause
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, PermanentError, RefusedError
from tests.integration.functions.answering import Server, answer_json, closed_port
from tests.integration.functions.kubernetes_objects import node_json
from tests.integration.functions.surroundings import Clients, a_group, received
from tests.integration.functions.whole_app import (
    Account,
    batch,
    load_app,
    message,
)
from tests.integration.functions.whole_app import account as account
from tests.integration.functions.whole_app import api_server as api_server
from tests.model.builders import NOW, REQUIRED_VARIABLES, machine, pause
from tests.model.samples import INBOX, bodies, sample


def queued(name: str) -> dict[str, Any]:
    """Return a sample event as Lambda delivers it after EventBridge has put it into the inbox."""
    event = sample("inbox-event")
    event["Records"][0]["body"] = json.dumps(sample(name))
    return dict(event)


def test_an_event_creates_a_pass_for_its_machine(account: Account) -> None:
    account.invoke("intake", queued("ec2-terminated"))
    assert account.looks() == [
        ReconcileRequest(InstanceId("i-0123456789abcdef0"), "EC2 says terminated")
    ]


def test_an_event_that_is_delivered_twice_creates_one_pass(account: Account) -> None:
    for _ in range(2):
        account.invoke("intake", queued("autoscaling-terminate-action"))
    assert len(account.looks()) == 1


def test_each_machine_of_an_event_gets_a_pass_with_its_notice(account: Account) -> None:
    account.invoke("intake", queued("health-scheduled"))
    account.invoke("intake", queued("spot-interruption-stop"))
    looks = account.looks()
    assert [request.instance for request in looks] == [
        f"i-0123456789abcdef{number}" for number in (0, 1, 0)
    ]
    causes = [request.notice.cause for request in looks if request.notice]
    assert causes == [Cause.MAINTENANCE, Cause.MAINTENANCE, Cause.SPOT]


@pytest.mark.parametrize(
    "name", ["ec2-pending", "alarm-composite", "health-issue", "unknown-source"]
)
def test_an_irrelevant_event_is_logged_with_its_reason(
    account: Account, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    account.invoke("intake", queued(name))
    assert account.looks() == []
    (told,) = [record for record in caplog.records if record.message == "event_dropped"]
    assert vars(told)["reason"]


def an_inbox(clients: Clients) -> tuple[str, str]:
    """Create an inbox like the stack's, and a topic that sends to it. Return the URL and ARN."""
    sqs, sns = clients("sqs"), clients("sns")
    url = sqs.create_queue(QueueName="regrow-drill-inbox")["QueueUrl"]
    arn = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"][
        "QueueArn"
    ]
    topic = sns.create_topic(Name="machines")["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn)
    return url, topic


def test_an_auto_scaling_message_that_arrives_by_queue_and_topic_creates_one_pass(
    account: Account,
) -> None:
    url, topic = an_inbox(account.clients)
    (notification,) = bodies("inbox-terminate-action")
    sqs = account.clients("sqs")
    for poison in (
        "",
        "not JSON",
        '{"Type": "Notification", "Message": "{"}',
        "[" * 5000,
        '{"order": 4711}',
    ):
        sqs.send_message(QueueUrl=url, MessageBody=poison or " ")
    sqs.send_message(QueueUrl=url, MessageBody=notification)
    account.clients("sns").publish(TopicArn=topic, Message=notification)
    messages = received(account.clients, url)
    assert len(messages) == 7
    account.invoke("intake", batch(messages))
    # SQS may deliver the messages twice.
    account.invoke("intake", batch(messages))
    assert account.looks() == [
        ReconcileRequest(InstanceId("i-0123456789abcdef0"), "drill-worker terminates it")
    ]


def test_an_action_that_also_came_by_eventbridge_creates_no_second_pass(account: Account) -> None:
    event = sample("autoscaling-launch-action")
    url, topic = an_inbox(account.clients)
    account.clients("sns").publish(TopicArn=topic, Message=json.dumps(event["detail"]))
    account.invoke("intake", queued("autoscaling-launch-action"))
    account.invoke("intake", batch(received(account.clients, url)))
    assert [request.reason for request in account.looks()] == ["drill-worker launches it"]


def test_irrelevant_messages_in_a_batch_are_logged_and_delay_no_others(
    account: Account, caplog: pytest.LogCaptureFixture
) -> None:
    account.invoke("intake", sample("inbox-batch"))
    assert [request.reason for request in account.looks()] == [
        "drill-worker terminates it",
        "drill-worker launches it",
    ]
    dropped = [
        vars(record)["reason"] for record in caplog.records if record.message == "event_dropped"
    ]
    assert dropped == [read for read in INBOX["inbox-batch"] if isinstance(read, str)]


def test_a_failed_launch_has_its_own_metric(
    account: Account, capsys: pytest.CaptureFixture[str]
) -> None:
    account.invoke("intake", sample("inbox-launch-error"))
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines() if "_aws" in line]
    assert [line["launch_unsuccessful"] for line in lines] == [[1.0]]


def test_a_due_reconcile_request_becomes_a_pass(account: Account) -> None:
    account.invoke("intake", sample("look-due"))
    assert [request.reason for request in account.looks()] == [
        "its group is not known to be whole yet"
    ]


def test_an_invalid_message_fails_each_time(account: Account) -> None:
    for _ in range(2):
        with pytest.raises(PermanentError, match="not JSON"):
            account.invoke("remediate", sample("pass-message-unreadable"))


def test_a_pass_about_an_unknown_machine_succeeds_without_changes(
    account: Account, api_server: Server
) -> None:
    a_group(account.clients)
    account.invoke("remediate", sample("pass-message"))
    assert (account.later_looks(), account.table.cases()) == (0, ())
    assert {request.method for request in api_server.requests} == {"GET"}, (
        "a Node of it would have to be told"
    )


def test_a_pass_removes_a_dead_worker_and_schedules_another_reconcile_request(
    account: Account, api_server: Server
) -> None:
    victim = InstanceId(a_group(account.clients)[0])
    account.clients("ec2").terminate_instances(InstanceIds=[victim])
    node = answer_json(node_json(victim))
    empty = answer_json({"metadata": {}, "items": []})
    api_server.answers[:] = [node, empty, empty, node, node, empty, node]
    account.invoke("remediate", message(ReconcileRequest(victim, "EC2 says terminated")))
    changes = [
        (request.method, request.path) for request in api_server.requests if request.method != "GET"
    ]
    assert changes == [
        ("PATCH", f"/api/v1/nodes/{victim}"),
        ("DELETE", f"/api/v1/nodes/{victim}"),
        ("POST", "/apis/events.k8s.io/v1/namespaces/default/events"),
    ]
    assert [case.phase for case in account.table.cases()] == [Phase.REPLACING]
    assert account.later_looks() == 1
    (entry,) = account.table.history(victim)
    assert [done["step"] for done in entry["steps"]][:2] == ["OpenCase", "Fence"]


@pytest.mark.parametrize("trouble", ["it does not answer", "no credentials"])
def test_without_the_api_server_nothing_changes_and_the_machine_is_checked_again(
    account: Account, trouble: str
) -> None:
    if trouble == "it does not answer":
        account.publish_credentials(f"http://127.0.0.1:{closed_port()}")
    victim = InstanceId(a_group(account.clients)[0])
    account.clients("ec2").terminate_instances(InstanceIds=[victim])
    account.invoke("remediate", message(ReconcileRequest(victim, "EC2 says terminated")))
    assert (account.table.cases(), account.table.history(victim)) == ((), ())
    assert account.later_looks() == 1


def serve_nodes(api_server: Server, *names: str) -> None:
    """Answer by the path, because the functions send several reads at once."""
    objects = {f"/api/v1/nodes/{name}": node_json(name) for name in names}
    objects["/api/v1/nodes"] = {"metadata": {}, "items": list(objects.values())}
    empty: dict[str, Any] = {"metadata": {}, "spec": {}, "items": []}
    api_server.computes = lambda asked: answer_json(objects.get(asked.path.split("?")[0], empty))


def test_a_sweep_finds_a_dead_worker_without_an_event(account: Account, api_server: Server) -> None:
    victim, other = map(InstanceId, a_group(account.clients))
    account.clients("ec2").terminate_instances(InstanceIds=[victim])
    serve_nodes(api_server, victim, other)
    account.invoke("sweep", sample("sweep"))
    (replacement,) = {one.id for one in Ec2Client(account.clients("ec2")).instances("drill")} - {
        victim,
        other,
    }
    looks = {request.instance: request.reason for request in account.looks()}
    assert looks == {
        victim: "the sweep: it is dead: EC2: terminated",
        replacement: "the sweep: it is joining: it is new and in service, but has no Node",
    }
    assert {record.instance for record in account.table.records()} == {other}


def test_a_drill_terminates_one_worker_of_a_healthy_cluster(
    account: Account, api_server: Server
) -> None:
    one, other = sorted(a_group(account.clients))
    serve_nodes(api_server, one, other)
    dry_run = account.invoke("drill", sample("drill-dry-run"))
    assert (dry_run["machine"], dry_run.get("risks")) == (one, None)
    assert account.invoke("drill", sample("drill"))["did"] == "drill"
    described = account.clients("ec2").describe_instances(InstanceIds=[one, other])["Reservations"]
    states = {
        each["InstanceId"]: each["State"]["Name"]
        for held in described
        for each in held["Instances"]
    }
    assert states == {one: "terminated", other: "running"}


def test_a_drill_of_an_incomplete_cluster_is_refused(account: Account, api_server: Server) -> None:
    a_group(account.clients)
    api_server.answers[:] = [answer_json({"metadata": {}, "items": []})]
    with pytest.raises(RefusedError, match="the cluster is not complete"):
        account.invoke("drill", sample("drill"))


def test_pause_report_and_resume_need_only_the_table(account: Account) -> None:
    account.invoke("drill", sample("pause"))
    assert [one.subject for one in account.table.pauses()] == ["drill"]
    assert account.invoke("drill", sample("report")) == {
        "cluster": "drill",
        "open_cases": [],
        "joining": [],
        "observed": [],
        "ended": [],
        "renewals": [],
    }
    account.invoke("drill", sample("resume"))
    assert account.table.pauses() == ()


def test_explain_shows_the_pause_that_refuses_work(account: Account, api_server: Server) -> None:
    victim = a_group(account.clients)[0]
    account.clients("ec2").terminate_instances(InstanceIds=[victim])
    account.table.pause(pause(minutes=10**6))
    api_server.answers[:] = [
        answer_json(node_json(victim)),
        answer_json({"metadata": {}, "items": []}),
    ]
    said = account.invoke("drill", {"do": "explain", "machine": victim})
    assert said["verdict"] == "dead"
    assert said["refused"].startswith("drill is paused until")


def test_explain_of_the_cluster_shows_each_machine(account: Account, api_server: Server) -> None:
    victim, other = map(InstanceId, a_group(account.clients))
    account.clients("ec2").terminate_instances(InstanceIds=[victim])
    account.table.pause(pause(victim, minutes=10**6))
    api_server.answers[:] = [
        answer_json({"metadata": {}, "items": [node_json(victim), node_json(other)]})
    ]
    said = account.invoke("drill", sample("explain-cluster"))
    lines = {line["machine"]: line for line in said["machines"]}
    assert (lines[other]["verdict"], lines[victim]["verdict"]) == ("healthy", "dead")
    assert lines[victim]["refused"].startswith(f"{victim} is paused until")
    assert [one["of"] for one in said["pauses"]] == [victim]
    assert (account.looks(), account.table.cases()) == ([], ())
    assert len(api_server.requests) == 6, (
        "the version, one PersistentVolume and Event, and a page of Nodes, Leases and etcd's pods"
    )


@pytest.mark.parametrize("function", ["intake", "remediate", "sweep", "drill"])
@pytest.mark.usefixtures("clients")
def test_a_function_without_settings_names_all_missing_ones(
    monkeypatch: pytest.MonkeyPatch, function: str
) -> None:
    for name in REQUIRED_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    payload = {
        "intake": "inbox-batch",
        "remediate": "pass-message",
        "sweep": "sweep",
    }
    with pytest.raises(ConfigurationError) as error:
        load_app().lambda_.invoke(function, sample(payload.get(function, "report")))
    assert [name for name in REQUIRED_VARIABLES if name not in str(error.value)] == []


def test_history_of_a_machine_is_reported(account: Account) -> None:
    account.table.write_history(machine(1), NOW, {"then": "its group is not whole"})
    said = account.invoke("drill", {"do": "report", "machine": machine(1)})
    assert said["history"] == [
        {"at": "2026-11-21T12:00:00+00:00", "then": "its group is not whole"}
    ]
