"""Send JSON to an API server as its admin.

The library `kubernetes` would cost the world's start a second, and each answer a conversion.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import urllib3

Object = dict[str, Any]
_PATCH = "application/strategic-merge-patch+json"


class ApiError(Exception):
    """`status` is 0 if the API server has not answered."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class Api:
    def __init__(self, server: str, keys: Path) -> None:
        self._server = server
        self._pool = urllib3.PoolManager(
            ca_certs=str(keys / "ca.crt"),
            cert_file=str(keys / "admin.pem"),
            retries=False,
            timeout=30,
            maxsize=4,
        )

    def items(self, path: str) -> list[Object]:
        """List objects from the API server's cache, which may lag by a moment."""
        items: list[Object] = json.loads(self.send("GET", f"{path}?resourceVersion=0"))["items"]
        return items

    def patch(self, path: str, changes: Object) -> None:
        self.send("PATCH", path, changes)

    def send(self, method: str, path: str, body: Object | None = None) -> bytes:
        headers = {"Content-Type": _PATCH if method == "PATCH" else "application/json"}
        content = None if body is None else json.dumps(body)
        try:
            answer = self._pool.request(method, self._server + path, body=content, headers=headers)
        except urllib3.exceptions.HTTPError as error:
            raise ApiError(0, f"{method} {path}: {error}") from error
        if answer.status >= 400:
            raise ApiError(answer.status, f"{method} {path}: {answer.data.decode()}")
        return answer.data
