"""The tables of `regrow settings`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

from rich.console import Group, RenderableType
from rich.text import Text

from functions.domain.objects.printable import excerpt
from regrow.settings.listing import Kind, Row
from regrow.texts.output import table


def settings(rows: Sequence[Row]) -> RenderableType:
    """Return first what differs from its default, and then what else applies to the cluster."""
    shown = [row for row in rows if row.applies or row.is_set]
    # Minimal monitoring removes most alarms, and its own row says so.
    changed = [row for row in shown if row.value != row.default and row.applies]
    idle = [row for row in shown if not row.applies and row.kind is not Kind.LIMIT]
    usual = [row for row in shown if row.value == row.default and row.applies]
    parts = [
        *_section("Different from the default", changed),
        *_section("Set, but without effect in this cluster", idle),
        *_section("At the default", usual),
    ]
    if left_out := len(rows) - len(changed) - len(idle) - len(usual):
        parts += ["", f"{left_out} more cannot apply to this cluster. -o json lists them too."]
    return Group(*parts[1:])


def one_setting(rows: Sequence[Row]) -> RenderableType:
    note = [] if rows[0].applies else ["It has no effect in this cluster."]
    return Group(_table(rows[0].kind, rows), *note)


def _section(title: str, rows: Sequence[Row]) -> Iterator[RenderableType]:
    if rows:
        yield from ("", Text(title, style="bold"))
    for kind, of_kind in groupby(rows, key=lambda row: row.kind):
        yield _table(kind, list(of_kind))


def _table(kind: Kind, rows: Sequence[Row]) -> RenderableType:
    has_group = any(row.group for row in rows)
    differs = any(row.value != row.default for row in rows)
    rendered = table(
        kind.upper(), *["GROUP"] * has_group, "VALUE", *["DEFAULT"] * differs, "MEANING"
    )
    # The name must stay in one piece, so that it can be copied.
    rendered.columns[0].no_wrap = True
    for row in rows:
        group, default = [row.group or "-"] * has_group, [row.default or "-"] * differs
        value = Text(excerpt(row.value, 60) or "-")
        rendered.add_row(row.name, *group, value, *default, row.meaning)
    return rendered
