"""The instance metadata service, version 2 only.

It recognises the instance by the address of the caller. The caller first gets a token with PUT, and
then sends this token with each GET. `metadata_tree` has the answers.
"""

from __future__ import annotations

import http.server
import logging
import secrets
import socket
import threading
import time
from http import HTTPStatus

from lab.cloud.compute.instances import MachineInstance
from lab.cloud.compute.metadata_tree import MetadataTree

log = logging.getLogger(__name__)

POLL_S = 0.05
"""How often the server's thread checks whether it must stop."""
LONGEST_TTL_S = 21_600
"""The longest lifetime that a caller may request for a token: six hours."""
TOKEN_PATH = "/latest/api/token"  # noqa: S105 - not a secret
TOKEN_HEADER = "X-aws-ec2-metadata-token"  # noqa: S105 - not a secret
USUAL_HOPS = 64
"""The hop limit that a connection gets back after it has carried a token."""
TTL_HEADER = "X-aws-ec2-metadata-token-ttl-seconds"


class Tokens:
    """Session tokens.

    Each token is valid for one instance, and for the time that the instance asked for.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tokens: dict[str, tuple[str, float]] = {}
        """For each token, its instance id and the `time.monotonic()` when it expires."""

    def issue(self, instance_id: str, ttl_s: int) -> str:
        """Return a new token for this instance, and forget all tokens that have expired."""
        token = secrets.token_urlsafe(40)
        now = time.monotonic()
        with self._lock:
            for old_token, (_, until) in list(self._tokens.items()):
                if until <= now:
                    del self._tokens[old_token]
            self._tokens[token] = (instance_id, now + ttl_s)
        return token

    def is_valid(self, token: str, instance_id: str) -> bool:
        """Return whether the token was issued to this instance and is still current."""
        with self._lock:
            owner, until = self._tokens.get(token, ("", 0.0))
        return owner == instance_id and until > time.monotonic()


class Handler(http.server.BaseHTTPRequestHandler):
    """Handles the requests of an instance."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server_version = "EC2ws"
    sys_version = ""
    server: MetadataHTTPServer

    def do_PUT(self) -> None:
        """Answer a request for a session token.

        The request must give the token's lifetime in `TTL_HEADER`, from 1 to `LONGEST_TTL_S`
        seconds.
        """
        instance = self._caller()
        if instance is None:
            return
        ttl = self.headers.get(TTL_HEADER, "")
        # Refuse a request through a proxy, because the proxy could pass the token to others.
        if self.headers.get("X-Forwarded-For"):
            self._answer(HTTPStatus.FORBIDDEN)
        elif self.path != TOKEN_PATH:
            self._answer(HTTPStatus.METHOD_NOT_ALLOWED)
        elif not ttl.isdecimal() or not 1 <= int(ttl) <= LONGEST_TTL_S:
            self._answer(HTTPStatus.BAD_REQUEST)
        else:
            token = self.server.tokens.issue(instance.id, int(ttl))
            # Pods are one network hop further away than the instance. The instance's hop limit
            # decides whether the token reaches them.
            hop_limit = instance.metadata_options.http_put_response_hop_limit
            self._limit_hops(hop_limit)
            self._answer(HTTPStatus.OK, token, {TTL_HEADER: ttl})
            self.wfile.flush()
            self._limit_hops(USUAL_HOPS)

    def do_GET(self) -> None:
        """Answer a request for metadata. Without a valid token, the status is 401."""
        instance = self._caller()
        if instance is None:
            return
        token = self.headers.get(TOKEN_HEADER, "")
        if not self.server.tokens.is_valid(token, instance.id):
            self._answer(HTTPStatus.UNAUTHORIZED)
            return
        path = self.path.partition("?")[0]
        metadata = self.server.tree.get(instance, path)
        status = HTTPStatus.OK
        if metadata is None:
            status = HTTPStatus.NOT_FOUND
        self._answer(status, metadata)

    do_HEAD = do_GET  # noqa: N815 - the base class's name

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Send the base class's messages to the debug log, and not to stderr."""
        client_ip = self.client_address[0]
        log.debug("%s %s", client_ip, format % args)

    def _limit_hops(self, hops: int) -> None:
        """Set how many network hops the answer may travel."""
        self.connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, hops)

    def _caller(self) -> MachineInstance | None:
        """Return the instance that sent the request.

        If no instance has the caller's address, answer with 404 and return None.
        """
        client_ip = self.client_address[0]
        instance = self.server.tree.instance_at(client_ip)
        if instance is None:
            self._answer(HTTPStatus.NOT_FOUND)
        return instance

    def _answer(
        self,
        status: HTTPStatus,
        body: str | bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> None:
        """Send an answer as plain text.

        Without `body`, the text is the phrase of the status, such as `Not Found`. A HEAD request
        gets only the headers.
        """
        request_has_body = self.headers.get("Content-Length", "0") != "0"
        if request_has_body:
            # The body of the request was not read, so the connection cannot be used again.
            self.close_connection = True
        if body is None:
            body = status.phrase
        content = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(content)))
        for key, value in (headers or {}).items():
            self.send_header(key, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)


class MetadataHTTPServer(http.server.ThreadingHTTPServer):
    """The HTTP server, with the objects that its handlers share."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int]) -> None:
        self.tokens = Tokens()
        self.tree = MetadataTree()
        super().__init__(address, Handler)

    def server_bind(self) -> None:
        """Bind the port, and use the IP address as the server's name."""
        # The base class looks up its own name in DNS. Without DNS this takes seconds.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()
        host, self.server_port = self.socket.getsockname()
        self.server_name = str(host)


class MetadataServer:
    """Serves metadata between `start` and `stop`.

    In a local cluster, the address is 169.254.169.254:80.
    """

    def __init__(self, host: str, port: int) -> None:
        self._server = MetadataHTTPServer((host, port))
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(POLL_S,), name="metadata", daemon=True
        )

    @property
    def endpoint(self) -> str:
        """Return the server's URL. For port 0, it has the port that the system chose."""
        host = self._server.server_name
        port = self._server.server_port
        return f"http://{host}:{port}"

    def start(self) -> None:
        """Begin to answer requests on a thread. The port is already bound."""
        self._thread.start()

    def stop(self) -> None:
        """Close the port, and wait for the server's thread to end."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
