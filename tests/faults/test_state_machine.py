"""The same random clusters each time. `python -m tests.faults.state_machine` tries others."""

from datetime import timedelta
from random import Random

import pytest

from tests.faults.state_machine import switch_rules
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.rules import BrokenRule
from tests.faults.state_machine.search import play
from tests.faults.state_machine.switch_rules import Health
from tests.model.builders import ONE, WORKERS
from tests.model.fakes import outside_of

SEEDS_EACH = 10


# conftest.py leaves all but a sample of these cases to `make test-all`.
@pytest.mark.parametrize("first", range(0, 500, SEEDS_EACH))
def test_random_clusters_keep_the_rules_and_recover(first):
    for seed in range(first, first + SEEDS_EACH):
        outcome = play(seed)
        assert outcome.cause is None, outcome.story


@pytest.fixture
def cluster():
    quiet = Cluster(Random(0), spares_quorum=True, in_detail=False, is_spread=True)  # noqa: S311
    quiet.autoscaler = None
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


def test_only_surviving_zones_may_cost_a_pod_whose_zone_has_no_worker():
    on, off = Health(pods=3, voters=3, stranded_pods=1), Health(pods=4, voters=3, stranded_pods=0)
    switch_rules.compare(switch_rules.survive_zones, on, off)

    with pytest.raises(BrokenRule, match="fewer pods run with move_pods"):
        switch_rules.compare(switch_rules.move_pods, on, off)
