"""The difference between what is installed and what is wanted.

Each change carries the call that makes it. So a command makes exactly the changes that it shows.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TypedDict

from functions.domain.objects.printable import excerpt
from regrow.basics.progress import Say

NOTHING_TO_CHANGE = "There is nothing to change."


class Action(StrEnum):
    CREATE = "create"
    UPDATE = "update"
    DELETE = "delete"
    CHECK = "check"
    """For a step that finds its difference only when it runs. It does not count as a change."""
    KEEP = "keep"


class PlannedChange(TypedDict):
    action: Action
    subject: str
    # Such as the old and the new value of a parameter.
    details: list[str]


class Kind(StrEnum):
    """What a change is about. With OTHER, the change's name says that."""

    STACK = "stack"
    FUNCTIONS = "functions"
    BUCKET = "bucket"
    TABLE = "table"
    QUEUE = "queue"
    TOPIC = "topic"
    RULE = "rule"
    OTHER = ""


@dataclass(frozen=True)
class Change:
    """One step of a plan, such as `update` `stack` `regrow-mine-remediator`.

    `details` are lines such as `Mode: observe -> by-group`. They must not contain secrets.
    """

    action: Action
    name: str
    make: Callable[[Say], object] = field(repr=False)
    details: Sequence[str] = ()
    # The word for the progress, if the action's own does not fit.
    doing: str = ""
    kind: Kind = Kind.OTHER

    @classmethod
    def keeping(cls, kind: Kind, name: str = "") -> Change:
        verb = "are" if kind is Kind.FUNCTIONS else "is"
        kept = cls(
            Action.KEEP, name, lambda say: say(f"{kept.subject} {verb} up to date"), kind=kind
        )
        return kept

    @property
    def subject(self) -> str:
        return f"{self.kind} {self.name}".strip()

    @property
    def short_subject(self) -> str:
        """Return the subject for a list of stacks, in which a stack needs only its name."""
        return self.name if self.kind is Kind.STACK else self.subject

    @property
    def changes_something(self) -> bool:
        return self.action not in (Action.CHECK, Action.KEEP)

    def carry_out(self, say: Say) -> None:
        doing = self.doing or f"{self.action.removesuffix('e')}ing"
        announcement = f"{doing} {self.subject}"

        def say_more(text: str) -> None:
            if text != announcement:
                say(text)

        if self.action is not Action.KEEP:
            say(announcement)
        self.make(say_more)


@dataclass(frozen=True)
class Plan:
    """Changes in the order in which they are made, with texts before and after their list."""

    changes: Sequence[Change]
    summary: str = ""
    notes: Sequence[str] = ()

    @property
    def is_empty(self) -> bool:
        return not any(change.changes_something for change in self.changes)

    def text(self) -> str:
        lines = []
        for change in self.changes:
            lines.append(f"  {change.action:<6}  {change.subject}")
            lines += [f"            {detail}" for detail in change.details]
        summary = NOTHING_TO_CHANGE if self.is_empty else self.summary
        paragraphs = (summary, "\n".join(lines), "\n".join(self.notes))
        return "\n\n".join(filter(None, paragraphs)) + "\n"

    def to_data(self) -> list[PlannedChange]:
        return [
            {"action": change.action, "subject": change.subject, "details": list(change.details)}
            for change in self.changes
        ]

    def carry_out(self, say: Say) -> None:
        for change in self.changes:
            change.carry_out(say)


def old_and_new(
    old: Mapping[str, str], new: Mapping[str, str], missing: str = "not set"
) -> list[str]:
    """Return a line such as `Maximum: 5 -> 10` for each value that differs, sorted by name.

    `missing` stands for a value that is absent or empty.
    """
    lines = []
    for name in sorted(old.keys() | new.keys()):
        before, after = old.get(name) or missing, new.get(name) or missing
        if before != after:
            lines.append(f"{name}: {excerpt(before, 160)} -> {excerpt(after, 160)}")
    return lines
