"""`regrow heal` for several groups, and for a group with the tags of 0.4.0."""

import boto3
import pytest

from tests.integration.deploy.computer import computer, copy_of_regrow
from tests.integration.deploy.recorded import recorded
from tests.integration.deploy.user import INSTALL, User

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def user(tmp_path_factory):
    folder = tmp_path_factory.mktemp("healing")
    copy = copy_of_regrow(folder / "regrow")
    with recorded(folder) as world, computer(copy, **world.of_functions) as own:
        own.run(f"{INSTALL} --yes")
        autoscaling = boto3.client("autoscaling")
        (web,) = autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName="gpu",
            MinSize=0,
            MaxSize=1,
            VPCZoneIdentifier=web["VPCZoneIdentifier"],
            LaunchTemplate={"LaunchTemplateId": web["LaunchTemplate"]["LaunchTemplateId"]},
            Tags=[{"Key": one["Key"], "Value": one["Value"]} for one in web["Tags"]],
        )
        yield User(world, own, folder)


def repair_tags(name):
    found = boto3.client("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    tags = {one["Key"]: one["Value"] for one in found["AutoScalingGroups"][0]["Tags"]}
    words = ("repair-", "ladder-", "fast-")
    return {key: value for key, value in tags.items() if any(word in key for word in words)}


def test_heal_needs_groups_or_all_and_changes_nothing_if_one_is_unknown(user):
    for line in ("heal --yes", "heal web --all --yes"):
        assert "or give --all" in user.computer.run(line, 2).stderr
    assert "has no group" in user.computer.run("heal web wbe --yes", 2).stderr
    assert repair_tags("web") == {}


def test_one_plan_heals_all_groups_with_marks_and_renames_older_tags(user):
    older = {"ladder-silent": "none", "ladder-impaired": "none", "fast-replace": "no"}
    for key, value in older.items():
        user.world.tag_group(f"regrow:{key}", value)
    plan = user.runs_as_planned("heal --all")
    assert plan.count("From now on") == plan.count("may patch pods/status") == 1
    assert plan.rindex("repair-silent: not set") < plan.index("ladder-silent: none -> not set")
    off = {"regrow:repair-silent": "none", "regrow:repair-impaired": "none"}
    assert repair_tags("web") == repair_tags("gpu") == off


def test_a_plain_heal_keeps_repair_and_no_repair_disables_it(user):
    assert "at once" in user.runs_as_planned("heal web gpu --repair")
    assert user.computer.plan("heal --all")["changes"] == []
    user.runs_as_planned("heal gpu --no-repair")
    steps = [repair_tags(name)["regrow:repair-impaired"] for name in ("web", "gpu")]
    assert steps == ["replace", "none"]


def test_an_upgrade_checks_and_grants_the_permission_to_mark_pods(user):
    objects = user.world.site.api.objects
    for path in [path for path in objects if "mark-pods" in path]:
        del objects[path]
    plan = user.runs_as_planned(INSTALL)
    assert plan.index("permission to grant ClusterRole regrow:mark") < plan.index("pods/status")
