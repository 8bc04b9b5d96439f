"""The real scheduler checks the predictions of `regrow risks`.

For each seed, the test builds a random cluster, runs the command, and takes a Node or a zone away.
A workload with a pod there is one prediction: how many of its pods get no other Node. A workload
without a row is the prediction that all get one.
"""

import json
from collections import Counter
from dataclasses import dataclass
from random import Random

import pytest

from lab.light.cluster import light_cluster
from lab.paths import WorldPaths
from tests.light.random_clusters import MOST_NODES, RandomCluster

SEEDS = range(30)
NO_ROW = {"pending_at_least": 0, "pending_at_most": 0, "loses_all_pods": False, "effect": None}


@dataclass(frozen=True)
class Prediction:
    seed: int
    workload: str
    row: dict
    lost_all: bool
    pending: int
    refusal: str | None
    # The pods that had no Node before the loss, and have one after it.
    newcomers: Counter

    @property
    def is_right(self):
        return self.row["pending_at_least"] <= self.pending <= self.row["pending_at_most"]

    @property
    def is_range(self):
        return self.row["pending_at_least"] < self.row["pending_at_most"]


@pytest.fixture(scope="module")
def played(tmp_path_factory, programs):
    """Return all predictions, and for each seed the lost claims as predicted and as they were."""
    predictions, claims = [], []
    with light_cluster(WorldPaths.of("risks", tmp_path_factory.mktemp("w")), programs) as cluster:
        cluster.add_workers(MOST_NODES // 2)
        world = RandomCluster(cluster)
        for seed in SEEDS:
            made, lost = play(cluster, world, seed)
            wrong = [one for one in made if not one.is_right]
            print(f"seed {seed}: {len(made)} predictions", *wrong, sep="\n  wrong: ", flush=True)
            predictions += made
            claims.append(lost)
            world.clear()
    return predictions, claims


def play(cluster, world, seed):
    random, is_zone = Random(seed), seed % 2 == 1  # noqa: S311
    nodes = world.build(random)
    zones, before = world.zones(), world.placed()
    victim = random.choice([name for name in nodes if any(name == at for _, at in before)])
    lost = [name for name in nodes if zones[name] == zones[victim]] if is_zone else [victim]
    risks = json.loads(cluster.regrow("risks", "-o", "json"))["risks"]
    field, name = ("zones", zones[victim]) if is_zone else ("nodes", victim)
    rows = {row["workload"]: row for row in risks if name in row[field]}
    lost_claims = world.claims_on(lost)

    world.remove(lost, is_zone=is_zone)

    had = Counter(workload for workload, _ in before)
    has = Counter(workload for workload, node in world.placed() if node not in lost)
    survivors, refusals = {one for one, node in before if node not in lost}, world.refusals()
    predictions = []
    for workload in sorted({one for one, node in before if node in lost}):
        row = rows.get(f"default/{workload}", NO_ROW)
        # Nothing creates a bare pod again, so it is not Pending either.
        pending = max(0, had[workload] - has[workload] - (row["effect"] == "gone"))
        lost_all, refusal = workload not in survivors, refusals.get(workload)
        predictions.append(Prediction(seed, workload, row, lost_all, pending, refusal, has - had))
    named = {claim for row in rows.values() for claim in row["claims"]}
    return predictions, (named, lost_claims)


def test_it_misses_no_workload_that_loses_all_its_pods(played):
    predictions, _ = played
    print(f"\n{sum(one.lost_all for one in predictions)} workloads lost all their pods")
    assert any(one.lost_all for one in predictions)
    assert [one for one in predictions if one.lost_all != one.row["loses_all_pods"]] == []


def test_it_misses_no_lost_data(played):
    _, claims = played
    print(f"\n{sum(len(lost) for _, lost in claims)} local volumes were lost")
    assert any(lost for _, lost in claims)
    assert [lost - named for named, lost in claims if not lost <= named] == []
    assert all(named == set() for named, lost in claims if not lost)


def test_95_percent_of_its_predictions_about_pending_pods_are_right(played):
    predictions, _ = played
    alarming = [one for one in predictions if one.pending or one.row["pending_at_most"]]
    for title, group in (("all", predictions), ("Pending pods predicted or seen", alarming)):
        right = [one for one in group if one.is_right]
        ranges = sum(one.is_range for one in right)
        print(f"\n{title}: {len(right)} of {len(group)} right, {ranges} of these as a range")
        assert len(right) >= 0.95 * len(group)
    print(Counter(one.row.get("cause") for one in alarming))
    # A range is easily right, so most must be one number.
    assert sum(one.is_range for one in predictions) < len(predictions) / 3
