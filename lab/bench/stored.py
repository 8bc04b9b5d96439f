"""figures.json: the latest figures of each part of the benchmarks."""

from __future__ import annotations

import json
import platform
from datetime import UTC, datetime
from pathlib import Path

from lab.bench import Figures

FIGURES = Path(__file__).with_name("figures.json")


def load() -> Figures:
    figures: Figures = json.loads(FIGURES.read_text()) if FIGURES.exists() else {}
    return figures


def store(part: str, figures: Figures) -> Figures:
    """Merge a part's figures into the file, and return all that it holds.

    Figures that this run has not measured keep their old values. So a run without `--alone` does
    not erase the slow measurements.
    """
    stored = load()
    stored[part] = {**stored.get(part, {}), **figures}
    FIGURES.write_text(json.dumps(stored, indent=2) + "\n")
    return stored


def about_run() -> Figures:
    """Return the present time and the host, which are stored with the figures of each part."""
    host = f"{platform.system()} {platform.release()}, Python {platform.python_version()}"
    return {"at": datetime.now(UTC).isoformat(timespec="seconds"), "host": host}
