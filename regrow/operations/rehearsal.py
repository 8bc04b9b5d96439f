"""`regrow restore --rehearse`: ask for a rehearsal, and follow it to its end."""

from __future__ import annotations

import sys
import time
from datetime import datetime, timedelta

import click

from functions.admin.answers.etcd import RehearsalReport, RestorePreview, RestoreProgress
from regrow.errors import IN_TROUBLE
from regrow.installation import Installation
from regrow.operations.following import read_patiently
from regrow.texts import readiness_text
from regrow.texts.json_output import RehearsalAnswer
from regrow.texts.output import show

_READ_EVERY_S = 2.0
_UNANSWERED_AFTER = timedelta(minutes=3)


def rehearse(installation: Installation, output: str, *, dry_run: bool) -> None:
    request = {"do": "restore", "rehearse": True}
    if dry_run:
        text = "A control plane would restore the newest snapshot in a scratch folder."
        show(installation.read({**request, "dry_run": True}), text, output)
        click.echo("This was a dry run. Nothing was changed.", err=True)
        return
    asked_at = datetime.fromisoformat(installation.act(request)["at"])
    click.echo("Regrow has your request.", err=True)
    rehearsal, waits_for = _follow(installation, asked_at)
    preview: RestorePreview = installation.read({"do": "restore", "dry_run": True})
    ready = preview["readiness"]
    lines = [readiness_text.result(rehearsal) if rehearsal else f"No rehearsal: {waits_for}."]
    found = readiness_text.alerting(ready)
    lines += [f"A restore would fail: {one['reason']}." for one in found]
    lines += readiness_text.remedies(found)
    lines += [f"Not checked: {reason}" for reason in (ready["unread"] if ready else ())]
    answer: RehearsalAnswer = {"rehearsal": rehearsal, "waits_for": waits_for, "readiness": ready}
    show(answer, "\n".join(lines), output)
    if found or not rehearsal or rehearsal["result"] != "passed":
        sys.exit(IN_TROUBLE)


def _follow(
    installation: Installation, asked_at: datetime
) -> tuple[RehearsalReport | None, str | None]:
    """Return the rehearsal that answers the request, or why none has begun."""
    shown, idle_since = None, asked_at
    while True:
        answer: RestoreProgress = read_patiently(installation, {"do": "restore-progress"})
        now, found = datetime.fromisoformat(answer["at"]), answer["rehearsals"]
        last, checked_at = found["last"], found["checked_at"]
        if last and _answers(last, asked_at):
            return last, None
        if running := found["open"]:
            idle_since = now
            if running["began_at"] != shown:
                shown = running["began_at"]
                click.echo(
                    f"{running['machine']} restores {running['snapshot']['key']} …", err=True
                )
        elif checked_at and datetime.fromisoformat(checked_at) >= asked_at:
            return None, found["waits_for"]
        elif now - idle_since > _UNANSWERED_AFTER:
            return None, "no pass has answered the request; `regrow status` may say why"
        time.sleep(_READ_EVERY_S)


def _answers(ended: RehearsalReport, asked_at: datetime) -> bool:
    """An earlier rehearsal that fails meanwhile counts too. The next takes an older snapshot."""
    moment = ended["at"] if ended["result"] == "failed" else ended["began_at"]
    return datetime.fromisoformat(moment) >= asked_at
