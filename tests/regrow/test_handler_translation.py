"""A translated setting evicts neither more nor sooner than the Node Termination Handler did."""

from __future__ import annotations

import pytest

from regrow.deploy.settings import read_settings
from regrow.existing.termination_handler import Handler, flags_of, translate

QUEUE = {"ENABLE_SQS_TERMINATION_DRAINING": "true", "QUEUE_URL": "https://sqs.test/1234/nth"}
REBALANCE = {"source": ["aws.ec2"], "detail-type": ["EC2 Instance Rebalance Recommendation"]}
DEADLINE, GRACE = "REGROW_DRAIN_DEADLINE_S", "REGROW_DRAIN_GRACE_S"


def settings_of(*handlers, **options):
    """Return the settings, if the functions accept them."""
    settings = translate(handlers, **options).settings
    return read_settings(f"{name}={value}" for name, (value, _) in settings.items())


def test_the_end_of_the_heartbeats_does_not_shorten_a_drain():
    values = QUEUE | {"HEARTBEAT_INTERVAL": "30", "HEARTBEAT_UNTIL": "60"}
    assert settings_of(Handler("nth", values)) == {}


@pytest.mark.parametrize(
    ("values", "hook_timeout_s", "settings"),
    [
        ({}, 300, {}),
        ({}, 7200, {DEADLINE: "7200"}),
        ({"HEARTBEAT_INTERVAL": "60", "HEARTBEAT_UNTIL": "3600"}, 900, {DEADLINE: "4500"}),
    ],
)
def test_a_budget_holds_a_pod_as_long_as_the_handlers_hook_did(values, hook_timeout_s, settings):
    assert settings_of(Handler("nth", QUEUE | values), hook_timeout_s=hook_timeout_s) == settings


@pytest.mark.parametrize(
    ("grace_s", "settings"),
    [
        ("3600", {GRACE: "3600", DEADLINE: "3660"}),
        ("86400", {GRACE: "29880", DEADLINE: "29940"}),
    ],
)
def test_a_long_grace_period_fits_into_the_drain(grace_s, settings):
    assert settings_of(Handler("nth", {"POD_TERMINATION_GRACE_PERIOD": grace_s})) == settings


@pytest.mark.parametrize("switch", ["CORDON_ONLY", "DRY_RUN"])
def test_a_handler_that_evicts_nothing_lets_regrow_evict_no_more(switch):
    values = QUEUE | {"GRACE_PERIOD": "1"}
    assert settings_of(Handler("nth", values | {switch: "true"}, events=(REBALANCE,))) == {}
    assert len(settings_of(Handler("nth", values, events=(REBALANCE,)))) == 2


def test_one_handlers_haste_does_not_reach_the_groups_of_another():
    spot = Handler("spot", {"GRACE_PERIOD": "5", "ENABLE_REBALANCE_DRAINING": "true"})
    assert settings_of(spot, Handler("others", {})) == {}
    assert len(translate([spot, Handler("others", {})]).others) == 2
    assert settings_of(spot, Handler("others", {"GRACE_PERIOD": "600"})) == {GRACE: "600"}
    assert settings_of(spot, spot) == {GRACE: "5", "REGROW_REBALANCE": "drain"}


def test_a_rule_for_state_changes_brings_no_rebalance_recommendations():
    of_states = {"source": ["aws.ec2"], "detail": {"state": ["terminated"]}}
    assert settings_of(Handler("nth", QUEUE, events=(of_states,))) == {}
    assert settings_of(Handler("nth", QUEUE, events=({"source": ["aws.ec2"]},))) != {}


def test_a_flag_and_its_url_in_one_word_show_no_secret():
    values = flags_of(["--webhook-url https://pager.example/SECRET"])
    assert "SECRET" not in repr(translate([Handler("nth", values)]))
