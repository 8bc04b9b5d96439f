"""The scenes, and the names of the machines in them. The clock stands still at NOW."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ALL_RENEWALS
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.size_limit import MOST_MACHINES

NOW = datetime(2026, 12, 30, 12, 7, 20, tzinfo=UTC)
BORN = NOW - timedelta(days=3)
SIZES = (100, 1000, MOST_MACHINES)
GROUP_SIZE = 500
INCIDENTS_A_MONTH = 10_000
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
SUBJECT = 3
"""The number of the machine that a scene is about."""
TEN = tuple(range(SUBJECT, SUBJECT + 10))
CONTROL_PLANES = (60_000, 60_001, 60_002)
"""These machines are added to the workers, if a scene has control planes."""
MAINTENANCE = Notice(Cause.MAINTENANCE, "system-reboot", BORN, NOW + timedelta(minutes=30))


def machine(number: int) -> InstanceId:
    return InstanceId(f"i-{number:017x}")


def number_of(name: str) -> int:
    return int(name[2:], 16)


def address(number: int) -> str:
    """A probe of a loopback address costs as much processor time as any other."""
    return f"127.{64 + number // 62500}.{number // 250 % 250}.{number % 250 + 4}"


def group_of(number: int) -> str:
    if number in CONTROL_PLANES:
        return "big-control-planes"
    return f"big-workers-{number // GROUP_SIZE}"


def role_of(number: int) -> str:
    return "control-plane" if number in CONTROL_PLANES else "worker"


def uid(kind: int, number: int) -> str:
    return f"{kind:08x}-0000-4000-8000-{number:012x}"


@dataclass(frozen=True)
class Scene:
    """One call of a handler. It must make the calls in `proof`, or it has not done its work.

    A call that `proof` names several times must be made so often.
    """

    what: str
    function: str
    event: dict[str, Any]
    proof: list[str]
    # The Leases of the `subjects`, or of all machines in its zone, have not changed for so long.
    silent_s: int = 0
    is_zone_silent: bool = False
    # Each machine lives one day, and the cluster has run for 30 days.
    has_churn: bool = False
    subjects: tuple[int, ...] = (SUBJECT,)
    # EC2 reports these machines as terminated.
    ended: tuple[int, ...] = ()
    control_planes: tuple[int, ...] = ()
    settings: Mapping[str, str] = field(default_factory=dict)
    most_of_timeout: float = 0.5
    # If this is set, the subjects have 110 pods, and some pods of each Node have an anti-affinity
    # or a volume. Each other Node has CPU for so many more pods.
    room: int | None = None

    def silent(self, size: int) -> set[int]:
        if self.is_zone_silent:
            return set(range(0, size, len(ZONES)))
        return set(self.subjects) if self.silent_s else set()


def _queued(*names: str) -> dict[str, Any]:
    bodies = ({"machine": one, "reason": "a scene", "due_s": int(NOW.timestamp())} for one in names)
    return {"Records": [{"receiptHandle": "r", "body": json.dumps(body)} for body in bodies]}


_FIELDS = ("version", "account", "region", "detail", "detail-type", "source", "time", "id")
_SCHEDULE = dict.fromkeys((*_FIELDS, "resources"), "")
_CHECK, _PASS = _queued("leases"), _queued(machine(SUBJECT))
_IN_ZONE, _BATCH = _queued(*map(machine, range(0, 30, len(ZONES)))), _queued(*map(machine, TEN))
_SENT, _DELETED, _NODES = ["SendMessageBatch"], ["DELETE pods"], ["list nodes"]
_SWEPT, _MARKED, _REBOOTED = ["Invoke"], ["PATCH status"], ["RebootInstances"]
_REPLACED = ["list persistentvolumes", "TerminateInstanceInAutoScalingGroup"]
# The approvals of these machines still lack their certificates.
UNRECORDED = range(10)
_RECORDED = [f"put approval {machine(one)}#{BORN:%FT%TZ}" for one in UNRECORDED]
_HISTORY = {"do": "report", "incidents": True}
_TEN_AT_ONCE = {"REGROW_MAX_IN_FLIGHT": "10"}


def _of_batch(what: str, proof: list[str], **more: Any) -> Scene:
    return Scene(what, "remediate", _BATCH, proof, subjects=TEN, has_churn=True, **more)


def _of_cluster(what: str, request: str, proof: list[str], **more: Any) -> Scene:
    about: dict[str, Any] = {"control_planes": CONTROL_PLANES, "has_churn": True}
    return Scene(what, "remediate", _queued(request), proof, **about, **more)


def _asking(name: str, scene: Scene, if_full: list[str]) -> dict[str, Scene]:
    """Return a scene that asks for places, with much room, with just enough, and with none."""
    read, scene = 65 * ["list pods"], replace(scene, has_churn=True)
    return {
        f"{name}-roomy": replace(scene, proof=read + scene.proof, room=80),
        f"{name}-tight": replace(
            scene, what="the same, in a nearly full cluster", proof=read + scene.proof, room=2
        ),
        f"{name}-full": replace(
            scene, what="the same, in a full cluster", proof=read + if_full, room=0
        ),
    }


_EVICTED, _ALERTED, _CHOSEN = ["POST eviction"], ["Publish"], [*19 * ["list pods"], "SendMessage"]
_REPLACE = {"do": "replace", "machine": machine(SUBJECT), "dry_run": True}

SCENES = {
    "sweep": Scene("a quiet sweep", "sweep", _SCHEDULE, _SWEPT),
    "sweep-churn": Scene(
        "the same, if machines live one day", "sweep", _SCHEDULE, _SWEPT, has_churn=True
    ),
    "sweep-zone": Scene("the same, in a zone outage", "sweep", _SCHEDULE, _SWEPT, 60, True),
    "sweep-conditions": Scene(
        "the same, if all Nodes drift, and 250 start no pods",
        "sweep",
        _SCHEDULE,
        [*_SWEPT, *8 * ["list events"], "put brake conditions"],
    ),
    "sweep-storm": Scene(
        "the same, if each machine of a zone has lost pods of 30 workloads",
        "sweep",
        _SCHEDULE,
        [*_SWEPT, *300 * ["list pods"], *30 * ["query history"]],
        60,
        True,
        has_churn=True,
    ),
    "check": Scene("a quiet check of Leases and hosts", "remediate", _CHECK, ["list leases"]),
    "check-crash": Scene("a check finds a crashed host", "remediate", _CHECK, _SENT, 5),
    "mark": Scene("a pass marks its pods", "remediate", _PASS, _MARKED, 5),
    "marks": _of_batch("a batch marks the pods of ten hosts", 300 * _MARKED, silent_s=5),
    "check-silent": Scene("a check finds a silent Lease", "remediate", _CHECK, _SENT, 30),
    "move": Scene("a pass moves its pods", "remediate", _PASS, _DELETED, 30),
    "repair": Scene("a pass decides a repair", "remediate", _PASS, _NODES, 900, has_churn=True),
    "reboots": _of_batch(
        "a batch reboots ten workers", 10 * _REBOOTED, silent_s=900, settings=_TEN_AT_ONCE
    ),
    "gate": Scene(
        "the gate permits its replacement", "remediate", _PASS, _REPLACED, 900, has_churn=True
    ),
    "gate-volumes": Scene(
        "the same, with four times as many volumes, each for a whole zone",
        "remediate",
        _PASS,
        _REPLACED,
        900,
        has_churn=True,
    ),
    "replacements": _of_batch("a batch replaces the first of ten workers", _REPLACED, silent_s=900),
    "dead": Scene(
        "a pass cleans up a terminated worker", "remediate", _PASS, _DELETED, ended=(SUBJECT,)
    ),
    "deaths": _of_batch("a batch cleans up ten of them", 300 * _DELETED, ended=TEN),
    "waiting": Scene(
        "a pass waits for its replacement", "remediate", _PASS, _NODES, ended=(SUBJECT,)
    ),
    "check-zone": Scene("a check finds a zone outage", "remediate", _CHECK, _SENT, 20, True),
    "check-zone-silent": Scene(
        "the same, after the Leases are silent", "remediate", _CHECK, _SENT, 30, True
    ),
    "zone": Scene(
        "the zone pass confirms it", "remediate", _queued("zones"), _SENT, 30, True, has_churn=True
    ),
    "zone-moves": Scene("ten passes move its pods", "remediate", _IN_ZONE, _DELETED, 30, True),
    "control-planes": _of_cluster(
        "the pass over healthy control planes takes a snapshot",
        ALL_CONTROL_PLANES,
        ["SendCommand members", "SendCommand snapshot", "put control-plane seen"],
        most_of_timeout=0.15,
    ),
    "control-plane-dead": _of_cluster(
        "the same pass removes a terminated one from etcd",
        ALL_CONTROL_PLANES,
        ["SendCommand remove"],
        ended=CONTROL_PLANES[2:],
    ),
    "quorum-lost": _of_cluster(
        "the same pass finds that the quorum is lost",
        ALL_CONTROL_PLANES,
        ["SendCommand inspect", "put said quorum-lost-since"],
        ended=CONTROL_PLANES[1:],
    ),
    "restore": _of_cluster(
        "a restore ends, and restarts all kubelets",
        ALL_CONTROL_PLANES,
        ["SendCommand restart-kubelet", "RegisterTargets", "SendCommand snapshot"],
        ended=CONTROL_PLANES[1:],
    ),
    "renewal": _of_cluster(
        "a renewal starts, and taints 100 Nodes", ALL_RENEWALS, 100 * ["PATCH nodes"]
    ),
    **_asking(
        "renewal-gate",
        _of_cluster("it chooses the next worker among 20", ALL_RENEWALS, _CHOSEN, subjects=(0,)),
        if_full=_CHOSEN,
    ),
    **_asking(
        "maintenance",
        Scene("a pass drains a worker before maintenance", "remediate", _PASS, _EVICTED),
        if_full=_ALERTED,
    ),
    **_asking(
        "serving",
        Scene("the gate lets a serving worker be repaired", "remediate", _PASS, ["PATCH nodes"]),
        if_full=_ALERTED,
    ),
    **_asking(
        "replace", Scene("`regrow replace` asks for places", "drill", _REPLACE, []), if_full=[]
    ),
    "approve": Scene("`approve`, if a tenth is new", "approve", {}, _RECORDED),
    "status": Scene("`regrow status`", "read", {"do": "explain"}, _NODES, has_churn=True),
    "status-storm": Scene(
        "the same, in the storm above", "read", {"do": "explain"}, _NODES, 60, True, has_churn=True
    ),
    "history": Scene("`regrow history`", "read", _HISTORY, ["query history"], has_churn=True),
    "history-month": Scene(
        f"`regrow history --since 30d`, with {INCIDENTS_A_MONTH:,} incidents",
        "read",
        _HISTORY | {"since": (NOW - timedelta(days=30)).isoformat()},
        30 * ["query incident"],
        has_churn=True,
    ),
}
