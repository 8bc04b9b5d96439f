"""`make test` tries a sample of the faults, `make test-all` every fault at every call."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

import pytest

SAMPLE = 3
"""The sample holds this many cases of each test function, spread evenly over all its cases."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    cases = defaultdict(list)
    for item in items:
        if Path(__file__).parent in item.path.parents and not item.get_closest_marker(
            "before_release"
        ):
            function, _, _ = item.nodeid.partition("[")
            cases[function].append(item)
    for found in cases.values():
        sample = {number * len(found) // SAMPLE for number in range(SAMPLE)}
        for place, item in enumerate(found):
            if len(found) > SAMPLE and place not in sample:
                item.add_marker(pytest.mark.before_release)
