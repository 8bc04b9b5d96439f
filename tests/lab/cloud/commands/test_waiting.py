"""`regrow create` waits for a cluster that heals itself, and shows why a machine does not boot."""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from typing import Any

import click
import pytest

from lab.cloud.access.company import on_free_plan
from regrow.cluster.create.boots import booting, has_failed, last_step
from regrow.cluster.create.waiting import Waiter
from regrow.errors import UserMustActError
from regrow.installation import Account
from tests.integration.functions.answering import Answer, Request, Server, answer_json
from tests.lab.cloud.commands.played import STEP, document, registered
from tests.lab.cloud.machines.rig import QUICK, Aws, aws, eventually
from tests.regrow.conftest import functions, login
from tests.regrow.installed import failure, invoked

__all__ = ["aws", "functions", "login"]
CONTROL_PLANES, WORKERS = "regrow-prod-control-plane", "regrow-prod-worker"
FAILED = "[  9.00] regrow: failed: kubeadm join exited with status 1\r\n"


@pytest.fixture
def delays():
    return replace(QUICK, hook_second_s=1.0)


class Cluster:
    """A control plane in service, and a worker in its launch hook. Each pause runs one step."""

    def __init__(self, aws: Aws, functions: Server) -> None:
        self.aws = aws
        self.said: list[str] = []
        self.now_s = 0.0
        self.snapshot_at: Any = None
        self.member = {"responds": True, "is_learner": False}
        self.error: Answer | None = None
        self.queue = aws.client("sqs").create_queue(
            QueueName="regrow-prod-pass.fifo", Attributes={"FifoQueue": "true"}
        )["QueueUrl"]
        aws.client("ec2").create_launch_template(
            LaunchTemplateName="prod", LaunchTemplateData={"ImageId": "ami-0abcdef1234567890"}
        )
        hook = {
            "LifecycleHookName": "regrow-launch",
            "LifecycleTransition": "autoscaling:EC2_INSTANCE_LAUNCHING",
        }
        self.first = self._group(CONTROL_PLANES, [], "InService")
        self.worker = self._group(WORKERS, [hook], "Pending:Wait")
        self.ready = {self.first}
        functions.computes = self._answer

    def _group(self, name: str, hooks: list[dict[str, str]], state: str) -> str:
        self.aws.client("autoscaling").create_auto_scaling_group(
            AutoScalingGroupName=name,
            LaunchTemplate={"LaunchTemplateName": "prod", "Version": "1"},
            MinSize=0,
            MaxSize=1,
            DesiredCapacity=1,
            VPCZoneIdentifier=self.aws.subnets[0],
            Tags=[{"Key": "regrow:cluster", "Value": "prod"}],
            LifecycleHookSpecificationList=hooks,
        )
        return eventually(lambda: self.members(name).get(state, ""))

    def members(self, group: str) -> dict[str, str]:
        client = self.aws.client("autoscaling")
        (found,) = client.describe_auto_scaling_groups(AutoScalingGroupNames=[group])[
            "AutoScalingGroups"
        ]
        return {one["LifecycleState"]: one["InstanceId"] for one in found["Instances"]}

    def _answer(self, _: Request) -> Answer:
        idle = {"refused": None, "then": None, "reason": "it has no token yet"}
        machines = [
            {"machine": one, "ready": one in self.ready, **idle}
            for one in (self.first, self.worker)
        ]
        control_plane = {"etcd": {"members": [self.member]}, "snapshot_at": self.snapshot_at}
        quiet = {"held": None, "pauses": [], "alerts": []}
        overview = {"machines": machines, "control_plane": control_plane, **quiet}
        return self.error or answer_json(overview)

    def publish(self) -> None:
        name = "/regrow/prod/initialised-by"
        self.aws.client("ssm").put_parameter(Name=name, Value=self.first, Type="String")

    def end_launch(self, result: str) -> None:
        self.aws.client("autoscaling").complete_lifecycle_action(
            AutoScalingGroupName=WORKERS,
            LifecycleHookName="regrow-launch",
            InstanceId=self.worker,
            LifecycleActionResult=result,
        )
        eventually(lambda: self.members(WORKERS).get("Pending:Wait") != self.worker)

    def join(self) -> None:
        self.end_launch("CONTINUE")
        eventually(lambda: "InService" in self.members(WORKERS))
        self.ready.add(self.worker)

    def store_snapshot(self) -> None:
        self.snapshot_at = "2030-01-01T00:00:00+00:00"

    def console(self, text: str) -> None:
        self.aws.machines.consoles[self.worker] = text.encode()

    def waiter(self, *steps: Callable[[], object]) -> Waiter:
        left = list(steps)

        def sleep(_: float) -> None:
            self.now_s += 60
            if left:
                left.pop(0)()

        account = Account("us-east-1")
        return Waiter(account, "prod", self.said.append, clock=lambda: self.now_s, sleep=sleep)

    def wait(self, *steps: Callable[[], object], minutes: int = 3) -> None:
        self.waiter(*steps).wait(timedelta(minutes=minutes))


@pytest.fixture
def cluster(aws: Aws, functions: Server, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setenv("AWS_ENDPOINT_URL", aws.cloud.endpoint)
    monkeypatch.setenv("AWS_ENDPOINT_URL_SSM", aws.cloud.endpoint)
    return Cluster(aws, functions)


def test_each_step_is_shown_and_no_schedule_is_awaited(cluster, functions):
    cluster.console(
        "[  1.00] regrow: waiting for a bundle in /regrow/prod/join/i-0abc\r\n"
        "[  1.10] regrow: waiting: it is not there yet, or not for this machine: AccessDenied\r\n"
    )
    cluster.wait(cluster.publish, cluster.join, cluster.store_snapshot, minutes=2)
    assert cluster.said == [
        "0 of 2 Nodes are Ready, 0 of 1 etcd voters answer, no snapshot is stored",
        f"{cluster.worker}: waiting for its join token",
        "1 of 2 Nodes are Ready, 1 of 1 etcd voters answer, no snapshot is stored",
        "2 of 2 Nodes are Ready, 1 of 1 etcd voters answer, no snapshot is stored",
        "2 of 2 Nodes are Ready, 1 of 1 etcd voters answer, a snapshot is stored",
    ]
    assert invoked(functions).count("regrow-prod-sweep") == 1
    (message,) = cluster.aws.client("sqs").receive_message(QueueUrl=cluster.queue)["Messages"]
    assert json.loads(message["Body"])["machine"] == "control-plane"


def test_a_learner_an_unread_snapshot_and_a_failed_call_are_not_the_end(cluster):
    cluster.publish()
    cluster.join()
    cluster.store_snapshot()
    cluster.member["is_learner"] = True

    def promote() -> None:
        cluster.member["is_learner"] = False
        cluster.snapshot_at = {"reason": "DynamoDB does not answer"}

    def fail() -> None:
        cluster.store_snapshot()
        cluster.error = failure("RetryableError", "EC2 does not answer")

    cluster.wait(promote, fail, lambda: setattr(cluster, "error", None), minutes=5)
    assert cluster.now_s == 180
    assert "EC2 does not answer" in cluster.said[-2]


def test_a_refused_login_ends_the_wait_at_once(cluster):
    cluster.publish()
    denied = {"x-amzn-ErrorType": "AccessDeniedException"}
    cluster.error = Answer(403, headers=denied)
    with pytest.raises(UserMustActError):
        cluster.wait()
    assert cluster.now_s == 0


def test_a_failed_boot_shows_its_log_without_secrets_or_control_characters(cluster):
    secrets = ["abcdef.0123456789abcdef", "ab" * 32, "MIIEvQIBADANBg"]
    log = (
        f"\x1b[2Jkubeadm join --token {secrets[0]} --certificate-key {secrets[1]}\r\n"
        f"{secrets[1]}\r\n-----BEGIN RSA PRIVATE KEY-----\r\n{secrets[2]}\r\n"
        f"-----END RSA PRIVATE KEY-----\r\n{FAILED}"
    )
    with pytest.raises(click.ClickException) as raised:
        cluster.wait(lambda: cluster.console(log))
    text = raised.value.message
    assert text.startswith(f"{cluster.worker} has failed to boot.")
    assert "regrow: failed: kubeadm join exited with status 1\n" in text
    assert "\\x1b[2Jkubeadm join --token [removed]" in text
    assert not [secret for secret in secrets if secret in text]
    assert cluster.now_s == 60


@pytest.mark.parametrize(
    ("end", "shown"),
    [
        ("-----BEGIN PRIVATE KEY-----\n[ 9.1] eth0: link up\nc2hvcnQ=", "[removed]"),
        ("it has no token:", "it has no token:"),
    ],
)
def test_a_log_that_ends_inside_a_private_key_shows_nothing_of_it(cluster, end, shown):
    with pytest.raises(click.ClickException) as raised:
        cluster.wait(lambda: cluster.console(f"{FAILED}\n{end}"))
    assert f"  {shown}\nOnce the cause is gone" in raised.value.message


def test_the_journal_comes_before_the_console(cluster):
    agent = registered(cluster.aws)
    step = {"action": "aws:runShellScript", "name": STEP, "inputs": {"runCommand": ["journalctl"]}}
    document(cluster.aws, "regrow-prod-boot-log", {"schemaVersion": "2.2", "mainSteps": [step]})
    cluster.aws.machines.consoles[agent.instance_id] = b"the console"
    boots = cluster.waiter().boots
    for journal, shown in (("the journal", "(Run Command):\n  the journal"), ("", "the console")):
        with ThreadPoolExecutor() as pool:
            error = pool.submit(boots.failure, "It failed.", agent.instance_id)
            message = agent.message()
            agent.acknowledge(message)
            agent.reply(message["MessageId"], output=journal)
        assert shown in error.result().message


def test_a_first_boot_fails_while_cloudformation_still_waits(cluster):
    boots = cluster.waiter().boots
    boots.watch()
    cluster.aws.machines.consoles[cluster.first] = FAILED.encode()
    with pytest.raises(click.ClickException, match=f"{cluster.first} has failed to boot"):
        boots.watch()


def test_a_machine_that_is_given_up_ends_the_wait_with_its_log(cluster):
    cluster.console("Kernel panic")
    with pytest.raises(click.ClickException, match=r"(?s)before it joined.*Kernel panic"):
        cluster.wait(lambda: cluster.end_launch("ABANDON"))


def test_a_launch_that_is_refused_for_good_ends_the_wait_but_an_earlier_one_does_not(cluster):
    autoscaling, group = cluster.aws.client("autoscaling"), {"AutoScalingGroupName": WORKERS}

    def failures() -> int:
        found = autoscaling.describe_scaling_activities(**group)["Activities"]
        return sum(one["StatusCode"] == "Failed" for one in found)

    def grow() -> None:
        autoscaling.update_auto_scaling_group(**group, MaxSize=2, DesiredCapacity=2)
        eventually(failures)

    with on_free_plan():
        with pytest.raises(click.ClickException, match=r"(?s)not eligible.*Free plan.*continues"):
            cluster.wait(grow)
        assert cluster.now_s == 60
        next_run = cluster.waiter()
        before = failures()
        eventually(lambda: failures() > before)
        autoscaling.suspend_processes(**group, ScalingProcesses=["Launch"])
        with pytest.raises(click.ClickException, match="No progress"):
            next_run.wait(timedelta(minutes=1))


def test_a_wait_without_progress_ends_with_the_reason_and_a_log(cluster):
    cluster.publish()
    cluster.console("cloud-init is still running")
    with pytest.raises(click.ClickException) as raised:
        cluster.wait()
    assert raised.value.message.startswith("No progress for 3 min")
    assert f"{cluster.worker}: it has no token yet" in raised.value.message
    assert "cloud-init is still running" in raised.value.message


@pytest.mark.parametrize(
    ("console", "failed"),
    [
        ("", False),
        (FAILED, True),
        (f"{FAILED}its second line\r\nlogin:", True),
        (f"{FAILED}[  1.00] regrow: i-0abc in us-east-1a", False),
        (f"[  1.00] regrow: done\r\n{FAILED}", False),
        ("[  1.00] regrow: i-0abc\r\nTraceback (most recent call last):", True),
    ],
)
def test_only_the_latest_boot_counts(console, failed):
    assert has_failed(console) is failed


def test_a_machine_of_an_older_launch_template_is_left_to_regrow():
    members = [
        {
            "InstanceId": name,
            "LifecycleState": "Pending:Wait",
            "LaunchTemplate": {"Version": version},
        }
        for name, version in (("i-old", "1"), ("i-new", "2"))
    ]
    group = {"LaunchTemplate": {"Version": "2"}, "Instances": members}
    assert list(booting([group], ready=())) == ["i-new"]


@pytest.mark.parametrize(
    ("lines", "step"),
    [
        (["restore 3: started"], ""),
        (["kubeadm init", "restore 3: started"], "kubeadm init"),
        (["watching over ip-10-0-0-1", "kubelet was restarted"], ""),
        (["waiting: restore 3 is frozen"], "waiting: restore 3 is frozen"),
    ],
)
def test_the_lines_of_a_restore_or_of_the_agent_are_not_steps_of_a_boot(lines, step):
    assert last_step("".join(f"[  1.00] regrow: {line}\r\n" for line in lines)) == step
