"""The evidence of a failed machine, for `regrow history --evidence` and for the incident's page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from textwrap import indent

from functions.admin.answers.history import SavedEvidence
from functions.domain.machine.known_lines import CAUSES, likely_cause
from functions.domain.machine.machine_evidence import LINES_FOR_CAUSE
from infra.node.journals import MATCHES
from regrow.texts.words import time_text

_OCCASIONS = {
    "reboot": "Before its reboot",
    "replacement": "Before its replacement",
    "death": "After its death",
}
_TITLES = {
    "state_reason": "EC2's reason for its end",
    "status_checks": "EC2's status checks",
    "conditions": "The Node's conditions",
    "events": "The Node's last events",
    "pods": "Its pods",
    "console": "The end of its console",
    "kernel": "The kernel's journal",
    "kubelet": "The kubelet's journal",
    "containerd": "containerd's journal",
    "journals": "Its journals",
}


def evidence_text(machine: str, saved: Sequence[SavedEvidence]) -> str:
    if not saved:
        return (
            f"Regrow has no evidence of {machine}. It saves some before it reboots or replaces an "
            "unhealthy machine and after a death, and keeps it for 30 days."
        )
    blocks = [block for one in saved for block in (summary(one), *sections(one))]
    return "\n\n".join(f"{title}\n{indent(text, '    ')}" for title, text in blocks)


def summary(evidence: SavedEvidence) -> tuple[str, str]:
    """Return a heading, and the likely cause with its line."""
    title = f"{_OCCASIONS.get(evidence['occasion'], 'Saved')}, at {time_text(evidence['at'])}"
    lines = _cause(evidence)
    if unread := evidence["unread"]:
        lines += ["Not read:", *(f"{_TITLES.get(one, one)}: {why}" for one, why in unread.items())]
    return title, "\n".join(lines)


def _cause(evidence: SavedEvidence) -> list[str]:
    """Search the journals here, because the machine's answer may have come too late."""
    parts = evidence["parts"]
    lines = [line for name in MATCHES for line in parts.get(name, ())]
    lines += parts.get(evidence["cause_in"], [])[-LINES_FOR_CAUSE:]
    name, *its_line = likely_cause(lines) or (evidence["cause"],)
    if name not in CAUSES:
        return ["No line shows a known cause."]
    return [f"The likely cause is {CAUSES[name].words}.", *its_line]


def sections(evidence: SavedEvidence) -> Iterator[tuple[str, str]]:
    for name, title in _TITLES.items():
        if name in evidence["parts"]:
            yield title, "\n".join(evidence["parts"][name]) or "(nothing)"
