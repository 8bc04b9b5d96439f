"""Say what happens to a draining machine if its pods do not leave, and when."""

from __future__ import annotations

from datetime import datetime

from functions.admin.answers.machine import DrainEnd, DrainOutcome
from functions.admin.other_hooks import OtherHooks
from functions.domain.machine.assess import VerdictKind
from functions.domain.objects.resources import Node
from functions.domain.policy.drain_policy import OnDeadline
from functions.domain.policy.policy import Policy
from functions.reconcile.decision import Decision
from functions.reconcile.plans.drain import INTERRUPTION_MARGIN
from functions.reconcile.plans.drain_first import deadline_of
from functions.reconcile.plans.leaving import running_drain
from functions.reconcile.plans.reboot import NOT_READY_DRAIN


def drain_end(
    decision: Decision, policy: Policy, other_hooks: OtherHooks | None
) -> DrainEnd | None:
    """Return `outcome` and its time `at`, which is None if there is no deadline.

    The result is None if the machine is not being drained, or is already shutting down.
    """
    if decision.refusal and decision.refusal.observed:
        return None
    end = _end(decision, policy)
    if end and end[0] != "interrupted" and other_hooks and other_hooks.alone:
        # The other tool may extend its hook with heartbeats, so no time is certain.
        end = "other-hook", None
    return {"outcome": end[0], "at": end[1].isoformat() if end[1] else None} if end else None


def _end(decision: Decision, policy: Policy) -> tuple[DrainOutcome, datetime | None] | None:
    facts, kind, rules = decision.facts, decision.verdict.kind, policy.drain
    node, since = facts.node, facts.draining_for_reboot_since or facts.draining_since
    if not isinstance(node, Node) or since is None or facts.is_stopping:
        return None
    if kind is VerdictKind.LEAVING:
        return _of_departure(node, decision, policy)
    if kind not in (VerdictKind.HEALTHY, VerdictKind.UNHEALTHY) or decision.refusal:
        return None
    if facts.is_drained_first:
        return "drain-cancelled", since + deadline_of(rules)
    if facts.draining_for_reboot_since is None:
        return None
    if not node.ready:
        return "repaired", since + min(rules.deadline, NOT_READY_DRAIN)
    if rules.on_deadline is OnDeadline.DELETE:
        return "repaired", since + rules.deadline
    return "waits", None


def _of_departure(
    node: Node, decision: Decision, policy: Policy
) -> tuple[DrainOutcome, datetime | None] | None:
    facts, verdict = decision.facts, decision.verdict
    drain = running_drain(node, verdict, facts, policy)
    # The deadline of these drains depends on the hooks, which an overview does not always read.
    if drain is None or (facts.is_held_as_long_as_possible and not facts.hooks):
        return None
    ends_at = drain.schedule.ends_at
    interrupted_at = verdict.notice.interrupted_at if verdict.notice else None
    comes_first = interrupted_at and ends_at == interrupted_at - INTERRUPTION_MARGIN
    if interrupted_at and facts.observed_at < interrupted_at and (decision.refusal or comes_first):
        return "interrupted", interrupted_at
    if not drain.in_lifecycle_hook:
        is_due = interrupted_at or (verdict.member and verdict.member.terminating)
        return None if is_due else ("waits", None)
    if decision.refusal:
        return "hook-times-out", None
    if verdict.is_control_plane:
        return "terminated-if-etcd-allows", ends_at
    return "warm-pool" if verdict.member and verdict.member.returns else "terminated", ends_at
