"""The histories and the records of incidents: in a storm, and after a month of them."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.clients.table.state_store import StateStore
from functions.domain.incidents.causes import IncidentCause
from functions.domain.incidents.measures import with_losses
from functions.domain.incidents.records import Impact, IncidentRecord
from functions.domain.objects.history import Entry, LostPod
from tools.bench.scale.scenes import BORN, INCIDENTS_A_MONTH, NOW, group_of, machine, uid

STORM_NAMESPACE = "storm"
REPLICAS = 12
_WORKLOADS_EACH = 30
_OPEN_RECORDS = 200
_WORKLOADS = 2000
_BEGAN = NOW - timedelta(seconds=70)


def add_storm(store: StateStore, silent: set[int]) -> None:
    """Each machine has lost a pod of 30 workloads. The table has as many open records as it may."""
    store.begin_incident_records(BORN)
    for count, number in enumerate(sorted(silent)):
        lost = [_lost(number, place) for place in range(_WORKLOADS_EACH)]
        entry: Entry = {
            "verdict": "unhealthy",
            "reason": "its Lease is silent",
            "cause_code": IncidentCause.DEAD_HOST.value,
            "steps": [{"step": "MovePods", "at": _BEGAN.isoformat(), "reason": "it is silent"}],
            "lost_pods": lost,
        }
        store.write_history(machine(number), _BEGAN, entry)
        if count < _OPEN_RECORDS:
            reason = "0/5000 nodes are available: 3333 Insufficient cpu, 1667 had a taint."
            measures = tuple(
                replace(one, wanted=REPLICAS + 1, ready=count % 2, fewest=0, reason=reason)
                for one in with_losses((), lost, 0)
            )
            store.save_open_incident(IncidentRecord(machine(number), _BEGAN, measures=measures))


def add_month(store: StateStore) -> None:
    """Each incident has 30 workloads, and every tenth incident has left one of them down."""
    store.begin_incident_records(NOW - timedelta(days=60))
    causes = list(IncidentCause)
    for number in range(INCIDENTS_A_MONTH):
        began_at = NOW - timedelta(days=29) * (number + 1) / INCIDENTS_A_MONTH
        record = IncidentRecord(
            machine(100_000 + number),
            began_at,
            group_of(number),
            "leaving",
            causes[number % len(causes)],
            "AWS will terminate it at 12:02:10 UTC",
            began_at + timedelta(minutes=3),
            f"removed; {group_of(number)} is complete: 500 machines in service and Ready",
            knows_all_pods=True,
            is_over=True,
            impacts=tuple(_impact(number, place, began_at) for place in range(_WORKLOADS_EACH)),
        )
        store.save_finished_incident(record)


def _workload(number: int, place: int) -> int:
    return (number * _WORKLOADS_EACH + place) % _WORKLOADS


def _lost(number: int, place: int) -> LostPod:
    workload = _workload(number, place)
    return {
        "namespace": STORM_NAMESPACE,
        "workload": f"service-{workload}",
        "kind": "Deployment",
        "is_kept": True,
        "uid": uid(900 + place, number),
        "owner": str(workload),
        "selector": f"app={workload}",
        "ready_at": int(BORN.timestamp()),
        "lost_at": int(_BEGAN.timestamp()),
    }


def _impact(number: int, place: int, began_at: datetime) -> Impact:
    name, since = f"checkout-service-{_workload(number, place)}", int(began_at.timestamp())
    gaps = [(since, since + 20 + number % 70)] if number % 10 == place == 0 else []
    fewest = 0 if gaps else 2
    return Impact("shop", name, "Deployment", 3, fewest, since, since + 90, gaps, "recovered", True)
