"""The page about one machine, made from what Regrow did about it.

The source is the machine's history, oldest entry first. Each entry is one pass of the functions:

- `at` is its ISO time.
- `verdict` and `reason` say what Regrow found.
- `steps` are the completed steps. Each has its name in `step`, its time in `at`, and a `reason`.
- `then` says what Regrow waited for afterwards. It may be empty.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path

import click

from regrow.page import Event, Page, Phase, render
from regrow.words import STEP_WORDS, VERDICTS, Answer


def _with_its_folder(_: click.Context, __: click.Parameter, file: Path | None) -> Path | None:
    """Make the folder of the file now, and raise an error if the user may not write there.

    The page is written only at the end of a long command. A wrong path must show before that
    command begins.
    """
    if file:
        folder = file.parent
        try:
            folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise click.BadParameter(str(error)) from error
        is_new = not file.exists()
        if is_new and not os.access(folder, os.W_OK):
            raise click.BadParameter(f"You may not write to {folder}.")
    return file


with_html = click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=_with_its_folder,
    help="Write a page about the machine to this file.",
)

_PHASES = (
    ("Removing the machine from the cluster", "OpenCase", "AwaitReplacement"),
    ("Waiting for the replacement", "AwaitReplacement", "CloseCase"),
)
"""Each phase has a name, a step that begins it and a step that ends it."""


def write_page(report: Answer, file: Path | None) -> None:
    """Write the page, if the user asked for one.

    `file` is the value of --html, or None. An existing file is overwritten. The confirmation goes
    to standard error, so that it does not mix with the command's output.
    """
    if file:
        page = case_page(report)
        file.write_text(render(page))
        click.echo(f"written: {file}", err=True)


def case_page(report: Answer) -> Page:
    """Make the page from the function's answer to `report` about one machine.

    The page covers only the machine's latest trouble. Its time begins with the first step, or with
    the first entry if there is no step.
    """
    history = _latest(report["history"])
    if not history:
        return Page(report["machine"], "Regrow has done nothing about this machine.", "", (), ())
    steps: list[Answer] = []
    for entry in history:
        steps += entry["steps"]
    times = [datetime.fromisoformat(step["at"]) for step in steps]
    first_entry = history[0]
    first_entry_at = datetime.fromisoformat(first_entry["at"])
    began_at = min(times, default=first_entry_at)
    reached_s = _step_times(steps, began_at)
    verdict = VERDICTS[first_entry["verdict"]]
    current_wait = history[-1]["then"]
    state = _state(current_wait, reached_s)
    title = f"{report['machine']} in {report['cluster']}"
    summary = f"{verdict}: {first_entry['reason']}. {state}"
    return Page(
        title=title,
        summary=summary,
        began_at=f"{began_at:%Y-%m-%d %H:%M:%S} UTC",
        phases=tuple(_phases(reached_s)),
        events=tuple(_events(history, began_at)),
    )


def _step_times(steps: Sequence[Answer], began_at: datetime) -> dict[str, float]:
    """Return the seconds from `began_at` to each step, by the name of the step.

    If a step was done several times, its last time counts.
    """
    reached_s = {}
    for step in steps:
        name = step["step"]
        reached_s[name] = _seconds_since(began_at, step["at"])
    return reached_s


def _state(current_wait: str | None, reached_s: Mapping[str, float]) -> str:
    """Return the summary's last sentence: when the case was closed, or what Regrow waits for."""
    if "CloseCase" in reached_s:
        closed_after_s = reached_s["CloseCase"]
        return f"Closed after {closed_after_s:.0f} s."
    return f"Now: {current_wait}." if current_wait else "The case is not closed."


def _latest(history: Sequence[Answer]) -> Sequence[Answer]:
    """Return the entries since the machine's last trouble began.

    Its join and its earlier cases may be weeks old, so they are left out. The newest entry always
    stays, even if it closes a case.
    """
    begin = 0
    earlier_entries = history[:-1]
    for number, entry in enumerate(earlier_entries, 1):
        closes_case = any(step["step"] == "CloseCase" for step in entry["steps"])
        is_join = entry["verdict"] == "arriving"
        if closes_case or is_join:
            begin = number
    return history[begin:]


def _seconds_since(began_at: datetime, at: str) -> float:
    """Return the seconds from `began_at` to the ISO time `at`, rounded to a tenth."""
    elapsed = datetime.fromisoformat(at) - began_at
    return round(elapsed.total_seconds(), 1)


def _phases(reached_s: Mapping[str, float]) -> Iterator[Phase]:
    """Yield each phase that has begun. A phase has no end until its last step is done.

    `reached_s` maps the name of each completed step to its time on the page.
    """
    for name, first_step, last_step in _PHASES:
        if first_step in reached_s:
            start_s = reached_s[first_step]
            end_s = reached_s.get(last_step)
            yield Phase(name, start_s, end_s)


def _events(history: Sequence[Answer], began_at: datetime) -> Iterator[Event]:
    """Yield each step that changed something, and each reason to wait."""
    for entry in history:
        for step in entry["steps"]:
            if step["step"] in STEP_WORDS:
                action = STEP_WORDS[step["step"]]
                text = f"{action}: {step['reason']}"
                at_s = _seconds_since(began_at, step["at"])
                yield Event(at_s, "Regrow", text)
        if wait := entry["then"]:
            at_s = _seconds_since(began_at, entry["at"])
            yield Event(at_s, "Regrow", f"waits: {wait}")
