"""Tell the operator what changes: in the log, in events of Nodes, and in Slack."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Collection
from datetime import datetime, timedelta
from typing import NamedTuple

from functions.clients import webhook
from functions.clients.kubernetes import KubernetesClient
from functions.domain.alerts.messages import NodeEvent
from functions.domain.objects.resources import Node
from functions.errors import PermanentError, RegrowError
from functions.events.chat_text import chat_text, chat_title
from regrow.vsphere.decision import HEALTHY, WAITING, Change, Decision
from regrow.vsphere.record import Repair

log = logging.getLogger(__name__)


class _Words(NamedTuple):
    """The reason of an action's event, and the action after "Regrow will" and after "Regrow"."""

    event: str
    to_do: str
    done: str


# Change.FORGET is only reported if it fails.
_ACTIONS: dict[Change | Repair | None, _Words] = {
    Change.TAINT: _Words(
        "TaintedOutOfService",
        "taint the Node out of service, so that its pods move",
        "has tainted the Node out of service, so that its pods move",
    ),
    Change.UNTAINT: _Words("TaintRemoved", "remove its taint", "has removed its taint"),
    Repair.POWER_ON: _Words("PoweringOn", "power the VM on", "is powering the VM on"),
    Repair.REBOOT_GUEST: _Words("RebootingGuest", "reboot the guest", "is rebooting the guest"),
    Repair.RESET: _Words("Resetting", "reset the VM", "is resetting the VM"),
}
_EVENTS_A_ROUND = 50
_SLACK_LINES = 20
_KEPT = 1000
_SAME_WAIT = timedelta(seconds=30)


def next_step(decision: Decision) -> str:
    """Return the reason, with the action that is due and the option that allows it."""
    if words := _ACTIONS.get(decision.action):
        return f"{decision.reason} With {decision.needs.option}, Regrow will {words.to_do}."
    return decision.reason


class Reports:
    """Reports each state once. What cannot be delivered waits for the next `flush`."""

    def __init__(self, kubernetes: KubernetesClient, cluster: str, slack_url: str = "") -> None:
        self._kubernetes, self._cluster, self._slack_url = kubernetes, cluster, slack_url
        self._states: dict[str, str] = {}
        """What was last reported about each Node that is in trouble."""
        self._waits: dict[str, datetime] = {}
        self._problems: dict[str, str] = {}
        self._events: deque[tuple[Node, NodeEvent, datetime]] = deque(maxlen=_KEPT)
        self._lines: deque[str] = deque(maxlen=_KEPT)

    def state(self, node: Node, decision: Decision, at: datetime) -> None:
        """Report a state in which Regrow does not act. A wait goes only to the log."""
        if decision.state == WAITING:
            logged = self._waits.get(node.name)
            if decision.until and (logged is None or abs(decision.until - logged) > _SAME_WAIT):
                log.info("%s: %s", node.name, decision.reason)
                self._waits[node.name] = decision.until
        elif decision.state == HEALTHY:
            self._waits.pop(node.name, None)
            if self._states.pop(node.name, None):
                self._tell(node, NodeEvent("Recovered", decision.reason), at)
        else:
            event = NodeEvent(decision.state, next_step(decision), is_warning=True)
            self._once(node, f"{decision.state} {decision.action}", event, at)

    def action(self, node: Node, decision: Decision, at: datetime) -> None:
        """Report the action that Regrow has taken."""
        if words := _ACTIONS.get(decision.action):
            note = f"{decision.reason} Regrow {words.done}."
            is_warning = decision.action is not Change.UNTAINT
            self._states[node.name] = words.event
            self._tell(node, NodeEvent(words.event, note, is_warning=is_warning), at)

    def failure(
        self, node: Node, decision: Decision, error: RegrowError | str, at: datetime
    ) -> None:
        words = _ACTIONS.get(decision.action)
        to_do = words.to_do if words else "update the Node"
        note = f"{decision.reason} Regrow could not {to_do}. {error}"
        self._once(node, f"failed to {to_do}", NodeEvent("ActionFailed", note, is_warning=True), at)

    def problem(self, subject: str, text: str) -> None:
        """Report a problem that is not about one Node. An empty `text` marks it as resolved."""
        before = self._problems.get(subject, "")
        self._problems[subject] = text
        line = text or f"The problem with {subject} is resolved."
        if text != before:
            log.log(logging.WARNING if text else logging.INFO, "%s", line)
        # The text of a lasting failure may vary, so Slack gets only its beginning and its end.
        if bool(text) != bool(before) and subject not in ("Slack", "Node events"):
            self._lines.append(line)

    def keep_only(self, names: Collection[str]) -> None:
        """Forget the Nodes that have been deleted."""
        self._states = {name: one for name, one in self._states.items() if name in names}
        self._waits = {name: one for name, one in self._waits.items() if name in names}

    def flush(self) -> None:
        for subject, send in (("Node events", self._send_events), ("Slack", self._send_lines)):
            try:
                if send():
                    self.problem(subject, "")
            except RegrowError as error:
                # The answer of a webhook may repeat its secret path.
                secret = self._slack_url.rstrip("/").rpartition("/")[2]
                said = str(error).replace(secret, "***") if secret else error
                self.problem(subject, f"Regrow cannot report to {subject}: {said}")

    def _once(self, node: Node, state: str, event: NodeEvent, at: datetime) -> None:
        if self._states.get(node.name) != state:
            self._states[node.name] = state
            self._tell(node, event, at)

    def _tell(self, node: Node, event: NodeEvent, at: datetime) -> None:
        line = f"{node.name}: {event.reason}: {event.note}"
        log.log(logging.WARNING if event.is_warning else logging.INFO, "%s", line)
        self._events.append((node, event, at))
        self._lines.append(line)

    def _send_events(self) -> bool:
        count = min(len(self._events), _EVENTS_A_ROUND)
        for _ in range(count):
            # An event that fails goes last, so that one which is always refused blocks no other.
            node, event, at = self._events[0]
            self._events.rotate(-1)
            self._kubernetes.create_event(node, event, at=at)
            self._events.pop()
        return count > 0

    def _send_lines(self) -> bool:
        lines = list(self._lines)
        if not (lines and self._slack_url):
            return False
        if (more := len(lines) - _SLACK_LINES) > 0:
            lines[_SLACK_LINES:] = [f"The log has {more} more."]
        title, text = chat_title(f"Regrow on {self._cluster}"), chat_text("\n".join(lines))
        try:
            webhook.post(self._slack_url, {"text": f"*{title}*\n{text}"})
        except PermanentError:
            self._lines.clear()
            raise
        self._lines.clear()
        return True
