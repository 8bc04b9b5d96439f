"""Show the machines of a world, from its directory and its control groups."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from lab.linux.cgroups import Cgroup
from lab.paths import MachinePaths
from lab.worlds.world import World


@dataclass(frozen=True)
class MachineStatus:
    """One machine of a world.

    `state` is running, frozen or stopped. `uptime_s` is None for a stopped machine.
    """

    instance_id: str
    state: str
    address: str
    role: str
    uptime_s: float | None


def read(world: World, now_s: float) -> list[MachineStatus]:
    """Return all machines that have a disk. `now_s` is the time since the epoch."""
    return [
        _machine(world, instance_id, paths, now_s)
        for instance_id, paths in world.place.machines()
        if paths.settings.exists()
    ]


def _machine(world: World, instance_id: str, paths: MachinePaths, now_s: float) -> MachineStatus:
    """Read a machine's status. It counts as stopped if it has no file with a process ID."""
    settings = json.loads(paths.settings.read_text())
    state = "stopped"
    uptime_s = None
    if paths.pid.exists():
        group = Cgroup.of(world.place.group, instance_id)
        state = "frozen" if group.is_frozen() else "running"
        uptime_s = now_s - settings["started_at"]
    return MachineStatus(instance_id, state, settings["address"], settings["role"], uptime_s)


def as_json(world: World) -> str:
    """Return the world's name, its setting `delays` and its machines as JSON."""
    settings = json.loads(world.place.settings.read_text())
    machines = [asdict(machine) for machine in read(world, time.time())]
    status = {"world": world.name, "delays": settings["delays"], "machines": machines}
    return json.dumps(status, indent=2)


def as_table(world: World) -> str:
    """Return a table for the terminal, with a row for each machine."""
    rows = [("MACHINE", "STATE", "ADDRESS", "ROLE", "UP")]
    for machine in read(world, time.time()):
        uptime = "" if machine.uptime_s is None else f"{machine.uptime_s:.0f} s"
        row = (machine.instance_id, machine.state, machine.address, machine.role, uptime)
        rows.append(row)
    return format_table(rows)


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """Return the rows as lines with aligned columns.

    All rows must have the same number of cells, or ValueError is raised.
    """
    columns = zip(*rows, strict=True)
    widths = [max(map(len, column)) for column in columns]
    lines = []
    for row in rows:
        cells = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        lines.append("  ".join(cells).rstrip())
    return "\n".join(lines)
