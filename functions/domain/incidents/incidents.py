"""Divide the history of a machine into incidents, each with a cause and a result. Pure functions.

An incident is a join, a repair, a drain or a death, with all that follows from it. For example, a
repair that ends with a replacement is one incident.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any

from functions.domain.incidents.causes import IncidentCause, root_cause
from functions.domain.objects.history import Entry, LostPod

DRAINED_BY_OTHERS = "another tool drained the Node"
_REMOVE_PODS = frozenset({"Evict", "DeleteRemainingPods", "DeletePods", "MovePods"})
_TROUBLE = frozenset({"dead", "leaving", "unhealthy", "joining"})
_AT_REST = frozenset({"healthy", "standby", "unmanaged"})
_REPAIRS = {"RestartService": "a restart", "RebootInstance": "a reboot"}
# A join without a lifecycle hook and without a token leaves no entry about its end.
_JOIN_IS_OVER_AFTER = timedelta(hours=1)
# After a command, a sweep finds the machine within this time, even if its event is lost.
_FOLLOWS_COMMAND_WITHIN = timedelta(minutes=10)
COMMANDS = {
    IncidentCause.REPLACE_COMMAND.value: "regrow replace",
    IncidentCause.DRILL.value: "regrow drill",
}


@dataclass(frozen=True)
class Incident:
    """`is_closed` means that no later entry can belong to it. A command may have begun it."""

    entries: tuple[Entry, ...]
    is_closed: bool
    asked_by: str | None = None

    @property
    def verdict(self) -> str:
        return self.entries[0]["verdict"]

    @property
    def cause(self) -> str:
        if self.verdict == "healthy":
            reason = self.steps["MarkPods"]
        else:
            reason = self.steps.get("AlertLaunchFailed") or self.entries[0].get("reason", "")
        command = COMMANDS.get(self.asked_by or "")
        return f"{command}; {reason}" if command else reason

    @property
    def root_cause(self) -> IncidentCause:
        codes = [self.asked_by, *(entry.get("cause_code") for entry in self.entries)]
        if "MarkPods" in self.steps:
            codes.append(IncidentCause.DEAD_HOST.value)
        if "AlertLaunchFailed" in self.steps:
            codes.append(IncidentCause.FAILED_LAUNCH.value)
        return root_cause(codes)

    @property
    def lost_pods(self) -> list[LostPod]:
        return [pod for entry in self.entries for pod in entry.get("lost_pods", ())]

    @property
    def knows_all_pods(self) -> bool:
        """Return False if pods may have gone without an entry in the history.

        That is so in a history of 0.4.0, if another tool has drained the Node, if Regrow only
        observes a drain, and after a pass that has failed or crashed while it removed pods.
        """
        if self.verdict == "joining":
            return True
        failed = {entry["failure"].get("step") for entry in self.entries if "failure" in entry}
        has_crashed = "CloseCase" in self.steps and "OpenCase" not in self.steps
        is_unwatched = self.is_observation and self.verdict == "leaving"
        is_old = self.verdict != "healthy" and "cause_code" not in self.entries[0]
        is_hidden = is_old or is_unwatched or self.drained_by_others
        return not (is_hidden or has_crashed or failed & _REMOVE_PODS)

    @property
    def is_ordinary_join(self) -> bool:
        has_failed = not self.steps.keys().isdisjoint({"AlertLaunchFailed", "OpenCase"})
        return self.verdict == "joining" and not has_failed

    @property
    def began_at(self) -> datetime:
        first = self.entries[0]
        return min(map(time_of, (first, *first.get("steps", ()))))

    @property
    def last_at(self) -> datetime:
        return time_of(self.entries[-1])

    @cached_property
    def steps(self) -> Mapping[str, str]:
        """The last reason of each step that was done, by the name of the step."""
        return {
            step["step"]: step["reason"]
            for entry in self.entries
            for step in entry.get("steps", ())
        }

    @property
    def is_observation(self) -> bool:
        return _is_observation(self.entries[0])

    @property
    def drained_by_others(self) -> bool:
        """Whether a pass found a drain before Regrow had tried to remove any pod."""
        for entry in self.entries:
            if entry.get("found_drain"):
                return True
            failures = filter(None, (entry.get("failure"), *entry.get("failed_steps", ())))
            tried = {
                *step_names(entry),
                entry.get("waits_in"),
                *(one.get("step") for one in failures),
            }
            if tried & _REMOVE_PODS:
                return False
        return False

    @property
    def result(self) -> str | None:
        """Return how it ended, or None if the history does not say so yet."""
        result = self._own_result
        if result and self.drained_by_others:
            return f"{result}; {DRAINED_BY_OTHERS}{' too' * ('Evict' in self.steps)}"
        return result

    @property
    def _own_result(self) -> str | None:
        last = self.entries[-1]
        if self.is_observation:
            return last["then"]
        if "AlertLaunchFailed" in self.steps:
            return "its launch was given up"
        if "CloseCase" in self.steps:
            why = self.steps["CloseCase"]
            if last.get("verdict") != "dead":
                return why
            how = " without a full drain" if "AlertDrainTimedOut" in self.steps else ""
            return f"removed{how}; {why}"
        repairs = " and ".join(words for name, words in _REPAIRS.items() if name in self.steps)
        after = f" after {repairs}" if repairs else ""
        if not self.is_closed:
            return f"uncordoned{after}" if "RemoveMarks" in step_names(last) else None
        if last.get("verdict") in ("standby", "unmanaged"):
            return f"taken out of service: {last.get('reason', '')}"
        if self.verdict == "joining":
            return "joined"
        if self.verdict == "unhealthy":
            return f"healthy again{after or ' without a repair'}"
        return "back in service"


def incidents(history: Iterable[Entry]) -> Iterator[Incident]:
    """Yield the incidents, oldest first. Routine work, such as a snapshot, belongs to none."""
    current: list[Entry] = []
    done: set[str] = set()
    command: Entry = {}

    def incident(*, is_closed: bool) -> Incident:
        waited = time_of(current[0]) - time_of(command) if command else None
        follows = waited is not None and waited <= _FOLLOWS_COMMAND_WITHIN
        return Incident(tuple(current), is_closed, command["asked_by"] if follows else None)

    for entry in history:
        if current and _is_about_something_else(entry, current, done):
            yield incident(is_closed=False)
            current, done, command = [], set(), {}
        if "asked_by" in entry:
            # An incident that has begun earlier keeps its cause.
            command = command if current else entry
        elif current or _begins(entry):
            current.append(entry)
            done |= step_names(entry)
            if _closes(entry, done):
                yield incident(is_closed=True)
                current, done, command = [], set(), {}
    if current:
        yield incident(is_closed=False)


def time_of(entry_or_step: Mapping[str, Any]) -> datetime:
    return datetime.fromisoformat(entry_or_step["at"])


def step_names(entry: Entry) -> set[str]:
    return {step["step"] for step in entry.get("steps", ())}


def _is_observation(entry: Entry) -> bool:
    return entry.get("only_observed", False)


def _begins(entry: Entry) -> bool:
    # After the end of a case or a join, a later pass may still delete a token or certificates.
    only_tidies_up = step_names(entry) in ({"RevokeJoinToken"}, {"DeleteJoinCertificates"})
    return "MarkPods" in step_names(entry) or (
        entry.get("verdict") in _TROUBLE and not only_tidies_up
    )


def _is_about_something_else(entry: Entry, current: list[Entry], done: set[str]) -> bool:
    if _is_observation(entry):
        return True
    was_joining = current[-1].get("verdict") == "joining" and "OpenCase" not in done
    is_late = time_of(entry) - time_of(current[-1]) > _JOIN_IS_OVER_AFTER
    return was_joining and is_late and entry.get("verdict") != "joining"


def _closes(entry: Entry, done: set[str]) -> bool:
    """`done` has the steps of the whole incident, with those of this entry."""
    steps = step_names(entry)
    if _is_observation(entry) or "CloseCase" in steps:
        return True
    if "OpenCase" in done:
        return False
    if entry.get("verdict") == "joining":
        has_its_turn = any(step.get("begins_join") for step in entry.get("steps", ()))
        is_given_up = not done.isdisjoint({"AlertLaunchFailed", "RecordFailedLaunch"})
        return "CompleteHook" in steps and not has_its_turn and not is_given_up
    # Without a step, the pass was refused or has failed.
    return entry.get("verdict") in _AT_REST and bool(steps - {"MarkPods", "NoteKubeletReturn"})
