"""What `regrow status` and `regrow restore --rehearse` say about a restore before it is needed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from functions.admin.answers.etcd import ObstacleReport, ReadinessReport, RehearsalReport
from functions.admin.answers.overview import OverviewReport
from functions.domain.alerts.alert_texts import sentence
from functions.domain.objects.durations import duration_text
from regrow.basics.advice import follow_up


def in_status(overview: OverviewReport) -> Iterator[str]:
    """Yield one line. If no restore is possible, a line for each remedy follows."""
    ready = overview.get("readiness")
    if not ready or overview["restore"] or overview["quorum_lost_since"]:
        return
    yield ""
    against, when = ready["against_snapshot"], " if all control planes are lost"
    if ready["protected"]:
        # The first obstacle is that Regrow needs a survivor here.
        against, when = ready["against_survivor"] + against[1:], ""
    if against:
        when = "" if ready["against_survivor"] else when
        yield f"Restore: not possible{when}: {'; '.join(against)}"
        yield from (f"  {line}" for line in remedies(ready["obstacles"]))
        return
    parts = ["only on a survivor"] * ready["protected"] + [rehearsed(ready, overview["at"])]
    verdict = ready["rehearsals"]["verdict"]
    has_failed = verdict and verdict["result"] == "failed"
    if not has_failed and (seconds := ready["loses_at_most_s"]):
        loss = f"{seconds} s" if seconds < 120 else duration_text(timedelta(seconds=seconds))
        parts.append(f"would lose at most {loss} of writes")
    yield f"Restore: {'; '.join(parts)}"


def alerting(ready: ReadinessReport | None) -> list[ObstacleReport]:
    """Return the obstacles in AWS, which cause an alert."""
    return [one for one in ready["obstacles"] if one["alerts"]] if ready else []


def remedies(obstacles: Iterable[ObstacleReport]) -> Iterator[str]:
    for obstacle in obstacles:
        if remedy := obstacle["remedy"]:
            yield sentence(f"To correct this, {remedy}").rstrip()


def rehearsed(ready: ReadinessReport, now: str) -> str:
    verdict = ready["rehearsals"]["verdict"]
    if verdict is None:
        command = follow_up("regrow", "restore", "--rehearse")
        return "not rehearsed yet" if ready["rehearses"] else f"not rehearsed (`{command}`)"
    age = datetime.fromisoformat(now) - datetime.fromisoformat(verdict["at"])
    unit = next(one for one in (3600, 60, 1) if age.total_seconds() >= one or one == 1)
    ago = f"{duration_text(timedelta(seconds=age.total_seconds() // unit * unit))} ago"
    if verdict["result"] == "passed":
        return f"rehearsed {ago}"
    return f"the rehearsal of {verdict['snapshot']['key']} has failed {ago}: {verdict['error']}"


def result(rehearsal: RehearsalReport) -> str:
    machine, key = rehearsal["machine"], rehearsal["snapshot"]["key"]
    if rehearsal["result"] == "postponed":
        return sentence(
            f"The rehearsal on {machine} has ended early: {rehearsal['error']}"
        ).rstrip()
    if rehearsal["result"] == "failed":
        return sentence(f"{machine} could not restore {key}: {rehearsal['error']}").rstrip()
    counts = rehearsal["counts"]
    lines = [
        f"{machine} has restored {key} in a scratch folder, and removed it again.",
        f"Its etcd had {counts['keys']} keys, with {counts['nodes']} Nodes, "
        f"{counts['namespaces']} namespaces and {counts['secrets']} Secrets.",
    ]
    if rehearsal["opens_authorities"]:
        lines.append("The saved certificate authorities open, and are those of this cluster.")
    return "\n".join(lines)
