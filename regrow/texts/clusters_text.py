"""The lines of `regrow status --all`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from rich.console import Group, RenderableType
from rich.text import Text

from functions.admin.answers.overview import OverviewReport
from functions.admin.cluster_health import State, health_of, is_paused
from regrow.texts import status_text
from regrow.texts.output import table
from regrow.texts.versions_text import support_ends

_HEALTH = {State.HEALTHY: "healthy", State.IN_TROUBLE: "in trouble", State.NOT_READ: "not read"}
_COLOURS = {"healthy": "green", "in trouble": "red", "not read": "yellow"}


@dataclass(frozen=True)
class ClusterLine:
    """One cluster of `status --all`. None means that Regrow does not know."""

    cluster: str | None
    region: str | None
    profile: str | None
    # `healthy`, `in trouble` or `not read`.
    health: str = "not read"
    summary: str = ""
    machines_in_trouble: int | None = None
    # The names of the active alerts.
    alerts: tuple[str, ...] | None = None
    # The installed version.
    regrow: str | None = None
    kubernetes: str | None = None
    # When the support for its version of Kubernetes ends.
    support_ends: str | None = None
    oldest_image_days: int | None = None
    # When the last rehearsal of a restore passed.
    restore_proven_at: str | None = None
    last_rehearsal_failed: bool = False
    # When the first certificate of a control plane expires.
    next_expiry: str | None = None
    paused: bool | None = None


def line_of(overview: OverviewReport, known: ClusterLine) -> ClusterLine:
    health, ready, upkeep = health_of(overview), overview["readiness"], overview["upkeep"]
    verdict = ready["rehearsals"]["verdict"] if ready else None
    expires = upkeep["expires"] if upkeep else None
    images, version = overview["images"], overview["kubernetes"]
    end = support_ends(version)
    return replace(
        known,
        health=_HEALTH[health.state],
        summary=status_text.summary(overview),
        machines_in_trouble=None if overview["held"] else health.count_in_trouble,
        alerts=tuple(one["alert"] for one in overview["alerts"]),
        kubernetes=version,
        support_ends=end.isoformat() if end else None,
        oldest_image_days=images[0]["age_days"] if images else None,
        restore_proven_at=verdict["at"] if verdict and verdict["result"] == "passed" else None,
        last_rehearsal_failed=verdict is not None and verdict["result"] == "failed",
        next_expiry=expires[0]["at"] if expires else None,
        paused=None if overview["pauses"] is None else is_paused(overview),
    )


def exit_code(lines: Sequence[ClusterLine]) -> int:
    found = {line.health for line in lines}
    return next((code for code in (State.IN_TROUBLE, State.NOT_READ) if _HEALTH[code] in found), 0)


def clusters(lines: Sequence[ClusterLine]) -> RenderableType:
    """The reasons stand below the table, so that each cluster fits on one line."""
    has_profiles = len({line.profile for line in lines}) > 1
    rows = table(
        *("CLUSTER", "REGION", *["PROFILE"] * has_profiles, "HEALTH", "IN TROUBLE", "ALERTS"),
        *("KUBERNETES", "REGROW", "RESTORE PROVEN", "NEXT EXPIRY"),
    )
    notes = []
    for line in lines:
        place = [line.cluster or "?", line.region or "?", *[line.profile or ""] * has_profiles]
        proven = "failed" if line.last_rehearsal_failed else (line.restore_proven_at or "")[:10]
        known = (
            *(line.machines_in_trouble, None if line.alerts is None else len(line.alerts)),
            *(line.kubernetes, line.regrow, proven or None, (line.next_expiry or "")[:10] or None),
        )
        health = Text(line.health, style=_COLOURS[line.health])
        rows.add_row(*place, health, *("-" if one is None else str(one) for one in known))
        if line.health != "healthy":
            notes.append(f"{' · '.join(place)}: {line.summary}")
        if line.paused:
            notes.append(f"{' · '.join(place)}: Regrow is paused")
    return Group(rows, *[""] * bool(notes), *notes)
