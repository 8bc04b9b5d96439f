"""Prepared answers of an API server, and clients that get them."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from threading import Thread
from typing import Any

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from tests.integration.functions.answering import Answer, Server, answer_json
from tests.integration.functions.kubernetes_objects import node_json

RENEWED = "2026-11-21T12:00:00.123456Z"
RENEWED_AT = datetime(2026, 11, 21, 12, 0, 0, 123456, tzinfo=UTC)


def kubernetes(server: Server, page_size: int = 500) -> KubernetesClient:
    return KubernetesClient(lambda: Credentials(server.url, b"", b"", b""), page_size=page_size)


def leases(*items: dict[str, Any], more: str = "") -> Answer:
    return answer_json(
        {"kind": "LeaseList", "metadata": {"continue": more} if more else {}, "items": list(items)}
    )


def answer_with_a_node(connection: socket.socket) -> bool:
    """Answer a request with a Node. Return whether the client has sent a request."""
    asked, body = connection.recv(10_000), json.dumps(node_json()).encode()
    connection.sendall(
        b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body) if asked else b""
    )
    return bool(asked)


@contextmanager
def answering_once_a_connection() -> Iterator[str]:
    """Serve only one request on each connection, and yield the URL.

    This imitates API servers behind a load balancer that die right after they have answered. Their
    connections stay open but silent.
    """
    kept: list[socket.socket] = []

    def serve() -> None:
        while not kept or answer_with_a_node(kept[-1]):
            kept.append(listening.accept()[0])

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = Thread(target=serve)
        thread.start()
        yield f"http://127.0.0.1:{listening.getsockname()[1]}"
        socket.create_connection(listening.getsockname()).close()
        thread.join()
    for connection in kept:
        connection.close()


def pods(*items: dict[str, Any], more: str = "") -> Answer:
    return answer_json(
        {"kind": "PodList", "metadata": {"continue": more} if more else {}, "items": list(items)}
    )


def edge(server: Server) -> KubernetesClient:
    return KubernetesClient(lambda: Credentials(server.url, b"", b"", b""))
