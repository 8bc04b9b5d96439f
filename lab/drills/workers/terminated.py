"""Drills that terminate a worker without a shutdown, as a failing host does.

Neither its Auto Scaling group nor Regrow knows about it in advance.
"""

from __future__ import annotations

from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import event_rules, invoke_drill, rules_disabled
from regrow.checks.findings import REPLICAS, Before, Finding, before_kill, judge


def lose_a_worker(drill: DrillContext) -> DrillResult:
    """Terminate a worker. Regrow receives all events about it."""
    return _lose(drill, events=True)


def lose_a_worker_unheard(drill: DrillContext) -> DrillResult:
    """Terminate a worker while no event reaches Regrow. Only the sweep can notice it.

    The event rules stay disabled until the cluster has healed or the time is over.
    """
    rules = event_rules(drill.cluster)
    drill.show(f"{len(rules)} event rules are disabled: only the sweep can find out now")
    with rules_disabled(drill.cluster, rules):
        return _lose(drill, events=False)


def kill_a_worker(drill: DrillContext) -> Before:
    """Terminate a worker with the deployed function `drill`, as in a real account.

    A dry run chooses the worker, so that its state can be read before the kill. Return this state.
    """
    plan = invoke_drill(drill.cluster, {"do": "drill", "dry_run": True})
    victim = plan["machine"]
    before = before_kill(drill.witness, victim)
    drill.news.about(before)
    pod_count = len(before.pods)
    group = plan["group"]
    drill.show(f"killing {victim} of {group}, which runs {pod_count} of {REPLICAS} pods")
    invoke_drill(drill.cluster, {"do": "drill", "machine": victim})
    return before


def _lose(drill: DrillContext, *, events: bool) -> DrillResult:
    """Kill a worker, and wait until its replacement has joined and its case is closed.

    If `events` is False, the drill also checks that no event about the worker was delivered.
    """
    before = kill_a_worker(drill)

    def judge_all() -> tuple[Finding, ...]:
        """Check that the cluster has healed, the case is closed and the new machine has joined."""
        healed = judge(before, drill.state(), events_allowed=events)
        case_closed = drill.reached("closed", "its case is closed")
        return (*healed, case_closed, *drill.judge_join())

    findings = drill.until(judge_all, within_s=drill.healed_within_s)
    reached = drill.timeline.milestone_seconds()
    figures = {
        "terminated_to_pods_ready_s": drill.timeline.between("terminated", "pods_ready"),
        "killed_to_ready_s": reached.get("ready"),
        "killed_to_closed_s": reached.get("closed"),
        **drill.approval_figures(),
    }
    return DrillResult(before.victim, findings, figures)
