"""One file takes an installation through its life. The tests run in the order of this file."""

from __future__ import annotations

import json
import tomllib

import boto3
import pytest

from tests.integration.deploy.recorded import Recorded
from tests.integration.deploy.with_file import (
    FILE,
    OUTSIDE,
    SECRETS,
    TOP,
    add_hook,
    hooks_of,
    tags_of,
)
from tests.integration.deploy.with_file import user as user

FULL = f"""{TOP}remove_hooks = ["nth-drain"]
back_up_authorities = false
{OUTSIDE}
[tell]
email = "ops@example.org"
slack = "$SLACK_URL"
[workers."*"]
stage = "heal"
max_age = "30d"
[workers.web]
stage = "repair"
hold_launches = true
survive_zones = true
silent_after = 600
repair_impaired = ""
conditions = {{ "KernelDeadlock:Hung" = "after=0 replace" }}
[control_planes]
stage = "heal"
[settings]
REGROW_DRAIN_DEADLINE_S = 1800
[limits.machine]
DiskUsedPercent = {{ above = 93 }}
[account]
tags = {{ team = "platform" }}
"""


def test_the_file_of_a_cluster_has_the_handlers_groups_and_settings_and_no_secret(user) -> None:
    text = user.writes_file()
    content = tomllib.loads(text)
    assert content["workers"] == {"gpu": {"stage": "heal"}, "web": {"stage": "heal"}}
    assert content["settings"] == {"REGROW_DRAIN_GRACE_S": "60", "REGROW_ALERT_LEVEL": "outcome"}
    assert content["tell"] == {"slack": "$SLACK_URL"}
    assert ('# remove_hooks = ["nth-drain"]' in text, "TAINT_NODE" in text) == (True, True)
    assert "HIDDEN" not in text
    assert "exists" in user.computer.run("init --from-cluster", 1).stderr
    assert user.file.read_text() == text


@pytest.mark.parametrize(
    ("table", "cause"),
    [
        ("[workers.wbe]", "matches no group; did you mean web?"),
        ('[workers."the*"]', "matches no group"),
        ("[workers.masters]", "is a group of control planes"),
        ('workers.web.signs = "ready"', "did you mean Ready?"),
    ],
)
def test_a_table_that_fits_no_group_gets_its_line_before_any_change(user, table, cause) -> None:
    user.file.write_text(f"{TOP}{table}\n{OUTSIDE}")
    user.world.changed()
    refusal = user.computer.run(f"install {FILE} --yes", 1).stderr
    assert (f"{FILE}: line 3: " in refusal, cause in refusal) == (True, True)
    assert user.world.changed() == set()


def test_the_file_gives_the_terraform_module_its_variables(user) -> None:
    group = '[workers.gpu]\nstage = "repair"\nhold_launches = true\nsilent_after = 600\n'
    user.file.write_text(f'{TOP}remove_hooks = ["nth-drain"]\n{OUTSIDE}{group}')
    assert "line 3: with --write" in user.computer.run(f"install {FILE} --write out", 1).stderr
    user.file.write_text(f"{TOP}{OUTSIDE}{group}[settings]\nREGROW_DRAIN_GRACE_S = 5")
    user.computer.run(f"install {FILE} --write out")
    written = user.file.parent / "out" / "terraform-module" / "variables.json"
    variables = json.loads(written.read_text())
    gpu, web = variables["groups"]["gpu"], variables["groups"]["web"]
    assert (gpu["repair"], gpu["hold_launches"], web["heal"]) == (True, True, False)
    assert gpu["tags"] == {"regrow:silent-after": "600"}
    assert variables["settings"] == {"REGROW_DRAIN_GRACE_S": "5"}
    assert user.world.changed() == set()


def test_an_option_beside_a_file_names_its_field(user) -> None:
    refusal = user.computer.run(f"install {FILE} --alarm-email a@example.org", 2)
    assert "tell.email" in refusal.stderr


def test_one_plan_installs_protects_and_heals_in_a_safe_order(user) -> None:
    plan = user.applies(FULL.replace('[workers."*"]', '[workers.gpu]\n[workers."*"]'))
    steps = (
        "create  functions",
        "that the functions read the cluster",
        "regrow:mode: not set -> heal",
        "create  hook regrow-terminate of web",
        "reboot=420 replace",
        "delete  hook nth-drain of web",
    )
    assert sorted(steps, key=plan.index) == list(steps)
    assert "HIDDEN" not in plan
    assert [hooks_of(name) for name in ("web", "gpu", "theirs")] == [
        ["regrow-launch", "regrow-terminate"],
        ["regrow-terminate"],
        ["nth-drain"],
    ]
    assert tags_of("web").items() >= {("regrow:silent-after", "600"), ("regrow:max-age", "30d")}
    assert "regrow:repair-impaired" not in tags_of("web")
    assert "nothing to change" in user.computer.run(f"install {FILE}").stderr
    assert "can be applied" in user.computer.run(f"check {FILE}").stdout


def test_diff_finds_each_kind_of_drift_and_install_ends_it(user) -> None:
    user.world.tag_group("regrow:colour", "red")
    user.world.tag_group("regrow:silent-after", "5")
    add_hook("gpu")
    functions, name = boto3.client("lambda"), {"FunctionName": "regrow-released-sweep"}
    variables = functions.get_function_configuration(**name)["Environment"]["Variables"]
    functions.update_function_configuration(
        **name, Environment={"Variables": variables | {"A": "1"}}
    )
    drift = user.computer.run(f"diff {FILE}", 1).stdout
    parts = (
        "colour: red -> not set",
        "5 -> 600",
        "hook nth-drain of gpu",
        "A: (hidden) -> not set",
    )
    assert [part for part in parts if part not in drift] == []
    user.applies(FULL)


def test_a_pause_is_no_drift(user) -> None:
    user.world.tag_group("regrow:pause-until", "2020-01-01T00:00:00Z over")
    user.computer.run(f"diff {FILE}")


def test_a_file_from_an_installation_gives_the_same_installation_in_an_empty_account(user) -> None:
    user.computer.run("settings set regrow:move-pods no --group gpu --yes")
    user.computer.run("settings set CpuUsedPercent none --yes")
    user.computer.run(f"install --webhook {SECRETS['WEBHOOK_URL']} --yes")
    user.computer.run(f"diff {FILE}", 1)
    text, before = user.writes_file(), state_of(user.world)
    assert "HIDDEN" not in text
    user.computer.run(f"diff {FILE}")
    user.computer.run("uninstall --yes --now")
    assert user.world.functions() == {}
    user.applies(text)
    assert state_of(user.world) == before
    assert user.writes_file() == text


def state_of(world: Recorded) -> dict[str, object]:
    groups = ("web", "gpu", "masters")
    return {
        **{name: one["Environment"]["Variables"] for name, one in world.functions().items()},
        **{f"hooks of {group}": hooks_of(group) for group in groups},
        **{f"tags of {group}": tags_of(group) | {"regrow:pause-until": ""} for group in groups},
    }


def test_a_group_that_is_not_healed_keeps_the_handlers_hook(user) -> None:
    add_hook("gpu")
    text = FULL.replace('stage = "heal"', 'stage = "observe"', 1).replace(
        "hold_launches = true", ""
    )
    plan = user.applies(text.replace('stage = "heal"', 'stage = "protect"'))
    assert "gpu keeps the hook nth-drain" in plan
    assert [hooks_of(name) for name in ("web", "gpu", "masters")] == [
        ["regrow-terminate"],
        ["nth-drain"],
        [],
    ]


def test_the_shortest_file_goes_back_to_observing(user) -> None:
    assert "nobody will get alerts" in user.applies(TOP)
    assert (
        user.world.functions()["remediate"]["Environment"]["Variables"]["REGROW_MODE"] == "observe"
    )
    assert (hooks_of("web"), tags_of("masters")) == ([], {})
    assert not [path for path in user.world.site.api.objects if path.endswith("regrow:remediate")]
