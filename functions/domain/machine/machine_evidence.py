"""What Regrow keeps of a failed machine, so that the operator can find the cause later."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.known_lines import CAUSES, likely_cause, without_secrets
from functions.domain.objects.notice import Cause
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import GroupInstance, Instance, InstanceId, Node, Pod

KEPT = timedelta(days=30)
MOST_CHARACTERS = {
    "state_reason": 500,
    "status_checks": 500,
    "conditions": 3000,
    "events": 5000,
    "pods": 7000,
    "console": 12_000,
}
"""The parts in their order, each with the length of the end that is kept."""
JOURNALS = "journals"
_LONGEST_LINE = 500
# A console has no dates, and its earlier lines are mostly those of the boot.
LINES_FOR_CAUSE = 80


class Occasion(Enum):
    REBOOT = "reboot"
    REPLACEMENT = "replacement"
    DEATH = "death"


@dataclass(frozen=True)
class MachineEvidence:
    """`parts` has lines, and `unread` has why a part or the journals are missing.

    `cause` is a key of CAUSES, and `cause_in` the part that shows it. `journals` is the S3 URI at
    which the machine was asked to store them.
    """

    at: datetime
    occasion: Occasion
    parts: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    unread: Mapping[str, str] = field(default_factory=dict)
    cause: str = ""
    cause_in: str = ""
    journals: str = ""

    def in_alert(self, machine: InstanceId) -> str:
        """An alert has no word of the machine's own text."""
        command = f"To see the evidence: regrow history {machine} --evidence"
        if self.cause not in CAUSES:
            return command
        words = CAUSES[self.cause].words
        return f"The likely cause is {words}, by a line in its {self.cause_in}.\n{command}"


Lines = Sequence[str] | Unknown


def known_parts(facts: Facts, occasion: Occasion) -> dict[str, Lines]:
    """Return what the pass has read anyway."""
    parts: dict[str, Lines] = {}
    if occasion is Occasion.DEATH:
        instance = facts.instance
        reason = instance.state_reason if isinstance(instance, Instance) else ""
        parts["state_reason"] = [reason] if reason else Unknown("EC2 gives no reason")
        parts["pods"] = facts.pods if isinstance(facts.pods, Unknown) else pod_names(facts.pods)
    elif isinstance(checks := facts.failed_status_checks, Unknown):
        parts["status_checks"] = checks
    else:
        parts["status_checks"] = [
            f"the {one.check} check fails{_since(one.since)}" for one in checks
        ] or ["no check fails"]
    if isinstance(facts.node, Node):
        parts["conditions"] = [
            f"{one.type}={one.status}{_since(one.since)}: {one.reason}: {one.message}"
            for one in facts.node.conditions
        ]
    return parts


def pod_names(pods: Iterable[Pod]) -> list[str]:
    return sorted(f"{pod.namespace}/{pod.name}" for pod in pods)


def is_interrupted(facts: Facts) -> bool:
    return facts.notice is not None and facts.notice.cause is Cause.SPOT


def has_failed(facts: Facts, member: GroupInstance | None) -> bool:
    """Return False for a launch that never joined, and for a planned end of a healthy machine."""
    node, drained_at = facts.node, facts.draining_since
    if not isinstance(node, Node):
        return facts.record is not None
    if drained_at is None or is_interrupted(facts) or (member and member.in_service):
        return True
    since = node.readiness.since if node.readiness else None
    return not node.ready and since is not None and since < drained_at


def may_answer(facts: Facts) -> bool:
    """A command to a dead host would only use up its time."""
    checks = facts.failed_status_checks
    is_impaired = not isinstance(checks, Unknown) and any(one.blames_machine for one in checks)
    return not is_impaired and not (isinstance(facts.node, Node) and facts.node.unreachable_since)


def evidence_from(
    read: Mapping[str, Lines], occasion: Occasion, at: datetime, journals: str = ""
) -> MachineEvidence:
    """The lines of JOURNALS are only the name of the cause that the machine has found in them."""
    parts = {
        name: _end_of(lines, most)
        for name, most in MOST_CHARACTERS.items()
        if not isinstance(lines := read.get(name, Unknown("")), Unknown)
    }
    unread = {
        name: "".join(_end_of([why.reason], _LONGEST_LINE))
        for name, why in read.items()
        if isinstance(why, Unknown)
    }
    cause, cause_in = _gravest_cause(parts, read.get(JOURNALS, ()))
    return MachineEvidence(at, occasion, parts, unread, cause, cause_in, journals)


def _gravest_cause(parts: Mapping[str, Sequence[str]], in_journals: Lines) -> tuple[str, str]:
    """Return a key of CAUSES and the part that shows it, or two empty texts."""
    part_of = {} if isinstance(in_journals, Unknown) else dict.fromkeys(in_journals, JOURNALS)
    for part in ("console", "events", "conditions"):
        if match := likely_cause(parts.get(part, ())[-LINES_FOR_CAUSE:]):
            part_of.setdefault(match[0], part)
    return next(((name, part_of[name]) for name in CAUSES if name in part_of), ("", ""))


def _end_of(lines: Sequence[str], most: int) -> tuple[str, ...]:
    """The first cut limits the time for the patterns. It is wider, so that it hides no secret."""
    roughly = _cut("\n".join(lines).splitlines(), 3 * _LONGEST_LINE, 3 * most)
    cleaned = map(printable, without_secrets("\n".join(roughly)).splitlines())
    plain = [line.encode("ascii", "backslashreplace").decode() for line in cleaned]
    return _cut(plain, _LONGEST_LINE, most)


def _cut(lines: Sequence[str], longest: int, most: int) -> tuple[str, ...]:
    """Return the beginnings of the last lines."""
    kept = []
    for line in reversed(lines):
        kept.append(line[: min(longest, most)])
        most -= len(kept[-1]) + 1
        if most <= 0:
            break
    return tuple(reversed(kept))


def _since(at: datetime | None) -> str:
    return f" since {at:%F %T} UTC" if at else ""
