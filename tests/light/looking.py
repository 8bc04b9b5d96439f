"""Read a light world from outside."""

import json
import subprocess
import time
from contextlib import contextmanager


def until(seen, *, within_s=180.0, every_s=0.3):
    """Call `seen` until it returns a true value, and return that value."""
    deadline = time.monotonic() + within_s
    while not (found := seen()):
        assert time.monotonic() < deadline, f"not seen within {within_s:.0f} s"
        time.sleep(every_s)
    return found


def objects(cluster, kind):
    items = json.loads(cluster.kubectl("get", kind, "-o", "json"))["items"]
    return {item["metadata"]["name"]: item for item in items}


def condition(item, kind):
    conditions = {one["type"]: one for one in item["status"].get("conditions", ())}
    return conditions.get(kind, {})


def ready(cluster, kind):
    """Return the Nodes or the pods that are Ready, by name."""
    return {
        name: item
        for name, item in objects(cluster, kind).items()
        if condition(item, "Ready").get("status") == "True"
        and "deletionTimestamp" not in item["metadata"]
    }


def processes(group, folder):
    """Return the living processes that are in this group, or whose command names this folder."""
    command = ["ps", "-A", "-ww", "-o", "pgid=,stat=,args="]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    rows = [line.split(maxsplit=2) for line in lines]
    return [
        arguments
        for pgid, state, arguments in rows
        if (int(pgid) == group or str(folder) in arguments) and not state.startswith("Z")
    ]


def nodes_of(cluster, app):
    """Return the Node of each Ready pod of this app."""
    pods = ready(cluster, "pods").items()
    return {
        name: one["spec"]["nodeName"]
        for name, one in pods
        if one["metadata"]["labels"]["app"] == app
    }


@contextmanager
def removed_pods(cluster):
    """Yield a function that returns each pod removed so far, with the reason of its disruption."""
    reason = '{.object.status.conditions[?(@.type=="DisruptionTarget")].reason}'
    columns = f'jsonpath={{.type}},{{.object.metadata.name}},{reason}{{"\\n"}}'
    command = ["kubectl", "get", "pods", "--watch", "--output-watch-events", "-o", columns]
    seen = cluster.world.place.log / "pods.log"

    def removed():
        assert watch.poll() is None, "the watch has ended"
        rows = (line.split(",") for line in seen.read_text().splitlines())
        return [(row[1], row[2]) for row in rows if row[0] == "DELETED"]

    with (
        seen.open("w") as file,
        subprocess.Popen(command, stdout=file, process_group=cluster.world.pid) as watch,
    ):
        try:
            until(seen.read_text)
            yield removed
        finally:
            watch.kill()
