"""Record the names of the settings, the values that they accept, and their defaults."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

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


def settings() -> Json:
    """Return the documented settings, each with its default and the values that it accepts."""
    rows = list(documented())
    quoted = {word for _, _, text in rows for word in re.findall("`([^`]+)`", text)}
    values = sorted({*map(str, NUMBERS), *LISTS, *quoted, *(default for _, default, _ in rows)})
    return {name: setting(name, default, values) for name, default, _ in rows}


def setting(name: str, default: str, values: Iterable[str], expected: Any = None) -> Json:
    """Return which of these values a setting accepts, and whether its default is in effect.

    `expected` has the settings with that default written out, if they differ from those without.
    """
    expected = expected or read({})
    return {
        "default": default,
        "default is in effect": takes(name, default) and read({name: default}) == expected,
        "takes": [value for value in values if takes(name, value)],
    }


def documented() -> Iterator[tuple[str, str, str]]:
    """Yield name, default and description of each setting in docs/settings.md."""
    for names, defaults, text in ROW.findall(Path("docs", "settings.md").read_text()):
        every = NAME.findall(names)
        values = defaults.split(", ") if len(every) > 1 else [defaults]
        for name, default in zip(every, values, strict=True):
            yield name, default, text


def read(chosen: dict[str, str]) -> Any:
    """Return the settings of a deployment that has set these variables."""
    from functions.settings import Settings

    return Settings.from_env(REQUIRED | chosen)


def takes(name: str, value: str) -> bool:
    try:
        read({name: value})
    except Exception:
        return False
    return True
