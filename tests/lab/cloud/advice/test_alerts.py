"""The `aws` commands in alerts and in the run-books do what the text beside them says."""

from __future__ import annotations

import json
import re
from datetime import timedelta

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.clients.sns import AlertsClient
from functions.domain.alerts import alert_texts
from functions.domain.disruption.standalone import REBOOT_TAG
from functions.domain.machine import restrictions
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import Instance, InstanceId, InstanceState
from functions.join.token_decision import _metadata_problem
from functions.sweep.group_setup import hook_finding
from functions.sweep.stuck import _by_force
from lab.drills.helpers.runbook import blocks
from lab.paths import CHECKOUT
from regrow.aws.template_files import SNAPSHOTS
from regrow.deploy.alert_targets import unconfirmed
from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.kubelet_port import missing_rules
from tests.lab.cloud.advice.shell import follow, paste
from tests.lab.cloud.machines.fleet import RETAIN, Fleet
from tests.lab.cloud.machines.rig import eventually
from tests.model.builders import NOW, SETTINGS, facts, instance

ELSEWHERE = "eu-west-1"
"""The default region of the reader, which is not that of the cluster."""


def follow_mail(text, aws):
    """Send the text as an alert, and run the commands of the message that arrives."""
    sns, sqs = aws.client("sns"), aws.client("sqs")
    topic = sns.create_topic(Name="alarms")["TopicArn"]
    url = sqs.create_queue(QueueName="reader")["QueueUrl"]
    queue = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue["QueueArn"])
    AlertsClient(sns, topic_arn=topic, cluster="prod").send("stuck", "a subject", text)
    (message,) = eventually(lambda: sqs.receive_message(QueueUrl=url).get("Messages"))
    sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    return follow(json.loads(message["Body"])["Message"], aws, default_region=ELSEWHERE)


def read_group(fleet):
    (group,) = AutoScalingClient(fleet.api).named([fleet.name], "prod")
    return group


def advice_of_refusal(group):
    refusal = restrictions.suspended(group)
    assert refusal
    return refusal.continues_when


def test_a_machine_that_did_not_join_is_replaced(aws):
    fleet = Fleet.of(aws, 1)
    (machine,) = eventually(fleet.ids)
    eventually(lambda: fleet.members()[0]["LifecycleState"] == "InService")
    follow_mail(
        alert_texts.launch_failed(
            InstanceId(machine), fleet.name, "late", "", abandoned=False
        ).text,
        aws,
    )
    eventually(lambda: fleet.ids() - {machine})
    eventually(lambda: aws.state(machine) == "terminated")


@pytest.mark.parametrize(
    "text",
    [
        lambda group: alert_texts.launches_suspended(group.name, "3 failed", NOW, timedelta()).text,
        advice_of_refusal,
    ],
    ids=["launches-suspended", "action-postponed"],
)
def test_launches_resume_and_other_processes_stay_suspended(aws, text):
    fleet = Fleet.of(aws, 0)
    processes = ["Launch", "AZRebalance"]
    fleet.api.suspend_processes(AutoScalingGroupName=fleet.name, ScalingProcesses=processes)
    follow_mail(text(read_group(fleet)), aws)
    assert list(read_group(fleet).suspended_processes) == ["AZRebalance"]


def test_missing_and_changed_hooks_are_restored(aws):
    launch = {
        "LifecycleHookName": "regrow-launch",
        "LifecycleTransition": "autoscaling:EC2_INSTANCE_LAUNCHING",
        "HeartbeatTimeout": 30,
        "DefaultResult": "CONTINUE",
    }
    fleet = Fleet.of(aws, 0, LifecycleHookSpecificationList=[launch])

    def finding():
        hooks = AutoScalingClient(fleet.api).own_hooks(fleet.name)
        return hook_finding(read_group(fleet), hooks, SETTINGS)

    assert finding().message.text.count("put-lifecycle-hook") == 3
    follow_mail(finding().message.text, aws)
    assert finding() is None


def test_a_lost_tag_is_restored(aws):
    fleet = Fleet.of(aws, 0)
    command = alert_texts.set_group_tags(fleet.name, {"regrow:joins": "by-itself"})
    follow_mail(alert_texts.group_setup(fleet.name, "tags", ["It is lost."], [command]).text, aws)
    assert read_group(fleet).joins_by_itself


def test_a_worker_without_a_group_gets_the_tag_for_reboots(aws):
    machine = aws.run()
    follow_mail(f"Run: {alert_texts.set_instance_tags(machine, {REBOOT_TAG: 'yes'})}", aws)
    found = Ec2Client(aws.client("ec2")).instance(machine)
    assert isinstance(found, Instance)
    assert found.tags[REBOOT_TAG] == "yes"


@pytest.mark.parametrize(
    ("state", "end"),
    [(InstanceState.STOPPING, "stopped"), (InstanceState.SHUTTING_DOWN, "terminated")],
)
def test_an_instance_is_forced_to_the_end_that_it_was_heading_for(aws, state, end):
    machine = aws.run()
    follow_mail(_by_force(facts(instance_id=machine, instance=instance(state=state))), aws)
    eventually(lambda: aws.state(machine) == end)


def test_the_metadata_service_of_a_refused_machine_is_closed(aws):
    machine = aws.run(MetadataOptions={"HttpTokens": "optional", "HttpPutResponseHopLimit": 2})

    def problem():
        found = Ec2Client(aws.client("ec2")).instance(machine)
        assert isinstance(found, Instance)
        return _metadata_problem(found)

    follow_mail(alert_texts.join_refused(machine, problem()).text, aws)
    assert problem() is None


def test_the_load_balancer_shows_the_health_of_the_control_plane(aws):
    machine, balancing = aws.run(), aws.client("elbv2")
    made = balancing.create_target_group(Name="api", Protocol="TCP", Port=6443, VpcId=aws.vpc)
    arn = made["TargetGroups"][0]["TargetGroupArn"]
    balancing.register_targets(TargetGroupArn=arn, Targets=[{"Id": machine}])
    assert machine in follow_mail(alert_texts.api_server_unreachable([machine], [arn]).text, aws)


def test_alerts_get_a_receiver(aws):
    topic = aws.client("sns").create_topic(Name="alarms")["TopicArn"]
    follow(unconfirmed([], topic, slack=False), aws, default_region=ELSEWHERE)
    listed = aws.client("sns").list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
    assert [(one["Protocol"], one["Endpoint"]) for one in listed] == [("email", "YOU@example.org")]


def test_the_functions_reach_the_kubelets_after_the_printed_rule(aws):
    ec2 = aws.client("ec2")
    functions, workers = (
        ec2.create_security_group(GroupName=name, Description=name, VpcId=aws.vpc)["GroupId"]
        for name in ("functions", "workers")
    )
    machine = aws.run(SecurityGroupIds=[workers])
    network = Network(aws.subnets, (functions,))
    (rule,) = missing_rules(network, [machine], ec2)
    follow(command_line(*rule.command), aws)
    assert missing_rules(network, [machine], ec2) == []


def run_book(name, heading, **values):
    """Return a section of a run-book, with values in place of its placeholders."""
    text = (CHECKOUT / "docs" / "runbooks" / f"{name}.md").read_text()
    section = text.partition(f"# {heading}\n")[2].partition("\n#")[0].replace("\\\n", " ")
    for placeholder, value in values.items():
        section = section.replace(placeholder.replace("INSTANCE", "i-…"), value)
    return "\n".join(line.strip() for line in re.split("[`\n]", section))


def test_the_run_book_replaces_an_instance_that_never_joined(aws):
    fleet = Fleet.of(aws, 1)
    (machine,) = eventually(fleet.ids)
    eventually(lambda: fleet.members()[0]["LifecycleState"] == "InService")
    aws.machines.consoles[machine] = b"kubeadm has failed"
    steps = run_book(
        "stuck-case", "Instances that never joined", INSTANCE=machine, GROUP=fleet.name
    )
    assert "kubeadm has failed" in follow(steps, aws)
    (successor,) = eventually(lambda: fleet.ids() - {machine})
    waits = {"InstanceId": successor, "LifecycleState": "Pending:Wait"}
    eventually(lambda: any(waits.items() <= member.items() for member in fleet.members()))


def test_the_run_book_removes_the_bucket_with_all_versions_of_snapshots(aws):
    aws.client("cloudformation").create_stack(
        StackName="regrow-prod-snapshots",
        TemplateBody=SNAPSHOTS.read_text(),
        Parameters=[{"ParameterKey": "ClusterName", "ParameterValue": "prod"}],
    )
    s3 = aws.client("s3")
    (bucket,) = (one["Name"] for one in s3.list_buckets()["Buckets"])
    for key in ("etcd/lasting/1/a.db", "etcd/lasting/1/a.db", "etcd/2.db"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"Secrets")
    s3.delete_object(Bucket=bucket, Key="etcd/2.db")
    paste(blocks("Remove snapshots", BUCKET=bucket, CLUSTER="prod"), aws)
    eventually(lambda: not s3.list_buckets()["Buckets"])


def test_the_run_book_ends_a_retained_machine(aws):
    fleet = Fleet.of(aws, 1, InstanceLifecyclePolicy=RETAIN)
    machine = fleet.wait_in_service(1)[0]["InstanceId"]
    fleet.put_hook("regrow-terminate", "TERMINATING", 3600, DefaultResult="ABANDON")
    fleet.api.set_instance_health(InstanceId=machine, HealthStatus="Unhealthy")
    fleet.wait_state("Terminating:Wait")
    fleet.complete("regrow-terminate", "ABANDON", InstanceId=machine)
    fleet.wait_state("Terminating:Retained")
    heading = "A machine stays as Terminating:Retained"
    terminate, complete = blocks(heading, INSTANCE=machine, GROUP=fleet.name)
    paste([terminate], aws)
    fleet.wait_state("Terminating:Wait")
    paste([complete], aws)
    eventually(lambda: aws.state(machine) == "terminated")


def test_the_run_book_deletes_dead_letters(aws):
    sqs = aws.client("sqs")
    url = sqs.create_queue(QueueName="dead")["QueueUrl"]
    sqs.send_message(QueueUrl=url, MessageBody="unreadable")
    steps = run_book("dead-letters", "3. Delete what is left", QUEUE_URL=url)
    receive, delete = (line for line in steps.splitlines() if line.startswith("aws "))
    (message,) = json.loads(follow(receive, aws))["Messages"]
    follow(delete.replace("RECEIPT_HANDLE", message["ReceiptHandle"]), aws)
    counts = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    assert counts["ApproximateNumberOfMessagesNotVisible"] == "0"
    assert counts["ApproximateNumberOfMessages"] == "0"
