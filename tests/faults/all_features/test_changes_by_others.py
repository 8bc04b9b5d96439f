"""Terraform, agents and people may change groups and Nodes. Regrow does not rely on them."""

import json
import shlex
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import MODE_TAG, Condition, InstanceState
from functions.domain.policy.repair_policy import (
    CONDITIONS_TAG,
    REPAIR_IMPAIRED_TAG,
    REPAIR_SILENT_TAG,
)
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.reconcile.plan import SuspendLaunches
from functions.reconcile.steps.joining import suspend_launch
from tests.faults.helpers.group_setup import (
    BY_GROUP,
    LAUNCHES,
    MINUTE,
    TERMINATES,
    alerts,
    change_group,
    healed,
    shown,
    sweep,
)
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, WORKERS, machine, pause
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, add_group, launch, name_after_address


@pytest.mark.parametrize("repair", [False, True])
def test_a_lost_hook_causes_one_alert_with_the_command_that_keeps_the_stage(repair):
    world = healed(repair=repair)
    assert shown(world, BY_GROUP) == []
    world.hooks[WORKERS] = ()
    sweep(world, 50, BY_GROUP)
    (text,) = alerts(world, "group-setup")
    assert text.endswith(f"run: regrow heal {WORKERS}")
    assert shown(world, BY_GROUP) == [text]
    world.hooks[WORKERS] = (TERMINATES,)
    assert shown(world, BY_GROUP) == []


@pytest.mark.parametrize(
    ("hooks", "advice"),
    [
        ((TERMINATES,), "--lifecycle-transition autoscaling:EC2_INSTANCE_LAUNCHING"),
        ((LAUNCHES, replace(TERMINATES, heartbeat_timeout_s=119)), "--heartbeat-timeout 600"),
        ((replace(LAUNCHES, abandons=False), TERMINATES), "--default-result ABANDON"),
    ],
)
def test_a_changed_hook_of_a_created_group_is_shown(hooks, advice):
    world = a_cluster(2, volumes=False)
    world.hooks[WORKERS] = (LAUNCHES, replace(TERMINATES, heartbeat_timeout_s=120))
    assert shown(world) == []
    world.hooks[WORKERS] = hooks
    (text,) = shown(world)
    assert advice in text


def test_a_lost_launch_hook_is_shown_if_the_group_holds_launches():
    world = healed()
    change_group(world, tags=tags_of(CLUSTER) | tags_to_heal(repair=False, hold_launches=True))
    (text,) = shown(world, BY_GROUP)
    assert text.endswith(f"run: regrow heal {WORKERS}")
    world.hooks[WORKERS] = (TERMINATES, LAUNCHES)
    assert shown(world, BY_GROUP) == []


@pytest.mark.parametrize("tags", [{}, {"regrow:cluster": "another"}])
def test_a_load_balancer_that_lost_its_tag_causes_one_alert_with_the_command(tags):
    world = healed(repair=True)
    change_group(world, classic_load_balancers=("web", "deleted"))
    world.load_balancer_tags["deleted"] = None
    assert shown(world, BY_GROUP) == []
    world.load_balancer_tags["web"] = tags
    sweep(world, 50, BY_GROUP)
    (text,) = alerts(world, "group-setup")
    assert text.startswith("web lacks the tag regrow:cluster=")
    assert text.endswith(f"run: regrow heal {WORKERS}")
    assert shown(world, BY_GROUP) == [text]
    del world.load_balancer_tags["web"]
    assert shown(world, BY_GROUP) == []


def test_an_observed_group_needs_no_hook():
    world = healed()
    change_group(world, tags=tags_of(CLUSTER) | {MODE_TAG: "observe"})
    world.hooks[WORKERS] = ()
    assert shown(world, BY_GROUP) == []


@pytest.mark.parametrize("lost", [MODE_TAG, REPAIR_SILENT_TAG, REPAIR_IMPAIRED_TAG])
def test_a_lost_tag_of_heal_causes_one_alert_with_the_command(lost):
    world = healed(without=[lost])
    sweep(world, 4, BY_GROUP)
    (text,) = alerts(world, "group-setup")
    assert lost in text
    option = "" if lost == MODE_TAG else " --no-repair"
    assert text.endswith(f"run: regrow heal {WORKERS}{option}")


def test_the_command_for_a_lost_role_survives_any_name_of_a_group():
    world = a_cluster(2, volumes=False)
    name = "web (spot), $(x)"
    world.groups[name] = replace(world.groups.pop(WORKERS), name=name, role=None)
    (text,) = (text for text in shown(world) if "regrow:role is missing" in text)
    (tag,) = json.loads(shlex.split(text.partition("run: ")[2])[-1])
    assert (tag["ResourceId"], tag["Key"], tag["Value"]) == (name, "regrow:role", "worker")


def test_the_hooks_of_many_groups_are_read_a_few_at_a_time():
    world = a_cluster(0, control_planes=0)
    for number in range(58):
        add_group(world, f"group-{number}", 0)
    world.hooks["group-57"] = ()
    reads = []
    for _ in range(30):
        world.calls.clear()
        sweep(world, 1)
        reads.append(sum(call.method == "own_hooks" for call in world.calls))
    assert sum(reads) == 2 * len(world.groups)
    assert max(reads) <= 10
    world.calls.clear()
    assert shown(world) == alerts(world, "group-setup") != []
    assert sum(call.method == "own_hooks" for call in world.calls) == 20


def suspended_without_tag():
    world = a_cluster(2, volumes=False)
    launch(world, machine(9))
    step = SuspendLaunches(machine(9), WORKERS, "3 launches failed")
    suspend_launch(step, outside_of(world), at=NOW, lasting=SETTINGS.launch_suspension)
    change_group(world, launch_suspended_until=None)
    return world


def test_launches_resume_in_time_although_the_tag_with_the_end_is_lost():
    world = suspended_without_tag()
    world.now += SETTINGS.launch_suspension - MINUTE
    sweep(world, 1)
    assert world.groups[WORKERS].suspended_processes == {"Launch"}
    sweep(world, 1)
    assert not world.groups[WORKERS].suspended_processes

    change_group(world, suspended_processes=frozenset({"Launch"}))
    sweep(world, 2)
    assert world.groups[WORKERS].suspended_processes, "this suspension is the operator's"


def test_the_end_of_a_suspension_outlasts_a_long_pause():
    world = suspended_without_tag()
    world.pauses[WORKERS] = pause(WORKERS, minutes=3 * 24 * 60)
    sweep(world, 6, every=timedelta(hours=12))
    assert world.groups[WORKERS].suspended_processes
    sweep(world, 1)
    assert not world.groups[WORKERS].suspended_processes


def report(world, since):
    condition = Condition("KernelDeadlock", "True", since=since, heartbeat_at=world.now)
    world.nodes[ONE] = replace(world.nodes[ONE], conditions=(condition,))


@pytest.mark.parametrize("since", [lambda now: now, lambda now: now + 99 * MINUTE, lambda _: None])
def test_a_condition_counts_from_when_regrow_first_saw_it(since):
    world = a_cluster(2, volumes=False)
    sweep(world, 5, each=lambda: report(world, since(world.now)))
    assert alerts(world, "node-condition") == []
    sweep(world, 1, each=lambda: report(world, since(world.now)))
    (text,) = alerts(world, "node-condition")
    assert f"{ONE} since {NOW:%F %T} UTC" in text
    assert shown(world) == [text]


def test_a_condition_that_was_gone_counts_anew():
    world = a_cluster(2, volumes=False)
    for _ in range(2):
        sweep(world, 4, each=lambda: report(world, world.now))
        world.nodes[ONE] = replace(world.nodes[ONE], conditions=())
        sweep(world, 2)
    assert alerts(world, "node-condition") == []


def test_no_alert_says_that_regrow_ignores_a_condition_that_it_repairs():
    world = a_cluster(2, volumes=False)
    change_group(world, tags={CONDITIONS_TAG: "KernelDeadlock"})
    sweep(world, 1, each=lambda: report(world, NOW - 10 * MINUTE))
    assert alerts(world, "node-condition") == []
    change_group(world, tags={CONDITIONS_TAG: "ReadonlyFilesystem"})
    sweep(world, 1)
    assert len(alerts(world, "node-condition")) == 1


def test_a_long_shutdown_is_reported_whatever_times_its_node_has():
    world = a_cluster(2, volumes=False)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    sweep(world, 30, every=2 * MINUTE)
    assert alerts(world, "stuck") == []
    sweep(world, 1)
    (text,) = alerts(world, "stuck")
    assert "have been shutting down for an hour" in text


@pytest.mark.parametrize("tag", [REPAIR_SILENT_TAG, "regrow:condition:GpuLost"])
def test_a_mistake_in_a_repair_tag_is_shown_before_any_fault(tag):
    world = a_cluster(2, volumes=False)
    change_group(world, tags={tag: "reboot"})
    assert shown(world) == []
    change_group(world, tags={tag: "rebot"})
    (text,) = shown(world)
    assert f"{tag} has the invalid value 'rebot'" in text


def test_a_group_that_heal_never_set_up_needs_no_repair_tags():
    world = a_cluster(2, volumes=False)
    change_group(world, tags=tags_of(CLUSTER))
    world.hooks[WORKERS] = (TERMINATES,)
    assert shown(world) == []


def test_a_machine_with_an_unreadable_provider_id_is_not_said_to_have_never_joined():
    world = a_cluster(2, volumes=False)
    name_after_address(world, ONE, provider_id="other://one")
    (text,) = shown(world)
    assert "providerID" in text
    assert "never joined" not in text
