"""The sentences that `drill`, `replace`, `pause`, `resume` and `admit` print."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

from regrow.basics.advice import follow_up

if TYPE_CHECKING:
    from functions.admin.answers.actions import ActionAnswer

_TERMINATIONS = {
    ("would", "drill"): "Regrow would terminate {} without a shutdown.",
    ("did", "drill"): "EC2 now terminates {} without a shutdown.",
    ("would", "replace"): "Regrow would drain {}, and its group would replace it.",
    ("did", "replace"): "Regrow now drains {}. Its group terminates and replaces it.",
}


def terminated(answer: ActionAnswer) -> str:
    tense = "would" if "would" in answer else "did"
    machine = f"{answer['machine']} of {answer['group']}"
    if warning := answer.get("warning"):
        terminates = "would terminate" if tense == "would" else "now terminates"
        text = f"Auto Scaling {terminates} {machine} without a drain, because {warning}."
        return with_risk(text, answer)
    return with_risk(
        _TERMINATIONS[tense, answer.get("would") or answer["did"]].format(machine), answer
    )


def with_risk(text: str, answer: ActionAnswer) -> str:
    """Add a line for each objection of the gate."""
    return "\n".join([text, *answer.get("risks", ())])


def paused(answer: ActionAnswer, cluster: str) -> str:
    subject = answer["of"]
    resume = follow_up("regrow", "resume", *([] if subject == cluster else [subject]))
    return (
        f"Regrow leaves {_named(subject, cluster)} alone until {_time(answer['until'])}. "
        f"Reason: {answer['reason']}\nTo end the pause earlier: {resume}"
    )


def resumed(answer: ActionAnswer, cluster: str) -> str:
    """The answer does not say whether there was a pause, so the sentence does not either."""
    text = f"`regrow pause` no longer holds {_named(answer['of'], cluster)}."
    if others := answer.get("still_paused"):
        return f"{text} But {others}"
    return text


def admitted(answer: ActionAnswer) -> str:
    follow = follow_up("regrow", "history", answer["machine"], "--wait")
    return (
        f"{answer['machine']} may join once, until {_time(answer['until'])}.\n"
        f"To see each step: {follow}"
    )


def _named(subject: str, cluster: str) -> str:
    return f"the cluster {cluster}" if subject == cluster else subject


def _time(iso: str) -> str:
    return f"{datetime.fromisoformat(iso).astimezone(UTC):%Y-%m-%d %H:%M} UTC"
