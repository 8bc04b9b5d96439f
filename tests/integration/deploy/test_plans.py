"""Each command makes exactly the changes that its plan names, and a second run makes none.

The tests follow one installation through its life, so they run in the order of this file.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import boto3
import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import image_features
from regrow.aws.stack import tag_list
from regrow.aws.template_files import INFRA
from regrow.basics.version import RELEASE
from tests.integration.deploy.computer import computer, copy_of_regrow
from tests.integration.deploy.created import as_toml
from tests.integration.deploy.history import commit_at
from tests.integration.deploy.recorded import recorded
from tests.integration.deploy.user import DEPLOY, INSTALL, User
from tests.released.installing import SECURE_TEMPLATE

HEALERS_ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/regrow:remediate"


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("plans")
    copy = copy_of_regrow(folder / "regrow")
    commit_at(copy, "2030-06-01")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        yield User(world, own, folder)


def test_install_names_its_cost_and_that_nobody_gets_alerts(user: User) -> None:
    plan = user.runs_as_planned(INSTALL)
    assert f"REGROW_VERSION: not set -> {RELEASE}+20300601120000.g" in plan
    assert "15 USD a month" in plan
    assert "nobody will get alerts" in plan
    assert "Warning: alerts have no receiver" in user.computer.run(INSTALL, 0).stderr
    assert "delete" not in plan, "the functions can only read"


def test_install_names_an_empty_group_beside_those_of_the_cluster(user: User) -> None:
    autoscaling = boto3.client("autoscaling")
    (web,) = autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]
    assert "has no machine" not in user.computer.run(f"{INSTALL} --dry-run").stderr
    autoscaling.create_auto_scaling_group(
        AutoScalingGroupName="gpu",
        MinSize=0,
        MaxSize=1,
        VPCZoneIdentifier=web["VPCZoneIdentifier"],
        LaunchTemplate={"LaunchTemplateId": web["LaunchTemplate"]["LaunchTemplateId"]},
    )
    checks = user.computer.run(f"{INSTALL} --dry-run").stderr
    autoscaling.delete_auto_scaling_group(AutoScalingGroupName="gpu")
    assert "gpu has no machine, so Regrow leaves it out." in checks


def test_deploy_names_each_setting_that_it_resets_and_keeps_the_code(user: User) -> None:
    user.runs_as_planned(f"{DEPLOY} --setting REGROW_ALERT_LEVEL=all")
    plan = user.runs_as_planned(f"{DEPLOY} --setting REGROW_JOIN_DEADLINE_S=600")
    assert "REGROW_ALERT_LEVEL: all -> not set" in plan
    assert "REGROW_JOIN_DEADLINE_S: not set -> 600" in plan
    assert "code" not in plan


def test_a_dry_run_refuses_what_the_real_run_refuses(user: User) -> None:
    for line, exit_code, reason in (
        (f"{DEPLOY} --setting REGROW_TEL=all", 1, "is not a known setting"),
        (f"{DEPLOY} --setting REGROW_ALERT_LEVEL=some", 1, "it must be trouble"),
        (f"{DEPLOY} --alarm-email nobody", 1, "it must be an address"),
        (f"{DEPLOY} --remove", 1, "regrow uninstall"),
        ("heal wbe", 2, "has no group 'wbe'"),
    ):
        assert reason in user.computer.run(f"{line} --dry-run", exit_code).stderr


def test_changed_limits_and_receivers_stay_until_an_option_changes_them(user: User) -> None:
    limits = user.folder / "limits.json"
    limits.write_text(json.dumps({"machine": {"DiskUsedPercent": {"above": 93}}}))
    plan = user.runs_as_planned(f"{DEPLOY} --limits {limits} --webhook https://a.example/SECRET")
    assert "-> above 93 for" in plan
    assert "SECRET" not in plan
    assert user.computer.plan(DEPLOY)["changes"] == []
    (change,) = user.computer.plan(f"{INSTALL} --alarm-email ops@example.org")["changes"]
    assert change["details"] == ["AlarmEmail: nothing -> ops@example.org"]


def test_install_sends_alerts_to_slack_and_keeps_that(user: User) -> None:
    plan = user.runs_as_planned(f"{INSTALL} --slack https://hooks.slack.com/services/T0/B0/SECRET")
    assert ("Slack's incoming webhook" in plan, "SECRET" in plan) == (True, False)
    changes = user.computer.plan(f"{INSTALL} --alarm-email ops@example.org")["changes"]
    assert "Slack" not in str(changes)


def test_heal_names_the_rights_that_it_gives(user: User) -> None:
    plan = user.runs_as_planned("heal web --repair")
    assert "may get, list, patch, delete nodes" in plan
    parts = ("PolicyBinding regrow-mark-pods", "may patch pods/status", "REGROW_MODE: observe")
    assert sorted(parts, key=plan.index) == list(parts)
    assert "repair unhealthy machines: reboot, then replace" in plan


def test_holding_launches_leaves_the_users_repair_as_it_is(user: User) -> None:
    user.world.tag_group("regrow:repair-silent", "restart=60")
    before = user.world.group_tags()
    user.runs_as_planned("heal web --hold-launches")
    assert user.world.group_tags() == before | {"regrow:hold-launches": "yes"}


def test_surviving_zones_adds_its_rights_and_leaves_the_repair_as_it_is(user: User) -> None:
    before = user.world.group_tags()
    plan = user.runs_as_planned("heal web --zones")
    assert "stack regrow-released-zones" in plan
    assert user.world.group_tags() == before | {"regrow:survive-zones": "yes"}


def test_the_option_for_marks_overrides_the_setting_and_leaves_the_repair(user: User) -> None:
    before = user.world.group_tags()
    user.computer.run("settings set REGROW_MARK_PODS no --yes")
    assert "out of their Services" not in user.computer.plan("heal web")["plan"]
    assert "REGROW_MARK_PODS: no -> yes" in user.runs_as_planned("heal web --mark-pods")
    assert user.world.group_tags() == before
    back = user.computer.run("observe web --dry-run").stdout
    assert "delete  ClusterRole regrow:mark-pods" in back


def test_only_no_repair_disables_repair(user: User) -> None:
    assert user.computer.plan("heal web")["changes"] == []
    assert "repair-silent: restart=60 -> none" in user.runs_as_planned("heal web --no-repair")
    assert user.computer.plan("heal --all")["changes"] == []


def test_flapping_is_repaired_with_the_rest_unless_the_user_has_disabled_it(user: User) -> None:
    tag = "regrow:repair-flapping"
    assert "Add --repair." in user.computer.run("heal web --repair-flapping --yes", 2).stderr
    assert "fails briefly" in user.runs_as_planned("heal web --repair")
    user.world.tag_group(tag, "no")
    assert "fails briefly" not in user.computer.plan("heal web --repair")["plan"]
    assert "fails briefly" in user.runs_as_planned("heal web --repair-flapping")
    assert user.world.group_tags()[tag] == "yes"
    user.runs_as_planned("heal web --no-repair")


def test_install_restores_only_what_has_drifted(user: User) -> None:
    user.world.site.api.objects[HEALERS_ROLE]["rules"][0]["verbs"].append("create")
    boto3.client("lambda").update_function_configuration(
        FunctionName="regrow-released-sweep", Timeout=3
    )
    boto3.client("ssm").delete_parameter(Name="/regrow/released/kubeconfig/read")
    plan = user.runs_as_planned(INSTALL)
    assert "It goes on healing web" in plan
    assert "- may get, list, patch, delete, create nodes" in plan
    assert "update  functions sweep\n            timeout: 3 s -> 55 s" in plan
    assert "create  tokens of read\n" in plan


def test_install_names_a_lost_table_and_creates_it_again(user: User) -> None:
    dynamodb = boto3.client("dynamodb")
    dynamodb.delete_table(TableName="regrow-released")
    plan = user.computer.plan(INSTALL)
    assert "The new table has no pauses" in plan["plan"]
    (change,) = plan["changes"]
    assert (change["action"], change["subject"]) == ("create", "table regrow-released")
    user.computer.run(f"{INSTALL} --yes", 0)
    assert dynamodb.list_tables()["TableNames"] == ["regrow-released"]


def test_each_step_of_secure_joins_keeps_to_its_plan(user: User) -> None:
    user.runs_as_planned("secure-joins web", exit_code=3)
    user.world.site.change_template(SECURE_TEMPLATE)
    user.runs_as_planned("secure-joins web")
    user.runs_as_planned("secure-joins --finish")
    user.runs_as_planned("secure-joins web --undo")
    user.world.site.change_template({})


def test_observe_takes_the_rights_away(user: User) -> None:
    user.runs_as_planned("observe web")
    assert HEALERS_ROLE not in user.world.site.api.objects


def test_an_older_command_heals_without_building_and_downgrades_only_with_the_flag(
    user: User,
) -> None:
    copy = copy_of_regrow(user.folder / "older")
    (copy / "functions" / "older.py").touch()
    commit_at(copy, "2030-01-01")
    code = user.code()
    with computer(copy, **user.world.of_functions) as colleagues:
        colleague = User(user.world, colleagues, copy)
        assert f"The functions have the version {RELEASE}+20300601" in colleague.runs_as_planned(
            "heal web"
        )
        colleague.runs_as_planned("observe web")
        status = colleagues.run("status", exit_code=None).stderr
        assert f"This command has the version {RELEASE}+20300101" in status
        assert not (copy / "cache").exists()
        for line in (INSTALL, DEPLOY, f"{INSTALL} --write files"):
            assert "--allow-downgrade" in colleagues.run(f"{line} --yes", 1).stderr
        assert user.world.changed() == set()
        assert user.code() == code
        plan = colleague.runs_as_planned(f"{INSTALL} --allow-downgrade")
    assert "sha256 of the code: " in plan
    assert user.code().isdisjoint(code)


# Each change of the cluster's file builds on those before it. None stands for the second image.
CHANGED_FIELDS = {
    "restore": "survivor",
    "back_up_authorities": False,
    "snapshot_readers": ["arn:aws:iam::123456789012:role/copy-job"],
    "survive_zones": True,
    "image": None,
    "health_check_interval_s": 20,
    "pod_cidr": "10.244.0.0/16",
    "ecr": ["arn:aws:ecr:us-east-1:123456789012:repository/shop"],
    "tell.email": "ops@example.org",
    "tell.slack": "https://hooks.slack.com/services/T0/B0/secret",
    "tell.webhook": "https://example.org/regrow",
    "account.permissions_boundary": "arn:aws:iam::123456789012:policy/boundary",
    "account.tags": {"team": "web"},
    "network.zones": 3,
    "control_planes.count": 3,
    "control_planes.instance_type": "m5.large",
    "control_planes.disk_gib": 40,
    "control_planes.launch_hook_timeout_s": 2400,
    "control_planes.terminate_hook_timeout_s": 700,
    "control_planes.renew_window": "Sun 02:00-06:00 UTC",
    "control_planes.max_age": "180d",
    "control_planes.api_server": {"event-ttl": "2h"},
    "workers.worker.count": 1,
    "workers.worker.minimum": 1,
    "workers.worker.maximum": 5,
    "workers.worker.instance_types": ["m5.large", "m5a.large"],
    "workers.worker.disk_gib": 40,
    "workers.worker.launch_hook_timeout_s": 900,
    "workers.worker.terminate_hook_timeout_s": 700,
    "workers.worker.zones": ["a", "b"],
    "workers.worker.autoscaler": True,
    "workers.worker.renew_window": "Sat 02:00-06:00 UTC",
    "workers.worker.max_age": "30d",
    "workers.worker.renew_percent": 10,
    "workers.worker.local_volumes": "disposable",
    "workers.worker.conditions": {"NoPodSandbox": "reboot=600 replace"},
    "workers.worker.kubelet": {"maxPods": 60},
    "workers.worker.files": {"limits": "1"},
    "workers.worker.before_join": "tune.sh",
    "workers.batch.count": 0,
    "workers.batch.instance_types": ["m5.large"],
    "workers.batch.on_demand_percent": 0,
    "workers.batch.labels": {"pool": "batch"},
    "workers.batch.taints": ["pool=batch:NoSchedule"],
    "settings.REGROW_MODE": "observe",
    "limits.machine": {"DiskUsedPercent": {"above": 93}},
    "network.way_out": "endpoints",
    "kms_key": "none",
}
REFUSED_FIELDS = {
    "api_address": "10.60.0.20",
    "kubernetes": "1.37",
    "network.cidr": "10.61.0.0/16",
    "account.role_path": "/platform/",
    "pod_network": {"name": "other", "text": "{apiVersion: v1, kind: A, metadata: {name: a}}"},
    "pod_issuer_url": "https://oidc.example.org/mine",
    "pod_roles": [{"service_account": "shop/api", "policies": []}],
}
# `create` needs a real control plane for these, as in the drills `recipes` and `pod-roles`.
PLANNED_FIELDS = {
    "tell.pager": "https://example.org/pager",
    "name": "other",
    "add_ons": [{"text": "{apiVersion: v1, kind: A, metadata: {name: a}}"}],
    "pod_identity": "prepare",
}
IDLE_FIELDS = {"builder": {"system": "amazon-linux-2023"}}
"""A file with `image` has no use for these."""


@dataclass
class Owner:
    """The owner of a cluster of `regrow create`."""

    user: User
    fields: dict[str, object]
    second_image: str

    def run(self, command, exit_code, **fields):
        file = self.user.folder / "mine.toml"
        lines = (f"{name} = {as_toml(value)}" for name, value in (self.fields | fields).items())
        file.write_text("\n".join(lines))
        self.user.world.changed()
        result = self.user.computer.run(f"{command} {file}", exit_code)
        return result, self.user.world.changed()

    def applies(self, **fields):
        """Return the text of `diff`, if it is true before and after `create`."""
        self.fields |= fields
        before, changed = self.run("diff", 1)
        assert changed == set()
        _, changed = self.run("create", 0)
        stacks = set(re.findall(r"(?m)^(create|update) +(regrow-\S+)$", before.stdout))
        assert {f"{action} stack {name}" for action, name in stacks} <= changed != set()
        self.run("diff", 0)
        return before.stdout


@pytest.fixture(scope="module")
def owner(user):
    ec2, tags = boto3.client("ec2"), tag_list({VERSION_TAG: "v1.36.3", **image_features.TAGS})
    first, second = (ec2.register_image(Name=name)["ImageId"] for name in ("first", "second"))
    ec2.create_tags(Resources=[first, second], Tags=tags)
    everything = {"Effect": "Allow", "Action": "*", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [everything]})
    boto3.client("iam").create_policy(PolicyName="boundary", PolicyDocument=policy)
    (user.folder / "tune.sh").write_text("true\n")
    fields = {"name": "mine", "image": first, "network.zones": 2, "control_planes.count": 1}
    made = Owner(user, fields | {"workers.worker.count": 0}, second)
    assert f"REGROW_VERSION: not set -> {RELEASE}+" in made.applies()
    return made


def test_each_field_of_the_example_is_tried():
    text = re.sub(r"(?m)^# (?=[a-z_]+ = )", "", (INFRA / "cluster/example.toml").read_text())
    tried = {*CHANGED_FIELDS, *REFUSED_FIELDS, *PLANNED_FIELDS, *IDLE_FIELDS}

    def untried(table, prefix=""):
        for name, value in table.items():
            if isinstance(value, dict) and prefix + name not in tried:
                yield from untried(value, f"{prefix}{name}.")
            elif prefix + name not in tried and prefix != "settings.":
                yield prefix + name

    assert list(untried(tomllib.loads(text))) == []


@pytest.mark.parametrize("field", REFUSED_FIELDS)
def test_diff_refuses_the_field_that_create_refuses(owner, field):
    results = [owner.run(one, 1, **{field: REFUSED_FIELDS[field]}) for one in ("diff", "create")]
    assert [changed for _, changed in results] == [set(), set()]
    assert len({result.stderr.partition("Error: ")[2] for result, _ in results} - {""}) == 1


@pytest.mark.parametrize("field", PLANNED_FIELDS)
def test_diff_shows_a_field_that_needs_a_control_plane(owner, field):
    result, changed = owner.run("diff", 1, **{field: PLANNED_FIELDS[field]})
    assert changed == set()
    assert re.search("(?m)^(create|update) ", result.stdout)


@pytest.mark.parametrize("field", CHANGED_FIELDS)
def test_diff_exits_with_one_until_create_has_applied_a_field(owner, field):
    value = CHANGED_FIELDS[field]
    text = owner.applies(**{field: owner.second_image if value is None else value})
    shown = {
        "restore": "REGROW_RESTORE: not set -> survivor",
        "network.zones": "update  regrow-mine-cluster",
        "settings.REGROW_MODE": "REGROW_MODE: not set -> observe",
        "limits.machine": "-> above 93 for",
    }
    assert shown.get(field, "") in text
    assert "secret" not in text.replace("secrets", "").replace("SECRETS", "")


def test_create_changes_nothing_after_diff_has_exited_with_zero(owner):
    owner.run("diff", 0, **IDLE_FIELDS)
    assert owner.run("create", 0, **IDLE_FIELDS)[1] == set()


def test_diff_shows_what_create_takes_back_outside_the_stacks(owner):
    owner.user.computer.run("settings set REGROW_ALERT_LEVEL all -c mine --yes")
    assert "REGROW_ALERT_LEVEL: all -> not set" in owner.applies()
    autoscaling, group = boto3.client("autoscaling"), "regrow-mine-worker"
    (found,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[group])[
        "AutoScalingGroups"
    ]
    usual = found["MinSize"]
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=group, MinSize=usual + 1)
    assert f"MinSize: {usual + 1} -> {usual}" in owner.applies()
    AutoScalingClient(autoscaling).suspend_launch(group, "", until=datetime(2040, 1, 1, tzinfo=UTC))
    assert "it launches machines again" in owner.applies()


def test_settings_refuses_an_unknown_mode_and_a_pause_that_has_ended(owner):
    run, later = owner.user.computer.run, datetime.now(UTC) + timedelta(hours=1)
    assert "it must be" in run("settings set REGROW_MODE off -c mine --dry-run", 1).stderr
    run("settings set REGROW_MODE heal -c mine --dry-run")
    pause = "settings set regrow:pause-until {:%FT%TZ} --group regrow-mine-worker -c mine --dry-run"
    assert "this pause expired" in run(pause.format(later - timedelta(hours=2)), 1).stderr
    run(pause.format(later))


def test_a_file_with_the_name_of_an_installed_cluster_changes_nothing(owner):
    owner.user.computer.run(f"{INSTALL} --yes")
    for command, advice in (("destroy --yes", "regrow uninstall"), ("create", "another name")):
        result, changed = owner.run(command, 1, name="released")
        assert (advice in result.stderr, changed) == (True, set())
    assert "uninstall" not in result.stderr
    assert "already exists" in owner.run("check", 1, name="released")[0].stderr
