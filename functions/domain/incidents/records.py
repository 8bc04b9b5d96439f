"""The record of an incident: while Regrow measures its workloads, and afterwards. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import NamedTuple

from functions.domain.incidents.causes import IncidentCause
from functions.domain.incidents.incidents import Incident, incidents, step_names, time_of
from functions.domain.incidents.measures import Ending, Gap, Measure, seconds_of, with_losses
from functions.domain.objects.history import Entry, ImpactReport, LostPod, WorkloadImpact
from functions.domain.objects.printable import excerpt
from functions.domain.objects.resources import InstanceId

RECORDS_KEPT = timedelta(days=400)
LONGEST_OPEN = timedelta(days=7)
# Without an entry about its end, an incident is over when its history has been silent for so long.
_SILENT_FOR = timedelta(days=1)
_OBSERVED_SILENT_FOR = timedelta(minutes=10)
# A pod's own times count up to so long before Regrow saw the incident. Root can forge them.
_NOTICED_WITHIN = timedelta(minutes=15)
_MOST_MEASURES = 150
# A finished record has this many workloads, the worst first. It has more only if all were harmed.
_USUAL_WORKLOADS, _MOST_WORKLOADS = 30, 100
_LONGEST_TEXT = 200
_HARMLESS = (Ending.RECOVERED, Ending.SCALED_DOWN, Ending.JOB_RETRIED, Ending.NOT_MEASURED)
_HARMLESS_NAMES = frozenset(one.value for one in _HARMLESS)


class Impact(NamedTuple):
    """The result of a `Measure`. It is stored as a list, so a new field needs a migration."""

    namespace: str
    name: str
    kind: str
    wanted: int
    fewest: int | None
    since: int
    until: int
    gaps: Sequence[Gap]
    ending: str | None
    is_exact: bool

    @property
    def is_harmed(self) -> bool:
        """Return whether it had no Ready pod, has failed, or was short at the last reading."""
        if self.ending is None:
            return self.wanted > 0
        return bool(self.gaps) or self.ending not in _HARMLESS_NAMES


@dataclass(frozen=True)
class IncidentRecord:
    """An open record has `measures`. A finished one has their `impacts` instead.

    `is_over` is about the machine, whose workloads may take longer. Without `knows_all_pods`,
    pods may have been lost that Regrow has not seen.
    """

    instance: InstanceId
    began_at: datetime
    group: str = ""
    verdict: str = ""
    cause: IncidentCause = IncidentCause.UNKNOWN
    reason: str = ""
    ended_at: datetime | None = None
    result: str | None = None
    only_observed: bool = False
    knows_all_pods: bool = False
    has_history: bool = True
    is_over: bool = False
    workloads_left_out: int = 0
    measures: tuple[Measure, ...] = ()
    impacts: tuple[Impact, ...] = ()

    @cached_property
    def key(self) -> str:
        return record_key(self.instance, self.began_at)

    @property
    def is_finished(self) -> bool:
        return self.is_over and all(measure.ending for measure in self.measures)


@dataclass(frozen=True)
class News:
    """A pass has ended an incident of this machine, which a sweep may never have seen."""

    instance: InstanceId
    group: str
    at: datetime


@dataclass(frozen=True)
class OpenRecords:
    """`since` is when the sweep began to keep records, None before its first time."""

    since: datetime | None = None
    records: tuple[IncidentRecord, ...] = ()
    news: dict[InstanceId, News] = field(default_factory=dict)


def record_key(instance: InstanceId, began_at: datetime) -> str:
    """Return a key that sorts incidents by their start."""
    return f"{began_at.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}#{instance}"


def recorded_incidents(history: Iterable[Entry]) -> list[Incident]:
    """Return the incidents that get a record. Ordinary joins get none.

    In an observed group, each verdict is an incident of its own. One departure counts once here.
    """
    found: list[Incident] = []
    every = (one for part in _parts(history) for one in incidents(part))
    for incident in (one for one in every if not one.is_ordinary_join):
        if found and _goes_on(found[-1], incident):
            found[-1] = replace(found[-1], entries=(*found[-1].entries, *incident.entries))
        else:
            found.append(incident)
    return found


def _parts(history: Iterable[Entry]) -> Iterator[list[Entry]]:
    """Cut the history after each long silence, so that new trouble does not join an old record."""
    part: list[Entry] = []
    has_case = False
    for entry in history:
        if part and not has_case and time_of(entry) - time_of(part[-1]) >= _SILENT_FOR:
            yield part
            part = []
        part.append(entry)
        steps = step_names(entry)
        has_case = (has_case or "OpenCase" in steps) and "CloseCase" not in steps
    yield part


def _goes_on(earlier: Incident, later: Incident) -> bool:
    before = earlier.entries[-1].get("verdict")
    if not (earlier.is_observation and later.is_observation) or before == "dead":
        return False
    is_soon = later.began_at - earlier.last_at < _OBSERVED_SILENT_FOR
    return later.verdict in ("leaving", "dead") and (is_soon or before == "leaving")


def summarised(record: IncidentRecord, incident: Incident) -> IncidentRecord:
    """Return the record with what the machine's history says."""
    has_ended = incident.result and not incident.is_observation
    return replace(
        record,
        verdict=incident.verdict,
        cause=incident.root_cause,
        reason=excerpt(incident.cause, _LONGEST_TEXT),
        ended_at=incident.last_at if has_ended else None,
        result=incident.result and excerpt(incident.result, _LONGEST_TEXT),
        only_observed=incident.is_observation,
        knows_all_pods=incident.knows_all_pods,
    )


def updated(
    record: IncidentRecord,
    incident: Incident,
    stopped: Iterable[LostPod],
    *,
    may_go_on: bool,
    is_last: bool,
    now: datetime,
) -> IncidentRecord:
    """Add the history, and the pods that have `stopped` on the machine's Node.

    `may_go_on` means that the machine still looks troubled.
    """
    record = summarised(record, incident)
    is_closed = not is_last or (incident.is_closed and not incident.is_observation)
    silent_for = _OBSERVED_SILENT_FOR if incident.is_observation else _SILENT_FOR
    if is_closed or (not may_go_on and now - incident.last_at >= silent_for):
        record = replace(record, is_over=True, ended_at=incident.last_at)
        record = replace(record, result=record.result or "ended")
    else:
        record = replace(record, is_over=now - record.began_at >= LONGEST_OPEN)
    return _with_losses(record, (*incident.lost_pods, *(() if record.is_over else stopped)))


def without_history(
    record: IncidentRecord, stopped: Iterable[LostPod], *, may_go_on: bool, now: datetime
) -> IncidentRecord:
    """Keep the record of an unhealthy machine that gets no pass, as behind a circuit breaker."""
    if record.is_over:
        return record
    record = replace(
        record,
        verdict="unhealthy",
        cause=IncidentCause.SILENT_KUBELET,
        reason="its Node is not Ready",
        knows_all_pods=True,
        has_history=False,
        is_over=not may_go_on or now - record.began_at >= LONGEST_OPEN,
    )
    if not may_go_on:
        return replace(record, ended_at=now, result="ended without a repair")
    return _with_losses(record, stopped)


def _with_losses(record: IncidentRecord, lost: Iterable[LostPod]) -> IncidentRecord:
    earliest = int((record.began_at - _NOTICED_WITHIN).timestamp())
    measures = with_losses(record.measures, lost, earliest)
    left_out = max(0, len(measures) - _MOST_MEASURES)
    return replace(record, measures=measures[:_MOST_MEASURES], workloads_left_out=left_out)


def with_impacts(record: IncidentRecord) -> IncidentRecord:
    """Return the record as it is kept for long: with the results of its worst measures."""
    if not record.measures:
        return record
    impacts = sorted(map(_impact, record.measures), key=_badness)
    harmed = sum(one.is_harmed for one in impacts)
    kept = impacts[: min(max(harmed, _USUAL_WORKLOADS), _MOST_WORKLOADS)]
    left_out = record.workloads_left_out + len(impacts) - len(kept)
    return replace(record, measures=(), impacts=tuple(kept), workloads_left_out=left_out)


def impact_report(record: IncidentRecord, most: int = _MOST_WORKLOADS) -> ImpactReport:
    record = with_impacts(record)
    shown = list(_reports(record.impacts[:most]))
    return {
        "workloads": shown,
        "left_out": record.workloads_left_out + len(record.impacts) - len(shown),
        "knows_all_pods": record.knows_all_pods,
    }


def _impact(measure: Measure) -> Impact:
    workload, ending = measure.workload, measure.ending and measure.ending.value
    return Impact(
        workload.namespace, workload.name, workload.kind, measure.wanted, measure.fewest,
        measure.since, measure.until, measure.gaps, ending, measure.is_exact,
    )  # fmt: skip


def _badness(impact: Impact) -> tuple[object, ...]:
    took_s = impact.until - impact.since
    return not impact.is_harmed, -seconds_of(impact.gaps), -took_s, impact.namespace, impact.name


def _reports(impacts: Iterable[Impact]) -> Iterator[WorkloadImpact]:
    for impact in impacts:
        has_recovered = impact.ending == Ending.RECOVERED.value
        is_last_gap_open = bool(impact.gaps) and impact.gaps[-1][1] == impact.until
        is_unsolved = impact.ending in (None, Ending.NOT_RECOVERED.value)
        yield {
            "workload": f"{impact.namespace}/{impact.name}",
            "kind": impact.kind,
            "ready_before": impact.wanted or None,
            "fewest_ready": impact.fewest,
            "down_s": seconds_of(impact.gaps),
            "is_down": is_unsolved and is_last_gap_open,
            "recovered_after_s": impact.until - impact.since if has_recovered else None,
            "ending": impact.ending,
            "is_exact": impact.is_exact,
        }
