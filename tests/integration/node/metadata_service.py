"""A small instance metadata service."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DOCUMENT = {
    "instanceId": "i-0abc",
    "availabilityZone": "us-east-1a",
    "region": "us-east-1",
    "privateIp": "10.77.1.5",
    "architecture": "x86_64",
}
ROLE_PATH = "/latest/meta-data/iam/security-credentials/"


class Service(ThreadingHTTPServer):
    """A fake metadata service whose session tokens a test can expire."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Answer)
        self.tokens_given = 0
        self.failures_to_come = 0
        self.pages = {
            "/latest/dynamic/instance-identity/document": json.dumps(DOCUMENT),
            ROLE_PATH: "regrow-drill-worker",
            ROLE_PATH + "regrow-drill-worker": json.dumps(
                {"AccessKeyId": "AKID", "SecretAccessKey": "secret", "Token": "session"}
            ),
        }

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}"

    @property
    def current_token(self) -> str:
        return f"token-{self.tokens_given}"

    def forget_tokens(self) -> None:
        self.tokens_given += 1


class Answer(BaseHTTPRequestHandler):
    server: Service

    def do_PUT(self) -> None:
        assert self.path == "/latest/api/token"
        assert int(self.headers["X-aws-ec2-metadata-token-ttl-seconds"]) > 0
        self.server.tokens_given += 1
        self._say(200, self.server.current_token)

    def do_GET(self) -> None:
        if self.server.failures_to_come:
            self.server.failures_to_come -= 1
            self._say(503, "")
        elif self.headers.get("X-aws-ec2-metadata-token") != self.server.current_token:
            self._say(401, "")
        elif self.path in self.server.pages:
            self._say(200, self.server.pages[self.path])
        else:
            self._say(404, "")

    def _say(self, code: int, text: str) -> None:
        self.send_response(code)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the library's name
        """Write no log."""
