"""Kubernetes API client of the function `approve`: reads and decides certificate signing requests.

`credentials` returns the credentials of the identity `approve` (see KubernetesApi).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

from functions.clients.kubernetes_api import Credentials, KubernetesApi
from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import Node
from functions.join.certificate_request import CertificateRequest

_API = "CertificatesV1Api"
_DECIDED = frozenset({"Approved", "Denied", "Failed"})


class CertificateRequestsClient:
    """Calls one API server with the identity of `approve`.

    `timeout_s` holds the timeouts for the connection and for the answer.
    """

    def __init__(
        self,
        credentials: Callable[[], Credentials],
        *,
        timeout_s: tuple[float, float] = (2.0, 5.0),
        page_size: int = 500,
    ) -> None:
        self._api = KubernetesApi(credentials, timeout_s=timeout_s, page_size=page_size)

    def requests(self) -> tuple[CertificateRequest, ...]:
        """Return the pending and the issued requests of all signers.

        The API server cannot select undecided requests, so this reads the whole list. Kubernetes
        keeps decided requests for an hour, so the list also has the issued certificates.
        """
        requests = self._api.list(
            "list CertificateSigningRequests", _API, "list_certificate_signing_request"
        )
        pending_or_issued = (raw for raw in requests if _certificate(raw) or not _is_decided(raw))
        return tuple(_request(raw) for raw in pending_or_issued)

    def version(self) -> str:
        return self._api.version()

    def approve(
        self, request: CertificateRequest, *, reason: str, message: str, at: datetime
    ) -> None:
        """Add the condition Approved. Raises ConflictError if the request has changed."""
        self._decide(request, "Approved", reason, message, at)

    def deny(self, request: CertificateRequest, *, reason: str, message: str, at: datetime) -> None:
        """Add the condition Denied. Raises ConflictError if the request has changed."""
        self._decide(request, "Denied", reason, message, at)

    def node(self, name: str) -> Node | Absent:
        return self._api.node(name)

    def _decide(
        self, request: CertificateRequest, decision: str, reason: str, message: str, at: datetime
    ) -> None:
        """Send the whole object back with the decision.

        Its uid and resourceVersion prevent a decision on another request with the same name.
        """
        status = request.raw.get("status", {})
        condition = {
            "type": decision,
            "status": "True",
            "reason": reason,
            "message": message,
            "lastUpdateTime": f"{at:%Y-%m-%dT%H:%M:%SZ}",
        }
        conditions = [*status.get("conditions", []), condition]
        body = {
            **request.raw,
            # The items of a list lack `apiVersion` and `kind`.
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "CertificateSigningRequest",
            "status": {**status, "conditions": conditions},
        }
        self._api.ask(
            f"put {decision} on CertificateSigningRequest {request.name}",
            _API,
            "replace_certificate_signing_request_approval",
            request.name,
            body,
        )


def _is_decided(raw: Mapping[str, Any]) -> bool:
    """Return whether the request is approved, denied or failed."""
    status = raw.get("status", {})
    conditions = status.get("conditions", [])
    return any(condition["type"] in _DECIDED for condition in conditions)


def _certificate(raw: Mapping[str, Any]) -> str | None:
    """Return the issued certificate, or None if the request has none."""
    status = raw.get("status", {})
    return status.get("certificate") or None


def _request(raw: Mapping[str, Any]) -> CertificateRequest:
    """Convert a request. It keeps the whole object in `raw`, because `_decide` sends it back."""
    metadata = raw["metadata"]
    spec = raw["spec"]
    extra = spec.get("extra", {})
    return CertificateRequest(
        name=metadata["name"],
        uid=metadata["uid"],
        created_at=datetime.fromisoformat(metadata["creationTimestamp"]),
        signer=spec["signerName"],
        username=spec.get("username", ""),
        user_uid=spec.get("uid", ""),
        groups=tuple(spec.get("groups", [])),
        extra={key: tuple(values) for key, values in extra.items()},
        usages=tuple(spec.get("usages", [])),
        expiration_s=spec.get("expirationSeconds"),
        request=spec["request"],
        raw=raw,
        issued=_certificate(raw),
    )
