"""A drill in which EC2 schedules maintenance for two workers and then cancels it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.aws_notices import cancel, complete, schedule
from lab.drills.helpers.blocked_drain import pods_on
from lab.drills.helpers.target_groups import Targets, deregistrations, target_group
from regrow.checks.findings import Finding, before_kill, judge_complete, judge_none
from regrow.checks.news import HEALTH
from regrow.checks.observer import Watcher, in_order, judge_evictions, watch, within
from regrow.checks.witness import Change, SeenNode

CODE = "instance-reboot"
"""The kind of maintenance that EC2 schedules."""

AHEAD = timedelta(minutes=30)
"""How far the maintenance is in the future.

By default, Regrow allows an hour for a drain. So it starts to drain both machines at once.
"""

CORDONED_WITHIN_S = 60.0
"""The time limit from the event of AWS Health until Regrow has cordoned the Node."""

DRAINED_WITHIN_S = 360.0
"""How long the drill waits until both machines are empty."""

SWEPT_WITHIN_S = 240.0
"""How long the drill waits for each later change, such as the uncordon after the cancellation."""


@dataclass(frozen=True)
class Drained:
    """The state of a machine that waits for its maintenance.

    - `announced_at` is the time of the event from AWS Health.
    - `cordoned_at` is when the Node got Regrow's annotation about a drain. The cordon itself would
      not show Regrow's work, because the operator has cordoned one machine before.
    - `out_of_targets_at` is the last check that still found the machine in its target group.
    - `first_ended_at` is when its first pod ended.
    - `node` is None if the machine has no Node.
    - `pods` has the pods that still run on it.
    - `state` is its lifecycle state, or `gone`.
    """

    machine: str
    announced_at: datetime | None
    cordoned_at: datetime | None
    out_of_targets_at: datetime | None
    first_ended_at: datetime | None
    node: SeenNode | None
    pods: Sequence[str]
    state: str


def judge_drained(drained: Drained) -> tuple[Finding, ...]:
    """Return findings that a machine is cordoned and empty before its maintenance."""
    name = drained.machine
    node = drained.node
    waits = node is not None and node.unschedulable and node.excluded and node.draining
    in_service = drained.state == "InService"
    return (
        within(
            f"{name} was cordoned within {CORDONED_WITHIN_S:.0f} s of the event",
            drained.announced_at,
            drained.cordoned_at,
            CORDONED_WITHIN_S,
        ),
        in_order(
            f"{name} was out of its target groups before its first pod ended",
            drained.out_of_targets_at,
            drained.first_ended_at,
        ),
        judge_none(f"{name} is empty ahead of it", drained.pods, "empty"),
        Finding(
            f"{name} is in its group, and its Node is cordoned",
            waits and in_service,
            f"{drained.state}, {_marks_of(node)}",
        ),
    )


@dataclass(frozen=True)
class Restored:
    """The machines after the maintenance was cancelled.

    The operator had cordoned the machine `cordoned` before. `serving` has the machines that get
    requests.
    """

    nodes: Mapping[str, SeenNode | None]
    cordoned: str
    serving: frozenset[str]


def judge_restored(restored: Restored) -> tuple[Finding, ...]:
    """Return findings that the machines are as before after their maintenance was cancelled.

    Regrow must remove its own changes from both Nodes, but keep the operator's cordon.
    """
    findings = []
    for machine, node in restored.nodes.items():
        marks = _marks_of(node)
        clean = node is not None and not node.excluded and not node.marks
        promise = f"no mark and no label is left on {machine}"
        findings.append(Finding(promise, clean, marks))
        cordoned = node is not None and node.unschedulable
        if machine == restored.cordoned:
            promise = f"the operator's cordon of {machine} stays"
            findings.append(Finding(promise, cordoned, marks))
        else:
            uncordoned = node is not None and not cordoned
            promise = f"{machine} is uncordoned"
            findings.append(Finding(promise, uncordoned, marks))
    without_requests = sorted(set(restored.nodes) - restored.serving)
    return (*findings, judge_none("they get requests again", without_requests, "both"))


def _marks_of(node: SeenNode | None) -> str:
    """Return everything that is unusual about a Node.

    Example: `cordoned, kept from load balancers`. The names of Regrow's annotations follow. The
    result is `clean` if nothing is unusual.
    """
    if node is None:
        return "no Node"
    marks = []
    if node.unschedulable:
        marks.append("cordoned")
    if node.excluded:
        marks.append("kept from load balancers")
    marks.extend(node.marks)
    return ", ".join(marks) or "clean"


def plan_maintenance(drill: DrillContext) -> DrillResult:
    """Schedule maintenance for two machines, and cancel it when both are empty.

    The operator has cordoned one of the machines before. The other one then gets a second event,
    which is completed.
    """
    cluster = drill.cluster
    members, _ = cluster.members()
    machines = sorted(members)[:2]
    schedulable, cordoned = machines
    watchers = [watch(drill, machine) for machine in machines]
    drill.news.about(before_kill(drill.witness, schedulable))
    with target_group(cluster) as targets, cordoned_by_operator(cluster, cordoned):
        wait_for("the machines in their target group", lambda: targets.machines() >= set(machines))
        event, findings = _announce(drill, watchers, targets)
        findings += _cancel(drill, event, targets, machines, cordoned)
        findings += (_complete_another(drill, schedulable, targets),)
    findings += drill.until(lambda: judge_complete(drill.state()), within_s=SWEPT_WITHIN_S)
    between = drill.timeline.between
    figures = {
        "announced_to_cordoned_s": between("announced", "cordoned"),
        "announced_to_drained_s": between("announced", "drained"),
        "called_off_to_uncordoned_s": between("called_off", "uncordoned"),
    }
    return DrillResult(schedulable, findings, figures)


def _announce(
    drill: DrillContext, watchers: Sequence[Watcher], targets: Targets
) -> tuple[str, tuple[Finding, ...]]:
    """Let EC2 schedule the maintenance, and wait until all machines are empty.

    Return the ARN of the event and the findings.
    """
    cluster = drill.cluster
    published_at = drill.news.published_at
    machines = [watcher.machine for watcher in watchers]
    expected = 0
    for machine in machines:
        before = before_kill(drill.witness, machine)
        expected += len(before.pods)
    draining_since: dict[str, datetime] = {}

    def on_change(change: Change) -> None:
        """Record when each Node first has Regrow's annotation about a drain."""
        node = change.after
        if isinstance(node, SeenNode) and node.draining:
            draining_since.setdefault(node.name, change.at)

    drill.news.listeners.append(on_change)
    listed = " and ".join(machines)
    minutes = AHEAD.total_seconds() / 60
    drill.show(f"EC2 is to reboot {listed} in {minutes:.0f} min, which run {expected} pods")
    with deregistrations(targets, machines) as deregistered:
        drill.timeline.begin()
        reboot_at = datetime.now(UTC) + AHEAD
        event = schedule(cluster, machines, CODE, reboot_at)

        def drained(watcher: Watcher) -> Drained:
            """Read the current state of the watcher's machine."""
            machine = watcher.machine
            members, _ = cluster.members()
            return Drained(
                machine,
                announced_at=published_at.get((machine, HEALTH)),
                cordoned_at=draining_since.get(machine),
                out_of_targets_at=deregistered.last_in_at.get(machine),
                first_ended_at=watcher.first_ended_at,
                node=drill.witness.nodes.get(machine),
                pods=sorted(pods_on(drill, machine)),
                state=members.get(machine, "gone"),
            )

        def judge_all() -> tuple[Finding, ...]:
            """Check each machine, and then the evictions of all machines together."""
            findings: list[Finding] = []
            lost: dict[str, bool] = {}
            for watcher in watchers:
                findings += judge_drained(drained(watcher))
                lost |= watcher.lost
            return (*findings, *judge_evictions(lost, expected, _least_ready(watchers)))

        return event, drill.until(judge_all, within_s=DRAINED_WITHIN_S)


def _least_ready(watchers: Sequence[Watcher]) -> int | None:
    """Return the lowest number of Ready pods that any watcher saw, or None if none has a number."""
    counts = [watcher.least_ready for watcher in watchers if watcher.least_ready is not None]
    return min(counts, default=None)


def _cancel(
    drill: DrillContext, event: str, targets: Targets, machines: Sequence[str], cordoned: str
) -> tuple[Finding, ...]:
    """Cancel the maintenance, and wait until Regrow has restored the machines.

    `event` is the ARN of the maintenance. `cordoned` is the machine that the operator has cordoned.
    """
    drill.timeline.note("the event is cancelled", milestone="called_off")
    cancel(drill.cluster, event)

    def restored() -> Restored:
        """Read the current Nodes of the machines and the current targets."""
        nodes = drill.witness.nodes
        own_nodes = {machine: nodes.get(machine) for machine in machines}
        serving = frozenset(targets.machines())
        return Restored(
            own_nodes,
            cordoned,
            serving,
        )

    return drill.until(lambda: judge_restored(restored()), within_s=SWEPT_WITHIN_S)


def _complete_another(drill: DrillContext, machine: str, targets: Targets) -> Finding:
    """Schedule a second event for one machine, and complete it as soon as the drain begins.

    Return a finding that Regrow began the drain, and restored the machine after the event.
    """
    reboot_at = datetime.now(UTC) + AHEAD
    event = schedule(drill.cluster, [machine], CODE, reboot_at)

    def is_draining() -> bool:
        """Return whether the Node has Regrow's annotation about a drain."""
        node = drill.witness.nodes.get(machine)
        return node is not None and node.draining

    def is_restored() -> bool:
        """Return whether the Node has no change of Regrow left and gets requests again."""
        node = drill.witness.nodes.get(machine)
        if node is None or not node.untouched:
            return False
        return machine in targets.machines()

    drained = drill.expect("closed", is_draining, within_s=SWEPT_WITHIN_S)
    complete(drill.cluster, event)
    restored = drill.expect("open again", is_restored, within_s=SWEPT_WITHIN_S)
    promise = f"{machine} is cordoned for the next event, and schedulable again after it"
    seen = f"cordoned {drained.seen}, schedulable {restored.seen} of its completion"
    return Finding(
        promise,
        drained.kept and restored.kept,
        seen,
    )


@contextmanager
def cordoned_by_operator(cluster: Cluster, machine: str) -> Iterator[None]:
    """Cordon the Node with kubectl while the block runs, as an operator does."""
    cluster.kubectl("cordon", machine)
    try:
        yield
    finally:
        cluster.kubectl("uncordon", machine)
