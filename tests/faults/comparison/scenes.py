"""Random scenes: a cluster, its workloads, and what happens to it. They know nothing of Regrow."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum
from random import Random

ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")


@dataclass(frozen=True)
class Pool:
    """A worker group. New machines get `cpu`. With `is_tainted`, only its own pods run there."""

    name: str
    zones: tuple[str, ...]
    cpu: int = 4000
    is_tainted: bool = False
    gpus: int = 0


@dataclass(frozen=True)
class Worker:
    pool: Pool
    zone: str
    cpu: int


class Budget(Enum):
    NONE = "no PDB"
    ONE = "maxUnavailable 1"
    HALF = "maxUnavailable 50%"
    CLOSED = "maxUnavailable 0"
    TWO = "two PDBs"
    AT_CORDON = "opens at the cordon"


@dataclass(frozen=True)
class Workload:
    """`homes` has the number of the worker of each replica. `cpu` is in thousandths."""

    name: str
    kind: str = "Deployment"
    homes: tuple[int, ...] = ()
    cpu: int = 500
    pool: Pool | None = None
    has_host_port: bool = False
    # A required anti-affinity: "host" or "zone".
    apart: str = ""
    # A topology spread over the zones, with a skew of one.
    spreads: bool = False
    # "zonal" or "local"
    volume: str = ""
    budget: Budget = Budget.NONE
    opts_out: bool = False
    has_empty_dir: bool = False
    starts_s: int = 30
    ends_s: int = 10

    @property
    def gpus(self) -> int:
        return self.pool.gpus if self.pool else 0

    @property
    def most_unavailable(self) -> int:
        """Return how many pods its PDB can do without, once it is open."""
        replicas = len(self.homes)
        limits = {Budget.NONE: replicas, Budget.HALF: (replicas + 1) // 2, Budget.CLOSED: 0}
        return limits.get(self.budget, 1)


class Kind(Enum):
    AWS_REBOOT = "AWS announces a reboot"
    RETIREMENT = "AWS announces a stop"
    SPOT = "a Spot interruption"
    REBALANCE = "a rebalance recommendation"
    SCALE_IN = "a scale-in"
    REPLACE = "regrow replace"
    RENEWAL = "a renewal"
    FLAPPING = "a kubelet flaps"
    CONDITION = "a listed condition"
    NO_SANDBOX = "a network plugin breaks"
    ZONE_OUTAGE = "a zone is dark for eight minutes"


FAULTS = (Kind.FLAPPING, Kind.CONDITION, Kind.NO_SANDBOX)
_MINUTES = {Kind.RENEWAL: 50, Kind.FLAPPING: 80, Kind.CONDITION: 30, Kind.NO_SANDBOX: 40}
_MINUTES |= {Kind.ZONE_OUTAGE: 40, Kind.AWS_REBOOT: 26, Kind.RETIREMENT: 26}


@dataclass(frozen=True)
class Event:
    """`ends`: a reboot cures the fault, or AWS cancels what it has announced."""

    kind: Kind
    worker: int
    ends: bool = True


@dataclass(frozen=True)
class Scene:
    """`settings` is "defaults", "repair" for `heal --repair`, or "off" without optional parts."""

    workers: tuple[Worker, ...]
    workloads: tuple[Workload, ...] = ()
    events: tuple[Event, ...] = ()
    settings: str = "defaults"
    has_autoscaler: bool = False
    is_sold_out: bool = False
    is_disposable: bool = False
    # From the start of a launch until its Node is Ready.
    joins_s: int = 90
    holds_launches: bool = True
    pools: tuple[Pool, ...] = field(init=False)

    def __post_init__(self):
        object.__setattr__(self, "pools", tuple(dict.fromkeys(one.pool for one in self.workers)))

    @property
    def minutes(self) -> int:
        return max(_MINUTES.get(event.kind, 16) for event in self.events)

    def pods_on(self, worker: int) -> list[Workload]:
        return [one for one in self.workloads for home in one.homes if home == worker]

    def admits(self, worker: int, workload: Workload, others: list[tuple[Workload, int]]) -> bool:
        """Return whether a further pod fits, if `others` has each pod with its worker."""
        there = self.workers[worker]
        beside = [one for one, home in others if home == worker]
        in_zone = [one for one, home in others if self.workers[home].zone == there.zone]
        return (
            workload.pool == (there.pool if there.pool.is_tainted else None)
            and sum(one.cpu for one in (workload, *beside)) <= there.cpu
            and sum(one.gpus for one in (workload, *beside)) <= there.pool.gpus
            and not (workload.has_host_port and any(one.has_host_port for one in beside))
            and not (
                workload.apart and workload in (in_zone if workload.apart == "zone" else beside)
            )
        )

    def __str__(self) -> str:
        lines = [
            f"settings: {self.settings}, autoscaler {self.has_autoscaler}, sold out "
            f"{self.is_sold_out}, disposable {self.is_disposable}, joins in {self.joins_s} s, "
            f"launch hook {self.holds_launches}",
            *map(str, self.pools),
            *(
                f"worker {n}: {one.pool.name} {one.zone} {one.cpu}"
                for n, one in enumerate(self.workers)
            ),
            *(str(replace(one, pool=one.pool and one.pool.name)) for one in self.workloads),
            *(f"{one.kind.value}: worker {one.worker}, ends {one.ends}" for one in self.events),
        ]
        return "\n".join(lines)


def scene_of(seed: int) -> Scene:
    luck = Random(seed)  # noqa: S311
    scene = Scene(
        tuple(_workers(luck)),
        settings=luck.choice(["off", "repair", "defaults", "defaults"]),
        has_autoscaler=luck.random() < 0.15,
        is_sold_out=luck.random() < 0.1,
        is_disposable=luck.random() < 0.1,
    )
    scene = replace(scene, workloads=tuple(_workloads(scene, luck)), events=_events(scene, luck))
    is_renewed = any(event.kind is Kind.RENEWAL for event in scene.events)
    return replace(
        scene,
        joins_s=luck.choice([30, 30, 90, 240]),
        holds_launches=is_renewed or scene.settings == "repair" or luck.random() < 0.6,
    )


def _workers(luck: Random) -> list[Worker]:
    count = luck.choice([1, 2, 2, 3, 3, 3, 3, 4, 4, 5, 6, 8, 12])
    zones = ZONES[: min(count, luck.choice([1, 3, 3]))]
    launched = luck.choice([4000, 4000, 4000, 2000, 8000])
    pools = [Pool("general", zones, launched)] * len(zones)
    if luck.random() < 0.3:
        pools = [Pool(f"zone-{zone[-1]}", (zone,), launched) for zone in zones]
    sizes = luck.choice([[4000], [4000], [2000, 4000, 8000]])
    workers = [
        Worker(pools[n % len(zones)], zones[n % len(zones)], luck.choice(sizes))
        for n in range(count)
    ]
    if count > 2 and luck.random() < 0.3:
        special = Pool("special", ZONES[:1], is_tainted=True, gpus=luck.choice([0, 1]))
        taken = luck.choice([1, 2])
        workers[-taken:] = [Worker(special, ZONES[0], 4000)] * taken
    return workers


def _workloads(scene: Scene, luck: Random) -> list[Workload]:
    """Add workloads until the cluster is as full as chosen. Some clusters have only plain ones."""
    wanted = luck.choice([0, 0.15, 0.3, 0.5, 0.7, 0.85, 1]) * sum(one.cpu for one in scene.workers)
    rarity = luck.choice([0, 1, 1, 2])
    pods: list[tuple[Workload, int]] = []
    found = []
    for number in range(4 + 3 * len(scene.workers)):
        if sum(one.cpu for one, _ in pods) >= wanted:
            break
        workload, homes = _workload(f"w{number}", scene, luck, rarity), []
        for _ in range(1 if workload.kind in ("Job", "Pod") else luck.choice([1, 1, 2, 2, 3, 5])):
            places = [n for n in range(len(scene.workers)) if scene.admits(n, workload, pods)]
            if workload.spreads:
                places = _least_used_zones(scene, places, homes)
            if places:
                homes.append(luck.choice(places))
                pods.append((workload, homes[-1]))
        if homes:
            found.append(replace(workload, homes=tuple(homes)))
    return found


def _least_used_zones(scene: Scene, places: list[int], homes: list[int]) -> list[int]:
    used = [scene.workers[home].zone for home in homes]
    least = min(used.count(one.zone) for one in scene.workers)
    return [one for one in places if used.count(scene.workers[one].zone) == least]


def _workload(name: str, scene: Scene, luck: Random, rarity: int) -> Workload:
    def has(share: float) -> bool:
        return luck.random() < share * rarity

    kind = luck.choice(["Deployment"] * 6 + ["StatefulSet"] * 3 + ["Job", "Pod"])
    tainted = [pool for pool in scene.pools if pool.is_tainted]
    budgets = [Budget.NONE, Budget.NONE, Budget.ONE, Budget.ONE, Budget.HALF]
    if has(0.1):
        budgets = [Budget.CLOSED, Budget.TWO, Budget.AT_CORDON]
    pool = tainted[0] if tainted and luck.random() < 0.4 else None
    return Workload(
        name,
        kind,
        cpu=luck.choice([100, 250, 500, 500, 1000, 1500, 3000]),
        pool=pool,
        has_host_port=has(0.06),
        apart=luck.choice(["host", "host", "zone"]) if has(0.15) else "",
        spreads=kind == "Deployment" and not pool and has(0.08),
        volume=luck.choice(["zonal"] * 3 + ["local"]) if kind == "StatefulSet" and has(0.7) else "",
        budget=Budget.NONE if kind in ("Job", "Pod") else luck.choice(budgets),
        opts_out=has(0.03),
    )


def _events(scene: Scene, luck: Random) -> tuple[Event, ...]:
    """Two events have different workers. They may have one cause, which may reach a third."""
    kinds = [*Kind, Kind.SPOT, Kind.AWS_REBOOT, Kind.RENEWAL, Kind.CONDITION, Kind.NO_SANDBOX]
    if scene.settings == "off":
        kinds = [kind for kind in kinds if kind not in (Kind.FLAPPING, Kind.NO_SANDBOX)]
    workers = luck.sample(range(len(scene.workers)), len(scene.workers))
    first = Event(luck.choice(kinds), workers.pop(), luck.random() < 0.6)
    if first.kind is Kind.ZONE_OUTAGE:
        # The control plane is in the first zone.
        others = [n for n, one in enumerate(scene.workers) if one.zone != ZONES[0]]
        return (replace(first, worker=luck.choice(others)),) if others else _events(scene, luck)
    if not workers or luck.random() < 0.6:
        return (first,)
    if first.kind is not Kind.RENEWAL and luck.random() < 0.4:
        alike = workers[: luck.choice([1, 2]) if first.kind in FAULTS else 1]
        return (first, *(replace(first, worker=one) for one in alike))
    kinds = [kind for kind in kinds if kind not in (first.kind, Kind.ZONE_OUTAGE)]
    return first, Event(luck.choice(kinds), workers.pop(), luck.random() < 0.6)
