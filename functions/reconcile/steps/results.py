"""The results of a step that has changed nothing, or has not finished."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from functions.domain.machine.facts import Unknown
from functions.errors import FailureKind, RegrowError


@dataclass(frozen=True)
class MustWait:
    """The step has to wait, so the steps after it must not run yet."""

    reason: str
    after: timedelta
    unread: Unknown | None = None


@dataclass(frozen=True)
class Unchanged:
    """The step has changed nothing. The next step may run."""


@dataclass(frozen=True)
class Failed(Unchanged):
    """A call has failed, but the next step may run. The history gets the cause."""

    cause: str
    kind: FailureKind = FailureKind.OTHER

    @classmethod
    def of(cls, error: RegrowError) -> Failed:
        return cls(str(error), error.kind)
