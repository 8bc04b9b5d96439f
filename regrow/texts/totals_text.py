"""The totals of `regrow history --since`: as tables for the terminal, and as one page."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from html import escape

from rich.console import RenderableType

from functions.admin.answers.history import IncidentReport, Report
from functions.admin.answers.totals import DayTotal, Totals, WorkloadTotal
from regrow.texts.output import table
from regrow.texts.page import document
from regrow.texts.words import cause_text, counted, minute_text
from regrow.texts.workloads_text import harm, seconds_text

_BY_CAUSE = ("CAUSE", "INCIDENTS", "WITH AN OUTAGE", "NO READY POD", "FAILED JOBS")
_BY_WORKLOAD = (
    "WORKLOAD", "KIND", "INCIDENTS", "FEWEST READY", "NO READY POD", "SLOWEST RECOVERY",
)  # fmt: skip
_WRAPPED = ("WORKLOAD", "CAUSE", "EFFECT")
_IN_TERMINAL, _ON_PAGE = 20, 50
_MOST_LABELS = 6
_Row = Sequence[str]


def totals_text(totals: Totals) -> Iterator[RenderableType]:
    yield _summary(totals)
    for columns, rows in (
        (_BY_CAUSE, list(_causes(totals))),
        (_BY_WORKLOAD, list(map(_workload, totals["by_workload"][:_IN_TERMINAL]))),
    ):
        if rows:
            shown = table(*columns)
            for row in rows:
                shown.add_row(*row)
            yield shown
    if notes := "\n".join(_notes(totals, _IN_TERMINAL)):
        yield notes


def totals_page(report: Report) -> str:
    """Return one HTML page that needs no other file and runs no script."""
    totals = report["totals"]
    parts = [f'<p class="summary">{escape(_summary(totals))}</p>']
    parts += (f"<p><span>{escape(note)}</span></p>" for note in _notes(totals, _ON_PAGE))
    if totals["down_s"]:
        parts += _chart("Time without a Ready pod", totals, "open", _down_s, seconds_text)
    if totals["incidents"]:
        parts += _chart("Incidents", totals, "bar", lambda day: day["incidents"], str)
    parts += _table("By cause", _BY_CAUSE, _causes(totals))
    parts += _table("By workload", _BY_WORKLOAD, map(_workload, totals["by_workload"][:_ON_PAGE]))
    harmful = [one for one in report["incidents"] if harm(one["impact"])][:_ON_PAGE]
    columns = ("BEGAN (UTC)", "MACHINE", "CAUSE", "EFFECT")
    parts += _table("The latest incidents that harmed a workload", columns, map(_incident, harmful))
    return document(f"Incidents in {report['cluster']}", parts)


def _summary(totals: Totals) -> str:
    period = f"From {minute_text(totals['since'])} to {minute_text(totals['until'])} UTC"
    text = f"{period}: {counted(totals['incidents'], 'incident')}."
    if totals["with_outage"]:
        text += (
            f" {totals['with_outage']} left a workload without a Ready pod, for "
            f"{seconds_text(totals['down_s'])} in all."
        )
    elif totals["incidents"]:
        text += " Regrow measured no time without a Ready pod."
    if totals["failed_jobs"]:
        text += f" {counted(totals['failed_jobs'], 'Job')} failed."
    return text


def _notes(totals: Totals, shown: int) -> Iterator[str]:
    """Yield what the totals leave out, and how exact they are."""
    complete = totals["complete_since"]
    if complete is None:
        yield "No sweep has recorded workloads yet, so these totals are incomplete."
    elif datetime.fromisoformat(complete) > datetime.fromisoformat(totals["since"]):
        yield (
            f"These totals are complete only from {minute_text(complete)} UTC. Earlier incidents "
            "may be missing, or lack their workloads."
        )
    if count := totals["incomplete"]:
        yield f"For {counted(count, 'incident')}, the record may lack workloads."
    if more := totals["workloads_left_out"] + len(totals["by_workload"][shown:]):
        yield f"The table leaves out {counted(more, 'workload')} that suffered less."
    if totals["by_workload"]:
        yield (
            f"Each outage and each recovery is exact to {totals['exact_within_s']} s, unless it "
            'says "about". After a silent crash, requests may fail for up to a minute longer, '
            "because Kubernetes still calls the pods Ready."
        )


def _causes(totals: Totals) -> Iterator[_Row]:
    for one in totals["by_cause"]:
        yield (
            cause_text(one["cause"]) + " (only observed)" * one["only_observed"],
            str(one["incidents"]),
            str(one["with_outage"]),
            seconds_text(one["down_s"]),
            str(one["failed_jobs"]),
        )


def _workload(one: WorkloadTotal) -> _Row:
    fewest, slowest, is_exact = one["fewest_ready"], one["slowest_recovery_s"], one["is_exact"]
    recovery = "" if slowest is None else seconds_text(slowest, is_exact=is_exact)
    if one["has_failed"]:
        recovery = "failed"
    elif one["is_unrecovered"]:
        recovery = "not recovered"
    down = seconds_text(one["down_s"], is_exact=is_exact or not one["down_s"])
    counts = ("", "") if fewest is None else (str(fewest), down)
    return one["workload"], one["kind"], str(one["incidents"]), *counts, recovery


def _incident(one: IncidentReport) -> _Row:
    began_at, cause = minute_text(one["began_at"]), cause_text(one["cause_code"])
    return began_at, one["instance"], cause, harm(one["impact"])


def _table(title: str, columns: _Row, rows: Iterable[_Row]) -> Iterator[str]:
    starts = ['<td class="text">' if one in _WRAPPED else "<td>" for one in columns]
    cells = (zip(starts, map(escape, row), strict=True) for row in rows)
    body = "".join(f"<tr>{'</td>'.join(map(''.join, row))}</td></tr>" for row in cells)
    if body:
        head = "".join(f"<th>{column}</th>" for column in columns)
        yield f'<h2>{title}</h2>\n<table class="totals"><tr>{head}</tr>{body}</table>'


def _down_s(day: DayTotal) -> int:
    return day["down_s"]


def _chart(
    title: str,
    totals: Totals,
    style: str,
    value_of: Callable[[DayTotal], int],
    text_of: Callable[[int], str],
) -> Iterator[str]:
    """Yield a bar for each day. The drawing is 100 units high, and each day is one unit wide."""
    days, complete_day = totals["by_day"], (totals["complete_since"] or totals["until"])[:10]
    highest = max(1, *map(value_of, days))
    # Without a shade, a day without records would look like a quiet one.
    unrecorded = sum(day["day"] < complete_day for day in days)
    bars = [f'<rect class="track" width="{unrecorded}" height="100"/>']
    for x, day in enumerate(days):
        height = value_of(day) and max(1.0, 100 * value_of(day) / highest)
        bars.append(
            f'<rect class="{style}" x="{x + 0.1:.1f}" y="{100 - height:.1f}" width="0.8" '
            f'height="{height:.1f}"><title>{escape(day["day"])}: {text_of(value_of(day))}</title>'
            "</rect>"
        )
    step = -(-len(days) // _MOST_LABELS)
    labels = "".join(
        f'<span style="left:{100 * (x + 0.1) / len(days):.1f}%">{escape(days[x]["day"][5:])}</span>'
        for x in range(0, len(days) - step // 2, step)
    )
    shade = " · the shaded days are not fully recorded" if unrecorded else ""
    yield f"<h2>{title}, by day</h2>"
    yield f'<div class="chart"><span>{text_of(highest)}{shade}</span>'
    yield (
        f'<svg viewBox="0 0 {len(days)} 100" preserveAspectRatio="none" role="img" '
        f'aria-label="{title}, by day">{"".join(bars)}</svg>'
    )
    yield f'<div class="axis">{labels}</div></div>'
