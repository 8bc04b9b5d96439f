"""A fake STS that only reports who signed a request. It uses TLS and the real host name.

Programs use it as an HTTPS proxy, and the proxy answers by itself. They therefore need no special
DNS server.
"""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from lab.light.authority import Authority

REGION = "us-east-1"
NAME = f"sts.{REGION}.amazonaws.com"
OWNER = "123456789012"


@contextmanager
def sts(folder: Path, roles: Mapping[str, Credentials]) -> Iterator[dict[str, str]]:
    """Yield the environment variables that direct a program to this STS. It knows only `roles`."""
    authority = Authority.made_in(folder)
    authority.server("sts", NAME)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "server.crt", folder / "server.key")

    class Answering(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            self.send_response(200 if self.path == f"{NAME}:443" else 403)
            self.end_headers()
            with context.wrap_socket(self.connection, server_side=True) as inside:
                Answering(inside, self.client_address, self.server)

        def do_GET(self) -> None:
            role = signer_of(self.path, self.headers, roles)
            body = json.dumps(identity_of(role) if role else {"Error": {"Code": "AccessDenied"}})
            self.send_response(200 if role else 403)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: object) -> None:
            """Log nothing, so that the test output stays short."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Answering)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield {
            "HTTPS_PROXY": f"http://127.0.0.1:{server.server_port}",
            "SSL_CERT_FILE": str(folder / "ca.crt"),
        }
    finally:
        server.shutdown()


def signer_of(path: str, headers: Any, roles: Mapping[str, Credentials]) -> str | None:
    """Return the role whose key has signed this request, including its signed headers."""
    query = {name: values[0] for name, values in parse_qs(urlsplit(path).query).items()}
    signature = query.pop("X-Amz-Signature")
    signed = {name: headers[name] for name in query["X-Amz-SignedHeaders"].split(";")}
    for role, credentials in roles.items():
        request = AWSRequest("GET", f"https://{NAME}/", headers=signed, params=query)
        request.context["timestamp"] = query["X-Amz-Date"]
        signer = SigV4QueryAuth(credentials, "sts", REGION)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        if signer.signature(text, request) == signature:
            return role
    return None


def identity_of(role: str) -> dict[str, Any]:
    identity = {
        "Account": OWNER,
        "Arn": f"arn:aws:sts::{OWNER}:assumed-role/{role}/function",
        "UserId": "AROAEXAMPLE:function",
    }
    return {"GetCallerIdentityResponse": {"GetCallerIdentityResult": identity}}
