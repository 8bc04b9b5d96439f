"""The last pods leave in a safe order, and the hook ends when nothing is left to wait for."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import Pod
from functions.errors import RetryableError
from tests.faults.comparison.playing import Play
from tests.faults.comparison.scenes import Event, Kind, Pool, Scene, Worker, Workload
from tests.faults.helpers.drains import alert_about_pods, seconds, with_pod
from tests.faults.helpers.zones import A
from tests.model.builders import NOW, ONE
from tests.model.worlds import interrupt, let_go

SECOND = timedelta(seconds=1)
STORAGE = Pod("system", "storage", "uid-of-storage", False, owner="storage", ready=True)


def with_volume(claim="default/data"):
    world = with_pod(claims=("default/data",))
    world.attachments[claim] = ONE
    world.stuck_attachments.add(claim)
    let_go(world, ONE)
    return world


@pytest.mark.parametrize(("detached_s", "completed_s"), [(10, 10), (600, 64)])
def test_the_hook_waits_up_to_a_minute_until_volumes_are_detached(detached_s, completed_s):
    def detach(world):
        if world.now >= NOW + detached_s * SECOND:
            world.attachments.clear()

    assert seconds(with_volume(), 2, detach)["complete hook"] == completed_s


def test_the_volume_of_a_pod_that_stays_does_not_hold_the_hook():
    world = with_volume("system/logs")
    world.pods[replace(STORAGE, is_daemonset=True, claims=("system/logs",))] = ONE
    assert seconds(world, 2)["complete hook"] < 10


def test_volumes_do_not_hold_the_hook_once_the_kubelet_is_silent():
    world = with_volume()
    at = seconds(world, 2, lambda world: world.silent.setdefault(ONE, NOW))
    assert at["complete hook"] < 60


@pytest.mark.parametrize("has_volumes", [True, False])
def test_unreadable_attachments_hold_the_hook_only_if_the_node_reports_volumes(has_volumes):
    def fail(call):
        if call.method == "attachments_of":
            raise RetryableError("504")

    world = with_volume()
    world.before = fail
    world.nodes[ONE] = replace(world.nodes[ONE], has_volumes_attached=has_volumes)
    assert seconds(world, 2)["complete hook"] == (64 if has_volumes else 4)


def test_a_pod_that_hangs_is_given_up_a_minute_after_its_grace_period_and_is_named():
    world = with_pod(is_terminating=True, deletion_deadline=NOW + 30 * SECOND)
    let_go(world, ONE)
    at = seconds(world, 3)
    assert 90 <= at["complete hook"] <= 92
    assert at.get("delete pod", 180) >= at["complete hook"]
    assert "default/web" in alert_about_pods(world)
    assert "REGROW_" not in alert_about_pods(world)


@pytest.mark.parametrize(
    ("priority", "begin", "evicted_s"),
    [
        (1000, let_go, range(1)),
        (2_000_001_000, let_go, range(100, 103)),
        (2_000_000_000, let_go, range(100, 103)),
        (2_000_001_000, interrupt, range(60, 80)),
        (2_000_000_000, interrupt, range(10, 13)),
    ],
)
def test_a_system_critical_pod_goes_last_while_time_allows(priority, begin, evicted_s):
    world = with_pod(is_terminating=True, deletion_deadline=NOW + 100 * SECOND)
    world.pods[replace(STORAGE, priority=priority)] = ONE

    def end(world):
        if world.now >= NOW + 100 * SECOND:
            world.pods = {pod: on for pod, on in world.pods.items() if pod.name != "web"}

    begin(world, ONE)
    assert seconds(world, 2, end)["evict pod"] // 1 in evicted_s


def test_a_pod_that_is_bound_just_after_the_cordon_is_evicted_too():
    world = with_pod()

    def bind(world):
        if world.now == NOW + 2 * SECOND:
            world.pods[STORAGE] = ONE

    let_go(world, ONE)
    seconds(world, 1, bind)
    assert world.effects.index(("evict pod", STORAGE.uid)) < world.effects.index(
        ("complete hook", ONE)
    )


def outcome_of(kind, workload):
    workers = (Worker(Pool("workers", (A,)), A, 4000),) * 3
    return Play(Scene(workers, (workload,), (Event(kind, 0, False),)), with_regrow=True).run()


@pytest.mark.parametrize(
    "kind", [Kind.SCALE_IN, Kind.SPOT, Kind.RENEWAL, Kind.AWS_REBOOT, Kind.CONDITION]
)
def test_two_replicas_on_one_node_are_never_down_together(kind):
    outcome = outcome_of(kind, Workload("web", homes=(0, 0), starts_s=20))
    assert outcome.down_s["web"] == 0


def evictions(outcome):
    return [line.split()[0] for line in outcome.story if "evict pod" in line]


def test_the_second_replica_goes_in_time_for_its_grace_period_if_the_first_starts_slowly():
    outcome = outcome_of(Kind.SPOT, Workload("web", homes=(0, 0), starts_s=300, ends_s=30))
    assert evictions(outcome) == ["0:01:00", "0:02:06"]


def test_replicas_go_together_if_another_node_has_a_ready_one():
    outcome = outcome_of(Kind.SCALE_IN, Workload("web", homes=(0, 0, 1)))
    assert evictions(outcome) == ["0:01:00"] * 2


def test_only_the_last_replica_of_a_system_workload_waits_for_other_pods():
    world = with_pod(is_terminating=True, deletion_deadline=NOW + 100 * SECOND)
    for name in ("one", "two"):
        world.pods[replace(STORAGE, name=name, uid=name, priority=2_000_001_000)] = ONE
    let_go(world, ONE)
    seconds(world, 1)
    assert sum(what == "evict pod" for what, _ in world.effects) == 1


def test_half_of_many_replicas_go_first():
    outcome = outcome_of(Kind.SCALE_IN, Workload("web", homes=(0,) * 4, starts_s=20))
    assert evictions(outcome) == ["0:01:00"] * 2 + ["0:01:20"] * 2
