"""Read times that Regrow did not write itself, such as those of Nodes, Leases and events."""

from __future__ import annotations

from datetime import datetime

# Sums and differences of times in these years cannot overflow.
_YEARS = range(2000, 3000)


def parse_timestamp(text: object) -> datetime | None:
    """Return the time in a text, None if it is invalid, too far away or without a time zone.

    Root on a machine can write any time on its Node, even the year 0. That must not break the
    reading of other Nodes.
    """
    try:
        time = datetime.fromisoformat(text) if isinstance(text, str) else None
    except ValueError:
        return None
    if time is None or not time.tzinfo:
        return None
    return time if time.year in _YEARS else None
