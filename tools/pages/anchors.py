"""A hook of MkDocs that gives each alert and each alarm an anchor, such as monitoring.md#Sweeps."""

from __future__ import annotations

import re
from typing import Any

_ENTRIES = {
    "docs/reference/alerts.md": ("## All alerts", r"^(\| )(`(?!alert`)([a-z-]+)`)"),
    "docs/monitoring.md": ("## The thresholds", r"^(- )(\*\*`(\w+)`)"),
}
"""For each page, the heading above its entries, and how an entry begins."""


def with_anchors(path: str, markdown: str) -> str:
    """Return the page with an anchor before the name of each entry."""
    if path not in _ENTRIES:
        return markdown
    heading, entry = _ENTRIES[path]
    introduction, _, entries = markdown.partition(heading)
    return introduction + heading + re.sub(entry, r'\1<a id="\3"></a>\2', entries, flags=re.M)


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    return with_anchors(page.file.src_uri, markdown)
