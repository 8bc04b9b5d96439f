"""`python -m lab drill`: run a drill, on a new cluster or on a running one."""

from __future__ import annotations

import json
import os
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from lab import cluster as local_cluster
from lab.building.build import build
from lab.building.checkouts import checkout_of
from lab.building.modules import PATCHED_ETCD, build_storage_driver, compiled
from lab.building.services import build_with_services
from lab.cluster import Cluster
from lab.drills import existing_kinds
from lab.drills.existing_clusters.install import ExistingKind, play_drill
from lab.drills.kinds import KINDS, Kind
from lab.drills.records import RECORDS
from lab.drills.run import run
from lab.paths import CHECKOUT, WorldError, WorldPaths, is_up
from lab.progress import Progress
from lab.releases import RELEASED
from lab.versions import UPGRADED_FROM, UPGRADED_TO, VARIABLE, chosen, chosen_etcd
from lab.worlds.world import World
from regrow.checks.page import drill_page
from regrow.texts.page import render

_OWN_CLUSTER = "this drill makes its own cluster"


def drill(
    name: str, world: str, delays: str, progress: Progress, *, control_planes: int | None = None
) -> bool:
    """Run a drill, write its record and print its summary. Return whether the cluster healed.

    - `name` is a key in `kinds.KINDS` or in `existing_kinds.KINDS`.
    - `world` is the name of the world. If it runs but does not fit the drill, it is replaced.
    - `delays` is the speed of the simulated AWS: `instant`, `aws` or `slow`.
    - `control_planes` is their required number. The default is what the drill needs.

    The world is stopped after a drill of `existing_kinds`, and after a drill that cannot be undone.
    """
    if name in existing_kinds.KINDS:
        if control_planes not in (None, 1):
            raise WorldError(f"The drill {name} chooses its control planes itself.")
        return _drill_existing(existing_kinds.KINDS[name], world, delays, progress)
    kind = KINDS[name]
    if kind.storage:
        build_storage_driver(progress)
    if kind.deploys_released:
        with progress.watching(lambda: f"fetching the requirements of {RELEASED}"):
            checkout_of(RELEASED)
    if kind.upgrades_kubernetes:
        os.environ[VARIABLE] = UPGRADED_FROM.minor
        (build_with_services if kind.services else build)(progress, UPGRADED_TO)
        compiled(PATCHED_ETCD, progress)
    cluster = _cluster(world, delays, kind, control_planes, progress)
    progress.say(_introduction(kind))
    try:
        record = run(cluster, kind, progress.say)
        _report(record)
    finally:
        if kind.ends_world:
            cluster.world.down()
            progress.say(
                f"world {world!r} is ended: the cluster cannot be restored after this drill"
            )
    return bool(record["healed"])


def _introduction(kind: Kind | ExistingKind) -> str:
    """Return the line that says what a drill does and what it proves."""
    return f"drill {kind.name}: {kind.about}. It proves that {kind.proves}."


def _drill_existing(kind: ExistingKind, world: str, delays: str, progress: Progress) -> bool:
    """Start a world without Regrow, run the drill, and stop the world."""
    if is_up(WorldPaths.of(world)):
        _stop(world, _OWN_CLUSTER, progress)
    cluster = kind.start(world, delays=delays, progress=progress)
    try:
        progress.say(_introduction(kind))
        record = play_drill(cluster, kind, progress.say)
    finally:
        cluster.world.down()
    _report(record)
    return bool(record["healed"])


def _report(record: dict[str, Any]) -> None:
    """Write the record and its page, and print the summary.

    The files are `NAME.json` and `NAME.html` in RECORDS. They replace the last run of this drill.
    """
    RECORDS.mkdir(parents=True, exist_ok=True)
    path = RECORDS / f"{record['drill']}.json"
    record_json = json.dumps(record, indent=2)
    path.write_text(record_json + "\n")
    page = path.with_suffix(".html")
    html = render(drill_page(record))
    page.write_text(html)
    summary_lines = summary(record, page)
    print("\n".join(summary_lines), flush=True)


def _cluster(
    name: str, delays: str, kind: Kind, control_planes: int | None, progress: Progress
) -> Cluster:
    """Enter the running world with this name if it fits the drill, and otherwise a new one."""
    if is_up(WorldPaths.of(name)):
        # A process cannot leave a world's network, so another one looks.
        with ProcessPoolExecutor(1) as pool:
            misfit = pool.submit(_misfit, name, delays, kind.name, control_planes).result()
        if not misfit:
            progress.say(f"using world {name!r}, which is up")
            return local_cluster.enter(World.find(name))
        _stop(name, misfit, progress)
    return local_cluster.up(
        name,
        delays=delays,
        workers=kind.workers,
        control_planes=control_planes or kind.control_planes,
        services=kind.services,
        zones=kind.zones,
        code=checkout_of(RELEASED) if kind.released_image else None,
        creator=checkout_of(RELEASED) if kind.released_stacks else CHECKOUT,
        progress=progress,
    )


def _stop(name: str, why: str, progress: Progress) -> None:
    progress.say(f"replacing world {name!r}, because {why}")
    World.find(name).down()


def _misfit(name: str, delays: str, drill: str, control_planes: int | None) -> str | None:
    """Return why the running world does not fit the drill. This enters the world's network."""
    kind, cluster = KINDS[drill], local_cluster.enter(World.find(name))
    if kind.released_stacks or kind.released_image:
        return _OWN_CLUSTER
    setup = {
        "the delays": (cluster.delays, delays),
        "Kubernetes": (cluster.kubernetes, chosen().version),
        "etcd": (cluster.etcd, chosen_etcd()),
    }
    for what, (present, wanted) in setup.items():
        if present != wanted:
            return f"it has {what} {present}, and not {wanted}"
    if kind.services and not cluster.services:
        return "it has no Services"
    groups = {one["AutoScalingGroupName"]: one for one in cluster.groups()}
    if not {cluster.worker_group, cluster.control_plane_group} <= groups.keys():
        return "`regrow create` has not made its cluster"
    workers, planes = groups[cluster.worker_group], groups[cluster.control_plane_group]
    sizes = {
        "zones": (len(workers["AvailabilityZones"]), kind.zones),
        "workers": (workers["DesiredCapacity"], kind.workers),
        "control planes": (planes["DesiredCapacity"], kind.control_planes),
    }
    for what, (count, needed) in sizes.items():
        if count < needed:
            return f"the drill needs {needed} {what}, and it has {count}"
    if control_planes not in (None, planes["DesiredCapacity"]):
        return "it has another number of control planes"
    nodes = cluster.kubectl("get", "nodes", "--request-timeout=10s", check=False)
    if nodes.count(" Ready ") != sum(one["DesiredCapacity"] for one in groups.values()):
        return "its cluster is not whole"
    return None


def summary(record: dict[str, Any], path: Path) -> list[str]:
    """Return the lines that a drill prints at the end.

    They have each promise, the milestones, the result and the path of the page with all details.

    - `record` is the result of `run.run` or of `install.play_drill`.
    - `path` is the file with the page.
    """
    name = record["drill"]
    delays = record["delays"]
    heading = f"drill {name}, delays as in '{delays}'"
    lines = ["", heading, ""]
    lines += _finding_lines(record)
    lines += _time_lines(record)
    if record.get("explained"):
        lines += ["", "Regrow says:", record["explained"]]
    outcome = "healed: the cluster is whole again" if record["healed"] else "NOT healed"
    return [*lines, "", f"{outcome}. Details: {path}"]


def _finding_lines(record: dict[str, Any]) -> list[str]:
    """Return a line for each promise, such as `  yes  no case is open (none)`."""
    lines = []
    for finding in record["findings"]:
        kept = "yes" if finding["kept"] else "NO"
        promise = finding["promise"]
        seen = finding["seen"]
        lines.append(f"  {kept:<4} {promise} ({seen})")
    return lines


def _time_lines(record: dict[str, Any]) -> list[str]:
    """Return the milestones in order of time, followed by the measured times.

    An empty line comes before each of the two lists. Figures that are not times, or that could not
    be measured, are left out.
    """
    milestones = sorted(record["milestones"].items(), key=lambda item: item[1])
    lines = [""]
    for name, seconds in milestones:
        lines.append(f"  {seconds:8.2f} s  {name}")
    figures = {name: value for name, value in record.items() if _is_figure(name, value)}
    if figures:
        lines.append("")
    for name, value in figures.items():
        label = name.removesuffix("_s")
        lines.append(f"  {value:8.2f} s  {label}")
    return lines


def _is_figure(name: str, value: object) -> bool:
    """Return whether this entry of a record is a measured time in seconds."""
    return name.endswith("_s") and isinstance(value, float)
