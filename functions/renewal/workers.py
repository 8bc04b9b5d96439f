"""Renew a group of workers with an instance refresh, and set its pace by the launch hook. Pure.

Auto Scaling terminates an old worker as soon as a new one is in service. So Regrow releases a new
worker only when any old one that is not protected may leave; see `next_workers.py`.
`plans/extra_worker.py` is the side of the new worker.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta

from functions.domain.disruption.gate import Denial, Question
from functions.domain.disruption.outdated import Outdated, OutdatedBy
from functions.domain.machine.facts import Phase
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import command_line, listed
from functions.domain.objects.resources import NO_SCALE_DOWN_ANNOTATION, InstanceId
from functions.domain.policy.renewal import Attempt, Refresh, Renewal, Stage, refresh_preferences
from functions.reconcile.plan import SOON
from functions.renewal import next_workers, refusals, rules
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.successors import wait_for_pods

TAINTS_A_PASS = 100
# This leaves the operator time to start the refresh, after the alert that the call keeps failing.
_STARTS_WITHIN = timedelta(hours=1)
# Auto Scaling may list a new refresh late.
_LISTED_WITHIN = timedelta(seconds=30)
# The shortest launch hook that Regrow accepts times out after 200 minutes, in spite of heartbeats.
_LONGEST_HOLD = timedelta(minutes=90)


def start(renewal: Renewal, facts: RenewalFacts, previous: Refresh | None) -> Move:
    """Start an instance refresh that leaves out the workers which their local volumes keep."""
    outdated = facts.outdated(renewal)
    kept = {
        machine: answer
        for machine, answer in refusals.answers(renewal, facts).items()
        if isinstance(answer, Denial) and answer.question in (Question.DATA, Question.REPLICAS)
    }
    if len(kept) == len(outdated):
        return refusals.after_refusal(kept.values(), renewal, facts)
    skips_matching = facts.launches.allows_skip_matching and all(
        isinstance(why, Outdated) and why.by is OutdatedBy.LAUNCH_TEMPLATE
        for why in outdated.values()
    )
    unprotected = (
        one.id for one in facts.group.members if one.in_service and not one.scale_in_protected
    )
    current = tuple(machine for machine in unprotected if machine not in outdated)
    attempt = Attempt(
        facts.now,
        len(outdated),
        previous_refresh=previous.id if previous else "",
        skips_matching=skips_matching,
        protected=(*(() if skips_matching else current), *kept),
    )
    running = renewal.at_stage(Stage.RUNNING, "Regrow starts an instance refresh", facts.now)
    return _prepare(replace(running, attempt=attempt), attempt, facts)


def _prepare(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    taints = rules.missing_taints(facts.outdated(renewal), renewal, facts)
    if len(taints) > TAINTS_A_PASS:
        return Move(renewal, SOON, taint=taints[:TAINTS_A_PASS])
    in_service = {member.id for member in facts.group.members if member.in_service}
    protect = tuple(machine for machine in attempt.protected if machine in in_service)
    return Move(renewal, SOON, taint=taints, protect=protect, starts_refresh=True)


def refused_start(attempt: Attempt, facts: RenewalFacts) -> str:
    """Auto Scaling may check the caller's right to launch machines, which no function has."""
    preferences = refresh_preferences(
        extra_percent=facts.tags.percent or 0, skips_matching=attempt.skips_matching
    )
    start = ("aws", "autoscaling", "start-instance-refresh")
    options = ("--auto-scaling-group-name", facts.group.name, "--preferences")
    command = command_line(*start, *options, json.dumps(preferences, separators=(",", ":")))
    until = attempt.started_at + _STARTS_WITHIN
    return (
        f"{attempt.start_error}. Regrow sets the pace if you start the refresh yourself. "
        f"Before {until:%F %T} UTC, run: {command}"
    )


def own_refresh(attempt: Attempt, latest: Refresh | None) -> Refresh | None:
    if latest is None or latest.id == attempt.previous_refresh:
        return None
    return latest if attempt.refresh in ("", latest.id) else None


def go_on(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    now = facts.now
    refresh = own_refresh(attempt, facts.refresh)
    if refresh is None:
        if attempt.refresh:
            reason = "its instance refresh is no longer the group's latest"
            return Move(renewal.at_stage(Stage.WAITING, reason, now))
        if now - attempt.started_at >= _STARTS_WITHIN:
            error = attempt.start_error or renewal.reason
            return Move(renewal.failed(f"the instance refresh did not start: {error}", now))
        return _prepare(renewal, attempt, facts)
    is_holding = any(machine not in attempt.released for machine in _joined(facts))
    held_since = (attempt.held_since or now) if is_holding else None
    if not facts.pending:
        # After a held worker is lost, only the launches since this time count as failed.
        held_since = attempt.held_since
    launching = tuple(machine for machine in facts.pending if machine not in _joined(facts))
    attempt = replace(attempt, refresh=refresh.id, launching=launching, held_since=held_since)
    renewal = replace(renewal, attempt=attempt)
    if refresh.status == "Failed":
        return Move(renewal.failed(f"the instance refresh has failed: {refresh.reason}", now))
    if refresh.status not in ("Pending", "InProgress", "Successful"):
        reason = f"its instance refresh was ended outside Regrow: {refresh.status}"
        return Move(renewal.at_stage(Stage.STOPPED, reason, now))
    if failed := next_workers.overdue_drain(renewal, attempt, facts):
        return Move(failed)
    draining = next_workers.drained_first(renewal, facts)
    if draining and draining not in facts.outdated(renewal):
        return Move(renewal.at_stage(Stage.WAITING, f"{draining} no longer has to go", now))
    if held_since and now - held_since >= _LONGEST_HOLD and not draining:
        return Move(renewal.at_stage(Stage.WAITING, renewal.reason, now))
    # A new worker is empty while it waits. Without it, the refresh would drain a busy one instead.
    nodes = (facts.cluster.nodes.get(one) for one in facts.pending if one not in attempt.released)
    empty = tuple(one for one in nodes if one and NO_SCALE_DOWN_ANNOTATION not in one.annotations)
    if not draining and (wait := wait_for_pods(renewal, attempt, facts)):
        return replace(wait, forbid_scale_down=empty)
    attempt = replace(attempt, drained_at=None)
    renewal = replace(renewal, attempt=attempt)
    move = _release(renewal, attempt, facts) if refresh.is_active else _end(renewal, attempt, facts)
    is_held = set(move.wake).isdisjoint(facts.pending)
    forgotten = tuple(evicted.instance for evicted in facts.evicted if not draining)
    return replace(move, forget_evicted=forgotten, forbid_scale_down=empty if is_held else ())


def _end(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    if renewal.remaining >= attempt.outdated_count:
        reason = "the instance refresh has ended, but has replaced no outdated worker"
        return Move(renewal.failed(reason, facts.now))
    return Move(renewal.at_stage(Stage.WAITING, "the instance refresh has ended", facts.now))


def _joined(facts: RenewalFacts) -> tuple[InstanceId, ...]:
    nodes = facts.cluster.nodes
    return tuple(one for one in facts.pending if one in nodes and nodes[one].ready)


def _release(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    """Release all new workers together, so that an image which never joins costs no old one."""
    now, group, cluster = facts.now, facts.group, facts.cluster
    held = tuple(machine for machine in facts.pending if machine not in attempt.released)
    joining = set(held) - set(_joined(facts))
    cleaning = [case.instance for case in cluster.cases.values() if case.phase is Phase.CLEANING]
    at_once = max(1, group.desired_machines * (facts.tags.percent or 0) // 100)
    # With weights, a group may stay above its desired capacity by less than one machine.
    heaviest = max((member.weight for member in group.members), default=1)
    surplus = (group.in_service - group.desired) // heaviest
    released_count = len(facts.pending) - len(held)
    reason: str | None
    is_blocked = False
    if released_count or surplus >= at_once:
        reason = "Auto Scaling chooses the next worker to terminate"
    elif not held:
        reason = (
            "Auto Scaling launches the next worker" if renewal.remaining else "the refresh ends"
        )
    elif joining:
        reason = f"Regrow waits for the Node of {listed(joining)}"
    elif cleaning:
        reason = f"Regrow cleans up after {listed(cleaning)}"
    else:
        groups = (group, *rules.groups_of_control_planes(cluster))
        reason = rules.incomplete(cluster, groups) or rules.blocking_budgets(renewal, facts)
        is_blocked = True
    if reason:
        waiting = renewal.waiting_for(reason, now, is_blocked=is_blocked)
        is_eager = not renewal.remaining or bool(held and not joining)
        return Move(waiting, rules.pace(waiting, now, eager=is_eager))
    return _await_successors(held, renewal, facts) or next_workers.release(
        held, renewal, attempt, facts
    )


def _await_successors(
    held: tuple[InstanceId, ...], renewal: Renewal, facts: RenewalFacts
) -> Move | None:
    """Wait until the new workers accept pods, and fail if that takes too long."""
    now, outdated = facts.now, facts.outdated(renewal)
    blockers = (facts.cluster.workers.successor_blocker(one, outdated) for one in held)
    blocker = next(filter(None, blockers), None)
    if blocker is None:
        return None
    waiting = renewal.waiting_for(f"the new machine {blocker.reason}", now)
    if now - waiting.changed_at < refusals.FITS_WITHIN:
        return Move(waiting, rules.pace(waiting, now, eager=True))
    reason = f"after {duration_text(refusals.FITS_WITHIN)}, the new machine {blocker.reason}"
    return Move(renewal.failed(reason, now, blocker.advice))


def wind_down(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    """Cancel the refresh, and only then undo the protections, because it would replace those."""
    group = facts.group
    may_undo = rules.may_undo(group, facts.policy.mode)
    refresh = own_refresh(attempt, facts.refresh)
    extra = facts.pending if group.is_complete and may_undo else ()
    again = rules.pace(renewal, facts.now, eager=not facts.draining)
    if refresh and refresh.status in ("Pending", "InProgress") and may_undo:
        return Move(renewal, SOON, cancels_refresh=True, wake=extra)
    members = (one for one in group.members if one.id in attempt.protected and not one.terminating)
    protected = tuple(one.id for one in members if one.scale_in_protected or may_undo)
    if protected and may_undo:
        done = replace(renewal, attempt=replace(attempt, protected=()))
        return Move(renewal, SOON, unprotect=protected, then=done)
    is_active = facts.refresh is not None and facts.refresh.is_active
    may_appear = refresh is None and facts.now - renewal.changed_at < _LISTED_WITHIN
    # The extra workers of somebody else's refresh are not Regrow's to withdraw.
    if protected or may_appear or (refresh if is_active else extra):
        return Move(renewal, again)
    # With the taint of the next attempt, the drain of this worker would go on.
    drained = next_workers.drained_first(renewal, facts) if may_undo else None
    node = facts.cluster.nodes.get(drained) if drained else None
    if drained and node and node.ready and node.draining_since(facts.now):
        return Move(renewal, again, wake=(drained,))
    return Move(replace(renewal, attempt=None))
