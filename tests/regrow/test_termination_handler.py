"""The settings of the Node Termination Handler are translated, or named, and no secret is shown."""

from __future__ import annotations

import pytest

from regrow.deploy.settings import read_settings
from regrow.existing.termination_handler import Handler, flags_of, translate

QUEUE = {"ENABLE_SQS_TERMINATION_DRAINING": "true", "QUEUE_URL": "https://sqs.test/1234/nth"}
REBALANCE = {"source": ["aws.ec2"], "detail-type": ["EC2 Instance Rebalance Recommendation"]}
CHART = QUEUE | {
    "DRY_RUN": "false",
    "TAINT_NODE": "false",
    "DELETE_LOCAL_DATA": "true",
    "IGNORE_DAEMON_SETS": "true",
    "POD_TERMINATION_GRACE_PERIOD": "-1",
    "NODE_TERMINATION_GRACE_PERIOD": "120",
    "COMPLETE_LIFECYCLE_ACTION_DELAY_SECONDS": "-1",
    "HEARTBEAT_INTERVAL": "-1",
    "HEARTBEAT_UNTIL": "-1",
    "WORKERS": "10",
    "AWS_SECRET_ACCESS_KEY": "SECRET",
}


def settings_of(handler: Handler) -> dict[str, str]:
    settings = translate([handler]).settings
    return read_settings(f"{name}={value}" for name, (value, _) in settings.items())


def test_the_charts_defaults_leave_regrows_defaults() -> None:
    translation = translate([Handler("nth", CHART)])
    assert (translation.settings, translation.others) == ({}, [])


@pytest.mark.parametrize(
    ("values", "settings"),
    [
        ({"POD_TERMINATION_GRACE_PERIOD": "60"}, {"REGROW_DRAIN_GRACE_S": "60"}),
        ({"GRACE_PERIOD": "0"}, {"REGROW_DRAIN_GRACE_S": "1"}),
        ({"GRACE_PERIOD": "5", "POD_TERMINATION_GRACE_PERIOD": "-1"}, {}),
        ({"DELETE_LOCAL_DATA": "F"}, {"REGROW_DRAIN_LOCAL_DATA": "keep"}),
        ({"ENABLE_REBALANCE_DRAINING": "1"}, {"REGROW_REBALANCE": "drain"}),
        (QUEUE | {"ENABLE_REBALANCE_DRAINING": "true"}, {}),
        ({"NODE_TERMINATION_GRACE_PERIOD": "300"}, {}),
        ({"NODE_TERMINATION_GRACE_PERIOD": "7200"}, {"REGROW_DRAIN_DEADLINE_S": "7200"}),
        (
            {"HEARTBEAT_INTERVAL": "60", "HEARTBEAT_UNTIL": "9000"},
            {"REGROW_DRAIN_DEADLINE_S": "9000"},
        ),
        ({"HEARTBEAT_INTERVAL": "60"}, {"REGROW_DRAIN_DEADLINE_S": "29940"}),
    ],
)
def test_a_chosen_setting_gets_its_equivalent(values, settings) -> None:
    assert settings_of(Handler("nth", values)) == settings


def test_in_queue_mode_the_rules_decide_about_rebalance_recommendations() -> None:
    assert settings_of(Handler("nth", QUEUE, events=(REBALANCE,))) == {"REGROW_REBALANCE": "drain"}
    assert settings_of(Handler("nth", QUEUE, events=({"source": ["aws.health"]},))) == {}
    assert "REGROW_REBALANCE" in translate([Handler("nth", QUEUE, events=None)]).others[0]


def test_settings_without_an_equivalent_are_named_without_their_values() -> None:
    values = CHART | {"TAINT_NODE": "True", "WEBHOOK_HEADERS": "SECRET", "NEW_ONE": "SECRET"}
    values |= {"WEBHOOK_URL": "https://hooks.slack.com/services/SECRET"}
    translation = translate([Handler("nth", values, unread=("DRY_RUN",))])
    names = [text.partition(":")[0] for text in translation.others]
    assert names == ["TAINT_NODE", "WEBHOOK_HEADERS", "NEW_ONE", "DRY_RUN"]
    assert translation.posts_to_slack
    assert "SECRET" not in repr(translation)


def test_two_handlers_that_disagree_are_reported() -> None:
    handlers = [Handler(name, {"GRACE_PERIOD": name}) for name in ("10", "20")]
    translation = translate(handlers)
    assert translation.settings["REGROW_DRAIN_GRACE_S"][0] == "20"
    assert "for the whole cluster" in translation.others[0]


def test_flags_are_read_in_each_form_that_go_accepts() -> None:
    words = ["/nth", "--dry-run", "-grace-period", "-1", "--managed-tag=a=b", "--taint-node"]
    assert flags_of(words) == {
        "DRY_RUN": "true",
        "GRACE_PERIOD": "-1",
        "MANAGED_TAG": "a=b",
        "TAINT_NODE": "true",
    }


def test_only_the_queue_mode_asks_for_its_tag() -> None:
    assert Handler("nth", {}).manages([])
    assert not Handler("nth", QUEUE).manages(["other"])
    assert Handler("nth", QUEUE).manages(["aws-node-termination-handler/managed"])
    assert Handler("nth", QUEUE | {"MANAGED_TAG": "other"}).manages(["other"])
    assert Handler("nth", QUEUE | {"CHECK_TAG_BEFORE_DRAINING": "false"}).manages([])


@pytest.mark.parametrize(
    ("name", "transition", "target", "is_its"),
    [
        ("drain", "TERMINATING", "", True),
        ("drain", "TERMINATING", "arn:aws:sqs:us-east-1:1234:nth", True),
        ("backup", "TERMINATING", "arn:aws:sqs:us-east-1:1234:backups", False),
        ("regrow-terminate", "TERMINATING", "", False),
        ("warm-up", "LAUNCHING", "", False),
        ("ready", "LAUNCHING", "arn:aws:sqs:us-east-1:1234:nth", True),
    ],
)
def test_a_hook_that_cannot_reach_the_handler_is_not_its(name, transition, target, is_its) -> None:
    hook = {
        "LifecycleHookName": name,
        "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
        "NotificationTargetARN": target,
    }
    assert Handler("nth", QUEUE).answers(hook) is is_its
