"""A watch on the pods checks the seconds that Regrow records, with default settings."""

import json
import subprocess
import time
from collections import Counter
from contextlib import contextmanager
from threading import Thread

import pytest

from lab.drills.helpers.host_faults import host_dies
from lab.light.cluster import WORKERS
from lab.paths import WorldError
from regrow.checks.alerts import Subscriber
from tests.light.looking import nodes_of, ready, until
from tests.light.workloads import claim, listing, mounting, workload

SERVICES = ("billing", "api", "db")
_COLUMNS = (
    "{.type},{.object.metadata.uid},{.object.metadata.labels.app},"
    '{.object.status.conditions[?(@.type=="Ready")].status},{.object.metadata.deletionTimestamp}'
)


@contextmanager
def witness(cluster):
    """Yield the seconds that each app has had no Ready pod, by the arrival of a watch's events."""
    command = ["kubectl", "get", "pods", "--watch", "--output-watch-events"]
    command += ["-o", f'jsonpath={_COLUMNS}{{"\\n"}}']
    down_s, outages, serving, since = Counter(), Counter(), {}, {}

    def follow(lines):
        for line in lines:
            kind, uid, app, is_ready, deleted = line.strip().split(",")
            had_pod = app in serving.values()
            serving.pop(uid, None)
            if kind != "DELETED" and is_ready == "True" and not deleted:
                serving[uid] = app
            if had_pod and app not in serving.values():
                since[app] = time.monotonic()
            elif app in since and app in serving.values():
                down_s[app] += time.monotonic() - since.pop(app)
                outages[app] += 1

    options = {"stdout": subprocess.PIPE, "text": True, "process_group": cluster.world.pid}
    with subprocess.Popen(command, **options) as watch:
        Thread(target=follow, args=(watch.stdout,), daemon=True).start()
        try:
            until(lambda: set(serving.values()) >= set(SERVICES))
            yield down_s, outages
            assert watch.poll() is None, "the watch has ended"
        finally:
            watch.kill()


def on(label):
    return {"nodeSelector": {label: "yes"}}


def test_the_recorded_seconds_agree_with_a_witness(cluster, tmp_path):
    """Each service may only run on a Node with its label, so the test decides when it recovers."""
    cluster.add_workers(5, zones="a")
    until(lambda: len(ready(cluster, "nodes")) == 5)
    replaced, crashed, drilled, spare, _ = sorted(cluster.members()[0])

    def allow(node, *labels):
        cluster.kubectl("label", "node", node, *(f"{label}=yes" for label in labels))

    allow(replaced, "billing")
    allow(crashed, "api")
    allow(drilled, "db")
    job = workload("Job", "backup", pod={**on("db"), "restartPolicy": "Never"}, backoffLimit=0)
    del job["spec"]["selector"]
    database = workload("StatefulSet", "db", pod=mounting("db") | on("db"), replicas=1)
    database["spec"]["volumeClaimTemplates"] = [claim("data", "ebs")]
    manifest = listing(
        *(workload("Deployment", name, pod=on(name), replicas=1) for name in ("billing", "api")),
        workload("Deployment", "web", replicas=10),
        workload("Deployment", "broken", pod=on("nothing"), replicas=1),
        database,
        {**job, "apiVersion": "batch/v1"},
    )
    cluster.kubectl("apply", "-f", "-", manifest=manifest)
    cluster.regrow("install", "--yes")
    cluster.regrow("heal", WORKERS, "--yes")
    until(lambda: len(ready(cluster, "pods")) == 14)
    alerts = Subscriber(cluster.session, cluster.topic_arn(), region=cluster.session.region_name)
    allow(spare, "api", "db")

    with witness(cluster) as (down_s, outages):
        print(cluster.regrow("replace", replaced, "--yes"))
        with pytest.raises(WorldError, match="default/billing has no Ready pod") as status:
            cluster.regrow("status")
        print(status.value)
        assert "didn't match Pod's node affinity" in cluster.regrow("explain", replaced)
        assert "broken" not in str(status.value)
        assert "but default/billing has no Ready pod" in cluster.regrow("history", replaced)

        cluster.regrow("drill", drilled, "--yes")
        until(lambda: outages["db"], every_s=1)
        host_dies(cluster, crashed)
        until(lambda: outages["api"], within_s=400, every_s=1)

        (alert,) = until(lambda: alerts.heard(name="workload-down"), within_s=420, every_s=3)
        assert alert.says("default/billing")
        allow(spare, "billing")
        until(lambda: nodes_of(cluster, "billing") and outages["billing"])

    def totals():
        return json.loads(cluster.regrow("history", "--since", "30d", "-o", "json"))["totals"]

    until(lambda: len(cluster.query("incident")) >= 2, every_s=5)
    found = totals()
    recorded = {one["workload"].removeprefix("default/"): one for one in found["by_workload"]}
    print(cluster.regrow("history", "--since", "30d", "--html", str(tmp_path / "page.html")))
    for machine in (replaced, drilled, crashed):
        print(cluster.regrow("history", machine))
    for app in SERVICES:
        print(f"{app}: witness {down_s[app]:.1f} s, recorded {recorded[app]['down_s']} s")
    for app in SERVICES:
        assert abs(recorded[app]["down_s"] - down_s[app]) <= outages[app] * found["exact_within_s"]
    assert (recorded["web"]["down_s"], down_s["web"], found["failed_jobs"]) == (0, 0, 1)
    assert recorded.keys() == {*SERVICES, "web", "backup"}
    causes = {one["cause"] for one in found["by_cause"]}
    assert causes == {"replace-command", "drill", "dead-host"}
