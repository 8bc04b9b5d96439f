"""Run other programs, such as pip and go. Report a failure in one sentence with its fix."""

import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

LAST_LINES = 15
# The kernel kills the program if this process dies. Otherwise the program would keep writing to
# directories that the next run uses.
DIE_WITH_US = ("setpriv", "--pdeathsig", "KILL")


class SetupError(Exception):
    """A program or file that the world needs could not be made.

    The text says what failed and how to fix it. It ends with the last lines of the output.
    """


def run(
    command: Sequence[str | Path],
    *,
    otherwise: str,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    is_progress: Callable[[str], bool] = lambda _line: False,
    attempts: int = 1,
    pause_s: float = 2.0,
) -> str:
    """Run the command, and return its standard output.

    `is_progress` receives each line of standard error at once. If it returns True, an error message
    does not repeat the line. A command that needs the network can have several `attempts`. The
    pause between them doubles each time. If the last attempt fails, raise SetupError with the text
    `otherwise`.
    """
    for attempt in range(attempts):
        if attempt:
            time.sleep(pause_s * 2 ** (attempt - 1))
        code, output, last_lines = _run(command, env, cwd, is_progress)
        if code == 0:
            return output
    tail = "\n  ".join(last_lines) or f"(exit code {code}, no output)"
    raise SetupError(f"{otherwise}\n  {tail}")


def _run(
    command: Sequence[str | Path],
    env: Mapping[str, str] | None,
    cwd: Path | None,
    is_progress: Callable[[str], bool],
) -> tuple[int, str, list[str]]:
    """Run the command once. Return its exit code, its standard output and its last lines.

    The last lines are those of standard error, without progress. If there are none, they are those
    of standard output.
    """
    last_lines: deque[str] = deque(maxlen=LAST_LINES)
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        try:
            process = subprocess.Popen(
                [*DIE_WITH_US, *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.PIPE,
                text=True,
                errors="replace",
                env=env,
                cwd=cwd,
            )
        except FileNotFoundError as error:
            raise SetupError(f"{error.filename} was not found: install util-linux.") from error
        try:
            for line in process.stderr or ():
                if not is_progress(line.rstrip()):
                    last_lines.append(line.rstrip())
            code = process.wait()
        except BaseException:
            process.kill()
            process.wait()
            raise
        output.seek(0)
        text = output.read()
    tail = list(last_lines) or text.splitlines()[-LAST_LINES:]
    return code, text, tail
