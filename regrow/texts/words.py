"""The words in which the command shows Regrow's answers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from functions.admin.answers.machine import ExplainedMachine
from functions.admin.cluster_health import FINE
from functions.reconcile.plan import STEP_WORDS as STEP_WORDS

ONLY_REBALANCING = ["AZRebalance"]
"""Regrow always suspends this process for control planes, so `status` does not show it."""
_JOINING = frozenset({"IssueJoinToken", "RevokeJoinToken", "ApproveCertificates"})
"""Steps for machines that join with a token of Regrow."""
_CAUSES = {
    "drill": "regrow drill",
    "replace-command": "regrow replace",
    "spot-interruption": "Spot interruption",
    "node-condition": "Node condition",
    "scale-in": "scale-in",
    "terminated": "terminated without a notice",
    "stopped": "stopped without a notice",
    "unknown": "not recorded",
}
REPORTS: Mapping[str, str] = {
    "AlertUnrepairable": "Regrow does not repair it",
    "AlertLaunchFailed": "Its launch has failed",
    "AlertDrainTimedOut": "The time for its drain is over",
    "AlertNoPlace": "Pods stay on it",
    "AlertNoSuccessor": "No successor has taken its pods",
    "AlertNotReplaced": "Nothing replaces it",
}
"""What has happened, for each step that only sends an alert.

Such a step stays in the plan after its alert. So `status` and `explain` must not promise it.
"""


def report_text(step: str, step_reason: str | None, known_reason: str) -> str:
    """Return what one of the REPORTS is about, without repeating `known_reason`."""
    news = (step_reason or "").removeprefix(known_reason).lstrip(". ")
    if not news:
        return f"{REPORTS[step]}."
    separator = ". " if news[0].isupper() else ": "
    return f"{REPORTS[step]}{separator}{news}"


def is_over(explained: ExplainedMachine) -> bool:
    """Return whether the machine needs no action, or has ended.

    With any other verdict, an empty plan may only mean that the next step is not due yet.
    """
    return explained["verdict"] in FINE | {"dead"}


def plan_text(steps: Iterable[str], *, installed: bool = True) -> str:
    """Return the steps as one sentence without a subject, or nothing.

    For example, Cordon and Evict become "cordon the Node and evict its pods". Steps that only
    change Regrow's own records are left out. Without an installation, the steps of a join are left
    out too, because machines join by themselves.
    """
    shown = STEP_WORDS.keys() if installed else STEP_WORDS.keys() - _JOINING
    texts = [STEP_WORDS[step] for step in steps if step in shown]
    if len(texts) < 2:
        return "".join(texts)
    *first_texts, last_text = texts
    return f"{', '.join(first_texts)} and {last_text}"


def time_text(iso: str) -> str:
    return f"{datetime.fromisoformat(iso).astimezone(UTC):%F %T} UTC"


def minute_text(iso: str) -> str:
    return f"{datetime.fromisoformat(iso).astimezone(UTC):%F %H:%M}"


def cause_text(code: str) -> str:
    return _CAUSES.get(code, code.replace("-", " "))


def counted(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"
