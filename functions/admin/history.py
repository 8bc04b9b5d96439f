"""Answer the request `report`: open cases, and what happened to machines."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from functions.admin.answers.history import EndedMachine, IncidentReport, RecentIncidents, Report
from functions.admin.machine_names import ENDED_LATELY, Ended
from functions.admin.shown import to_json_data
from functions.admin.totals import totals
from functions.domain.incidents.incidents import Incident
from functions.domain.incidents.records import (
    LONGEST_OPEN,
    RECORDS_KEPT,
    IncidentRecord,
    OpenRecords,
    impact_report,
    record_key,
    recorded_incidents,
    summarised,
    with_impacts,
)
from functions.domain.machine.facts import Case, InstanceRecord, Unknown, read_or_unknown
from functions.domain.machine.observation import Observation
from functions.domain.objects.history import Entry
from functions.domain.objects.join_records import JoinRecord
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import RepairRecord
from functions.errors import RetryableError
from functions.reconcile.ports import Ports
from functions.sweep.observe_incidents import OF_COMMAND, ONLY_STORED, Survey, Trouble, survey

# A report has only the latest entries of a history, because Lambda returns at most 6 MB.
_LATEST = 1000
# Each history takes one query. Half of them are kept for machines that have not ended.
MOST_HISTORIES = 400
_PARALLEL_QUERIES = 8
_WORKLOADS_LISTED = 5
_INCIDENTS_WITH_WORKLOADS = 10
_LONGEST_JOIN = timedelta(hours=1)
# The time to read records grows with their workloads. A record itself costs as much as ten of them.
_MOST_ROWS, _ROWS_OF_A_RECORD = 500_000, 10


def recent_incidents(
    cases: Sequence[Case],
    joins: Sequence[JoinRecord],
    ended: Sequence[Ended],
    ports: Ports,
    now: datetime,
    since: datetime | None = None,
) -> RecentIncidents:
    """Return the `incidents` of the last days, newest first. With `since`, add their totals.

    The sweep's records come up to a minute late, and 0.4.0 has kept none. So the histories of
    single machines add what the records lack.
    """
    start = since or now - ENDED_LATELY
    troubled = {case.instance: Trouble(case.group or "") for case in cases}
    read = read_or_unknown(
        lambda: (survey(troubled, ports, OF_COMMAND, lambda: now), *_finished_since(start, ports))
    )
    if isinstance(read, Unknown):
        if since:
            raise RetryableError(f"the records of the incidents cannot be read: {read.reason}")
        read = Survey(OpenRecords(), (), frozenset(), 0, read), [], None
    surveyed, finished, cut_at = read
    complete_since = surveyed.stored.since
    is_recorded = complete_since is not None and complete_since <= start
    if not is_recorded and start < now - ENDED_LATELY and len(ended) < MOST_HISTORIES:
        ended = ports.store.ended_instances(since=start)
    # So many histories take seconds, and would add only what has begun since the last sweep.
    is_large = is_recorded and len(ended) > MOST_HISTORIES
    unrecorded, not_read = (
        ({}, 0) if is_large else _from_histories(cases, joins, ended, ports, now, start)
    )
    recorded = {one.key: with_impacts(one) for one in (*surveyed.records, *finished)}
    merged = unrecorded | {
        key: _with_end(one, unrecorded.get(key)) for key, one in recorded.items()
    }
    records = [one for one in merged.values() if _lasts_until(one, start)]
    records.sort(key=lambda record: record.began_at, reverse=True)
    # The report lists observations anyway.
    listed = [record for record in records if not record.only_observed][:_LATEST]
    answer: RecentIncidents = {
        "incidents": [_summary(one, is_recorded=one.key in recorded) for one in listed],
        "histories_not_read": _waiting(surveyed) if is_recorded else not_read,
    }
    if since:
        if complete_since:
            complete_since = max(filter(None, (complete_since, cut_at, now - RECORDS_KEPT)))
        answer["totals"] = totals(records, since=since, now=now, complete_since=complete_since)
    return answer


def _lasts_until(record: IncidentRecord, start: datetime) -> bool:
    """A workload may be short for long after its machine has been replaced."""
    is_felt = any(one.until >= start.timestamp() for one in record.impacts)
    return is_felt or record.ended_at is None or record.ended_at >= start


def _with_end(record: IncidentRecord, from_history: IncidentRecord | None) -> IncidentRecord:
    """The history may know of an end that no sweep has recorded yet."""
    if record.ended_at or from_history is None or record.only_observed:
        return record
    return replace(record, ended_at=from_history.ended_at, result=from_history.result)


def _waiting(surveyed: Survey) -> int:
    """Return how many machines have an ended incident that no sweep has had time to record."""
    known = {record.instance for record in surveyed.records} | surveyed.read
    return len(surveyed.stored.news.keys() - known)


def _finished_since(start: datetime, ports: Ports) -> tuple[list[IncidentRecord], datetime | None]:
    """Return the finished records of the period. If they are too many, also where they stop."""
    found: list[IncidentRecord] = []
    rows = 0
    for record in ports.store.finished_incidents():
        if record.began_at < start - LONGEST_OPEN:
            break
        if rows >= _MOST_ROWS:
            return found, found[-1].began_at
        rows += _ROWS_OF_A_RECORD + len(record.impacts)
        found.append(record)
    return found, None


def _from_histories(
    cases: Sequence[Case],
    joins: Sequence[JoinRecord],
    ended: Sequence[Ended],
    ports: Ports,
    now: datetime,
    start: datetime,
) -> tuple[dict[str, IncidentRecord], int]:
    """Return records without workloads by their keys, and how many histories were not read.

    In a large cluster, this reads those machines first that most probably have an incident.
    """
    newest_ended = [record for record, _ in reversed(ended)]
    share = MOST_HISTORIES // 2
    known: list[Case | RepairRecord | InstanceRecord | JoinRecord] = [
        *cases,
        *ports.store.repair_records(now=now),
        *newest_ended[:share],
        *ports.store.records(),
        *newest_ended[share:],
        # Only its join record names a machine whose launch has failed.
        *(join for join in joins if join.issued_at >= start - _LONGEST_JOIN),
    ]
    groups = {one.instance: one.group or "" for one in known}
    chosen = list(groups)[:MOST_HISTORIES]
    with ports.thread_pool(_PARALLEL_QUERIES) as pool:
        histories = read_or_unknown(lambda: list(pool.map(ports.store.history, chosen)))
    if isinstance(histories, Unknown):
        return {}, len(groups)
    with_case = {case.instance for case in cases}
    archived_at = {record.instance: at for record, at in ended}
    found = [
        _unrecorded(incident, machine, groups[machine], archived_at.get(machine))
        for machine, history in zip(chosen, histories, strict=True)
        for incident in recorded_incidents(history)
        if incident.last_at >= min(start, now - ENDED_LATELY)
        or (machine in with_case and not incident.result)
    ]
    return {record.key: record for record in found}, len(groups) - len(chosen)


def _unrecorded(
    incident: Incident, machine: InstanceId, group: str, archived_at: datetime | None
) -> IncidentRecord:
    """`archived_at` ends an incident whose machine is gone without an entry about that."""
    record = summarised(IncidentRecord(machine, incident.began_at, group), incident)
    ended_at = incident.last_at if incident.result else archived_at
    result = record.result or ("ended" if ended_at else None)
    return replace(record, ended_at=ended_at, result=result, knows_all_pods=False)


def _summary(record: IncidentRecord, *, is_recorded: bool) -> IncidentReport:
    return {
        "instance": record.instance,
        "group": record.group,
        "verdict": record.verdict,
        "cause": record.reason,
        "cause_code": record.cause.value,
        "began_at": record.began_at.isoformat(),
        "ended_at": record.ended_at.isoformat() if record.ended_at else None,
        "result": record.result,
        "impact": impact_report(record, _WORKLOADS_LISTED) if is_recorded else None,
    }


def with_workloads(
    history: Sequence[Entry], machine: InstanceId, ports: Ports, now: datetime
) -> list[Entry]:
    """Return the history with an `impact` at the last entry of each of its latest incidents.

    `regrow history --wait` asks every two seconds, so pods are read only once there is a result.
    """
    latest = recorded_incidents(history)[-_INCIDENTS_WITH_WORKLOADS:]
    keys = {record_key(machine, one.began_at): one for one in latest}
    records = {key: record for key in keys if (record := ports.store.finished_incident(key))}
    if len(records) < len(keys):
        budget = OF_COMMAND if latest[-1].result else ONLY_STORED
        surveyed = survey({machine: Trouble()}, ports, budget, lambda: now, first=machine)
        records = {record.key: record for record in surveyed.records} | records
    impacts = {
        incident.entries[-1]["at"]: impact_report(records[key])
        for key, incident in keys.items()
        if key in records
    }
    return [
        {**entry, "impact": impacts[entry["at"]]} if entry.get("at") in impacts else entry
        for entry in history
    ]


def case_report(
    cases: Iterable[Case],
    joins: Iterable[JoinRecord],
    machine: InstanceId | None,
    history: Iterable[Entry],
    *,
    cluster: str,
    observed: Iterable[Observation] = (),
    ended: Iterable[tuple[InstanceRecord, datetime]] = (),
) -> Report:
    """Return the open cases and the joining machines of the cluster, or those of one machine."""
    if machine is None:
        joins = [join for join in joins if join.is_open]
    else:
        cases = [case for case in cases if case.instance == machine]
        joins = [join for join in joins if join.instance == machine]
        observed = [observation for observation in observed if observation.instance == machine]
    report: Report = {
        "cluster": cluster,
        "open_cases": [to_json_data(case) for case in cases],
        "joining": [to_json_data(join) for join in joins],
        "observed": [to_json_data(observation) for observation in observed],
    }
    if machine:
        report["machine"] = machine
        report["history"] = list(history)[-_LATEST:]
    else:
        latest_ended = list(ended)[-_LATEST:]
        report["ended"] = [_ended(record, at) for record, at in latest_ended]
    return report


def _ended(record: InstanceRecord, at: datetime) -> EndedMachine:
    return {
        "instance": record.instance,
        "group": record.group,
        "node_name": record.node_name,
        "ended_at": at.isoformat(),
    }
