"""Answer the request `report`: open cases, and what happened to machines."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from functions.admin.shown import to_json_data
from functions.domain.facts import Case, InstanceRecord
from functions.domain.join_records import JoinRecord
from functions.domain.observation import Observation
from functions.domain.resources import InstanceId

# A report has only the latest entries of a history, because Lambda returns at most 6 MB.
_LATEST = 1000


def case_report(
    cases: Iterable[Case],
    joins: Iterable[JoinRecord],
    machine: InstanceId | None,
    history: Iterable[Mapping[str, Any]],
    *,
    cluster: str,
    observed: Iterable[Observation] = (),
    ended: Iterable[tuple[InstanceRecord, datetime]] = (),
) -> dict[str, Any]:
    """Return the open cases and the joining machines of the cluster, or those of one machine.

    `observed` says what Regrow would have done in groups that it only observes. The report about
    one machine also has its history and its joins that have ended. The report about the cluster has
    the machines that ended lately.
    """
    if machine is None:
        joins = [join for join in joins if join.is_open]
    else:
        cases = [case for case in cases if case.instance == machine]
        joins = [join for join in joins if join.instance == machine]
        observed = [observation for observation in observed if observation.instance == machine]
    report: dict[str, Any] = {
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


def _ended(record: InstanceRecord, at: datetime) -> dict[str, Any]:
    return {
        "instance": record.instance,
        "group": record.group,
        "node_name": record.node_name,
        "ended_at": at.isoformat(),
    }
