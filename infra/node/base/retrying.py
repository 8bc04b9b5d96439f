"""Repeats a step of a machine until it succeeds."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from .failures import NodeError
from .machine import log

SETTLED_WITHIN_S = 900.0
"""A load balancer needs minutes before it sends requests to its first target."""


def retry_until(step: Callable[[], Any], within_s: float = SETTLED_WITHIN_S) -> Any:
    """Repeat the step until it succeeds, or raise its error when the time is over.

    The API server may still be starting, and AWS refuses calls of a new role for a while. Nothing
    else would boot this machine again, and Regrow does not run yet.
    """
    deadline = time.monotonic() + within_s
    logged_reason = ""
    while True:
        try:
            return step()
        except NodeError as problem:
            if time.monotonic() >= deadline:
                raise
            reason = str(problem).splitlines()[-1]
        if reason != logged_reason:
            log(f"not yet: {reason}")
            logged_reason = reason
        time.sleep(0.5)
