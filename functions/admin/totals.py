"""Add up the records of a period by cause, by workload and by day. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime

from functions.admin.answers.totals import CauseTotal, DayTotal, Totals, WorkloadTotal
from functions.domain.incidents.measures import EXACT_WITHIN_S, Ending, Gap, seconds_of
from functions.domain.incidents.records import Impact, IncidentRecord

_MOST_WORKLOADS = 1000
_DAY_S = 86_400
_RECOVERED, _NOT_MEASURED = Ending.RECOVERED.value, Ending.NOT_MEASURED.value
_JOB_FAILED = Ending.JOB_FAILED.value
_FAILED = (_JOB_FAILED, Ending.POD_LOST.value)
_UNRECOVERED = (None, Ending.NOT_RECOVERED.value)


def totals(
    records: Sequence[IncidentRecord],
    *,
    since: datetime,
    now: datetime,
    complete_since: datetime | None,
) -> Totals:
    """Return the totals of these records, which have their `impacts`.

    Only seconds after `since` count. A second that several incidents share counts for the one that
    took a pod last, because it took the last Ready pod.
    """
    by_workload = defaultdict[tuple[str, str, str], list[tuple[Impact, IncidentRecord]]](list)
    for record in records:
        for impact in record.impacts:
            by_workload[impact[:3]].append((impact, record))
    down_s, failed_jobs = Counter[str](), Counter[str]()
    all_gaps: list[Gap] = []
    workloads = []
    for own in by_workload.values():
        gaps = []
        for gap, record in _attributed(own, int(since.timestamp())):
            down_s[record.key] += gap[1] - gap[0]
            gaps.append(gap)
        failed_jobs.update([record.key for one, record in own if one.ending == _JOB_FAILED][:1])
        workloads.append(_workload([impact for impact, _ in own], seconds_of(gaps)))
        all_gaps += gaps
    workloads.sort(key=_badness)
    causes = _by_cause(records, down_s, failed_jobs)
    return {
        "since": since.isoformat(),
        "until": now.isoformat(),
        "complete_since": complete_since.isoformat() if complete_since else None,
        "exact_within_s": EXACT_WITHIN_S,
        "incidents": len(records),
        "with_outage": sum(one["with_outage"] for one in causes),
        "down_s": down_s.total(),
        "failed_jobs": failed_jobs.total(),
        "incomplete": sum(map(_is_incomplete, records)),
        "by_cause": causes,
        "by_workload": workloads[:_MOST_WORKLOADS],
        "workloads_left_out": max(0, len(workloads) - _MOST_WORKLOADS),
        "by_day": _by_day(records, all_gaps, since, now),
    }


def _attributed(
    own: Iterable[tuple[Impact, IncidentRecord]], since: int
) -> Iterator[tuple[Gap, IncidentRecord]]:
    """Yield each second without a Ready pod once, with its incident."""
    claims = [
        (max(start, since), -impact.since, end, record)
        for impact, record in own
        for start, end in impact.gaps
    ]
    counted_until = since
    for start, _, end, record in sorted(claims, key=lambda claim: claim[:3]):
        if (first := max(start, counted_until)) < end:
            yield (first, end), record
            counted_until = end


def _workload(impacts: Sequence[Impact], down_s: int) -> WorkloadTotal:
    last = max(impacts, key=lambda one: one.until)
    recoveries = (one.until - one.since for one in impacts if one.ending == _RECOVERED)
    return {
        "workload": f"{last.namespace}/{last.name}",
        "kind": last.kind,
        "incidents": len(impacts),
        "fewest_ready": min(
            (one.fewest for one in impacts if one.fewest is not None), default=None
        ),
        "down_s": down_s,
        "slowest_recovery_s": max(recoveries, default=None),
        "has_failed": any(one.ending in _FAILED for one in impacts),
        "is_unrecovered": last.ending in _UNRECOVERED and last.wanted > 0,
        "is_exact": all(one.is_exact for one in impacts),
    }


def _badness(total: WorkloadTotal) -> tuple[object, ...]:
    is_harmless = not (total["has_failed"] or total["is_unrecovered"])
    return -total["down_s"], is_harmless, -(total["slowest_recovery_s"] or 0), total["workload"]


def _is_incomplete(record: IncidentRecord) -> bool:
    is_unmeasured = any(one.ending == _NOT_MEASURED for one in record.impacts)
    return is_unmeasured or record.workloads_left_out > 0 or not record.knows_all_pods


def _by_cause(
    records: Iterable[IncidentRecord], down_s: Counter[str], failed_jobs: Counter[str]
) -> list[CauseTotal]:
    grouped = defaultdict[tuple[str, bool], list[IncidentRecord]](list)
    for record in records:
        grouped[record.cause.value, record.only_observed].append(record)
    found: list[CauseTotal] = [
        {
            "cause": cause,
            "only_observed": only_observed,
            "incidents": len(own),
            "with_outage": sum(any(one.gaps for one in record.impacts) for record in own),
            "down_s": sum(down_s[record.key] for record in own),
            "failed_jobs": sum(failed_jobs[record.key] for record in own),
        }
        for (cause, only_observed), own in grouped.items()
    ]
    return sorted(found, key=lambda one: (-one["down_s"], -one["incidents"], one["cause"]))


def _by_day(
    records: Iterable[IncidentRecord], gaps: Iterable[Gap], since: datetime, now: datetime
) -> list[DayTotal]:
    """An incident that began before the period counts on its first day."""
    first, last = (int(at.timestamp()) // _DAY_S for at in (since, now))
    began = Counter(max(first, int(one.began_at.timestamp()) // _DAY_S) for one in records)
    down_s = Counter[int]()
    for start, end in gaps:
        for day in range(start // _DAY_S, end // _DAY_S + 1):
            down_s[day] += min(end, (day + 1) * _DAY_S) - max(start, day * _DAY_S)
    return [
        {
            "day": f"{datetime.fromtimestamp(day * _DAY_S, UTC):%F}",
            "incidents": began[day],
            "down_s": down_s[day],
        }
        for day in range(first, last + 1)
    ]
