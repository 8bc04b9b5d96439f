"""A misconfigured deployment names all of its invalid settings before it does anything else."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.policy.circuit_breaker import Limits
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline, PodRule
from functions.domain.policy.policy import Policy, Rebalance
from functions.domain.policy.repair_policy import RepairAction, RepairPolicy, RepairStep
from functions.errors import ConfigurationError
from functions.settings import Settings
from tests.model.builders import REQUIRED_VARIABLES


def test_the_remediators_stack_is_all_that_settings_need() -> None:
    settings = Settings.from_env(REQUIRED_VARIABLES | {"PATH": "/bin"})
    assert settings.cluster == "drill"
    assert settings.pass_queue_url.endswith("-pass.fifo")
    assert (settings.max_in_flight, settings.detach_deadline) == (2, timedelta(minutes=6))
    assert settings.snapshot_bucket == "regrow-drill-123456789012-snapshots"
    assert settings.snapshot_every == timedelta(hours=1)


@pytest.mark.parametrize("name", REQUIRED_VARIABLES)
@pytest.mark.parametrize("value", [None, "", "  "])
def test_a_missing_setting_is_named(name: str, value: str | None) -> None:
    environment = {key: text for key, text in REQUIRED_VARIABLES.items() if key != name}
    if value is not None:
        environment[name] = value
    with pytest.raises(ConfigurationError) as error:
        Settings.from_env(environment)
    assert f"{name} is not set; it must be" in str(error.value)
    assert [
        other for other in REQUIRED_VARIABLES if other != name and other in str(error.value)
    ] == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("REGROW_PASS_QUEUE_URL", "regrow-drill-pass.fifo"),
        ("REGROW_INBOX_QUEUE_URL", "sqs://somewhere"),
        ("REGROW_TOPIC_ARN", "regrow-drill"),
        ("REGROW_MAX_IN_FLIGHT", "0"),
        ("REGROW_MAX_IN_FLIGHT", "101"),
        ("REGROW_MAX_IN_FLIGHT", "many"),
        ("REGROW_MAX_IN_FLIGHT", "-1"),
        ("REGROW_MAX_IN_FLIGHT", "2.0"),
        ("REGROW_MAX_IN_FLIGHT", "\N{SUPERSCRIPT TWO}"),
        ("REGROW_MAX_IN_FLIGHT", "9" * 5000),
        ("REGROW_DETACH_DEADLINE_S", "9"),
        ("REGROW_SNAPSHOT_EVERY_S", "1799"),
        ("REGROW_SNAPSHOT_EVERY_S", "86401"),
        ("REGROW_DETACH_DEADLINE_S", "six minutes"),
        ("REGROW_DRAIN_DEADLINE_S", "9"),
        ("REGROW_DRAIN_DEADLINE_S", "172801"),
        ("REGROW_DRAIN_OVERDUE", "Release"),
        ("REGROW_DRAIN_OVERDUE", "force"),
        ("REGROW_DRAIN_UNMANAGED", "delete"),
        ("REGROW_DRAIN_LOCAL_DATA", "release"),
        ("REGROW_DRAIN_EVICTION", "no"),
        ("REGROW_DRAIN_GRACE_S", "0"),
        ("REGROW_DRAIN_GRACE_S", "-1"),
        ("REGROW_DRAIN_GRACE_S", "30s"),
        ("REGROW_DRAIN_GRACE_S", "3600"),
        ("REGROW_DRAIN_STUCK_S", "0"),
        ("REGROW_DRAIN_STUCK_S", "7200"),
        ("REGROW_DRAIN_BY_PRIORITY", "true"),
        ("REGROW_REBALANCE", "leave"),
        ("REGROW_ALERT_LEVEL", "nothing"),
        ("REGROW_IMPAIRED_AFTER_S", "4"),
        ("REGROW_IMPAIRED_AFTER_S", "2 minutes"),
        ("REGROW_SILENT_AFTER_S", "86401"),
        ("REGROW_SILENT_AFTER_S", "-180"),
        ("REGROW_REPAIR_SILENT", "reboot restart"),
        ("REGROW_REPAIR_SILENT", "restart=4"),
        ("REGROW_REPAIR_SILENT", "none replace"),
        ("REGROW_REPAIR_IMPAIRED", "terminate"),
        ("REGROW_MAX_UNAVAILABLE_PERCENT", "0"),
        ("REGROW_MAX_UNAVAILABLE_PERCENT", "101"),
        ("REGROW_MAX_UNAVAILABLE_PERCENT", "20%"),
        ("REGROW_MAX_UNAVAILABLE_COUNT", "-1"),
        ("REGROW_REPLACED_AN_HOUR", "101"),
        ("REGROW_DRAIN_SELECTOR", "app"),
        ("REGROW_DRAIN_SELECTOR", "=web"),
        ("REGROW_DRAIN_SELECTOR", "app==web"),
        ("REGROW_DRAIN_SELECTOR", "app!=web"),
        ("REGROW_DRAIN_SELECTOR", "app in (web)"),
        ("REGROW_DRAIN_SELECTOR", "app=web,"),
        ("REGROW_DRAIN_SELECTOR", ",app=web"),
        ("REGROW_DRAIN_SELECTOR", "app=web,app=db"),
        ("REGROW_DRAIN_SELECTOR", "app=web,app=web"),
        ("REGROW_DRAIN_SELECTOR", "app=-web"),
        ("REGROW_DRAIN_SELECTOR", "-app=web"),
        ("REGROW_DRAIN_SELECTOR", f"app={'w' * 64}"),
        ("REGROW_DRAIN_SELECTOR", f"{'a' * 64}=web"),
        ("REGROW_DRAIN_SELECTOR", "/app=web"),
        ("REGROW_DRAIN_SELECTOR", "Example.com/app=web"),
        ("REGROW_DRAIN_SELECTOR", "example..com/app=web"),
        ("REGROW_DRAIN_SELECTOR", f"{'a' * 254}/app=web"),
        ("REGROW_DRAIN_SELECTOR", "a/b/app=web"),
    ],
)
def test_an_invalid_setting_is_named_with_its_value_and_what_it_must_be(
    name: str, value: str
) -> None:
    with pytest.raises(ConfigurationError) as error:
        Settings.from_env(REQUIRED_VARIABLES | {name: value})
    shown = repr(value) if len(value) <= 78 else f"'{value[:79]}..."
    assert f"{name} is {shown}; it must be" in str(error.value)


def test_all_invalid_settings_are_reported_at_once_with_the_remedy() -> None:
    wrong = {"REGROW_MAX_IN_FLIGHT": "0", "REGROW_DRAIN_OVERDUE": "?", "REGROW_DRAIN_SELECTOR": "?"}
    with pytest.raises(ConfigurationError) as error:
        Settings.from_env(wrong)
    assert [name for name in (*REQUIRED_VARIABLES, *wrong) if name not in str(error.value)] == []
    assert "make deploy" in str(error.value)


def test_numbers_may_be_set_within_their_limits() -> None:
    numbers = {
        "REGROW_MAX_IN_FLIGHT": "10",
        "REGROW_DETACH_DEADLINE_S": "60",
        "REGROW_SNAPSHOT_EVERY_S": "1800",
    }
    settings = Settings.from_env(REQUIRED_VARIABLES | numbers)
    assert (settings.max_in_flight, settings.detach_deadline) == (10, timedelta(minutes=1))
    assert settings.snapshot_every == timedelta(minutes=30)


def test_the_address_of_the_api_server_may_end_with_a_slash() -> None:
    settings = Settings.from_env(
        REQUIRED_VARIABLES | {"REGROW_API_SERVER": "https://api.test:6443/"}
    )
    assert settings.api_server == "https://api.test:6443"


def test_limits_that_a_deployment_has_changed_are_read_and_are_no_setting_to_choose() -> None:
    assert Settings.from_env(
        REQUIRED_VARIABLES | {"REGROW_LIMITS_CHANGED": "A,B"}
    ).custom_limits == {
        "A",
        "B",
    }
    assert Settings.from_env(REQUIRED_VARIABLES).custom_limits == frozenset()
    assert "REGROW_LIMITS_CHANGED" not in Settings.names_with_a_default()


def test_by_default_drains_do_what_kubectl_does_with_all_flags() -> None:
    assert Settings.from_env(REQUIRED_VARIABLES).policy == Policy()
    assert Settings.from_env(REQUIRED_VARIABLES).drain == DrainPolicy(
        deadline=timedelta(hours=1),
        on_deadline=OnDeadline.DELETE_IN_TIME,
        unmanaged=PodRule.EVICT,
        local_data=PodRule.EVICT,
        evict=True,
    )


def test_each_part_of_a_policy_can_be_set() -> None:
    settings = Settings.from_env(
        REQUIRED_VARIABLES
        | {
            "REGROW_JOIN_DEADLINE_S": "600",
            "REGROW_REBALANCE": "drain",
            "REGROW_DRAIN_DEADLINE_S": "900",
            "REGROW_DRAIN_OVERDUE": "delete",
            "REGROW_DRAIN_UNMANAGED": "keep",
            "REGROW_DRAIN_LOCAL_DATA": " keep ",
            "REGROW_DRAIN_EVICTION": "delete",
            "REGROW_DRAIN_GRACE_S": "30",
            "REGROW_DRAIN_SELECTOR": "app=web, example.com/tier=front,empty=",
            "REGROW_DRAIN_BY_PRIORITY": "yes",
            "REGROW_DRAIN_STUCK_S": "60",
        }
    )
    drain = DrainPolicy(
        deadline=timedelta(minutes=15),
        on_deadline=OnDeadline.DELETE,
        unmanaged=PodRule.KEEP,
        local_data=PodRule.KEEP,
        evict=False,
        grace_s=30,
        selector=(("app", "web"), ("example.com/tier", "front"), ("empty", "")),
        by_priority=True,
        stuck_pod_timeout=timedelta(minutes=1),
    )
    assert settings.policy == Policy(timedelta(minutes=10), drain=drain, rebalance=Rebalance.DRAIN)
    assert (settings.drain, settings.join_deadline) == (drain, timedelta(minutes=10))


@pytest.mark.parametrize("name", ["REGROW_DRAIN_GRACE_S", "REGROW_DRAIN_STUCK_S"])
def test_times_that_do_not_fit_into_a_drain_are_refused_with_the_numbers(name: str) -> None:
    with pytest.raises(
        ConfigurationError,
        match=f"{name} is '60'; it must be less than REGROW_DRAIN_DEADLINE_S, which is 60",
    ):
        Settings.from_env(REQUIRED_VARIABLES | {name: "60", "REGROW_DRAIN_DEADLINE_S": "60"})
    assert Settings.from_env(REQUIRED_VARIABLES | {name: "59", "REGROW_DRAIN_DEADLINE_S": "60"})


def test_the_repair_of_unhealthy_machines_and_its_limits_can_be_set() -> None:
    settings = Settings.from_env(
        REQUIRED_VARIABLES
        | {
            "REGROW_IMPAIRED_AFTER_S": "60",
            "REGROW_SILENT_AFTER_S": "90",
            "REGROW_FAST_REPLACE": "yes",
            "REGROW_REPAIR_IMPAIRED": "reboot=120 replace",
            "REGROW_REPAIR_SILENT": " none ",
            "REGROW_MAX_UNAVAILABLE_PERCENT": "29",
            "REGROW_MAX_UNAVAILABLE_COUNT": "0",
            "REGROW_REPLACED_AN_HOUR": "0",
        }
    )
    assert settings.policy.repair == RepairPolicy(
        impaired_after=timedelta(minutes=1),
        silent_after=timedelta(seconds=90),
        impaired=(
            RepairStep(RepairAction.REBOOT, timedelta(minutes=2)),
            RepairStep(RepairAction.REPLACE, timedelta(minutes=5)),
        ),
        silent=(),
        fast_replace=True,
        is_impaired_after_set=True,
    )
    assert settings.policy.limits == Limits(group_percent=29, group_floor=0, replaced_an_hour=0)


@pytest.mark.parametrize("text", ["", "  "])
def test_an_empty_repair_sequence_setting_means_the_default(text: str) -> None:
    settings = Settings.from_env(
        REQUIRED_VARIABLES | {"REGROW_REPAIR_SILENT": text, "REGROW_REPAIR_IMPAIRED": text}
    )
    assert settings.policy.repair == RepairPolicy()


def test_the_default_times_are_at_most_three_minutes() -> None:
    usual = RepairPolicy()
    assert usual.impaired_after <= timedelta(seconds=180)
    assert usual.silent_after <= timedelta(seconds=180)
