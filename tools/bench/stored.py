"""figures.json: the latest figures of each part of the benchmarks."""

from __future__ import annotations

import json
import platform
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from tools.bench import Figures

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
    """Return the time, the host and the commit, which are stored with the figures of each part."""
    host = f"{platform.system()} {platform.release()}, Python {platform.python_version()}"
    at = datetime.now(UTC).isoformat(timespec="seconds")
    return {"at": at, "host": host, "measured_commit": _commit()}


def _commit() -> str | None:
    """Return the checkout's commit, with `-dirty` if its code has changes, or None without git."""

    def git(*arguments: str) -> str:
        command = ["git", "-C", str(FIGURES.parents[2]), *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    if not shutil.which("git") or not (commit := git("rev-parse", "--short=8", "HEAD")):
        return None
    return f"{commit}-dirty" if git("status", "--porcelain", "--", "*.py", "*.yaml") else commit
