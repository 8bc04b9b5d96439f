"""The state machine of state_machine.py, with faults that spare no majority of etcd.

The world records a violation as soon as two etcd clusters could accept writes; see fake_disks.py.
At the end, the operator agrees to each remedy, and the cluster must become complete.
"""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import timedelta

from hypothesis import strategies as st
from hypothesis.stateful import initialize, invariant, rule

from functions.domain.policy import RestoreMode
from functions.domain.resources import InstanceId, InstanceState
from functions.domain.restore import NoRemedy, Obstacle, Remedy
from infra.node.restore_record import WHEN_DONE
from tests.faults.restores import MINUTE, SNAPSHOT, Cluster
from tests.faults.state_machine import Clusters, chance, pick
from tests.unit.functions.worlds import CONTROL_PLANES

_LOSSES = st.sampled_from(["terminated", "terminated", "stopped", "broken host"])


class ClustersThatLoseQuorums(Clusters):
    @initialize(
        workers=st.integers(1, 3),
        control_planes=st.sampled_from([5, 3, 1]),
        mode=st.sampled_from(list(RestoreMode)[::-1]),
        work_takes_s=st.sampled_from([0, 12, 70]),
        how=_LOSSES,
        survivors=st.sampled_from([2, 1, 0]),
        luck=chance,
    )
    def begin(
        self,
        workers: int,
        control_planes: int,
        mode: RestoreMode,
        work_takes_s: int,
        how: str,
        survivors: int,
        luck: random.Random,
    ) -> None:
        super().begin(workers, 1, 1, control_planes, luck.randrange(60), is_limited=False)
        self.drive.settings = replace(SNAPSHOT, policy=replace(SNAPSHOT.policy, restore=mode))
        self.cluster, self.disks = Cluster(self.world, self.drive), self.world.disks
        self.disks.work_takes = timedelta(seconds=work_takes_s)
        self.disks.advance(self.world)
        self.world.snapshots.clear()
        self.cluster.run_until(lambda: self.world.snapshots)
        self.helped_at = self.world.now
        self.lose_the_quorum(how, survivors, luck)
        self.run(timedelta(seconds=luck.choice([0, 125, 140])))

    def _spared(self, one: InstanceId | None) -> InstanceId | None:
        return one

    def _running(self) -> list[InstanceId]:
        members = self.world.groups[CONTROL_PLANES].members
        return sorted(member.id for member in members if self._runs(member.id))

    def _control_plane(self, number: int) -> InstanceId | None:
        running = self._running()
        return running[number % len(running)] if running else None

    @rule(how=_LOSSES, survivors=st.integers(0, 2), luck=chance)
    def lose_the_quorum(self, how: str, survivors: int, luck: random.Random) -> None:
        voters = [InstanceId(one.name) for one in self.world.etcd.values() if one.voter]
        running = [one for one in voters if self._runs(one)]
        luck.shuffle(running)
        for one in running:
            self.disks.disk(self.world, one).lag = luck.choice([0, 0, 5, 500])
        self.world.now += timedelta(seconds=1)
        lost = running[min(survivors, len(voters) // 2) :]
        if how == "broken host":
            self.cluster.break_hosts(*lost)
        else:
            self.cluster.lose(*lost, state=InstanceState(how))

    @rule(number=pick)
    def reboot_a_control_plane(self, number: int) -> None:
        if one := self._control_plane(number):
            self.disks.reboot(self.world, one)

    @rule(number=pick)
    def cut_off_a_control_plane(self, number: int) -> None:
        if one := self._control_plane(number):
            self.disks.cut_off ^= {one}

    @rule(number=pick)
    def terminate_a_control_plane(self, number: int) -> None:
        if one := self._control_plane(number):
            self.cluster.lose(one)

    @rule(phase=st.sampled_from(sorted(WHEN_DONE)), times=st.integers(1, 3))
    def a_step_fails(self, phase: str, times: int) -> None:
        self.disks.failing[phase] += times

    @rule(luck=chance)
    def commands_arrive_late(self, luck: random.Random) -> None:
        sent = self.disks.sent
        self.disks.deliver_late(self.world, luck.sample(sent, min(len(sent), 4)))

    @rule()
    def the_operator_asks(self) -> None:
        if not self.faults.any and isinstance(self.cluster.shown(), Remedy):
            self.cluster.ask()

    def needs(self, service: str, action: str, whom: str) -> bool:
        if service == "kubernetes":
            # A restore ends its spare machines and restarts the kubelets without asking Kubernetes.
            if action in ("replace", "restart kubelet") and self.disks.sent:
                return False
            # A restore may need a new machine, so a terminated one must not wait in its hook.
            instance = self.world.instances.get(InstanceId(whom))
            is_gone = instance is None or instance.state is InstanceState.TERMINATED
            if action == "abandon launch" and is_gone:
                return False
        return super().needs(service, action, whom)

    @invariant()
    def etcd_keeps_its_quorum(self) -> None:
        """The faults take the quorum here, so only the limit on learners is left."""
        if hasattr(self, "drive"):
            learners = [member.name for member in self.world.etcd.values() if member.is_learner]
            self.holds(len(learners) <= 1, f"learners: {learners}")

    def teardown(self) -> None:
        if hasattr(self, "disks"):
            self.disks.cut_off.clear()
            self.disks.broken_hosts.clear()
            self.disks.failing.clear()
        super().teardown()

    def the_operator_helps(self) -> None:
        """Every five minutes, do what the alerts ask for."""
        super().the_operator_helps()
        world = self.world
        if world.now - self.helped_at < 5 * MINUTE or (world.restore and world.restore.is_open):
            return
        self.helped_at = world.now
        shown = self.cluster.shown()
        if isinstance(shown, NoRemedy) and shown.obstacle is Obstacle.MAJORITY:
            with_data = [one for one in self._running() if self.disks.disk(world, one).joined]
            self.cluster.lose(with_data[-1])
        elif isinstance(shown, Remedy):
            self.cluster.ask()

    def lacks(self) -> str | None:
        return super().lacks() or self.cluster.lacks()
