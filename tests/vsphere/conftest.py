"""The scenes of `make drill DRILL=vsphere`. They need no root."""

import logging
from contextlib import contextmanager

import pytest

from lab.light.vsphere import Simulator, api_server
from lab.progress import Progress
from tests.vsphere.scenes import LEASES, Cluster, Rounds


@contextmanager
def _cluster(servers, folder, vms):
    simulator = Simulator(servers.kubeconfig.parent, Progress(), vms=vms, hosts=5)
    try:
        yield Cluster(servers, simulator, folder)
    finally:
        simulator.stop()


@pytest.fixture
def living(tmp_path):
    """Yield a cluster of 21 VMs with all its controllers and kubelets, in real time."""
    with (
        api_server(tmp_path, Progress()) as servers,
        _cluster(servers, tmp_path, 21) as cluster,
        cluster.alive(),
    ):
        yield cluster


@pytest.fixture(scope="module")
def shared_servers(tmp_path_factory):
    with api_server(tmp_path_factory.mktemp("servers"), Progress()) as servers:
        yield servers


@pytest.fixture
def cluster(shared_servers, tmp_path):
    """Yield a cluster of five VMs, each on a host of its own, and without controllers."""
    for path in ("/api/v1/nodes", LEASES, "/api/v1/namespaces/default/events"):
        shared_servers.api.send("DELETE", path)
    with _cluster(shared_servers, tmp_path, 5) as running:
        yield running


@pytest.fixture
def rounds(cluster, caplog):
    caplog.set_level(logging.INFO, "regrow.vsphere")
    return Rounds(cluster)
