"""The commands name the lifecycle hook of another tool, for which a machine waits."""

from datetime import timedelta

import boto3
import pytest

from functions.admin.commands import handle
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Transition
from functions.errors import RetryableError
from regrow.texts import machine_text, status_text
from regrow.texts.output import show
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, SETTINGS
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster, kill, let_go, listed_as
from tests.regrow.empty_account import REGION, account, give_to_regrow, install_functions, join_all
from tests.regrow.kubernetes_server import API, AUTHORITY

__all__ = ["account"]
MINUTE = timedelta(minutes=1)
HOOK = "another tool's lifecycle hook other (timeout 5 min)"


@pytest.fixture
def world():
    return a_cluster(3, volumes=False)


@pytest.fixture
def texts(world, capsys):
    def read():
        """Return the texts of `status`, `explain` and `machines`."""
        overview, one = (
            handle({"do": "explain", **request}, desk_of(world), SETTINGS, now=world.now)
            for request in ({}, {"machine": ONE})
        )
        printed = []
        for text in (
            status_text.status(overview, region="here", installed=True),
            machine_text.explanation(one, installed=True),
            status_text.machines(overview["machines"], overview["open_cases"], installed=True),
        ):
            show({}, text, "table")
            printed.append(capsys.readouterr().out)
        return printed

    return read


def hold_after_regrows_hook(world, state):
    """Let Regrow complete its hook, and the other hook keep the instance in this state."""
    (group,) = (one for one in world.groups.values() if one.member(ONE))

    def hold(_):
        if ("complete hook", ONE) in world.effects and ONE not in world.held_by_others:
            world.held_by_others.add(ONE)
            world.groups[group.name], world.instances[ONE] = group, instance

    instance = world.instances[ONE]
    assert group.member(ONE).lifecycle_state == state
    world.before = hold
    run_for(world, MINUTE)
    assert ONE in world.held_by_others


def test_a_drained_machine_waits_for_the_other_hook_and_not_for_load_balancers(world, texts):
    let_go(world, ONE)
    hold_after_regrows_hook(world, "Terminating:Wait")
    status, explained, machines = texts()
    assert f"wait for {HOOK}" in machines
    for text in (status, explained):
        assert f"It waits for {HOOK}." in text
        assert "load balancer" not in text
        assert "let Auto Scaling continue" not in text
        assert "will be terminated by" not in text


def test_a_machine_that_has_joined_waits_for_the_other_launch_hook(world, texts):
    listed_as(world, ONE, "Pending:Wait")
    world.passes.append(ReconcileRequest(ONE, "its group launches it"))
    hold_after_regrows_hook(world, "Pending:Wait")
    for text in texts()[:2]:
        assert f"It waits for {HOOK}." in text
        assert "let Auto Scaling continue" not in text


def test_a_dead_machine_waits_for_the_other_hook(world, texts):
    kill(world, ONE)
    listed_as(world, ONE, "Terminating:Wait")
    hold_after_regrows_hook(world, "Terminating:Wait")
    for text in texts()[:2]:
        assert f"It waits for {HOOK}." in text


def test_a_blocked_drain_keeps_its_deadline_although_the_launch_hook_was_completed(world, texts):
    listed_as(world, ONE, "Pending:Wait")
    world.passes.append(ReconcileRequest(ONE, "its group launches it"))
    run_for(world, MINUTE)
    assert ("complete hook", ONE) in world.effects
    world.budgeted.add("web-1-0")
    world.held_by_others.add(ONE)
    let_go(world, ONE)
    run_for(world, MINUTE)
    for text in texts()[:2]:
        assert "will be terminated by" in text
        assert f"Auto Scaling also waits for {HOOK}" in text


def test_only_the_other_hook_holds_a_machine_if_the_group_has_none_of_regrow(world, texts):
    world.hooks[world.group_of(ONE).name] = ()
    world.held_by_others.add(ONE)
    let_go(world, ONE)
    assert f"It waits for {HOOK}." in texts()[0]


def test_no_hook_is_named_if_auto_scaling_does_not_list_them(world, texts):
    world.held_by_others.add(ONE)
    let_go(world, ONE)
    assert HOOK in texts()[0]

    def fail(call):
        if call.method == "other_hooks":
            raise RetryableError("Throttling")

    world.before = fail
    status = texts()[0]
    assert "leaving" in status
    assert "another tool" not in status


@pytest.mark.slow
def test_heal_says_that_another_hook_slows_the_replacement_of_a_dead_host(account):
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    give_to_regrow("web", mode="heal")
    join_all(account)
    assert "another tool" not in account.run("heal", "web", "--dry-run").output
    boto3.client("autoscaling", REGION).put_lifecycle_hook(
        AutoScalingGroupName="web",
        LifecycleHookName="ship-logs",
        LifecycleTransition=Transition.TERMINATING.value,
        HeartbeatTimeout=300,
    )
    plan = account.run("heal", "web", "--dry-run").output
    assert "ship-logs (timeout 5 min)" in plan
    assert "slows the replacement of a dead host" in plan
