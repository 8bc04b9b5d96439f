"""The answers of EC2, Auto Scaling, the load balancers and DynamoDB about a cluster.

No call changes a machine. The table checks only the condition of a slot for repairs.
"""

from __future__ import annotations

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from itertools import accumulate
from typing import Any

from functions.clients.table.dynamodb import to_item
from functions.clients.table.state_store import StateStore
from functions.domain.disruption.zones import Impairment, ZoneRecord
from functions.domain.etcd import restore
from functions.domain.etcd.members import Snapshot, StoredSnapshot
from functions.domain.machine.pod_marks import SilentHosts
from functions.domain.machine.silent_hosts import Host
from functions.domain.objects.history import Entry
from functions.domain.objects.join_records import NODE_REGISTERED
from functions.domain.objects.leases import LeaseReading, unreachable_key
from functions.domain.policy.circuit_breaker import InstanceHealth
from functions.domain.policy.renewal import Attempt, Renewal, RenewalRequest, Stage
from functions.domain.policy.repair_policy import RepairAction, RepairAttempt, RepairRecord
from functions.reconcile.plan import LeaveLoadBalancers
from lab.drills.helpers.csrs import fingerprint
from tools.bench.scale.incidents import add_month, add_storm
from tools.bench.scale.kubernetes import client_certificate, filled, stamp, version_at
from tools.bench.scale.scenes import (
    BORN,
    CONTROL_PLANES,
    GROUP_SIZE,
    MAINTENANCE,
    NOW,
    SCENES,
    SUBJECT,
    UNRECORDED,
    ZONES,
    address,
    group_of,
    machine,
    number_of,
    role_of,
    uid,
)

_TEMPLATE = {"LaunchTemplateId": "lt-0123456789abcdef0", "LaunchTemplateName": "big", "Version": 1}
_IMAGE = "ami-0123456789abcdef0"
_TARGETS = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/shop/1"
_MINUTE, _DAY_S = timedelta(minutes=1), 86_400
# A join record expires after a day, and DynamoDB may need another one to delete it.
_JOINS_KEPT_DAYS = 2
_TRIED = {
    "reboots": RepairAction.RESTART,
    "gate": RepairAction.REBOOT,
    "gate-volumes": RepairAction.REBOOT,
    "replacements": RepairAction.REBOOT,
}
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
    body = _xml(dict.fromkeys((*empty, "AutoScalingInstances", "Activities"), ""))
    if action == "DescribeInstances":
        body = _instances(scene, size, form)
    elif action == "DescribeAutoScalingGroups":
        workers = [range(one, min(size, one + GROUP_SIZE)) for one in range(0, size, GROUP_SIZE)]
        numbers = filter(None, (*workers, SCENES[scene].control_planes))
        named = [value for key, value in form.items() if key.startswith("AutoScalingGroupNames")]
        groups = [_group(scene, one) for one in numbers if not named or group_of(one[0]) in named]
        body = _xml({"AutoScalingGroups": groups})
    elif action == "DescribeAutoScalingInstances":
        member = number_of(form["InstanceIds.member.1"])
        entry = {"AutoScalingGroupName": group_of(member), "LifecycleState": "InService"}
        body = _xml({"AutoScalingInstances": [entry]})
    elif action == "DescribeInstanceRefreshes" and scene.startswith("renewal-gate"):
        refresh = {"InstanceRefreshId": "refresh", "Status": "InProgress"}
        body = _xml({"InstanceRefreshes": [refresh]})
    elif action == "DescribeInstanceStatus" and scene.startswith("maintenance"):
        event = {"code": MAINTENANCE.action, "notBefore": stamp(MAINTENANCE.until)}
        status = {"instanceId": machine(SUBJECT), "eventsSet": [event]}
        body = _xml({"instanceStatusSet": [status]}, "item")
    elif action == "StartInstanceRefresh":
        body = _xml({"InstanceRefreshId": "refresh"})
    elif action == "DescribeImages" and scene.startswith(("renewal", "serving", "replace-")):
        tags = [{"key": "regrow:kubernetes-version", "value": "v1.36.3"}]
        image = {"imageId": _IMAGE, "creationDate": stamp(BORN), "tagSet": tags}
        body = _xml({"imagesSet": [image]}, "item")
    elif action == "DescribeTargetHealth":
        targets = [
            {"Target": {"Id": machine(one), "Port": 80}, "TargetHealth": {"State": "healthy"}}
            for one in range(size)
            if one != SUBJECT and "Targets.member.1.Id" not in form
        ]
        body = _xml({"TargetHealthDescriptions": targets})
    elif action == "DescribeLifecycleHooks":
        hooks = [
            {
                "LifecycleHookName": f"regrow-{name}",
                "LifecycleTransition": f"autoscaling:{kind}",
                "DefaultResult": result,
            }
            for name, kind, result in (
                ("launch", "EC2_INSTANCE_LAUNCHING", "ABANDON"),
                ("terminate", "EC2_INSTANCE_TERMINATING", "CONTINUE"),
            )
        ]
        body = _xml({"LifecycleHooks": hooks})
    elif action == "DescribeLaunchTemplateVersions":
        version = {
            "launchTemplateId": _TEMPLATE["LaunchTemplateId"],
            "launchTemplateName": "big",
            "versionNumber": int(form["LaunchTemplateVersion.1"]),
            "launchTemplateData": {"imageId": _IMAGE},
        }
        body = _xml({"launchTemplateVersionSet": [version]}, "item")
    is_ec2 = form["Version"] == "2016-11-15"
    return _xml({f"{action}Response": body if is_ec2 else {f"{action}Result": body}})


def _instances(scene: str, size: int, form: Mapping[str, str]) -> str:
    named = [number_of(value) for value in form.values() if value.startswith("i-")]
    numbers: Sequence[int] = named
    if form.get("Filter.1.Name", "").startswith("tag:"):
        role = form.get("Filter.2.Value.1")
        tagged = (*range(size), *SCENES[scene].control_planes)
        numbers = [one for one in tagged if role in (None, role_of(one))]
    first = int(form.get("NextToken", 0))
    end = first + int(form.get("MaxResults", 1000))
    ended = SCENES[scene].ended
    found = "".join(
        filled("instance.xml", one, STATE="terminated" if one in ended else "running")
        for one in numbers[first:end]
    )
    return _xml({"reservationSet": found} | ({"nextToken": end} if end < len(numbers) else {}))


def _group(scene: str, numbers: Sequence[int]) -> dict[str, object]:
    """Return a group. A renewal is about the first, and SUBJECT is the new worker that it holds."""
    first, held = numbers[0], SUBJECT if scene.startswith("renewal-gate") else None
    latest = _TEMPLATE | {"Version": 2} if scene.startswith("renewal") and not first else _TEMPLATE
    members = [
        {
            "InstanceId": machine(one),
            "InstanceType": "m6i.2xlarge",
            "AvailabilityZone": ZONES[one % len(ZONES)],
            "LifecycleState": "Pending:Wait" if one == held else "InService",
            "HealthStatus": "Healthy",
            "LaunchTemplate": latest if one == held else _TEMPLATE,
            "ProtectedFromScaleIn": "false",
        }
        for one in numbers
        if (scene, one) != ("waiting", SUBJECT)
    ]
    tags = {"regrow:cluster": "big", "regrow:role": role_of(first)}
    if scene.startswith("serving"):
        tags["regrow:condition:KernelDeadlock"] = "after=0 replace"
    return {
        "AutoScalingGroupName": group_of(first),
        "LaunchTemplate": latest,
        "TargetGroupARNs": [_TARGETS] if scene == "restore" and first not in CONTROL_PLANES else [],
        "MinSize": 0,
        "MaxSize": GROUP_SIZE,
        "DesiredCapacity": len(members) - (held in numbers),
        "AvailabilityZones": list(ZONES),
        "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
        "Instances": members,
    }


# DynamoDB returns at most this much in one page.
_PAGE_BYTES = 2**20


class Table:
    def __init__(self, scene: str, size: int) -> None:
        self._items: defaultdict[str, dict[str, _Item]] = defaultdict(dict)
        self._sorted: dict[str, list[str]] = {}
        days = 0 if not SCENES[scene].has_churn else 30 if "history" in scene else _JOINS_KEPT_DAYS
        for number in range(size * (1 + days)):
            self._add_machine(number, size, has_approval=scene == "approve")
        for number in SCENES[scene].control_planes:
            name, about = machine(number), {"group": group_of(number), "role": role_of(number)}
            node = {"node_name": name, "node_uid": uid(1, number)}
            self._put(pk="machine", sk=name, first_seen=BORN.isoformat(), **about, **node)
        self._add_silence(scene, size)
        self._add_work(scene)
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
            _, issued, key = client_certificate(number)
            client = {"client_uid": uid(3, number), "client_key_sha256": key, "client_at": born}
            recorded = {} if number in UNRECORDED else {"certificates": fingerprint(issued)}
            self._put(pk="approval", **recorded, **launch, **client)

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
            to_mark = dict.fromkeys(map(str, silent), renewed_at) if "mark" in scene else {}
            store.save_silent_hosts(SilentHosts(NOW, silent, to_mark))
        for one in silent if scene in ("move", "zone-moves") else ():
            store.set_flag(unreachable_key(one, renewed_at), now=NOW, within=_MINUTE)
        for number in SCENES[scene].subjects if scene in _TRIED else ():
            tried = (RepairAttempt(_TRIED[scene], NOW - 10 * _MINUTE),)
            record = RepairRecord(machine(number), group_of(number), renewed_at, tried)
            store.save_repair_record(record, at=NOW)
        if scene.endswith("-storm"):
            add_storm(store, SCENES[scene].silent(size))
        if scene == "zone":
            impairment = Impairment(ZONES[0], NOW - timedelta(seconds=11), "")
            store.save_zone_record(ZoneRecord(impairment, version=1))

    def _add_work(self, scene: str) -> None:
        store, began = StateStore(self, table="big"), NOW - _MINUTE
        if scene == "history-month":
            add_month(store)
        if scene == "renewal":
            store.save_renewal_request(RenewalRequest(group_of(0), NOW, False))
        if scene.startswith("renewal-gate"):
            target = f"{_TEMPLATE['LaunchTemplateId']}:2 {_IMAGE}"
            attempt = Attempt(began, GROUP_SIZE, refresh="refresh", skips_matching=True)
            renewal = Renewal(group_of(0), Stage.RUNNING, "", began, began, True, target)
            store.save_renewal(replace(renewal, attempt=attempt))
        snapshot = StoredSnapshot("etcd/last", NOW - 10 * _MINUTE, 1)
        if scene == "control-plane-dead":
            store.save_snapshot(Snapshot(snapshot.key, 2**30, "1", 1), at=began)
        if scene == "restore":
            chosen = machine(CONTROL_PLANES[0])
            remedy = restore.Remedy(restore.RemedyKind.SNAPSHOT, "", "", (chosen,))
            steps = (restore.RestoreStep(restore.Stage.CLEANING, began, ""),)
            source = restore.Source(chosen, 1, snapshot.at, snapshot)
            store.save_restore(restore.Restore(1, remedy, began, began, steps, source=source))
            at = began.isoformat()
            entry: Entry = {"steps": [{"step": LeaveLoadBalancers.NAME, "at": at, "reason": ""}]}
            store.write_history(machine(SUBJECT), began, entry)

    def answer(self, action: str, asked: dict[str, Any]) -> tuple[str, str]:
        """Return the name of the call, and its answer."""

        def find(key: _Item) -> _Item | None:
            return self._items[key["pk"]["S"]].get(key["sk"]["S"])

        if action == "GetItem" and (item := find(asked["Key"])):
            return action, json.dumps({"Item": item})
        if action == "BatchGetItem":
            ((name, keys),) = asked["RequestItems"].items()
            found = list(filter(None, map(find, keys["Keys"])))
            return action, json.dumps({"Responses": {name: found}})
        if action == "PutItem":
            pk, sk = asked["Item"]["pk"]["S"], asked["Item"]["sk"]["S"]
            if pk == "flight" and sk.startswith("repair-") and find(asked["Item"]):
                return "refused", '{"__type": "ConditionalCheckFailedException"}'
            self.put_item(**asked)
            return "put a denial" if "denied" in asked["Item"] else f"put {pk} {sk}", "{}"
        if action == "Query":
            kind = asked["ExpressionAttributeValues"][":pk"]["S"].partition("#")[0]
            return f"query {kind}", json.dumps(self._query(asked))
        return action, "{}"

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
        sizes = accumulate(len(str(item)) for item in page)
        fitting = sum(size <= _PAGE_BYTES for size in sizes)
        if fitting == len(page) < limit:
            return {"Items": page}
        page = page[:fitting]
        return {"Items": page, "LastEvaluatedKey": {key: page[-1][key] for key in ("pk", "sk")}}
