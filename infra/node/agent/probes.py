"""Checks whether each service of a machine is healthy.

Only an answer counts, because a process that is stopped still accepts connections. The container
runtime is asked over gRPC (`runtime`), and all other services over HTTP (`page`). The probes only
report a state. `services` decides what follows from it.
"""

from __future__ import annotations

import http.client
import socket
import ssl
import struct
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from ..base.machine import ETCD_MANIFEST
from ..base.service_restarts import KUBELET, RUNTIME
from ..configuration import API_PORT
from .services import STATIC_PODS, ProbeResult, ServiceState

ANSWER_WITHIN_S = 3.0
"""A service that takes longer to answer gets the state HANGS."""
LOCAL = "127.0.0.1"
MANIFESTS = ETCD_MANIFEST.parent
ETCD_HEALTH = "/health?serializable=true"
"""This asks only the local member.

The plain question needs a quorum. Without one, the answer takes seven seconds.
"""
API_HEALTH = "/livez?exclude=etcd"
_NOT_FOR_US = (401, 403)
"""The service answers, but refuses anonymous requests. So it works."""

# The parts of HTTP/2 (RFC 9113) that one gRPC call needs. Headers are as in RFC 7541, without
# indexing.
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# The types of frames.
_DATA = 0
_HEADERS = 1
_RESET = 3
_SETTINGS = 4
_GO_AWAY = 7
# The flags of frames.
_END_STREAM = 1
_END_HEADERS = 4
_VERSION = b"/runtime.v1.RuntimeService/Version"
"""The probe does not ask for Status, because containerd 2 then asks the network plugin.

That may take long although the runtime is healthy.
"""
_EMPTY_MESSAGE = bytes(5)
"""A gRPC message without content: one byte for no compression, four for the length 0."""


def runtime(path: str, within_s: float = ANSWER_WITHIN_S) -> ProbeResult:
    """Ask a container runtime for its version, as the kubelet does. Any answer is enough.

    `path` is the runtime's Unix socket. The gRPC call is built by hand, because the standard
    library has no client for it. A failure of the connection is returned as a result, not raised.
    """
    deadline = time.monotonic() + within_s
    request = _version_request()
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(within_s)
        try:
            connection.connect(path)
            connection.sendall(request)
            while True:
                kind, stream = _next_frame(connection, deadline)
                has_answered = (kind, stream) == (_HEADERS, 1)
                if has_answered:
                    return ProbeResult(ServiceState.WELL)
                if kind in (_RESET, _GO_AWAY):
                    return ProbeResult(ServiceState.UNWELL, "it refuses the request")
        except (FileNotFoundError, ConnectionRefusedError):
            return ProbeResult(ServiceState.ABSENT, f"nothing takes connections at {path}")
        except (socket.timeout, BlockingIOError):
            # BlockingIOError means that too many connections already wait.
            return ProbeResult(ServiceState.HANGS, f"no answer within {within_s:.0f} s")
        except OSError as problem:
            return ProbeResult(ServiceState.UNWELL, f"{path}: {problem}")


def _version_request() -> bytes:
    """Return all bytes that the client sends for the gRPC call.

    The preface and empty settings open the connection. The headers and the message follow on
    stream 1, and `runtime` expects the answer on that stream.
    """
    settings = _frame(_SETTINGS, 0, 0, b"")
    headers = _frame(_HEADERS, _END_HEADERS, 1, _headers())
    body = _frame(_DATA, _END_STREAM, 1, _EMPTY_MESSAGE)
    return _PREFACE + settings + headers + body


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Return one HTTP/2 frame: a head of nine bytes, then the payload."""
    length = len(payload).to_bytes(3, "big")
    head = length + struct.pack(">BBI", kind, flags, stream)
    return head + payload


def _headers() -> bytes:
    """Return the encoded headers of the gRPC call that asks for the runtime's version.

    The bytes before each text select a header from the static table of RFC 7541. After a zero byte,
    the name of the header follows as text too.
    """
    method_post = b"\x83"
    scheme_http = b"\x86"
    path = b"\x04" + _text(_VERSION)
    authority = b"\x01" + _text(b"localhost")
    content_type = b"\x0f\x10" + _text(b"application/grpc")
    trailers = b"\x00" + _text(b"te") + _text(b"trailers")
    return method_post + scheme_http + path + authority + content_type + trailers


def _text(value: bytes) -> bytes:
    """Encode a short header name or value, with its length in the first byte."""
    return bytes([len(value)]) + value


def _next_frame(connection: socket.socket, deadline: float) -> tuple[int, int]:
    """Read one HTTP/2 frame, and return its type and its stream. The payload is dropped."""
    head = _read(connection, 9, deadline)
    length = int.from_bytes(head[:3], "big")
    _read(connection, length, deadline)
    kind = head[3]
    stream = int.from_bytes(head[5:], "big")
    return kind, stream


def _read(connection: socket.socket, length: int, deadline: float) -> bytes:
    """Read exactly `length` bytes.

    `deadline` is monotonic time. Raises socket.timeout when it has passed, and ConnectionResetError
    if the other side closes the connection.
    """
    content = b""
    while len(content) < length:
        remaining_s = deadline - time.monotonic()
        if remaining_s <= 0:
            raise socket.timeout
        connection.settimeout(remaining_s)
        missing_bytes = length - len(content)
        chunk = connection.recv(missing_bytes)
        if not chunk:
            raise ConnectionResetError("it hung up")
        content += chunk
    return content


def page(
    host: str, port: int, path: str, *, tls: bool = True, within_s: float = ANSWER_WITHIN_S
) -> ProbeResult:
    """Ask a service for its health page.

    The state of the result is:

    - WELL for HTTP 200, and also if the service refuses anonymous requests
    - ABSENT if the connection is refused
    - HANGS if no answer comes in time
    - UNWELL otherwise, with the failed checks of the page or with the error
    """
    connection = _connection(host, port, tls, within_s)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        beginning = answer.read(2000)
        text = beginning.decode(errors="replace")
    except ConnectionRefusedError:
        return ProbeResult(ServiceState.ABSENT, f"nothing takes connections at port {port}")
    except socket.timeout:
        detail = f"no answer at port {port} within {within_s:.0f} s"
        return ProbeResult(ServiceState.HANGS, detail)
    except (OSError, http.client.HTTPException) as problem:
        error_type = type(problem).__name__
        detail = f"port {port}: {error_type} {problem}"
        return ProbeResult(ServiceState.UNWELL, detail)
    finally:
        connection.close()
    if answer.status == 200 or answer.status in _NOT_FOR_US:
        return ProbeResult(ServiceState.WELL)
    reasons = _failed_checks(text)
    detail = f"HTTP {answer.status} {reasons}".strip()
    return ProbeResult(ServiceState.UNWELL, detail)


def _failed_checks(text: str) -> str:
    """Return the lines of a health page that begin with `[-]`, separated by semicolons.

    If the page has no such line, return its first line. An empty page gives an empty text.
    """
    lines = text.splitlines()
    failed = [line for line in lines if line.startswith("[-]")]
    return "; ".join(failed or lines[:1])


def _connection(host: str, port: int, tls: bool, within_s: float) -> http.client.HTTPConnection:
    """Return a connection to a service.

    The certificate is not checked, because the service is on this machine and receives no secret.
    """
    if not tls:
        return http.client.HTTPConnection(host, port, timeout=within_s)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return http.client.HTTPSConnection(host, port, timeout=within_s, context=context)


def questions(
    address: str, cri_socket: str, manifests: Path = MANIFESTS
) -> Mapping[str, Callable[[], ProbeResult]]:
    """Return the probes for all services that this machine has, by the name of the service.

    `address` is where its API server listens. A static pod counts as long as its manifest exists,
    because the operator removes the manifest to stop the pod. A probe runs only when it is called.
    """
    runtime_socket = cri_socket.removeprefix("unix://")
    probes: dict[str, Callable[[], ProbeResult]] = {
        RUNTIME: lambda: runtime(runtime_socket),
        KUBELET: lambda: page(LOCAL, 10248, "/healthz", tls=False),
        "etcd": lambda: page(LOCAL, 2381, ETCD_HEALTH, tls=False),
        "kube-apiserver": lambda: page(address, API_PORT, API_HEALTH),
        "kube-controller-manager": lambda: page(LOCAL, 10257, "/healthz"),
        "kube-scheduler": lambda: page(LOCAL, 10259, "/healthz"),
    }
    for name in STATIC_PODS:
        manifest = manifests / f"{name}.yaml"
        if not manifest.exists():
            del probes[name]
    return probes
