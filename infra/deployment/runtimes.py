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
    """Return what to use instead of an ended Python version, or None."""
    living = [known for known, ends in ENDS.items() if today < ends]
    if version in living or version > max(ENDS):
        return None
    python = ".".join(map(str, version))
    if not living:
        return f"Lambda no longer creates functions with python{python}: use a newer Python"
    oldest = ".".join(map(str, min(living)))
    return (
        f"Lambda no longer creates functions with python{python}: run this with Python {oldest} or "
        "newer"
    )
