"""Answer the request `report`: open cases, and what happened to machines."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime

from functions.admin.answers.history import EndedMachine, IncidentReport, RecentIncidents, Report
from functions.admin.incidents import Incident, incidents
from functions.admin.machine_names import ENDED_LATELY, Ended
from functions.admin.shown import to_json_data
from functions.domain.machine.facts import Case, InstanceRecord, Unknown, read_or_unknown
from functions.domain.machine.observation import Observation
from functions.domain.objects.history import Entry
from functions.domain.objects.join_records import JoinRecord
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.repair_policy import RepairRecord
from functions.reconcile.ports import Ports

# A report has only the latest entries of a history, because Lambda returns at most 6 MB.
_LATEST = 1000
# Each history takes one query. Half of them are kept for machines that have not ended.
MOST_HISTORIES = 400
_PARALLEL_QUERIES = 8


def recent_incidents(
    cases: Sequence[Case],
    joins: Sequence[JoinRecord],
    ended: Sequence[Ended],
    ports: Ports,
    now: datetime,
) -> RecentIncidents:
    """Return the `incidents` of the last days, newest first, and how many histories were not read.

    The table has no list of incidents. So this reads the history of each machine that it knows, and
    in a large cluster those first that most probably have one.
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
        *(join for join in joins if now - join.issued_at <= ENDED_LATELY),
    ]
    groups = {one.instance: one.group or "" for one in known}
    chosen = list(groups)[:MOST_HISTORIES]
    with ports.thread_pool(_PARALLEL_QUERIES) as pool:
        histories = read_or_unknown(lambda: list(pool.map(ports.store.history, chosen)))
    if isinstance(histories, Unknown):
        return {"incidents": [], "histories_not_read": len(groups)}
    with_case = {case.instance for case in cases}
    archived_at = {record.instance: at for record, at in ended}
    found = [
        _summary(incident, machine, groups[machine], archived_at.get(machine))
        for machine, history in zip(chosen, histories, strict=True)
        for incident in incidents(history)
        if _is_news(incident)
        and (
            now - incident.last_at <= ENDED_LATELY or (machine in with_case and not incident.result)
        )
    ]
    found.sort(key=lambda summary: summary["began_at"], reverse=True)
    return {"incidents": found[:_LATEST], "histories_not_read": len(groups) - len(chosen)}


def _is_news(incident: Incident) -> bool:
    """Leave out ordinary joins, and observations, which the report lists anyway."""
    only_joins = incident.verdict == "joining" and incident.steps.keys().isdisjoint(
        {"AlertLaunchFailed", "OpenCase"}
    )
    return not only_joins and not incident.is_observation


def _summary(
    incident: Incident, machine: InstanceId, group: str, archived_at: datetime | None
) -> IncidentReport:
    """`archived_at` ends an incident whose machine is gone without an entry about that."""
    ended_at = incident.last_at if incident.result else archived_at
    return {
        "instance": machine,
        "group": group,
        "verdict": incident.verdict,
        "cause": incident.cause,
        "began_at": incident.began_at.isoformat(),
        "ended_at": ended_at.isoformat() if ended_at else None,
        "result": incident.result or ("ended" if ended_at else None),
    }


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
