"""Show the progress of a long job.

On a terminal, one line changes all the time. Elsewhere, a new line appears from time to time.
"""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

TERMINAL_EVERY_S = 1.0
LOG_EVERY_S = 15.0
CLEAR_LINE = "\r\x1b[K"


class Progress:
    """Writes progress to a stream.

    The default is standard error, so that standard output has only the results.
    """

    def __init__(self, stream: TextIO | None = None, *, log_every_s: float = LOG_EVERY_S) -> None:
        self._stream = sys.stderr if stream is None else stream
        self._terminal = self._stream.isatty()
        self._every_s = TERMINAL_EVERY_S if self._terminal else log_every_s
        self._clear_line = CLEAR_LINE if self._terminal else ""

    def say(self, text: str) -> None:
        """Write a permanent line."""
        self._write(f"{text}\n")

    @contextmanager
    def watching(self, describe: Callable[[], str]) -> Iterator[None]:
        """While the block runs, show the text of `describe` and the seconds since the start.

        `describe` is called from another thread.
        """
        done = threading.Event()
        started = time.monotonic()

        def show() -> None:
            while not done.wait(self._every_s):
                task = describe()
                elapsed_s = time.monotonic() - started
                text = f"{task} ({elapsed_s:.0f} s)"
                self._write(text if self._terminal else f"{text}\n")

        thread = threading.Thread(target=show, daemon=True)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
            if self._terminal:
                self._write("")

    def _write(self, text: str) -> None:
        """Write the text at once. On a terminal, it replaces the line that shows the progress."""
        self._stream.write(f"{self._clear_line}{text}")
        self._stream.flush()
