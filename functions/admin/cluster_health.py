"""Decide from an overview whether the cluster is healthy. Pure.

The command `regrow` calls this, after it has added what only its user can see.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, IntEnum, auto

from functions.admin.answers.etcd import EtcdReport
from functions.admin.answers.history import CaseReport
from functions.admin.answers.machine import AlertReport, MachineSummary, ShortWorkload
from functions.admin.answers.overview import OverviewReport
from functions.domain.etcd.quorum import quorum_size
from functions.domain.incidents.shortages import ALERT_AFTER, WORKLOAD_DOWN

FINE = frozenset({"healthy", "standby", "unmanaged"})
"""Verdicts that need no action."""
_SWEEP_OVERDUE = timedelta(minutes=5)
_BLOCKED_FOR = timedelta(minutes=1)
"""A shorter drain that waits for a disruption budget is no trouble. That is the budget's job."""
_SAID_BY_A_MACHINE = frozenset({"action-postponed", "conflicting-data", "repair-exhausted"})
_NO_WAIT_ENDS = (
    "certificates-expire",
    "authorities-expire",
    "upkeep-failed",
    "renewal-refused",
    "probe-blocked",
    WORKLOAD_DOWN,
)
"""An upgrade renews certificates. Local volumes, blocked probes and workloads must not delay it."""


class State(IntEnum):
    """The values are the exit statuses of `regrow status`."""

    HEALTHY = 0
    IN_TROUBLE = 1
    NOT_READ = 3


class ProblemKind(Enum):
    RESTORE_OPEN = auto()
    ETCD_STEP_DENIED = auto()
    INCOMPLETE = auto()
    QUORUM_LOST = auto()
    MEMBER_SILENT = auto()
    MEMBER_ALARM = auto()
    MISSING_CAPACITY = auto()
    MISSING_PERMISSION = auto()
    SWEEPS_OVERDUE = auto()
    UNRESTORABLE = auto()
    # These two only mean that something is not known.
    CLUSTER_UNREAD = auto()
    ETCD_UNREAD = auto()


@dataclass(frozen=True)
class Problem:
    """What concerns more than one machine. `about` is a name or a reason, and `detail` adds one."""

    kind: ProblemKind
    about: str = ""
    detail: str = ""


@dataclass(frozen=True)
class Health:
    state: State
    # It is healthy but for what no wait ends, and no machine joins or leaves.
    is_settled: bool
    # The worst is first.
    problems: Sequence[Problem]
    # The active alerts that no other field repeats.
    alerts: Sequence[AlertReport]
    # The machines that are in trouble, join or leave, or have a failing step.
    machines: Sequence[MachineSummary]
    # The operator's own control planes that are in trouble, and whether each Node is Ready.
    control_planes: Mapping[str, bool]
    nodes_without_machine: Sequence[str]
    count_in_trouble: int
    # The workloads that a drain or a lost machine has left without a Ready pod.
    down: Sequence[ShortWorkload]


def health_of(overview: OverviewReport) -> Health:
    """Return the state of the cluster, with its reasons.

    Trouble with etcd, a group or the sweeps comes first. Single machines and alerts count only if
    the cluster could be read. Machines that join or leave do not count, because that happens at
    each change of a group. But a workload that they leave without a Ready pod does.
    """
    failures = overview.get("failing_steps", ())
    failing = {one["machine"] for one in failures}
    # Other failures often end by themselves.
    denied = {one["machine"] for one in failures if one["command"]}
    trouble = list(_trouble(overview, is_etcd_denied=None in denied))
    unread = [Problem(ProblemKind.CLUSTER_UNREAD, overview["held"])] if overview["held"] else []
    said = {"sweep-stopped"}
    down = [one for one in overview["short_workloads"] or () if one["down_since"]]
    if (planes := overview["control_plane"]) and "members" not in planes["etcd"]:
        unread.append(Problem(ProblemKind.ETCD_UNREAD, planes["etcd"]["reason"]))
        said.add("etcd-status-unknown")
    alerts = [one for one in own_alerts(overview["alerts"]) if one["alert"] not in said]
    machines = [
        one
        for one in present(overview["machines"], overview["open_cases"])
        if one["verdict"] not in FINE or _must_wait(one) or one["machine"] in failing
    ]
    control_planes = _control_planes_in_trouble(overview)
    # Deleting the Node of a control plane would hide its dead etcd member.
    nodes = [node for node in overview["nodes_without_machine"] if node not in control_planes]
    now = datetime.fromisoformat(overview["at"])
    count = sum(one["machine"] in denied or _is_in_trouble(one, now) for one in machines)
    count += len(nodes) + len(control_planes)
    has_leak = bool(overview.get("readable_secrets"))
    state = State.NOT_READ if unread else State.HEALTHY
    if (
        trouble
        or overview.get("invalid_settings")
        or (not overview["held"] and (count or alerts or down or has_leak))
    ):
        state = State.IN_TROUBLE
    passing_alerts = [one for one in alerts if one["alert"] not in _NO_WAIT_ENDS]
    # After its alert, a workload needs a person.
    down_for = (now - datetime.fromisoformat(at) for one in down if (at := one["down_since"]))
    may_start = any(took < ALERT_AFTER for took in down_for)
    is_unwell = trouble or unread or count or may_start or has_leak
    is_settled = not (is_unwell or machines or passing_alerts)
    problems = [*trouble, *unread]
    return Health(state, is_settled, problems, alerts, machines, control_planes, nodes, count, down)


def _trouble(overview: OverviewReport, *, is_etcd_denied: bool) -> Iterator[Problem]:
    """Yield what is wrong with etcd, with whole groups and with Regrow itself."""
    if overview["restore"]:
        yield Problem(ProblemKind.RESTORE_OPEN)
    if is_etcd_denied:
        yield Problem(ProblemKind.ETCD_STEP_DENIED)
    if reason := overview.get("incomplete"):
        yield Problem(ProblemKind.INCOMPLETE, reason)
    if (planes := overview["control_plane"]) and "members" in planes["etcd"]:
        yield from _etcd_trouble(planes["etcd"])
    elif overview["quorum_lost_since"]:
        yield Problem(ProblemKind.QUORUM_LOST)
    for lack in overview["missing_capacity"]:
        yield Problem(ProblemKind.MISSING_CAPACITY, lack)
    for missing in overview.get("missing_permissions") or ():
        yield Problem(ProblemKind.MISSING_PERMISSION, missing["permission"])
    if (age := sweep_age(overview)) and age > _SWEEP_OVERDUE:
        yield Problem(ProblemKind.SWEEPS_OVERDUE)
    if (ready := overview.get("readiness")) and (useless := ready["unrestorable"]):
        yield Problem(ProblemKind.UNRESTORABLE, useless["reason"], useless["remedy"] or "")


def _etcd_trouble(etcd: EtcdReport) -> Iterator[Problem]:
    if has_lost_quorum(etcd):
        yield Problem(ProblemKind.QUORUM_LOST)
    for member in etcd["members"]:
        if not member["responds"]:
            yield Problem(ProblemKind.MEMBER_SILENT, member["name"])
    for member in etcd["members"]:
        for alarm in member["alarms"]:
            yield Problem(ProblemKind.MEMBER_ALARM, member["name"], alarm)


def voters_that_may_fail(etcd: EtcdReport) -> int:
    """Return how many voters etcd can lose now. Below 0, it takes no writes."""
    voters = [member["responds"] for member in etcd["members"] if not member["is_learner"]]
    return sum(voters) - quorum_size(len(voters))


def has_lost_quorum(etcd: EtcdReport) -> bool:
    # A linearizable member list proves a quorum. A silent voter may then be a new member.
    return voters_that_may_fail(etcd) < 0 and not etcd["linearizable"]


def sweep_age(overview: OverviewReport) -> timedelta | None:
    """Return how long before the overview the last sweep was, or None if none is recorded."""
    if not (swept_at := overview["last_sweep"]):
        return None
    return datetime.fromisoformat(overview["at"]) - datetime.fromisoformat(swept_at)


def own_alerts(alerts: Iterable[AlertReport]) -> list[AlertReport]:
    """Return the alerts that say more than the verdicts and plans of their machines."""
    return [alert for alert in alerts if alert["alert"] not in _SAID_BY_A_MACHINE]


def is_paused(overview: OverviewReport) -> bool:
    return any(pause["of"] == overview["cluster"] for pause in overview["pauses"] or ())


def present(
    machines: Iterable[MachineSummary], open_cases: Iterable[CaseReport]
) -> list[MachineSummary]:
    """Leave out the machines that are cleaned up and have no open case. EC2 still lists them."""
    with_case = {case["instance"] for case in open_cases}
    return [one for one in machines if one["machine"] in with_case or not is_cleaned_up(one)]


def is_cleaned_up(machine: MachineSummary) -> bool:
    unfinished = machine["planned"] or machine["then"] or machine["refused"] or machine["node"]
    return machine["verdict"] == "dead" and not unfinished


def is_eviction_refused(machine: MachineSummary) -> bool:
    """Return whether pods are left whose eviction a budget or a webhook has refused last time."""
    return "Evict" in machine["planned"] and machine["waits_in"] == "Evict"


def _is_in_trouble(machine: MachineSummary, now: datetime) -> bool:
    """Return whether the machine is not well, or cannot join or leave as it should.

    A healthy machine is in trouble if a step for it is refused, such as its return to service.
    """
    if machine["verdict"] not in {"joining", "leaving", *FINE} or _must_wait(machine):
        return True
    if is_eviction_refused(machine) and (since := machine["draining_since"]):
        return now - datetime.fromisoformat(since) >= _BLOCKED_FOR
    return "AlertLaunchFailed" in machine["planned"]


def _must_wait(machine: MachineSummary) -> bool:
    return bool(machine["refused"]) and not machine["only_observed"]


def _control_planes_in_trouble(overview: OverviewReport) -> dict[str, bool]:
    found = {one["node"]: False for one in overview["control_plane_nodes"] if not one["ready"]}
    # In later stages, Regrow's verdicts say more.
    if (planes := overview["control_planes"]) and planes["stage"] == "look":
        for plane in planes["machines"]:
            if plane["node"] and (not plane["ready"] or plane["etcd_pod"] == "not-ready"):
                found[plane["node"]] = plane["ready"]
    return found
