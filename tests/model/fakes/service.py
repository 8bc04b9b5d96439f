"""What all fakes share: each call is counted, and a test can make it fail."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta

from functions.domain.machine.health import LEASE_TIMEOUT
from functions.domain.objects.resources import (
    Group,
    GroupInstance,
    InstanceId,
    InstanceState,
)
from functions.domain.policy.repair_policy import (
    FAST_REPLACE_TAG,
)
from functions.errors import (
    FailureKind,
    RetryableError,
)
from tests.model.builders import SETTINGS
from tests.model.world import Call, World

RUNS = (InstanceState.PENDING, InstanceState.RUNNING)


@dataclass
class FakeService:
    world: World
    service: str

    @contextmanager
    def call(self, method: str, items: int = 0) -> Iterator[World]:
        with self.world.lock:
            call = Call(len(self.world.calls) + 1, self.service, method, items)
            self.world.calls.append(call)
            self.world.mend()
        self.world.before(call)
        with self.world.lock:
            if self.service in ("kubernetes", "joining") and not self.world.disks.api_answers:
                raise RetryableError(
                    "Kubernetes does not answer: connection refused",
                    kind=FailureKind.KUBERNETES_SILENT,
                )
            yield self.world
        self.world.after(call)

    def judge_rung(self, what: str, one: InstanceId) -> None:
        """Record a violation if a repair step takes down a healthy machine.

        Also record a violation if too many other machines are already down.
        """
        world, repair, limits = self.world, SETTINGS.policy.repair, SETTINGS.policy.limits
        silent_for = world.now - world.silent.get(one, world.now)
        impaired_for = world.now - world.impaired.get(one, world.now)
        impaired = min(silent_for, impaired_for) >= repair.impaired_after
        group = world.group_of(one) if world.member(one) else Group("", "", None, 0, (), ())
        node = world.node_of(one)
        if group.tags.get(FAST_REPLACE_TAG) != "no" and node and node.unreachable_since:
            impaired = min(silent_for, impaired_for) > timedelta(0)
        # A flapping machine works at this moment. Its drain was judged when it began.
        signs = world.reports_a_fault(one) or (node and node.draining_for_reboot_since(world.now))
        if silent_for < repair.silent_after and not impaired and not signs:
            world.violations.append(f"{one} was {what}, and nothing was wrong with it")
        # If the group is complete, its machines that terminate or are in standby are not missing.
        whole = group.in_service >= group.desired
        ours = [
            there
            for there in group.members
            if not (whole and (there.terminating or there.in_standby))
        ]
        down = [there.id for there in ours if there.id != one and self._is_down(there)]
        if len(down) + 1 > max(limits.group_floor, limits.group_percent * len(ours) // 100):
            world.violations.append(f"{one} was {what} while {down} were down")
        voters = [there for there in world.etcd.values() if there.voter]
        live = [
            there.name
            for there in voters
            if there.responds and self._runs(there.name) and there.name != one
        ]
        if world.is_control_plane(one) and len(live) <= len(voters) // 2:
            world.violations.append(f"{one} was {what}, and etcd cannot do without it")

    def _runs(self, name: str) -> bool:
        there = self.world.instances.get(InstanceId(name))
        return there is not None and there.state is InstanceState.RUNNING

    def _is_down(self, there: GroupInstance) -> bool:
        silent_for = self.world.now - self.world.heard_at(there.id)
        return not self._runs(there.id) or not there.in_service or silent_for >= LEASE_TIMEOUT
