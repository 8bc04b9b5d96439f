"""The certificates and databases of the control planes in a fake world, and the tasks on them."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from functions.domain.etcd.upkeep import (
    YEAR,
    Certificate,
    DatabaseSize,
    Outcome,
    Report,
    Task,
    Upkeep,
)
from functions.domain.objects.resources import InstanceId
from tests.model.builders import NOW

if TYPE_CHECKING:
    from tests.model.world import World

QUOTA = 2 << 30
_STOP_THE_MEMBER = (Task.RENEW_CERTIFICATES, Task.DEFRAGMENT)


@dataclass
class Upkeeps:
    """By default, Regrow has just asked, so that short stories need not know of this."""

    stored: Upkeep | None = field(
        default_factory=lambda: Upkeep(NOW, NOW + timedelta(minutes=65), NOW)
    )
    authority_since: datetime = NOW - timedelta(days=1)
    issued_at: dict[InstanceId, datetime] = field(default_factory=dict)
    sizes: dict[str, int] = field(default_factory=dict)
    # The bytes of current objects, and of what a compaction removes.
    data: int = QUOTA // 100
    history: int = 0
    takes: timedelta = timedelta(seconds=8)
    failing: Counter[InstanceId] = field(default_factory=Counter)
    working: dict[InstanceId, tuple[Task, datetime]] = field(default_factory=dict)
    ended: dict[InstanceId, dict[Task, Outcome]] = field(default_factory=dict)
    has_ca_keys: bool = True

    def certificate(self, world: World, one: InstanceId) -> Certificate:
        begin = self.issued_at.get(one, world.instances[one].launched_at)
        return Certificate("/etc/kubernetes/pki/apiserver.crt", begin, begin + YEAR)

    def is_away(self, world: World, one: InstanceId) -> bool:
        """Return whether its member of etcd answers nobody."""
        task, end = self.working.get(one, (None, world.now))
        # The member stops in the last step of its task.
        is_stopped = task in _STOP_THE_MEMBER and end - world.now < timedelta(seconds=30)
        return is_stopped or self.certificate(world, one).not_after <= world.now

    def fill(self, world: World, *, size: float, data: float, history: float = 0) -> None:
        """The values are shares of the quota."""
        self.sizes = {member.name: int(size * QUOTA) for member in world.etcd.values()}
        self.data, self.history = int(data * QUOTA), int(history * QUOTA)
        if size >= 1:
            first = min(world.etcd)
            world.etcd[first] = replace(world.etcd[first], alarms=("NOSPACE",))

    def report(self, world: World, one: InstanceId) -> Report:
        if one in self.working:
            return Report(works_on=self.working[one][0])
        since, in_use = self.authority_since, self.data + self.history
        return Report(
            self.certificate(world, one),
            Certificate("/etc/kubernetes/pki/ca.crt", since, since + 10 * YEAR),
            database=DatabaseSize(self.sizes.get(one, in_use), in_use, QUOTA),
            ended=dict(self.ended.get(one, {})),
            has_ca_keys=self.has_ca_keys,
        )

    def start(self, world: World, one: InstanceId, task: Task) -> None:
        if self.working:
            world.violations.append(f"{one} began {task.value} beside {self.working}")
        if not all(member.voter and member.responds for member in world.etcd_seen):
            world.violations.append(f"{one} began {task.value}, and not all voters had answered")
        world.did(task.value, one, machine=None)
        self.working[one] = (task, world.now + self.takes)

    def advance(self, world: World) -> None:
        for one, (task, end) in list(self.working.items()):
            if end <= world.now:
                del self.working[one]
                error = "No space left on device" if self.failing[one] > 0 else ""
                self.failing[one] -= bool(error)
                self.ended.setdefault(one, {})[task] = Outcome(end, error)
                if not error:
                    self._finish(world, one, task)

    def _finish(self, world: World, one: InstanceId, task: Task) -> None:
        if task is Task.RENEW_CERTIFICATES:
            self.issued_at[one] = world.now
        elif task is Task.COMPACT:
            self.history = 0
        elif task is Task.DEFRAGMENT:
            self.sizes[one] = self.data + self.history
        else:
            for id_, member in world.etcd.items():
                if self.sizes.get(member.name, 0) >= QUOTA:
                    world.violations.append(f"NOSPACE was cleared, and {member.name} is full")
                world.etcd[id_] = replace(member, alarms=())
