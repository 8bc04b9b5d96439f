"""The answer of `regrow risks` as one HTML page. It needs no other file and runs no script."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from html import escape

from regrow.risks import text
from regrow.risks.answer import EFFECTS, Effect, JudgedNode, RisksReport
from regrow.texts.page import document
from regrow.texts.words import time_text

_STYLE = """<style>
body { max-width: 72rem; }
th { text-align: left; font-size: .8rem; color: var(--quiet); padding: .3rem .6rem .3rem 0; }
.rows { overflow-x: auto; } .rows table { min-width: 44rem; }
.rows td { white-space: normal; color: var(--text); overflow-wrap: break-word; }
.rows td:nth-child(3):not(:last-child) { white-space: nowrap; } .rows summary { margin: 0; }
bdi { display: inline-block; }
.zone { margin: .6rem 0; } .zone div { line-height: 1; margin-top: .2rem; }
i { display: inline-block; width: .9rem; height: .9rem; margin: 0 .3rem .2rem 0;
  vertical-align: middle; border-radius: 2px; }
.zone i { width: 1.3rem; height: 1.3rem; }
.legend span { white-space: nowrap; margin-right: 1rem; }
i.data-lost { background: #8e3bb8; } i.api-down, i.down, i.gone { background: var(--no); }
i.pending { background: #e0a030; } i.interrupted, i.job-restarted { background: var(--bar); }
i.api-down, i.gone, i.job-restarted { border-radius: 50%; }
i.api-down { outline: 2px solid var(--text); outline-offset: -2px; }
i.harmless { outline: 2px solid var(--yes); outline-offset: -2px; }
i.unknown { background: var(--line); }
</style>"""


def page(report: RisksReport) -> str:
    parts = [_STYLE, f"<p><span>Read at {time_text(report['at'])}.</span></p>"]
    parts += (f'<p class="summary">{escape(line)}</p>' for line in text.summary(report))
    parts += _map(report)
    cells = zip(report["risks"], text.risk_cells(report["risks"], report), strict=True)
    risks = (_row(words, one["nodes"], one["effect"]) for one, words in cells)
    parts += _table("If a Node or a zone is lost", text.RISK_COLUMNS, risks)
    blockers = (_row(text.blocker_cells(one), one["nodes"]) for one in report["drain_blockers"])
    parts += _table("What would block a drain", text.BLOCKER_COLUMNS, blockers)
    parts += _list("What helps", text.remedies(report))
    parts += _list("Not judged", text.not_judged(report))
    return document(f"Risks of {text.title(report)}", parts)


def _map(report: RisksReport) -> Iterator[str]:
    """Yield a mark for each Node, zone by zone, in the colour of the worst effect of its loss."""

    def look(node: JudgedNode) -> tuple[str, str]:
        if worst := node["worst"]:
            return worst, text.EFFECT_WORDS[worst]
        if node["ready"] and report["complete"]:
            return "harmless", "no harm found"
        return "unknown", "not known, or NotReady"

    if not report["nodes"]:
        return
    order = [*EFFECTS, "unknown", "harmless"]
    zones, legend = defaultdict(list), {}
    for node in sorted(report["nodes"], key=lambda one: order.index(look(one)[0])):
        style, words = look(node)
        legend[style] = f'<span><i class="{style}"></i>{words}</span>'
        mark = f'<i class="{style}" title="{escape(node["name"])}: {words}"></i>'
        zones[node["zone"] or "no known zone"].append(mark)
    yield "<h2>The worst effect of losing each Node</h2>"
    for zone, marks in sorted(zones.items()):
        yield f'<div class="zone">{escape(zone)}<div>{"".join(marks)}</div></div>'
    yield f'<p class="legend">{" ".join(legend.values())}</p>'


def _row(cells: Sequence[str], nodes: Sequence[str], effect: Effect | None = None) -> str:
    """The first cell unfolds to all `nodes`, if it does not name them."""
    shown = [" ".join(map(_whole, escape(cell).split(" "))) for cell in cells]
    if len(nodes) > 2:
        shown[0] = f"<details><summary>{shown[0]}</summary>{escape(', '.join(nodes))}</details>"
    if effect:
        shown[2] = f'<i class="{effect}"></i>{shown[2]}'
    return f"<tr>{''.join(f'<td>{cell}</td>' for cell in shown)}</tr>"


def _whole(word: str) -> str:
    """A browser would break a name at each hyphen."""
    return f"<bdi>{word}</bdi>" if "-" in word else word


def _table(heading: str, columns: Sequence[str], rows: Iterable[str]) -> Iterator[str]:
    if body := "\n".join(rows):
        head = "".join(f"<th>{column}</th>" for column in columns)
        yield f'<h2>{heading}</h2><div class="rows"><table><tr>{head}</tr>{body}</table></div>'


def _list(heading: str, lines: Sequence[str]) -> Iterator[str]:
    if lines:
        yield f"<h2>{heading}</h2><ul>{''.join(f'<li>{escape(one)}</li>' for one in lines)}</ul>"
