"""The evidence of a failed machine, for `regrow history --evidence` and for the incident's page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from textwrap import indent

from functions.domain.known_lines import CAUSES, likely_cause
from functions.domain.machine_evidence import LINES_FOR_CAUSE
from regrow.texts.words import Answer

_OCCASIONS = {
    "reboot": "Before its reboot",
    "replacement": "Before its replacement",
    "death": "After its death",
}
_JOURNALS = ("kernel", "kubelet", "containerd")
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


def evidence_text(machine: str, saved: Sequence[Answer]) -> str:
    if not saved:
        return (
            f"Regrow has no evidence of {machine}. It saves some before it reboots or replaces an "
            "unhealthy machine and after a death, and keeps it for 30 days."
        )
    blocks = [block for one in saved for block in (summary(one), *sections(one))]
    return "\n\n".join(f"{title}\n{indent(text, '    ')}" for title, text in blocks)


def summary(evidence: Answer) -> tuple[str, str]:
    """Return a heading, and the likely cause with its line."""
    at = datetime.fromisoformat(evidence["at"])
    title = f"{_OCCASIONS.get(evidence['occasion'], 'Saved')}, at {at:%Y-%m-%d %H:%M:%S} UTC"
    parts = evidence["parts"]
    # The function has not seen the journals, and the machine's answer may have come too late.
    lines = [line for name in _JOURNALS for line in parts.get(name, ())]
    lines += parts.get(evidence["cause_in"], [])[-LINES_FOR_CAUSE:]
    name, line = likely_cause(lines) or (evidence["cause"], "")
    lines_of_cause = [f"The likely cause is {CAUSES[name].words}.", line] if name in CAUSES else []
    unread = [f"{_TITLES.get(part, part)}: {why}" for part, why in evidence["unread"].items()]
    said = lines_of_cause or ["No line shows a known cause."]
    return title, "\n".join(filter(None, [*said, *["Not read:"] * bool(unread), *unread]))


def sections(evidence: Answer) -> Iterator[tuple[str, str]]:
    for name, title in _TITLES.items():
        if name in evidence["parts"]:
            yield title, "\n".join(evidence["parts"][name]) or "(nothing)"
