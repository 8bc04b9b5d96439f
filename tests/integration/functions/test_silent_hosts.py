"""What the clients report about Leases, probes and the pods that may move."""

import socket
import sys
from datetime import UTC, datetime, timedelta
from hashlib import sha256

import pytest

from functions.clients.kubernetes_api import PARALLEL
from functions.clients.queues import QueuesClient
from functions.clients.table.state_store import StateStore
from functions.clients.tcp_probe import AT_ONCE, probe
from functions.domain.machine.pod_marks import SilentHosts
from functions.domain.machine.silent_hosts import Host, Probe
from functions.domain.objects.leases import Lease, LeaseReading
from functions.domain.objects.requests import ALL_LEASES, ReconcileRequest
from functions.domain.objects.resources import InstanceId, Pod, Toleration
from functions.domain.policy.circuit_breaker import InstanceHealth
from functions.domain.policy.size_limit import MOST_MACHINES
from functions.errors import RetryableError
from tests.integration.functions.answering import answer_json, answering, closed_port
from tests.integration.functions.kubernetes_answers import RENEWED, RENEWED_AT, kubernetes, leases
from tests.integration.functions.kubernetes_objects import not_found
from tests.integration.functions.surroundings import a_table, queue_urls, received
from tests.model.builders import NOW, ONE, TWO

HERE = "127.0.0.1"


def test_a_refused_connection_is_an_answer():
    assert probe([HERE], closed_port()) == {HERE: Probe.ANSWERED}


def test_a_program_that_hangs_answers_until_its_kernel_drops_packets():
    with socket.create_server((HERE, 0), backlog=0) as server:
        port = server.getsockname()[1]
        assert probe([HERE], port) == {HERE: Probe.ANSWERED}
        # Nobody accepts this connection, so the backlog is full.
        with socket.create_connection((HERE, port)):
            assert probe([HERE], port, timeout_s=0.3) == {HERE: Probe.SILENT}


@pytest.mark.skipif(sys.platform != "linux", reason="Lambda's kernel delays the ACK")
def test_a_server_never_gets_the_connection_of_a_probe():
    with socket.create_server((HERE, 0)) as server:
        port = server.getsockname()[1]
        assert probe([HERE], port) == {HERE: Probe.ANSWERED}
        with socket.create_connection((HERE, port)) as client:
            first, peer = server.accept()
            first.close()
            assert peer == client.getsockname()


def test_more_hosts_than_open_files_are_probed_in_turn():
    addresses = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(3 * AT_ONCE)]
    assert probe(addresses, closed_port()) == dict.fromkeys(addresses, Probe.ANSWERED)


def test_the_hosts_of_a_large_cluster_fit_into_the_table_until_they_expire(clients):
    store, hosts = StateStore(clients("dynamodb"), table=a_table(clients)), []
    for number in range(2 * MOST_MACHINES):
        one = InstanceId(f"i-{sha256(str(number).encode()).hexdigest()[:17]}")
        address = f"10.{number % 7}.{number // 250}.{number % 250}"
        health = InstanceHealth(one, "web", "a", number == 1, number < 3) if number else None
        hosts.append(Host(one, "a", health, f"ip-{address}.ec2.internal", address, number != 2))
    store.save_hosts(hosts, now=NOW, within=timedelta(minutes=5))
    assert store.hosts(now=NOW + timedelta(minutes=4)) == tuple(hosts)
    assert store.hosts(now=NOW + timedelta(minutes=5)) == ()


def test_silent_hosts_are_kept_for_a_minute_and_undone_marks_for_an_hour(clients):
    store = StateStore(clients("dynamodb"), table=a_table(clients))
    found = SilentHosts(NOW, (ONE, TWO), {ONE: RENEWED_AT})
    store.save_silent_hosts(found)
    for _ in range(2):
        store.save_undone_mark(ONE, NOW)
    assert (store.silent_hosts(now=NOW), store.undone_marks(now=NOW)) == (found, ((ONE, NOW),))
    assert store.silent_hosts(now=NOW + timedelta(minutes=1)) is None
    assert store.undone_marks(now=NOW + timedelta(hours=1)) == ()


def test_blocked_hosts_are_kept_for_an_hour(clients):
    store = StateStore(clients("dynamodb"), table=a_table(clients))
    found = SilentHosts(NOW, (), {}, blocked={"ip-10-0-0-1": ONE})
    store.save_silent_hosts(found)
    assert store.silent_hosts(now=NOW + timedelta(minutes=59)) == found
    assert store.silent_hosts(now=NOW + timedelta(hours=1)) is None


def test_a_lease_is_read_with_its_version_and_duration():
    spec = {"renewTime": RENEWED, "leaseDurationSeconds": 120}
    numeric = {"metadata": {"name": ONE, "resourceVersion": "71"}, "spec": spec}
    opaque = {"metadata": {"name": TWO, "resourceVersion": "x"}, "spec": spec}
    with answering(leases(numeric, opaque)) as server:
        assert kubernetes(server).leases() == (Lease(ONE, 71, RENEWED_AT, timedelta(minutes=2)),)


def pod_with(spec, kind="ReplicaSet"):
    owner = {"kind": kind, "uid": "owner", "controller": True}
    metadata = {"name": "web", "namespace": "shop", "uid": "web", "ownerReferences": [owner]}
    answer = answer_json({"metadata": {}, "items": [{"metadata": metadata, "spec": spec}]})
    with answering(answer) as server:
        (pod,) = kubernetes(server).pods_on(ONE)
    return pod


@pytest.mark.parametrize(
    ("kind", "is_exclusive"),
    [
        ("projected", False),
        ("nfs", False),
        ("ephemeral", True),
        ("awsElasticBlockStore", True),
        ("ofALaterVersion", True),
    ],
)
def test_a_volume_counts_as_exclusive_unless_its_kind_is_never_attached(kind, is_exclusive):
    pod = pod_with({"volumes": [{"name": "data", kind: {}}]})
    assert pod.has_exclusive_volume == is_exclusive


def test_a_pod_is_read_with_its_controller_its_claims_and_its_patience():
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "files"}}
    pod = pod_with({"volumes": [volume], "tolerations": [{"key": "k", "tolerationSeconds": 9}]})
    assert (pod.is_replica, pod.claims) == (True, ("shop/files",))
    assert pod.tolerations == (Toleration("k", "", 9, value=""),)
    assert not pod_with({}, kind="StatefulSet").is_replica


def test_no_further_pod_is_patched_after_a_failure():
    pods = [Pod("shop", f"web-{number}", str(number), False) for number in range(2 * PARALLEL)]
    with answering(answer_json({"metadata": {}})) as server:
        kubernetes(server).set_pods_ready(pods, ready=False, at=NOW)
        assert len(server.requests) == len(pods)
    with answering(answer_json({}, 504)) as server:
        with pytest.raises(RetryableError):
            kubernetes(server).set_pods_ready(pods, ready=False, at=NOW)
        assert len(server.requests) <= PARALLEL


def test_a_claim_is_shared_only_if_all_its_access_modes_are():
    modes = {
        "efs": ["ReadWriteMany"],
        "ebs": ["ReadWriteOnce"],
        "both": ["ReadOnlyMany", "ReadWriteOnce"],
    }
    answers = {
        f"/api/v1/namespaces/shop/persistentvolumeclaims/{name}": answer_json(
            {"metadata": {}, "spec": {"accessModes": listed}}
        )
        for name, listed in modes.items()
    }
    with answering(not_found("persistentvolumeclaims", "gone"), at=answers) as server:
        shared = kubernetes(server).shared_claims([f"shop/{name}" for name in (*modes, "gone")])
    assert shared == {"shop/efs"}


def test_a_stored_reading_is_never_older_than_the_real_one(clients):
    store = StateStore(clients("dynamodb"), table=a_table(clients))
    assert store.lease_readings() == ()
    store.save_lease_readings([LeaseReading(NOW - timedelta(seconds=0.7), 2**60)])
    assert store.lease_readings() == (LeaseReading(NOW, 2**60),)


def test_each_check_waits_in_the_inbox_until_it_is_due(clients):
    pass_url, inbox_url = queue_urls(clients)
    queues = QueuesClient(clients("sqs"), pass_queue_url=pass_url, inbox_queue_url=inbox_url)
    now = datetime.now(UTC)
    due, later = (
        ReconcileRequest(ALL_LEASES, "", due_s=int(now.timestamp()) + after_s)
        for after_s in (0, 60)
    )
    queues.enqueue_when_due(*[later] * 10, due, now=now)
    assert [ReconcileRequest.from_json(one["Body"]) for one in received(clients, inbox_url)] == [
        due
    ]
