"""The defaults also reach people who have chosen nothing, and who still have older tags."""

from dataclasses import replace

import pytest

from functions.domain.objects.resources import NO_SANDBOX
from functions.domain.policy.repair_policy import REPAIR_SILENT_TAG
from functions.domain.policy.stage_tags import tags_to_heal
from functions.settings import Settings
from tests.faults.helpers import group_setup
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.node_faults import Scene, detach
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.protected import HEAL, Protected, installed
from tests.faults.helpers.unhealthy_workers import MINUTE, flap, not_ready
from tests.model.builders import ENVIRONMENT, ONE, WORKERS
from tests.model.worlds import a_cluster

OLDER_TAG = "regrow:ladder-silent"
SAVES_CAS = {"REGROW_AUTHORITIES_KEY": "alias/regrow-drill", "REGROW_BACK_UP_AUTHORITIES": "yes"}


def test_the_advice_about_a_condition_works_where_repair_is_off():
    scene = Scene(tags_to_heal(repair=False))
    scene.faults.break_plugin(ONE)
    scene.run(13)
    tag, steps = f"regrow:condition:{NO_SANDBOX}", "reboot=600 replace"
    assert f"the tag {tag} with steps such as '{steps}'" in scene.alerts()[0]
    assert scene.all_repairs() == []
    change_group(scene, WORKERS, tags={tag: steps})
    scene.run(6)
    assert scene.repairs() == ["reboot"]


@pytest.mark.parametrize(
    ("own_tags", "group_tags", "is_repaired"),
    [
        (None, {}, False),
        (None, {"regrow:condition:GpuReady": "after=600 reboot"}, True),
        ({"regrow:reboot": "yes"}, {}, True),
    ],
)
def test_the_alert_about_flapping_says_whether_a_repair_follows(own_tags, group_tags, is_repaired):
    def gpu_fault(world, one, is_down, since):
        not_ready(world, one, is_down, since)
        node = world.nodes[one]
        gpu = replace(node.conditions[0], type="GpuReady")
        world.nodes[one] = replace(node, ready=True, conditions=(gpu,))

    world = a_cluster(5, volumes=False)
    group_setup.change_group(world, tags=group_tags)
    if own_tags:
        detach(world, ONE, own_tags)
    world.before = lambda _: flap(world, ONE, gpu_fault if group_tags else not_ready)
    settings = Settings.from_env(ENVIRONMENT | {"REGROW_REPAIR_SILENT": "none"})
    Drive(world, settings, next_sweep=world.now).run(22 * MINUTE)
    assert bool(world.repair_records[ONE].attempts) == is_repaired
    assert ("only reports" in group_setup.alerts(world, "node-flapping")[0]) != is_repaired


@pytest.mark.parametrize(("older", "alerts"), [("none", 1), ("reboot=420  replace", 0)])
def test_an_older_tag_that_a_tool_sets_in_vain_causes_an_alert(older, alerts):
    world = group_setup.healed(repair=True)
    group_setup.change_group(world, tags={**world.groups[WORKERS].tags, OLDER_TAG: older})
    group_setup.sweep(world, 8, group_setup.BY_GROUP)
    texts = group_setup.alerts(world, "group-setup")
    assert [f"rename it to {REPAIR_SILENT_TAG}" in text for text in texts] == [True] * alerts


@pytest.mark.parametrize(
    ("mode", "setting", "rehearses"),
    [("heal", "", True), ("observe", "", False), ("observe", "yes", True)],
)
def test_observed_control_planes_rehearse_only_if_their_owner_asks(mode, setting, rehearses):
    cluster = Protected.at(HEAL)
    cluster.drive.settings = installed("heal", REGROW_REHEARSE=setting, **SAVES_CAS)
    change_group(cluster, tags={"regrow:mode": mode})
    cluster.run(12 * MINUTE)
    assert bool(cluster.done("rehearse")) == rehearses
