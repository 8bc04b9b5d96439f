"""The command `regrow history`. Libraries that take long to import are imported in it."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from regrow.commands.options import minutes_of, of_a_cluster, with_its_folder
from regrow.installation import Installation, Target, refuse_unknown_machine

if TYPE_CHECKING:
    from functions.admin.answers.history import Report, SavedEvidence

_ROWS_OF_LONG_PERIOD = 20


@click.command()
@click.argument("machine", required=False)
@click.option("--wait", is_flag=True, help="Show each step until nothing is left to do.")
@click.option(
    "--since",
    metavar="TIME",
    help="Leave out what ended earlier, such as 2h or 30d. Without a machine, add totals.",
)
@click.option(
    "--evidence",
    is_flag=True,
    help="Show what was saved when the machine failed, such as its logs.",
)
@click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=with_its_folder,
    help="Write a page about the machine, or about the period of --since, to this file.",
)
@of_a_cluster
def history(
    target: Target,
    machine: str | None,
    since: str | None,
    *,
    wait: bool,
    evidence: bool,
    html: Path | None,
) -> None:
    """Show what Regrow did about a machine and why.

    MACHINE is an instance id, the name of a Node or an address. Without it, list the open cases,
    and the incidents of the last 7 days with cause, duration and result. With --since, also add up
    by cause and by workload how long workloads had no Ready pod, for up to 400 days.
    """
    if machine and since and (wait or html):
        raise click.UsageError("--wait and --html show the whole case. Leave out --since.")
    if evidence and (machine is None or wait):
        raise click.UsageError("--evidence needs a machine, and does not go with --wait.")
    if machine is None and (wait or (html and not since)):
        raise click.UsageError("--wait and --html need a machine. --html also goes with --since.")
    start = _start_of_period(since)
    installation = target.installation()
    if machine is None:
        _show_overview(installation, start, target.output, html)
        return
    from regrow.operations.following import follow, read_patiently
    from regrow.texts import history_text
    from regrow.texts.output import show

    read = read_patiently if wait else Installation.read
    report: Report = read(installation, {"do": "report", "machine": machine})
    # From here on the id is used, because a new machine may take over the name.
    machine = report["machine"]
    # `explain` reads the whole cluster, so it is the last resort.
    if not report["history"] and not report.get("has_record"):
        refuse_unknown_machine(read(installation, {"do": "explain", "machine": machine}))
    if wait:
        report = follow(installation, machine)
    saved = _read_evidence(installation, machine, is_needed=evidence) if evidence or html else []
    with_evidence: Report = {**report, "evidence": saved}
    if evidence:
        from regrow.texts.evidence_text import evidence_text

        recent = _since(start, with_evidence)
        show(recent, evidence_text(machine, recent["evidence"]), target.output)
    # `follow` has already shown each step as text.
    elif not wait or target.output == "json":
        period = f" in the last {since}" if since else ""
        lines = history_text.history(report["history"], start)
        text = (
            f"{machine}, {lines}" if lines else f"Regrow has done nothing about {machine}{period}."
        )
        show(_since(start, report), text, target.output)
    if html:
        from regrow.texts.case_page import write_page

        write_page(with_evidence, html)


def _read_evidence(
    installation: Installation, machine: str, *, is_needed: bool
) -> list[SavedEvidence]:
    from regrow.aws.journals import with_journals

    try:
        answer: Report = installation.read({"do": "report", "machine": machine, "evidence": True})
    except click.ClickException as error:
        if is_needed:
            raise
        click.echo(f"The page lacks the evidence: {error.message}", err=True)
        return []
    return [
        with_journals(one, installation.account) if one["journals"] else one
        for one in answer["evidence"]
    ]


def _show_overview(
    installation: Installation, start: datetime | None, output: str, html: Path | None
) -> None:
    period = {"since": start.isoformat()} if start else {}
    answer = installation.begin_reading({"do": "report", "incidents": True, **period})
    from regrow.texts import history_text
    from regrow.texts.case_page import write_page
    from regrow.texts.output import show

    report = _since(start, answer())
    # Whoever asks for weeks wants the totals.
    is_long = start is not None and datetime.now(UTC) - start > timedelta(days=8)
    show(report, history_text.open_cases(report, _ROWS_OF_LONG_PERIOD if is_long else None), output)
    write_page(report, html)


def _start_of_period(since: str | None) -> datetime | None:
    """Return the time that the option --since means, such as two hours ago for "2h".

    Return None if the option is not given.
    """
    if not since:
        return None
    period = timedelta(minutes=_minutes_of(since))
    return datetime.now(UTC) - period


def _minutes_of(since: str) -> int:
    """Return the period in minutes. It may be as long as the records of incidents are kept."""
    from functions.domain.incidents.records import RECORDS_KEPT

    if not (days := re.fullmatch(r"(\d{1,9})d", since)):
        return minutes_of(since)
    if not 1 <= int(days[1]) <= RECORDS_KEPT.days:
        raise click.BadParameter(f"{since} is not a period from 1d to {RECORDS_KEPT.days}d.")
    return int(days[1]) * 24 * 60


def _since(start: datetime | None, report: Report) -> Report:
    """Return the report without what ended before `start`. Problems that still last stay in it.

    If `start` is None, the report stays whole. Open cases and joins always stay, and the function
    has already chosen the incidents.
    """
    if start is None:
        return report

    def is_recent(end: str | None) -> bool:
        """Return whether an entry ended at `start` or later. None means that it still lasts."""
        if end is None:
            return True
        return datetime.fromisoformat(end) >= start

    recent: Any = dict(report)
    # Each list of the report has its own field for the time at which an entry ended.
    end_fields = {
        "history": "at",
        "evidence": "at",
        "ended": "ended_at",
        "observed": "until",
    }
    for part, end_field in end_fields.items():
        if part in report:
            recent[part] = [entry for entry in recent[part] if is_recent(entry[end_field])]
    return cast("Report", recent)
