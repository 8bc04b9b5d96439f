"""Write a duration for people. Python's own form, such as 0:08:10, looks like a time of day."""

from __future__ import annotations

from datetime import timedelta


def duration_text(duration: timedelta) -> str:
    """Return the duration in its two largest units, such as "8 min 10 s" or "26 h".

    A negative duration counts as zero. It can occur if two clocks differ.
    """
    total_seconds = max(0, int(duration.total_seconds()))
    total_minutes, seconds = divmod(total_seconds, 60)
    hours, minutes = divmod(total_minutes, 60)
    if hours:
        return f"{hours} h {minutes} min" if minutes else f"{hours} h"
    if minutes:
        return f"{minutes} min {seconds} s" if seconds else f"{minutes} min"
    return f"{seconds} s"
