"""Drills with scale-in: Regrow drains a machine before Auto Scaling terminates it."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime

from lab.cluster import wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import first_in_service, protected, set_capacity
from lab.drills.helpers.blocked_drain import (
    Blocked,
    Budget,
    Hold,
    LongHold,
    held_pod,
    hook_timeout,
    pods_on,
)
from lab.drills.helpers.target_groups import Targets, deregistrations, target_group
from regrow.checks.findings import Before, Finding, before_kill
from regrow.checks.news import TERMINATE_ACTION, steps_of
from regrow.checks.observer import WATCHED_LATE_S, in_order, judge_evictions, watch

LET_GO_WITHIN_S = 120.0
"""The time limit from unblocking the drain until the instance is shutting down."""


@dataclass(frozen=True)
class Departure:
    """The times of all steps when a machine left its group, or None for a missing step.

    - `lost`, `least_ready` and `first_ended_at` have the same meaning as in `Watcher`.
    - `expected` is the number of pods that must be evicted, including a pod that blocks the drain.
    - `out_of_targets_at` is the last check that still found the machine in its target group.
    - `held_at` is the time of the event about its terminate hook.
    - `completed_by_regrow` says that the machine's history has the step `CompleteHook`.
    """

    lost: dict[str, bool]
    expected: int
    least_ready: int | None
    out_of_targets_at: datetime | None
    first_ended_at: datetime | None
    held_at: datetime | None
    drained_at: datetime | None
    shutting_down_at: datetime | None
    terminated_at: datetime | None
    node_gone_at: datetime | None
    completed_by_regrow: bool


def judge_departure(departure: Departure) -> tuple[Finding, ...]:
    """Return findings that the machine left in the right order of steps."""
    completed = departure.completed_by_regrow
    return (
        *judge_evictions(departure.lost, departure.expected, departure.least_ready),
        in_order(
            "it was out of its target groups before its first pod ended",
            departure.out_of_targets_at,
            departure.first_ended_at,
        ),
        Finding(
            "Regrow completed its hook", completed, "in its history" if completed else "not yet"
        ),
        in_order(
            "it was held by its hook until then", departure.held_at, departure.shutting_down_at
        ),
        in_order(
            "none of its pods was left when its hook was completed",
            departure.drained_at,
            departure.shutting_down_at,
            first_seen_late_s=WATCHED_LATE_S,
        ),
        in_order(
            "its Node went only when EC2 said terminated",
            departure.terminated_at,
            departure.node_gone_at,
        ),
    )


def scale_in(drill: DrillContext) -> DrillResult:
    """Make the group smaller by one. All pods can be evicted."""
    return _leave(drill, None)


def drain_for_long(drill: DrillContext) -> DrillResult:
    """Make the group smaller by one, while a pod blocks the drain for a long time.

    The drain takes longer than one pass, and longer than the hook lasts without heartbeats.
    """
    return _leave(drill, LongHold())


def drain_past_a_budget(drill: DrillContext) -> DrillResult:
    """Make the group smaller by one, while a pod blocks the drain until its budget is changed.

    The history of the machine must name this budget.
    """
    return _leave(drill, Blocked())


def _leave(drill: DrillContext, hold: Hold | None) -> DrillResult:
    """Scale the group in by one worker, and then scale it out again.

    The other workers are protected from scale-in, so that the drill knows which machine leaves.
    `hold` says how a pod blocks the drain. With None, nothing blocks it.
    """
    cluster = drill.cluster
    members, desired = cluster.members()
    machine = first_in_service(members)
    others = [member for member in members if member != machine]
    with target_group(cluster) as targets, protected(cluster, others):
        wait_for("the machine in its target group", lambda: machine in targets.machines())
        with ExitStack() as changes:
            blocked = None
            if hold:
                budget = changes.enter_context(held_pod(cluster, machine))
                blocked = (hold, budget)
                if hold.hook_timeout_s:
                    changes.enter_context(hook_timeout(cluster, hold.hook_timeout_s))
            before, findings = _scale_in(drill, machine, desired - 1, targets, blocked)
        set_capacity(cluster, desired)
        findings += drill.until(
            lambda: (*drill.judge_healed(before), *drill.judge_join()),
            within_s=drill.healed_within_s,
        )
    between = drill.timeline.between
    figures = {
        "held_to_drained_s": between("held", "drained"),
        "drained_to_let_go_s": between("drained", "let_go"),
        "released_to_let_go_s": between("released", "let_go"),
        **drill.approval_figures(),
    }
    return DrillResult(machine, findings, figures)


def _scale_in(
    drill: DrillContext,
    machine: str,
    size: int,
    targets: Targets,
    blocked: tuple[Hold, Budget] | None,
) -> tuple[Before, tuple[Finding, ...]]:
    """Let the group terminate this machine, and wait until the cluster is complete without it.

    `size` is the new desired capacity. `blocked` says how the drain is blocked, if it is.

    Return the state before the scale-in, and the findings about the machine.
    """
    cluster = drill.cluster
    news = drill.news
    before = before_kill(drill.witness, machine)
    watcher = watch(drill, machine)
    news.about(before)
    pod_count = len(before.pods)
    drill.show(
        f"making {cluster.worker_group} smaller by {machine}, which runs {pod_count} of the pods"
    )
    drill.timeline.begin()
    with deregistrations(targets, [machine]) as deregistered:
        set_capacity(cluster, size)

        def departure() -> Departure:
            """Return the steps that have been seen so far."""
            reached = drill.timeline.milestones
            held_pods = 1 if blocked else 0
            return Departure(
                lost=dict(watcher.lost),
                expected=len(before.pods) + held_pods,
                least_ready=watcher.least_ready,
                out_of_targets_at=deregistered.last_in_at.get(machine),
                first_ended_at=watcher.first_ended_at,
                held_at=news.published_at.get((machine, TERMINATE_ACTION)),
                drained_at=reached.get("drained"),
                shutting_down_at=news.published_at.get((machine, "shutting-down")),
                terminated_at=news.published_at.get((machine, "terminated")),
                node_gone_at=reached.get("node_gone"),
                completed_by_regrow="CompleteHook" in steps_of(news.histories[machine]),
            )

        unblocked = _unblock(drill, machine, *blocked) if blocked else ()
        findings = drill.until(
            lambda: (*judge_departure(departure()), *drill.judge_healed(before)),
            within_s=drill.healed_within_s,
        )
        if blocked:
            shutting_down_at = departure().shutting_down_at
            unblocked += (_judge_release(drill, shutting_down_at),)
    return before, (*unblocked, *findings)


def _unblock(drill: DrillContext, machine: str, hold: Hold, budget: Budget) -> tuple[Finding, ...]:
    """Wait until only the protected pod is left, run the checks, and then unblock the drain.

    `hold` has the checks and the way to unblock. The timeline gets the milestone `released`, from
    which `_judge_release` measures. The drain is unblocked even if a promise was not kept.
    """
    held = drill.expect(
        "the machine is held by its hook",
        lambda: (machine, TERMINATE_ACTION) in drill.news.published_at,
        within_s=drill.healed_within_s,
    )
    drained = drill.expect(
        "nothing but the held pod is left on it",
        lambda: pods_on(drill, machine) == {budget.pod},
        within_s=drill.healed_within_s,
    )
    findings = hold.judge(drill, machine, budget)
    hold.release(budget)
    drill.timeline.note(hold.released, milestone="released")
    released = drill.reached("released", "the budget was released by the drill")
    return (held, drained, *findings, released)


def _judge_release(drill: DrillContext, shutting_down_at: datetime | None) -> Finding:
    """Return a finding that Regrow completed the hook soon after the drain was unblocked.

    The drill takes EC2's event `shutting-down` as the end of the hook. `shutting_down_at` is the
    time of this event, or None if the event has not come.
    """
    promise = (
        f"Regrow completed its hook within {LET_GO_WITHIN_S:.0f} s after the release, and not "
        "before"
    )
    released_at = drill.timeline.milestones.get("released")
    if released_at is None or shutting_down_at is None:
        return Finding(promise, False, "not let go")
    after_s = (shutting_down_at - released_at).total_seconds()
    is_in_time = 0 <= after_s <= LET_GO_WITHIN_S
    return Finding(promise, is_in_time, f"{after_s:.1f} s after it")
