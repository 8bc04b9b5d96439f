"""Run the trials, store and print their rows, and judge them."""

from __future__ import annotations

import multiprocessing
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace

from lab.building.checkouts import checkout_of
from lab.building.tools import SetupError
from lab.paths import WorldError
from lab.progress import Progress
from tools.bench import Figures
from tools.bench.comparing.rows import ROWS, Contender, misses, summary
from tools.bench.comparing.trials import TRIALS, Request, Trial
from tools.bench.publish import publish
from tools.bench.stored import about_run, load, store

_PART = "peer"


def compare(commit: str, names: Sequence[str], runs: int) -> int:
    """Measure these rows, and print them. Return 1 if one misses a limit or was not measured.

    A trial that fails does not stop the others.
    """
    try:
        request = Request(frozenset(names), checkout_of(commit), runs)
    except WorldError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    measured: list[str] = []
    for trial, rows in TRIALS.items():
        if wanted := request.rows.intersection(rows):
            # A process cannot leave the network of a world.
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                taken = process.submit(_take, trial, replace(request, rows=wanted), commit)
                measured += taken.result()
    stored = load().get(_PART, {})
    text, passed = report(names, {name: stored[name] for name in measured})
    print(text)
    return 0 if passed else 1


def _take(trial: Trial, request: Request, commit: str) -> list[str]:
    """Store each row of the trial as soon as it is complete. Return the names of the rows."""
    progress = Progress()
    started = time.monotonic()
    measured = []
    try:
        for name, runs in trial(request, progress):
            figures = about_run() | summary(runs)
            if Contender.COMMIT in runs:
                figures[Contender.COMMIT]["id"] = commit
            publish(store(_PART, {name: figures}))
            measured.append(name)
            text, _ = report([name], {name: figures})
            progress.say(f"stored after {(time.monotonic() - started) / 60:.1f} min: {text}")
    except (WorldError, SetupError) as error:
        print(f"error: {error}", file=sys.stderr)
    return measured


def report(names: Sequence[str], measured: Figures) -> tuple[str, bool]:
    """Return the text about these rows, and whether all were measured and keep their limits."""
    lines = []
    passed = True
    for name in names:
        row = ROWS[name]
        lines.append(f"{name}: {row.title}")
        figures = measured.get(name, {})
        lines += [_line(who, figures[who], row.unit) for who in Contender if who in figures]
        missed = misses(row, figures) if figures else ["it was not measured"]
        lines += [f"  MISSED: {reason}" for reason in missed]
        passed = passed and not missed
    return "\n".join(lines), passed


def _line(contender: Contender, of: Figures, unit: str) -> str:
    spread = "  ".join(f"{name} {of[name]:7.2f}" for name in ("min", "median", "max"))
    return f"  {of.get('id', contender):<10} {spread} {unit}  runs: {len(of['runs'])}"
