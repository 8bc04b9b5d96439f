"""Clusters that lose their quorum in a fake world, and the end that each restore must reach."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from functions.control_planes.restore.observe_restore import read_evidence
from functions.control_planes.restore.restore_decision import automatic_remedy, choose_remedy
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.etcd.restore import NoRemedy, Obstacle, Remedy, RestoreRequest, Stage
from functions.domain.machine.facts import Unknown
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.settings import Settings
from infra.node.etcd_data.member_data import BUMP
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import command
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.simulations import ACTS, readiness
from tests.model.builders import ENVIRONMENT, WORKERS, machine
from tests.model.disks import FIRST_CLUSTER, Data
from tests.model.fakes import outside_of
from tests.model.world import World
from tests.model.worlds import API_TARGET_GROUP, CONTROL_PLANES, a_cluster, kill

FIRST, SECOND, THIRD, FOURTH, FIFTH = (machine(0xC1 + number) for number in range(5))
MINUTE = timedelta(minutes=1)
_RECOVERS_WITHIN = timedelta(hours=1)
_OFF = {
    "REGROW_FREQUENT_SNAPSHOT_S": "none",
    "REGROW_RESTORE_WAIT_S": "120",
    "REGROW_REPAIR_FLAPPING": "no",
    "REGROW_RENEW_DRAIN_FIRST": "no",
    "REGROW_REHEARSE": "no",
    "REGROW_SAVE_JOURNALS": "no",
}


def settings_with(restore: str, **others: str) -> Settings:
    """Return settings with the parts in `_OFF` disabled. `**DEFAULTS` enables them all."""
    chosen = {"REGROW_RESTORE": restore, "REGROW_AUTHORITIES_KEY": "alias/regrow-drill"}
    chosen["REGROW_BACK_UP_AUTHORITIES"] = "yes"
    return Settings.from_env(ENVIRONMENT | _OFF | chosen | others)


ASK, SURVIVOR, SNAPSHOT = map(settings_with, ("ask", "survivor", "snapshot"))
# An empty variable counts as not set.
DEFAULTS = dict.fromkeys(_OFF, "")


@dataclass
class Cluster:
    world: World
    drive: Drive

    @classmethod
    def of(cls, control_planes: int, settings: Settings, *, old_image: bool = False) -> Cluster:
        """Return a cluster whose snapshot, taken by Regrow itself, is about two minutes old."""
        world = a_cluster(2, control_planes=control_planes)
        world.snapshots.clear()
        world.lasting_snapshot = None
        world.disks.image_is_old = old_image
        world.disks.advance(world)
        cluster = cls(world, Drive(world, settings, next_sweep=world.now, weather=readiness))
        cluster.run(2 * MINUTE)
        assert world.snapshots
        return cluster

    def run(self, duration: timedelta) -> None:
        self.drive.run(duration)

    def run_until(self, has_happened: Callable[[], object]) -> None:
        end = self.world.now + _RECOVERS_WITHIN
        while not has_happened():
            assert self.world.now < end, f"it lacks {self.lacks()}; {self.story()}"
            self.drive.step()
            assert not self.world.violations, self.world.violations

    def lose(self, *machines: InstanceId, state: InstanceState = InstanceState.TERMINATED) -> None:
        self.world.mend()
        kill(self.world, *machines, state=state)
        self.world.mend()
        self.world.passes += [ReconcileRequest(one, f"EC2 says {state.value}") for one in machines]

    def break_hosts(self, *machines: InstanceId) -> None:
        self.world.mend()
        for one in machines:
            self.world.disks.broken_hosts.add(one)
            self.world.impaired[one] = self.world.silent[one] = self.world.now

    def data_of(self, one: InstanceId) -> Data:
        data = self.world.disks.of[one].data
        assert data is not None
        return data

    def change_data(self, one: InstanceId, *, behind: int = 0, intact: bool = True) -> None:
        data = self.data_of(one)
        self.world.disks.of[one].data = replace(
            data, revision=data.revision - behind, intact=intact
        )

    def shown(self) -> Remedy | NoRemedy:
        """Return what `regrow restore` shows."""
        settings = self.drive.settings
        evidence = read_evidence(outside_of(self.world), settings, now=self.world.now)
        return choose_remedy(evidence, settings.policy)

    def command(self, **request: object) -> dict[str, Any]:
        """Send a payload of `regrow restore`."""
        return dict(command(self, do="restore", **request))

    def ask(self) -> Remedy:
        """Agree to the remedy, as the operator does with `regrow restore`."""
        self.world.now += timedelta(seconds=1)
        remedy = self.shown()
        assert isinstance(remedy, Remedy), remedy
        self.world.restore_request = RestoreRequest.of(remedy, self.world.now)
        self.world.passes.append(ReconcileRequest(ALL_CONTROL_PLANES, "the operator asks"))
        return remedy

    @property
    def obstacle(self) -> Obstacle | None:
        """Return why Regrow begins nothing by itself now."""
        settings = self.drive.settings
        evidence = read_evidence(outside_of(self.world), settings, now=self.world.now)
        if isinstance(evidence, Unknown):
            return Obstacle.UNKNOWN
        remedy = automatic_remedy(evidence, settings.policy, settings.snapshot_every)
        return remedy.obstacle if isinstance(remedy, NoRemedy) else None

    @property
    def stage(self) -> Stage | None:
        return self.world.restore.stage if self.world.restore else None

    def story(self) -> list[str]:
        restore = self.world.restore
        return [*(step.text for step in restore.steps), restore.waits_for] if restore else []

    @property
    def alerts(self) -> list[str]:
        return [name.partition(" ")[0] for name, _ in self.world.alerts]

    def text_of(self, alert: str) -> str:
        """Return the last text of this alert."""
        return [text for name, text in self.world.alerts if name.partition(" ")[0] == alert][-1]

    def done(self, what: str) -> list[InstanceId]:
        return [InstanceId(whom) for effect, whom in self.world.effects if effect == what]

    def lacks(self) -> str | None:
        """Return what is still missing from a complete cluster, None if nothing is."""
        world = self.world
        world.mend()
        group = world.groups[CONTROL_PLANES]
        ours = {member.id for member in group.members}
        voters = {one.name for one in world.etcd.values() if one.voter and one.healthy}
        targets = {one for one, of in world.targets if of == API_TARGET_GROUP}
        workers = {member.id for member in world.groups[WORKERS].members}
        ready = {name for name, node in world.nodes.items() if node.ready}
        readers = [saved.reader for saved in world.disks.bucket.values()]
        needs = {
            "a closed restore": not (world.restore and world.restore.is_open),
            "an API": world.disks.api_answers,
            "all machines in service": len(ours) == group.in_service == group.desired,
            "their voters alone": voters == ours and len(world.etcd) == len(ours),
            "their targets alone": targets == ours,
            "their Ready Nodes alone": set(world.nodes) == ready == ours | workers,
            "Nodes without marks": not any(one.has_regrow_marks for one in world.nodes.values()),
            "closed cases": not (world.cases or world.places or world.admission),
            "closed joins": not any(join.is_open for join in world.joins.values()),
            "backups without a reader": not any([*readers, world.disks.authorities_reader]),
        }
        return next((need for need, is_met in needs.items() if not is_met), None)

    def recover(self) -> None:
        """Run until the cluster is complete. No worker may have been harmed on the way."""
        self.run_until(lambda: self.lacks() is None)
        world = self.world
        harm = [
            (what, whom)
            for what, whom in world.effects
            if what in ACTS - {"restart kubelet"} and _is_of_a_first_worker(whom)
        ]
        assert not harm, harm
        assert self.done("hook ran out") == []
        assert world.violations == []

    def assert_restored_from(self, data: Data, *, number: int = 1) -> None:
        """Assert that the cluster is a new one, which began with exactly this database."""
        assert self.world.disks.cluster not in (FIRST_CLUSTER, data.cluster)
        assert (
            self.world.disks.began_with[self.world.disks.cluster] == data.revision + BUMP * number
        )

    def assert_untouched(self) -> None:
        """Assert that no machine has been sent a step of a restore, or was stopped or started."""
        assert self.world.disks.sent == []
        assert self.done("stop") + self.done("start") + self.done("replace") == []
        assert self.world.violations == []


def _is_of_a_first_worker(whom: str) -> bool:
    return whom.startswith("uid-of-web-") or whom.endswith((machine(1), machine(2)))


HOUR = timedelta(hours=1)
INIT = settings_with("snapshot", **DEFAULTS)


def running(settings=INIT, size=3):
    cluster = Cluster.of(size, settings)
    cluster.world.launches[CONTROL_PLANES] = Launches((Launch(OLD, IMAGE),))
    group = cluster.world.groups[CONTROL_PLANES]
    members = tuple(replace(one, template=OLD) for one in group.members)
    cluster.world.groups[CONTROL_PLANES] = replace(group, members=members)
    cluster.run(20 * MINUTE)
    return cluster


def skip(cluster, duration):
    cluster.world.now += duration
    cluster.run(6 * MINUTE)


SLOWLY = timedelta(seconds=12)


def newest_snapshot(cluster: Cluster) -> Data:
    _, key = cluster.world.snapshots[-1]
    return cluster.world.disks.bucket[key].data


def two_survivors(cluster: Cluster, *, behind: InstanceId = SECOND) -> Cluster:
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.change_data(behind, behind=7)
    return cluster


# A fault at one of these calls leaves the world as a fault at the next call does.
READS = frozenset({
    "groups", "instances", "listed", "health", "records", "joins", "cases", "pauses", "restore",
    "restore_request", "first_control_plane", "stored_snapshot", "snapshot_begun", "flag_set_at",
    "lasting_snapshot",
    "last_control_plane_pass", "failed_status_checks", "etcd", "node", "inspect", "history",
    "membership", "restore_to_stop", "at_addresses",
})  # fmt: skip
