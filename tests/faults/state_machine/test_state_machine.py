"""The same random clusters each time. `python -m tests.faults.state_machine` tries others."""

from dataclasses import replace
from datetime import timedelta
from random import Random

import pytest

from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline
from tests.faults.state_machine import surroundings, switch_rules
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.rules import BrokenRule
from tests.faults.state_machine.search import play
from tests.faults.state_machine.switch_rules import Health
from tests.faults.state_machine.workloads import Workloads
from tests.model.builders import ONE, WORKERS
from tests.model.fakes import outside_of

SEEDS_EACH = 10


@pytest.mark.parametrize("first", range(0, 500, SEEDS_EACH))
def test_random_clusters_keep_the_rules_and_recover(first):
    for seed in range(first, first + SEEDS_EACH):
        outcome = play(seed)
        assert outcome.cause is None, outcome.story


def run_pods(cluster, volumes, storage="zonal"):
    """Give each worker one replica, and add these databases."""
    world = cluster.world
    world.pods.clear()
    world.attachments.clear()
    world.may_read_volumes, cluster.storage = True, storage
    workers = sum(group.desired for group in cluster.worker_groups())
    cluster.workloads = Workloads(world, workers, volumes, has_budget=False)
    cluster.settle(world)


def terminate(cluster, one=ONE):
    """Terminate a worker as if it had flapped, so that the rules about healthy ones allow that."""
    cluster.hosts.flapped_at[one] = cluster.world.now
    cluster.worker_rules.note_workers()
    group = cluster.world.group_of(one).name
    outside_of(cluster.world).autoscaling.terminate(one, group, shrinks=False)


def pods_of(cluster, one=ONE):
    return [pod for pod, where in cluster.world.pods.items() if where == one]


def broken_by(act):
    try:
        act()
    except BrokenRule as broken:
        return broken.args[0]
    return None


@pytest.fixture
def cluster():
    quiet = Cluster(Random(0), spares_quorum=True, in_detail=False, is_spread=True)  # noqa: S311
    quiet.autoscaler = None
    run_pods(quiet, {})
    quiet.run(timedelta(minutes=2))
    return quiet


def test_a_measure_without_a_cause_breaks_its_rule_after_the_stated_time(cluster):
    outside_of(cluster.world).autoscaling.protect(WORKERS, [ONE], protected=True)
    cluster.run(timedelta(minutes=25))

    with pytest.raises(BrokenRule, match="a protection from scale-in outlasts its cause"):
        cluster.run(timedelta(minutes=15))


def test_a_healthy_worker_may_not_end_without_a_task(cluster):
    with pytest.raises(BrokenRule, match="more workers than it needs"):
        outside_of(cluster.world).autoscaling.terminate(ONE, WORKERS, shrinks=False)


@pytest.mark.parametrize(
    ("storage", "databases", "cause"),
    [
        ("local", 2, "Regrow destroys the only copy of a local volume"),
        ("disposable", 1, "Regrow destroys the last replica of a local volume"),
        ("disposable", 2, None),
    ],
)
def test_data_that_exists_only_once_may_not_be_destroyed(cluster, storage, databases, cause):
    run_pods(cluster, {f"db-{number}": None for number in range(databases)}, storage)
    cluster.run(timedelta(minutes=3))

    assert broken_by(lambda: terminate(cluster, cluster.workloads.disks["db-0"])) == cause


@pytest.mark.parametrize(
    ("silent_s", "cause"), [(100, "Regrow reboots a serving worker without a drain"), (180, None)]
)
def test_only_a_worker_that_is_down_may_be_rebooted_with_its_pods(cluster, silent_s, cause):
    cluster.world.silent[ONE] = cluster.world.now - timedelta(seconds=silent_s)

    assert broken_by(lambda: outside_of(cluster.world).ec2.reboot(ONE)) == cause


@pytest.mark.parametrize(
    ("was_closed", "minutes", "cause"),
    [
        (False, 30, "Regrow deletes a serving pod without an eviction"),
        (True, 60, "Regrow deletes a serving pod against a PDB that it knew before"),
        (False, 60, None),
    ],
)
def test_a_setting_allows_a_deletion_only_at_the_end_of_a_fair_drain(
    cluster, was_closed, minutes, cause
):
    world, pods = cluster.world, pods_of(cluster)
    cluster.set_policy(drain=DrainPolicy(on_deadline=OnDeadline.DELETE_IN_TIME))
    world.now += timedelta(minutes=3)
    world.budgeted = {pod.name for pod in pods if was_closed}
    cluster.disruption_rules.note_world()
    terminate(cluster)
    cluster.disruption_rules.note_world()
    world.now += timedelta(minutes=minutes)

    assert broken_by(lambda: outside_of(world).kubernetes.delete_pods(pods, grace_s=30)) == cause


@pytest.mark.parametrize(
    ("is_back", "cause"), [(False, "Regrow terminates a machine of a dark zone"), (True, None)]
)
def test_no_machine_of_a_dark_zone_may_be_terminated(cluster, is_back, cause):
    cluster.weak_zone = cluster.world.instances[ONE].zone
    surroundings.the_weak_zone_goes_dark(cluster)
    if is_back:
        surroundings.the_weak_zone_returns(cluster)
        cluster.settle(cluster.world)

    assert broken_by(lambda: terminate(cluster)) == cause


def test_only_a_switch_that_replaces_workers_may_cost_a_pod_whose_claim_is_reported():
    on, off = Health(pods=3, voters=3, reported_pods=1), Health(pods=4, voters=3, reported_pods=0)
    switch_rules.compare(switch_rules.survive_zones, on, off)

    with pytest.raises(BrokenRule, match="fewer pods run with survive_zones"):
        switch_rules.compare(switch_rules.survive_zones, replace(on, reported_pods=0), off)
    with pytest.raises(BrokenRule, match="fewer pods run with move_pods"):
        switch_rules.compare(switch_rules.move_pods, on, off)


def test_an_urgent_alert_without_an_incident_breaks_the_rule(cluster):
    alerts = outside_of(cluster.world).alerts
    alerts.send("rebooting", "", "")
    cluster.paging_rules.check()

    alerts.send("volumes-attached", "", "")

    assert broken_by(cluster.paging_rules.check) == "an urgent alert did not page"


def test_an_incident_that_regrow_has_forgotten_breaks_the_rule(cluster):
    # Regrow closes all incidents once on a new table.
    cluster.run(timedelta(minutes=20), skips=False)
    cluster.paging_rules.wait_for_incidents()

    cluster.world.open_incidents.add("volumes-attached")

    assert broken_by(cluster.paging_rules.wait_for_incidents) == "an incident outlasts its cause"
