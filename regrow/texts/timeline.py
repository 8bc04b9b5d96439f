"""What Regrow did about a machine, line by line. `history`, `--wait` and `--html` all show this."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from functions.domain.incidents.incidents import COMMANDS, Incident, incidents, step_names, time_of
from functions.domain.objects.durations import duration_text
from functions.domain.objects.history import Entry
from regrow.texts.words import STEP_WORDS
from regrow.texts.workloads_text import impact_lines, with_harm

_REPORTS = frozenset(
    {
        "AlertNoPlace",
        "AlertDrainTimedOut",
        "StopDrain",
        "AlertUnrepairable",
        "AlertNotReplaced",
        "SuspendLaunches",
    }
)
"""Steps whose words say too little without their reason."""
_ZONE_STEPS = {
    "Cordon": "cordon its Node",
    "Uncordon": "uncordon its Node",
    "AbandonLaunch": "abandon its launch",
    "EnterStandby": "put it into standby",
    "ExitStandby": "end its standby",
    "Terminate": "have its group terminate it",
    "TerminateAndShrink": "have its group terminate it without a replacement",
}
_END_A_WAIT = frozenset({"IssueJoinToken", "ApproveCertificates"})
"""A pass chooses its wait before it acts, so the wait is outdated after these steps."""
_BOOT_LOG_LINES = 10
# `Installation` has replaced the line breaks of an answer by escapes.
_LINE_BREAK = re.compile(r"(?:\\r)*\\n")


@dataclass(frozen=True)
class Line:
    """`written_at` is the time of the history's entry, which may have several lines.

    `why` is a reason that only the page has room for. `quoted` are lines of a boot log.
    """

    written_at: datetime
    at: datetime
    text: str
    why: str = ""
    quoted: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"\n{'':12}".join((f"{self.at:%H:%M:%S}  {self.text}", *self.quoted))


def timeline(history: Sequence[Entry]) -> Iterator[Line]:
    """Yield each new state, each change, each new wait, and the result of each incident."""
    closed = {one.entries[-1]["at"]: one for one in incidents(history) if one.is_closed}
    state = wait = cordoned_at = None
    for entry in history:
        at = time_of(entry)
        steps = entry.get("steps", ())
        verdict = entry.get("verdict")
        if verdict and verdict != state:
            state = verdict
            seen_at = min(map(time_of, (entry, *steps)))
            yield Line(at, seen_at, f"{verdict}: {entry.get('reason', '')}")
        if cordoned_at and entry.get("is_drained"):
            seen_at = min(map(time_of, (entry, *steps)))
            took = duration_text(seen_at - cordoned_at)
            yield Line(at, seen_at, f"drained within {took}: all pods that had to leave are gone")
            cordoned_at = None
        cordons = (time_of(step) for step in steps if step["step"] == "Cordon")
        cordoned_at = next(cordons, cordoned_at)
        yield from _changes(entry)
        if incident := closed.get(entry["at"]):
            yield from workload_lines(incident)
            yield Line(at, at, outcome(incident))
            wait = cordoned_at = None
            if incident.is_observation or state == "joining":
                state = None
        elif entry.get("then") not in (None, "", wait) and _END_A_WAIT.isdisjoint(
            step_names(entry)
        ):
            wait = entry["then"]
            yield Line(at, at, f"waits: {wait}")


def workload_lines(incident: Incident) -> Iterator[Line]:
    if impact := incident.entries[-1].get("impact"):
        yield from (Line(incident.last_at, incident.last_at, one) for one in impact_lines(impact))


def outcome(incident: Incident) -> str:
    """Return the result and how long it took, or what Regrow last waited for, and any harm."""
    return with_harm(_outcome(incident), incident.entries[-1].get("impact"))


def _outcome(incident: Incident) -> str:
    if incident.is_observation:
        return str(incident.result)
    if incident.result:
        return (
            f"done after {duration_text(incident.last_at - incident.began_at)}: {incident.result}"
        )
    if "AlertUnrepairable" in incident.steps and incident.entries[-1].get("verdict") == "unhealthy":
        return "not ended: Regrow cannot repair it"
    wait = incident.entries[-1].get("then")
    if not wait:
        return "not ended"
    return f"not ended; at {incident.last_at:%H:%M:%S} Regrow waited: {wait}"


def one_line(text: str) -> str:
    return _LINE_BREAK.sub(" ", text)


def _changes(entry: Entry) -> Iterator[Line]:
    """Yield what the entry reports. Steps that change only Regrow's own records are left out."""
    at = time_of(entry)
    for step in entry.get("steps", ()):
        words, why = STEP_WORDS.get(step["step"]), one_line(step["reason"])
        if step["step"] in _REPORTS:
            yield Line(at, time_of(step), f"{words}: {why}")
        elif words:
            yield Line(at, time_of(step), words, "" if why == entry.get("reason") else why)
    if command := COMMANDS.get(entry.get("asked_by", "")):
        yield Line(at, at, f"`{command}` asks for its termination")
    if "gave_up" in entry:
        log = _LINE_BREAK.split(entry.get("boot_log", ""))
        end = tuple(line for line in log if line.strip())[-_BOOT_LOG_LINES:]
        text = f"give up its launch: {entry['gave_up']}"
        yield Line(at, at, f"{text}. Its boot log ends with:" if end else text, quoted=end)
    if name := entry.get("zone_step"):
        yield Line(at, at, f"{_ZONE_STEPS.get(name, name)}: {entry['reason']}")
    for scope, reason in entry.get("brakes", {}).items():
        yield Line(at, at, f"stop repairs in {scope}: {reason}")
