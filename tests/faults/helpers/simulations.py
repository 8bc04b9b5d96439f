"""Simulate problems that only show over hours or with hundreds of machines.

The scenarios are a zone outage, a day of flapping, launches that never join, and lost events. Each
simulation returns its figures. `python -m bench --simulations` runs them at full size.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from functions.domain.machine.health import LEASE_TIMEOUT
from functions.domain.objects.resources import Condition, InstanceId, InstanceState, Role
from tests.faults.helpers.driving import Drive
from tests.model.builders import SETTINGS, WORKERS, machine
from tests.model.world import World
from tests.model.worlds import a_cluster, add_group, add_worker, kill, settle

ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
OTHERS = "drill-worker-others"
ACTS = frozenset({
    "abandon launch", "complete hook", "cordon", "delete node", "delete pod", "deregister",
    "evict pod", "fence",
    "move leader", "reboot", "remove member", "replace", "restart containerd", "restart kubelet",
    "restore",
    "suspend launch", "terminate",
})  # fmt: skip
# With these actions, Regrow terminates a running machine.
ENDS = frozenset({"abandon launch", "replace", "terminate"})
MINUTE = timedelta(minutes=1)
_FIRST = 0x10000


def a_large_cluster(workers: int, *, in_the_dark: int) -> tuple[World, list[InstanceId]]:
    """Return a cluster with two worker groups in three zones, and its workers in the first zone.

    `in_the_dark` is the number of workers in the first zone.
    """
    world = a_cluster(0)
    add_group(world, OTHERS, 0)
    dark = []
    for number in range(workers):
        new = machine(_FIRST + number)
        zone = ZONES[0] if number < in_the_dark else ZONES[1 + number % 2]
        add_worker(world, new, group_name=(WORKERS, OTHERS)[number % 2], zone=zone)
        dark += [new] if zone == ZONES[0] else []
    for name in (WORKERS, OTHERS):
        world.groups[name] = replace(world.groups[name], desired=len(world.groups[name].members))
    return world, dark


def readiness(world: World) -> None:
    """Update the Ready conditions, as the kubelets and the node lifecycle controller do.

    A Node is Ready as long as its kubelet sends heartbeats.
    """
    for name, node in world.nodes.items():
        there = world.machine_of(name)
        silent_for = world.now - world.heard_at(InstanceId(name))
        ready = (
            there is not None
            and there.state is InstanceState.RUNNING
            and silent_for < LEASE_TIMEOUT
        )
        if node.ready != ready:
            version = str(int(node.resource_version) + 1)
            status = "True" if ready else "Unknown"
            said = Condition(
                "Ready",
                status,
                "" if ready else "NodeStatusUnknown",
                since=world.now,
                heartbeat_at=world.now,
            )
            world.nodes[name] = replace(
                node, ready=ready, resource_version=version, conditions=(said,)
            )
        elif ready and node.conditions:
            world.nodes[name] = replace(
                node,
                conditions=tuple(replace(one, heartbeat_at=world.now) for one in node.conditions),
            )


def acts(world: World, kinds: frozenset[str] = ACTS) -> dict[str, int]:
    """Count how often Regrow took each kind of action."""
    return dict(Counter(what for what, _ in world.effects if what in kinds))


# --- A zone fails


def zone_falls_silent(
    workers: int, in_the_dark: int, *, lasting: timedelta = timedelta(minutes=30)
) -> dict[str, Any]:
    """Cut off all machines of a zone at once, while EC2 reports their instances as running.

    All of them except one come back later.
    """
    world, dark = a_large_cluster(workers, in_the_dark=in_the_dark)
    drive = Drive(world, SETTINGS, weather=readiness, checks_leases=True)
    drive.run(timedelta(minutes=5))
    threshold = world.now + LEASE_TIMEOUT
    told = _noting_alerts(world)
    world.silent = dict.fromkeys(dark, world.now)
    world.unreachable = set(dark)
    drive.run(lasting)
    figures: dict[str, Any] = {
        "machines": len(world.instances),
        "groups": sum(group.role is Role.WORKER for group in world.groups.values()),
        "silent": len(dark),
        "silent_for_s": int(lasting.total_seconds()),
        "acts": acts(world),
        "alerts": len(told),
        "alert_after_threshold_s": (told[0][0] - threshold).total_seconds() if told else None,
    }
    bad, *well = dark
    for one in well:
        del world.silent[one]
        world.unreachable.remove(one)
    back_at, before = world.now, len(told)
    while world.now < back_at + timedelta(hours=1) and bad in world.nodes:
        drive.step()
    figures["left_over_is_gone_after_s"] = (world.now - back_at).total_seconds()
    drive.run(timedelta(minutes=5))
    # Regrow ends only a part of the healthy replacements in an hour.
    drive.checks_leases = False
    while world.now < back_at + timedelta(hours=4) and world.zones.record.needs_pass:
        world.now += timedelta(hours=1)
        drive.run(timedelta(minutes=6))
    figures["acts_after"] = acts(world)
    figures["alerts_after"] = len(told) - before
    return figures | recovery(world, workers)


# --- A day of flapping


@dataclass
class Flapping:
    """Gives single machines random faults that all stay below their thresholds.

    A seed determines the faults. A kubelet is silent or reports NotReady for up to 170 s, and
    Regrow waits 180 s. Status checks fail for up to two hours. During that time, the kubelet is
    silent for less than the 120 s that Regrow then waits. Conditions of the node-problem-detector
    appear and never clear. Every host answers probes, so no silent kubelet has a second witness.
    """

    random: random.Random
    machines: Sequence[InstanceId]
    begins: datetime
    ends: dict[tuple[str, InstanceId], datetime] = field(default_factory=dict)
    next_at: dict[tuple[str, InstanceId], datetime] = field(default_factory=dict)
    flaps: Counter[str] = field(default_factory=Counter)

    def __call__(self, world: World) -> None:
        for one in self.machines:
            failing = ("status checks", one) in self.ends
            down_s = 115 if failing else 170
            self._flap("silent", one, world, most_s=down_s, apart_s=3600, unless=("not Ready",))
            self._flap("not Ready", one, world, most_s=down_s, apart_s=3600, unless=("silent",))
            self._flap(
                "status checks",
                one,
                world,
                most_s=7200,
                apart_s=14400,
                unless=("silent", "not Ready"),
            )
            self._flap("sticky", one, world, most_s=10**6, apart_s=43200)
            self._show(one, world)

    def _flap(
        self,
        kind: str,
        one: InstanceId,
        world: World,
        *,
        most_s: int,
        apart_s: int,
        unless: tuple[str, ...] = (),
    ) -> None:
        """Begin or end one kind of fault on a machine."""
        key, now = (kind, one), world.now
        if key in self.ends:
            if now >= self.ends[key]:
                del self.ends[key]
            return
        due = self.next_at.setdefault(
            key, self.begins + timedelta(seconds=self.random.uniform(0, apart_s))
        )
        if now >= due and not any((other, one) in self.ends for other in unless):
            lasts = timedelta(seconds=self.random.uniform(1, most_s))
            self.ends[key], self.next_at[key] = now + lasts, now + lasts + self._pause(apart_s)
            self.flaps[kind] += 1
            if kind == "silent":
                world.silent[one] = now
            if kind == "status checks":
                world.impaired[one] = now

    def _pause(self, apart_s: int) -> timedelta:
        return timedelta(seconds=self.random.uniform(30, apart_s))

    def _show(self, one: InstanceId, world: World) -> None:
        """Show the current faults of a machine in its status checks and on its Node."""
        for kind, failing in (("silent", world.silent), ("status checks", world.impaired)):
            if (kind, one) not in self.ends:
                failing.pop(one, None)
        there = world.nodes.get(one)
        if there is None:
            return
        down = (("not Ready", one) in self.ends) or world.now - world.silent.get(
            one, world.now
        ) >= LEASE_TIMEOUT
        own_word = ("not Ready", one) in self.ends
        said = next(
            (condition for condition in there.conditions if condition.type == "Ready"), None
        )
        status = "False" if own_word else "Unknown" if down else "True"
        since = said.since if said and said.status == status else world.now
        shown = [
            Condition(
                "Ready",
                status,
                "KubeletNotReady" if own_word else "",
                since=since,
                heartbeat_at=world.now,
            )
        ]
        if ("sticky", one) in self.ends:
            shown.append(
                Condition(
                    "KernelDeadlock",
                    "True",
                    "DockerHung",
                    since=self.begins,
                    heartbeat_at=self.begins,
                )
            )
        if there.conditions != tuple(shown):
            version = str(int(there.resource_version) + 1)
            world.nodes[one] = replace(
                there, ready=not down, resource_version=version, conditions=tuple(shown)
            )


def flapping(
    seed: int, *, hours: float = 24, workers: int = 6, control_planes: int = 3
) -> dict[str, Any]:
    """Let all machines flap below the thresholds, and report Regrow's actions. None is allowed."""
    world = a_cluster(workers, control_planes=control_planes)
    chance = random.Random(seed)  # noqa: S311 - the printed seed reproduces the run
    for number, one in enumerate(sorted(world.instances)):
        world.instances[one] = replace(world.instances[one], zone=ZONES[number % 3])
    world.now += timedelta(seconds=chance.uniform(0, 60))
    world.reachable = set(world.instances)
    weather = Flapping(chance, tuple(world.instances), world.now)
    drive = Drive(world, SETTINGS, next_sweep=world.now, weather=weather, checks_leases=True)
    drive.run(timedelta(hours=hours))
    return {
        "seed": seed,
        "hours": hours,
        "machines": len(world.instances),
        "flaps": dict(weather.flaps),
        "acts": acts(world),
        "violations": len(world.violations),
    }


# --- Launches that never join


def never_joins(*, lasting: timedelta = timedelta(hours=1), missing: int = 1) -> dict[str, Any]:
    """Kill workers, and let no new machine join for the time `lasting`. After that, all join."""
    world = a_cluster(3, volumes=False)
    began = world.now
    broken = True
    launched: list[datetime] = []

    def weather(_: World) -> None:
        new = [
            one.id
            for one in world.groups[WORKERS].members
            if one.pending and one.id not in world.stuck
        ]
        launched.extend(world.instances[one].launched_at for one in new if one not in seen)
        seen.update(new)
        if broken:
            world.stuck.update(new)

    seen: set[InstanceId] = set()
    drive = Drive(world, SETTINGS, next_sweep=world.now, weather=weather, settles=_with(weather))
    kill(world, *(machine(number) for number in range(1, missing + 1)))
    drive.run(lasting)
    broken_s = int((world.now - began).total_seconds())
    given_up = acts(world).get("abandon launch", 0)
    alerts = [alert for alert, _ in world.alerts]
    broken = False
    while world.cases and world.now < began + timedelta(hours=6):
        drive.step()
    return {
        "broken_for_s": broken_s,
        "missing": missing,
        "launches": len(launched),
        "launches_in_any_hour": max(
            sum(timedelta(0) <= b - a < timedelta(hours=1) for b in launched) for a in launched
        ),
        "given_up": given_up,
        "alerts_of_the_brake": sum(alert.startswith("launches-suspended") for alert in alerts),
        "alerts_of_launches": sum(alert.startswith("launch-failed") for alert in alerts),
        "whole_after_s": int((world.now - began).total_seconds()),
    } | recovery(world, 3)


def _with(weather: Callable[[World], None]) -> Callable[[World], None]:
    def settles(world: World) -> None:
        settle(world)
        weather(world)

    return settles


# --- Events that never arrive


def events_dropped(seed: int, *, deaths: int = 4, workers: int = 8) -> dict[str, Any]:
    """Kill machines one after another at random times, and deliver no events.

    Measure how long it takes until a pass finds each machine dead.
    """
    world = a_cluster(workers, pods_each=1, volumes=False, control_planes=3)
    chance = random.Random(seed)  # noqa: S311 - the printed seed reproduces the run
    drive = Drive(world, SETTINGS, next_sweep=world.now, settles=_deaf)
    found: dict[str, float] = {}
    for _ in range(deaths):
        drive.run(timedelta(seconds=chance.uniform(0, 600)))
        victims = [
            one.id for group in world.groups.values() for one in group.members if one.in_service
        ]
        victim = chance.choice(victims)
        if world.is_control_plane(victim) and not _whole_control_plane(world):
            victim = next(one for one in victims if not world.is_control_plane(one))
        world.now += timedelta(seconds=chance.uniform(0, 60))
        kill(world, victim)
        died, heard = world.now, len(world.told)
        while victim not in found and world.now < died + timedelta(minutes=10):
            drive.step()
            for what, fields in world.told[heard:]:
                if what == "pass" and fields["machine"] == victim and fields["verdict"] == "dead":
                    found.setdefault(victim, (world.now - died).total_seconds())
            heard = len(world.told)
    drive.run(timedelta(minutes=20))
    return {
        "seed": seed,
        "deaths": deaths,
        "found": len(found),
        "found_after_s_at_most": round(max(found.values()), 1),
    } | recovery(world, workers)


def _deaf(world: World) -> None:
    """Let the world act, but drop the launch notifications of Auto Scaling."""
    heard = len(world.passes)
    settle(world)
    del world.passes[heard:]


def _whole_control_plane(world: World) -> bool:
    return len(world.etcd) == 3 and all(
        member.voter and world.instances[InstanceId(member.name)].state is InstanceState.RUNNING
        for member in world.etcd.values()
    )


def _noting_alerts(world: World) -> list[tuple[datetime, str]]:
    """Return a list that collects the time and the subject of each alert from now on."""
    told: list[tuple[datetime, str]] = []

    def note(call: object) -> None:
        if getattr(call, "method", "") == "send":
            told.append((world.now, world.alerts[-1][0]))

    world.after = note
    return told


def recovery(world: World, workers: int) -> dict[str, Any]:
    """Return whether the cluster has recovered, and the number of safety violations."""
    groups = [group for group in world.groups.values() if group.role is Role.WORKER]
    in_service = [member.id for group in groups for member in group.members if member.in_service]
    ready = [one for one in in_service if one in world.nodes and world.nodes[one].ready]
    whole = len(in_service) == len(ready) == workers and not world.cases
    return {"whole": whole, "violations": len(world.violations)}
