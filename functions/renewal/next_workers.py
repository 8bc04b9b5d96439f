"""Choose the old workers that may go for the new ones that a renewal holds. Pure.

The instance refresh chooses among the outdated workers itself. So Regrow protects all others from
scale-in before it releases a new worker.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from functions.domain.disruption.gate import Denial, Gate, Permit, Question
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine.unplaced_pods import Places
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import listed
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.renewal import Attempt, Renewal
from functions.reconcile.plan import SOON
from functions.reconcile.plans.drain_first import deadline_of, eviction_of, is_empty
from functions.renewal import refusals, rules
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.renewal_texts import pods_pinned

# Each candidate costs a list of its pods. Further workers are protected until their turn comes.
_MOST_CANDIDATES = 20


@dataclass(frozen=True)
class _Answers:
    """`blocked` has the workers that may go once a drain in service has moved their pods."""

    permits: list[Permit]
    blocked: list[Permit]
    denials: list[Denial]

    @property
    def best_rank(self) -> int:
        return min(map(refusals.rank, (*self.permits, *self.blocked)), default=0)

    def first(self, permits: list[Permit]) -> list[Permit]:
        best = self.best_rank
        return [permit for permit in permits if refusals.rank(permit) == best]


def candidates(
    renewal: Renewal, facts: RenewalFacts, known: Workloads, successors: int
) -> list[InstanceId]:
    """Return the outdated machines to ask the gate about, the most promising first."""
    outdated, nodes = facts.outdated(renewal), facts.cluster.nodes
    if draining := drained_first(renewal, facts):
        return [draining]
    blocked = frozenset[str]().union(*facts.budgets.values())

    def obstacles(machine: InstanceId) -> tuple[bool, ...]:
        node = nodes.get(machine)
        if node is None:
            return ()
        return known.has_local_volumes(node), bool(node.opt_out_annotation), node.name in blocked

    return sorted(sorted(outdated), key=obstacles)[: max(_MOST_CANDIDATES, 2 * successors)]


def drained_first(renewal: Renewal, facts: RenewalFacts) -> InstanceId | None:
    """Return the worker that the renewal drains while it is still in service."""
    machine = renewal.attempt.drained_first if renewal.attempt else None
    member = facts.group.member(machine) if machine else None
    return machine if member and member.in_service else None


def overdue_drain(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Renewal | None:
    """Return the failed renewal if that drain has reached its deadline."""
    machine, since = drained_first(renewal, facts), attempt.drained_first_since
    deadline = deadline_of(facts.policy.drain)
    is_released = not set(attempt.released).isdisjoint(facts.pending)
    if not machine or not since or is_released or facts.now - since < deadline:
        return None
    reason = f"{machine} is not drained after {duration_text(deadline)}"
    details = "Regrow has deleted no pod. It uncordons the Node, and the worker stays in service."
    if budgets := rules.exhausted_budgets((machine,), facts):
        reason += f", because {budgets}"
        details += " Let the PDB allow an eviction, or move its pods yourself."
    return renewal.failed(reason, facts.now, details)


def release(
    held: tuple[InstanceId, ...], renewal: Renewal, attempt: Attempt, facts: RenewalFacts
) -> Move:
    """Release all held workers together if as many old ones may go, and else one at a time."""
    outdated = facts.outdated(renewal)
    needed = facts.cluster.workers.last_of_zones(outdated, at_once=len(held))
    if needed and len(outdated) - len(needed) < len(held):
        return refusals.zone_failure(needed[min(needed)].reason, renewal, facts, held)
    if facts.gate is None:
        return Move(renewal, asks_gate_for=held)
    if len(held) > 1:
        answers = _ask(facts.gate, held, renewal, facts)
        plain = [one for one in answers.permits if not (refusals.rank(one) or one.disposed)]
        if len(plain) >= len(held):
            return _steer(plain, held, renewal, attempt, facts)
    denials: list[Denial] = []
    for successor in held:
        answers = _ask(facts.gate, (successor,), renewal, facts)
        denials += answers.denials
        if answers.best_rank and refusals.passing(answers.denials):
            continue
        if permits := answers.first(answers.permits):
            return _let_go(permits, successor, renewal, attempt, facts)
        if blocked := answers.first(answers.blocked):
            return _drain(blocked[0].machine, renewal, attempt, facts)
    return refusals.after_refusal(list(dict.fromkeys(denials)), renewal, facts, held)


def _ask(
    gate: Gate, successors: tuple[InstanceId, ...], renewal: Renewal, facts: RenewalFacts
) -> _Answers:
    answers = _Answers([], [], [])
    for asked in refusals.disruptions(facts.candidates, renewal, facts, successors):
        answer = gate.ask(asked)
        question = answer.question if isinstance(answer, Denial) else None
        is_blocked = question is Question.SCHEDULER or (
            question is Question.BUDGETS and facts.policy.renew_drains_first
        )
        if is_blocked:
            answer = gate.ask(replace(asked, is_drained=True))
        if isinstance(answer, Denial):
            answers.denials.append(answer)
        else:
            (answers.blocked if is_blocked else answers.permits).append(answer)
    return answers


def _let_go(
    permits: list[Permit],
    successor: InstanceId,
    renewal: Renewal,
    attempt: Attempt,
    facts: RenewalFacts,
) -> Move:
    first, policy = permits[0], facts.policy.drain
    node = facts.cluster.nodes.get(first.machine)
    is_draining = first.machine == drained_first(renewal, facts)
    if (
        node
        and is_draining
        and not is_empty(eviction_of(first.pods, Places(), node, policy, facts.now))
    ):
        return _drain(first.machine, renewal, attempt, facts)
    move = _steer([first] if first.pinned else permits, (successor,), renewal, attempt, facts)
    return replace(move, alert=pods_pinned(first, renewal.group)) if move.wake else move


def _drain(machine: InstanceId, renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    """Cordon the worker. Its own passes then evict its pods; see `plans/drain_first.py`."""
    now, node = facts.now, facts.cluster.nodes[machine]
    if attempt.drained_first != machine:
        attempt = replace(attempt, drained_first=machine, drained_first_since=now)
    budgets = rules.exhausted_budgets((machine,), facts)
    reason = f"Regrow drains {machine} before it is terminated"
    waiting = replace(renewal, attempt=attempt).waiting_for(
        f"{reason}, and {budgets}" if budgets else reason, now, is_blocked=bool(budgets)
    )
    if taint := rules.missing_taints((machine,), renewal, facts):
        return Move(waiting, SOON, taint=taint)
    if not node.is_marked_for(None, drains=True, at=now):
        return Move(waiting, SOON, cordon=node, wake=(machine,))
    return Move(waiting, rules.pace(waiting, now, eager=True))


def _steer(
    permits: Collection[Permit],
    successors: tuple[InstanceId, ...],
    renewal: Renewal,
    attempt: Attempt,
    facts: RenewalFacts,
) -> Move:
    """Protect the outdated workers without a permit. Release the successors once that is done."""
    outdated = facts.outdated(renewal).keys()
    kept = outdated - {permit.machine for permit in permits}
    protected = {one.id for one in facts.group.members if one.scale_in_protected}
    if protect := tuple(sorted(kept - protected)):
        every = tuple(dict.fromkeys((*attempt.protected, *protect)))
        return Move(
            replace(renewal, attempt=replace(attempt, protected=every)), SOON, protect=protect
        )
    if unprotect := tuple(sorted((outdated & attempt.protected & protected) - kept)):
        left = tuple(machine for machine in attempt.protected if machine not in unprotect)
        done = replace(renewal, attempt=replace(attempt, protected=left))
        return Move(renewal, SOON, unprotect=unprotect, then=done)
    released = replace(renewal, attempt=replace(attempt, released=successors, held_since=None))
    reason = f"Regrow puts {listed(successors)} into service"
    return Move(released.waiting_for(reason, facts.now), SOON, wake=successors)
