"""Simulate hundreds of machines that end together, with EC2's rate limits and time for each call.

The seed chooses how the events fall between two sweeps. Auto Scaling replaces the lost machines,
and their joins compete for the same functions and limits.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from functions.domain.objects.notice import SPOT_NOTICE
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState, Pod
from functions.settings import Settings
from lab.cloud.delays import AWS
from lab.cloud.throttling import NON_MUTATING, limit_of
from tests.faults.helpers.driving import run_for
from tests.faults.helpers.simulations import ENDS, MINUTE, a_large_cluster, acts, recovery
from tests.faults.helpers.timed_driving import TimedDrive, seconds
from tests.model.builders import SETTINGS
from tests.model.worlds import interrupt, listed_as, settle

PODS_EACH = 10
# Assumptions: from the taint until EBS has detached a volume, and from a launch until the kubelet
# asks for its certificate.
_DETACHES_IN = timedelta(seconds=15)
_BOOTS_IN = timedelta(seconds=60)
_GIVE_UP_AFTER = timedelta(hours=1)


@dataclass
class _Surroundings:
    """Does each second what happens without Regrow, but lets volumes and new machines take time."""

    drive: TimedDrive
    tainted_at: dict[str, datetime] = field(default_factory=dict)

    def __call__(self) -> None:
        world = self.drive.world
        detaching = {
            volume: name
            for volume, name in world.attachments.items()
            if name in world.nodes
            and world.nodes[name].out_of_service
            and world.now < self.tainted_at.setdefault(name, world.now) + _DETACHES_IN
        }
        settle(world)
        world.attachments |= detaching
        for launch in world.passes:
            world.mute.add(launch.instance)
            self.drive.announce(launch)
        world.passes.clear()
        world.mute = {
            one for one in world.mute if world.now < world.instances[one].launched_at + _BOOTS_IN
        }


def _begin(
    workers: int, affected: int, seed: int, settings: Settings
) -> tuple[TimedDrive, list[InstanceId]]:
    """Return a cluster that Regrow knows, and its workers in one zone. These have pods."""
    world, machines = a_large_cluster(workers, in_the_dark=affected)
    run_for(world, timedelta(seconds=1))
    world.now += timedelta(minutes=15)
    for one in machines:
        world.attachments[f"csi-of-{one}"] = one
        for name in (f"web-{number}-on-{one}" for number in range(PODS_EACH)):
            world.pods[Pod("default", name, f"uid-of-{name}", finished=False, owner="web")] = one
    world.told.clear()
    drive = TimedDrive(world, settings)
    chance = random.Random(seed)  # noqa: S311 - the printed seed reproduces the run
    drive.repeat(drive.sweep, first=world.now + chance.random() * MINUTE, every=MINUTE)
    drive.repeat(_Surroundings(drive), first=world.now, every=seconds(1))
    return drive, machines


def zone_is_terminated(
    workers: int, dead: int, seed: int = 1, *, announced: bool = True, settings: Settings = SETTINGS
) -> dict[str, Any]:
    """Terminate all instances of a zone, and go on until their groups are complete again.

    A machine is cleaned up when its Node is deleted and its lifecycle hook is completed.
    """
    drive, machines = _begin(workers, dead, seed, settings)
    world, began = drive.world, drive.world.now

    def tell(reason: str) -> None:
        for one in machines if announced else ():
            drive.announce(ReconcileRequest(one, reason))

    def auto_scaling_notices() -> None:
        for one in machines:
            listed_as(world, one, "Terminating:Wait")
        tell("its group terminates it")

    for one in machines:
        ended = replace(world.instances[one], state=InstanceState.TERMINATED, address=None)
        world.instances[one] = ended
    tell("EC2 says terminated")
    drive.at(began + seconds(AWS.autoscaling_notice_s), auto_scaling_notices)
    uids = [world.nodes[one].uid for one in machines]
    drive.run_until(lambda: bool(world.cases), at_most=_GIVE_UP_AFTER)
    drive.run_until(lambda: not world.cases, at_most=_GIVE_UP_AFTER)
    deleted_s = _last_s(drive, "delete node", uids, began)
    return {
        "machines": workers + 1,
        "terminated": dead,
        "all_tainted_s": _last_s(drive, "fence", uids, began),
        "all_cleaned_s": max(deleted_s, _last_s(drive, "complete hook", machines, began)),
        "all_closed_s": round((world.now - began).total_seconds()),
        "most_in_flight": world.most_in_flight,
        "ended_by_us": acts(world, ENDS),
        **_busiest(drive, began, [(world.now - began).total_seconds()]),
        **_profile(drive),
        **recovery(world, workers),
    }


def spot_is_interrupted(workers: int, interrupted: int, seed: int = 1) -> dict[str, Any]:
    """Interrupt many Spot instances at once, and go on until their groups are complete again.

    EC2's limits count until all are cordoned, and over the whole notice. Auto Scaling has one
    limit for all actions, and AWS does not publish it. That of one read action of EC2 stands in.
    """
    drive, machines = _begin(workers, interrupted, seed, SETTINGS)
    world, began = drive.world, drive.world.now
    sizes = {name: group.desired for name, group in world.groups.items()}
    for one in machines:
        drive.announce(ReconcileRequest(one, "Spot", notice=interrupt(world, one)))
    uids = [world.nodes[one].uid for one in machines]
    drive.run_until(lambda: False, at_most=SPOT_NOTICE - seconds(0.001))
    cordoned_s = _last_s(drive, "cordon", uids, began)
    notice_s = SPOT_NOTICE.total_seconds()
    allowed = NON_MUTATING.allowed_within(notice_s)
    figures = {
        "machines": workers + 1,
        "interrupted": interrupted,
        "all_cordoned_s": cordoned_s,
        "calls_until_cordoned": _calls_within(drive, began, cordoned_s).total(),
        "pods_left": sum(where in world.interrupted for where in world.pods.values()),
        **_busiest(drive, began, [min(cordoned_s, notice_s), notice_s]),
        **_profile(drive),
        "auto_scaling_percent": round(100 * drive.autoscaling_requests.total() / allowed),
        "early_successors": sum(("report", one) in drive.done_at for one in machines),
    }
    drive.run_until(lambda: bool(world.cases), at_most=MINUTE)
    drive.run_until(lambda: not (world.cases or world.mute), at_most=_GIVE_UP_AFTER)
    wrong_sizes = sum(
        (group.desired, len(group.members)) != (sizes[name],) * 2
        for name, group in world.groups.items()
    )
    return figures | {"wrong_sizes": wrong_sizes, "violations": len(world.violations)}


def _last_s(drive: TimedDrive, effect: str, subjects: Iterable[str], began: datetime) -> float:
    """Return when the last subject had the effect. One that never had it counts as an hour."""
    times = (drive.done_at.get((effect, one), began + _GIVE_UP_AFTER) for one in subjects)
    return round((max(times) - began).total_seconds(), 1)


def _calls_within(drive: TimedDrive, began: datetime, window_s: float) -> Counter[str]:
    return Counter(action for at, action in drive.ec2_requests if at <= began + seconds(window_s))


def _busiest(drive: TimedDrive, began: datetime, windows_s: Collection[float]) -> dict[str, Any]:
    """Return the action of EC2 and the window with the highest share of the allowed calls."""
    loads = [
        (calls, int(limit_of(action).allowed_within(window_s)), action, window_s)
        for window_s in windows_s
        for action, calls in _calls_within(drive, began, window_s).items()
    ]
    calls, allowed, action, window_s = max(loads, key=lambda load: load[0] / load[1])
    return {
        "busiest": action,
        "within_s": round(window_s),
        "calls": calls,
        "allowed_calls": allowed,
    }


def _profile(drive: TimedDrive) -> dict[str, Any]:
    return {
        "passes": dict(Counter(log["verdict"] for what, log in drive.world.told if what == "pass")),
        "ec2": dict(drive.throttle.calls),
        "throttled": drive.throttle.throttled.total(),
        "auto_scaling": dict(drive.autoscaling_requests),
        "alerts": len(drive.world.alerts),
    }
