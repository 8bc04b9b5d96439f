"""Long work shows its progress: as lines in a log, or as one updated line on a terminal."""

import io
import itertools
import re
import threading

from lab.progress import Progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_log_gets_the_current_progress_from_time_to_time() -> None:
    log, count, is_third = io.StringIO(), itertools.count(), threading.Event()

    def describe() -> str:
        number = next(count)
        if number == 2:
            is_third.set()
        return f"{number} done"

    with Progress(log, log_every_s=0.01).watching(describe):
        assert is_third.wait(60)
    first, second, *_ = log.getvalue().splitlines()
    assert re.fullmatch(r"0 done \(\d+ s\)", first)
    assert re.fullmatch(r"1 done \(\d+ s\)", second)


def test_short_work_writes_nothing_to_a_log() -> None:
    log = io.StringIO()
    with Progress(log).watching(lambda: "at work"):
        pass
    assert log.getvalue() == ""


def test_the_progress_line_disappears_from_a_terminal_at_the_end() -> None:
    terminal = Terminal()
    progress = Progress(terminal)
    with progress.watching(lambda: "at work"):
        pass
    progress.say("done")
    assert terminal.getvalue().endswith("\r\x1b[Kdone\n")
