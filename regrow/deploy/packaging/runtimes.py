"""The Python runtimes that Lambda supports. chalice deploys for the Python version that runs it."""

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
    """Return a message that says what to use instead of an unsupported Python version, or None.

    `version` is a pair such as (3, 12). Only those in ENDS count as supported.
    """
    supported = []
    for known, ends in ENDS.items():
        if today < ends:
            supported.append(known)
    if version in supported:
        return None
    python = ".".join(map(str, version))
    if too_new := too_new_runtime(version):
        return too_new
    problem = f"Lambda no longer creates functions with python{python}"
    if not supported:
        return f"{problem}: use a newer Regrow and a newer Python"
    oldest_version = min(supported)
    oldest = ".".join(map(str, oldest_version))
    return f"{problem}: run this with Python {oldest} or newer"


def too_new_runtime(version: tuple[int, ...]) -> str | None:
    """Return a message that says what to use instead of a Python that ENDS lacks yet, or None.

    Lambda's API also accepts preview runtimes, which AWS may change or withdraw without notice.
    """
    if version <= max(ENDS):
        return None
    python, newest = (".".join(map(str, one)) for one in (version, max(ENDS)))
    return (
        "Regrow's functions get the Python that runs this command, and Regrow knows no Lambda "
        f"runtime python{python} that AWS supports in production. Install Python {newest} and "
        f"use that, for example with: pipx reinstall regrow --python python{newest}"
    )
