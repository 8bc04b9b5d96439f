"""The answers of the control planes to SSM commands. Other machines have no SSM agent."""

from __future__ import annotations

import json
from typing import Any

from tools.bench.scale.scenes import CONTROL_PLANES, SCENES, address, machine

_RESTORED = {"number": 1, "phase": "started", "failures": 0}


def send(asked: dict[str, Any]) -> tuple[str, str]:
    """Return the name of the call, and its answer. The id of a command tells what it does."""
    parameters = {name: values[0] for name, values in asked["Parameters"].items()}
    action = parameters.get("action") or asked["DocumentName"].rpartition("-")[2]
    command = f"{action} {parameters.get('second', '')}".ljust(36)
    return f"SendCommand {action}", json.dumps({"Command": {"CommandId": command}})


def invocation(scene: str, asked: dict[str, Any]) -> str:
    action, _, argument = asked["CommandId"].strip().partition(" ")
    is_restore = scene == "restore"
    answers = {
        "members": _members(scene, asked["InstanceId"]),
        "status": {"ended": []},
        "remove": {"removed": True},
        "snapshot": {"key": argument, "bytes": 2**30, "hash": "1", "revision": 9},
        "inspect": dict.fromkeys(("has_data", "joined", "etcd_runs"), True)
        | {"data": {"error": "unread"}, "restore": _RESTORED if is_restore else None},
    }
    output = json.dumps(answers[action])
    return json.dumps({"Status": "Success", "ResponseCode": 0, "StandardOutputContent": output})


def _members(scene: str, asked: str) -> dict[str, object]:
    ended = SCENES[scene].ended
    has_quorum = scene != "quorum-lost"
    leader = f"{CONTROL_PLANES[0]:x}" if has_quorum else "0"
    status = {"leader": leader, "raft_index": 9, "db_size": 2**30, "version": "3.6.5"}
    members = [
        {
            "id": f"{one:x}",
            "name": machine(one),
            "peer_urls": [f"https://{address(one)}:2380"],
            "client_urls": [f"https://{address(one)}:2379"],
            "learner": False,
            "status": {"error": "no answer"} if one in ended else status,
        }
        for one in (CONTROL_PLANES[:1] if scene == "restore" else CONTROL_PLANES)
    ]
    about = {"asked": asked, "cluster_id": "1", "linearizable": has_quorum}
    return {"members": members, "alarms": [], **about}
