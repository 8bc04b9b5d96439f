"""One HTML page about one case or one drill, for a post-mortem.

The caller fills a `Page`, and `render` turns it into HTML. Below the summary come the timeline, the
checks, the events, the alerts, the result and the evidence.

The page needs no other file and runs no script. Everything that comes from a cluster is escaped.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from html import escape

_TICKS_S = (1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 21_600, 86_400, 604_800)
"""The possible distances between two labels of the time axis, from a second to a week."""
_MOST_TICKS = 6

_Check = tuple[str, bool, str]
"""A statement, whether it holds, and the evidence."""
_Alert = tuple[str, str]
"""The subject and the text of an alert."""


@dataclass(frozen=True)
class Phase:
    """A period of a case or a drill. `end_s` is None while it lasts."""

    name: str
    start_s: float
    end_s: float | None


@dataclass(frozen=True)
class Event:
    """Something that happened, and who did or reported it."""

    at_s: float
    source: str
    text: str


@dataclass(frozen=True)
class Page:
    """The content of the page. All times are seconds since `began_at`.

    - `began_at` is a text, and is shown as it is.
    - Each of the `checks` is a statement, whether it holds, and the evidence.
    - Each of the `alerts` is a subject and a text.
    - Each of the `evidence` is such a pair with further ones, which are folded.
    """

    title: str
    summary: str
    began_at: str
    phases: tuple[Phase, ...]
    events: tuple[Event, ...]
    checks: tuple[_Check, ...] = ()
    alerts: tuple[_Alert, ...] = ()
    result: str = ""
    evidence: tuple[tuple[_Alert, ...], ...] = ()


def render(page: Page) -> str:
    """Return the page as HTML. A section without content is left out."""
    return document(page.title, sections(page))


def sections(page: Page) -> list[str]:
    """Return all that stands below the title."""
    parts = [f'<p class="summary">{escape(page.summary)}</p>']
    parts += _timeline(page)
    parts += _section("What was checked", _checks(page.checks))
    parts += _section("What happened", _events(page.events))
    parts += _section("Alerts", map(_block, page.alerts))
    if page.result:
        parts += _section("Result", [f'<p class="summary">{escape(page.result)}</p>'])
    blocks = (_block(one, is_open=one is saved[0]) for saved in page.evidence for one in saved)
    return [*parts, *_section("Evidence", blocks)]


def document(title: str, parts: Iterable[str]) -> str:
    """Return the whole page, with escapes for control characters. `parts` must be HTML."""
    head = f"<title>{escape(title)}</title>\n<style>{_STYLE}</style>"
    body = "\n".join([f"<h1>{escape(title)}</h1>", *parts])
    text = _DOCUMENT.format(head=head, body=body)
    # This is `printable_lines` of the functions, which the checks must not import.
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def _section(title: str, content: Iterable[str]) -> Iterator[str]:
    """Yield the heading and the content, or nothing if there is no content.

    Both go into the page as they are, so the caller must have escaped them.
    """
    lines = list(content)
    if lines:
        yield f"<h2>{title}</h2>"
        yield from lines


def _timeline(page: Page) -> Iterator[str]:
    """Yield each phase as a bar, and a time axis below the bars.

    All bars have the same scale. The axis ends with the last phase or event.
    """
    if not page.phases:
        return
    last_s = _axis_end_s(page)
    yield f"<h2>Timeline</h2>\n<p>0 s is {escape(page.began_at)}.</p>"
    yield '<div class="timeline">'
    for phase in page.phases:
        yield _bar(phase, last_s)
    ticks = "".join(_ticks(last_s))
    yield f'<div class="axis">{ticks}</div></div>'


def _axis_end_s(page: Page) -> float:
    """Return the latest time at which a phase ended or an event happened.

    The result is at least one second, because positions on the axis are divided by it.
    """
    phase_ends = [phase.end_s for phase in page.phases if phase.end_s is not None]
    event_times = [event.at_s for event in page.events]
    return max([*phase_ends, *event_times, 1.0])


def _bar(phase: Phase, last_s: float) -> str:
    """Return the name of a phase and its bar, on an axis that ends at `last_s`.

    The drawing is 1000 units wide. A bar has at least 4 units, so that a short phase stays visible.
    A phase that has not ended reaches to the end of the axis.
    """
    end_s = last_s if phase.end_s is None else phase.end_s
    length_s = end_s - phase.start_s
    length = _seconds(length_s)
    style = "bar"
    if phase.end_s is None:
        length = f"at least {length}, not ended"
        style = "bar open"
    width = max(1000 * length_s / last_s, 4)
    x = min(1000 * phase.start_s / last_s, 1000 - width)
    name = escape(phase.name)
    start = _seconds(phase.start_s)
    end = _seconds(end_s)
    return (
        f'<div class="name">{name} <span>{length}</span></div>'
        '<svg viewBox="0 0 1000 10" preserveAspectRatio="none" role="img" '
        f'aria-label="from {start} to {end}">'
        '<rect class="track" width="1000" height="10"/>'
        f'<rect class="{style}" x="{x:.1f}" width="{width:.1f}" height="10"/></svg>'
    )


def _ticks(last_s: float) -> Iterator[str]:
    """Yield the labels of the time axis.

    Their distance is the shortest in `_TICKS_S` that divides the axis into at most `_MOST_TICKS`
    parts.
    """
    wide_enough = (step for step in _TICKS_S if last_s / step <= _MOST_TICKS)
    step_s = next(wide_enough, _TICKS_S[-1])
    count = int(last_s // step_s) + 1
    for number in range(count):
        at_s = number * step_s
        percent = 100 * at_s / last_s
        label = _seconds(at_s)
        # A label at the end of the axis stands left of its time, so that it stays on the page.
        place = f"left:{percent:.1f}%" if percent < 90 else f"right:{100 - percent:.1f}%"
        yield f'<span style="{place}">{label}</span>'


def _checks(checks: Iterable[_Check]) -> Iterator[str]:
    """Yield a paragraph for each check: yes or no, the statement, and the evidence."""
    for statement, holds, evidence in checks:
        mark = '<b class="yes">yes</b>' if holds else '<b class="no">no</b>'
        content = f"{escape(statement)} <span>{escape(evidence)}</span>"
        yield f'<p class="check">{mark} {content}</p>'


def _events(events: Iterable[Event]) -> Iterator[str]:
    """Yield one table with a row for each event, or nothing if there are no events."""
    rows = []
    for event in events:
        at = _seconds(event.at_s)
        source = escape(event.source)
        text = escape(event.text)
        rows.append(f"<tr><td>{at}</td><td>{source}</td><td>{text}</td></tr>")
    if rows:
        yield f"<table>{''.join(rows)}</table>"


def _block(titled: _Alert, *, is_open: bool = True) -> str:
    """Return a block that the reader can fold."""
    title, text = titled
    content = f"<summary>{escape(title)}</summary><pre>{escape(text)}</pre>"
    return f"<details{' open' * is_open}>{content}</details>"


def _seconds(seconds: float) -> str:
    """Write a time as people say it: 5.3 s, 48 s, 3 min 30 s, 3.5 h."""
    if seconds < 10 and seconds % 1:
        return f"{seconds:.1f} s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 7200:
        minutes, rest = divmod(round(seconds), 60)
        return f"{minutes} min {rest} s" if rest else f"{minutes} min"
    return f"{seconds / 3600:.1f} h"


_DOCUMENT = """<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
{head}
</head>
<body>
{body}
</body>
</html>
"""
_STYLE = """
:root { color-scheme: light dark; --text: #1c2024; --quiet: #60646c; --page: #fff; --line: #e0e3e8;
  --bar: #2f6fde; --open: #c7711a; --yes: #1a7f4b; --no: #c62a2f; }
@media (prefers-color-scheme: dark) { :root { --text: #edeef0; --quiet: #a5abb5; --page: #16181c;
  --line: #33373e; --bar: #6ea0ff; --open: #f0a04b; --yes: #5fd093; --no: #ff8589; } }
body { font: 16px/1.5 system-ui, sans-serif; color: var(--text); background: var(--page);
  max-width: 52rem; margin: 0 auto; padding: 1rem; overflow-wrap: anywhere; }
h1 { font-size: 1.5rem; line-height: 1.25; } h2 { font-size: 1.1rem; margin-top: 2rem; }
.summary { font-size: 1.1rem; } span { color: var(--quiet); }
.timeline svg { display: block; width: 100%; height: 12px; margin-bottom: .7rem; }
.track { fill: var(--line); } .bar { fill: var(--bar); } .open { fill: var(--open); }
.axis { position: relative; height: 1.5rem; font-size: .8rem; }
.axis span { position: absolute; white-space: nowrap; }
.check { margin: .3rem 0; } .yes { color: var(--yes); } .no { color: var(--no); }
table { border-collapse: collapse; width: 100%; font-size: .9rem; }
td { border-top: 1px solid var(--line); padding: .3rem .6rem .3rem 0; vertical-align: top; }
td:first-child { white-space: nowrap; color: var(--quiet); }
td:nth-child(2) { white-space: nowrap; } td:last-child { white-space: pre-line; }
summary { cursor: pointer; margin: .4rem 0; } .wide td { white-space: normal; }
.wide td:nth-child(-n + 2) { white-space: nowrap; }
th { text-align: left; font-size: .7rem; color: var(--quiet); padding: 0 .6rem .3rem 0;
  vertical-align: bottom; overflow-wrap: normal; }
.totals tr td { white-space: nowrap; color: var(--text); }
.totals tr .text { white-space: normal; }
.chart { font-size: .8rem; } .chart svg { display: block; width: 100%; height: 8rem;
  border-top: 1px dashed var(--line); border-bottom: 1px solid var(--line); }
pre { white-space: pre-wrap; font-size: .85rem; }
"""
