"""The text of `regrow dead-letters`."""

from __future__ import annotations

from rich.console import Group, RenderableType

from functions.admin.answers.actions import DeadLetterReport, DeadLetters
from regrow.texts.output import table


def dead_letters(answer: DeadLetters) -> RenderableType:
    """Return the events that could not be processed, and what became of them."""
    returned = answer.get("put_back", ())
    remaining = [*answer.get("dead_letters", ()), *answer.get("left", ())]
    if not returned and not remaining:
        return "No event has failed, so there are no dead letters."
    rows = table("SENT", "QUEUE", "MACHINES", "ID", "STATE")
    for letter in returned:
        rows.add_row(*_columns(letter), "returned")
    for letter in remaining:
        obstacle = letter["stays"]
        state = f"stays: {obstacle}" if obstacle else "can be returned"
        rows.add_row(*_columns(letter), state)
    return Group(rows, "", _summary(len(returned), remaining, has_tried="did" in answer))


def _summary(returned: int, remaining: list[DeadLetterReport], *, has_tried: bool) -> str:
    total = returned + len(remaining)
    events = "1 event" if total == 1 else f"{total} events"
    if has_tried:
        return f"Regrow has returned {returned} of {events}."
    if valid := sum(not letter["stays"] for letter in remaining):
        return f"{events} failed. To return {valid} to the queue: regrow dead-letters put-back"
    return f"{events} failed, and none can be returned. See: regrow runbook dead-letters"


def _columns(letter: DeadLetterReport) -> tuple[str, str, str, str]:
    """Return the cells SENT, QUEUE, MACHINES and ID of one event.

    An event may concern several machines, which then share one cell. The caller adds the cell
    STATE.
    """
    machines = ", ".join(letter["machines"])
    return letter["sent_at"], letter["queue"], machines, letter["id"]
