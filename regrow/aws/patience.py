"""Repeats a call that AWS refuses only for a while."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from botocore.exceptions import ClientError

SETTLES_WITHIN_S = 600.0
Answer = TypeVar("Answer")


def patiently(
    ask: Callable[[], Answer],
    refused_as: str,
    *,
    within_s: float = SETTLES_WITHIN_S,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Answer:
    """Repeat `ask` while AWS refuses it with the error code `refused_as`, and return its answer.

    The pause doubles from 0.5 s up to 10 s. Raise any other error at once. Raise the refusal itself
    if it lasts longer than `within_s`.
    """
    deadline = clock() + within_s
    pause_s = 0.5
    while True:
        try:
            return ask()
        except ClientError as refusal:
            code = refusal.response["Error"]["Code"]
            if code != refused_as or clock() >= deadline:
                raise
        sleep(pause_s)
        pause_s = min(2 * pause_s, 10.0)
