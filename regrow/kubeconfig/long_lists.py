"""Read lists of many thousands of objects quickly, with the user's own permissions."""

from __future__ import annotations

from typing import Any

import urllib3

from functions.clients.kubernetes_api import Credentials, KubernetesApi
from regrow.kubeconfig.kubeconfig import Context, api_client
from regrow.kubeconfig.transport import Transport

_TIMEOUT_S = (5.0, 60.0)
_BEGIN, _END = b',"managedFields":[', b']},"spec":{'


def connect_for_lists(context: Context) -> KubernetesApi:
    """Return a connection that asks for compressed answers, and drops their managedFields."""
    credentials = Credentials(context.server, b"", b"", b"")

    def connect(_: Credentials) -> Any:
        api = api_client(context)
        api.rest_client.pool_manager = _Trimming(api.rest_client.pool_manager)
        if not context.cluster_fields["disable-compression"]:
            api.set_default_header("Accept-Encoding", "gzip")
        return api

    return KubernetesApi(lambda: credentials, timeout_s=_TIMEOUT_S, connect=connect)


class _Trimming:
    def __init__(self, transport: Transport) -> None:
        self._transport, self.clear = transport, transport.clear

    def request(self, *arguments: Any, **options: Any) -> Any:
        answer = self._transport.request(*arguments, **options)
        if answer.status != 200:
            return answer
        return urllib3.HTTPResponse(without_managed_fields(answer.data), status=200)


def without_managed_fields(page: bytes) -> bytes:
    """Cut them out before parsing, because they take half of that time, and no option omits them.

    The API server writes them last in `metadata`, right before `spec`. Neither mark can stand in a
    string, where quotes are escaped. An object in another order, as from a proxy, stays whole.
    """
    first, *others = page.split(_BEGIN)
    kept = [first]
    for rest in others:
        end = rest.find(_END)
        is_last_field = end > 0 and rest.find(b'"name":', 0, end) < 0
        kept += [rest[end + 1 :]] if is_last_field else [_BEGIN, rest]
    return b"".join(kept)
