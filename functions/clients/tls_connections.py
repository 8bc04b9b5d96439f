"""Let urllib3 retry a TLS handshake that gets no answer, as it retries a connection.

A load balancer that is a proxy accepts a connection even if it has chosen a dead target.
"""

from __future__ import annotations

from urllib3 import HTTPSConnectionPool
from urllib3.connection import HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError


class _Connection(HTTPSConnection):
    def connect(self) -> None:
        try:
            super().connect()
        except TimeoutError as error:
            raise ConnectTimeoutError(self, "the TLS handshake timed out") from error


class TlsConnections(HTTPSConnectionPool):
    ConnectionCls = _Connection
