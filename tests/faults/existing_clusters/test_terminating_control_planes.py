"""A protected group does not retain its machines, and their successors may never join."""

from dataclasses import replace

import pytest

from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import GROUP_TAG, Transition
from functions.domain.policy.renewal import Stage
from functions.errors import ConfigurationError, RefusedError
from tests.faults.helpers.operator_actions import (
    alerts_in_status,
    change_group,
    come_back_after,
    command,
    outdate_control_planes,
)
from tests.faults.helpers.protected import HEAL, Protected, Script
from tests.faults.helpers.restores import ASK, FIRST, MINUTE, SECOND, THIRD, Cluster
from tests.model.builders import machine
from tests.model.worlds import API_TARGET_GROUP, CONTROL_PLANES, launch, listed_as

SUCCESSOR = machine(0xD0)


def protected(size, *, joins, **options):
    broken = set() if joins else {machine(0xD0 + number) for number in range(9)}
    cluster = Protected.at(HEAL, Script(waits=True, broken=broken), size=size, **options)
    hooks = (LifecycleHook(f"regrow-{one.name}", one, 300, abandons=False) for one in Transition)
    cluster.world.hooks[CONTROL_PLANES] = tuple(hooks)
    outdate_control_planes(cluster)
    return cluster


def group_terminates(cluster, *machines):
    for one in machines:
        listed_as(cluster.world, one, "Terminating:Wait")
        cluster.world.targets.discard((one, API_TARGET_GROUP))
    cluster.report(*machines)


def renewal_of(cluster):
    return cluster.world.renewals[CONTROL_PLANES]


def suspended(cluster):
    return cluster.world.groups[CONTROL_PLANES].suspended_processes


@pytest.mark.slow
@pytest.mark.parametrize("asked", [{"do": "renew"}, {"do": "replace", "machine": FIRST}])
def test_the_only_control_plane_ends_only_after_a_second_one_votes(asked):
    cluster = protected(1, joins=False)
    with pytest.raises(RefusedError, match="--desired-capacity 2"):
        command(cluster, **asked)
    change_group(cluster, desired=2)
    cluster.run(3 * MINUTE)
    with pytest.raises(RefusedError, match="must join first"):
        command(cluster, **asked)
    cluster.script.broken.remove(SUCCESSOR)
    cluster.run(3 * MINUTE)
    command(cluster, **asked)
    cluster.run(3 * MINUTE)
    assert cluster.voters() == {SUCCESSOR}
    assert cluster.world.disks.api_answers


@pytest.mark.parametrize(("size", "ended"), [(1, []), (3, [SECOND])])
def test_a_window_keeps_the_only_control_plane_and_says_why(size, ended):
    cluster = protected(size, joins=True)
    change_group(cluster, tags={"regrow:renew-window": "always"})
    cluster.run(3 * MINUTE)
    assert cluster.did("replace") == ended
    assert ended or "--desired-capacity 2" in cluster.text_of("renewal-failed")


def test_a_created_group_that_has_lost_its_retention_keeps_its_only_control_plane():
    cluster = Cluster.of(1, ASK)
    assert command(cluster, do="replace", machine=FIRST, dry_run=True)["would"] == "replace"
    change_group(cluster, terminates_abandoned=True)
    with pytest.raises(RefusedError, match="only voter"):
        command(cluster, do="replace", machine=FIRST)


@pytest.mark.slow
def test_a_second_replacement_waits_for_the_first_successor():
    cluster = protected(3, joins=False)
    command(cluster, do="replace", machine=SECOND)
    for _ in range(2):
        with pytest.raises(RefusedError, match="it needs 2"):
            command(cluster, do="replace", machine=THIRD)
        cluster.run(3 * MINUTE)
    cluster.script.broken &= {SUCCESSOR}
    command(cluster, do="replace", machine=SUCCESSOR)
    cluster.run(4 * MINUTE)
    assert command(cluster, do="replace", machine=THIRD)["did"] == "replace"


@pytest.mark.slow
@pytest.mark.parametrize("is_paused", [False, True])
def test_a_held_voter_leaves_etcd_before_its_hook_ends(is_paused):
    cluster = protected(3, joins=False)
    if is_paused:
        command(cluster, do="pause", minutes=460, reason="the drain begins late")
    group_terminates(cluster, SECOND, THIRD)
    cluster.run(7 * MINUTE)
    assert len(cluster.voters()) == 2 + is_paused
    assert f"control-plane-ends {THIRD}" in cluster.alerts
    assert "control-plane-ends" in alerts_in_status(cluster)
    come_back_after(cluster, 460 * MINUTE)
    cluster.run(3 * MINUTE)
    assert [one.name for one in cluster.world.etcd.values()] == [FIRST]


def test_a_successor_can_join_through_the_last_voter_that_its_group_terminates():
    cluster = protected(1, joins=True)
    group_terminates(cluster, FIRST)
    cluster.until(lambda: len(cluster.world.etcd) == 2)
    assert (FIRST, API_TARGET_GROUP) in cluster.world.targets
    cluster.until(lambda: cluster.voters() == {SUCCESSOR})
    assert "only voter" in cluster.text_of("control-plane-ends")


def refreshing(*, joins):
    cluster = protected(3, joins=joins)
    cluster.world.refreshing.add(CONTROL_PLANES)
    group_terminates(cluster, SECOND)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("joins", [True, False])
def test_a_refresh_is_suspended_until_the_successor_votes(joins):
    cluster = refreshing(joins=joins)
    cluster.until(lambda: SUCCESSOR in cluster.did("complete hook"))
    assert suspended(cluster) == {"InstanceRefresh"}
    assert SUCCESSOR in cluster.text_of("refresh-suspended")
    cluster.run(4 * MINUTE)
    assert bool(suspended(cluster)) is not joins
    assert ("refresh-suspended" in alerts_in_status(cluster)) is not joins
    cluster.world.refreshing.clear()
    cluster.run(2 * MINUTE)
    assert not suspended(cluster)


def test_the_operators_own_suspension_stays():
    cluster = refreshing(joins=True)
    change_group(cluster, suspended_processes=frozenset({"InstanceRefresh"}))
    cluster.until(cluster.is_whole)
    cluster.run(2 * MINUTE)
    assert suspended(cluster) == {"InstanceRefresh"}


def test_no_launch_hook_ends_while_a_refresh_cannot_be_suspended():
    cluster = refreshing(joins=True)
    allows = cluster.world.before

    def denies(call):
        if call.method == "suspend_process":
            raise ConfigurationError("AccessDenied")

    cluster.world.before = denies
    cluster.run(3 * MINUTE)
    assert cluster.world.member(SUCCESSOR).pending
    cluster.world.before = allows
    cluster.until(cluster.is_whole)


@pytest.mark.parametrize("has_lifetime", [True, False])
def test_a_maximum_instance_lifetime_causes_an_alert(has_lifetime):
    cluster = protected(3, joins=True)
    change_group(cluster, has_max_instance_lifetime=has_lifetime)
    cluster.run(3 * MINUTE)
    assert ("--max-instance-lifetime 0" in str(cluster.world.alerts)) is has_lifetime


@pytest.mark.slow
def test_a_renewal_fails_when_a_successor_in_service_never_joins():
    cluster = protected(3, joins=False)
    command(cluster, do="renew")
    cluster.run(5 * MINUTE)
    assert f"{SUCCESSOR} did not join" in cluster.text_of("renewal-failed")
    assert not renewal_of(cluster).needs_pass


def test_a_renewal_finishes_beside_a_control_plane_without_a_group():
    cluster = protected(3, joins=True, outside_group=(FIRST,))
    command(cluster, do="renew")
    cluster.run(10 * MINUTE)
    assert (renewal_of(cluster).stage, cluster.did("replace")) == (Stage.FINISHED, [SECOND, THIRD])


def test_a_renewal_of_control_planes_that_cannot_begin_fails_at_its_deadline():
    cluster = protected(3, joins=True)
    key, member = list(cluster.world.etcd.items())[-1]
    cluster.world.etcd[key] = replace(member, alarms=("NOSPACE",))
    command(cluster, do="renew")
    cluster.run(MINUTE)
    come_back_after(cluster, 90 * MINUTE)
    assert renewal_of(cluster).is_open
    come_back_after(cluster, 90 * MINUTE)
    assert "NOSPACE" in cluster.text_of("renewal-failed")


@pytest.mark.parametrize(("leaving", "alerts"), [([THIRD], False), ([SECOND, THIRD], True)])
def test_without_heartbeats_the_alert_about_a_needed_voter_comes_at_once(leaving, alerts):
    cluster = protected(3, joins=False)
    change_group(cluster, tags={"regrow:mode": "observe"})
    group_terminates(cluster, *leaving)
    cluster.run(MINUTE / 2)
    assert (f"control-plane-ends {THIRD}" in cluster.alerts) is alerts


def test_a_held_successor_that_has_lost_its_tags_is_not_forgotten():
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    world.disks.of[THIRD].runs_etcd = False
    change_group(cluster, desired=4)
    cluster.run(MINUTE)
    (new,) = (one.id for one in world.groups[CONTROL_PLANES].members if one.pending)
    world.instances[new] = replace(world.instances[new], tags={GROUP_TAG: CONTROL_PLANES})
    come_back_after(cluster, 15 * MINUTE)
    assert new in cluster.text_of("etcd-change-blocked")


def test_a_refresh_also_waits_until_the_successor_gets_requests():
    cluster = refreshing(joins=True)
    cluster.world.shut_off.add(SUCCESSOR)
    cluster.until(cluster.is_whole)
    cluster.run(2 * MINUTE)
    assert suspended(cluster)
    cluster.world.serving.add(SUCCESSOR)
    cluster.run(2 * MINUTE)
    assert not suspended(cluster)


def test_a_voter_that_has_lost_its_tags_still_counts():
    cluster = protected(3, joins=False)
    world = cluster.world
    world.instances[THIRD] = replace(world.instances[THIRD], tags={GROUP_TAG: CONTROL_PLANES})
    assert command(cluster, do="replace", machine=SECOND)["did"] == "replace"
    with pytest.raises(RefusedError, match="it needs 2"):
        command(cluster, do="replace", machine=THIRD)


def test_the_last_voter_returns_to_a_load_balancer_that_has_none():
    cluster = protected(1, joins=True)
    cluster.world.targets.clear()
    command(cluster, do="pause", minutes=3, reason="a test")
    cluster.run(2 * MINUTE)
    assert not cluster.world.disks.api_answers
    cluster.until(lambda: cluster.world.disks.api_answers)


def test_the_voter_is_found_among_many_older_machines_that_never_joined():
    cluster = Cluster.of(1, ASK)
    world = cluster.world
    for number in range(7):
        launch(world, machine(0x10 + number), group_name=CONTROL_PLANES)
    listed_as(world, FIRST, "Terminating:Retained")
    world.instances[FIRST] = replace(world.instances[FIRST], launched_at=world.now + MINUTE)
    assert command(cluster, do="restore", dry_run=True)["evidence"]["has_quorum"]


def test_a_retained_voter_that_never_got_a_node_makes_room_for_its_successor():
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    del world.nodes[THIRD]
    listed_as(world, THIRD, "Terminating:Retained")
    cluster.run(3 * MINUTE)
    assert cluster.done("remove member") == [THIRD]
    assert world.groups[CONTROL_PLANES].is_complete


def test_the_second_hook_of_a_retained_control_plane_is_completed():
    cluster = Cluster.of(3, ASK)
    listed_as(cluster.world, THIRD, "Terminating:Retained")
    cluster.run(10 * MINUTE)
    assert cluster.done("remove member") == [THIRD]
    assert THIRD not in cluster.done("complete hook")
    listed_as(cluster.world, THIRD, "Terminating:Wait")
    cluster.run(2 * MINUTE)
    assert THIRD in cluster.done("complete hook")
    assert cluster.done("remove member") == [THIRD]


@pytest.mark.slow
def test_explain_shows_that_a_held_voter_leaves_before_its_hook_ends():
    cluster = protected(3, joins=False)
    group_terminates(cluster, SECOND, THIRD)
    cluster.run(7 * MINUTE)
    early = command(cluster, do="explain", machine=THIRD)
    cluster.world.now += 480 * MINUTE
    late = command(cluster, do="explain", machine=THIRD)
    assert "RemoveEtcdMember" not in [one["step"] for one in early["plan"]]
    assert "RemoveEtcdMember" in [one["step"] for one in late["plan"]]


@pytest.mark.parametrize("retains", [True, False])
def test_a_restore_warns_if_a_created_group_does_not_retain_the_survivor(retains):
    cluster = Cluster.of(3, ASK)
    change_group(cluster, terminates_abandoned=not retains)
    cluster.lose(SECOND, THIRD)
    listed_as(cluster.world, FIRST, "Terminating:Wait")
    cluster.run(3 * MINUTE)
    assert cluster.ask().ending == (() if retains else (FIRST,))
