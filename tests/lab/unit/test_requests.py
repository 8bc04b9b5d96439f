from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from lab.cluster import wait_for
from lab.drills.helpers.service_requests import Requests, sending


@contextmanager
def server(second_status: int | None, arrived: list[str]) -> Iterator[int]:
    """Yield the port of a server that gives its second request this status, or no answer."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            arrived.append(self.path)
            status = second_status if len(arrived) == 2 else 200
            if status:
                self.send_response(status)
                self.end_headers()
                self.wfile.write(b"node-a\n")

    with HTTPServer(("127.0.0.1", 0), Handler) as listening:
        threading.Thread(target=listening.serve_forever, args=[0.01]).start()
        try:
            yield listening.server_port
        finally:
            listening.shutdown()


@pytest.mark.parametrize(
    ("status", "errors"), [(200, []), (503, ["status 503"]), (None, ["RemoteDisconnected"])]
)
def test_a_request_that_fails_is_counted_and_not_repeated(
    status: int | None, errors: list[str]
) -> None:
    arrived: list[str] = []
    with server(status, arrived) as port, sending("127.0.0.1", port) as requests:
        wait_for("three requests", lambda: len(requests.sent) >= 3)

    assert len(requests.sent) == len(arrived)
    assert [request.error for request in requests.failed] == errors
    assert {request.node for request in requests.sent if not request.error} == {"node-a"}
    finding = requests.finding()
    assert finding.kept == (not errors)
    assert all(error in finding.seen for error in errors)


def test_a_client_that_sent_nothing_proves_nothing() -> None:
    assert not Requests().finding().kept
