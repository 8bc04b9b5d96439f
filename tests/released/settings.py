"""Record the names of the settings, the values that they accept, and their defaults."""

from __future__ import annotations

from functions.setting_defaults import ALL
from functions.settings import Settings
from functions.stored_names import names_of
from tests.released.kubernetes_api import Json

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
    """Return the defaults as the reference shows them."""
    return {name: {"default": row.shown_default} for row in ALL for name in names_of(row.name)}


def accepted() -> Json:
    """Return values that each setting accepts, which users may have stored."""
    of_rows = {value for row in ALL for value in (*row.kind.samples, row.default_text) if value}
    values = sorted({*map(str, NUMBERS), *LISTS, *of_rows})
    return {name: {"takes": [one for one in values if takes(name, one)]} for name in defaults()}


def takes(name: str, value: str) -> bool:
    try:
        Settings.from_env(REQUIRED | {name: value})
    except Exception:
        return False
    return True


def is_known(name: str) -> bool:
    """Return whether the functions read this variable, which shows when they refuse nonsense."""
    return not takes(name, "\0 = ? ,")
