"""Write the stored figures into the pages of figures and calls, the README and its chart.

A page marks each written part with `<!-- figures: NAME -->` and `<!-- end -->`. A row that has not
been measured is left out.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from statistics import median

from lab.paths import CHECKOUT
from tools.bench import Figures, month, request_outage, restores, vsphere
from tools.bench.chart import REGROW, chart, seconds
from tools.bench.comparing.rows import ROWS, Contender
from tools.bench.scale.scenes import SCENES, SIZES

_PAGES = (CHECKOUT / "README.md", CHECKOUT / "tools/bench/README.md")
_CHART = CHECKOUT / "docs/pictures/figures.svg"
_PART = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)

_ALONE = "Kubernetes alone"
_PEER = "Node Termination Handler"
_TERMINATED, _SILENT = "an instance is terminated", "a host dies silently"
_LOST_WORKERS = {_TERMINATED: "terminated-volume", _SILENT: "dead-host-volume"}
_PODS, _VOLUME = "its pods are Ready elsewhere", "its volume is attached elsewhere"
_AGAINST_PEER = ("spot", "spot-autoscaler", "burst", "scale-in", "scale-in-quiet", "hook")
_CRASH = "a silent crash: requests fail"
_ZONE = "a zone outage: failed requests, at ten a second"
_BALANCED = "a silent crash: failed requests through a load balancer, at ten a second"
_UNITS = {title.capitalize(): "requests" for title in (_BALANCED, _ZONE)}
_IN_CHART = (
    ROWS["spot"].title,
    f"{_CRASH} {request_outage.ROWS['deployment_s'][0]}",
    _BALANCED,
    f"{_SILENT}: {_PODS}",
    f"{_TERMINATED}: {_PODS}",
    f"{_TERMINATED}: {_VOLUME}",
    _ZONE,
    ROWS["burst"].title,
)

_Table = dict[str, dict[str, Figures]]
"""The figures of each contender, by the title of the row."""


def publish(figures: Figures) -> None:
    for path, text in files(figures).items():
        path.write_text(text)


def files(figures: Figures) -> dict[Path, str]:
    """Return the text that each file must have for these figures."""
    outages, rows = figures.get("outages", {}), figures.get("peer", {})
    table = _compared(figures)
    drawn = {
        _sentence(title): {who: of["median"] for who, of in row.items()}
        for title, row in in_chart(figures).items()
    }
    parts = {
        "chart": [f"![{_described(drawn)}]({_CHART.relative_to(CHECKOUT)})"],
        "compared": _markdown(table, (REGROW, _ALONE, _PEER)),
        "requests": _markdown(_requests(outages), (REGROW, _ALONE)),
        "toleration": _toleration(outages),
        "zone-requests": _zone_requests(outages.get("zone-requests", {})),
        "peer-is-faster": _where_peer_is_faster(table),
        "model": _of_regrow(rows, tuple(name for name in ROWS if name.startswith("zone-"))),
        "restore": _restores(figures.get("restore", {})),
        "scale": _scale(figures.get("scale", {}).get("scenes", {})),
        "vsphere": _lines(vsphere.rows(figures.get("vsphere", {}))),
        "planned": _beside_commit(rows, ("replace", "scale-in-volume")),
        "taint": _of_regrow(rows, ("taint",)),
        "functions": _of_regrow(rows, ("cold-start", "first-sweep", "first-sweep-memory")),
    }

    def filled(part: re.Match[str]) -> str:
        opening, name, closing = part.groups()
        return opening + "".join(f"{line}\n" for line in parts[name]) + closing

    texts = {page: _PART.sub(filled, page.read_text()) for page in _PAGES} | {
        _CHART: chart(drawn, _UNITS)
    }
    if "calls" in figures:
        lines = month.page(figures)
        texts[month.DOCS] = "".join(f"{line}\n" for line in lines)
    return texts


def in_chart(figures: Figures) -> _Table:
    """Return the chart's rows. Each cell has its runs and the commit that was measured."""
    outages = figures.get("outages", {})
    every = _compared(figures)
    every |= {f"{_CRASH} {title}": row for title, row in _requests(outages).items()}
    every[_BALANCED] = _with_and_without(outages, "dead-host-requests", "failed")
    if zone := outages.get("zone-requests"):
        every[_ZONE] = {REGROW: _spread(zone, "failed"), _ALONE: _spread(zone, "failed_alone")}
    return {title: every[title] for title in _IN_CHART if every.get(title)}


def _compared(figures: Figures) -> _Table:
    outages = figures.get("outages", {})
    table = {
        f"{fault}: {moved}": _with_and_without(outages, name, figure)
        for fault, name in _LOST_WORKERS.items()
        for moved, figure in ((_PODS, "pods_ready_s"), (_VOLUME, "attached_elsewhere_s"))
    }
    for name in _AGAINST_PEER:
        if row := figures.get("peer", {}).get(name):
            table[ROWS[name].title] = {
                who: row[contender] | {"measured_commit": row.get("measured_commit")}
                for who, contender in ((REGROW, Contender.REGROW), (_PEER, Contender.PEER))
            }
    return {title: row for title, row in table.items() if row}


def _requests(outages: Figures) -> _Table:
    return {
        title: row
        for figure, (title, *_) in request_outage.ROWS.items()
        if (row := _with_and_without(outages, "dead-host-requests", figure))
    }


def _with_and_without(outages: Figures, name: str, figure: str) -> dict[str, Figures]:
    both = ((REGROW, name), (_ALONE, f"{name}-alone"))
    return {who: _spread(outages[outage], figure) for who, outage in both if outage in outages}


def _toleration(outages: Figures) -> list[str]:
    table = {
        fault: {_ALONE: _spread(outages[f"{name}-alone"], "tolerant_s")}
        for fault, name in _LOST_WORKERS.items()
        if f"{name}-alone" in outages
    }
    return _markdown(table, (_ALONE,))


def _zone_requests(outage: Figures) -> list[str]:
    if not outage:
        return []
    rows = [["", REGROW, _ALONE], ["---"] * 3]
    for name, title in (("failed", "failed requests"), ("failing_s", "seconds until the last one")):
        rows.append([title, *(_cell(_spread(outage, key), "") for key in (name, f"{name}_alone"))])
    return _lines(rows)


def _spread(outage: Figures, figure: str) -> Figures:
    values = [run[figure] for run in outage["runs"]]
    spread = {"median": median(values), "min": min(values), "max": max(values)}
    return spread | {"runs": values, "measured_commit": outage.get("measured_commit")}


def _of_regrow(rows: Figures, names: Iterable[str]) -> list[str]:
    measured = [(ROWS[name], rows[name][Contender.REGROW]) for name in names if name in rows]
    lines = [f"| {row.title} | {_cell(of, row.unit)} |" for row, of in measured]
    return [f"| | {REGROW} |", "|---|---|", *lines] if lines else []


def _beside_commit(rows: Figures, names: Iterable[str]) -> list[str]:
    columns = {Contender.REGROW: REGROW, Contender.COMMIT: "Regrow 0.4.0"}
    table = {
        ROWS[name].title: {columns[who]: rows[name][who] for who in columns if who in rows[name]}
        for name in names
        if name in rows
    }
    return _markdown(table, tuple(columns.values()))


def _restores(figures: Figures) -> list[str]:
    sizes = sorted(filter(str.isdigit, figures), key=int)
    rows = [["", *(f"{size} MB" for size in sizes)], ["---"] * (len(sizes) + 1)]
    for name, (title, unit, _) in restores.ROWS.items():
        values = [figures[size].get(name) for size in sizes]
        rows.append(
            [title, *("" if one is None else _cell({"median": one}, unit) for one in values)]
        )
    rows.append(["runs", *(str(len(figures[size]["runs"])) for size in sizes)])
    return _lines(rows) if sizes else []


def _scale(scenes: Figures) -> list[str]:
    rows = [["seconds", *(f"{size:,} Nodes" for size in SIZES), "of the timeout"], ["---"] * 5]
    for name, scene in SCENES.items():
        if name in scenes:
            found = [scenes[name][str(size)] for size in SIZES]
            times = [str(one["seconds"]) for one in found]
            rows.append([scene.what, *times, f"{100 * found[-1]['of_timeout']:.0f} %"])
    return _lines(rows)


def _lines(rows: list[list[str]]) -> list[str]:
    return [f"| {' | '.join(row)} |" for row in rows]


def _markdown(table: _Table, columns: tuple[str, ...]) -> list[str]:
    lines = [f"| | {' | '.join(columns)} |", "|---" * (len(columns) + 1) + "|"]
    for title, row in table.items():
        cells = [_cell(row[who], "s") if who in row else "" for who in columns]
        lines.append(f"| {title} | {' | '.join(cells)} |")
    return lines


def _cell(of: Figures, unit: str) -> str:
    median = f"**{seconds(of['median'])} {unit}".rstrip() + "**"
    if "min" not in of or seconds(of["min"]) == seconds(of["max"]):
        return median
    return f"{median} ({seconds(of['min'])} to {seconds(of['max'])})"


def _where_peer_is_faster(table: _Table) -> list[str]:
    return [
        f'- It is faster in the row "{title}".'
        for title, row in table.items()
        if _PEER in row and row[_PEER]["median"] < row[REGROW]["median"]
    ]


def _sentence(title: str) -> str:
    return title[0].upper() + title[1:]


def _described(drawn: Mapping[str, Mapping[str, float]]) -> str:
    """Return the chart in words, for readers who do not see it."""
    sentences = []
    for title, bars in drawn.items():
        figures = (f"{who} {seconds(one)} {_UNITS.get(title, 's')}" for who, one in bars.items())
        sentences.append(f"{title}. {', '.join(figures)}.")
    return " ".join(sentences)
