"""Provide one local cluster with three control planes for the whole run.

See tests/e2e for how to run these tests.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.cluster import Cluster
from tests.e2e.passes import pytest_configure  # noqa: F401 - a hook
from tests.e2e.worlds import alone, own_cluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    alone(items, Path(__file__).parent)


@pytest.fixture(scope="session")
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with own_cluster(request, workers=2, control_planes=3) as cluster:
        yield cluster
