"""A user's computer with its own copy of Regrow, its own home folder and its own cache.

As a program, this module runs the commands that it reads as lines of JSON. So the libraries are
imported only once. The deployed functions run in that process too.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from tests.released.terminal import running_functions

CHECKOUT = Path(__file__).parents[3]
_PRODUCT = ("app.py", "events", "functions", "infra", "regrow")


@dataclass(frozen=True)
class Result:
    exit_code: int
    stdout: str
    stderr: str


class Computer:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run_last(self, line: str) -> None:
        """Run a command that a signal may end, and wait until this process has exited."""
        self._process.communicate(json.dumps(shlex.split(line)))

    def send_to_all(self, number: int) -> None:
        """Send the signal to the command and its children, as a terminal does."""
        os.killpg(self._process.pid, number)

    def has_processes(self) -> bool:
        try:
            self.send_to_all(0)
        except ProcessLookupError:
            return False
        return True

    def run(self, line: str, exit_code: int | None = 0) -> Result:
        """Run `regrow LINE`, which must end with this exit code, unless it is None."""
        assert self._process.stdin
        assert self._process.stdout
        print(json.dumps(shlex.split(line)), file=self._process.stdin, flush=True)
        result = Result(*json.loads(self._process.stdout.readline()))
        # pytest shows this for a test that fails.
        print(f"$ regrow {line}\n{result.stderr}{result.stdout}")
        assert exit_code in (result.exit_code, None)
        return result

    def plan(self, line: str) -> dict[str, Any]:
        return dict(json.loads(self.run(f"{line} --dry-run -o json").stdout))


def copy_of_regrow(folder: Path, commit: str = "") -> Path:
    """Copy this version or a commit. The copy has no requirements, so that it is built quickly."""
    (folder / ".chalice").mkdir(parents=True)
    if commit:
        command = ["git", "archive", commit, ".chalice", *_PRODUCT]
        archive = subprocess.check_output(command, cwd=CHECKOUT)
        subprocess.run(["tar", "--extract"], cwd=folder, input=archive, check=True)
    else:
        for part in _PRODUCT:
            if (CHECKOUT / part).is_dir():
                shutil.copytree(CHECKOUT / part, folder / part)
            else:
                shutil.copy(CHECKOUT / part, folder / part)
    (folder / "requirements.txt").touch()
    return folder


@contextmanager
def computer(copy: Path, **of_functions: str) -> Iterator[Computer]:
    """`of_functions` replace variables of the deployed functions, such as the API's address."""
    variables = os.environ | {
        "PYTHONPATH": os.pathsep.join((str(copy), str(CHECKOUT))),
        "HOME": str(copy),
        "TMPDIR": str(copy),
        "REGROW_CACHE": str(copy / "cache"),
    }
    with subprocess.Popen(
        [sys.executable, "-m", __name__, json.dumps(of_functions)],
        cwd=copy,
        env=variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as process:
        yield Computer(process)


if __name__ == "__main__":
    from regrow.cli import main

    # A test run in the background would pass on that it ignores these.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    with running_functions(**json.loads(sys.argv[1])):
        for words in map(json.loads, sys.stdin):
            done = CliRunner().invoke(main, words, catch_exceptions=False)
            print(json.dumps([done.exit_code, done.stdout, done.stderr]), flush=True)
