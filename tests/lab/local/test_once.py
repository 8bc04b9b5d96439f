"""A cache entry is always complete, even if builds are killed or run at the same time.

The tests use real processes, a real Go compiler, and the kernel's locks and signals.
"""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.building.cache import make_once
from lab.progress import Progress

# This program compiles `pause` into the directory argv[1], and records that in the file argv[2].
MAKER = """
import sys
from pathlib import Path
from lab.building import toolchain
from lab.building.cache import make_once
from lab.building.compiling import Target, compile_target
from lab.building.modules import SOURCES
from lab.progress import Progress

def make(partial):
    with open(sys.argv[2], "a") as made:
        made.write(partial.name + "\\n")
    (partial / "tmp").mkdir()
    progress = Progress()
    environment = toolchain.go_environment(toolchain.find_go(progress), partial / "tmp")
    compile_target(Target("machine", ("./pause",)), SOURCES, partial, environment, progress)

print(make_once(Path(sys.argv[1]), make, Progress()))
"""

# This program reports that its build has begun, and never finishes it.
DAWDLER = """
import sys, time
from pathlib import Path
from lab.building.cache import make_once
from lab.progress import Progress

def make(partial):
    (partial / "half").write_text("half")
    print("begun", flush=True)
    time.sleep(600)

make_once(Path(sys.argv[1]), make, Progress())
"""


@pytest.fixture
def place(tmp_path: Path) -> Path:
    return tmp_path / "programs" / "key"


def started(script: str, *arguments: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", script, *arguments],
        env=os.environ | {"PYTHONPATH": str(Path.cwd())},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def begun(script: str, place: Path) -> subprocess.Popen[str]:
    process = started(script, place)
    assert process.stdout is not None
    assert process.stdout.readline() == "begun\n"
    return process


def test_two_simultaneous_builds_build_once_and_share_the_result(
    place: Path, tmp_path: Path
) -> None:
    made = tmp_path / "made"
    both = [started(MAKER, place, made) for _ in range(2)]
    answers = [process.communicate(timeout=900) for process in both]
    assert [output for output, _ in answers] == [f"{place}\n"] * 2
    assert len(made.read_text().splitlines()) == 1
    assert sum("Another process is making key; waiting" in said for _, said in answers) == 1
    assert os.access(place / "pause", os.X_OK)


def test_a_killed_build_leaves_no_result_behind(place: Path, tmp_path: Path) -> None:
    killed = begun(DAWDLER, place)
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    assert not place.exists()
    output, _ = started(MAKER, place, tmp_path / "made").communicate(timeout=900)
    assert output == f"{place}\n"
    assert {path.name for path in place.parent.iterdir()} == {"key", ".key.lock"}
    assert not (place / "half").exists()


def test_a_waiting_build_continues_if_the_other_is_killed(place: Path, tmp_path: Path) -> None:
    killed = begun(DAWDLER, place)
    waiting = started(MAKER, place, tmp_path / "made")
    assert waiting.stderr is not None
    assert "waiting for it" in waiting.stderr.readline()
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    output, _ = waiting.communicate(timeout=900)
    assert output == f"{place}\n"


def test_a_failed_build_leaves_nothing_and_the_next_one_succeeds(place: Path) -> None:
    def fail(partial: Path) -> None:
        (partial / "half").write_text("half")
        raise RuntimeError("no room")

    with pytest.raises(RuntimeError, match="no room"):
        make_once(place, fail, Progress())
    assert [path.name for path in place.parent.iterdir()] == [".key.lock"]
    make_once(place, lambda _partial: None, Progress())
    assert place.is_dir()


def test_an_existing_result_is_returned_without_a_build_or_a_wait(place: Path) -> None:
    def must_not_run(partial: Path) -> None:
        raise AssertionError(partial)

    dawdles = begun(DAWDLER, place)
    place.mkdir()
    assert make_once(place, must_not_run, Progress()) == place
    assert dawdles.poll() is None
    dawdles.kill()
    dawdles.wait()


def test_a_command_ends_with_the_build_that_was_killed(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    script = (
        "import sys; from lab.building.tools import run; run(['sh', '-c', 'echo $$ > \"$0\"; echo "
        "begun >&2; exec sleep 600', sys.argv[1]], otherwise='', is_progress=lambda line: "
        "print(line, flush=True) is None)"
    )
    killed = begun(script, pid_file)
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    deadline = time.monotonic() + 60
    while Path(f"/proc/{pid_file.read_text().strip()}").exists():
        assert time.monotonic() < deadline
        time.sleep(0.01)
