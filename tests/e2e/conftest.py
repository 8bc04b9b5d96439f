"""Give each test process one local cluster with Regrow deployed, healthy before every test.

The process enters the network of the world and cannot leave it, so these tests run separately.
`make e2e` distributes them over two such processes.

To work on one test without waiting for a new cluster each time, set `REGROW_E2E_WORLD=NAME`. The
tests then use a world that is already up, and leave it running.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.paths import WorldError
from tests.e2e.passes import pytest_configure  # noqa: F401 - a hook
from tests.e2e.scene import Scene, scene_of
from tests.e2e.worlds import alone, own_cluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    alone(items, Path(__file__).parent)


@pytest.fixture(scope="session")
def scene(request: pytest.FixtureRequest) -> Iterator[Scene]:
    with own_cluster(request, workers=2, control_planes=1) as cluster:
        yield scene_of(cluster)


@pytest.fixture(autouse=True)
def _whole(request: pytest.FixtureRequest) -> None:
    """Wait until the cluster has recovered, so that damage from one test cannot fail the next.

    End the run if the cluster does not recover.
    """
    if "scene" in request.fixturenames:
        scene: Scene = request.getfixturevalue("scene")
        try:
            scene.await_whole()
            # Discard the dead letters, because a pass may have failed too often on a busy host.
            scene.dead_letters()
        except WorldError as error:
            request.session.shouldfail = f"the cluster is not complete before {request.node.name}"
            pytest.fail(str(error), pytrace=False)
