"""The light world has what tests need: zones, taints, volumes and silent hosts."""

import os
import socket
import sys
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from functions.clients.tcp_probe import probe
from functions.domain.machine.silent_hosts import KUBELET_PORT, Probe
from lab.drills.helpers.host_faults import host_dies, host_is_mended
from lab.light.servers import Ports
from lab.light.volumes import ZONE
from lab.light.world import LightWorld
from lab.paths import WorldError, is_up
from tests.light.databases import DATABASE
from tests.light.looking import condition, objects, ready, until

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")


def test_a_pod_follows_its_volume_and_needs_an_untainted_node_in_that_zone(cluster):
    cluster.add_workers(1, zones="b")
    cluster.kubectl("apply", "-f", "-", manifest=DATABASE)
    first = until(lambda: ready(cluster, "pods"))["db-0"]["spec"]["nodeName"]
    cluster.add_workers(1, group="elsewhere", zones="a")
    taint = "--register-with-taints=driver=absent:NoSchedule --node-labels=pool=tainted"
    cluster.add_workers(1, group="tainted", zones="b", kubelet=taint)
    until(lambda: len(ready(cluster, "nodes")) == 3)
    cluster.kubectl("drain", first)

    def refusal():
        pod = objects(cluster, "pods").get("db-0")
        return pod and condition(pod, "PodScheduled").get("message")

    assert "1 node(s) didn't match PersistentVolume's node affinity" in until(refusal)
    assert "1 node(s) had untolerated taint" in refusal()

    cluster.kubectl("taint", "nodes", "--selector=pool=tainted", "driver-")
    second = until(lambda: ready(cluster, "pods"))["db-0"]["spec"]["nodeName"]
    assert objects(cluster, "nodes")[second]["metadata"]["labels"][ZONE] == "us-east-1b"
    (attachment,) = objects(cluster, "volumeattachments").values()
    assert attachment["spec"]["nodeName"] == second != first


def test_regrow_moves_a_volume_to_the_replacement_in_its_zone(cluster):
    cluster.add_workers(3)
    until(lambda: len(ready(cluster, "nodes")) == 3)
    cluster.kubectl("apply", "-f", "-", manifest=DATABASE)
    cluster.regrow("install", "--yes")
    cluster.regrow("heal", "workers", "--yes")
    old_nodes = objects(cluster, "nodes")
    dead = until(lambda: ready(cluster, "pods"))["db-0"]["spec"]["nodeName"]
    cluster.client("ec2").terminate_instances(InstanceIds=[dead], SkipOsShutdown=True)

    def new_node():
        nodes = {pod["spec"]["nodeName"] for pod in ready(cluster, "pods").values()}
        return nodes - set(old_nodes)

    (new,) = until(new_node)
    zones = {old_nodes[dead]["metadata"]["labels"][ZONE]}
    assert {objects(cluster, "nodes")[new]["metadata"]["labels"][ZONE]} == zones


@on_linux
def test_a_dead_host_is_silent_and_its_node_is_ready_again_when_it_returns(cluster):
    cluster.add_workers(2)
    nodes = until(lambda: len(found := ready(cluster, "nodes")) == 2 and found)
    dead, _ = nodes
    addresses = [node["status"]["addresses"][0]["address"] for node in nodes.values()]
    host_dies(cluster, dead)
    for _ in range(2):
        assert list(probe(addresses, KUBELET_PORT).values()) == [Probe.SILENT, Probe.ANSWERED]
    until(lambda: len(ready(cluster, "nodes")) == 1)

    host_is_mended(cluster, dead)
    assert set(probe(addresses, KUBELET_PORT).values()) == {Probe.ANSWERED}
    returned = until(lambda: ready(cluster, "nodes").get(dead))
    assert returned["status"]["nodeInfo"]["bootID"] != nodes[dead]["status"]["nodeInfo"]["bootID"]


def test_a_hundred_workers_are_spread_over_the_zones(cluster):
    cluster.add_workers(100)
    nodes = until(lambda: len(found := ready(cluster, "nodes")) == 100 and found)
    zones = [node["metadata"]["labels"][ZONE] for node in nodes.values()]
    assert sorted(map(zones.count, set(zones))) == [33, 33, 34]


def test_its_aws_serves_no_other_user_of_the_host(cluster):
    stranger = cluster.session.client("lambda", aws_access_key_id="x", aws_secret_access_key="x")
    with pytest.raises(ClientError, match="security token"):
        stranger.list_functions()
    assert cluster.client("lambda").list_functions()["Functions"] == []
    assert cluster.world.place.directory.stat().st_mode & 0o077 == 0


@on_linux
def test_all_its_sockets_are_on_loopback(cluster):
    cluster.add_workers(1)
    until(lambda: ready(cluster, "nodes"))
    links: set[str] = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.getpgid(int(process.name)) == cluster.world.pid:
                for file in (process / "fd").iterdir():
                    with suppress(FileNotFoundError):
                        links.add(str(file.readlink()))
    tables = [Path("/proc/net", kind) for kind in ("tcp", "udp", "tcp6", "udp6")]
    rows = [row.split() for one in tables if one.exists() for row in one.read_text().splitlines()]
    own = [row[1].partition(":")[0] for row in rows if f"socket:[{row[9]}]" in links]
    assert len(own) > 5
    assert {str(ip_address(bytes.fromhex(one)[::-1])) for one in own} == {"127.0.0.1"}


@pytest.mark.parametrize("name", ["etcd", "api", "aws"])
def test_a_port_in_use_is_named(place, programs, name):
    with socket.create_server(("127.0.0.1", 0)) as other_program:
        port = other_program.getsockname()[1]
        world = LightWorld.running(place, programs, ports=replace(Ports.free(), **{name: port}))
        with pytest.raises(WorldError, match=rf"Port {port} for {name} .* already in use"), world:
            pass
    assert not is_up(place)
