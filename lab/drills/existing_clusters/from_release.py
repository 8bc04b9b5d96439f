"""Drills in which the released version installs Regrow as its manual says.

Then they follow the changelog's upgrade steps with default settings, and lose a machine.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from subprocess import CompletedProcess

from lab import plain
from lab.building.checkouts import checkout_of
from lab.cluster import Cluster, wait_for
from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.existing_clusters.install import ExistingDrill, install, lose_a_worker
from lab.drills.existing_clusters.own_cluster import OwnCluster, snapshots
from lab.drills.existing_clusters.terraform import terraform_user
from lab.paths import WorldError
from lab.progress import Progress
from lab.releases import RELEASED
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.checks.findings import Finding, judge_none

_HEALTHY_WITHIN_S = 480.0
"""A sweep must first save the CAs, and `regrow status` shows an alert for three more minutes."""


def with_release(
    start: Callable[..., Cluster], name: str, *, delays: str, progress: Progress
) -> Cluster:
    """Fetch the release's requirements first, because a world cannot reach PyPI."""
    with progress.watching(lambda: f"fetching the requirements of {RELEASED}"):
        checkout_of(RELEASED)
    return start(name, delays=delays, progress=progress)


def upgrade_installed(drill: ExistingDrill) -> None:
    released = _as_released(drill)
    install(released)
    released.regrow("heal", plain.GROUP, "--yes")
    _expect_healthy(released, "before the upgrade")

    _upgrade(drill, "install")
    _expect_upgraded(drill)
    lose_a_worker(drill)
    _expect_healthy(drill, "after the loss")


def upgrade_protected(cluster: OwnCluster) -> None:
    drill = cluster.drill
    replace(cluster, drill=_as_released(drill)).heal()
    cluster.wait("the release has saved a snapshot", lambda: bool(snapshots(drill)))

    with cluster.keeping_writes("the upgrade"):
        _upgrade(drill, "install", "protect")
    _expect_upgraded(drill)
    with cluster.without_denials(), cluster.keeping_writes("a follower dies"):
        victim = cluster.follower()
        kill(drill.cluster, [victim])
        drill.timeline.note(f"{victim} is terminated", milestone="terminated")
        cluster.wait(f"{victim} has left its group", lambda: victim not in cluster.machines())
        cluster.await_whole(after_alert=True)
    _expect_healthy(drill, "after the loss")


def upgrade_with_opentofu(drill: ExistingDrill) -> None:
    released = _as_released(drill)
    with terraform_user(drill) as user:
        released.regrow("install", "--write", str(user.written))
        user.apply("observe.yaml", heal=False)
        released.regrow("install", "--renew")
        user.apply("heal.yaml", "mark-pods.yaml", heal=True)
        drill.check("the workload runs", drill.pods_ready)
        _expect_healthy(released, "before the upgrade")

        drill.regrow("install", "--write", str(user.written))
        user.apply("observe.yaml", "heal.yaml", "mark-pods.yaml", heal=True)
        user.tofu.apply()
        drill.regrow("install", "--renew")
        _expect_upgraded(drill)
        lose_a_worker(drill)
        _expect_healthy(drill, "after the loss")
        drill.findings.append(judge_none("the next plan is empty", user.tofu.planned()))


def _as_released(drill: ExistingDrill) -> ExistingDrill:
    """Return the same drill with the release's command. The two share their findings."""
    return replace(drill, checkout=checkout_of(RELEASED))


def _upgrade(drill: ExistingDrill, *commands: str) -> None:
    for command in commands:
        drill.timeline.note(drill.regrow(command, "--dry-run"))
        drill.regrow(command, "--yes")


def _expect_upgraded(drill: ExistingDrill) -> None:
    functions = drill.cluster.client("lambda").list_functions()["Functions"]
    versions = {one["Environment"]["Variables"][VERSION_VARIABLE] for one in functions}
    is_upgraded = versions == {own_version()}
    drill.findings.append(Finding("all functions have this version", is_upgraded, f"{versions}"))
    _expect_healthy(drill, "after the upgrade")


def _expect_healthy(drill: ExistingDrill, when: str) -> None:
    """Wait until `regrow status` exits with status 0. The finding shows its last answer."""
    runs: list[CompletedProcess[str]] = []

    def is_healthy() -> bool:
        runs.append(drill.run("status"))
        return runs[-1].returncode == 0

    with suppress(WorldError):
        wait_for("a healthy cluster", is_healthy, within_s=_HEALTHY_WITHIN_S, every_s=5)
    last, promise = runs[-1], f"`regrow status` exits with status 0 {when}"
    drill.timeline.note(last.stdout + last.stderr)
    drill.findings.append(Finding(promise, last.returncode == 0, last.stdout.partition("\n")[0]))
