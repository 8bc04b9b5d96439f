"""Lists the members of etcd 3.5, whose etcdctl has no `--consistency`.

That etcdctl always asks the quorum (`MemberList` in etcd's client/v3/cluster.go). So its list is
as certain as that of later versions, but there is none without a quorum. The server can also answer
alone, and its HTTP gateway passes that request on.
"""

from __future__ import annotations

import http.client
import json
import ssl
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

from ..base.failures import NodeError
from .etcd_members import CALL_S, Etcd, Membership, read_membership

_IDS = ("ID", "cluster_id", "member_id")


class Etcd35(Etcd):
    def _list(self, consistency: str) -> Membership:
        remembered = self._remembered() if consistency == "s" else None
        return read_membership(remembered or self.query(["member", "list"]))

    def _remembered(self) -> Any:
        """Return the local member's list in etcdctl's form, or None if the gateway is off."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        address = urlsplit(self.endpoint).netloc
        try:
            tls.load_verify_locations(self.pki / "ca.crt")
            client = self.pki / "healthcheck-client"
            tls.load_cert_chain(f"{client}.crt", f"{client}.key")
            with closing(http.client.HTTPSConnection(address, timeout=CALL_S, context=tls)) as etcd:
                etcd.request("POST", "/v3/cluster/member/list", '{"linearizable": false}')
                answer = etcd.getresponse()
                if answer.status != http.client.OK:
                    return None
                return json.load(answer, object_hook=_with_numbers)
        except (OSError, ValueError, http.client.HTTPException) as problem:
            raise NodeError(f"etcd at {address} does not list its members: {problem}") from problem


def _with_numbers(found: dict[str, Any]) -> dict[str, Any]:
    """The gateway writes numbers of 64 bits as texts."""
    return {name: int(value) if name in _IDS else value for name, value in found.items()}
