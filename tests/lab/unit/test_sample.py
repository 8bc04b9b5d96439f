"""The quick tests try a sample of the injected faults, and `make check` finds a change's tests."""

import re
import subprocess
import sys

import pytest

from tests.check import tests_of as quick_tests_of
from tests.suites import CHECKOUT

FILE = "tests/faults/workers/test_dead_worker.py"
TEST = f"{FILE}::test_a_single_failed_call_does_not_change_the_outcome"


def collected(*options):
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", TEST, *options]
    output = subprocess.check_output(command, cwd=CHECKOUT, text=True)
    return set(re.findall(r"\[.*\]", output)), output


@pytest.mark.slow
def test_the_commit_chooses_three_cases_and_the_printed_seed_repeats_them():
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True).strip()
    every, _ = collected()
    sample, output = collected("--sample=")
    assert len(sample) == 3
    assert sample < every
    assert f"SAMPLE={commit} " in output
    assert collected(f"--sample={commit}")[0] == sample != collected("--sample=other")[0]


@pytest.mark.parametrize("path", ["functions/zones", "functions/zones/zone_pass.py"])
def test_a_feature_is_checked_by_its_faults_and_not_by_those_of_others(path):
    tests = quick_tests_of([path])
    assert "tests/faults/zones/test_zones.py" in tests
    assert not [name for name in tests if name.startswith("tests/faults/joins/")]


def test_a_module_is_checked_by_the_tests_that_import_it_and_a_test_by_itself():
    assert "tests/lab/unit/test_host.py" in quick_tests_of(["lab/host/choice.py"])
    assert quick_tests_of(["tests/lab/unit/test_host.py"]) == ["tests/lab/unit/test_host.py"]
    assert quick_tests_of([]) == []
