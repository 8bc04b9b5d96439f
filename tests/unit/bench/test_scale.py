"""The benchmark for large clusters counts waits truthfully, and fails if a row misses its limit."""

import subprocess
import sys

import pytest

from regrow import PROJECT
from tools.bench.scale.measure import misses
from tools.bench.scale.scenes import SCENES, SIZES

# `install` changes the standard library, so this needs a process of its own.
WAITS = """
from concurrent.futures import ThreadPoolExecutor
from tools.bench.scale.waiting import Lock, install, sleep, waited_s

install([])
lock = Lock()

def in_turn():
    with lock:
        sleep(1)

def took(workers, task):
    began_s = waited_s()
    with ThreadPoolExecutor(workers) as pool:
        for _ in range(10):
            pool.submit(task)
    return waited_s() - began_s

print(took(1, lambda: sleep(1)), took(10, lambda: sleep(1)), took(10, in_turn))
"""


def test_waits_add_up_in_one_thread_and_behind_a_lock_but_not_in_parallel():
    printed = subprocess.check_output([sys.executable, "-c", WAITS], cwd=PROJECT, text=True)
    assert printed.split() == ["10.0", "1.0", "10.0"]


@pytest.mark.parametrize(("name", "limit"), [("control-planes", 0.15), ("reboots", 0.5)])
@pytest.mark.parametrize("above", [0, 0.01])
def test_a_row_above_its_limit_is_a_miss(name, limit, above):
    row = {"cpu_s": 1, "seconds": 1, "of_timeout": 0.1}
    scenes = {one: {str(size): dict(row) for size in SIZES} for one in SCENES}
    scenes[name][str(SIZES[-1])]["of_timeout"] = limit + above
    assert [miss.split()[0] for miss in misses({"scenes": scenes})] == [name] * bool(above)
