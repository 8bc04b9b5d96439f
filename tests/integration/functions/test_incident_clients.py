"""What the clients read and store to measure workloads."""

from dataclasses import replace
from datetime import timedelta
from urllib.parse import parse_qs, urlsplit

from functions.domain.incidents.causes import IncidentCause
from functions.domain.incidents.measures import Ending, Loss, Measure
from functions.domain.incidents.records import (
    IncidentRecord,
    News,
    OpenRecords,
    impact_report,
    with_impacts,
)
from functions.domain.objects.workload import Workload, workload_of
from tests.integration.functions.answering import answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.model.builders import NOW, ONE, TWO, WORKERS

SECOND = timedelta(seconds=1)
WEB = Workload("shop", "web", "Deployment")
MEASURE = Measure(WEB, "app=web", "o", (Loss("u", 1, 5),), 5, 9, 2, 0, 0, ((5, 9),), "Pending")
RECORD = IncidentRecord(ONE, NOW, WORKERS, "dead", IncidentCause.SPOT, measures=(MEASURE,))


def test_a_record_is_open_until_it_is_finished(table):
    table.begin_incident_records(NOW)
    table.begin_incident_records(NOW + SECOND)
    table.save_open_incident(RECORD)
    assert table.open_incidents() == OpenRecords(NOW, (RECORD,))
    assert table.finished_incident(RECORD.key) is None

    done = with_impacts(replace(RECORD, measures=(replace(MEASURE, ending=Ending.RECOVERED),)))
    table.save_finished_incident(done)
    table.delete_open_incident(RECORD)
    table.save_finished_incident(replace(done, instance=TWO, began_at=NOW + SECOND))
    assert table.open_incidents() == OpenRecords(NOW)
    assert impact_report(table.finished_incident(RECORD.key)) == impact_report(done)
    assert [one.instance for one in table.finished_incidents()] == [TWO, ONE]


def test_news_that_came_after_the_sweep_has_read_them_are_not_deleted(table):
    earlier, later = News(ONE, WORKERS, NOW), News(ONE, WORKERS, NOW + SECOND)
    table.save_incident_news(later)
    table.delete_incident_news(earlier)
    assert table.open_incidents().news == {ONE: later}
    table.delete_incident_news(later)
    assert table.open_incidents().news == {}


def test_a_pod_says_since_when_it_is_ready_and_when_its_deletion_began():
    owner = {"kind": "ReplicaSet", "name": "web-5d9c", "uid": "o", "controller": True}
    metadata = {"namespace": "shop", "name": "web", "uid": "u", "ownerReferences": [owner]}
    metadata |= {"labels": {"pod-template-hash": "5d9c"}, "deletionGracePeriodSeconds": 7}
    metadata["deletionTimestamp"] = (NOW + 10 * SECOND).isoformat()
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": NOW.isoformat()}
    raw = {"metadata": metadata, "spec": {}, "status": {"conditions": [ready]}}
    with answering(pods(raw, raw, raw)) as server:
        first, _ = edge(server).pods_with("shop", "app=web", most=2)
        query = parse_qs(urlsplit(server.requests[0].path).query)

    assert (workload_of(first), first.ready_since, first.deleted_at) == (WEB, NOW, NOW + 3 * SECOND)
    assert (query["labelSelector"], query["limit"]) == (["app=web"], ["2"])
