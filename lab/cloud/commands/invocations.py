"""A command for one machine, and its result.

If no agent fetches the command, no timer ends it. It times out when a caller reads its status. The
current time is an argument.

Source: Systems Manager user guide, "Command statuses".
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from uuid import uuid4

from moto.core.utils import utcnow

from lab.cloud.commands.documents import CommandDocument, Values

NOT_RUN = -1
"""The response code of a command that has not begun, or was not delivered (GetCommandInvocation).
"""
MOST_OUTPUT = 24_000
"""How many characters of standard output GetCommandInvocation returns."""
MOST_ERROR = 8_000
"""How many characters of standard error GetCommandInvocation returns."""


class Status(Enum):
    """An invocation's status, and AWS's details for it."""

    PENDING = ("Pending", "Pending")
    IN_PROGRESS = ("InProgress", "InProgress")
    CANCELLING = ("Cancelling", "Cancelling")
    SUCCESS = ("Success", "Success")
    FAILED = ("Failed", "Failed")
    CANCELLED = ("Cancelled", "Cancelled")
    UNDELIVERABLE = ("Failed", "Undeliverable")
    DELIVERY_TIMED_OUT = ("TimedOut", "DeliveryTimedOut")
    EXECUTION_TIMED_OUT = ("TimedOut", "ExecutionTimedOut")

    @property
    def word(self) -> str:
        """The value of the field `Status` in the API."""
        return self.value[0]

    @property
    def details(self) -> str:
        """The value of the field `StatusDetails` in the API."""
        return self.value[1]

    @property
    def final(self) -> bool:
        """Whether the invocation has ended."""
        return self not in (Status.PENDING, Status.IN_PROGRESS, Status.CANCELLING)


BY_AGENT = {
    "Success": Status.SUCCESS,
    "Failed": Status.FAILED,
    "TimedOut": Status.EXECUTION_TIMED_OUT,
    "Cancelled": Status.CANCELLED,
}
"""The status for each result that an agent reports."""


@dataclass
class Invocation:
    """A command for one machine.

    It changes only while the backend's lock is held. Times are in seconds of the monotonic clock,
    except for `started_at` and `ended_at`.
    """

    instance_id: str
    message_id: str
    deliver_by_s: float
    """A command that has not begun by then never begins (SendCommand, `TimeoutSeconds`)."""
    expires_s: float
    """A command that has not ended by then counts as timed out."""
    status: Status = Status.PENDING
    hidden_until_s: float = 0.0
    """Until then, an agent has the message and may still acknowledge it."""
    cancel_id: str = field(default_factory=lambda: str(uuid4()))
    response_code: int = NOT_RUN
    output: str = ""
    error: str = ""
    started_at: datetime | None = None
    ended_at: datetime | None = None

    def current_status(self, now_s: float) -> Status:
        """Return the status at this moment. A command that is too late times out now."""
        deadline_s = self.deliver_by_s if self.status is Status.PENDING else self.expires_s
        if not self.status.final and now_s >= deadline_s:
            self.end(Status.DELIVERY_TIMED_OUT)
        return self.status

    def acknowledge(self, now_s: float) -> bool:
        """Begin the command for an agent.

        Return False if the command has already begun, is too late or was cancelled.
        """
        if self.current_status(now_s) is not Status.PENDING:
            return False
        self.status = Status.IN_PROGRESS
        self.started_at = utcnow()
        return True

    def cancel(self, now_s: float) -> None:
        """Cancel the command.

        It ends at once if no agent has begun it. Otherwise it ends when its agent has stopped it.
        """
        status = self.current_status(now_s)
        if status is Status.PENDING:
            self.end(Status.CANCELLED)
        elif status is Status.IN_PROGRESS:
            self.status = Status.CANCELLING
            self.hidden_until_s = 0.0

    def reply(
        self, now_s: float, status: Status, response_code: int, output: str, error: str
    ) -> bool:
        """Store the agent's last answer. Return False if the command has already ended."""
        if self.current_status(now_s) not in (Status.IN_PROGRESS, Status.CANCELLING):
            return False
        self.end(status)
        if response_code:
            error += f"failed to run commands: exit status {response_code}"
        self.response_code = response_code
        self.output = output[:MOST_OUTPUT]
        self.error = error[:MOST_ERROR]
        return True

    def end(self, status: Status) -> None:
        """Set the final status, and record the time of the end."""
        self.status = status
        self.ended_at = utcnow()


@dataclass(frozen=True)
class Command:
    """One SendCommand, with an invocation for each machine."""

    command_id: str
    document_name: str
    document_version: str
    document: CommandDocument
    given: Values
    """The parameters as they were sent. `values` also has the defaults."""
    values: Values
    comment: str
    timeout_s: int
    requested_at: datetime
    expires_at: datetime
    invocations: Mapping[str, Invocation]

    def status(self, now_s: float) -> Status:
        """Return the status of the whole command.

        After all invocations have ended, it is the worst of their results.
        """
        statuses = [invocation.current_status(now_s) for invocation in self.invocations.values()]
        if any(not status.final for status in statuses):
            pending = all(status is Status.PENDING for status in statuses)
            return Status.PENDING if pending else Status.IN_PROGRESS
        failures = [status for status in Status if status.final and status is not Status.SUCCESS]
        worst_first = [*failures, Status.SUCCESS]
        return min(statuses, key=worst_first.index)
