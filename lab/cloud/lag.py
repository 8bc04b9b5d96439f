"""Reads that lag behind writes. `Delays` has the figures.

A drill needs the truth to judge Regrow, so its own requests have the header CURRENT_HEADER.
"""

from __future__ import annotations

import random
import time
from contextvars import ContextVar
from typing import Any

from lab.cloud.access import calls
from lab.cloud.access.gate import Application
from lab.cloud.delays import INSTANT, Delays
from lab.paths import CURRENT_HEADER

delays_of_request: ContextVar[Delays] = ContextVar("delays_of_request", default=INSTANT)
described_as_of_s: ContextVar[float | None] = ContextVar("described_as_of_s", default=None)
"""The monotonic time of the instances that this request sees, or None for the present."""
_CURRENT = f"HTTP_{CURRENT_HEADER.upper().replace('-', '_')}"


def with_lag(inner: Application, delays: Delays) -> Application:
    """Each request draws its own lag, so a later answer may be older than an earlier one."""

    def application(environ: dict[str, Any], start_response: Any) -> Any:
        own = INSTANT if _CURRENT in environ else delays
        delays_of_request.set(own)
        described_as_of_s.set(None)
        if own.describe_lag_s and _describes_instances(environ):
            described_as_of_s.set(time.monotonic() - up_to(own.describe_lag_s))
        return inner(environ, start_response)

    return application


def _describes_instances(environ: dict[str, Any]) -> bool:
    signed = calls.signature(environ)
    if signed is None or signed.service != "ec2":
        return False
    return calls.form(environ).get("Action") in ("DescribeInstances", "DescribeInstanceStatus")


def up_to(seconds: float) -> float:
    return random.uniform(0.0, seconds)  # noqa: S311


def happens(share: float) -> bool:
    return random.random() < share  # noqa: S311
