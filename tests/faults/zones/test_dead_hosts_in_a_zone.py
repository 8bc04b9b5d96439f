"""Silence that has another explanation does not count against its zone, and each shift ends."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import API_LOAD_BALANCER_TAG
from functions.domain.policy.repair_policy import REPAIR_IMPAIRED_TAG, REPAIR_SILENT_TAG
from functions.errors import RetryableError
from tests.faults.helpers.operator_actions import change_group, come_back_after
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.zones import A, B, ZonalCluster, replaced_elsewhere, zone_returns
from tests.model.builders import CLUSTER, WORKERS, pause
from tests.model.worlds import CONTROL_PLANES

BALANCER = "arn-of-the-api"


def in_zone(cluster, zone=A):
    """The control plane comes first."""
    return [one.id for one in cluster.world.instances.values() if one.zone == zone]


def silence(cluster, machines, *, fails_checks):
    world = cluster.world
    for one in machines:
        cluster.outage.dark.discard(one)
        world.silent.setdefault(one, world.now)
        world.unreachable.add(one)
        world.disks.cut_off.add(one)
        if fails_checks:
            world.impaired[one] = world.now + 2 * MINUTE


def shifted(cluster):
    return {one.resource for one in cluster.world.zones.active(cluster.world.now)}


def is_whole(cluster, dead):
    cluster.world.mend()
    voters = sum(one.voter and one.healthy for one in cluster.world.etcd.values())
    return voters == 3 and cluster.is_at_rest and set(dead).isdisjoint(cluster.world.nodes)


@pytest.mark.slow
@pytest.mark.parametrize("was_dark", [False, True])
def test_two_dead_hosts_are_repaired_if_the_third_machine_of_their_zone_answers(was_dark):
    cluster = ZonalCluster()
    plane, living, worker = in_zone(cluster)
    if was_dark:
        cluster.darken(A)
        cluster.run(4 * MINUTE)
    silence(cluster, [plane, worker], fails_checks=True)
    cluster.outage.end()
    cluster.run(3 * MINUTE)
    cluster.drive.checks_leases = False
    assert cluster.time_until(lambda: is_whole(cluster, [plane, worker])) <= 20 * MINUTE
    assert living in cluster.serving()
    assert worker not in cluster.world.attachments.values()
    assert cluster.world.violations == []


@pytest.mark.slow
@pytest.mark.parametrize("flapping", [1, 2])
def test_a_dead_host_waits_while_all_other_machines_of_its_zone_fail_again_and_again(flapping):
    cluster = ZonalCluster()
    plane, *workers = in_zone(cluster)
    silence(cluster, [plane], fails_checks=True)
    for _ in range(3):
        silence(cluster, workers[:flapping], fails_checks=False)
        cluster.run(MINUTE)
        cluster.outage.dark.update(workers)
        cluster.outage.end()
        cluster.run(5 * MINUTE)
    assert cluster.all_run([plane]) == bool(shifted(cluster)) == (flapping == len(workers))
    cluster.drive.checks_leases = False
    assert cluster.time_until(lambda: is_whole(cluster, [plane])) <= 10 * MINUTE


@pytest.mark.slow
@pytest.mark.parametrize("checks_fail_after_s", [0, 60, 120])
def test_workers_leave_a_half_dark_zone_however_early_its_status_checks_fail(checks_fail_after_s):
    cluster = ZonalCluster()
    world, dark = cluster.world, cluster.darken(A, spared=1)
    for one in cluster.outage.dark:
        world.impaired[one] = world.now + timedelta(seconds=checks_fail_after_s)
    cluster.run(timedelta(seconds=45))
    assert not cluster.pods_on(dark)
    cluster.run(timedelta(seconds=75))
    assert len(cluster.serving()) == 6
    assert cluster.all_run(cluster.outage.dark)
    assert (cluster.alerts, world.violations) == (["zone-impaired"], [])


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["pause", "refused shift"])
def test_workers_that_count_as_dead_hosts_by_now_still_leave_their_impaired_zone(obstacle):
    cluster = ZonalCluster()
    world, dark = cluster.world, cluster.darken(A, spared=1)
    world.impaired.update(dict.fromkeys(cluster.outage.dark, world.now))
    until = world.now + 5 * MINUTE

    def refuse(call):
        if call.method == "start" and world.now < until:
            raise RetryableError("no answer")

    if obstacle == "pause":
        world.pauses[CLUSTER] = pause(CLUSTER)
    else:
        world.before = refuse
    cluster.run(5 * MINUTE)
    assert len(cluster.serving()) == 5
    world.pauses.clear()
    cluster.run(2 * MINUTE)
    assert not cluster.pods_on(dark)
    assert len(cluster.serving()) == 6
    assert cluster.all_run(cluster.outage.dark)
    cluster.run(7 * MINUTE)
    assert not shifted(cluster)
    assert world.violations == []


def fail_status_reads(world, is_failing):
    def fail(call):
        if call.method == "failed_status_checks" and is_failing():
            raise RetryableError("throttled")

    world.before = fail


def test_a_failed_read_of_the_status_checks_does_not_delay_the_repair_of_dead_hosts():
    cluster = ZonalCluster()
    plane, _living, worker = in_zone(cluster)
    world, began = cluster.world, cluster.world.now
    fail_status_reads(world, lambda: 7 * MINUTE < world.now - began < 9 * MINUTE)
    silence(cluster, [plane, worker], fails_checks=True)
    assert cluster.time_until(lambda: is_whole(cluster, [plane, worker])) <= 16 * MINUTE


@pytest.mark.slow
@pytest.mark.parametrize("checks", ["unknown", "pass", "fail"])
def test_a_zone_that_goes_mostly_dark_again_stays_avoided_unless_ec2_blames_its_hosts(checks):
    cluster = ZonalCluster(9)
    world, (plane, _living, *workers) = cluster.world, in_zone(cluster)
    silence(cluster, [plane, *workers], fails_checks=False)
    cluster.run(4 * MINUTE)
    cluster.outage.dark.add(workers[0])
    cluster.outage.end()
    cluster.run_until(lambda: not world.zones.record.is_dark)
    fail_status_reads(world, lambda: checks == "unknown")
    silence(cluster, [plane, *workers], fails_checks=checks == "fail")
    cluster.run(16 * MINUTE)
    assert bool(shifted(cluster)) == (not cluster.done("cancel shift")) == (checks != "fail")


def test_dead_hosts_do_not_impair_their_zone_again_when_the_status_checks_become_unreadable():
    cluster = ZonalCluster()
    change_group(cluster, WORKERS, tags={REPAIR_IMPAIRED_TAG: "reboot=300"})
    world, (_, *workers) = cluster.world, in_zone(cluster)
    silence(cluster, workers, fails_checks=True)
    cluster.run_until(lambda: world.zones.record.ended_at)
    fail_status_reads(world, lambda: True)
    cluster.run(3 * MINUTE)
    assert (shifted(cluster), cluster.alerts.count("zone-impaired")) == (set(), 1)


@pytest.mark.parametrize("dead_for_min", [2, 60])
def test_a_machine_stays_a_dead_host_only_while_the_same_silence_lasts(dead_for_min):
    cluster = ZonalCluster()
    world, (_, *workers) = cluster.world, in_zone(cluster)
    fail_status_reads(world, lambda: True)
    silence(cluster, workers, fails_checks=False)
    cluster.run(6 * MINUTE)
    dead = dict.fromkeys(workers, world.now - dead_for_min * MINUTE)
    world.zones.record = replace(world.zones.record, dead_hosts=dead)
    cluster.run(2 * MINUTE)
    assert world.zones.record.is_dark == (dead_for_min > 6)


@pytest.mark.slow
@pytest.mark.parametrize("ec2_answers", [False, True])
def test_machines_of_a_dark_zone_count_as_dead_hosts_only_once_ec2_has_blamed_them(ec2_answers):
    cluster = ZonalCluster()
    plane, _living, worker = in_zone(cluster)
    fail_status_reads(cluster.world, lambda: not ec2_answers)
    silence(cluster, [plane, worker], fails_checks=True)
    cluster.run(16 * MINUTE)
    assert bool(shifted(cluster)) == cluster.all_run([plane, worker]) == (not ec2_answers)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tag", "checks", "is_terminated"),
    [
        (REPAIR_IMPAIRED_TAG, "fail", False),
        (REPAIR_IMPAIRED_TAG, "pass", True),
        (REPAIR_IMPAIRED_TAG, "only ebs fails", True),
        (REPAIR_IMPAIRED_TAG, "unknown", False),
        (REPAIR_SILENT_TAG, "fail", True),
        (REPAIR_SILENT_TAG, "pass", False),
        (REPAIR_SILENT_TAG, "only ebs fails", False),
        (REPAIR_SILENT_TAG, "unknown", False),
        (None, "unknown", True),
    ],
)
def test_a_worker_in_standby_ends_only_if_the_repair_steps_for_its_problem_replace_it(
    tag, checks, is_terminated
):
    cluster, (lost, _) = replaced_elsewhere(tags={tag: "reboot=300"} if tag else {})
    silence(cluster, [lost], fails_checks=checks == "fail")
    if checks == "only ebs fails":
        cluster.world.fails_ebs_check.add(lost)
    fail_status_reads(cluster.world, lambda: checks == "unknown")
    zone_returns(cluster, minutes=13)
    assert not shifted(cluster)
    assert cluster.all_run([lost]) != is_terminated


def test_a_few_silent_hosts_that_pass_their_checks_stop_counting_after_an_hour():
    cluster = ZonalCluster(9)
    plane, _living, *others = in_zone(cluster)
    silence(cluster, [plane, *others], fails_checks=False)
    cluster.run(3 * MINUTE)
    cluster.drive.checks_leases = False
    for _ in range(3):
        come_back_after(cluster, 15 * MINUTE)
    assert shifted(cluster)
    assert cluster.all_run([plane, *others])
    come_back_after(cluster, 7 * MINUTE)
    assert cluster.time_until(lambda: not shifted(cluster)) <= 11 * MINUTE


@pytest.mark.parametrize(("workers", "living"), [(6, 0), (12, 1)])
def test_nothing_ends_in_a_zone_where_all_machines_or_more_than_three_are_silent(workers, living):
    cluster = ZonalCluster(workers)
    machines = in_zone(cluster)[living:]
    silence(cluster, machines, fails_checks=True)
    cluster.run(3 * MINUTE)
    cluster.drive.checks_leases = False
    for one in machines:
        cluster.world.silent[one] -= 48 * 60 * MINUTE
    for _ in range(3):
        come_back_after(cluster, 15 * MINUTE)
    assert shifted(cluster)
    assert cluster.all_run(machines)
    assert "terminate the instances whose hosts are dead" in cluster.text_of("zone-impaired")


def announce(world, machines, announcement):
    for one in machines:
        if announcement == "cordon":
            world.nodes[one] = replace(world.nodes[one], unschedulable=True)
            world.cordoned_by_people.add(world.nodes[one].uid)
        elif announcement == "pause":
            world.pauses[one] = pause(one)


@pytest.mark.parametrize("announcement", ["cordon", "pause", None])
def test_workers_whose_reboot_a_person_has_announced_do_not_impair_their_zone(announcement):
    cluster = ZonalCluster()
    world, (_, *workers) = cluster.world, in_zone(cluster)
    announce(world, workers, announcement)
    silence(cluster, workers, fails_checks=False)
    cluster.run(2 * MINUTE)
    assert ("zone-impaired" in cluster.alerts) == bool(shifted(cluster)) == (announcement is None)


@pytest.mark.slow
@pytest.mark.parametrize("announcement", ["cordon", "pause"])
@pytest.mark.parametrize(
    ("workers", "announced"), [(3, slice(0, 1)), (3, slice(1, 2)), (6, slice(1, 3))]
)
def test_announced_machines_do_not_hide_the_outage_of_their_zone(announcement, workers, announced):
    cluster = ZonalCluster(workers)
    machines = in_zone(cluster)
    announce(cluster.world, machines[announced], announcement)
    cluster.darken(A)
    cluster.run(3 * MINUTE)
    assert cluster.world.zones.record.impaired_zone == A
    cluster.drive.checks_leases = False
    for _ in range(3):
        come_back_after(cluster, 15 * MINUTE)
    assert cluster.all_run(machines)
    assert (cluster.done("replace"), cluster.done("reboot")) == ([], [])


@pytest.mark.parametrize("third", ["is announced too", "answers probes", "is silent"])
def test_a_planned_reboot_is_an_outage_only_if_an_unannounced_machine_answers_nothing(third):
    cluster = ZonalCluster()
    world, (plane, *workers) = cluster.world, in_zone(cluster)
    announce(world, [plane, *workers] if third == "is announced too" else workers, "cordon")
    silence(cluster, [plane, *workers], fails_checks=False)
    if third == "answers probes":
        world.unreachable.remove(plane)
    cluster.run(2 * MINUTE)
    assert ("zone-impaired" in cluster.alerts) == bool(shifted(cluster)) == (third == "is silent")


def with_shifted_api():
    cluster = ZonalCluster()
    change_group(cluster, CONTROL_PLANES, tags={API_LOAD_BALANCER_TAG: BALANCER})
    cluster.darken(A)
    cluster.run_until(lambda: BALANCER in shifted(cluster))
    return cluster


@pytest.mark.parametrize("is_paused", [False, True])
def test_the_shift_of_the_api_ends_when_the_api_is_lost_and_those_of_the_groups_stay(is_paused):
    cluster = with_shifted_api()
    world = cluster.world
    if is_paused:
        world.pauses[CLUSTER] = pause(CLUSTER)
    cluster.lose(in_zone(cluster, B)[0])
    assert cluster.time_until(lambda: BALANCER not in shifted(cluster)) <= 3 * MINUTE
    assert shifted(cluster) == {group.arn for group in world.groups.values()}


def test_a_short_failure_of_the_api_does_not_end_its_shift():
    cluster = with_shifted_api()
    world, until = cluster.world, cluster.world.now + 0.7 * MINUTE

    def fail(call):
        if call.service == "kubernetes" and world.now < until:
            raise RetryableError("no answer")

    world.before = fail
    cluster.run(3 * MINUTE)
    assert cluster.done("cancel shift") == []
