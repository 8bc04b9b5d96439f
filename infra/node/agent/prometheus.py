"""Serves the values in Prometheus' text format, if the agent has an address to listen on."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CONTENT_TYPE = "text/plain; version=0.0.4"


def metric_name(scope: str, name: str) -> str:
    """Return the name of a value in Prometheus.

    For example, `DiskUsedPercent` of a `machine` becomes `regrow_machine_disk_used_percent`.
    """
    snake_case = re.sub("([A-Z][a-z0-9]*)", r"_\1", name).lower()
    return f"regrow_{scope}{snake_case}"


def text(scope: str, values: Mapping[str, float], labels: Mapping[str, str]) -> str:
    """Return the values as text, each as a gauge with the same labels.

    The labels are names in AWS, which need no escaping. One value looks like this:

        # TYPE regrow_machine_disk_used_percent gauge
        regrow_machine_disk_used_percent{node="i-0abc"} 12.5
    """
    label_pairs = []
    for name, label in labels.items():
        label_pairs.append(f'{name}="{label}"')
    label_text = ",".join(label_pairs)
    lines = []
    for name, value in sorted(values.items()):
        metric = metric_name(scope, name)
        lines.append(f"# TYPE {metric} gauge\n")
        lines.append(f"{metric}{{{label_text}}} {value!r}\n")
    return "".join(lines)


def server(address: tuple[str, int], page: Callable[[], str]) -> ThreadingHTTPServer:
    """Return a server for the page. Every client may read it, because it contains no secrets.

    The port is already open, but the caller must run `serve_forever`. `page` is called for each
    request.
    """

    class Page(BaseHTTPRequestHandler):
        """Answers GET /metrics with the page, and every other path with 404."""

        timeout = 10

        def do_GET(self) -> None:
            if self.path != "/metrics":
                self.send_error(404)
                return
            body = page().encode()
            self.send_response(200)
            self.send_header("Content-Type", CONTENT_TYPE)
            body_bytes = len(body)
            self.send_header("Content-Length", str(body_bytes))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Do not log requests, because one comes each minute."""

    http_server = ThreadingHTTPServer(address, Page)
    http_server.daemon_threads = True
    return http_server
