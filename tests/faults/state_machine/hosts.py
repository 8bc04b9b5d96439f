"""Hosts boot slowly, drivers taint new Nodes, kubelets flap, and some hosts never return."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from functions.domain.objects.resources import InstanceId, InstanceState, Taint
from tests.faults.helpers.restores import MINUTE
from tests.model.world import World

DRIVER_TAINT = Taint("ebs.csi.aws.com/agent-not-ready", "NoExecute")
_CHECKS_FAIL_AFTER = 2 * MINUTE
_REPLACED_AFTER = 5 * MINUTE


@dataclass(frozen=True)
class Flaps:
    """A kubelet is silent for `down` and answers for `up`, in turn. Its pods go on running."""

    since: datetime
    until: datetime
    down: timedelta
    up: timedelta

    def silent_since(self, now: datetime) -> datetime | None:
        elapsed = (now - self.since) % (self.down + self.up)
        return now - elapsed if now < self.until and elapsed < self.down else None


@dataclass
class Hosts:
    """`lost` says since when each host is dead. EC2 calls it running, and fails its checks."""

    world: World
    boot_takes: timedelta
    driver_starts: bool = True
    lost: dict[InstanceId, datetime] = field(default_factory=dict)
    booting: dict[InstanceId, datetime] = field(default_factory=dict)
    flaps: dict[InstanceId, Flaps] = field(default_factory=dict)
    flapped_at: dict[InstanceId, datetime] = field(default_factory=dict)
    _silences: dict[InstanceId, datetime] = field(default_factory=dict)
    _tainted: set[InstanceId] = field(default_factory=set)

    def __post_init__(self) -> None:
        self._known = set(self.world.instances)

    def settle(self) -> None:
        self._boot()
        self._keep_lost()

    def flap(self) -> None:
        """A reboot that helps ends the flapping. So does any worse fault."""
        world = self.world
        for one, flaps in list(self.flaps.items()):
            self.flapped_at[one] = world.now
            own = self._silences.pop(one, None)
            is_down = one in world.disks.cut_off or one in self.lost or one in world.mends_at
            is_down |= world.instances[one].state is not InstanceState.RUNNING
            if is_down or world.silent.get(one, own) != own:
                del self.flaps[one]
            elif since := flaps.silent_since(world.now):
                world.silent[one] = self._silences[one] = since
            else:
                world.silent.pop(one, None)
                if world.now >= flaps.until:
                    del self.flaps[one]

    def fails_health_check(self, one: InstanceId) -> bool:
        return one in self.lost and self.world.now - self.lost[one] >= _REPLACED_AFTER

    def taint_nodes(self) -> None:
        """A Node has the taint from its first moment."""
        if self.driver_starts:
            self._tainted.clear()
        for name, node in self.world.nodes.items():
            if (name in self._tainted) != (DRIVER_TAINT in node.taints):
                others = tuple(taint for taint in node.taints if taint != DRIVER_TAINT)
                taints = (*others, DRIVER_TAINT) if name in self._tainted else others
                version = str(int(node.resource_version) + 1)
                self.world.nodes[name] = replace(node, taints=taints, resource_version=version)

    def _boot(self) -> None:
        world = self.world
        for one in sorted(world.instances.keys() - self._known):
            self._known.add(one)
            if not world.member(one):
                continue
            self.booting[one] = world.now + self.boot_takes
            if world.is_control_plane(one):
                disk = world.disks.disk(world, one)
                disk.boots_until = max(disk.boots_until, self.booting[one])
            else:
                world.mute.add(one)
                self._tainted.add(one)
        for one in [one for one, until in self.booting.items() if until <= world.now]:
            del self.booting[one]
            if one not in world.disks.of:
                world.mute.discard(one)

    def _keep_lost(self) -> None:
        world = self.world
        for one, since in list(self.lost.items()):
            if world.instances[one].state is not InstanceState.RUNNING:
                # A stopped instance starts on another host.
                del self.lost[one]
                world.mends_at[one] = world.now
                world.disks.broken_hosts.discard(one)
                continue
            world.silent.setdefault(one, since)
            world.impaired.setdefault(one, since + _CHECKS_FAIL_AFTER)
            world.unreachable.add(one)
            world.disks.broken_hosts.add(one)
            world.mended_by.pop(one, None)
            world.mends_at.pop(one, None)
