"""Play the story of a seed: a random cluster, random steps, and the recovery.

A step is a function of the cluster. A new feature adds its steps to `_FAMILIES`. Each cluster meets
only some families, because all faults at once would let no feature get far.
"""

from __future__ import annotations

import re
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from random import Random

from tests.faults.restores import MINUTE
from tests.faults.state_machine import (
    ageing,
    call_faults,
    etcd_faults,
    machine_faults,
    people,
    zone_faults,
)
from tests.faults.state_machine.cluster import Cluster, NoChoiceError
from tests.faults.state_machine.recovery import leave_alone, recover
from tests.faults.state_machine.rules import BrokenRule

Step = Callable[[Cluster], object]
COMMAND = "python -m tests.faults.state_machine"
STEPS = 12
"""The most steps of a story. Time may pass after each."""
_SPARING: list[Sequence[Step]] = [
    machine_faults.STEPS,
    call_faults.STEPS + people.PAUSES,
    zone_faults.STEPS,
]
_FAMILIES: list[Sequence[Step]] = [
    machine_faults.STEPS,
    call_faults.STEPS,
    etcd_faults.STEPS,
    people.REPLACEMENTS,
    people.SWITCHES,
    ageing.STEPS,
    zone_faults.STEPS,
]
_WAITS_S = (0, 0, 0, 1, 1, 5, 5, 20, 60, 130, 300, 600, 1800, 4200)


@dataclass(frozen=True)
class Outcome:
    cause: str | None
    story: str


def play(seed: int, *, in_detail: bool = False) -> Outcome:
    luck = Random(seed)  # noqa: S311
    cluster = Cluster(luck, spares_quorum=luck.random() < 0.2, in_detail=in_detail)
    cause = None
    try:
        cluster.run(2 * MINUTE, until=lambda: cluster.world.snapshots)
        _make_trouble(cluster)
        if luck.random() < 0.5:
            leave_alone(cluster)
        recover(cluster)
    except BrokenRule as broken:
        cause, end = broken.args[0], "; ".join(map(str, broken.args))
    except Exception as error:
        cause, end = f"{type(error).__name__} was raised", traceback.format_exc()
    cluster.tell("")
    cluster.tell(f"FAILED: {end}" if cause else "all rules have held")
    story = "\n".join([f"{COMMAND} --replay {seed}", *cluster.story])
    return Outcome(cause, re.sub(r"\bi-0+", "i-", story))


def _make_trouble(cluster: Cluster) -> None:
    luck = cluster.luck
    families = _SPARING
    if not cluster.spares_quorum:
        main = luck.choice([etcd_faults.STEPS, people.REPLACEMENTS])
        families = [main, *luck.sample(_FAMILIES, luck.randint(1, 3))]
    if luck.random() < 0.3:
        _take(cluster, machine_faults.joins)
    for _ in range(luck.randint(2, STEPS)):
        # Without a quorum, people mostly try to restore.
        urgent = [] if cluster.world.disks.has_quorum else [people.RESTORES] * 2
        while not _take(cluster, luck.choice(luck.choice([*families, *urgent]))):
            cluster.choices.clear()
        _wait(cluster)


def _take(cluster: Cluster, step: Step) -> bool:
    try:
        step(cluster)
    except NoChoiceError:
        return False
    cluster.tell(step.__name__.replace("_", " "))
    cluster.rules.check()
    cluster.settle(cluster.world)
    cluster.rules.check()
    cluster.drive.changed_at = cluster.world.now
    return True


def _wait(cluster: Cluster) -> None:
    duration = timedelta(seconds=cluster.luck.choice(_WAITS_S))
    # The check of Leases needs readings without gaps.
    cluster.drive.checks_leases = bool(cluster.world.silent) and duration < 3 * MINUTE
    cluster.run(duration, skips=not cluster.drive.checks_leases)
    cluster.drive.checks_leases = False


def search(seeds: range, say: Callable[[str], None]) -> list[int]:
    """Return the seeds that fail. Say them by cause, those with the shortest story first."""
    began = time.process_time()
    found = defaultdict(list)
    for count, seed in enumerate(seeds, 1):
        outcome = play(seed)
        if outcome.cause:
            found[outcome.cause].append((len(outcome.story), seed))
            say(f"{seed} fails: {outcome.cause}")
        if count % 250 == 0:
            say(f"{count} clusters, {sum(map(len, found.values()))} failed")
    for cause, failures in sorted(found.items()):
        say(f"{cause}: {' '.join(str(seed) for _, seed in sorted(failures))}")
    failed = sorted(seed for failures in found.values() for _, seed in failures)
    say(
        f"{len(failed)} of {len(seeds)} clusters failed, in {time.process_time() - began:.0f} CPU s"
    )
    return failed
