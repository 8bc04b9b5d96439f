"""The texts of `regrow status` and `regrow machines`."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from regrow import etcd_text
from regrow.errors import IN_TROUBLE, NOT_READ
from regrow.output import NOT_INSTALLED, state_of, table, waits
from regrow.words import FINE, ONLY_REBALANCING, VERDICTS, Answer, is_cleaned_up, plan_text

_INDENTED = (0, 0, 0, 4)
_SWEEP_OVERDUE = timedelta(minutes=5)


def exit_code(overview: Answer) -> int:
    """Return 0 for a healthy cluster. What was not read says nothing about the cluster.

    Machines that join or leave are no trouble, because that happens at each change of a group.
    """
    if _other_trouble(overview):
        return IN_TROUBLE
    if overview["held"]:
        return NOT_READ
    if _count_in_trouble(overview):
        return IN_TROUBLE
    return NOT_READ if _unread(overview) else 0


def is_settled(overview: Answer) -> bool:
    """Return whether the cluster is healthy, and no machine joins or leaves."""
    return exit_code(overview) == 0 and not _machines_to_show(overview)


def summary(overview: Answer) -> str:
    """Return the state of the cluster in a few words."""
    if not overview["held"] and (count := _count_in_trouble(overview)):
        return "1 machine needs something" if count == 1 else f"{count} machines need something"
    if problems := _cluster_problems(overview):
        return problems[0]
    moving = len(_machines_to_show(overview))
    if moving:
        return f"no trouble, {moving} joining or leaving"
    return "healthy"


def _cluster_problems(overview: Answer) -> list[str]:
    """Return what concerns more than one machine, the worst first."""
    held = [f"nothing is done: {overview['held']}"] if overview["held"] else []
    return [*_other_trouble(overview), *held, *_unread(overview)]


def _other_trouble(overview: Answer) -> list[str]:
    """Return what is wrong with etcd, with whole groups and with Regrow itself.

    Older functions say less.
    """
    trouble = []
    if overview["control_plane"] and not _unread(overview):
        trouble += etcd_text.trouble(overview["control_plane"]["etcd"])
    trouble += overview.get("missing_capacity", ())
    sweep_age = _sweep_age(overview)
    if sweep_age and sweep_age > _SWEEP_OVERDUE:
        log = f"/aws/lambda/regrow-{overview['cluster']}-sweep"
        trouble.append(f"sweeps are overdue: aws logs tail {log}")
    return trouble


def _sweep_age(overview: Answer) -> timedelta | None:
    """Return how long ago the last sweep was. Older functions do not record it."""
    swept_at = overview.get("last_sweep")
    if not swept_at:
        return None
    return datetime.fromisoformat(overview["at"]) - datetime.fromisoformat(swept_at)


def _ago(age: timedelta) -> str:
    seconds = max(0, round(age.total_seconds()))
    return f"{seconds} s ago" if seconds < 120 else f"{seconds // 60} min ago"


def _unread(overview: Answer) -> list[str]:
    """Return why etcd was not read, or nothing."""
    control_plane = overview["control_plane"]
    if control_plane and "members" not in control_plane["etcd"]:
        return [f"etcd was not read: {control_plane['etcd']['reason']}"]
    return []


def status(overview: Answer, *, region: str, installed: bool) -> RenderableType:
    """Return each group in one line, then each machine that needs something."""
    return Group(*_status(overview, region, installed))


def _status(overview: Answer, region: str, installed: bool) -> Iterator[RenderableType]:
    sweep_age = _sweep_age(overview)
    last_sweep = f" · last sweep {_ago(sweep_age)}" if sweep_age else ""
    heading = f"{overview['cluster']} · {region} · "
    yield Text.assemble(heading, (summary(overview), "bold"), last_sweep)
    if not installed:
        yield f"{NOT_INSTALLED} Nothing was changed."
    # While not all can be read, nothing is known about single machines.
    if not overview["held"]:
        yield ""
        yield _groups(overview)
    if problems := _cluster_problems(overview):
        yield ""
        yield from problems
    if not overview["held"]:
        yield from _machines_and_nodes(overview, installed)
    if overview["pauses"]:
        yield ""
        yield from map(_pause, overview["pauses"])
    for group in overview["suspended"]:
        if group["processes"] != ONLY_REBALANCING:
            yield f"suspended: {', '.join(group['processes'])} of {group['group']}"


def _machines_and_nodes(overview: Answer, installed: bool) -> Iterator[RenderableType]:
    for machine in _machines_to_show(overview):
        yield ""
        yield _heading(machine)
        for line in _details(machine, installed=installed):
            yield Padding(line, _INDENTED, expand=False)
    for node in _control_planes_not_ready(overview):
        yield ""
        yield f"Control plane {node} is not Ready. Regrow leaves it to you."
    for node in overview.get("nodes_without_machine", ()):
        yield ""
        yield f"Node {node} is not Ready, and no known machine belongs to it."
        yield f"    If its machine is gone: kubectl delete node {node}"


def _groups(overview: Answer) -> Table:
    verdicts_by_group: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for machine in _present(overview["machines"], overview["open_cases"]):
        group = machine["group"] or "no group"
        verdicts_by_group[group][machine["verdict"]] += 1
    groups = table("GROUP", "MACHINES", "HEALTHY", "OTHERS")
    for group, verdicts in sorted(verdicts_by_group.items()):
        total = verdicts.total()
        healthy = verdicts.pop("healthy", 0)
        others = [f"{count} {VERDICTS[verdict]}" for verdict, count in verdicts.items()]
        groups.add_row(group, str(total), str(healthy), ", ".join(others))
    if nodes := overview.get("control_plane_nodes"):
        ready = sum(node["ready"] for node in nodes)
        groups.add_row("control planes", str(len(nodes)), str(ready), "not managed")
    return groups


def _heading(machine: Answer) -> Text:
    node = machine["node"] or "no Node"
    group = machine["group"] or ""
    state = state_of(machine["verdict"])
    return Text.assemble(f"{machine['machine']}  ", state, f"  {node}  {group}".rstrip())


def _details(machine: Answer, *, installed: bool) -> Iterator[str]:
    yield machine["reason"]
    plan = plan_text(machine["planned"], installed=installed)
    if plan:
        yield f"Regrow will {plan}." if installed else f"Regrow would {plan}."
    elif machine["then"]:
        yield f"{waits(installed=installed)}: {machine['then']}"
    elif machine["verdict"] == "dead":
        yield f"It is cleaned up. {waits(installed=installed)} until its group is complete."
    if machine["refused"]:
        yield f"But not now: {machine['refused']}"


def _pause(pause: Answer) -> str:
    until = f"{pause['until'][:19]}Z" if pause["until"] else "it is corrected"
    source = pause.get("source", "table")
    by = "" if source == "table" else f" by its {source}"
    return f"paused{by}: {pause['of']} until {until} ({pause['reason']})"


def machines(reports: Iterable[Answer], open_cases: Iterable[Answer], *, installed: bool) -> Table:
    """Return every machine in one row."""
    next_step = "REGROW WILL" if installed else "REGROW WOULD"
    rows = table("MACHINE", "GROUP", "STATE", "WHY", next_step)
    for machine in _present(reports, open_cases):
        state = state_of(machine["verdict"])
        group = machine["group"] or ""
        todo = _next_step(machine, installed=installed)
        rows.add_row(machine["machine"], group, state, machine["reason"], todo)
    return rows


def _next_step(machine: Answer, *, installed: bool) -> str:
    if machine["refused"]:
        return f"wait: {machine['refused']}"
    return plan_text(machine["planned"], installed=installed) or machine["then"] or ""


def _count_in_trouble(overview: Answer) -> int:
    nodes = [*overview.get("nodes_without_machine", ()), *_control_planes_not_ready(overview)]
    return sum(map(_is_in_trouble, _machines_to_show(overview))) + len(nodes)


def _is_in_trouble(machine: Answer) -> bool:
    """Return whether the machine is not well, or cannot join or leave as it should."""
    is_moving = machine["verdict"] in ("arriving", "leaving")
    return not is_moving or bool(machine["refused"]) or "GiveUpLaunch" in machine["planned"]


def _control_planes_not_ready(overview: Answer) -> list[str]:
    """Return the Nodes of control planes that the operator manages and that are not Ready."""
    nodes = overview.get("control_plane_nodes", ())
    return [node["node"] for node in nodes if not node["ready"]]


def _machines_to_show(overview: Answer) -> list[Answer]:
    """Return the machines that are in trouble, join or leave."""
    present = _present(overview["machines"], overview["open_cases"])
    return [machine for machine in present if machine["verdict"] not in FINE]


def _present(machines: Iterable[Answer], open_cases: Iterable[Answer]) -> list[Answer]:
    """Leave out ended machines whose case is closed."""
    waiting = {case["instance"] for case in open_cases}
    return [
        machine
        for machine in machines
        if machine["machine"] in waiting or not is_cleaned_up(machine)
    ]
