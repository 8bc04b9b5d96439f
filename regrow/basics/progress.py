"""Progress goes to standard error, so that standard output has only the result."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

Say = Callable[[str], None]
"""Shows one line of progress to the user."""


def say_plainly(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Progress:
    """Prints progress, each line with the seconds since the start."""

    def __init__(self) -> None:
        self._start = time.monotonic()

    def say(self, text: str) -> None:
        """Print a line such as `[  12.3 s] creating stack …`."""
        say_plainly(f"[{self.elapsed_s():6.1f} s] {text}")

    def elapsed_s(self) -> float:
        return time.monotonic() - self._start
