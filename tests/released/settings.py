"""Record the names of the settings, the values that they accept, and their defaults."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from functions.settings import Settings
from tests.released.kubernetes_api import Json

ROW = re.compile(r"^\| (`REGROW_[^|]*) \| ([^|]*) \| (.*) \|$", re.MULTILINE)
NAME = re.compile(r"REGROW_[A-Z_]+")
REQUIRED = {
    "REGROW_CLUSTER": "drill",
    "REGROW_PASS_QUEUE_URL": "https://queues.test/pass",
    "REGROW_INBOX_QUEUE_URL": "https://queues.test/inbox",
    "REGROW_TABLE": "regrow-drill",
    "REGROW_TOPIC_ARN": "arn:aws:sns:us-east-1:123456789012:regrow-drill",
    "REGROW_KUBECONFIG_PATH": "/regrow/drill/kubeconfig",
    "REGROW_SNAPSHOT_BUCKET": "regrow-drill-snapshots",
}
"""The variables that `deploy` sets.

A later version must not require others, because old deployments lack them.
"""
NUMBERS = (0, 1, 2, 5, 10, 30, 60, 100, 600, 1800, 3600, 7200, 86_400, 172_800, 604_800)
LISTS = ("none", "replace", "restart=90 reboot=180 replace", "app=web,example.com/tier=front")


def defaults() -> Json:
    """Return the documented defaults. test_catalogue.py compares them with the code."""
    return {name: {"default": default} for name, default, _ in documented()}


def accepted() -> Json:
    """Return values that each documented setting accepts, which users may have stored."""
    rows = list(documented())
    quoted = {word for _, _, text in rows for word in re.findall("`([^`]+)`", text)}
    values = sorted({*map(str, NUMBERS), *LISTS, *quoted, *(default for _, default, _ in rows)})
    return {name: {"takes": [one for one in values if takes(name, one)]} for name, _, _ in rows}


def documented() -> Iterator[tuple[str, str, str]]:
    """Yield name, default and description of each setting in docs/reference/settings.md."""
    for names, defaults, text in ROW.findall(Path("docs/reference/settings.md").read_text()):
        every = NAME.findall(names)
        values = defaults.split(", ") if len(every) > 1 else [defaults]
        for name, default in zip(every, values, strict=True):
            yield name, default, text


def takes(name: str, value: str) -> bool:
    try:
        Settings.from_env(REQUIRED | {name: value})
    except Exception:
        return False
    return True


def is_known(name: str) -> bool:
    """Return whether the functions read this variable, which shows when they refuse nonsense."""
    return not takes(name, "\0 = ? ,")
