"""Compare a scene with the same scene without Regrow. This knows no exceptions.

Each event may cost a workload three more minutes without a serving pod, and three more minutes
below its PDB for each pod that it affects. A faulty machine adds one reboot. No volume may be lost
that would have survived. And where each pod has a place, Regrow must do its work.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass

from tests.faults.comparison.playing import Outcome, Play
from tests.faults.comparison.scenes import FAULTS, Budget, Event, Kind, Scene, Workload, scene_of

COMMAND = "python -m tests.faults.comparison"
EACH_EVENT_S, REBOOT_S = 180, 140
_PASSES_S = 10


@dataclass(frozen=True)
class Verdict:
    cause: str | None
    story: str
    cpu_s: float


def play(seed: int, *, in_detail: bool = False) -> Verdict:
    began, scene = time.process_time(), scene_of(seed)
    healed, alone = (Play(scene, with_regrow=one).run() for one in (True, False))
    faults = [*harms(scene, healed, alone), *omissions(scene, healed)]
    lines = [f"{COMMAND} --replay {seed}", str(scene), *healed.story]
    if in_detail:
        lines += ["--- without Regrow", *alone.story]
    events = " and ".join(sorted({one.kind.value for one in scene.events}))
    cause = f"{faults[0][0]} ({events})" if faults else None
    story = "\n".join([*lines, *(f"FAILED: {what}: {detail}" for what, detail in faults)])
    return Verdict(cause, story, time.process_time() - began)


def harms(scene: Scene, healed: Outcome, alone: Outcome) -> Iterator[tuple[str, str]]:
    reboots_s = REBOOT_S * sum(event.kind in FAULTS for event in scene.events)
    for one in filter(lambda one: _needs_a_place(one, scene), scene.workloads):
        affected = sum(max(1, _affected(one, event, scene)) for event in scene.events)
        for what, seconds, events in (
            ("a workload is down for longer", lambda of: of.down_s, len(scene.events)),
            ("a workload is below its PDB for longer", lambda of: of.short_s, affected),
        ):
            with_, without = seconds(healed)[one.name], seconds(alone)[one.name]
            allowed_s = EACH_EVENT_S * events + reboots_s
            if with_ > without + allowed_s:
                # If too little room is left, chance decides which workload gets it.
                unlucky = Play(scene, with_regrow=False, unlucky=one.name).run()
                without = max(without, seconds(unlucky)[one.name])
            if with_ > without + allowed_s:
                yield what, f"{one.name}, {with_:.0f} s instead of {without:.0f} s"
    if (lost := healed.lost_volumes - alone.lost_volumes) and not scene.is_disposable:
        yield "a volume is lost", ", ".join(sorted(lost))


def _needs_a_place(workload: Workload, scene: Scene) -> bool:
    return workload.kind != "Pod" and not (workload.volume == "local" and scene.is_disposable)


def _workers_of(event: Event, scene: Scene) -> list[int]:
    own, workers = scene.workers[event.worker], list(enumerate(scene.workers))
    if event.kind is Kind.RENEWAL:
        return [number for number, one in workers if one.pool == own.pool]
    if event.kind is Kind.ZONE_OUTAGE:
        return [number for number, one in workers if one.zone == own.zone]
    return [event.worker]


def _affected(workload: Workload, event: Event, scene: Scene) -> int:
    return sum(map(_workers_of(event, scene).__contains__, workload.homes))


def omissions(scene: Scene, healed: Outcome) -> Iterator[tuple[str, str]]:
    """Yield the work that Regrow has left undone, although one event alone left no excuse."""
    (event, *others), worker = scene.events, scene.events[0].worker
    pods = [one for number in _workers_of(event, scene) for one in scene.pods_on(number)]
    if others or any(one.opts_out or one.budget in (Budget.CLOSED, Budget.TWO) for one in pods):
        return
    is_easy = _has_places(worker, scene) and len(scene.workers) > 1
    # A pod without a place goes last, so its PDB must be able to spare all such pods at once.
    may_all_go = all(pods.count(one) <= one.most_unavailable for one in pods)
    # Only another worker can show that the plugin works elsewhere.
    is_repaired = is_easy or (event.kind is not Kind.NO_SANDBOX and may_all_go)
    if event.kind in FAULTS and is_repaired and worker not in healed.rebooted:
        yield "a faulty worker is not rebooted", f"worker {worker}"
    fits_successor = _fits_successor(worker, scene)
    is_sure = is_easy or (is_repaired and fits_successor and _is_known(worker, scene))
    may_be_replaced = is_sure and not scene.is_sold_out and not event.ends
    if event.kind in FAULTS and may_be_replaced and worker not in healed.replaced:
        yield "a worker that stays faulty is not replaced", f"worker {worker}"
    is_announced = event.kind in (Kind.AWS_REBOOT, Kind.RETIREMENT)
    if is_announced and is_easy and worker not in healed.emptied:
        yield "a worker is not drained before its maintenance", f"worker {worker}"
    if fits_successor and _comes_in_time(event, scene):
        for one in (one for one in pods if _needs_a_place(one, scene)):
            if healed.down_s[one.name] > one.ends_s + one.starts_s + _PASSES_S:
                yield "a pod does not wait for the successor", one.name
    if healed.wrong_sizes and event.kind is not Kind.RENEWAL:
        yield "a group does not end at its size", ", ".join(healed.wrong_sizes)
    if event.kind is Kind.RENEWAL and _successors_suffice(event, scene) and not healed.is_renewed:
        yield "a renewal does not finish", scene.workers[worker].pool.name


def _fits_successor(worker: int, scene: Scene) -> bool:
    """Return whether the next worker of its group could run all its pods, in whatever zone."""
    own, here = scene.workers[worker], scene.pods_on(worker)
    return sum(one.cpu for one in here) <= own.pool.cpu and not any(
        one.spreads
        or one.volume == "local"
        or (len(own.pool.zones) > 1 and (one.volume or one.apart == "zone"))
        for one in here
    )


def _is_known(worker: int, scene: Scene) -> bool:
    """Return whether workers of its group show what the next one has. One may be an accident."""
    pool = scene.workers[worker].pool
    return sum(one.pool == pool and one.cpu == pool.cpu for one in scene.workers) > pool.is_tainted


def _comes_in_time(event: Event, scene: Scene) -> bool:
    """Return whether Regrow can have the successor Ready before the pods must leave."""
    is_retired = event.kind is Kind.RETIREMENT and scene.settings != "off"
    return not scene.is_sold_out and (
        event.kind is Kind.REPLACE
        or (event.kind is Kind.SPOT and scene.joins_s <= 30)
        or (is_retired and _is_known(event.worker, scene) and len(scene.workers) > 1)
    )


def _has_places(worker: int, scene: Scene) -> bool:
    """Return whether each pod fits on another worker, even if all its neighbours go there too."""
    here, own = scene.pods_on(worker), scene.workers[worker]
    staying = [(one, home) for one in scene.workloads for home in one.homes if home != worker]

    def fits(index: int, target: int) -> bool:
        pod, neighbours = here[index], [*here[:index], *here[index + 1 :]]
        in_reach = pod.volume != "zonal" or scene.workers[target].zone == own.zone
        return in_reach and scene.admits(
            target, pod, [*staying, *((one, target) for one in neighbours)]
        )

    targets = [number for number in range(len(scene.workers)) if number != worker]
    return all(
        not one.spreads and one.volume != "local" and any(fits(index, to) for to in targets)
        for index, one in enumerate(here)
    )


def _successors_suffice(event: Event, scene: Scene) -> bool:
    """Return whether each successor can run whatever its old worker may have by then."""
    pool, workers = scene.workers[event.worker].pool, _workers_of(event, scene)
    drains_first = scene.settings != "off"
    is_bound = any(
        one.spreads
        or one.opts_out
        or one.volume == "local"
        or (len(pool.zones) > 1 and (one.volume or one.apart == "zone"))
        or one.budget in (Budget.CLOSED, Budget.TWO)
        or (one.budget is Budget.AT_CORDON and not drains_first)
        for one in scene.workloads
    )
    is_as_large = all(scene.workers[one].cpu <= pool.cpu for one in workers)
    return is_as_large and not is_bound and not scene.is_sold_out and len(workers) <= 6
