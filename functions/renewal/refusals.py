"""Ask the gate about outdated machines, and decide what its refusals mean for a renewal. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import timedelta

from functions.domain.alerts.alert_texts import sentence
from functions.domain.disruption.gate import Denial, Disruption, Permit, Purpose, Question
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import listed
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.renewal import Renewal, Stage
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.rules import pace

# A driver may label or taint a new Node until it has started there.
FITS_WITHIN = timedelta(minutes=10)
_LASTING = (Question.API_ADDRESS, Question.DATA, Question.ZONE, Question.PLACEMENT)
_MOST_DETAILS = 10


def disruptions(
    machines: Iterable[InstanceId],
    renewal: Renewal,
    facts: RenewalFacts,
    successors: tuple[InstanceId, ...] = (),
) -> list[Disruption]:
    together = frozenset(facts.outdated(renewal) if len(successors) > 1 else ())
    return [
        Disruption(
            Purpose.RENEWAL,
            machine,
            facts.cluster.nodes.get(machine),
            facts.group,
            renewal.since,
            successors=successors,
            together_with=together,
        )
        for machine in machines
    ]


def answers(renewal: Renewal, facts: RenewalFacts) -> dict[InstanceId, Permit | Denial]:
    """Return the gate's answer about each candidate, before a successor is launched."""
    asked, gate = disruptions(facts.candidates, renewal, facts), facts.gate
    return {one.machine: gate.ask(one) for one in asked} if gate else {}


def rank(permit: Permit) -> int:
    """Return 0 for a machine that goes first. The others may stop the renewal, so they go last."""
    return 2 if permit.pinned else 1 if permit.opt_out else 0


def passing(denials: Iterable[Denial]) -> Denial | None:
    """Return a refusal that may end by itself."""
    return next((denial for denial in denials if denial.question not in _LASTING), None)


def after_refusal(
    denials: Collection[Denial],
    renewal: Renewal,
    facts: RenewalFacts,
    successors: Collection[InstanceId] = (),
) -> Move:
    """Return what follows if no outdated machine may go now.

    Local volumes and the API's address only stop the renewal, so that other groups and later
    windows go on.
    """
    now = facts.now
    if not denials:
        return Move(renewal.at_stage(Stage.WAITING, "no outdated machine is left", now))
    if denial := passing(denials):
        reason = f"{denial.reason}. Regrow continues when {denial.continues_when}"
        waiting = renewal.waiting_for(reason, now, is_blocked=True)
        return Move(waiting, pace(waiting, now) or timedelta(minutes=1))
    by_question = {denial.question: denial for denial in reversed(list(denials))}
    if denial := by_question.get(Question.PLACEMENT):
        waiting = renewal.waiting_for(denial.reason, now, is_blocked=True)
        if now - waiting.changed_at < FITS_WITHIN:
            return Move(waiting, pace(waiting, now))
        reason = f"after {duration_text(FITS_WITHIN)}, {denial.reason}"
        return Move(renewal.failed(reason, now, _continues(denial)))
    if denial := by_question.get(Question.ZONE):
        return zone_failure(denial.reason, renewal, facts, successors)
    first, *others = denials
    lines = [*(f"{other.reason}." for other in others[:_MOST_DETAILS]), _continues(first)]
    return Move(renewal.refused(first.reason, now, "\n".join(lines)))


def zone_failure(
    why: str, renewal: Renewal, facts: RenewalFacts, successors: Collection[InstanceId]
) -> Move:
    zones = {facts.cluster.zone_of(one) or "" for one in successors}
    reason = f"{why}, and Auto Scaling has launched its successor in {listed(zones)}"
    enough = 2 * len(facts.group.zones)
    advice = (
        "Give that zone a group of its own, with at least one worker. Or give this group "
        f"{enough} workers while it is renewed."
    )
    return Move(renewal.failed(reason, facts.now, advice))


def _continues(denial: Denial) -> str:
    return sentence(f"The renewal can go on when {denial.continues_when}").rstrip()
