"""The size up to which `python -m bench --scale` shows that each function has time to spare."""

from __future__ import annotations

MOST_MACHINES = 5000


def size_warnings(machines: int) -> list[str]:
    if machines <= MOST_MACHINES:
        return []
    return [
        f"Regrow is made for clusters of up to {MOST_MACHINES:,} machines, not for {machines:,}. "
        "Its functions may run out of time, above all when a zone fails."
    ]
