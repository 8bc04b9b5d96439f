"""A restore deletes the tokens and the uploaded certificates of ended joins again."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.control_planes.restore.restore_joins import clean_up_joins
from functions.domain.etcd.restore import Source, Stage
from functions.domain.objects.join_records import Admission, JoinState
from functions.domain.objects.resources import InstanceId, Role
from functions.errors import RetryableError
from functions.reconcile.ports import JoinResult
from tests.faults.helpers.protected import HEAL, Protected
from tests.faults.helpers.restores import FIRST, MINUTE, SECOND, SNAPSHOT, SURVIVOR, THIRD, Cluster
from tests.model.builders import NOW, WORKERS, join, machine
from tests.model.fakes import outside_of
from tests.model.fakes.joining import FakeJoining
from tests.model.world import Call, World
from tests.model.worlds import CONTROL_PLANES, a_cluster, launch

NEW = machine(0xE1)


def joined_during_the_snapshot(cluster: Cluster, group: str) -> Cluster:
    world = cluster.world
    world.groups[group] = replace(world.groups[group], desired=world.groups[group].desired + 1)
    launch(world, NEW, group_name=group)
    cluster.run_until(lambda: NEW in world.disks.tokens)
    world.disks.save_snapshot(world, FIRST, world.snapshots[-1][1])
    cluster.recover()
    assert (world.disks.tokens, world.disks.uploaded_for) == (set(), None)
    return cluster


def all_lost_after_a_join(group: str) -> Cluster:
    cluster = joined_during_the_snapshot(Cluster.of(1, SNAPSHOT), group)
    world = cluster.world
    cluster.lose(*(member.id for member in world.groups[CONTROL_PLANES].members))
    return cluster


def is_cleaned(cluster: Cluster) -> bool:
    return cluster.stage in (Stage.SAVING, Stage.DONE)


@pytest.mark.parametrize("group", [WORKERS, CONTROL_PLANES])
def test_what_a_snapshot_brings_back_of_a_join_is_deleted_again(group: str) -> None:
    cluster = all_lost_after_a_join(group)
    disks = cluster.world.disks
    cluster.run_until(lambda: is_cleaned(cluster))
    assert NEW not in disks.tokens
    assert disks.uploaded_for != NEW
    cluster.recover()
    assert "ended join" not in cluster.text_of("restore-finished")


def test_a_token_that_a_lagging_survivor_still_has_is_deleted_again() -> None:
    cluster = joined_during_the_snapshot(Cluster.of(3, SURVIVOR), WORKERS)
    cluster.lose(SECOND, THIRD)
    cluster.world.disks.tokens.add(NEW)
    cluster.recover()
    assert cluster.world.disks.tokens == set()


@pytest.mark.parametrize(
    ("method", "left"),
    [("revoke_again", "Bootstrap tokens"), ("delete_certificates", "kube-system/kubeadm-certs")],
)
def test_a_failed_deletion_is_reported_and_does_not_delay_the_restore(
    method: str, left: str
) -> None:
    def fail(call: Call) -> None:
        if call.method == method and not is_cleaned(cluster):
            raise RetryableError("no answer")

    cluster, undisturbed = (all_lost_after_a_join(CONTROL_PLANES) for _ in range(2))
    cluster.world.before = fail
    for one in (cluster, undisturbed):
        one.run_until(lambda one=one: one.stage is Stage.DONE)  # type: ignore[misc]
    assert cluster.world.now == undisturbed.world.now
    report = cluster.text_of("restore-finished")
    assert left in report
    assert report.count(": no answer") == 1


def test_a_cluster_without_secure_joins_is_restored_without_mint() -> None:
    cluster = Protected.at(HEAL)
    cluster.lose(SECOND, THIRD)
    cluster.run(2 * MINUTE)
    cluster.ask()
    cluster.until(cluster.is_whole)
    assert not {call.method for call in cluster.world.calls} & {
        "revoke_again",
        "delete_certificates",
    }


def with_an_upload_after(joined: InstanceId) -> World:
    world = a_cluster(1)
    world.joins[joined] = join(joined, JoinState.ENDED, role=Role.CONTROL_PLANE)
    world.disks.uploaded_for = joined
    return world


def upload_stays(world: World, *, written_after_minutes: int = 0) -> bool:
    source = Source(FIRST, 1, NOW + written_after_minutes * MINUTE)
    assert clean_up_joins(source, outside_of(world), now=NOW + 30 * MINUTE) == []
    return world.disks.uploaded_for is not None


@pytest.mark.parametrize(("minutes", "stays"), [(-4, True), (-3, False), (14, False), (15, True)])
def test_an_upload_from_outside_the_time_of_a_join_stays(minutes: int, stays: bool) -> None:
    assert upload_stays(with_an_upload_after(NEW), written_after_minutes=minutes) is stays


@pytest.mark.parametrize(("role", "stays"), [(Role.CONTROL_PLANE, True), (Role.WORKER, False)])
def test_the_upload_stays_while_a_control_plane_joins(role: Role, stays: bool) -> None:
    world = with_an_upload_after(NEW)
    world.joins[SECOND] = join(SECOND, role=role)
    assert upload_stays(world) is stays


def test_the_upload_stays_for_an_admitted_control_plane_without_a_token() -> None:
    world = with_an_upload_after(NEW)
    world.admission = Admission(SECOND, NOW + 40 * MINUTE, NOW + 29 * MINUTE)
    assert upload_stays(world)


def test_it_is_reported_if_mint_does_not_reach_the_api_server() -> None:
    class WithoutApi(FakeJoining):
        def revoke_again(self) -> JoinResult:
            return JoinResult("held", "connection refused")

    world = with_an_upload_after(NEW)
    ports = replace(outside_of(world), joining=WithoutApi(world, "joining"))
    (note,) = clean_up_joins(Source(FIRST, 1, NOW), ports, now=NOW)
    assert note.endswith("could not delete them: connection refused")
