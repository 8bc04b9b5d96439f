"""Let a command clean up after SIGTERM and SIGHUP, as it does after Ctrl-C."""

import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager


@contextmanager
def ending_like_ctrl_c() -> Iterator[None]:
    """Both signals raise KeyboardInterrupt. Python delivers signals only to the main thread."""
    with ExitStack() as restoring:
        if threading.current_thread() is threading.main_thread():
            for ending in (signal.SIGTERM, signal.SIGHUP):
                # `nohup` ignores SIGHUP, so that the command outlasts its terminal.
                if signal.getsignal(ending) is not signal.SIG_IGN:
                    before = signal.signal(ending, signal.default_int_handler)
                    restoring.callback(signal.signal, ending, before)
        yield
