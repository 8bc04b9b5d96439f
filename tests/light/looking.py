"""Read a light world from outside."""

import json
import subprocess
import time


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
