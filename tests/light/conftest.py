"""Tests in the light world. They need no root, and each has a world of its own."""

import pytest

from lab.light.cluster import fetch_programs, light_cluster
from lab.paths import WorldPaths
from lab.progress import Progress


@pytest.fixture(scope="session")
def programs():
    return fetch_programs(Progress())


@pytest.fixture
def place(tmp_path):
    return WorldPaths.of("light", tmp_path)


@pytest.fixture
def cluster(place, programs):
    """Yield a cluster without workers and without Regrow."""
    with light_cluster(place, programs) as running:
        yield running
