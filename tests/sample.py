"""A plugin that lets pytest try only a sample of the injected faults: `--sample SEED`.

A test in tests/faults can have thousands of cases, one for each fault at each call. The sample is
drawn before pytest builds them, because building them all takes longer than running the sample.
"""

from __future__ import annotations

import subprocess
from collections.abc import Generator
from pathlib import Path
from random import Random
from typing import Any

import pytest

FAULTS = Path(__file__).with_name("faults")
CASES_OF_EACH_TEST = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--sample",
        metavar="SEED",
        help=f"try {CASES_OF_EACH_TEST} cases of each test in tests/faults; '' is the commit",
    )


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.option.sample = config.workerinput["sample"]
    elif config.option.sample == "":
        commit = ["git", "rev-parse", "--short=8", "HEAD"]
        found = subprocess.run(commit, cwd=FAULTS, capture_output=True, text=True, check=False)
        config.option.sample = found.stdout.strip() or "no-commit"


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Hand the seed to a worker of xdist, so that a commit in between cannot split the run."""
    node.workerinput["sample"] = node.config.option.sample


@pytest.hookimpl(wrapper=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> Generator[None]:
    yield
    seed, test = metafunc.config.option.sample, metafunc.definition
    if seed is not None and test.path.is_relative_to(FAULTS):
        # pytest has no public way to drop cases before it builds them.
        cases = [case for case in metafunc._calls if not _is_before_release(case)]
        if len(cases) > CASES_OF_EACH_TEST:
            chance = Random(f"{seed} {test.nodeid}")  # noqa: S311
            metafunc._calls = chance.sample(cases, CASES_OF_EACH_TEST)


def _is_before_release(case: Any) -> bool:
    return any(mark.name == "before_release" for mark in case.marks)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if seed := terminalreporter.config.option.sample:
        terminalreporter.line(
            f"To repeat this sample, add SAMPLE={seed} to make, or --sample={seed} to pytest."
        )
