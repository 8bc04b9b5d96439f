"""A plugin that lets `make test-all` skip each test that has passed with the same code."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Generator
from hashlib import sha256
from pathlib import Path

import pytest

PHASES = ("setup", "call", "teardown")


def pytest_configure(config: pytest.Config) -> None:
    if folder := os.environ.get("REGROW_E2E_PASSED"):
        config.pluginmanager.register(Passes(Path(folder)))


class Passes:
    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder
        self._passed_phases: Counter[str] = Counter()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if self._file(item).exists():
            pytest.skip("it has passed with this code")

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._passed_phases[item.nodeid] += report.passed
        if self._passed_phases[item.nodeid] == len(PHASES):
            self._file(item).write_text(f"{item.nodeid}\n")
        elif report.failed and report.when == "teardown":
            # A shared fixture may have found the damage of an earlier test.
            for other in item.session.items:
                self._file(other).unlink(missing_ok=True)
        return report

    def _file(self, item: pytest.Item) -> Path:
        return self._folder / sha256(item.nodeid.encode()).hexdigest()[:16]
