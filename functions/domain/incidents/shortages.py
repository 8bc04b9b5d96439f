"""The workloads that incidents have left short of Ready pods, and their alert. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from functions.domain.alerts.alert_texts import HOUR, named
from functions.domain.alerts.messages import CRITICAL, AlertMessage, Finding
from functions.domain.incidents.measures import Measure
from functions.domain.incidents.records import IncidentRecord
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import excerpt
from functions.domain.objects.workload import Workload

WORKLOAD_DOWN = "workload-down"
ALERT_AFTER = timedelta(minutes=5)


@dataclass(frozen=True)
class Shortage:
    """`down_since` is None while it has a Ready pod. `machines` have lost its pods."""

    workload: Workload
    ready: int
    wanted: int
    since: datetime
    down_since: datetime | None
    reason: str
    machines: tuple[str, ...]
    only_observed: bool


def shortages(records: Iterable[IncidentRecord]) -> list[Shortage]:
    """Return each short workload once, those without a Ready pod first."""
    by_workload = defaultdict[Workload, list[tuple[IncidentRecord, Measure]]](list)
    for record in records:
        for measure in (one for one in record.measures if one.is_short):
            by_workload[measure.workload].append((record, measure))
    found = []
    for workload, own in by_workload.items():
        measures = [measure for _, measure in own]
        latest = max(measures, key=lambda measure: measure.until)
        down = [] if latest.ready else [one.down_since for one in measures if one.down_since]
        shortage = Shortage(
            workload,
            latest.ready,
            max(measure.wanted for measure in measures),
            datetime.fromtimestamp(min(measure.since for measure in measures), UTC),
            datetime.fromtimestamp(min(down), UTC) if down else None,
            latest.reason,
            tuple(sorted({record.instance for record, _ in own})),
            all(record.only_observed for record, _ in own),
        )
        found.append(shortage)
    return sorted(found, key=lambda one: (one.ready > 0, one.down_since or one.since, one.workload))


def down_finding(short: Iterable[Shortage], now: datetime) -> Finding | None:
    """Return one alert for all workloads that have had no Ready pod for ALERT_AFTER.

    Its key names the latest of them, so a further workload causes a new alert.
    """
    down = {
        one: now - one.down_since
        for one in short
        if one.down_since and now - one.down_since >= ALERT_AFTER and not one.only_observed
    }
    if not down:
        return None
    latest = min(down, key=down.__getitem__).workload
    lines = [
        f"{one.workload}, for {duration_text(took)}: {one.reason}" for one, took in down.items()
    ]
    subject = f"{excerpt(str(latest), 60)} has no Ready pod"
    if len(down) > 1:
        subject = f"{len(down)} workloads have no Ready pod"
    text = (
        f"A drain or a lost machine has left these workloads without a Ready pod:\n{named(lines)}\n"
        "Regrow heals machines, but it changes no workload and adds no capacity. Remove the cause "
        "above, or scale the workload to zero.\nTo see what each machine waits for: regrow status"
    )
    machines = tuple(sorted({machine for one in down for machine in one.machines}))
    return Finding(
        AlertMessage(f"{WORKLOAD_DOWN}#{latest}", subject, text, HOUR, CRITICAL), machines
    )
