"""Test the agent's collectors and probes against real files, certificates and hanging processes."""

from __future__ import annotations

import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from infra.node.agent import collectors, probes
from infra.node.agent.clock import at_least, offset_by_ntp
from infra.node.agent.metrics import limits
from infra.node.agent.prometheus import server, text
from infra.node.agent.services import ServiceState
from infra.node.agent.timeouts import Checks
from infra.node.base.failures import NodeError

_SERVES = """
import http.server, sys
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(self.path[1:]))
        self.end_headers()
        self.wfile.write(b"[+]ping ok\\n[-]etcd failed: reason withheld\\n")
server = http.server.HTTPServer(("127.0.0.1", 0), Page)
print(server.server_port, flush=True)
server.serve_forever()
"""


@contextmanager
def process() -> Iterator[tuple[int, subprocess.Popen[str]]]:
    """Start a server that answers with the HTTP status in the path. Yield its port and process."""
    command = [sys.executable, "-c", _SERVES]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as serving:
        assert serving.stdout
        try:
            yield int(serving.stdout.readline()), serving
        finally:
            serving.kill()


def test_a_stopped_process_hangs_and_an_ended_one_is_absent() -> None:
    with process() as (port, serving):
        assert probes.page("127.0.0.1", port, "/200", tls=False).state is ServiceState.WELL
        assert probes.page("127.0.0.1", port, "/401", tls=False).state is ServiceState.WELL
        unwell = probes.page("127.0.0.1", port, "/500", tls=False)
        assert (unwell.state, unwell.detail) == (
            ServiceState.UNWELL,
            "HTTP 500 [-]etcd failed: reason withheld",
        )
        serving.send_signal(signal.SIGSTOP)
        assert (
            probes.page("127.0.0.1", port, "/200", tls=False, within_s=0.2).state
            is ServiceState.HANGS
        )
        assert probes.page("127.0.0.1", port, "/200", within_s=0.2).state is ServiceState.HANGS
    assert probes.page("127.0.0.1", port, "/200", tls=False).state is ServiceState.ABSENT


def test_a_runtime_that_accepts_connections_but_does_not_answer_hangs(tmp_path: Path) -> None:
    path = tmp_path / "runtime.sock"
    assert probes.runtime(str(path)).state is ServiceState.ABSENT
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(path))
        silent.listen(0)
        # The probe is repeated so that the socket's backlog fills up.
        said = {probes.runtime(str(path), within_s=0.2).state for _ in range(3)}
    assert said == {ServiceState.HANGS}


def test_only_services_with_a_static_pod_manifest_are_checked(tmp_path: Path) -> None:
    (tmp_path / "etcd.yaml").touch()
    assert set(probes.questions("10.0.0.1", "unix:///run/x", tmp_path)) == {
        "containerd",
        "kubelet",
        "etcd",
    }


def certificate(days: float, life_days: float = 365) -> str:
    """Return a certificate that expires in `days`, followed by its key as in a kubelet's file."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "system:node:i-0abc")])
    made = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    end = now + timedelta(days=days)
    made = made.not_valid_before(end - timedelta(days=life_days)).not_valid_after(end)
    kind, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    pem = made.sign(key, hashes.SHA256()).public_bytes(kind)
    return (pem + key.private_bytes(kind, form, serialization.NoEncryption())).decode()


@pytest.mark.parametrize("first", ["kubelet-client-current.pem", "pki/etcd/server.crt"])
def test_the_certificate_with_the_least_remaining_lifetime_is_reported(
    first: str, tmp_path: Path
) -> None:
    (tmp_path / "pki/etcd").mkdir(parents=True)
    with pytest.raises(NodeError):
        collectors.certificates(tmp_path, tmp_path)
    for name in ("kubelet-client-current.pem", "pki/ca.crt", "pki/etcd/server.crt"):
        # The other certificates expire after 2050, so their dates have another encoding.
        days, life_days = (36.5, 365) if name == first else (20_000, 30_000)
        (tmp_path / name).write_text(certificate(days, life_days))
    (tmp_path / "pki" / "empty.crt").touch()
    (tmp_path / "pki" / "other.crt").write_bytes(b"\x30\x82\x01")
    found = collectors.certificates(tmp_path, tmp_path).gauges["CertificateLeftPercent"]
    assert found.detail.startswith(f"{tmp_path / first} until 20")
    assert found.value == pytest.approx(10, abs=0.1)


@pytest.mark.parametrize(
    ("life_days", "days", "told"),
    [
        # This is the latest point at which a kubelet renews its certificate.
        (1, 0.1, False),
        (30, 3, False),
        (30, 2, True),
        (365, 30, False),
        (365, 29, True),
        # Such a certificate was backdated by kubeadm, or belongs to a CA.
        (3650, 300, False),
        (3650, 29, True),
    ],
)
def test_a_certificate_is_reported_in_proportion_to_its_own_lifetime(
    life_days: float, days: float, told: bool, tmp_path: Path
) -> None:
    (limit,) = (one for one in limits(control_plane=False) if one.name == "CertificateLeftPercent")
    (tmp_path / "kubelet-client-current.pem").write_text(certificate(days, life_days))
    assert (
        limit.broken_by(collectors.certificates(tmp_path, tmp_path).gauges[limit.name].value)
        == told
    )


@pytest.mark.parametrize("ahead_s", [0.0, 7.5, -90.0])
def test_the_clock_is_compared_with_a_time_service(ahead_s: float) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as service:
        service.bind(("127.0.0.1", 0))

        def answer() -> None:
            _, asker = service.recvfrom(512)
            now = time.time() + ahead_s + 2_208_988_800
            stamp = struct.pack(">II", int(now), int(now % 1 * 2**32))
            service.sendto(b"\x24\x01" + bytes(30) + stamp + stamp, asker)

        threading.Thread(target=answer).start()
        asked_s = time.monotonic()
        found_s = offset_by_ntp(service.getsockname())
        # The error cannot exceed the round-trip time, however busy this host is.
        on_its_way_s = time.monotonic() - asked_s
        assert found_s == pytest.approx(ahead_s, abs=on_its_way_s + 0.001)


@pytest.mark.parametrize(
    ("said", "offset_s"), [(100, 0), (99, 0), (101, 0.5), (103, 2.5), (97, -2.2)]
)
def test_a_time_in_whole_seconds_gives_only_a_minimum_clock_offset(
    said: float, offset_s: float
) -> None:
    assert at_least(said, asked=100.2, heard=100.5) == pytest.approx(
        offset_s if said != 99 else -0.2
    )


def test_a_check_that_hangs_stops_no_other_and_is_not_started_twice() -> None:
    begun: list[int] = []
    go_on = threading.Event()

    def hangs() -> str:
        begun.append(1)
        go_on.wait()
        return "late"

    checks: Checks[str] = Checks()
    both: dict[str, Callable[[], str]] = {
        "hangs": hangs,
        "well": lambda: "well",
        "fails": lambda: str(1 // 0),
    }
    for _ in range(2):
        found = checks.take(both, within_s=1)
        assert found["well"] == "well"
        assert isinstance(found["hangs"], NodeError)
        assert "ZeroDivisionError" in str(found["fails"])
    assert begun == [1]
    go_on.set()
    assert checks.take(both, within_s=5)["hangs"] == "late"


def test_metrics_are_read_from_the_real_kernel_files() -> None:
    """The values come from this host, so the test can only check that they are plausible."""
    found = collectors.read(
        Checks(),
        {
            "a": collectors.processor,
            "b": collectors.memory,
            "c": collectors.disks,
            "d": collectors.network,
        },
    )
    assert found.unread == {}
    assert 0 < found.counters["cpu_busy"] < found.counters["cpu"]
    assert all(0 <= gauge.value <= 100 for gauge in found.gauges.values())
    assert {"MemoryUsedPercent", "DiskUsedPercent", "InodesUsedPercent"} == set(found.gauges)


def test_the_server_for_prometheus_has_only_the_page_of_metrics() -> None:
    page = text("machine", {"DiskUsedPercent": 12.5, "ApiServerP99Ms": 7.0}, {"node": "i-0abc"})
    assert 'regrow_machine_disk_used_percent{node="i-0abc"} 12.5\n' in page
    assert 'regrow_machine_api_server_p99_ms{node="i-0abc"} 7.0\n' in page
    with server(("127.0.0.1", 0), lambda: page) as serving:
        threading.Thread(target=serving.serve_forever, daemon=True).start()
        port = serving.server_port
        assert probes.page("127.0.0.1", port, "/metrics", tls=False).state is ServiceState.WELL
        assert probes.page("127.0.0.1", port, "/etc/passwd", tls=False).state is ServiceState.UNWELL
        serving.shutdown()
