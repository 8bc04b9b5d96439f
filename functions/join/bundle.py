"""The data that a machine needs to join. Only that machine can read it."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass

from functions.join.bootstrap_token import BootstrapToken, rfc3339


@dataclass(frozen=True)
class ApiServer:
    """The URL of the API server and its authority (PEM), as the control plane published them."""

    url: str
    ca: bytes


@dataclass(frozen=True)
class JoinBundle:
    """A token and the API server that may receive it.

    The machine trusts only this server's authority, so an attacker cannot redirect it to another
    server.
    """

    cluster: str
    api_server: ApiServer
    token: BootstrapToken

    def to_json(self) -> str:
        """Return the text that the machine reads. It contains the secret token, so never log it."""
        return json.dumps(
            {
                "cluster": self.cluster,
                "node_name": self.token.machine,
                "server": self.api_server.url,
                "ca_data": base64.b64encode(self.api_server.ca).decode(),
                "token": self.token.whole,
                "expires_at": rfc3339(self.token.expires_at),
            }
        )
