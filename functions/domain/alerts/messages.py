"""The parts of an alert, and of an event on a Node."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta
from enum import Enum

MUST_LAST = timedelta(seconds=30)
# Most failures are over by then.
FAILING_FOR = timedelta(minutes=5)
ANY_MACHINE = ""
ANY_CONTROL_PLANE = "control planes"
# Its work never ends.
THE_CLUSTER = "the cluster"


class AlertKind(Enum):
    """The kind of event that an alert reports. Subscribers can filter by it."""

    STARTED = "started"
    REFUSED = "refused"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    WARNING = "warning"


class Severity(Enum):
    """An older measure than `Urgency`. Subscribers filter by it, so no alert changes its value."""

    # The operator does not have to do anything.
    INFO = "info"
    # The operator should check this during the day.
    WARNING = "warning"
    # The cluster does not recover until the operator acts.
    CRITICAL = "critical"


@dataclass(frozen=True)
class AlertAttributes:
    """The attributes that subscribers can filter by.

    `machine` and `group` are empty if the alert is about none or about several.
    """

    kind: AlertKind = AlertKind.WARNING
    machine: str = ""
    group: str = ""
    critical: bool = False

    @property
    def severity(self) -> Severity:
        """Return the severity. It follows from the kind, unless the alert is marked as critical."""
        if self.critical:
            return Severity.CRITICAL
        if self.kind in (AlertKind.STARTED, AlertKind.SUCCEEDED):
            return Severity.INFO
        return Severity.WARNING


WARNING = AlertAttributes()
CRITICAL = AlertAttributes(critical=True)


@dataclass(frozen=True)
class Recurrence:
    """Marks an alert whose lasting cause `regrow status` cannot find itself, such as a denied call.

    The table keeps such an alert each time that its cause is seen. The cause is over if it is not
    seen again `within` this time, or as soon as nothing is left to do for the `subject`. That is a
    machine, a Node, a group, ANY_CONTROL_PLANE, ANY_MACHINE or THE_CLUSTER.
    """

    subject: str
    # The sweep requests a pass each minute.
    within: timedelta = timedelta(minutes=3)


def while_unhealthy(machine: str) -> str:
    """Return the subject of a `Recurrence` that lasts while the machine is unhealthy."""
    return f"unhealthy {machine}"


@dataclass(frozen=True)
class AlertMessage:
    """An alert. Regrow does not repeat it within `repeat_after`.

    The part of the key before the first # is the alert's name. Subscribers filter by it, so it must
    not change.
    """

    key: str
    subject: str
    text: str
    repeat_after: timedelta
    attributes: AlertAttributes = WARNING
    recurrence: Recurrence | None = None

    @property
    def alert(self) -> str:
        """Return the alert's name, such as `stuck` for the key `stuck#GROUP#STATE`."""
        return self.key.partition("#")[0]

    def followed_by(self, lines: str) -> AlertMessage:
        return replace(self, text=f"{self.text}\n{lines}") if lines else self


@dataclass(frozen=True)
class Finding:
    """A problem that exists now, and the machines that it concerns.

    `regrow status` shows it at once. Its alert is sent only if it is still there after `must_last`.
    With `recurs_within`, that wait begins again if the problem was not seen for so long.
    """

    message: AlertMessage
    machines: tuple[str, ...] = ()
    must_last: timedelta = timedelta(0)
    recurs_within: timedelta | None = None


@dataclass(frozen=True)
class PendingAlert:
    """A stored alert. The sweep sends it together with others of its kind in one message."""

    key: str
    subject: str
    text: str
    about: AlertAttributes

    @property
    def alert(self) -> str:
        """Return the alert's name; see `AlertMessage`."""
        return self.key.partition("#")[0]


@dataclass(frozen=True)
class NodeEvent:
    """An event that `kubectl describe node` shows. `reason` is one word in CamelCase."""

    reason: str
    note: str
    is_warning: bool = False
