"""Write the stored figures into the pages of figures and calls, the README and its chart.

A page marks each written part with `<!-- figures: NAME -->` and `<!-- end -->`. A row that has not
been measured is left out.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from statistics import median

from lab.bench import Figures, month, request_outage, restores
from lab.bench.chart import REGROW, chart, seconds
from lab.bench.comparing.rows import ROWS, Contender
from lab.bench.scale.scenes import SCENES, SIZES
from lab.paths import CHECKOUT

_PAGES = (CHECKOUT / "README.md", CHECKOUT / "lab/bench/README.md")
_CHART = CHECKOUT / "docs/pictures/figures.svg"
_PART = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)

_ALONE = "Kubernetes alone"
_PEER = "Node Termination Handler"
_TERMINATED = "an instance is terminated: its pods are Ready elsewhere"
_ZONE = "a zone goes dark: its pods are Ready elsewhere"
_COMPARED = ("silent-host", "volume", "burst", "scale-in", "scale-in-quiet", "hook")
_CRASH = "a silent crash: requests fail"
_IN_CHART = (
    *(f"{_CRASH} {request_outage.ROWS[name][0]}" for name in ("deployment_s", "failing_s")),
    _TERMINATED,
    *(ROWS[name].title for name in ("silent-host", "burst", "scale-in")),
    _ZONE,
)

_Table = dict[str, dict[str, Figures]]
"""The figures of each contender, by the title of the row."""


def publish(figures: Figures) -> None:
    for path, text in files(figures).items():
        path.write_text(text)


def files(figures: Figures) -> dict[Path, str]:
    """Return the text that each file must have for these figures."""
    table, requests = _compared(figures), _requests(figures.get("outages", {}))
    every = table | {f"{_CRASH} {title}": row for title, row in requests.items()}
    drawn = {
        _sentence(title): {who: of["median"] for who, of in every[title].items()}
        for title in _IN_CHART
        if title in every
    }
    rows = figures.get("peer", {})
    parts = {
        "chart": [f"![{_described(drawn)}]({_CHART.relative_to(CHECKOUT)})"],
        "compared": _markdown(table, (REGROW, _ALONE, _PEER)),
        "requests": _markdown(requests, (REGROW, _ALONE)),
        "zone-requests": _zone_requests(figures.get("outages", {}).get("zone-requests", {})),
        "peer-is-faster": _where_peer_is_faster(table),
        "model": _of_regrow(rows, ("zone-tainted", "zone-cleaned", "zone-cordoned", "zone-calls")),
        "restore": _restores(figures.get("restore", {})),
        "scale": _scale(figures.get("scale", {}).get("scenes", {})),
        "taint": _of_regrow(rows, ("taint",)),
        "functions": _of_regrow(rows, ("cold-start", "first-sweep", "first-sweep-memory")),
    }

    def filled(part: re.Match[str]) -> str:
        opening, name, closing = part.groups()
        return opening + "".join(f"{line}\n" for line in parts[name]) + closing

    texts = {page: _PART.sub(filled, page.read_text()) for page in _PAGES} | {_CHART: chart(drawn)}
    if "calls" in figures:
        lines = month.page(figures["calls"], figures["traffic"]["bytes"])
        texts[month.DOCS] = "".join(f"{line}\n" for line in lines)
    return texts


def _compared(figures: Figures) -> _Table:
    table: _Table = {}
    if terminated := figures.get("outages", {}).get("terminated"):
        table[_TERMINATED] = {REGROW: {"median": terminated["pods_ready_s"]}}
    for name in _COMPARED:
        if row := figures.get("peer", {}).get(name):
            table[ROWS[name].title] = {REGROW: row[Contender.REGROW]}
            if Contender.PEER in row:
                table[ROWS[name].title][_PEER] = row[Contender.PEER]
    if zone := figures.get("outages", {}).get("zone-returns"):
        table[_ZONE] = {REGROW: {"median": zone["pods_ready_s"]}}
    for title, alone_s in _alone_s(figures).items():
        if title in table and alone_s is not None:
            table[title][_ALONE] = {"median": alone_s}
    return table


def _requests(outages: Figures) -> _Table:
    table: _Table = {}
    for who, outage in ((REGROW, "dead-host-requests"), (_ALONE, "dead-host-requests-alone")):
        for name, (title, *_) in request_outage.ROWS.items():
            if values := [run[name] for run in outages.get(outage, {}).get("runs", ())]:
                table.setdefault(title, {})[who] = _spread(values)
    return table


def _zone_requests(figures: Figures) -> list[str]:
    if not (runs := figures.get("runs")):
        return []
    rows = [["", REGROW, _ALONE], ["---"] * 3]
    for name, title in (("failed", "failed requests"), ("failing_s", "seconds until the last one")):
        both = ([run[key] for run in runs] for key in (name, f"{name}_alone"))
        rows.append([title, *(_cell(_spread(values), "") for values in both)])
    return _lines(rows)


def _spread(values: list[float]) -> Figures:
    return {"median": median(values), "min": min(values), "max": max(values)}


def _alone_s(figures: Figures) -> dict[str, float | None]:
    """Kubernetes sees the same after a termination and a dead host: a Lease that stands still."""
    outages = figures.get("outages", {})
    after_kill_s = figures.get("instant", {}).get("kubernetes_alone_s")
    pods_s = outages.get("dead-host-alone", {}).get("pods_ready_s", after_kill_s)
    volume_s = outages.get("dead-host-volume-alone", {}).get("impaired_to_attached_elsewhere_s")
    return {
        _TERMINATED: pods_s,
        ROWS["silent-host"].title: pods_s,
        ROWS["volume"].title: volume_s,
        _ZONE: outages.get("zone-dark-alone", {}).get("pods_ready_s"),
    }


def _of_regrow(rows: Figures, names: Iterable[str]) -> list[str]:
    measured = [(ROWS[name], rows[name][Contender.REGROW]) for name in names if name in rows]
    lines = [f"| {row.title} | {_cell(of, row.unit)} |" for row, of in measured]
    return [f"| | {REGROW} |", "|---|---|", *lines] if lines else []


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
    return " ".join(
        f"{title}. {', '.join(f'{who} {seconds(value)} s' for who, value in bars.items())}."
        for title, bars in drawn.items()
    )
