"""The text of `regrow dead-letters`."""

from __future__ import annotations

from rich.console import RenderableType

from regrow.output import table
from regrow.words import Answer


def dead_letters(answer: Answer) -> RenderableType:
    """Return the events that could not be processed, and what became of them.

    The answer to `dead-letters` lists them under `dead_letters`. The answer to `put-back` divides
    them into `put_back` and `left`.
    """
    returned = answer.get("put_back", ())
    remaining = [*answer.get("dead_letters", ()), *answer.get("left", ())]
    if not returned and not remaining:
        return "There are none."
    rows = table("SENT", "QUEUE", "MACHINES", "ID", "STATE")
    for letter in returned:
        rows.add_row(*_columns(letter), "returned")
    for letter in remaining:
        obstacle = letter["stays"]
        state = f"stays: {obstacle}" if obstacle else "can be returned"
        rows.add_row(*_columns(letter), state)
    return rows


def _columns(letter: Answer) -> tuple[str, str, str, str]:
    """Return the cells SENT, QUEUE, MACHINES and ID of one event.

    An event may concern several machines, which then share one cell. The caller adds the cell
    STATE.
    """
    machines = ", ".join(letter["machines"])
    return letter["sent_at"], letter["queue"], machines, letter["id"]
