"""The instructions in an alert are correct, and its commands can be copied."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import AlertMessage
from functions.domain.objects.requests import ALL_CONTROL_PLANES
from tests.model.builders import NOW, ONE, WORKERS

COMMAND = "aws autoscaling resume-processes --auto-scaling-group-name drill-worker"
ENDS_WITH_COMMAND = f"you run: {COMMAND}"


@pytest.mark.parametrize(
    "message",
    [
        alert_texts.action_postponed(ONE, WORKERS, "dead", "", "", ENDS_WITH_COMMAND, None),
        alert_texts.action_postponed(ONE, WORKERS, "dead", "", ENDS_WITH_COMMAND, "", None),
        alert_texts.join_refused(ONE, ENDS_WITH_COMMAND),
        alert_texts.keeps_failing(
            ONE, WORKERS, "Fence", ENDS_WITH_COMMAND, in_words="taint the Node out of service"
        ),
        alert_texts.launch_failed(ONE, WORKERS, ENDS_WITH_COMMAND, "", abandoned=True),
        alert_texts.stuck(WORKERS, "are dead", [ONE], ENDS_WITH_COMMAND),
    ],
    ids=lambda message: message.alert,
)
def test_a_command_in_a_reason_ends_its_line(message: AlertMessage) -> None:
    assert any(line.endswith(f": {COMMAND}") for line in message.text.splitlines())


@pytest.mark.parametrize("program", ["aws", "kubeadm", "kubectl", "regrow"])
def test_no_full_stop_follows_a_command(program: str) -> None:
    command = f"run: {program} token delete abcdef"
    assert alert_texts.sentence(command) == f"{command}\n"


def test_a_reason_with_a_full_stop_gets_no_second_one() -> None:
    assert alert_texts.sentence("EC2 does not answer.") == "EC2 does not answer. "


def test_a_command_of_the_text_itself_ends_its_line() -> None:
    kept = alert_texts.launch_failed(ONE, WORKERS, "no token", "", abandoned=False)
    assert any(line.endswith(f"--instance-id {ONE}") for line in kept.text.splitlines())
    lost = alert_texts.etcd_quorum_lost("drill", "Only 1 of 3 voters answer.")
    assert lost.text.endswith("regrow runbook etcd")


def test_a_failed_launch_names_the_setting_for_its_deadline() -> None:
    message = alert_texts.launch_failed(ONE, WORKERS, "it has no Node", "", abandoned=True)
    assert "REGROW_JOIN_DEADLINE_S" in message.text


def test_a_step_that_keeps_failing_is_named_in_words() -> None:
    error = "Fence failed: Kubernetes taint Node: 403 Forbidden"
    message = alert_texts.keeps_failing(
        ONE, WORKERS, "Fence", error, in_words="taint the Node out of service"
    )
    assert message.key == "keeps-failing#Fence", "programs read it"
    assert message.subject == f"{ONE}: Regrow cannot taint the Node out of service"
    assert "Fence" not in message.text


def test_a_cleanup_alert_promises_to_delete_only_the_node_of_a_terminated_instance() -> None:
    text = alert_texts.cleanup_started(ONE, WORKERS, "EC2: stopped").text
    assert "deletes the Node of a terminated instance, and keeps that of a stopped one" in text


def test_a_stolen_certificate_is_searched_for_under_the_name_of_the_node() -> None:
    text = alert_texts.certificate_in_use(ONE, "ip-10-0-0-1.ec2.internal").text
    assert "system:node:ip-10-0-0-1.ec2.internal" in text
    assert "If you have enabled an audit log" in text


def test_a_drain_before_a_reboot_does_not_claim_that_the_instance_ends() -> None:
    text = alert_texts.drain_timed_out(
        ONE, "1 pod is not gone", in_lifecycle_hook=False, would_help=None
    ).text
    assert "AWS interrupts the instance" in text
    assert "terminates" not in text


def test_the_alert_about_a_failed_snapshot_says_why_the_snapshot_is_needed() -> None:
    text = alert_texts.snapshot_failed("no answer", "there is none younger than 1 h", "b").text
    assert "because there is none younger than 1 h" in text


def test_a_refused_load_balancer_names_the_tag_that_the_target_group_needs() -> None:
    message = alert_texts.load_balancer_failed(ONE, "register", "arn:web", "denied")
    assert "this target group or classic load balancer has the tag regrow:cluster" in message.text


def test_suspended_launches_can_be_resumed_with_the_last_line() -> None:
    message = alert_texts.launches_suspended(WORKERS, "3 failed", NOW, timedelta(hours=1))
    assert message.text.splitlines()[-1].endswith(f"--auto-scaling-group-name {WORKERS}")


def test_a_question_gets_no_full_stop() -> None:
    assert alert_texts.sentence("wrong region or account?") == "wrong region or account? "


def test_a_postponed_removal_of_an_etcd_member_does_not_call_the_control_plane_dead() -> None:
    message = alert_texts.action_postponed(ALL_CONTROL_PLANES, "", "dead", "a", "b", "c", None)
    assert message.subject == "etcd: action postponed"
    assert "dead" not in message.text
