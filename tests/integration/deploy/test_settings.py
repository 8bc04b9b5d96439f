"""`regrow settings` changes one value of a real installation, and nothing else."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import boto3
import pytest

from functions.catalogue import GROUP_TAGS, SETTINGS
from functions.domain.alerts.urgency import MINIMAL_ALARMS
from regrow.basics.errors import DeploymentError
from regrow.deploy.configuring import alarm_changes
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import alarm_name
from regrow.deploy.previous import read_previous
from regrow.installation import Account, find_installation
from regrow.settings.remedy import how_to_correct
from tests.integration.deploy.computer import computer, copy_of_regrow
from tests.integration.deploy.history import commit_at
from tests.integration.deploy.recorded import recorded
from tests.integration.deploy.user import INSTALL, User


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("settings")
    copy = copy_of_regrow(folder / "regrow")
    commit_at(copy, "2030-06-01")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        own.run(f"{INSTALL} --yes")
        yield User(world, own, folder)


def shown(user: User, words: str = "") -> dict[str, Any]:
    rows = json.loads(user.computer.run(f"settings {words} -o json").stdout)
    return {row["name"]: row for row in rows}


def variables(user: User) -> list[dict[str, str]]:
    return [one["Environment"]["Variables"] for one in user.world.functions().values()]


def change_variables(user: User, **changes: str) -> None:
    """An empty value removes the variable."""
    for function in user.world.functions().values():
        changed = function["Environment"]["Variables"] | changes
        boto3.client("lambda").update_function_configuration(
            FunctionName=function["FunctionName"],
            Environment={"Variables": {name: text for name, text in changed.items() if text}},
        )


def thresholds() -> dict[str, float]:
    alarms = boto3.client("cloudwatch").describe_alarms()["MetricAlarms"]
    names = {alarm_name(limit, "released"): limit.name for limit in read_limits()}
    return {names[alarm["AlarmName"]]: alarm["Threshold"] for alarm in alarms}


def test_it_lists_every_setting_limit_and_tag_and_changes_nothing(user: User) -> None:
    user.world.changed()
    rows = shown(user)
    limits = [limit.name for limit in read_limits()]
    assert list(rows) == [one.name for one in SETTINGS] + limits + [one.name for one in GROUP_TAGS]
    assert all(row["meaning"] for row in rows.values())
    assert (rows["REGROW_MODE"]["value"], rows["REGROW_MODE"]["default"]) == ("observe", "heal")
    lines = [line.split() for line in user.computer.run("settings").stdout.splitlines()]
    assert ["regrow:joins", "web", "by-itself", "-"] in [words[:4] for words in lines]
    assert user.world.changed() == set()


def test_it_shows_first_what_differs_and_leaves_out_what_cannot_apply(user: User) -> None:
    changed, usual = user.computer.run("settings").stdout.split("At the default")
    assert "REGROW_MODE" in changed
    assert "REGROW_DRAIN_DEADLINE_S" in usual
    assert "NodesNotReady" in usual
    for name in ("REGROW_RESTORE", "REGROW_SNAPSHOT_EVERY_S", "EtcdSizePercent"):
        assert name not in changed + usual
    assert "no effect" in user.computer.run("settings REGROW_RESTORE").stdout
    assert "no effect" not in user.computer.run("settings REGROW_REBALANCE").stdout


def test_a_setting_changes_alone_and_without_new_code(user: User) -> None:
    before, code = variables(user), user.code()
    plan = user.runs_as_planned("settings set REGROW_ALERT_LEVEL all")
    assert "REGROW_ALERT_LEVEL: not set -> all" in plan
    answer = user.computer.run("settings set REGROW_SILENT_AFTER_S=60 --yes -o json").stdout
    assert json.loads(answer)["changes"][0]["details"] == ["REGROW_SILENT_AFTER_S: not set -> 60"]
    assert shown(user)["regrow:silent-after"]["default"] == "60"
    user.runs_as_planned("settings unset REGROW_SILENT_AFTER_S")
    assert variables(user) == [one | {"REGROW_ALERT_LEVEL": "all"} for one in before]
    user.computer.run("settings unset REGROW_TELL --yes")
    assert (variables(user), user.code()) == (before, code)


def test_the_plan_shows_how_a_window_was_read(user: User) -> None:
    line = "settings set regrow:renew-window 'weekends 10pm-4am utc' --group web --dry-run"
    assert "Sat Sun 22:00-04:00 UTC" in " ".join(user.computer.run(line).stdout.split())


def test_a_setting_with_an_older_name_is_shown_and_gets_its_current_name(user: User) -> None:
    change_variables(user, REGROW_UNWELL_FLOOR="2")
    row = shown(user, "REGROW_UNWELL_FLOOR")["REGROW_MAX_UNAVAILABLE_COUNT"]
    assert (row["value"], row["is_set"]) == ("2", True)
    assert "REGROW_MAX_UNAVAILABLE_COUNT: not set -> 2" in user.computer.plan(INSTALL)["plan"]
    user.computer.run("settings set REGROW_UNWELL_FLOOR 3 --yes")
    for one in variables(user):
        assert (one["REGROW_MAX_UNAVAILABLE_COUNT"], "REGROW_UNWELL_FLOOR" in one) == ("3", False)


def test_a_created_cluster_may_restore_by_itself_only_with_what_it_has(user: User) -> None:
    user.computer.run("deploy other --yes")
    try:
        setting = "settings set --cluster other REGROW_RESTORE"
        assert "change it too" in user.computer.plan(f"{setting} survivor")["plan"]
        refused = user.computer.run(f"{setting} snapshot --yes", 1)
        assert "needs the saved CAs" in refused.stderr
    finally:
        user.computer.run("deploy other --remove --yes")


def test_a_limit_changes_alone(user: User) -> None:
    before = thresholds()
    user.computer.run("settings set PodsPending none --yes")
    plan = user.runs_as_planned("settings set DiskUsedPercent above 90 for 10 min")
    assert "above 85 for 5 min -> above 90 for 10 min" in plan
    assert (
        "-> above 92.5 for 10 min"
        in user.computer.plan("settings set DiskUsedPercent 92.5")["plan"]
    )
    del before["PodsPending"]
    assert thresholds() == before | {"DiskUsedPercent": 90}
    user.computer.run("settings unset DiskUsedPercent --yes")
    assert thresholds() == before
    assert shown(user, "PodsPending")["PodsPending"]["value"] == "none"


def test_minimal_monitoring_survives_an_update_and_gives_changed_limits_back(user: User) -> None:
    user.computer.run("settings set DiskUsedPercent 90 --yes")
    user.computer.run("settings set ClockOffsetMs none --yes")
    full, before = thresholds(), variables(user)
    user.runs_as_planned("settings set REGROW_MONITORING minimal")
    assert thresholds().keys() == set(MINIMAL_ALARMS)
    assert not boto3.client("cloudwatch").list_dashboards()["DashboardEntries"]
    # Without its alarm, a full disk needs the sweep's alert again.
    assert {one["REGROW_LIMITS_CHANGED"] for one in variables(user)} == {"ClockOffsetMs"}
    assert shown(user, "DiskUsedPercent")["DiskUsedPercent"]["value"] == "none"
    assert "has no alarm while" in user.computer.plan("settings set DiskUsedPercent 91")["plan"]
    assert user.computer.plan(INSTALL)["changes"] == []
    user.runs_as_planned("settings unset REGROW_MONITORING")
    assert (thresholds(), variables(user)) == (full, before)
    for name in ("DiskUsedPercent", "ClockOffsetMs"):
        user.computer.run(f"settings unset {name} --yes")


@pytest.mark.usefixtures("user")
def test_minimal_monitoring_needs_one_alarm_at_least() -> None:
    previous = read_previous("released", boto3.Session())
    minimal = {"REGROW_MONITORING": "minimal"}
    others = [limit for limit in read_limits() if limit.name not in MINIMAL_ALARMS]
    with pytest.raises(DeploymentError, match="would leave no alarm"):
        list(alarm_changes(previous, others, minimal, {}))
    others += (limit for limit in read_limits() if limit.name == "Sweeps")
    assert len(list(alarm_changes(previous, others, minimal, {}))) == 1


def test_a_tag_changes_alone_and_is_unset_under_both_names(user: User) -> None:
    before = user.world.group_tags()
    user.world.tag_group("regrow:ladder-silent", "none")
    plan = user.runs_as_planned("settings set regrow:repair-silent reboot=60 replace --group web")
    assert plan.index("repair-silent: not set -> reboot=60") < plan.index("none -> not set")
    assert user.world.group_tags() == before | {"regrow:repair-silent": "reboot=60 replace"}
    user.world.tag_group("regrow:ladder-silent", "none")
    overridden = user.computer.plan("settings set REGROW_REPAIR_SILENT none")["plan"]
    assert "web keeps its own value" in overridden
    user.world.tag_group("regrow:repair-silent", "restart")
    assert shown(user, "--group web")["regrow:repair-silent"]["value"] == "restart"
    user.runs_as_planned("settings unset regrow:repair-silent --group web")
    user.computer.run("settings set regrow:condition:Hot after=0 replace --group web --yes")
    assert user.world.group_tags() == before | {"regrow:condition:Hot": "after=0 replace"}
    assert shown(user)["regrow:condition:Hot"]["group"] == "web"


def test_the_commands_for_local_volumes_and_pdbs_work_and_a_later_install_keeps_both(
    user: User,
) -> None:
    assert "REGROW_RENEW_DRAIN_FIRST" not in variables(user)[0]
    user.runs_as_planned("settings set regrow:local-volumes disposable --group web")
    user.runs_as_planned("settings set REGROW_RENEW_DRAIN_FIRST yes")
    assert user.world.group_tags()["regrow:local-volumes"] == "disposable"
    assert {one["REGROW_RENEW_DRAIN_FIRST"] for one in variables(user)} == {"yes"}
    for line in (INSTALL, "heal web"):
        plan = user.computer.plan(line)["plan"]
        assert ("local-volumes" in plan, "DRAIN_FIRST" in plan) == (False, False)


@pytest.mark.parametrize(
    ("words", "exit_code", "reason"),
    [
        ("set REGROW_ALERT_LEVL all", 2, "Did you mean REGROW_ALERT_LEVEL?"),
        ("unset REGROW_TEL", 2, "Did you mean REGROW_ALERT_LEVEL?"),
        ("diskusedpercent", 2, "Did you mean DiskUsedPercent?"),
        ("set colour red", 2, "`regrow settings` lists them"),
        ("set REGROW_ALERT_LEVEL", 2, "Give a value"),
        ("REGROW_ALERT_LEVEL all", 2, "set NAME VALUE"),
        ("set REGROW_ALERT_LEVEL some", 1, "it must be trouble"),
        ("set REGROW_DRAIN_GRACE_S 3600", 1, "less than REGROW_DRAIN_DEADLINE_S"),
        ("set REGROW_MODE heal", 1, "`regrow heal`"),
        ("unset REGROW_API_SERVER", 1, "`regrow install`"),
        ("set REGROW_RESTORE survivor", 1, "`regrow create`"),
        ("set REGROW_FAST_REPLACE yes --group web", 2, "use the tag regrow:fast-replace"),
        ("set DiskUsedPercent below 90", 1, "'above 85 for 5 min'"),
        ("set DiskUsedPercent 90 for 7 min", 1, "in steps of 5"),
        ("set regrow:fast-replace yes", 2, "--group"),
        ("set regrow:fast-replace yes --group wbe", 2, "It has: web."),
        ("set regrow:fast-replace true --group web", 1, "yes or no"),
        ("set regrow:move-pods never --group web", 1, "yes or no"),
        ("set regrow:local-volumes yes --group web", 1, "it must be disposable or keep"),
        ("set regrow:condition:Hot soon --group web", 1, "invalid value"),
        ("set regrow:condition:TYPE replace --group web", 1, "into the name"),
        ("set regrow:condition:NoPodSandBox replace --group web", 1, "mean NoPodSandbox"),
        ("set regrow:pause-until noon --group web", 1, "does not begin with a time"),
        ("set regrow:renew-window Sat 2-6 --group web", 1, "must end with a time zone"),
        ("set regrow:max-age 30 --group web", 1, "with the unit"),
        ("unset regrow:joins --group web", 1, "`regrow secure-joins`"),
    ],
)
def test_a_dry_run_refuses_what_the_real_run_refuses(
    user: User, words: str, exit_code: int, reason: str
) -> None:
    user.world.changed()
    for option in ("--dry-run", "--yes"):
        assert reason in user.computer.run(f"settings {words} {option}", exit_code).stderr
    assert user.world.changed() == set()


def test_a_pager_is_connected_replaced_and_removed_and_no_output_has_its_url(user):
    topic = variables(user)[0]["REGROW_TOPIC_ARN"]
    first, second = (f"https://pager.example.org/SECRET-{number}" for number in (1, 2))

    def subscribed(arn):
        found = boto3.client("sns").list_subscriptions_by_topic(TopicArn=arn)["Subscriptions"]
        return [one["Endpoint"] for one in found]

    assert "No pager" in user.computer.run("test-page --seconds 0", 1).stderr
    said = user.runs_as_planned(f"{INSTALL} --pager {first}")
    assert user.computer.plan(INSTALL)["changes"] == []
    refused = user.computer.run(f"{INSTALL} --pager http://SECRET --yes", None)
    assert "https://" in refused.stderr
    replaced = user.computer.run(f"{INSTALL} --pager {second} --yes")
    assert "SECRET" not in said + refused.stderr + replaced.stdout + replaced.stderr
    assert (subscribed(f"{topic}-pager"), subscribed(topic)) == ([second], [])
    user.computer.run(f"{INSTALL} --pager none --webhook https://example.org/hook --yes")
    assert (subscribed(f"{topic}-pager"), subscribed(topic)) == ([], ["https://example.org/hook"])


def test_status_names_the_commands_that_correct_two_invalid_settings(user: User) -> None:
    change_variables(user, REGROW_DRAIN_OVERDUE="delete_in_time", REGROW_REBALANCE="never")
    installation = find_installation(Account(), None)
    remedy = how_to_correct(["REGROW_DRAIN_OVERDUE", "REGROW_REBALANCE"], installation)
    for command in re.findall("regrow (settings unset .*)", remedy):
        user.computer.run(f"{command} --yes")
    assert not any(
        {"REGROW_DRAIN_OVERDUE", "REGROW_REBALANCE"} & one.keys() for one in variables(user)
    )
