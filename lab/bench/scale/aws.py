"""The answers of EC2, Auto Scaling and DynamoDB about a cluster of workers. No condition counts."""

from __future__ import annotations

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from functions.clients.table.dynamodb import to_item
from functions.clients.table.state_store import StateStore
from functions.domain.circuit_breaker import InstanceHealth
from functions.domain.join_records import NODE_REGISTERED
from functions.domain.leases import LeaseReading, unreachable_key
from functions.domain.pod_marks import SilentHosts
from functions.domain.repair_policy import RepairAction, RepairAttempt, RepairRecord
from functions.domain.silent_hosts import Host
from functions.domain.zones import Impairment, ZoneRecord
from lab.bench.scale.kubernetes import client_certificate, filled, stamp, version_at
from lab.bench.scale.scenes import (
    BORN,
    GROUP_SIZE,
    NOW,
    SCENES,
    SUBJECT,
    ZONES,
    address,
    group_of,
    machine,
    number_of,
    uid,
)

_TEMPLATE = {"LaunchTemplateId": "lt-0123456789abcdef0", "LaunchTemplateName": "big", "Version": 1}
_IMAGE = "ami-0123456789abcdef0"
_MINUTE, _DAY_S = timedelta(minutes=1), 86_400
# A join record expires after a day, and DynamoDB may need another one to delete it.
_JOINS_KEPT_DAYS = 2
_Item = dict[str, dict[str, str]]


def _xml(value: object, element: str = "member") -> str:
    if isinstance(value, dict):
        return "".join(f"<{key}>{_xml(part, element)}</{key}>" for key, part in value.items())
    if isinstance(value, list):
        return "".join(f"<{element}>{_xml(part, element)}</{element}>" for part in value)
    return str(value)


def query_answer(scene: str, size: int, form: Mapping[str, str]) -> str:
    action = form["Action"]
    empty = ("instanceStatusSet", "spotInstanceRequestSet", "imagesSet", "InstanceRefreshes")
    body = _xml(dict.fromkeys((*empty, "AutoScalingInstances"), ""))
    if action == "DescribeInstances":
        body = _instances(scene, size, form)
    elif action == "DescribeAutoScalingGroups":
        groups = [_group(scene, size, first) for first in range(0, size, GROUP_SIZE)]
        body = _xml({"AutoScalingGroups": groups})
    elif action == "DescribeLifecycleHooks":
        hooks = [
            {"LifecycleHookName": f"regrow-{name}", "LifecycleTransition": f"autoscaling:{kind}"}
            for name, kind in (
                ("launch", "EC2_INSTANCE_LAUNCHING"),
                ("terminate", "EC2_INSTANCE_TERMINATING"),
            )
        ]
        body = _xml({"LifecycleHooks": hooks})
    elif action == "DescribeLaunchTemplateVersions":
        version = {
            "launchTemplateId": _TEMPLATE["LaunchTemplateId"],
            "launchTemplateName": "big",
            "versionNumber": 1,
            "launchTemplateData": {"imageId": _IMAGE},
        }
        body = _xml({"launchTemplateVersionSet": [version]}, "item")
    is_ec2 = form["Version"] == "2016-11-15"
    return _xml({f"{action}Response": body if is_ec2 else {f"{action}Result": body}})


def _instances(scene: str, size: int, form: Mapping[str, str]) -> str:
    named = [number_of(value) for value in form.values() if value.startswith("i-")]
    numbers = range(size) if form.get("Filter.1.Name", "").startswith("tag:") else named
    first = int(form.get("NextToken", 0))
    end = first + int(form.get("MaxResults", 1000))
    ended = SUBJECT if scene in ("dead", "waiting") else None
    found = "".join(
        filled("instance.xml", one, STATE="terminated" if one == ended else "running")
        for one in numbers[first:end]
    )
    return _xml({"reservationSet": found} | ({"nextToken": end} if end < len(numbers) else {}))


def _group(scene: str, size: int, first: int) -> dict[str, object]:
    members = [
        {
            "InstanceId": machine(one),
            "InstanceType": "m6i.2xlarge",
            "AvailabilityZone": ZONES[one % len(ZONES)],
            "LifecycleState": "InService",
            "HealthStatus": "Healthy",
            "LaunchTemplate": _TEMPLATE,
            "ProtectedFromScaleIn": "false",
        }
        for one in range(first, min(size, first + GROUP_SIZE))
        if (scene, one) != ("waiting", SUBJECT)
    ]
    tags = {"regrow:cluster": "big", "regrow:role": "worker"}
    return {
        "AutoScalingGroupName": group_of(first),
        "LaunchTemplate": _TEMPLATE,
        "MinSize": 0,
        "MaxSize": GROUP_SIZE,
        "DesiredCapacity": len(members),
        "AvailabilityZones": list(ZONES),
        "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
        "Instances": members,
    }


class Table:
    def __init__(self, scene: str, size: int) -> None:
        self._items: defaultdict[str, dict[str, _Item]] = defaultdict(dict)
        self._sorted: dict[str, list[str]] = {}
        days = 0 if not SCENES[scene].has_churn else 30 if scene == "history" else _JOINS_KEPT_DAYS
        for number in range(size * (1 + days)):
            self._add_machine(number, size, has_approval=scene == "approve")
        self._add_silence(scene, size)
        if scene == "waiting":
            case = {"opened_at": NOW.isoformat(), "phase": "replacing", "role": "worker"}
            name = machine(SUBJECT)
            self._put(pk="case", sk=name, group=group_of(SUBJECT), node_name=name, **case)

    def put_item(self, **asked: Any) -> None:
        item = asked["Item"]
        self._items[item["pk"]["S"]][item["sk"]["S"]] = item
        self._sorted.pop(item["pk"]["S"], None)

    def _put(self, **item: str | int) -> None:
        self.put_item(Item=to_item(item))

    def _add_machine(self, number: int, size: int, *, has_approval: bool) -> None:
        name, born = machine(number), BORN.isoformat()
        about = {"group": group_of(number), "role": "worker", "node_name": name}
        record = about | {"node_uid": uid(1, number), "first_seen": born}
        launch = {"sk": f"{name}#{stamp(BORN)}", "instance": name, "launched_at": born}
        if number < size:
            self._put(pk="machine", sk=name, **record)
        else:
            ended_s = int(NOW.timestamp()) - (number - size) * _DAY_S // size
            self._put(pk="ended", sk=name, expires_at=ended_s + 400 * _DAY_S, **record)
            self._put(pk="history#ended", sk=f"{ended_s}#{name}", **record)
        if number < size * (1 + _JOINS_KEPT_DAYS):
            times = dict.fromkeys(("issued_at", "token_expires_at", "busy_until"), born)
            join = {"zone": ZONES[number % len(ZONES)], "image": _IMAGE, "state": "ended"}
            token = {"token_id": f"{number:06x}", "secret_uid": uid(2, number)}
            self._put(
                pk="join",
                ended_because=NODE_REGISTERED,
                **about,
                **launch,
                **times,
                **join,
                **token,
            )
        if has_approval and number < size // 10:
            _, _, key, certificate = client_certificate(number)
            client = {"client_uid": uid(3, number), "client_key_sha256": key, "client_at": born}
            self._put(pk="approval", certificates=certificate, **launch, **client)

    def _add_silence(self, scene: str, size: int) -> None:
        store = StateStore(self, table="big")
        store.save_lease_readings(
            [
                LeaseReading(NOW - timedelta(seconds=ago), version_at(ago))
                for ago in range(300, 0, -5)
            ]
        )
        hosts = []
        for number in range(size):
            name, zone = machine(number), ZONES[number % len(ZONES)]
            health = InstanceHealth(name, group_of(number), zone)
            hosts.append(Host(name, zone, health, name, address(number), is_watched=True))
        store.save_hosts(hosts, now=NOW, within=_MINUTE)
        silent = tuple(map(machine, SCENES[scene].silent(size)))
        renewed_at = NOW - timedelta(seconds=SCENES[scene].silent_s)
        if silent:
            to_mark = dict.fromkeys(map(str, silent), renewed_at) if scene == "mark" else {}
            store.save_silent_hosts(SilentHosts(NOW, silent, to_mark))
        for one in silent if scene in ("move", "zone-moves") else ():
            store.set_flag(unreachable_key(one, renewed_at), now=NOW, within=_MINUTE)
        if scene == "gate":
            rebooted = (RepairAttempt(RepairAction.REBOOT, NOW - 10 * _MINUTE),)
            record = RepairRecord(machine(SUBJECT), group_of(SUBJECT), renewed_at, rebooted)
            store.save_repair_record(record, at=NOW)
        if scene == "zone":
            impairment = Impairment(ZONES[0], NOW - timedelta(seconds=11), "")
            store.save_zone_record(ZoneRecord(impairment, version=1))

    def answer(self, action: str, asked: dict[str, Any]) -> str:
        def find(key: _Item) -> _Item | None:
            return self._items[key["pk"]["S"]].get(key["sk"]["S"])

        if action == "GetItem" and (item := find(asked["Key"])):
            return json.dumps({"Item": item})
        if action == "BatchGetItem":
            ((name, keys),) = asked["RequestItems"].items()
            return json.dumps({"Responses": {name: list(filter(None, map(find, keys["Keys"])))}})
        if action == "PutItem":
            self.put_item(**asked)
        return json.dumps(self._query(asked) if action == "Query" else {})

    def _query(self, asked: dict[str, Any]) -> dict[str, object]:
        values = {key: value["S"] for key, value in asked["ExpressionAttributeValues"].items()}
        pk, prefix, limit = values[":pk"], values.get(":beginning", ""), asked["Limit"]
        if pk not in self._sorted:
            self._sorted[pk] = sorted(self._items[pk])
        keys, last = self._sorted[pk], asked.get("ExclusiveStartKey", {}).get("sk", {}).get("S")
        if asked.get("ScanIndexForward", True):
            keys = keys[bisect_left(keys, f"{last}\0" if last else prefix) :][:limit]
        else:
            keys = keys[: bisect_left(keys, last) if last else None][::-1][:limit]
        page = [self._items[pk][key] for key in keys if key.startswith(prefix)]
        if len(page) < limit:
            return {"Items": page}
        return {"Items": page, "LastEvaluatedKey": {key: page[-1][key] for key in ("pk", "sk")}}
