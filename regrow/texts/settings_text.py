"""The tables of `regrow settings`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from functions.domain.objects.printable import excerpt
from regrow.texts.output import table


def settings(rows: Sequence[Mapping[str, Any]]) -> RenderableType:
    """Return a table for each kind. Values that the operator has set are bold."""
    parts: list[RenderableType] = []
    for kind, of_kind in groupby(rows, key=lambda row: row["kind"]):
        is_tag = kind == "tag"
        rendered = table(kind.upper(), *["GROUP"] * is_tag, "VALUE", "DEFAULT", "MEANING")
        # The name must stay in one piece, so that it can be copied.
        rendered.columns[0].no_wrap = True
        for row in of_kind:
            value = Text(excerpt(row["value"], 60) or "-", style="bold" if row["is_set"] else "")
            group = [row["group"] or "-"] * is_tag
            rendered.add_row(row["name"], *group, value, row["default"] or "-", row["meaning"])
        parts += ["", rendered]
    return Group(*parts[1:])
