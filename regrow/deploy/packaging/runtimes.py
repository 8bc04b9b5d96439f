"""When Lambda ends each Python runtime. chalice deploys for the Python version that runs it."""

from __future__ import annotations

from datetime import date

ENDS = {
    (3, 11): date(2027, 7, 31),
    (3, 12): date(2028, 11, 30),
    (3, 13): date(2029, 7, 31),
    (3, 14): date(2029, 7, 31),
}
"""From this day, no function can be created (Lambda developer guide, "Lambda runtimes")."""


def ended_runtime(version: tuple[int, ...], today: date) -> str | None:
    """Return a message that says what to use instead of an ended Python version, or None.

    `version` is a pair such as (3, 12). A version that is newer than all in ENDS counts as
    supported. An older version that ENDS does not list counts as ended.

    `reject_ended_runtime` in regrow/deploy/deploying.py raises this message as a DeploymentError.
    """
    supported = []
    for known, ends in ENDS.items():
        if today < ends:
            supported.append(known)
    if version in supported or version > max(ENDS):
        return None
    python = ".".join(map(str, version))
    problem = f"Lambda no longer creates functions with python{python}"
    if not supported:
        return f"{problem}: use a newer Python"
    oldest_version = min(supported)
    oldest = ".".join(map(str, oldest_version))
    return f"{problem}: run this with Python {oldest} or newer"
