"""After a lost quorum, Regrow uses the first remedy that fits, and the cluster becomes complete."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.control_planes.restore.restore_workers import MOST_HISTORIES
from functions.domain.etcd.restore import RemedyKind, Stage
from functions.domain.machine.facts import Pause
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.errors import RetryableError
from infra.node.etcd_data.restore_record import FREEZING, RESTORED, RESTORING, STARTING
from tests.faults.helpers.restores import (
    ASK,
    FIRST,
    MINUTE,
    SECOND,
    SLOWLY,
    SNAPSHOT,
    SURVIVOR,
    THIRD,
    Cluster,
    newest_snapshot,
    two_survivors,
)
from tests.model.builders import ONE, TARGET_GROUP, WORKERS, machine
from tests.model.disks import FIRST_CLUSTER
from tests.model.world import Call, Crash
from tests.model.worlds import add_worker, listed_as, schedule


@pytest.mark.parametrize(("count", "lost"), [(3, (FIRST, THIRD)), (1, (FIRST,))])
def test_stopped_instances_are_started_again_and_nothing_is_lost(
    count: int, lost: tuple[InstanceId, ...]
) -> None:
    cluster = Cluster.of(count, SURVIVOR)
    cluster.lose(*lost, state=InstanceState.STOPPED)
    cluster.run(1.5 * MINUTE)
    cluster.assert_untouched()
    cluster.recover()
    assert sorted(cluster.done("start")) == list(lost)
    assert (cluster.world.disks.cluster, cluster.world.disks.sent) == (FIRST_CLUSTER, [])


@pytest.mark.parametrize(("count", "lost"), [(3, (FIRST, THIRD)), (1, (FIRST,))])
def test_instances_on_broken_hosts_move_to_other_hosts_and_nothing_is_lost(
    count: int, lost: tuple[InstanceId, ...]
) -> None:
    cluster = Cluster.of(count, SURVIVOR)
    cluster.break_hosts(*lost)
    cluster.run(4.5 * MINUTE)
    cluster.assert_untouched()
    cluster.recover()
    assert sorted(cluster.done("stop")) == sorted(cluster.done("start")) == list(lost)
    assert (cluster.world.disks.cluster, cluster.world.disks.sent) == (FIRST_CLUSTER, [])


@pytest.mark.before_release
def test_an_instance_whose_next_host_fails_too_is_stopped_only_once() -> None:
    cluster = Cluster.of(1, SURVIVOR)
    cluster.break_hosts(FIRST)
    cluster.run_until(lambda: cluster.done("start"))
    cluster.world.mends_at.clear()
    cluster.break_hosts(FIRST)
    cluster.run(30 * MINUTE)
    assert cluster.done("stop") == [FIRST]


@pytest.mark.before_release
def test_an_instance_is_started_as_soon_as_ec2_has_capacity_again() -> None:
    cluster = Cluster.of(1, SURVIVOR)
    cluster.break_hosts(FIRST)
    cluster.world.sold_out = True
    cluster.run(40 * MINUTE)
    assert (cluster.done("stop"), cluster.done("start")) == ([FIRST], [])
    cluster.world.sold_out = False
    cluster.recover()
    assert cluster.world.disks.cluster == FIRST_CLUSTER
    assert cluster.stage is Stage.DONE, cluster.story()
    assert "restore-failed" not in cluster.alerts


def test_an_instance_that_starts_late_has_ten_minutes_to_bring_the_quorum() -> None:
    cluster = Cluster.of(1, SURVIVOR)
    cluster.break_hosts(FIRST)
    cluster.world.sold_out = True
    cluster.run(12 * MINUTE)
    cluster.world.sold_out = False
    cluster.run_until(lambda: cluster.done("start"))
    started_at = cluster.world.now
    cluster.world.disks.of[FIRST].boots_until = started_at + 60 * MINUTE
    cluster.run_until(lambda: cluster.stage is Stage.FAILED)
    assert 10 * MINUTE <= cluster.world.now - started_at < 11 * MINUTE


@pytest.mark.slow
def test_a_stopped_minority_is_started_and_then_restored_from() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    cluster.lose(FIRST, state=InstanceState.STOPPED)
    data = cluster.data_of(FIRST)
    cluster.recover()
    cluster.assert_restored_from(data, number=2)


@pytest.mark.parametrize("reboots", [False, True])
def test_one_survivor_of_three_keeps_every_write_that_it_had_applied(reboots: bool) -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    if reboots:
        cluster.world.disks.reboot(cluster.world, FIRST)
    data = cluster.data_of(FIRST)
    cluster.run(2 * MINUTE)
    cluster.assert_untouched()
    assert "restore-planned" in cluster.alerts
    cluster.recover()
    cluster.assert_restored_from(data)
    assert cluster.world.member(FIRST)
    assert cluster.alerts.count("restore-finished") == 1
    assert str(data.revision) in cluster.text_of("restore-finished")
    assert newest_snapshot(cluster).cluster == cluster.world.disks.cluster


@pytest.mark.slow
@pytest.mark.parametrize(("ahead", "behind"), [(FIRST, SECOND), (SECOND, FIRST)])
def test_of_two_survivors_of_five_the_one_that_lags_is_terminated(
    ahead: InstanceId, behind: InstanceId
) -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR), behind=behind)
    data = cluster.data_of(ahead)
    cluster.recover()
    cluster.assert_restored_from(data)
    effects = cluster.world.effects
    assert effects.index(("begin starting", ahead)) < effects.index(("replace", behind))
    assert cluster.world.instances[behind].state is InstanceState.TERMINATED


def test_a_survivor_that_its_group_has_given_up_is_restored_and_then_replaced() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    listed_as(cluster.world, FIRST, "Terminating:Wait")
    cluster.lose(SECOND, THIRD)
    data = cluster.data_of(FIRST)
    cluster.recover()
    cluster.assert_restored_from(data)
    assert cluster.world.instances[FIRST].state is InstanceState.TERMINATED


@pytest.mark.parametrize("state", ["added", "learner", "voter"])
@pytest.mark.before_release
def test_a_quorum_that_is_lost_in_the_middle_of_a_join_is_restored(state: str) -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(THIRD)

    def has_come_so_far() -> bool:
        others = (FIRST, SECOND, THIRD)
        new = [one for one in cluster.world.etcd.values() if one.name not in others]
        return [("voter" if one.voter else "learner") if one.name else "added" for one in new] == [
            state
        ]

    cluster.run_until(has_come_so_far)
    cluster.lose(SECOND)
    if state == "voter":
        cluster.lose(FIRST)
        cluster.drive.settings = SNAPSHOT
    cluster.recover()
    assert cluster.world.disks.cluster != FIRST_CLUSTER


@pytest.mark.parametrize("reads_data", [True, False])
@pytest.mark.parametrize("asks", [True, False])
def test_a_newer_snapshot_wins_and_with_the_setting_survivor_waits_for_the_operator(
    asks: bool, reads_data: bool
) -> None:
    cluster = Cluster.of(3, SURVIVOR if asks else SNAPSHOT)
    cluster.world.disks.reads_data = reads_data
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, behind=1000)
    data = newest_snapshot(cluster)
    if asks:
        cluster.run(5 * MINUTE)
        assert not cluster.done("begin restoring")
        cluster.ask()
    cluster.recover()
    cluster.assert_restored_from(data, number=2 if asks and not reads_data else 1)


@pytest.mark.parametrize("count", [1, 3])
def test_with_no_control_plane_left_the_cluster_returns_with_the_snapshot(count: int) -> None:
    cluster = Cluster.of(count, SNAPSHOT)
    world, data, newer = cluster.world, newest_snapshot(cluster), machine(3)
    add_worker(world, newer)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    cluster.run(MINUTE)
    cluster.drive.checks_leases = True
    cluster.lose(*(FIRST, SECOND, THIRD)[:count])
    cluster.recover()
    cluster.assert_restored_from(data)
    assert [what for what, whom in world.effects if whom.endswith(newer)] == ["restart kubelet"]
    assert world.disks.initialised_by not in cluster.done("mint")
    assert f"{data.written_at:%F %T} UTC" in cluster.text_of("restore-finished")


@pytest.mark.before_release
def test_a_worker_that_was_replaced_after_the_snapshot_is_cleaned_up_again() -> None:
    cluster = Cluster.of(1, SNAPSHOT)
    world, gone = cluster.world, machine(3)
    add_worker(world, gone)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    world.snapshots.clear()
    cluster.run_until(lambda: world.snapshots)
    cluster.lose(gone)
    cluster.recover()
    cluster.lose(FIRST)
    cluster.recover()
    assert world.effects.count(("delete node", f"uid-of-{gone}")) == 2
    assert ONE in world.nodes


def a_drain_that_the_snapshot_lacks() -> Cluster:
    cluster = Cluster.of(1, SNAPSHOT)
    world = cluster.world
    notice = schedule(world, ONE, world.now + 5 * MINUTE)
    world.passes.append(ReconcileRequest(ONE, "AWS Health", notice=notice))
    cluster.run_until(lambda: (ONE, TARGET_GROUP) not in world.targets)
    cluster.lose(FIRST)
    world.scheduled.clear()
    return cluster


def report_of(cluster: Cluster) -> str:
    cluster.run_until(lambda: cluster.stage is Stage.DONE)
    return cluster.text_of("restore-finished")


def test_a_worker_whose_drain_the_snapshot_lacks_gets_requests_again() -> None:
    cluster = a_drain_that_the_snapshot_lacks()
    world, removed_by_hand = cluster.world, machine(2)
    world.targets.remove((removed_by_hand, TARGET_GROUP))
    report = report_of(cluster)
    cluster.run_until(lambda: cluster.lacks() is None)
    assert {one for one, of in world.targets if of == TARGET_GROUP} == {ONE}
    assert "paused machine" not in report
    assert "load balancers" not in report


@pytest.mark.slow
@pytest.mark.parametrize("answers", [True, False])
def test_among_many_workers_only_the_history_of_missing_targets_is_read(answers: bool) -> None:
    cluster = a_drain_that_the_snapshot_lacks()
    world = cluster.world
    for number in range(0x1000, 0x1000 + MOST_HISTORIES):
        add_worker(world, machine(number))
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=MOST_HISTORIES + 2)

    def refuse(call: Call) -> None:
        if call.method == "health" and cluster.stage is Stage.CLEANING and not answers:
            raise RetryableError("Rate exceeded")

    world.before = refuse
    world.calls.clear()
    report_of(cluster)
    assert (ONE, TARGET_GROUP) in world.targets
    histories = sum(call.method == "history" for call in world.calls)
    assert histories == (1 if answers else MOST_HISTORIES + 2)


@pytest.mark.parametrize(("paused", "restarted"), [(ONE, [machine(2)]), (WORKERS, [])])
def test_a_restore_changes_no_paused_worker_and_reports_what_is_left(
    paused: str, restarted: list[InstanceId]
) -> None:
    cluster = a_drain_that_the_snapshot_lacks()
    world = cluster.world
    world.pauses[paused] = Pause(paused, world.now + 120 * MINUTE, "disk check")
    report = report_of(cluster)
    assert cluster.done("restart kubelet") == restarted
    assert (ONE, TARGET_GROUP) not in world.targets
    assert "Regrow has not restarted the kubelets of paused machines" in report
    assert f"Regrow has deregistered {ONE}, and does not register paused machines" in report


@pytest.mark.parametrize("method", ["history", "register"])
def test_a_restore_reports_that_it_could_not_register_a_worker_again(method: str) -> None:
    cluster = a_drain_that_the_snapshot_lacks()

    def refuse(call: Call) -> None:
        if call.method == method and cluster.stage is Stage.CLEANING:
            raise RetryableError("Rate exceeded")

    cluster.world.before = refuse
    assert "Check that the load balancers have all workers: Rate exceeded" in report_of(cluster)


def test_a_step_that_fails_once_is_repeated() -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    data = cluster.data_of(FIRST)
    cluster.world.disks.failing.update([FREEZING, RESTORING, STARTING])
    cluster.recover()
    cluster.assert_restored_from(data)
    assert cluster.done("begin thawing") == []


@pytest.mark.slow
@pytest.mark.parametrize("phase", [FREEZING, RESTORING])
def test_a_step_that_fails_twice_puts_everything_back_and_waits_for_the_operator(
    phase: str,
) -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    disks = cluster.world.disks
    before = [cluster.data_of(one) for one in (FIRST, SECOND)]
    disks.failing[phase] = 100
    cluster.run(8 * MINUTE)
    assert cluster.stage is Stage.FAILED
    assert "No space left on device" in cluster.text_of("restore-failed")
    assert [cluster.data_of(one) for one in (FIRST, SECOND)] == before
    assert all(disks.of[one].runs_etcd and disks.of[one].runs_api for one in (FIRST, SECOND))
    assert {request.number for _, request in disks.sent} == {1}
    disks.failing.clear()
    cluster.ask()
    cluster.recover()
    cluster.assert_restored_from(before[0], number=2)


@pytest.mark.slow
@pytest.mark.parametrize("phase", [RESTORING, RESTORED, STARTING])
def test_if_the_chosen_machine_is_terminated_the_other_survivor_keeps_its_data(phase: str) -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    disks, spare = cluster.world.disks, cluster.data_of(SECOND)
    disks.work_takes = SLOWLY

    def terminate_in_that_phase(_: object) -> None:
        record = disks.of[FIRST].record
        if record and record.phase == phase and cluster.world.instances[FIRST].address:
            cluster.lose(FIRST)

    cluster.world.before = terminate_in_that_phase
    cluster.run_until(lambda: cluster.stage is Stage.FAILED)
    assert cluster.done("replace") + cluster.done("stop") == []
    assert cluster.ask().survivors == (SECOND,)
    cluster.recover()
    cluster.assert_restored_from(spare, number=2)


@pytest.mark.before_release
def test_while_the_chosen_machine_is_silent_the_other_survivor_stays_frozen() -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    disks = cluster.world.disks
    disks.work_takes = SLOWLY
    cluster.run_until(lambda: cluster.done("begin restoring"))
    disks.cut_off.add(FIRST)
    cluster.run(40 * MINUTE)
    assert not disks.of[SECOND].runs_etcd
    assert FIRST in cluster.text_of("restore-stuck")
    assert cluster.done("replace") + cluster.done("hook ran out") == []
    disks.cut_off.clear()
    cluster.run_until(lambda: cluster.stage in (Stage.DONE, Stage.FAILED))
    if cluster.stage is Stage.FAILED:
        cluster.ask()
    cluster.recover()


def test_an_etcd_that_the_operator_has_started_by_hand_holds_the_restore_back() -> None:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    world, disks = cluster.world, cluster.world.disks

    def move_the_manifests_back(_: object) -> None:
        if cluster.stage is Stage.RESTORING and not cluster.done("begin restoring"):
            disks.of[SECOND].runs_etcd = True
            world.after = lambda _: None
            raise Crash

    world.after = move_the_manifests_back
    cluster.run_until(lambda: cluster.stage is Stage.FAILED)
    assert cluster.done("begin restoring") == []
    assert SECOND in cluster.text_of("restore-failed")


def test_a_quorum_that_returns_by_itself_cancels_the_restore() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    world = cluster.world
    # Two machines have lost the mount of etcd's volume for a while.
    mounted = {one: world.disks.of[one] for one in (SECOND, THIRD)}
    world.disks.of |= {
        one: replace(disk, data=None, runs_etcd=False) for one, disk in mounted.items()
    }
    cluster.run_until(lambda: cluster.stage is Stage.WAITING)
    world.disks.of |= mounted
    cluster.recover()
    assert cluster.stage is Stage.CANCELLED
    cluster.assert_untouched()


def test_a_failing_snapshot_after_the_restore_keeps_no_replacement_out() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    cluster.world.snapshot_takes = timedelta(hours=1)
    cluster.recover()
    assert cluster.stage is Stage.DONE


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lost", "state", "kind"),
    [
        ((SECOND, THIRD), InstanceState.STOPPED, RemedyKind.START_INSTANCES),
        ((SECOND, THIRD), InstanceState.TERMINATED, RemedyKind.SURVIVOR),
        ((FIRST, SECOND, THIRD), InstanceState.TERMINATED, RemedyKind.SNAPSHOT),
    ],
)
def test_with_ask_regrow_waits_for_the_operator_and_then_begins_at_once(
    lost: tuple[InstanceId, ...], state: InstanceState, kind: RemedyKind
) -> None:
    cluster = Cluster.of(3, ASK)
    cluster.lose(*lost, state=state)
    cluster.run(5 * MINUTE)
    cluster.assert_untouched()
    assert any("regrow restore" in text for _, text in cluster.world.alerts)
    asked_at = cluster.world.now
    assert cluster.ask().kind is kind
    cluster.run_until(lambda: cluster.world.disks.api_answers)
    assert cluster.world.now - asked_at <= MINUTE
    cluster.recover()
